//! The snapshot workload: snapshots, clones, reverts and flattening under the faults of a run.
//!
//! `operator` changes the family trees of some small disks, which `clients` write and read and
//! whose snapshots `readers` read. Every block that is read is judged by the model in
//! [`images`](crate::oracles::images). `first_disk` snapshots the disk of the plan's own clients.
//! `backups` restores snapshots from a repository. `ending` has the steps after the faults.
//!
//! Invariants: what the actors do is a function of the seed, so a tape needs one flag for it; a
//! plan without that flag keeps its trace; an object whose creation has an unknown outcome is not
//! used, and is deleted in the end.

mod backups;
mod clients;
mod duplicates;
mod ending;
mod first_disk;
mod layout;
mod operator;
mod readers;
mod workload;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join5;
use hedgerow_env::Random;

pub(crate) use self::operator::any_policy;
use self::workload::Workload;
pub(crate) use self::workload::reference;
use super::blocks::{Agents, all_of};
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::plan::{Class, Plan};

/// The oracle on the contents of snapshots and clones.
const ORACLE: &str = "snapshots";
/// Concurrent operators, and concurrent clients.
const ACTORS: u64 = 2;

/// Two of five mixed seeds have this workload.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_drawn = random.chance(2, 5) && !wanted.contains(&Class::Events);
    plan.snapshots = is_drawn || wanted.contains(&Class::Snapshots);
}

/// The running workload, if the plan has one.
pub(super) struct Snapshots {
    workload: Option<Arc<Workload>>,
    have_stopped: Arc<AtomicBool>,
}

impl Snapshots {
    /// Starts the actors, which work until the faults end.
    pub(super) fn start(cluster: &Cluster, agents: &Arc<Agents>) -> Self {
        let is_planned = cluster.plan().snapshots;
        let this = Self {
            workload: is_planned.then(|| Arc::new(Workload::new(cluster, agents))),
            have_stopped: Arc::default(),
        };
        if let Some(workload) = this.workload.clone() {
            let have_stopped = Arc::clone(&this.have_stopped);
            cluster.spawn("snapshots", async move {
                join5(
                    all_of((0..ACTORS).map(|number| operator::work(&workload, number))),
                    all_of((0..ACTORS).map(|number| clients::work(&workload, number))),
                    readers::work(&workload),
                    first_disk::work(&workload),
                    backups::work(&workload),
                )
                .await;
                have_stopped.store(true, Ordering::Relaxed);
            });
        }
        this
    }
}

impl RunningWorkload for Snapshots {
    /// Waits for the actors and for the work that they left to the healed cluster.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            match &self.workload {
                Some(workload) => ending::finish(workload, &self.have_stopped).await,
                None => Ok(()),
            }
        })
    }

    /// Reads everything once more, and in half of the seeds deletes it.
    fn judge(&self) -> Step<'_> {
        Box::pin(async {
            match &self.workload {
                Some(workload) => ending::judge(workload).await,
                None => Ok(()),
            }
        })
    }

    fn read_all(&self) -> Step<'_> {
        Box::pin(async {
            match &self.workload {
                Some(workload) => ending::read_again(workload).await,
                None => Ok(()),
            }
        })
    }
}
