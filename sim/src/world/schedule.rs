//! Faults that wait for their time or for an event, and the [`Ledger`] of those that came due.
//!
//! Invariant: the ledger never enters the trace, and changes no run.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::Phase;
use tokio::sync::Notify;

use super::World;
use super::faults::{FaultAction, TimedFault};
use super::topology::NodeIndex;

/// The event at which other stores begin to copy what a node has lost. No node reports it, so the scenario does.
pub(crate) const REBUILD: &str = "rebuild";

/// The event of this name that a fault can wait for: a phase, or [`REBUILD`].
pub(crate) fn event_named(name: &str) -> Option<&'static str> {
    let phases = Phase::ALL.iter().map(|phase| phase.name());
    phases.chain([REBUILD]).find(|known| *known == name)
}

/// Identifies a fault of a plan: the number of its list, its position there, and its position in each
/// [`FaultAction::AtPhase`] that it is nested in. It is empty for other faults.
pub(crate) type FaultPath = Vec<usize>;

/// The faults that came due: when, and whether they had an effect.
pub(crate) type Ledger = BTreeMap<FaultPath, (u64, bool)>;

/// Faults that wait for an event of a node.
struct Armed {
    node: NodeIndex,
    event: &'static str,
    faults: Vec<TimedFault>,
    path: FaultPath,
}

/// The waiting faults and the ledger of one world.
#[derive(Default)]
pub(super) struct Schedule {
    armed: Mutex<Vec<Armed>>,
    /// Spares each phase the lock while nothing is armed.
    is_armed: AtomicBool,
    ledger: Mutex<Ledger>,
    /// Notified when a store catches up while faults are armed.
    catch_up: Notify,
}

impl Schedule {
    fn armed(&self) -> MutexGuard<'_, Vec<Armed>> {
        self.armed.lock().expect("no panic while faults are armed")
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no panic under this lock")
    }
}

/// Each of `faults` with its own path beneath `path`.
fn with_paths(
    path: &[usize],
    faults: impl IntoIterator<Item = TimedFault>,
) -> impl Iterator<Item = (FaultPath, TimedFault)> {
    let own = move |position| match path {
        [] => FaultPath::new(),
        _ => [path, &[position]].concat(),
    };
    let numbered = faults.into_iter().enumerate();
    numbered.map(move |(position, fault)| (own(position), fault))
}

impl World {
    /// Has timed faults strike at their times.
    pub fn schedule(&self, faults: impl IntoIterator<Item = TimedFault>) {
        self.schedule_at(&[], faults);
    }

    /// As [`World::schedule`], and notes each fault in the ledger beneath `path`.
    pub(crate) fn schedule_at(&self, path: &[usize], faults: impl IntoIterator<Item = TimedFault>) {
        for (path, TimedFault { at_ns, action }) in with_paths(path, faults) {
            self.call_at(at_ns, move |world| world.strike_due(&action, path));
        }
    }

    /// What became of the faults that were scheduled with a path.
    pub(crate) fn ledger(&self) -> Ledger {
        self.0.schedule.ledger().clone()
    }

    fn strike_due(&self, action: &FaultAction, path: FaultPath) {
        // Under a number these stand even if they find the node down.
        let finds_node_down = match action.innermost() {
            FaultAction::Pause(node) | FaultAction::Down(node, _) => self.env(*node).is_none(),
            _ => false,
        };
        let has_effect = self.apply_at(action, &path) && !finds_node_down;
        if !path.is_empty() {
            (self.0.schedule.ledger()).insert(path, (self.now_ns(), has_effect));
        }
    }

    /// Has `faults` wait for the event `name` of a node; false if there is no such event.
    pub(super) fn arm(
        &self,
        node: NodeIndex,
        name: &str,
        faults: &[TimedFault],
        path: &[usize],
    ) -> bool {
        let Some(event) = event_named(name) else {
            return false;
        };
        self.0.schedule.armed().push(Armed {
            node,
            event,
            faults: faults.to_vec(),
            path: path.to_vec(),
        });
        self.0.schedule.is_armed.store(true, Ordering::Relaxed);
        true
    }

    /// Waits until some store has pulled its feed while faults are armed. It has not fetched what that lists yet.
    pub(crate) async fn await_catch_up(&self) {
        self.0.schedule.catch_up.notified().await;
    }

    /// An event of a node begins: the faults that waited for it strike, at a step of their own. A crash that is to
    /// await a sync of this very phase awaits it from now on: a blocking job ends before the next step.
    pub(crate) fn event_began(&self, node: NodeIndex, event: &str) {
        let schedule = &self.0.schedule;
        if !schedule.is_armed.load(Ordering::Relaxed) {
            return;
        }
        if event == Phase::CatchUp.name() {
            schedule.catch_up.notify_one();
        }
        let mut due = Vec::new();
        {
            let mut armed = schedule.armed();
            for one in armed.extract_if(.., |one| one.node == node && one.event == event) {
                due.extend(with_paths(&one.path, one.faults));
            }
            (schedule.is_armed).store(!armed.is_empty(), Ordering::Relaxed);
        }
        let now_ns = self.now_ns();
        let (at_once, later): (Vec<_>, Vec<_>) = due.into_iter().partition(|(_, fault)| {
            fault.at_ns == 0 && matches!(fault.action, FaultAction::CrashAtSync(..))
        });
        for (path, fault) in at_once {
            self.strike_due(&fault.action, path);
        }
        for (path, TimedFault { at_ns, action }) in later {
            self.call_at(now_ns + at_ns, move |world| world.strike_due(&action, path));
        }
    }

    /// No fault waits for an event any more.
    pub(super) fn disarm_events(&self) {
        self.0.schedule.armed().clear();
        self.0.schedule.is_armed.store(false, Ordering::Relaxed);
    }
}
