//! [`HolderTimes`]: where the time of one request went at its bucket's holder.
//!
//! A gateway subtracts these from its own wait, so that it can tell a slow holder from a slow link.

use hedgerow_env::{Env, Instant, NodeId};
use hedgerow_protocol::{IoStage, StageTime};

/// Consecutive stages, each ended by [`HolderTimes::note`].
pub(super) struct HolderTimes<'a> {
    env: &'a Env,
    holder: NodeId,
    noted: Instant,
    stages: Vec<StageTime>,
}

fn microseconds_since(env: &Env, began: Instant) -> u64 {
    u64::try_from(env.now().since(began).as_micros()).unwrap_or(u64::MAX)
}

impl<'a> HolderTimes<'a> {
    pub(super) fn begin(env: &'a Env, holder: NodeId) -> Self {
        Self {
            env,
            holder,
            noted: env.now(),
            stages: Vec::new(),
        }
    }

    /// Charges `stage` with the time since the last call.
    pub(super) fn note(&mut self, stage: IoStage) {
        self.stages.push(StageTime {
            stage,
            node: Some(self.holder),
            duration_us: microseconds_since(self.env, self.noted),
        });
        self.noted = self.env.now();
    }

    /// All stages. The rest of the time was spent serving.
    pub(super) fn end(mut self) -> Vec<StageTime> {
        self.note(IoStage::Holder);
        self.stages
    }
}

/// The stages of a call that was `sent` then: the holder's, and the network for the rest.
pub(super) fn with_network(env: &Env, sent: Instant, mut stages: Vec<StageTime>) -> Vec<StageTime> {
    let durations = stages.iter().map(|time| time.duration_us);
    stages.push(StageTime {
        stage: IoStage::Network,
        node: None,
        duration_us: durations.fold(microseconds_since(env, sent), u64::saturating_sub),
    });
    stages
}
