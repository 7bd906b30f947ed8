//! [`Arbiter`]: divides each tenant's speed limits among the nodes that are busy for it. Pure.
//!
//! It knows only what nodes have told it in the last seconds, so any node can take the part over.
//! Invariant: the allotments that it knows of a limit add up to at most the whole and the floors.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, NodeId, TenantId};
use hedgerow_protocol::{Allotment, SpeedDemands};

const WHOLE: u32 = Allotment::WHOLE;
/// The allotment of a node that has been silent for this long goes to the others.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// What is split among a tenant's busy nodes whatever they want, so that each can show a demand.
const FLOORS: u32 = WHOLE / 50;

#[derive(Debug, Clone, Copy)]
struct Claim {
    wanted: Allotment,
    allotted: Allotment,
    heard: Instant,
}

/// The claims on each tenant's limits.
#[derive(Debug, Default)]
pub(crate) struct Arbiter(BTreeMap<TenantId, BTreeMap<NodeId, Claim>>);

/// The max-min fair part of a node that wants `own`, beside nodes that want `others`. What none of
/// them wants is split evenly.
fn fair_part(own: u32, mut others: Vec<u32>) -> u32 {
    others.push(own);
    others.sort_unstable();
    let nodes = u32::try_from(others.len()).unwrap_or(u32::MAX);
    let mut left = WHOLE;
    for (wanted, waiting) in others.into_iter().zip((1..=nodes).rev()) {
        if wanted >= left / waiting {
            return own.min(left / waiting);
        }
        left -= wanted;
    }
    own + left / nodes
}

/// What a node gets of the limit at `index`: its fair part, as far as the `others` have left that.
fn allot(wanted: Allotment, others: &BTreeMap<NodeId, Claim>, index: usize) -> u32 {
    if active(Mutant::EveryNodeGetsWholeLimit) {
        return WHOLE;
    }
    let floor = FLOORS / u32::try_from(others.len() + 1).unwrap_or(u32::MAX);
    let demand = |wanted: Allotment| wanted.0[index].clamp(floor, WHOLE);
    let demands = others.values().map(|other| demand(other.wanted));
    let taken = others.values().map(|other| other.allotted.0[index]);
    let left = taken.fold(WHOLE, u32::saturating_sub);
    fair_part(demand(wanted), demands.collect())
        .min(left)
        .max(floor)
}

impl Arbiter {
    /// The allotments of the node that sends `demands`, in their order.
    pub(crate) fn answer(&mut self, demands: &SpeedDemands, now: Instant) -> Vec<Allotment> {
        self.0.retain(|_, claims| {
            claims.retain(|node, it| *node != demands.node && now.since(it.heard) < SILENCE_MAX);
            !claims.is_empty()
        });
        let answer = |(tenant, wanted): &(TenantId, Allotment)| {
            let claims = self.0.entry(*tenant).or_default();
            let claim = Claim {
                wanted: *wanted,
                allotted: Allotment([0, 1].map(|index| allot(*wanted, claims, index))),
                heard: now,
            };
            claims.insert(demands.node, claim);
            claim.allotted
        };
        demands.wanted.iter().map(answer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One round at `second`, in which each node wants so many percent of a tenant's IOPS, or is
    /// idle. Returns their allotments in percent.
    fn round(arbiter: &mut Arbiter, second: u64, wanted: &[Option<u32>]) -> Vec<u32> {
        let now = Instant::default() + Duration::from_secs(second);
        let ask = |(node, percent): (u64, &Option<u32>)| {
            let wanted = percent.map(|it| (TenantId(1), Allotment([it * (WHOLE / 100), 0])));
            let (node, wanted) = (NodeId(node), Vec::from_iter(wanted));
            let answer = arbiter.answer(&SpeedDemands { node, wanted }, now);
            answer.first().map_or(0, |it| it.0[0] / (WHOLE / 100))
        };
        (0..).zip(wanted).map(ask).collect()
    }

    #[test]
    fn what_an_idle_light_or_silent_node_leaves_goes_to_the_busy_ones() {
        let (arbiter, all) = (&mut Arbiter::default(), Some(100));
        assert_eq!(round(arbiter, 0, &[all, all, all]), [100, 1, 0]);
        assert_eq!(round(arbiter, 0, &[all, all, all]), [33, 33, 33]);
        round(arbiter, 1, &[all, all, Some(10)]);
        assert_eq!(round(arbiter, 1, &[all, all, Some(10)]), [45, 45, 10]);
        round(arbiter, 2, &[all, all, None]);
        assert_eq!(round(arbiter, 2, &[all, all, None]), [50, 50, 0]);
        assert_eq!(round(arbiter, 4, &[all]), [50]);
        assert_eq!(round(arbiter, 5, &[all]), [100]);
    }

    #[test]
    fn what_nobody_wants_is_split_evenly() {
        let (arbiter, wanted) = (&mut Arbiter::default(), [Some(10), Some(30)]);
        round(arbiter, 0, &wanted);
        assert_eq!(round(arbiter, 0, &wanted), [40, 60]);
    }
}
