//! The class `aged`: small pools that are 60 to 95 % live, and are overwritten several times.
//!
//! Three nodes keep three copies, so every pool holds all of the `writers`' disk. Half of the seeds
//! rotate snapshots of it.
//!
//! Oracle `space`: once the faults have ended, no write is refused while the live data fits. Oracle
//! `aged-service`: writes go on, everything can be read, and a full cluster can be emptied.
//!
//! Invariant: the plan has no other workload that stores more than a few blocks, and no fault that
//! fills a disk.

mod deletion;
mod rotation;
mod workload;
mod writers;

use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_protocol::Policy;

use self::workload::Workload;
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::failure::{Failure, demand};
use crate::plan::shape::Shape;
use crate::plan::{Aged, Class, Plan, Tunables};
use crate::world::{FaultAction, TimedFault};

const SERVICE: &str = "aged-service";
const DRAWN_ONE_IN: u64 = 32;
/// A segment has 20 KiB of its own, which would take much of the room from smaller ones.
const SEGMENT_BYTES_MIN: u64 = 256 << 10;
/// What Pages may take and reserve in a pool. It comes close by the end of a run.
const METADATA_BYTES: u64 = 14 << 20;

/// The cluster of a seed that has the class, whose `policy` is made to fit.
pub(crate) fn draw_shape(seed: u64, policy: &mut Policy, wanted: &[Class]) -> Option<Shape> {
    // It excludes most other classes, so it yields to whatever is wanted.
    let is_drawn = wanted.is_empty() && seed % DRAWN_ONE_IN == 27;
    (is_drawn || wanted.contains(&Class::Aged)).then(|| {
        (policy.replication_factor, policy.block_size) = (3, policy.block_size.min(4096));
        Shape {
            nodes: 3,
            racks: 3,
            data_centres: 1,
        }
    })
}

/// Call it in the place of the draws of other workloads.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan) {
    if let Some(Tunables { limits, .. }) = &mut plan.tunables {
        limits.extent_bytes = limits.extent_bytes.max(SEGMENT_BYTES_MIN);
    }
    let journal_bytes = plan.tunables.unwrap_or(Tunables::USUAL).journal_bytes();
    plan.aged = Some(Aged {
        pool_bytes: journal_bytes + METADATA_BYTES + ((4 + random.below(5)) << 20),
        live_percent: [60, 70, 80, 80, 95][random.index(5)],
        snapshots: random.chance(1, 2),
        extra_snapshots: [0, 1, 3][random.index(3)],
        mixed_changes: random.chance(2, 3),
    });
    plan.faults.retain(|fault| !fills_a_disk(fault));
}

fn fills_a_disk(fault: &TimedFault) -> bool {
    match fault.action.innermost() {
        FaultAction::Disk(_, rules) => rules.capacity_bytes.is_some(),
        FaultAction::AtPhase(.., faults) => faults.iter().any(fills_a_disk),
        _ => false,
    }
}

/// The running workload, if the plan has one.
pub(super) struct Ageing(Option<Arc<Workload>>);

impl Ageing {
    /// Starts the writers, which work until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Self {
        let workload = (cluster.plan().aged).map(|aged| Arc::new(Workload::new(cluster, aged)));
        if let Some(workload) = &workload {
            workload.spawn(writers::age(Arc::clone(workload)));
        }
        Self(workload)
    }
}

impl RunningWorkload for Ageing {
    /// Overwrites the disk once more on the healed cluster, reads it, and empties it.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            let Some(workload) = &self.0 else {
                return Ok(());
            };
            await_idle(workload).await?;
            workload.spawn(writers::finish(Arc::clone(workload)));
            await_idle(workload).await
        })
    }
}

/// Waits for as long as writes succeed.
async fn await_idle(workload: &Workload) -> Result<(), Failure> {
    while !workload.is_idle() {
        let written = || workload.with(|state| state.written_blocks);
        let before = written();
        let moves = async || {
            demand(
                workload.is_idle() || written() > before,
                "writes to the aged disk make no progress",
            )
        };
        workload.console.until(SERVICE, moves).await?;
    }
    workload.cluster.alarm().check()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_draw_several_snapshots_with_and_without_mixed_changes() {
        let plans = (0..100).map(|seed| crate::run::draw_with(seed, &[Class::Aged]));
        let rotating = plans.filter_map(|it| it.aged).filter(|it| it.snapshots);
        let drawn = rotating.map(|it| (it.extra_snapshots, it.mixed_changes));
        assert_eq!(BTreeSet::from_iter(drawn).len(), 6);
    }
}
