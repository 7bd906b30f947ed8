//! [`Clients`]: the client ids of a server and their sessions (RFC 8881 18.35 and 18.36).
//!
//! Invariants: an owner has at most one confirmed and one unconfirmed client id; a client id and its
//! sessions are known only to connections with the TLS and the host name that created it.
//! Does not: hold opens or locks. The caller drops those of the leases in [`Clients::take_ended`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{HostSecurity, Instant};

use super::budget::Budget;
use super::lease::Lease;
use super::request::{CreateSession, ExchangeId};
use super::session::Session;
use super::wire::{Channel, ClientId, ClientOwner, Outcome, SessionId, Status};

/// Half of a share's records.
pub(super) const CLIENTS_MAX: usize = 2048;
/// A host is one client; many may be behind one translated address.
pub(super) const ADDRESS_CLIENTS_MAX: usize = 256;
/// Linux uses one.
pub(super) const CLIENT_SESSIONS_MAX: usize = 8;
/// A silent client keeps its state this long, unless another needs it after the lease has expired.
/// It is not longer because the state keeps its shares attached to this node.
pub(super) const COURTESY: Duration = Duration::from_mins(5);

/// Who sent a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Principal {
    pub(super) security: HostSecurity,
    pub(super) address: IpAddr,
    /// This node's `gateway_id`.
    pub(super) gateway: u64,
    /// This node's `tenure`.
    pub(super) tenure: u64,
    /// `None` with AUTH_NONE.
    pub(super) uid: Option<u32>,
}

/// The result of EXCHANGE_ID.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exchanged {
    pub(super) client: ClientId,
    pub(super) next_sequence: u32,
    pub(super) is_confirmed: bool,
}

/// The result of CREATE_SESSION.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewSession {
    pub(super) id: SessionId,
    pub(super) sequence: u32,
    pub(super) fore: Channel,
    pub(super) back: Channel,
}

#[derive(Debug)]
struct Client {
    lease: Arc<Lease>,
    verifier: [u8; 8],
    principal: Principal,
    /// The reply cache of CREATE_SESSION. The first one confirms the client id.
    last_session: Option<NewSession>,
    sessions: Vec<SessionId>,
    /// Shared by the clients of one address, which need no export to create sessions.
    session_budget: Arc<Budget>,
}

impl Client {
    fn is_confirmed(&self) -> bool {
        self.last_session.is_some()
    }

    fn is_busy(&self) -> bool {
        !self.sessions.is_empty() || !self.lease.budget.is_unused()
    }

    fn exchanged(&self) -> Exchanged {
        Exchanged {
            client: self.lease.client,
            next_sequence: (self.last_session).map_or(1, |last| last.sequence.wrapping_add(1)),
            is_confirmed: self.is_confirmed(),
        }
    }
}

/// The client table.
#[derive(Debug)]
pub(super) struct Clients {
    clients: BTreeMap<ClientId, Client>,
    /// By owner, and by whether it is confirmed.
    owners: BTreeMap<(ClientOwner, bool), ClientId>,
    sessions: BTreeMap<SessionId, Arc<Session>>,
    ended: Vec<Arc<Lease>>,
    session_budget: Arc<Budget>,
    state_budget: Arc<Budget>,
}

impl Clients {
    /// Sessions get `budget_bytes`, and opens and locks `state_budget`.
    pub(super) fn new(budget_bytes: usize, state_budget: Arc<Budget>) -> Self {
        Self {
            clients: BTreeMap::new(),
            owners: BTreeMap::new(),
            sessions: BTreeMap::new(),
            ended: Vec::new(),
            session_budget: Budget::new(budget_bytes),
            state_budget,
        }
    }

    /// Whether the client id exists, and was created with this `security`.
    fn is_known(&self, id: ClientId, security: &HostSecurity) -> bool {
        (self.clients.get(&id)).is_some_and(|client| client.principal.security == *security)
            || active(Mutant::NfsSessionIgnoresTls)
    }

    fn session(&self, (id, security): (SessionId, &HostSecurity)) -> Option<&Arc<Session>> {
        (self.sessions.get(&id)).filter(|session| self.is_known(session.lease.client, security))
    }

    /// Finds a session, and renews its client's lease.
    pub(super) fn renew(
        &self,
        id: (SessionId, &HostSecurity),
        now: Instant,
    ) -> Option<Arc<Session>> {
        let session = self.session(id).filter(|it| !it.lease.has_ended())?;
        session.lease.renew(now);
        Some(Arc::clone(session))
    }

    /// The leases of all client ids.
    pub(super) fn leases(&self) -> Vec<Arc<Lease>> {
        let all = self.clients.values();
        all.map(|client| Arc::clone(&client.lease)).collect()
    }

    /// Removes the client ids of earlier tenures. Their owners may have had others at the pair's other
    /// member since, and must be able to reclaim what they got there.
    pub(super) fn remove_outdated(&mut self, tenure: u64) {
        let outdated = (self.clients.values()).filter(|client| client.principal.tenure != tenure);
        let outdated: Vec<_> = outdated.map(|client| client.lease.client).collect();
        outdated.into_iter().for_each(|id| self.remove(id));
    }

    /// EXCHANGE_ID, by the cases of RFC 8881 18.35.4. A new client gets the id `fresh`.
    pub(super) fn exchange(
        &mut self,
        request: &ExchangeId,
        principal: Principal,
        fresh: ClientId,
        now: Instant,
    ) -> Outcome<Exchanged> {
        match self.confirmed(request.owner) {
            None if request.is_update => return Err(Status::NOENT),
            None => {}
            Some(old) => {
                let is_same_user = old.principal.uid == principal.uid;
                let is_same_boot = old.verifier == request.verifier;
                if is_same_user && is_same_boot {
                    return Ok(old.exchanged());
                }
                if request.is_update {
                    return Err(if is_same_user {
                        Status::NOT_SAME
                    } else {
                        Status::PERM
                    });
                }
                // Two hosts with one name would otherwise keep destroying each other's locks.
                let is_other = !is_same_user || old.principal.address != principal.address;
                if is_other && old.is_busy() && !old.lease.is_expired(now) {
                    return Err(Status::CLID_INUSE);
                }
                if !is_same_user {
                    self.remove(old.lease.client);
                }
            }
        }
        if let Some(unconfirmed) = self.owners.get(&(request.owner, false)) {
            self.remove(*unconfirmed);
        }
        self.make_room(principal.address, now)?;
        if self.clients.contains_key(&fresh) {
            return Err(Status::DELAY);
        }
        let session_budget = (self.clients.values())
            .find(|client| client.principal.address == principal.address)
            .map_or_else(
                || self.session_budget.half(),
                |client| Arc::clone(&client.session_budget),
            );
        let client = Client {
            lease: Arc::new(Lease::new(
                fresh,
                request.owner,
                (principal.address, principal.gateway),
                self.state_budget.half(),
                now,
            )),
            verifier: request.verifier,
            principal,
            last_session: None,
            sessions: Vec::new(),
            session_budget,
        };
        self.owners.insert((request.owner, false), fresh);
        Ok(self.clients.entry(fresh).or_insert(client).exchanged())
    }

    /// At a limit, removes the expired or unconfirmed client that has been silent longest.
    fn make_room(&mut self, address: IpAddr, now: Instant) -> Outcome {
        let is_local = |client: &&Client| client.principal.address == address;
        let is_address_full = self.clients.values().filter(is_local).count() >= ADDRESS_CLIENTS_MAX;
        if !is_address_full && self.clients.len() < CLIENTS_MAX {
            return Ok(());
        }
        let victim = (self.clients.values())
            .filter(|client| !is_address_full || is_local(client))
            .filter(|client| !client.is_confirmed() || client.lease.is_expired(now))
            .max_by_key(|client| client.lease.age(now));
        self.remove(victim.ok_or(Status::DELAY)?.lease.client);
        Ok(())
    }

    /// CREATE_SESSION. A new session gets the id `fresh`. An error changes nothing.
    pub(super) fn create_session(
        &mut self,
        request: &CreateSession,
        principal: Principal,
        fresh: SessionId,
        now: Instant,
    ) -> Outcome<NewSession> {
        let client = (self.clients.get_mut(&request.client))
            .filter(|client| client.principal.security == principal.security)
            .ok_or(Status::STALE_CLIENTID)?;
        match client.last_session {
            Some(last) if last.sequence == request.sequence => return Ok(last),
            None if client.principal.uid != principal.uid => return Err(Status::CLID_INUSE),
            _ if request.sequence != client.exchanged().next_sequence => {
                return Err(Status::SEQ_MISORDERED);
            }
            _ if client.sessions.len() >= CLIENT_SESSIONS_MAX => return Err(Status::NOSPC),
            _ => {}
        }
        Session::check_channel(request.back)?;
        let lease = Arc::clone(&client.lease);
        let session = Session::new(
            fresh,
            Arc::clone(&lease),
            request.fore,
            &client.session_budget,
        )?;
        let created = NewSession {
            id: fresh,
            sequence: request.sequence,
            fore: session.limits,
            back: request.back,
        };
        lease.renew(now);
        client.sessions.push(fresh);
        self.sessions.insert(fresh, Arc::new(session));
        if client.last_session.replace(created).is_none() {
            // The client has restarted, if it had an id before.
            if let Some(former) = self.owners.get(&(lease.owner, true)) {
                self.remove(*former);
            }
            self.owners.remove(&(lease.owner, false));
            self.owners.insert((lease.owner, true), lease.client);
        }
        Ok(created)
    }

    /// DESTROY_SESSION.
    pub(super) fn destroy_session(&mut self, id: SessionId, security: &HostSecurity) -> Outcome {
        self.session((id, security)).ok_or(Status::BADSESSION)?;
        let session = self.sessions.remove(&id).ok_or(Status::BADSESSION)?;
        let client = self.clients.get_mut(&session.lease.client);
        let client = client.expect("a session ends with its client");
        client.sessions.retain(|other| *other != id);
        Ok(())
    }

    /// DESTROY_CLIENTID.
    pub(super) fn destroy(&mut self, id: ClientId, security: &HostSecurity) -> Outcome {
        let client = self
            .clients
            .get(&id)
            .filter(|_| self.is_known(id, security));
        match client.map(Client::is_busy) {
            None => Err(Status::STALE_CLIENTID),
            Some(true) => Err(Status::CLIENTID_BUSY),
            Some(false) => {
                self.remove(id);
                Ok(())
            }
        }
    }

    /// Removes a client whose state is in another's way, unless it has renewed its lease meanwhile.
    pub(super) fn revoke_if_expired(&mut self, id: ClientId, now: Instant) {
        if (self.clients.get(&id)).is_some_and(|client| client.lease.is_expired(now)) {
            self.remove(id);
        }
    }

    /// Removes the clients that have been silent for too long.
    pub(super) fn sweep(&mut self, now: Instant) {
        let is_gone = |client: &&Client| match client.is_confirmed() {
            true => client.lease.age(now) > COURTESY,
            false => client.lease.is_expired(now),
        };
        let gone = self.clients.values().filter(is_gone);
        let gone: Vec<_> = gone.map(|client| client.lease.client).collect();
        gone.into_iter().for_each(|id| self.remove(id));
    }

    /// Removes a client and its sessions, if it exists.
    pub(super) fn remove(&mut self, id: ClientId) {
        let Some(client) = self.clients.remove(&id) else {
            return;
        };
        self.owners
            .remove(&(client.lease.owner, client.is_confirmed()));
        for session in &client.sessions {
            self.sessions.remove(session);
        }
        client.lease.end();
        if client.is_confirmed() {
            self.ended.push(client.lease);
        }
    }

    /// The leases of the confirmed clients that were removed since the last call.
    pub(super) fn take_ended(&mut self) -> Vec<Arc<Lease>> {
        std::mem::take(&mut self.ended)
    }

    fn confirmed(&self, owner: ClientOwner) -> Option<&Client> {
        self.owners.get(&(owner, true)).map(|id| &self.clients[id])
    }
}
