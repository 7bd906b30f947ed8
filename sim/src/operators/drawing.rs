//! Draws what operators do while the cluster is used: disks made, resized and deleted, nodes drained.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{PlacementRule, Policy};

use crate::plan::actions::{Subject, node};
use crate::plan::{self, Class, OperatorAction, OperatorOp, Plan};

/// Drawn: disks besides the first.
const OTHER_DISKS: u64 = 2;
/// Drawn: further disks in some of the seeds that have the most.
const MORE_DISKS: u32 = 4;
/// Drawn: halves of containers of one.
const HALVES: u64 = 5;
/// Drawn: the longest drain.
const DRAIN_MS_MAX: u64 = 12_000;

/// What the operators of a plan have before them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estate {
    pub(crate) nodes: u16,
    pub(crate) safety: Duration,
    pub(crate) containers: u32,
    /// Copies of the first disk.
    pub(crate) replication_factor: u8,
}

/// Draws what operators do: in one seed of three.
pub(crate) fn draw(random: &mut Random, estate: Estate, wanted: &[Class]) -> Vec<OperatorAction> {
    let mut actions = Vec::new();
    if !Class::Operators.is_due(random, 3, wanted) {
        return actions;
    }
    let end_ns = u64::try_from(estate.safety.as_nanos()).expect("a run is short");
    for disk in (1..).take(usize::try_from(random.below(OTHER_DISKS + 1)).expect("few")) {
        draw_disk(random, estate, disk, end_ns, &mut actions);
    }
    let mut halves = 2 * estate.containers;
    for _ in 0..random.below(3) {
        halves += 1 + small(random, 3);
        let op = OperatorOp::Resize { disk: 0, halves };
        let at_ns = random.below(end_ns);
        actions.push(OperatorAction { at_ns, deed: op });
    }
    if random.chance(1, 2) {
        let node = node(random, estate.nodes);
        let at_ns = random.below(end_ns);
        let until_ns = at_ns + 1_000_000 * (500 + random.below(DRAIN_MS_MAX));
        let until_ns = until_ns.min(end_ns);
        let op = OperatorOp::Drain { node, until_ns };
        actions.push(OperatorAction { at_ns, deed: op });
    }
    // The first disk only grows, in whatever order its times were drawn.
    let mut growing: Vec<u64> = grown(&actions).map(|action| action.at_ns).collect();
    growing.sort_unstable();
    let is_growth = |action: &&mut OperatorAction| action.subject() == Subject::Disk(0);
    for (action, at_ns) in actions.iter_mut().filter(is_growth).zip(growing) {
        action.at_ns = at_ns;
    }
    actions.sort_by_key(|action| action.at_ns);
    actions
}

/// Gives most plans that have two other disks up to four more.
pub(crate) fn draw_more_disks(
    random: &mut Random,
    estate: Estate,
    actions: &mut Vec<OperatorAction>,
) {
    let last = actions.iter().filter_map(OperatorAction::creates);
    let last = last.map(|(disk, _)| disk).max().unwrap_or_default();
    if u64::from(last) == OTHER_DISKS && random.chance(3, 4) {
        let end_ns = plan::nanoseconds(estate.safety);
        for disk in last + 1..=last + 1 + small(random, MORE_DISKS.into()) {
            draw_disk(random, estate, disk, end_ns, actions);
        }
    }
}

/// Has a second node drain during some drains. Call it once the plan has its losses.
pub(crate) fn draw_second_drain(random: &mut Random, plan: &mut Plan) {
    let first = plan.operators.iter().find_map(|action| match action.deed {
        OperatorOp::Drain { until_ns, .. } => Some((action.at_ns, until_ns)),
        _ => None,
    });
    let Some((from_ns, until_ns)) = first.filter(|_| plan.losses.is_empty()) else {
        return;
    };
    let node = node(random, plan.founders());
    let is_drained = |action: &OperatorAction| action.subject() == Subject::Node(node);
    if !plan.operators.iter().any(is_drained) && random.chance(1, 2) {
        // Both end together, so nodes are short for no longer than with one.
        let at_ns = from_ns + random.below(until_ns.saturating_sub(from_ns) / 2 + 1);
        let deed = OperatorOp::Drain { node, until_ns };
        plan.operators.push(OperatorAction { at_ns, deed });
        plan.operators.sort_by_key(|action| action.at_ns);
    }
}

fn grown(actions: &[OperatorAction]) -> impl Iterator<Item = &OperatorAction> {
    let first = |action: &&OperatorAction| action.subject() == Subject::Disk(0);
    actions.iter().filter(first)
}

fn small(random: &mut Random, below: u64) -> u32 {
    u32::try_from(random.below(below)).expect("small")
}

/// A disk of its own policy: made, resized a few times, and in half of all cases deleted.
fn draw_disk(
    random: &mut Random,
    estate: Estate,
    disk: u32,
    end_ns: u64,
    actions: &mut Vec<OperatorAction>,
) {
    let least = plan::fewest_with_quorum_of(estate.replication_factor);
    let most = u8::try_from(estate.nodes).unwrap_or(u8::MAX).max(least);
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
    ];
    let policy = Policy {
        replication_factor: [3, 1, 2, 5][random.index(4)].clamp(least, most),
        placement: rules[random.index(rules.len())],
        block_size: [512, 4096, 65_536][random.index(3)],
        compression: random.chance(1, 3),
        ..Policy::default()
    };
    let mut at_ns = random.below(end_ns / 2);
    let client = node(random, estate.nodes);
    let halves = 1 + small(random, HALVES);
    let create = OperatorOp::Create {
        disk,
        client,
        policy,
        halves,
    };
    let mut ops = vec![create];
    for _ in 0..random.below(4) {
        let halves = 1 + small(random, HALVES);
        ops.push(OperatorOp::Resize { disk, halves });
    }
    if random.chance(1, 2) {
        ops.push(OperatorOp::Delete { disk });
    }
    for op in ops {
        actions.push(OperatorAction { at_ns, deed: op });
        at_ns = (at_ns + 1_000_000 * (300 + random.below(6_000))).min(end_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_disk_only_grows_and_others_have_copies_to_lose() {
        for seed in 0..300 {
            let estate = Estate {
                nodes: 5,
                safety: Duration::from_secs(20),
                containers: 2,
                replication_factor: 3,
            };
            let actions = draw(&mut Random::from_seed(seed), estate, &[Class::Operators]);
            assert!(actions.is_sorted_by_key(|action| action.at_ns));
            let mut size = 4;
            for action in grown(&actions) {
                let OperatorOp::Resize { halves, .. } = action.deed else {
                    panic!("{action:?}");
                };
                assert!(halves > size, "seed {seed}");
                size = halves;
            }
            let created = actions.iter().filter_map(OperatorAction::creates);
            for (disk, policy) in created {
                assert!(disk >= 1);
                assert!((2..=5).contains(&policy.replication_factor));
            }
        }
    }
}
