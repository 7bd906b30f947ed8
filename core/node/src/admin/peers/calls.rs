//! Calls to a peer: the connections, and the choice among its addresses.
//!
//! Invariants: a secret goes only to nodes of the peer's authority; a peer's text is cut short and
//! has no control characters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hedgerow_env::{Env, NodeId};
use hedgerow_net::{
    CallError, CallOptions, Identity, Lane, Message, Peer, RefusalCode, RoleSet, Rpc, RpcConfig,
    ServiceId,
};
use hedgerow_protocol::{
    MirrorPull, MirrorPulled, PEERS_MAX, PeerAction, PeerAdvert, PeerAnswer, PeerCall, PeerReach,
    PeerRecord, RefusalKind, SERVICE_PEERS, decode, encode,
};

use super::{Peers, rules};
use crate::control::{AdminError, Pending};

/// Connections for bulk replies. By default Linux keeps about 3 MB in flight on one, and 100 MB/s
/// with a round trip of 100 ms needs 10 MB.
const BULK_CONNECTIONS: usize = 4;
/// For TCP's and TLS's handshakes, and then for RPC's: across an ocean, with one packet lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// While an operator waits, the next address is tried after this time, beside the earlier ones.
const STAGGER: Duration = Duration::from_millis(250);
/// For a call that the peer answers by itself.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// For one during which it calls back at each of this cluster's addresses.
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for a sentence on each address.
const TEXT_CHARS_MAX: usize = 1024;

/// This node's connections to other clusters, by their authority. Idle ones close by themselves.
#[derive(Default)]
pub(super) struct PeerConnections(Mutex<BTreeMap<[u8; 32], Arc<PeerClients>>>);

/// The RPC clients for one cluster.
struct PeerClients {
    rpcs: Vec<Rpc>,
    /// Counts bulk calls, which take the clients in turn.
    turn: AtomicUsize,
    /// The address that pulls use, modulo the number of addresses.
    current: AtomicUsize,
}

fn plain(text: &str) -> String {
    let shown = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(TEXT_CHARS_MAX).map(shown).collect()
}

/// Codes such as *unauthenticated* would be taken to be about the operator's own credential.
fn refusal(kind: RefusalKind, text: &str) -> AdminError {
    match kind {
        RefusalKind::UNAUTHENTICATED | RefusalKind::FORBIDDEN => AdminError::invalid(plain(text)),
        kind => AdminError::Refused(kind, plain(text)),
    }
}

/// `error` of a call to the peer `name`, with the direction.
pub(super) fn outgoing(name: &str, error: AdminError) -> AdminError {
    match error {
        AdminError::Refused(kind, text) => {
            AdminError::Refused(kind, format!("peer {name} refused: {text}"))
        }
        AdminError::TryAgain(text) | AdminError::Unknown(text) => {
            AdminError::TryAgain(format!("this cluster cannot reach peer {name}: {text}"))
        }
    }
}

/// The failure of a call from the peer `name`, with the direction.
pub(super) fn incoming(name: &str, text: &str) -> String {
    format!("peer {name} cannot reach this cluster: {}", plain(text))
}

impl PeerClients {
    fn new(env: &Env) -> Self {
        let usual = RpcConfig::default();
        let config = RpcConfig {
            connect_timeout: CONNECT_TIMEOUT,
            handshake_timeout: CONNECT_TIMEOUT,
            // At this interval no ping is skipped while replies arrive. On a slow link the peer's
            // own pings wait behind those replies, so it would take this node for dead.
            keep_alive_interval: usual.keep_alive_timeout / 2,
            ..usual
        };
        let identity = Identity {
            cluster: None,
            node: NodeId(env.random("peer-client").bits()),
            stores: Vec::new(),
            roles: RoleSet::CLIENT,
            address: String::new(),
        };
        let start = |_| {
            let started = Rpc::start_client(env.clone(), identity.clone(), config.clone());
            started.expect("the limits above are valid")
        };
        Self {
            rpcs: (0..BULK_CONNECTIONS).map(start).collect(),
            turn: AtomicUsize::new(0),
            current: AtomicUsize::new(0),
        }
    }

    /// A refusal is the cluster's. Any other error names `address`, and another may do better.
    async fn call(
        &self,
        address: &str,
        call: &PeerCall,
        timeout: Duration,
    ) -> Result<PeerAnswer, AdminError> {
        let (lane, turn) = match call.action {
            PeerAction::Pull(MirrorPull::Read(..) | MirrorPull::Rows { .. }) => {
                (Lane::Data, self.turn.fetch_add(1, Ordering::Relaxed))
            }
            _ => (Lane::Control, 0),
        };
        let options = CallOptions {
            lane,
            ..CallOptions::within(timeout)
        };
        let (rpc, to) = (
            &self.rpcs[turn % BULK_CONNECTIONS],
            Peer::anyone_at(address),
        );
        let request = Message::new(encode(call), Bytes::new());
        let calling = rpc.call_with(&to, ServiceId(SERVICE_PEERS), request, options);
        let reason = match calling.await.map(|reply| decode::<PeerAnswer>(&reply.head)) {
            Ok(Ok(PeerAnswer::Refused(kind, text))) => return Err(refusal(kind, &text)),
            Ok(Ok(PeerAnswer::TryAgain(text))) => format!("it answers that {text}"),
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => error.to_string(),
            Err(CallError::Refused(refused)) if refused.code == RefusalCode::NotMember => {
                return Err(refusal(RefusalKind::INVALID, &refused.text));
            }
            Err(CallError::Refused(refused)) => refused.text,
            Err(CallError::Older { .. }) => {
                "it runs a preview release, and mirrors need 1.0.0 or later on both sides".into()
            }
            Err(CallError::Unreachable { reason, .. } | CallError::Unknown { reason, .. }) => {
                reason
            }
            Err(error) => error.to_string(),
        };
        Err(AdminError::TryAgain(match reason.starts_with(address) {
            true => plain(&reason),
            false => format!("{address}: {}", plain(&reason)),
        }))
    }
}

impl Peers {
    /// The clients for `peer`, and `action` with its secret.
    async fn prepare_peer_call(
        &self,
        peer: &PeerRecord,
        action: PeerAction,
    ) -> Result<(Arc<PeerClients>, PeerCall), AdminError> {
        let dialer = self.dialer()?;
        if peer.extensions.is_suspended() {
            return Err(AdminError::invalid(format!(
                "a recovery of this cluster has suspended the pairing: run `hedgerow recover \
                 confirm peer {}`, or remove the peer",
                peer.name
            )));
        }
        let mut clear = peer.clone();
        self.secrets.unwrap_secrets(&mut clear).await?;
        let (Some(identity), Some(link)) = (clear.identity, clear.link) else {
            return Err(super::no_such_peer(&peer.name));
        };
        // Not with the calls of a round, which may have waited long with an outdated record.
        let advert = match action {
            PeerAction::Ping | PeerAction::PingBack | PeerAction::Pull(MirrorPull::List(_)) => {
                Some(self.advert(peer.bandwidth).await).filter(|it| !it.addresses.is_empty())
            }
            PeerAction::Pair(_) | PeerAction::Confirm(_) | PeerAction::Pull(_) => None,
        };
        let call = PeerCall {
            secret: link.secret,
            advert,
            action,
        };
        let mut all = (self.connections.0.lock()).expect("no panic under this lock");
        if all.len() > PEERS_MAX {
            all.clear();
        }
        let start = || Arc::new(PeerClients::new(&dialer.env(identity.authority)));
        let clients = all.entry(identity.authority).or_insert_with(start);
        Ok((Arc::clone(clients), call))
    }

    /// Asks `peer` at the address that worked last, and then at the others while there is time.
    #[inline(never)]
    pub(in crate::admin) fn pull<'a>(
        &'a self,
        peer: &'a PeerRecord,
        request: MirrorPull,
        timeout: Duration,
    ) -> Pending<'a, MirrorPulled> {
        Box::pin(async move {
            let (clients, call) = self
                .prepare_peer_call(peer, PeerAction::Pull(request))
                .await?;
            let (addresses, deadline) = (peer.addresses(), self.env.now() + timeout);
            let (first, mut failures) = (clients.current.load(Ordering::Relaxed), Vec::new());
            for index in first..first + addresses.len() {
                let address = &addresses[index % addresses.len()];
                let left = deadline.since(self.env.now());
                match clients.call(address, &call, left).await {
                    Ok(PeerAnswer::Pulled(pulled)) => return Ok(pulled),
                    Ok(_) => failures.push(format!("{address}: unexpected answer")),
                    Err(AdminError::TryAgain(text)) => failures.push(text),
                    Err(refused) => return Err(outgoing(&peer.name, refused)),
                }
                // Calls that fail together move on by one address.
                clients.current.fetch_max(index + 1, Ordering::Relaxed);
                if self.env.now() >= deadline {
                    break;
                }
            }
            failures.sort();
            let error = AdminError::TryAgain(failures.join("; "));
            Err(outgoing(&peer.name, error))
        })
    }

    /// Asks `peer` at all addresses, and returns the first answer: why its call back failed, if
    /// it did. Several of its nodes may perform `action`.
    #[inline(never)]
    pub(in crate::admin) fn ask_peer<'a>(
        &'a self,
        peer: &'a PeerRecord,
        action: PeerAction,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let timeout = match action {
                PeerAction::Pair(_) | PeerAction::PingBack => CALL_BACK_TIMEOUT,
                PeerAction::Confirm(_) | PeerAction::Ping | PeerAction::Pull(_) => CALL_TIMEOUT,
            };
            let (clients, call) = self.prepare_peer_call(peer, action).await?;
            let (mut asked, mut failures) = (FuturesUnordered::new(), Vec::new());
            for (position, address) in (0_u32..).zip(peer.addresses()) {
                let (clients, call) = (&clients, &call);
                asked.push(async move {
                    self.env.sleep(STAGGER * position).await;
                    clients.call(address, call, timeout).await
                });
            }
            while let Some(result) = asked.next().await {
                match result {
                    Ok(PeerAnswer::Done) => return Ok(None),
                    Ok(PeerAnswer::CallBackFailed(text)) => return Ok(Some(text)),
                    Ok(_) => failures.push("unexpected answer".to_owned()),
                    Err(AdminError::TryAgain(text)) => failures.push(text),
                    Err(refused) => return Err(refused),
                }
            }
            Err(AdminError::TryAgain(failures.join("; ")))
        })
    }

    /// Tries both directions, if `peer` is paired. The clusters also exchange their adverts.
    pub(super) async fn try_peer(&self, peer: &PeerRecord) -> Option<PeerReach> {
        peer.link.as_ref()?;
        if let Err(error) = self.dialer() {
            return Some(PeerReach::OutgoingFails(error.text().into()));
        }
        Some(match self.ask_peer(peer, PeerAction::PingBack).await {
            Ok(None) => PeerReach::Both,
            Ok(Some(text)) => PeerReach::IncomingFails(incoming(&peer.name, &text)),
            Err(error) => PeerReach::OutgoingFails(outgoing(&peer.name, error).text().into()),
        })
    }

    /// Records what `peer` says of itself, if that has changed.
    pub(in crate::admin) async fn store_advert(
        &self,
        peer: &mut PeerRecord,
        advert: PeerAdvert,
    ) -> Result<(), AdminError> {
        let Some(seen) = peer.link.as_mut().filter(|link| link.advert != advert) else {
            return Ok(());
        };
        rules::check_advert(&advert)?;
        seen.advert = advert;
        let store = |mut present: Option<PeerRecord>| {
            if let Some(link) = present.as_mut().and_then(|record| record.link.as_mut())
                && link.hash == seen.hash
            {
                link.advert.clone_from(&seen.advert);
            }
            Ok(present)
        };
        self.update_peer(&peer.name, &store).await
    }
}
