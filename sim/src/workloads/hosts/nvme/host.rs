//! [`Host`]: a controller at every node, used as Linux's native multipath uses them.
//!
//! A command goes to a path that the ANA log calls optimized. After a time-out, a path error or a
//! broken connection it is resent at once, and nothing is aborted. A spare controller waits at the node
//! that was used last, so that the resent command can reach that node right behind the first.
//!
//! With wide draws most hosts have two addresses, and the spare mostly comes from the second. A
//! target that told hosts apart by their address would serve both controllers, and let a late write
//! land.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Latch, Random, event};
use hedgerow_nvme::host::{Command, Controller, HostConfig, HostError, discover};
use tokio::sync::Notify;

use super::mishap::{Mishap, Schedule};
use super::valve::Valve;
use super::{ANSWERS, DISK, RETRY_PAUSE_MS, SERVICE};
use crate::failure::Failure;
use crate::plan::streams::any;
use crate::workloads::hosts::workload::{Workload, addresses_of};
use crate::world::NodeIndex;

/// Connect may wait for a disk's list and for its attachment.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(4);
/// Under the faults each attempt draws its time-out: shorter than a lease, shorter than the target's
/// own limit, or that of Linux.
const TIMEOUTS_MS: [u64; 4] = [1_500, 8_000, 30_000, 30_000];
/// What the drivers set, and one that outlasts the pause of a node.
const KEEP_ALIVES: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(24)];
/// Between two attempts to connect to a node.
const RECONNECT_MS: u64 = 1_000;
/// A command that keeps getting path errors pauses so long for each, since simulated hosts are
/// infinitely fast.
const PATH_ERROR_PAUSE_MS: u64 = 50;

/// A controller, and the network between it and its node.
pub(super) struct Path {
    pub(super) node: NodeIndex,
    pub(super) controller: Controller,
    pub(super) valve: Arc<Valve>,
    /// The host no longer waits for this path's commands, and sends it no others.
    pub(super) given_up: Latch<()>,
}

impl Path {
    pub(super) fn block_count(&self) -> u64 {
        self.controller.namespace().block_count
    }
}

pub(super) struct Host {
    pub(super) workload: Arc<Workload>,
    pub(super) number: u64,
    pub(super) config: HostConfig,
    /// The source of most controllers, and that of the spare. Without wide draws it has none.
    pub(super) addresses: Option<[IpAddr; 2]>,
    state: Mutex<State>,
    paths_changed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    /// By a tick of the history.
    paths: BTreeMap<u64, Arc<Path>>,
    last_used: Option<NodeIndex>,
    /// The host has lost its link to this node.
    pub(super) unreachable: Option<NodeIndex>,
    /// Set when the host disconnects.
    has_left: Latch<()>,
    is_stopped: bool,
    pub(super) schedule: Schedule,
}

impl Host {
    /// Discovers the disk, and begins to connect to it.
    pub(super) async fn start(
        workload: Arc<Workload>,
        number: u64,
        schedule: Schedule,
    ) -> Arc<Self> {
        let name = format!("nqn.2026-11.io.hedgerow.sim:host-{number}");
        let mut random = workload.random("host", number);
        let subsystem = loop {
            match find_subsystem(&workload, &name, &mut random).await {
                Some(subsystem) => break subsystem,
                None => workload.pause(RETRY_PAUSE_MS).await,
            };
        };
        let addresses = workload.has_wide_draws().then(|| {
            let all = addresses_of(number);
            [all[0], all[[0, 1, 1, 2, 2][random.index(5)]]]
        });
        let host = Arc::new(Self {
            addresses,
            workload,
            number,
            config: HostConfig::new(&name, &subsystem),
            state: Mutex::new(State {
                schedule,
                ..State::default()
            }),
            paths_changed: Notify::new(),
        });
        host.connect_all();
        host
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// The paths that it has not given up.
    pub(super) fn paths(&self) -> Vec<Arc<Path>> {
        let mut paths = Vec::from_iter(self.state().paths.values().cloned());
        paths.retain(|path| path.given_up.get().is_none());
        paths
    }

    /// Whether no mishap is to come.
    pub(super) fn is_done(&self) -> bool {
        self.state().schedule.is_over(&self.workload)
    }

    /// The choices of one of this host's tasks.
    pub(super) fn random(&self, task: &str, number: u64) -> Random {
        (self.workload).random(&format!("{task} of host {}", self.number), number)
    }

    pub(super) fn note(&self, text: &str) {
        let (env, number) = (&self.workload.env, self.number);
        event!(env, Debug, "nvme-host", "host {number}: {text}");
    }

    /// Keeps a controller at each node, and the spare, until the host disconnects.
    pub(super) fn connect_all(self: &Arc<Self>) {
        let mut state = self.state();
        if state.is_stopped {
            return;
        }
        state.has_left = Latch::new();
        let nodes = self.workload.cluster.indexes().into_iter().map(Some);
        for node in nodes.chain([None]) {
            let keeping = Arc::clone(self).keep_path(node, state.has_left.clone());
            self.workload.spawn(keeping);
        }
    }

    /// Shuts down every controller that has not been given up.
    pub(super) fn disconnect_all(&self) {
        self.state().has_left.set(());
    }

    /// Disconnects for good.
    pub(super) fn stop(&self) {
        self.state().is_stopped = true;
        self.disconnect_all();
    }

    /// Sends `command` until it is answered with anything but a path error.
    pub(super) async fn submit(
        self: &Arc<Self>,
        command: &Command,
        random: &mut Random,
    ) -> Result<Bytes, HostError> {
        let (workload, mut path_errors) = (&self.workload, 0);
        loop {
            let path = self.optimized(random).await;
            if matches!(command, Command::Write { .. }) {
                Mishap::strike_if_due(self, &path, random);
            }
            let timeout_ms = match workload.has_faults() {
                true => TIMEOUTS_MS[random.index(TIMEOUTS_MS.len())],
                false => TIMEOUTS_MS[TIMEOUTS_MS.len() - 1],
            };
            let attempt = path.controller.perform(command.clone());
            let attempt = (workload.env).timeout(Duration::from_millis(timeout_ms), attempt);
            match path.given_up.unless_set(attempt).await {
                Ok(Ok(Err(error))) if error.is_path_error() => {
                    workload.pause(path_errors * PATH_ERROR_PAUSE_MS).await;
                    path_errors = 1;
                }
                Ok(Ok(answer @ (Ok(_) | Err(HostError::Status { .. })))) => return answer,
                Ok(Ok(Err(error))) => self.lose(&path, &error),
                Ok(Err(_)) => Mishap::follow_timeout(self, &path, random),
                Err(()) => {}
            }
            workload.count("resend");
        }
    }

    /// Waits for a path that takes I/O.
    pub(super) async fn optimized(&self, random: &mut Random) -> Arc<Path> {
        loop {
            let changed = self.paths_changed.notified();
            {
                let mut state = self.state();
                let usable = state.paths.values().filter(|path| {
                    path.given_up.get().is_none() && path.controller.namespace().is_optimized
                });
                if let Some(path) = any(random, usable) {
                    state.last_used = Some(path.node);
                    return path;
                }
            }
            changed.await;
        }
    }

    /// Keeps a controller at `node`, or else the spare.
    async fn keep_path(self: Arc<Self>, node: Option<NodeIndex>, has_left: Latch<()>) {
        let mut random = self.random("path", self.workload.tick());
        // Which node comes first, and so takes a free disk, differs each time.
        let mut pause_ms = random.below(RECONNECT_MS / 10);
        loop {
            let connecting = async {
                self.workload.pause(pause_ms).await;
                let target = node.or(self.state().last_used)?;
                self.connect(target, node.is_none(), &mut random).await
            };
            let Ok(connected) = has_left.unless_set(connecting).await else {
                return;
            };
            pause_ms = RECONNECT_MS;
            let Some(path) = connected else {
                continue;
            };
            let key = self.workload.tick();
            self.state().paths.insert(key, Arc::clone(&path));
            let watching = has_left.unless_set(self.watch(&path, node.is_none()));
            let watched = path.given_up.unless_set(watching).await;
            self.state().paths.remove(&key);
            match watched {
                Ok(Ok(Err(error))) => self.lose(&path, &error),
                Ok(Ok(Ok(())) | Err(())) => self.shut_down(&path).await,
                Err(()) => {}
            }
            pause_ms = [0, random.below(RECONNECT_MS)][random.index(2)];
        }
    }

    async fn connect(
        &self,
        node: NodeIndex,
        is_spare: bool,
        random: &mut Random,
    ) -> Option<Arc<Path>> {
        let workload = &self.workload;
        let is_reachable = || self.state().unreachable != Some(node);
        (workload.portals().contains(&node) && is_reachable()).then_some(())?;
        let mut config = self.config.clone();
        config.digests = random.chance(1, 2);
        config.in_capsule_data = random.chance(2, 3);
        config.io_queues = [1, 1, 2][random.index(3)];
        config.keep_alive = KEEP_ALIVES[usize::from(!workload.has_faults() || random.chance(1, 2))];
        let source =
            (self.addresses).map(|both| both[usize::from(is_spare != random.chance(1, 5))]);
        let machine = source.map_or_else(|| workload.env.clone(), |it| workload.env_at(it));
        let (valve, env) = Valve::before(&machine);
        let address = workload.cluster.nvme_address(node);
        let connecting = Controller::connect(&env, &address, &config);
        let connected = env.timeout(CONNECT_TIMEOUT, connecting).await.ok()?;
        let controller = connected
            .inspect_err(|error| self.judge(node, error))
            .ok()?;
        if !is_reachable() {
            controller.abandon();
            return None;
        }
        if source != self.addresses.map(|both| both[0]) {
            workload.count("second-address");
        }
        Some(Arc::new(Path {
            node,
            controller,
            valve,
            given_up: Latch::new(),
        }))
    }

    /// Wakes the commands that wait for a path, until the controller fails or the spare has to move.
    async fn watch(&self, path: &Path, is_spare: bool) -> Result<(), HostError> {
        let (env, look) = (&self.workload.env, Duration::from_millis(RECONNECT_MS));
        let mut seen = path.controller.namespace();
        while !is_spare || seen.is_optimized || self.state().last_used == Some(path.node) {
            self.paths_changed.notify_waiters();
            if let Ok(changed) = env.timeout(look, path.controller.changed(seen)).await {
                seen = changed?;
                self.note(&format!("at {}: {seen:?}", path.node));
            }
        }
        Ok(())
    }

    async fn shut_down(&self, path: &Path) {
        path.given_up.set(());
        let shutting = path.controller.shut_down();
        match self.workload.env.timeout(SHUTDOWN_TIMEOUT, shutting).await {
            Ok(Ok(())) => self.workload.count("shutdown"),
            Ok(Err(error)) => self.judge(path.node, &error),
            Err(_) => path.controller.abandon(),
        }
    }

    fn lose(&self, path: &Path, error: &HostError) {
        path.given_up.set(());
        self.judge(path.node, error);
    }

    /// Judges why a controller has ended, or could not be connected.
    fn judge(&self, node: NodeIndex, error: &HostError) {
        let text = format!("the controller at {node} failed: {error}");
        self.note(&text);
        match error {
            HostError::Protocol(_) => self.workload.fail(ANSWERS, text),
            // Linux would never connect to this node again.
            HostError::Status {
                do_not_retry: true, ..
            } => (self.workload.cluster.alarm()).raise(Failure::liveness(SERVICE, text)),
            _ => {}
        }
    }
}

/// Asks one node for the disk's subsystem NQN.
async fn find_subsystem(workload: &Workload, host: &str, random: &mut Random) -> Option<String> {
    workload.with(|state| state.has_disk).then_some(())?;
    let node = any(random, workload.portals().iter())?;
    let (env, address) = (&workload.env, workload.cluster.nvme_address(node));
    let discovering = discover(env, &address, host);
    let found = env.timeout(DISCOVERY_TIMEOUT, discovering).await.ok()?;
    (workload.console).note(format!("discovery at {node}: {found:?}"));
    if let Err(error @ HostError::Protocol(_)) = &found {
        workload.fail(ANSWERS, format!("discovery at {node} failed: {error}"));
    }
    let prefix = format!("nqn.2026-11.io.hedgerow:{DISK}:");
    (found.ok()?.into_iter()).find(|name| name.starts_with(&prefix))
}
