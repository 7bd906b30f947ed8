//! More than is survivable: several nodes lose their disks with all that they held, the first seeds among them, and come
//! back with empty ones.
//!
//! The system may stop then. It may not lie, and nobody may found the cluster anew beside what is left of it.
//! Invariant: some node keeps its disk; where all are lost, a new cluster is what their operator wants.

use hedgerow_env::Random;

use crate::plan::ground::Ground;
use crate::plan::{Class, survival};
use crate::world::{Crash, FaultAction, NodeIndex, TimedFault};

/// Of so many seeds without a scenario one goes so far.
const ONE_BEYOND_OF: u64 = 14;
/// How far apart disks are lost, at most: at once, within a repair, after it.
const APART_MS: [u64; 3] = [1, 2_000, 10_000];

/// Draws who loses a disk.
pub(crate) fn draw(
    random: &mut Random,
    ground: Ground,
    replication_factor: u8,
    wanted: &[Class],
) -> Vec<TimedFault> {
    let mut faults = Vec::new();
    let bearable = survival::budget(replication_factor, ground.nodes);
    let spared = usize::from(ground.nodes).saturating_sub(1);
    if !Class::Beyond.is_due(random, ONE_BEYOND_OF, wanted) || spared <= bearable {
        return faults;
    }
    let count = bearable + 1 + random.index(spared - bearable);
    let mut nodes: Vec<NodeIndex> = (0..ground.nodes).map(NodeIndex).collect();
    let end_ns = u64::try_from(ground.safety.as_nanos()).expect("a run is short");
    let from_ns = random.below(end_ns * 3 / 4);
    let apart_ms = APART_MS[random.index(APART_MS.len())];
    for _ in 0..count {
        let node = nodes.swap_remove(random.index(nodes.len()));
        let at_ns = from_ns + 1_000_000 * random.below(apart_ms);
        let back_ns = at_ns + 1_000_000 * (100 + random.below(4_000));
        let timed = |at_ns, action| TimedFault { at_ns, action };
        faults.extend([
            timed(at_ns, FaultAction::Crash(node, Crash::KILL)),
            timed(at_ns + 1, FaultAction::WipeDisk(node)),
            timed(back_ns, FaultAction::Restart(node)),
        ]);
    }
    faults
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    #[test]
    fn more_disks_are_lost_than_is_survivable_and_one_is_kept() {
        let ground = Ground {
            nodes: 5,
            racks: 3,
            data_centres: 1,
            safety: Duration::from_secs(30),
        };
        let mut counts = BTreeSet::new();
        for seed in 0..100 {
            let faults = draw(&mut Random::from_seed(seed), ground, 3, &[Class::Beyond]);
            let wiped = faults.iter().filter_map(|fault| match fault.action {
                FaultAction::WipeDisk(node) => Some(node),
                _ => None,
            });
            counts.insert(wiped.collect::<BTreeSet<NodeIndex>>().len());
        }
        assert_eq!(counts, BTreeSet::from([2, 3, 4]));
    }
}
