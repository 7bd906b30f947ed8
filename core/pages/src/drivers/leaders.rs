//! Which voter should lead a group. Pure.
//!
//! Invariant: leadership goes only to a voter that is in sync, on a node that is fit.
//! Does not: balance the root. A new root leader restarts the timers of leases and verdicts, so the
//! root moves only off a node that should lead nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::NodeId;
use hedgerow_protocol::MemberId;

use super::voters::Situation;

/// Quorum latencies within twice the best and this much are as good as the best: they are noisy.
const LATENCY_SLACK: Duration = Duration::from_millis(5);

impl Situation<'_> {
    /// The successor of a leader whose node is draining, suspect or in maintenance.
    pub(super) fn relief(&self) -> Option<MemberId> {
        let (hosts, leader) = (&self.plan.hosts, self.leadership.leader.as_ref()?);
        let is_unwell = hosts.get(leader.node).is_some_and(|host| host.is_unwell);
        if (hosts.stays(leader) && !is_unwell) || !self.leadership.is_majority(self.in_sync) {
            return None;
        }
        let next = self.successor()?;
        (hosts.stays(&next) && hosts.is_fit(next.node)).then_some(next.member)
    }

    /// The voter that should lead instead of the present leader, for balance. Where the group spans
    /// data centres, `latencies` has each voter's quorum latency: every write waits for the leader's.
    pub(super) fn better_leader(
        &self,
        latencies: Option<&BTreeMap<NodeId, Duration>>,
    ) -> Option<MemberId> {
        let leader = self.leadership.leader.as_ref()?.node;
        let mut voters = self.voters();
        if voters.iter().any(|one| !self.in_sync.contains(&one.member)) {
            return None;
        }
        voters.retain(|one| self.plan.hosts.is_fit(one.node));
        let mut chosen = *self.plan.leaders.get(&self.group)?;
        if let Some(latencies) = latencies {
            let measured = voters.iter().map(|one| one.node);
            let measured = measured.filter_map(|node| Some((*latencies.get(&node)?, node)));
            let (best, nearest) = measured.min()?;
            let is_near = |node| Some(*latencies.get(&node)? <= best * 2 + LATENCY_SLACK);
            if is_near(chosen) != Some(true) {
                chosen = if is_near(leader)? { leader } else { nearest };
            }
        }
        let next = voters.iter().find(|one| one.node == chosen)?;
        (chosen != leader).then_some(next.member)
    }
}
