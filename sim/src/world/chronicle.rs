//! What was done to a world, in the order of time, for whoever looks at the run afterwards, also at one that panicked:
//! faults that struck or ended, and lives that were ended and begun from outside.
//!
//! Does not: enter the trace, or hold what had no effect.

use std::sync::{Arc, Mutex, MutexGuard};

use super::World;
use super::faults::{FaultAction, TimedFault};

/// Actions that are kept at most; the first ones.
const OPS_MAX: usize = 100_000;

/// The actions of one run. Whoever makes the world keeps a handle.
#[derive(Debug, Clone, Default)]
pub struct Chronicle(Arc<Mutex<Vec<TimedFault>>>);

impl Chronicle {
    fn lock(&self) -> MutexGuard<'_, Vec<TimedFault>> {
        // A panic elsewhere in the run leaves the list whole.
        self.0
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// All so far, with their true virtual times.
    #[must_use]
    pub fn actions(&self) -> Vec<TimedFault> {
        self.lock().clone()
    }
}

impl World {
    /// Notes an action that had an effect.
    pub(super) fn chronicle(&self, action: &FaultAction) {
        if self.trace().is_frozen() {
            return;
        }
        let mut ops = self.0.config.chronicle.lock();
        if ops.len() < OPS_MAX {
            ops.push(TimedFault {
                at_ns: self.now_ns(),
                action: action.clone(),
            });
        }
    }

    /// How many actions there were until now: while it stays the same nothing more was done to the world.
    #[must_use]
    pub fn action_count(&self) -> usize {
        self.0.config.chronicle.lock().len()
    }
}
