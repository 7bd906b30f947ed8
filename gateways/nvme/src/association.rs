//! [`Association`]: drives one [`Controller`]: its claim, its timers, and the end of its queues.
//!
//! Invariant: of one host's controllers for a disk, one at a time has the host's *turn*. It keeps
//! the turn until its last write has ended. So a write on a connection that the host has abandoned
//! takes effect before the host's next controller at this node serves the retry, or never.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Shared, join, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, Instant, Latch, event};
use hedgerow_ports::{BlockError, BlockSession, Claim, ClaimState};
use tokio::sync::{Notify, OwnedMutexGuard};

use crate::auth::Secrets;
use crate::catalog::Subsystem;
use crate::command::{Answer, Status};
use crate::controller::Controller;
use crate::ending::Ending;
use crate::path::ActivePath;
use crate::turn::{Route, Turn};

/// The period of a controller's timers.
const TICK: Duration = Duration::from_millis(500);
/// A controller without a claim asks for one this often. Each time costs a call to the disk's holder.
const CLAIM_PERIOD: Duration = Duration::from_secs(1);
/// How long Connect waits for the first claim, so that a host with one path finds its disk at once.
const FIRST_CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a controller that has lost its claim waits for a list of disks that says why.
const CAUSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Resolves when the host's session is over: the disk was reverted under it.
type Withdrawn = Shared<BoxFuture<'static, ()>>;

/// A controller and what it runs on.
pub(crate) struct Association {
    env: Env,
    /// The host and the disk, for the log.
    pub(crate) label: String,
    pub(crate) route: Route,
    /// What its host has proved, and must prove again on each I/O queue.
    pub(crate) proven: Option<Secrets>,
    /// `None` for discovery.
    subsystem: Option<Arc<dyn Subsystem>>,
    state: Mutex<State>,
    /// An event may have become due.
    changed: Notify,
    /// The first attempt to claim the disk has ended.
    tried: Latch<()>,
    /// Why I/O has ended.
    stopped: Latch<Ending>,
    /// Its connections end when this is set.
    pub(crate) closed: Latch<Ending>,
}

struct State {
    controller: Controller,
    path: Option<Arc<ActivePath>>,
}

impl Association {
    pub(crate) fn new(
        env: Env,
        (label, route): (String, Route),
        subsystem: Option<Arc<dyn Subsystem>>,
        controller: Controller,
    ) -> Self {
        let path = None;
        Self {
            env,
            label,
            route,
            proven: None,
            subsystem,
            state: Mutex::new(State { controller, path }),
            changed: Notify::new(),
            tried: Latch::new(),
            stopped: Latch::new(),
            closed: Latch::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Steps the controller, and has its event requests look for an event.
    pub(crate) fn step<T>(&self, step: impl FnOnce(&mut Controller, Instant) -> T) -> T {
        let result = step(&mut self.state().controller, self.env.now());
        self.changed.notify_waiters();
        result
    }

    /// Updates the counters of the health log.
    pub(crate) fn count(&self, count: impl FnOnce(&mut crate::controller::Traffic)) {
        count(self.state().controller.traffic());
    }

    /// Waits until the answer to the admin queue's Connect can be sent.
    pub(crate) async fn connect(&self) {
        if (self.subsystem.as_ref()).is_some_and(|subsystem| !subsystem.is_standby()) {
            let _tried_or_overdue =
                (self.env.timeout(FIRST_CLAIM_TIMEOUT, self.tried.wait())).await;
        }
        self.step(Controller::connected);
        self.tried.set(());
    }

    pub(crate) fn is_discovery(&self) -> bool {
        self.subsystem.is_none()
    }

    /// Whether the host may still use the disk.
    pub(crate) fn is_allowed(&self) -> bool {
        let is_allowed = |subsystem: &Arc<dyn Subsystem>| subsystem.is_allowed();
        self.subsystem.as_ref().is_none_or(is_allowed) || active(Mutant::NvmeMaskCheckedOnce)
    }

    /// The path for an I/O command. The host's turn lasts for as long as the command keeps it.
    pub(crate) fn admit_io(&self, now: Instant) -> Result<Arc<ActivePath>, Status> {
        let mut state = self.state();
        match state.controller.admit_io(now) {
            Ok(()) => state.path.clone().ok_or(Status::ANA_INACCESSIBLE),
            Err((status, ending)) => {
                drop(state);
                ending.into_iter().for_each(|ending| self.close(ending));
                Err(status)
            }
        }
    }

    /// Whether a command that was admitted must go unanswered, because the controller is closing.
    pub(crate) fn is_closing(&self) -> bool {
        self.stopped.get().is_some_and(Ending::is_abrupt)
    }

    /// Returns the result of an Asynchronous Event Request when an event is due.
    pub(crate) async fn next_event(&self) -> u32 {
        loop {
            let changed = self.changed.notified();
            if let Some(result) = self.state().controller.take_event() {
                return result;
            }
            changed.await;
        }
    }

    /// Linux takes a namespace's size from the path that it scanned last, so an outdated answer
    /// would shrink the disk.
    pub(crate) async fn identify_namespace(&self) -> Answer {
        let Some(subsystem) = &self.subsystem else {
            return Status::INVALID_NAMESPACE.into();
        };
        let (is_fresh, used_bytes) = join(subsystem.refresh(), subsystem.used_bytes()).await;
        let geometry = subsystem.geometry();
        self.step(|controller, now| {
            if !is_fresh {
                controller.rescan_later(now);
                return Status::NAMESPACE_NOT_READY.into();
            }
            controller.set_geometry(geometry, now);
            controller.identify_namespace(used_bytes)
        })
    }

    /// Ends I/O for good. The admin queue stays for a while, unless the ending is abrupt.
    pub(crate) fn stop(&self, ending: Ending) {
        self.stopped.set(ending.clone());
        let path = {
            let mut state = self.state();
            state.controller.stop(&ending, self.env.now());
            state.path.take()
        };
        drop(path);
        self.changed.notify_waiters();
        if ending.is_abrupt() {
            self.closed.set(ending);
        }
    }

    /// Ends I/O and all connections.
    pub(crate) fn close(&self, ending: Ending) {
        self.stop(ending.clone());
        self.closed.set(ending);
    }

    /// Runs a discovery controller until it has closed.
    pub(crate) async fn run_discovery(&self) {
        self.watch(std::future::pending().boxed().shared()).await;
    }

    /// Runs a disk's controller until it has closed and its last write has ended. `is_replaced` says
    /// whether the host has another controller for the disk at this node.
    pub(crate) async fn run(
        &self,
        (subsystem, session): (Arc<dyn Subsystem>, BlockSession),
        turn: &Turn,
        is_replaced: impl FnOnce() -> bool,
    ) {
        let (device, withdrawn) = (session.device, session.withdrawn.shared());
        let serving = async {
            self.serve(subsystem, turn, &withdrawn).await;
            // No other host can write while a session from before a revert lasts.
            if !self.state().controller.is_withdrawn() {
                self.closed.wait().await;
            }
            let has_left = self.state().controller.has_host_left();
            if !has_left && !is_replaced() {
                device.client_lost();
            }
            drop(device);
        };
        join(serving, self.watch(withdrawn.clone())).await;
        let label = &self.label;
        match self.stopped.wait().await {
            _ if self.state().controller.has_host_left() && self.is_allowed() => {
                event!(self.env, Info, "nvme", "{label}: disconnected");
            }
            ending if ending.is_routine() => event!(self.env, Info, "nvme", "{label}: {ending}"),
            ending => event!(self.env, Warn, "nvme", "{label}: {ending}"),
        }
    }

    /// Waits for the host's turn and for a claim, and serves until I/O has stopped and drained.
    async fn serve(&self, subsystem: Arc<dyn Subsystem>, turn: &Turn, withdrawn: &Withdrawn) {
        let acquiring = async {
            let turn = self.wait_for(turn, &*subsystem).await;
            (turn, self.claim(&*subsystem).await)
        };
        let Ok((mut turn, claim)) = self.stopped.unless_set(acquiring).await else {
            return;
        };
        // Attaching the disk may have shown that it was reverted.
        if withdrawn.clone().now_or_never().is_some() {
            return self.stop(Ending::Withdrawn);
        }
        let (env, stopped) = (self.env.clone(), self.stopped.clone());
        let (path, drained) =
            ActivePath::new(env, Arc::clone(&subsystem), Arc::clone(&claim), stopped);
        self.state().path = Some(path);
        self.step(|controller, _| controller.claimed());
        self.tried.set(());
        event!(self.env, Info, "nvme", "{}: serving I/O", self.label);
        let ending = self.cause_of_stop(&*subsystem, withdrawn).await;
        self.stop(ending.clone());
        if active(Mutant::NvmeSuccessorOvertakes) {
            turn = None;
        }
        if ending == Ending::Stalled {
            claim.resign();
        }
        let _dropped = drained.await;
        drop(turn);
    }

    /// Waits until I/O has stopped. A deletion or a revert ends the claim before a list of disks shows
    /// it. The host must then be told that the namespace is gone, or it would queue its I/O.
    async fn cause_of_stop(&self, subsystem: &dyn Subsystem, withdrawn: &Withdrawn) -> Ending {
        let ending = self.stopped.wait().await;
        if matches!(ending, Ending::ClaimEnded | Ending::OutcomeUnknown) {
            let _listed_or_overdue = self.env.timeout(CAUSE_TIMEOUT, subsystem.refresh()).await;
            if !self.is_allowed() || withdrawn.clone().now_or_never().is_some() {
                return Ending::Withdrawn;
            }
        }
        ending
    }

    async fn wait_for(
        &self,
        turn: &Turn,
        subsystem: &dyn Subsystem,
    ) -> Option<OwnedMutexGuard<()>> {
        if active(Mutant::NvmeSecondPathOptimized) {
            return None;
        }
        if turn.is_taken() {
            let what = "waiting for the end of an earlier controller with the same host NQN";
            event!(self.env, Info, "nvme", "{}: {what}", self.label);
        }
        Some(turn.take(&self.env, &self.route, subsystem).await)
    }

    async fn claim(&self, subsystem: &dyn Subsystem) -> Arc<dyn Claim> {
        let mut last_error = None;
        loop {
            let error = match subsystem.claim().await {
                Ok(claim) if claim.state() == ClaimState::Held => return claim,
                Ok(_) => BlockError::Unavailable,
                Err(error) => error,
            };
            self.tried.set(());
            if matches!(error, BlockError::Key(_)) && last_error.as_ref() != Some(&error) {
                event!(self.env, Warn, "nvme", "{}: {error}", self.label);
            }
            last_error = Some(error);
            self.env.sleep(CLAIM_PERIOD).await;
        }
    }

    /// Follows the disk and the timers until the controller has closed.
    async fn watch(&self, withdrawn: Withdrawn) {
        let ousted = async {
            withdrawn.await;
            self.stop(Ending::Withdrawn);
        };
        let ticking = async {
            // The host sends no keep-alive before Connect has been answered.
            self.tried.wait().await;
            loop {
                self.tick();
                let listed = match &self.subsystem {
                    Some(subsystem) => subsystem.listed(),
                    None => std::future::pending().boxed(),
                };
                select(listed, pin!(self.env.sleep(TICK))).await;
            }
        };
        let _closed = self.closed.unless_set(join(ousted, ticking)).await;
    }

    fn tick(&self) {
        if !self.is_allowed() {
            self.stop(Ending::Withdrawn);
        } else if (self.subsystem.as_ref()).is_some_and(|it| it.has_new_secrets()) {
            // A host that has the new secret comes back without having lost its namespace.
            self.close(Ending::NewSecrets);
        }
        let geometry = self.subsystem.as_ref().map(|it| it.geometry());
        let health = self.state().path.as_ref().map(ActivePath::health);
        let ticked = self.step(|controller, now| {
            geometry.inspect(|geometry| controller.set_geometry(*geometry, now));
            controller.tick(health, now)
        });
        match ticked {
            Ok(()) => {}
            // `serve` finds out whether the disk is still there.
            Err(Ending::ClaimEnded) => self.stopped.set(Ending::ClaimEnded),
            Err(ending) => self.close(ending),
        }
    }
}
