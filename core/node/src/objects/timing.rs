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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_the_holder_did_not_spend_is_charged_to_the_network() {
        let (env, holder) = (MemoryNetwork::new(1).env(), NodeId(1));
        let sent = env.now();
        env.sleep(Duration::from_millis(900)).await;
        let times = HolderTimes::begin(&env, holder);
        env.sleep(Duration::from_millis(100)).await;
        let stages = with_network(&env, sent, times.end()).into_iter();
        let stages: Vec<_> = stages
            .map(|it| (it.stage, it.node, it.duration_us))
            .collect();
        let served = (IoStage::Holder, Some(holder), 100_000);
        assert_eq!(stages, [served, (IoStage::Network, None, 900_000)]);
    }
}
