//! The class `bursts`: many clients write at the same moments, and crashes wait for the steps that
//! settle what they left: the recovery of staged writes, pins, prunes and reverts.
//!
//! Invariant: no node is crashed whose journal may have lost writes ([`deep_damage`]).

use std::time::Duration;

use hedgerow_env::{Phase, Random};

use crate::plan::{Class, Plan, ground, nanoseconds};
use crate::world::{Crash, FaultAction, NodeIndex, TimedFault};

/// One of so many seeds with a mix of faults has the class.
const ONE_SEED_OF: u64 = 4;
/// From one burst to the next.
const BEAT: Duration = Duration::from_millis(400);
/// A crash comes at most so long after its phase began.
const DELAYS_NS: [u64; 3] = [100_000, 2_000_000, 10_000_000];

/// Call it once the plan has its features.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Bursts.is_due(random, ONE_SEED_OF, wanted) {
        return;
    }
    let most = if plan.large_io { 6 } else { 24 };
    plan.clients = most / 2 + u32::try_from(random.below(u64::from(most / 2))).expect("small");
    (plan.bursts, plan.pause) = (true, BEAT);
    let aims = [
        (Phase::StagedRecovery, true),
        (Phase::Pin, plan.policy.deduplication),
        (Phase::Prune, plan.has_clones()),
        (Phase::Revert, plan.has_clones()),
    ];
    let mut nodes = Vec::from_iter((0..plan.founders()).map(NodeIndex));
    nodes.retain(|node| !ground::may_lose_writes(&plan.faults, *node));
    for (phase, _) in aims.into_iter().filter(|(_, occurs)| *occurs) {
        let at_ns = random.below(nanoseconds(plan.safety) * 2 / 3);
        for node in &nodes {
            // The root's leader drives a prune or a revert, and any other node may apply it.
            let is_driven = matches!(phase, Phase::Prune | Phase::Revert) && random.chance(1, 2);
            let victim = [*node, nodes[random.index(nodes.len())]][usize::from(is_driven)];
            plan.faults.push(aim(random, at_ns, (*node, phase), victim));
        }
        if phase == Phase::StagedRecovery {
            // A holder that dies in a burst leaves its write log open.
            let moved = plan.moves.iter().rfind(|one| one.at_ns <= at_ns);
            let holder = moved.map_or(NodeIndex(0), |one| one.to);
            if nodes.contains(&holder) {
                let in_burst = aim(random, at_ns, (holder, Phase::Store), holder);
                plan.faults.push(in_burst);
            }
        }
    }
    plan.faults.sort_by_key(|fault| fault.at_ns);
}

/// From `at_ns` on, `victim` crashes once when `node` begins `phase`.
fn aim(
    random: &mut Random,
    at_ns: u64,
    (node, phase): (NodeIndex, Phase),
    victim: NodeIndex,
) -> TimedFault {
    let most_ns = DELAYS_NS[random.index(DELAYS_NS.len())];
    let down_ns = random.below(most_ns);
    let up_ns = down_ns + 1_000_000 * (20 + random.below(1_500));
    let crash = [Crash::KILL, Crash::POWER][random.index(2)];
    let then = [
        (down_ns, FaultAction::Crash(victim, crash)),
        (up_ns, FaultAction::Restart(victim)),
    ];
    let then = then.map(|(at_ns, action)| TimedFault { at_ns, action });
    let action = FaultAction::AtPhase(node, phase.name().to_owned(), then.into());
    TimedFault { at_ns, action }
}
