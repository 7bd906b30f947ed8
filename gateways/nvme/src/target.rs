//! [`Target`]: the controllers of one gateway. It creates them, and finds them for their I/O queues.
//!
//! Invariant: controller ids of one subsystem differ between nodes, since each port has its own
//! range. Linux refuses a second controller with the same id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Gate, GateLimits, Instant, Latch, event};
use hedgerow_ports::{OpenError, Peer};
use tokio::sync::Semaphore;

use crate::association::Association;
use crate::auth::Secrets;
use crate::catalog::{Catalog, DISCOVERY_NQN, Refusal, parse_nqn};
use crate::command::{Answer, index};
use crate::connect::{Connect, Parameter};
use crate::controller::{Controller, IO_QUEUES_MAX, Namespace};
use crate::turn::{HostIdentity, Route, Turn};

/// The most connections at a time, whatever the node's memory allows. Each queue is one.
const CONNECTIONS_MAX: u32 = 16_384;
/// The controller ids of one port.
const IDS_PER_PORT: u16 = 64;
/// The ids of a higher port would reach those that the specification reserves, from 0xfff0 on.
const PORT_MAX: u16 = 1022;
/// Discovery controllers have no I/O queues that would look for them, so they share one id.
const DISCOVERY_CONTROLLER: u16 = 1;
/// When the node has one connection for each so many bytes of its clients' memory, half of what it
/// allows, new controllers get one I/O queue.
const CROWDED_BYTES_PER_CONNECTION: u64 = 256 << 10;
/// The same warning is logged once in this period. A refused host may try again every second.
const WARNING_PERIOD: Duration = Duration::from_secs(60);
/// The most different warnings in that period.
const WARNINGS_MAX: usize = 256;

/// The authentications that compute at a time. Anybody can begin one, and each takes milliseconds.
const AUTHENTICATIONS_MAX: usize = 1;

/// What becomes of a Connect.
pub(crate) enum Admission {
    /// The queue belongs to this controller, which has this id.
    Bound(u16, Arc<Association>),
    /// The host must first prove these secrets, and is told this controller id. Nothing is reserved
    /// for it, so a host without the secret can keep no other from the disk.
    Challenged(u16, Secrets),
}

/// The controller id that a host was told, and the secrets that it has proved since.
pub(crate) type Proof<'a> = Option<(u16, &'a Secrets)>;

/// What the connections of a gateway share.
pub(crate) struct Target {
    pub(crate) env: Env,
    pub(crate) catalog: Arc<dyn Catalog>,
    pub(crate) stopping: Latch<()>,
    pub(crate) gate: Gate,
    /// A permit for each authentication that computes.
    pub(crate) authentications: Semaphore,
    state: Mutex<State>,
}

/// A controller, and the turn of its host.
type Entry = (Arc<Association>, Arc<Turn>);

#[derive(Default)]
struct State {
    /// By subsystem and id. A controller stays until its last write has ended.
    controllers: BTreeMap<String, BTreeMap<u16, Entry>>,
    /// Ids are used in turn, so that a host does not meet the id of a path that it is reconnecting.
    /// The first is drawn at random, since such a path may have its id from an earlier process.
    last_id: u16,
    warned: BTreeMap<String, Instant>,
}

impl Target {
    pub(crate) fn new(env: Env, catalog: Arc<dyn Catalog>) -> Self {
        let drawn = env.random("nvme-controller-id").below(IDS_PER_PORT.into());
        let state = State {
            last_id: u16::try_from(drawn).expect("it is below a u16"),
            ..State::default()
        };
        Self {
            gate: (env.client_memory()).gate(GateLimits::total(index(CONNECTIONS_MAX))),
            env,
            catalog,
            stopping: Latch::new(),
            authentications: Semaphore::new(AUTHENTICATIONS_MAX),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Logs a warning, unless the same one was logged lately.
    pub(crate) fn warn(&self, warning: String) {
        let (now, mut state) = (self.env.now(), self.state());
        state.warned.retain(|_, at| now < *at + WARNING_PERIOD);
        if state.warned.len() < WARNINGS_MAX && !state.warned.contains_key(&warning) {
            event!(self.env, Warn, "nvme", "{warning}");
            state.warned.insert(warning, now);
        }
    }

    /// The controller for a Connect from `address` to `portal`: a new one for an admin queue. After a
    /// challenge, call it again with the `proof`.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        connect: &Connect,
        (address, portal): (&str, &str),
        proof: Proof<'_>,
    ) -> Result<Admission, Answer> {
        let host = HostIdentity {
            peer: Peer::at(address).named(&connect.host_nqn),
            id: connect.host_id,
        };
        if connect.queue_id != 0 {
            return self.add_queue(connect, &host, proof);
        }
        let who = match host.peer.address {
            Some(ip) => format!("{:?} at {ip}", connect.host_nqn),
            None => format!("{:?} at {address}", connect.host_nqn),
        };
        let portal = portal.to_owned();
        let route = Route { host, portal };
        if connect.subsystem_nqn == DISCOVERY_NQN {
            let (env, id) = (self.env.clone(), DISCOVERY_CONTROLLER);
            let controller = Controller::new(id, connect, None, 0, env.now());
            let association = Arc::new(Association::new(env, (who, route), None, controller));
            let running = Arc::clone(&association);
            (self.env).spawn(
                "nvme-discovery",
                async move { running.run_discovery().await },
            );
            return Ok(Admission::Bound(id, association));
        }
        self.open(connect, &who, route, proof)
            .await
            .map_err(|refusal| {
                let nqn = &connect.subsystem_nqn;
                self.warn(format!("{who}: refused {nqn:?}: {refusal}"));
                Answer::from(&refusal)
            })
    }

    async fn open(
        self: &Arc<Self>,
        connect: &Connect,
        who: &str,
        route: Route,
        proof: Proof<'_>,
    ) -> Result<Admission, Refusal> {
        let nqn = connect.subsystem_nqn.clone();
        let (disk, identity) = parse_nqn(&nqn).ok_or(OpenError::NotFound)?;
        // A controller whose I/O queues are refused would take the disk, and serve nothing.
        let queues = self.io_queues().ok_or(Refusal::NoConnections)?;
        let (catalog, host) = (&self.catalog, &route.host.peer);
        let opened = match proof {
            Some((_, proven)) => catalog.open_proven(disk, identity, host, proven).await,
            None => catalog.open(disk, identity, host).await,
        };
        if matches!((&opened, proof), (Err(Refusal::NeedsAuthentication), None)) {
            let (secrets, port) = catalog.secrets(disk, identity, host).await?;
            return Ok(Admission::Challenged(
                self.state().free_id(&nqn, port)?,
                secrets,
            ));
        }
        let (subsystem, session) = opened?;
        let geometry = subsystem.geometry();
        let env = self.env.clone();
        let (id, association, turn) = {
            let mut state = self.state();
            let id = match proof {
                Some((id, _)) if state.is_used(&nqn, id) => return Err(Refusal::NoControllerId),
                Some((id, _)) => id,
                None => state.free_id(&nqn, subsystem.port())?,
            };
            let namespace = Some(Namespace { identity, geometry });
            let controller = Controller::new(id, connect, namespace, queues, env.now());
            let turn = state.of_host(&nqn, &route.host.peer).next();
            let turn = turn.map_or_else(Arc::default, |(_, turn)| Arc::clone(turn));
            let names = (format!("{who} on {disk:?}, controller {id}"), route);
            let mut association = Association::new(env, names, Some(subsystem.clone()), controller);
            association.proven = proof.map(|(_, proven)| proven.clone());
            let association = Arc::new(association);
            let entry = (Arc::clone(&association), Arc::clone(&turn));
            (state.controllers.entry(nqn.clone()).or_default()).insert(id, entry);
            (id, association, turn)
        };
        event!(self.env, Info, "nvme", "{}: connected", association.label);
        let (this, running) = (Arc::clone(self), Arc::clone(&association));
        self.env.spawn("nvme-controller", async move {
            let is_replaced = || {
                let state = this.state();
                let mut all = state.of_host(&nqn, &running.route.host.peer);
                all.any(|(other, _)| other.closed.get().is_none() && !Arc::ptr_eq(other, &running))
            };
            running.run((subsystem, session), &turn, is_replaced).await;
            this.state().remove(&nqn, id);
        });
        Ok(Admission::Bound(id, association))
    }

    /// An I/O queue must come from the same host and address as its admin queue, so the masking of
    /// the controller holds for all its queues.
    fn add_queue(
        &self,
        connect: &Connect,
        host: &HostIdentity,
        proof: Proof<'_>,
    ) -> Result<Admission, Answer> {
        let association = {
            let state = self.state();
            let controllers = state.controllers.get(&connect.subsystem_nqn);
            let found = controllers.and_then(|all| all.get(&connect.controller_id));
            found.map(|(association, _)| Arc::clone(association))
        };
        // The controller may have closed a moment ago, and the host must then go on reconnecting.
        let association = association
            .filter(|it| it.route.host == *host)
            .ok_or_else(|| Parameter::ControllerId.retryable())?;
        if !association.is_allowed() {
            return Err(Parameter::SubsystemNqn.retryable());
        }
        if let Some(secrets) = &association.proven
            && proof.is_none_or(|(_, proven)| proven != secrets)
            && !active(Mutant::NvmeIoQueueUnauthenticated)
        {
            return Ok(Admission::Challenged(
                connect.controller_id,
                secrets.clone(),
            ));
        }
        association.step(|controller, now| controller.add_queue(connect.queue_id, now))?;
        Ok(Admission::Bound(connect.controller_id, association))
    }

    /// How many I/O queues a new controller gets. `None` if there is no room for one.
    fn io_queues(&self) -> Option<u16> {
        let memory = self.env.client_memory();
        let uncrowded = memory.limit_bytes() / CROWDED_BYTES_PER_CONNECTION;
        let is_crowded = self.gate.kept() as u64 >= uncrowded;
        let wanted = if is_crowded { 1 } else { IO_QUEUES_MAX };
        let room = u16::try_from(self.gate.room()).unwrap_or(u16::MAX);
        Some(wanted.min(room)).filter(|count| *count > 0)
    }
}

impl State {
    fn is_used(&self, nqn: &str, id: u16) -> bool {
        (self.controllers.get(nqn)).is_some_and(|used| used.contains_key(&id))
    }

    fn free_id(&mut self, nqn: &str, port: u16) -> Result<u16, Refusal> {
        if port > PORT_MAX {
            return Err(Refusal::Unsupported("ports with a number above 1,022"));
        }
        for _ in 0..IDS_PER_PORT {
            self.last_id = (self.last_id + 1) % IDS_PER_PORT;
            let id = port * IDS_PER_PORT + self.last_id;
            if !self.is_used(nqn, id) {
                return Ok(id);
            }
        }
        Err(Refusal::NoControllerId)
    }

    /// The controllers that a host with this name has for the subsystem `nqn`.
    fn of_host<'a>(
        &'a self,
        nqn: &str,
        host: &'a Peer,
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let all = self
            .controllers
            .get(nqn)
            .into_iter()
            .flat_map(BTreeMap::values);
        all.filter(|(association, _)| association.route.host.peer.initiator == host.initiator)
    }

    fn remove(&mut self, nqn: &str, id: u16) {
        if let Some(controllers) = self.controllers.get_mut(nqn) {
            controllers.remove(&id);
            if controllers.is_empty() {
                self.controllers.remove(nqn);
            }
        }
    }
}
