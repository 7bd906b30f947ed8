//! Seeds whose clients also read, write and zero up to 2 MiB at a time.
//!
//! Only these seeds make blobs of several units, commits of several extents and writes of several
//! blobs. Their blocks form one window around a container border, wide enough to hold blob borders
//! too. Most operations stay small, and so overwrite parts of the large ones.
//!
//! Invariant: a seed that does not draw this class keeps its plan and its operations.
//! Does not: choose what blocks hold (`contents` does).

use std::time::Duration;

use hedgerow_env::Random;

use super::Plan;
use super::classes::Class;
use super::shape::Tunables;

/// Bytes of the largest operation.
pub(super) const OPERATION_BYTES_MAX: u64 = 2 << 20;
/// Pages of 4 KiB in a journal segment: half a segment must hold a 1 MiB blob and its header.
pub(crate) const JOURNAL_SEGMENT_PAGES: u64 = 640;

/// One in this many seeds with a mix of faults has large operations.
const ONE_SEED_OF: u64 = 3;
/// One in this many operations of such a seed is large. The run's cost is mostly their bytes.
const ONE_OPERATION_OF: u64 = 12;
/// A large operation is at most one of these sizes: a few units, most of a blob, several blobs.
const SIZE_CLASSES: [u64; 3] = [256 << 10, 1 << 20, OPERATION_BYTES_MAX];
/// Four blobs long, so that blob borders and container borders are different places.
const CONTAINER_BYTES: u64 = 4 << 20;
/// The least upper bound of a client's pause; faster clients would move gigabytes.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Turns some plans into plans with large operations. Call it before operators are drawn, whose
/// sizes depend on the containers.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::LargeIo.is_due(random, ONE_SEED_OF, wanted) {
        return;
    }
    plan.large_io = true;
    plan.policy.compression = random.chance(1, 2);
    plan.pause = plan.pause.max(PAUSE_MIN);
    (plan.containers, plan.container_bytes) = (2, CONTAINER_BYTES);
    // 3 to 4 MiB, so the window starts and ends at any block of a unit.
    let quarter = plan.room() / 4;
    plan.hot_blocks = plan.room() - random.below(quarter);
    plan.tunables = Some(with_large_blobs(plan.tunables));
}

/// The same figures, but with journals that take blobs of 1 MiB.
pub(crate) fn with_large_blobs(usual: Option<Tunables>) -> Tunables {
    let mut tunables = usual.unwrap_or(Tunables::USUAL);
    tunables.paces.journal_segment_pages = JOURNAL_SEGMENT_PAGES;
    // With segments this large, more of them would never be recycled within a run.
    tunables.journal_segments = 8;
    tunables
}

/// The blocks of an operation, if it is a large one; `most` blocks make the largest.
pub(crate) fn draw_count(random: &mut Random, most: u64) -> Option<u64> {
    random.chance(1, ONE_OPERATION_OF).then(|| {
        let class = most * SIZE_CLASSES[random.index(SIZE_CLASSES.len())] / OPERATION_BYTES_MAX;
        // One in five is exactly as large as its class.
        class.min(1 + random.below(class + class / 4))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::operations::{ClientId, Op};
    use crate::plan::script::Script;
    use crate::workloads::Operations;
    use crate::world::NodeIndex;

    /// Offset and length of the first writes of one client.
    fn writes(plan: &Plan) -> Vec<(u64, u64)> {
        let (node, client) = (NodeIndex(0), 1);
        let mut operations = Operations::new(plan, None);
        for _ in 0..2_000 {
            operations.next(ClientId { node, client }, 0);
        }
        let mut script = Script::from(plan.clone());
        script.operations = Some(operations.drawn().to_vec());
        crate::tape::check(&script).expect("a tape can hold what is drawn");
        let writes = operations
            .drawn()
            .iter()
            .filter(|one| one.deed == Op::Write);
        let size = u64::from(plan.policy.block_size);
        writes
            .map(|one| (plan.offset(one.block), one.count * size))
            .collect()
    }

    #[test]
    fn large_writes_cross_every_kind_of_border_at_any_alignment() {
        let plans = (0..100).map(crate::run::draw).filter(|plan| plan.large_io);
        let plans: Vec<Plan> = plans.collect();
        assert!(plans.len() >= 10, "{} of CI's seeds", plans.len());
        let compressed = plans.iter().map(|plan| plan.policy.compression);
        assert_eq!(compressed.collect::<BTreeSet<_>>().len(), 2);
        let writes: Vec<(u64, u64)> = plans.iter().flat_map(writes).collect();
        let longest = writes.iter().map(|(_, length)| *length).max();
        assert_eq!(longest, Some(OPERATION_BYTES_MAX));
        for border in [CONTAINER_BYTES, CONTAINER_BYTES + (1 << 20)] {
            let crosses = |(offset, length): &(u64, u64)| {
                let is_unaligned = offset % 4_096 != 0 && length % 4_096 != 0;
                is_unaligned && *length > 1 << 20 && (offset + 1..offset + length).contains(&border)
            };
            assert!(writes.iter().any(crosses), "{border}");
        }
    }

    #[test]
    fn a_tape_with_large_operations_needs_a_journal_that_holds_them() {
        let mut script = Script::from(crate::run::draw_with(0, &[Class::LargeIo]));
        crate::tape::check(&script).unwrap();
        script.plan.tunables = None;
        let error = crate::tape::check(&script).unwrap_err().to_string();
        assert!(error.contains("journal_segment_pages"), "{error}");
    }
}
