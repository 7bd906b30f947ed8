//! Failures that come of load: where no single operation can go, few may still do the work of many.
//!
//! One that takes a journal which has gone round needs bytes, whoever writes them; one that takes a race needs tries,
//! and other seeds give these as well as more operations do.
//!
//! Invariant: no edit is made twice. An abandonment only ever gets shorter; the other edits are offered for scripts of
//! many listed operations alone, and leave few.

use std::time::Duration;

use super::edit::{Edit, Feature};
use super::outcome::Outcome;
use super::size::FEW_OPERATIONS;
use super::times;
use crate::plan::{ClientId, ClientOperation, Op, Script};
use crate::tape::PIECE_BYTES_MAX;
use crate::world::NodeIndex;

/// The largest that a policy can have.
const BLOCK_BYTES: u32 = 65_536;
/// A large write has a piece on either side of the border of two containers.
const LARGE_BLOCKS: u64 = 2 * PIECE_BYTES_MAX / BLOCK_BYTES as u64;
/// Large writes take longer, and those of a young cluster wait for its shards. A later round cuts what is too much.
const WRITING_TIME: Duration = Duration::from_secs(4);
/// So many writers are left of an abandonment, at first and if that fails.
const WRITERS: [u32; 4] = [1, 2, 4, 8];
/// And for so long they write.
const WRITING_US: [u64; 9] = [200, 400, 700, 1_000, 1_500, 2_500, 5_000, 15_000, 50_000];

/// The node that abandons the disk writes nothing.
pub(super) const NO_WRITERS: Edit = Edit::Abandonment {
    writes: 0,
    after_ns: u64::MAX,
};

fn is_loaded(script: &Script, outcome: &Outcome) -> bool {
    script.operations.iter().flatten().count() + outcome.abandoned > FEW_OPERATIONS
}

/// Abandonments of fewer writes, the fewest first.
pub(super) fn shorter_abandonments() -> Vec<Edit> {
    let pairs = WRITERS.map(|writes| WRITING_US.map(|us| (writes, us * 1_000)));
    let mut pairs = pairs.concat();
    pairs.sort_by_key(|(writes, after_ns)| u64::from(*writes) * after_ns);
    let edit = |(writes, after_ns)| Edit::Abandonment { writes, after_ns };
    let shorter = pairs.into_iter().map(edit);
    [NO_WRITERS].into_iter().chain(shorter).collect()
}

/// Ways to do with few operations: the last ones, which are the nearest to the failure, or large writes.
pub(super) fn few_for_many(script: &Script, outcome: &Outcome) -> Vec<Vec<Edit>> {
    if script.operations.is_none() || !is_loaded(script, outcome) {
        return Vec::new();
    }
    let mut last = by_time(script);
    last.drain(..last.len().saturating_sub(FEW_OPERATIONS));
    let large = Edit::LargeWrites(FEW_OPERATIONS);
    let mut ways = vec![vec![NO_WRITERS, Edit::Operations(last)]];
    // Without them the rest of a way would leave as many operations as there were.
    if large.apply(script).is_none() {
        return ways;
    }
    let least_logs = Edit::Plain(Feature::LeastLogs);
    ways.push(vec![NO_WRITERS, large.clone(), least_logs]);
    ways.push(vec![NO_WRITERS, large.clone()]);
    // Where a container's copies lie hangs on who writes it first.
    let there = script
        .plan
        .abandonment
        .map(|one| Edit::StayAtNode(one.node));
    ways.extend(there.map(|there| vec![NO_WRITERS, large, there]));
    ways
}

fn by_time(script: &Script) -> Vec<ClientOperation> {
    let mut operations = script.operations.clone().unwrap_or_default();
    operations.sort_by_key(|operation| operation.at_ns);
    operations
}

/// See [`Edit::LargeWrites`].
pub(super) fn write_large(script: &mut Script, count: usize) {
    let rightful = |one: &ClientOperation| one.client != ClientId::FORMER_HOLDER;
    let operations = by_time(script).into_iter().filter(rightful);
    let mut places: Vec<(u64, NodeIndex)> = operations.map(|one| (one.at_ns, one.node)).collect();
    if places.is_empty() {
        let holder = script.plan.moves.last().map_or(NodeIndex(0), |one| one.to);
        places.push((times::end_ns(script), holder));
    }
    let write = |(at, number)| {
        let (at_ns, node) = places[at * places.len() / count];
        ClientOperation {
            at_ns,
            node,
            client: 1,
            number,
            block: 0,
            count: LARGE_BLOCKS,
            deed: Op::Write,
        }
    };
    script.operations = Some((0..count).zip(0..).map(write).collect());
    let plan = &mut script.plan;
    plan.safety += WRITING_TIME;
    (plan.containers, plan.hot_blocks) = (2, LARGE_BLOCKS);
    plan.container_bytes = plan.container_bytes.max(2 * PIECE_BYTES_MAX);
    (plan.policy.block_size, plan.policy.compression) = (BLOCK_BYTES, false);
}
