//! [`Journal`]: what a run records for its report. It outlives a run that panics.

use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use hedgerow_jepsen::check::BlockHistory;

use super::blocks::operations::Operations;
use crate::plan::Script;
use crate::world::{Chronicle, World};

/// What outlives a run, also one that panics.
#[derive(Clone)]
pub(crate) struct Journal {
    pub(crate) operations: Arc<Mutex<Operations>>,
    pub(crate) history: Arc<Mutex<BlockHistory>>,
    /// Operations that succeeded.
    pub(crate) succeeded: Arc<AtomicU64>,
    /// See [`Report::abandoned`].
    pub(crate) abandoned: Arc<AtomicUsize>,
    pub(crate) stages: Arc<Mutex<Vec<(u64, &'static str)>>>,
    pub(crate) chronicle: Chronicle,
    /// Why service was not asked for while nodes were away.
    pub(crate) unserved: Arc<Mutex<Option<String>>>,
}

/// The stage in which faults strike while clients work.
pub(crate) const FAULTS: &str = "faults";

impl Journal {
    pub(crate) fn new(script: &Script) -> Self {
        let operations = Operations::new(&script.plan, script.operations.as_deref());
        Self {
            operations: Arc::new(Mutex::new(operations)),
            history: Arc::new(Mutex::new(BlockHistory::new())),
            succeeded: Arc::default(),
            abandoned: Arc::default(),
            stages: Arc::default(),
            chronicle: Chronicle::default(),
            unserved: Arc::default(),
        }
    }

    pub(crate) fn begins(&self, world: &World, stage: &'static str) {
        let mut stages = self.stages.lock().expect("no panic under it");
        stages.push((world.now_ns(), stage));
    }

    pub(crate) fn gives_up(&self, why: String) {
        *self.unserved.lock().expect("no panic under it") = Some(why);
    }
}
