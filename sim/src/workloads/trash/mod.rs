//! The trash workload: disks, shares and buckets are deleted, undeleted and purged under the faults.
//!
//! Each `operator` takes one `volume` after the other through the trash. `stays` judges why an entry
//! has left it. `ending` has the steps after the faults, among them a trial with an iSCSI `host`.
//! With the class, the other workloads leave some of their deleted disks in the trash too.
//!
//! Oracle `trash`: an undeleted volume has every acknowledged write and its snapshots; a volume in
//! the trash is neither listed nor reached; a guarded one needs force; a delayed deletion or purge
//! changes nothing. Oracle `trash-service`: on the healed cluster every step ends.
//!
//! Invariants: a plan without the flag draws none of this; from [`Trash::finish`] to
//! [`Trash::judge`] nothing expires, so the oracles on copies and blobs see the trash stand still.

mod ending;
mod host;
mod operator;
mod stays;
mod volume;
mod workload;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_protocol::TrashFilter;

use self::workload::Workload;
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::{Failure, demand};
use crate::plan::{Class, Plan, Release};

pub(crate) const ORACLE: &str = "trash";
const SERVICE: &str = "trash-service";
/// Of so many mixed seeds, one has this workload.
const ONE_SEED_OF: u64 = 2;

/// Feature level 24 has no trash, so a rolling upgrade has none of this workload.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    // Few seeds have aged pools, and only those stay full.
    let is_due = Class::Trash.is_due(random, ONE_SEED_OF, wanted) || plan.aged.is_some();
    plan.trash = is_due && plan.release == Release::Newest;
}

/// The running workload, if the plan has one.
pub(super) struct Trash {
    console: Console,
    workload: Option<Arc<Workload>>,
}

impl Trash {
    /// Starts the operators, which begin steps until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Self {
        let is_planned = cluster.plan().trash && cluster.plan().release == Release::Newest;
        let workload = is_planned.then(|| Arc::new(Workload::new(cluster)));
        if let Some(workload) = &workload {
            cluster.spawn("trash-pools", stays::watch_pools(Arc::clone(workload)));
            workload.spawn(Box::pin(operator::work(Arc::clone(workload))));
        }
        let console = Console::new(cluster);
        Self { console, workload }
    }
}

impl RunningWorkload for Trash {
    /// Waits for the operators and for expiries, and leaves volumes only in the trash. Call it
    /// before the other workloads finish, since they delete what they do not know.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            match &self.workload {
                Some(workload) => Box::pin(ending::finish(workload)).await,
                None => Ok(()),
            }
        })
    }

    /// Undeletes and reads what was left. Then it empties the trash, in every plan.
    fn judge(&self) -> Step<'_> {
        Box::pin(async {
            if let Some(workload) = &self.workload {
                return Box::pin(ending::judge(workload)).await;
            }
            match self.console.cluster().has_retained() {
                true => empty(&self.console).await,
                false => Ok(()),
            }
        })
    }
}

async fn empty(console: &Console) -> Result<(), Failure> {
    let emptied = async || {
        let purged = console.purge_all(TrashFilter::All).await;
        demand(purged.is_some(), "the trash cannot be emptied")
    };
    console.until(SERVICE, emptied).await
}
