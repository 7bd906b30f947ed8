//! [`Workload`]: what the operators of the trash share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{AdminReply, AdminRequest, RefusalKind, TRASH_TIME_DEFAULT, TrashId};

use super::ORACLE;
use super::stays::{Departure, Stay};
use super::volume::Trashed;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::requests::Answer;
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::plan::streams::identity_seed;
use crate::view::asking::LOOK_PAUSE;

#[derive(Default)]
pub(super) struct State {
    /// No deletion from now on has a shorter trash time.
    pub(super) trash_time: Duration,
    /// The entries that no operator has asked to undelete or to purge.
    pub(super) stays: BTreeMap<TrashId, Stay>,
    /// Those that have left the trash all the same, and are not judged yet.
    pub(super) departures: Vec<Departure>,
    /// The volumes that stay in the trash until the run is judged.
    pub(super) left: Vec<Trashed>,
    /// When a pool was last seen full enough for an early purge.
    pub(super) full_ns: Option<u64>,
    /// How often each kind of step has succeeded.
    pub(super) counts: BTreeMap<&'static str, u64>,
    numbers: u64,
}

pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    ends_ns: u64,
    state: Mutex<State>,
    /// Every running task has a clone.
    tasks: Arc<()>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            ends_ns: cluster.world().now_ns() + nanoseconds(cluster.plan().safety),
            state: Mutex::new(State {
                trash_time: TRASH_TIME_DEFAULT,
                ..State::default()
            }),
            tasks: Arc::default(),
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    pub(super) fn count(&self, step: &'static str) {
        self.with(|state| *state.counts.entry(step).or_default() += 1);
    }

    /// A number from 1 that is used once in the run: for tags and names.
    pub(super) fn number(&self) -> u64 {
        self.with(|state| {
            state.numbers += 1;
            state.numbers
        })
    }

    pub(super) fn nonce(&self) -> u64 {
        identity_seed(self.cluster.plan().seed, "trash", [self.number()])
    }

    /// The choices of one actor.
    pub(super) fn random(&self, actor: &str, number: u64) -> Random {
        Random::from_seed(identity_seed(self.cluster.plan().seed, actor, [number]))
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.cluster.world().now_ns()
    }

    pub(super) fn has_faults(&self) -> bool {
        self.now_ns() < self.ends_ns
    }

    pub(super) async fn sleep_ms(&self, ms: u64) {
        self.cluster.world().sleep(Duration::from_millis(ms)).await;
    }

    pub(super) async fn pause(&self) {
        self.cluster.world().sleep(LOOK_PAUSE).await;
    }

    /// Raises the oracle's failure. `None` ends the caller's step.
    pub(super) fn fail<T>(&self, text: String) -> Option<T> {
        let failure = Failure::correctness(ORACLE, text);
        self.cluster.alarm().raise(failure);
        None
    }

    /// Repeats an idempotent request until it is answered. An earlier copy may still take effect.
    pub(super) async fn insist(&self, request: &AdminRequest) -> Result<AdminReply, RefusalKind> {
        loop {
            match self.console.ask(request).await {
                Answer::Done(reply) => return Ok(reply),
                Answer::Refused(kind) => return Err(kind),
                Answer::Unknown => self.pause().await,
            }
        }
    }

    pub(super) async fn set_trash_time(&self, time: Duration) {
        self.with(|state| state.trash_time = state.trash_time.min(time));
        (self.console)
            .configure(|settings| settings.set_trash_time(time))
            .await;
        self.with(|state| state.trash_time = time);
    }

    /// Runs `task` on the clients' machine.
    pub(super) fn spawn<T>(&self, task: impl Future<Output = T> + Send + 'static) {
        let busy = Arc::clone(&self.tasks);
        self.cluster.spawn("trash", async move {
            task.await;
            drop(busy);
        });
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.tasks) == 1
    }
}
