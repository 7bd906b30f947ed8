//! What clients do with a cluster. A workload draws its share of a plan, runs its actors while faults
//! strike, and keeps the model that judges their answers.
//!
//! `blocks` uses the first disk in every usual run, and [`Workloads`] starts the others beside it.
//! `late_writes` and `staged_writer` are trials on the healed cluster. `disaster`, `mirror`, `rot` and
//! `full_rebuild` take the place of all these; `site` is the cluster of the last two.

pub(crate) mod aged;
mod backups;
pub(crate) mod blocks;
pub mod disaster;
pub(crate) mod encryption;
pub(crate) mod files;
pub(crate) mod full_rebuild;
pub(crate) mod hosts;
pub(crate) mod journal;
pub(crate) mod late_writes;
pub(crate) mod management;
pub mod mirror;
pub(crate) mod objects;
pub(crate) mod rot;
mod site;
pub(crate) mod snapshots;
pub(crate) mod staged_writer;
#[cfg(test)]
mod step_tests;
pub(crate) mod trash;

pub use blocks::operations::Operations;

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use self::blocks::Agents;
use crate::cluster::Cluster;
use crate::failure::Failure;

/// A step of a workload after the faults. It fails if an oracle fires or something does not end.
type Step<'a> = LocalBoxFuture<'a, Result<(), Failure>>;

/// A workload whose actors were started, if the plan has it.
trait RunningWorkload {
    /// Waits for the actors on the healed cluster, and judges what they saw.
    fn finish(&self) -> Step<'_>;

    /// Judges the workload's data on the cluster at rest, and may delete it.
    fn judge(&self) -> Step<'_> {
        Box::pin(async { Ok(()) })
    }

    /// Reads everything that is left, after each later loss of a drive or node.
    fn read_all(&self) -> Step<'_> {
        Box::pin(async { Ok(()) })
    }
}

/// The workloads beside `blocks`. Each step goes through them from the last to the first.
pub(crate) struct Workloads(Vec<Arc<dyn RunningWorkload>>);

impl Workloads {
    pub(crate) fn start(cluster: &Cluster, agents: &Arc<Agents>) -> Self {
        Self(vec![
            Arc::new(snapshots::Snapshots::start(cluster, agents)),
            Arc::new(objects::Objects::start(cluster)),
            Arc::new(files::Files::start(cluster)),
            Arc::new(hosts::Hosts::start(cluster)),
            // Those before it delete the volumes that they do not know.
            Arc::new(trash::Trash::start(cluster)),
            Arc::new(aged::Ageing::start(cluster)),
            management::Management::start(cluster),
        ])
    }

    pub(crate) async fn finish(&self) -> Result<(), Failure> {
        self.each(|workload| workload.finish()).await
    }

    pub(crate) async fn judge(&self) -> Result<(), Failure> {
        self.each(|workload| workload.judge()).await
    }

    pub(crate) async fn read_all(&self) -> Result<(), Failure> {
        self.each(|workload| workload.read_all()).await
    }

    async fn each(&self, step: fn(&dyn RunningWorkload) -> Step<'_>) -> Result<(), Failure> {
        for workload in self.0.iter().rev() {
            step(&**workload).await?;
        }
        Ok(())
    }
}
