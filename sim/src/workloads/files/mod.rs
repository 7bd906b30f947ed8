//! The file workload: NFSv3 and NFSv4.2 clients of the real gateway, under the faults of a run.
//!
//! Each of the `clients` keeps a tree of its own in every share, which the model in
//! [`trees`](crate::oracles::trees) judges; all of them `write` one more file together. A `session`
//! repeats a call as a hard mount does, and follows the share from node to node. `operator`
//! creates, moves, snapshots, clones, reverts and deletes the shares, and `backups` restores them.
//! `locks` has clients of NFSv4.1 and NLM contend through several gateways, and `failovers` has
//! them hold many locks while the share moves. `directories` fills a long directory. `ending` has
//! the steps after the faults, among them `open_files`.
//!
//! Invariants: a plan without the flag has no share and no NFS server, and keeps its trace; a share
//! or snapshot whose creation has an unknown outcome is not used, and is deleted in the end.

mod backups;
mod calls;
mod channel;
mod clients;
mod directories;
mod ending;
mod failovers;
mod locks;
mod mount;
mod nfs4;
mod nlm;
mod open_files;
mod operator;
mod overtaking;
mod reading;
mod session;
mod sparse;
mod strays;
mod workload;
mod writing;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::Random;

use self::workload::Workload;
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::plan::{Class, Plan};

/// Concurrent clients.
const CLIENTS: usize = 3;

/// One of four mixed seeds has this workload.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    plan.files = Class::Files.is_due(random, 4, wanted);
}

/// The running workload, if the plan has one.
pub(super) struct Files(Option<Arc<Workload>>);

impl Files {
    /// Starts the actors, which begin steps until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Self {
        if !cluster.plan().files {
            return Self(None);
        }
        let workload = Arc::new(Workload::new(cluster));
        workload.spawn(operator::work(Arc::clone(&workload)));
        for client in 0..CLIENTS {
            workload.spawn(clients::work(Arc::clone(&workload), client));
        }
        workload.spawn(locks::work(Arc::clone(&workload)));
        workload.spawn(backups::work(Arc::clone(&workload)));
        if cluster.plan().wide_draws {
            workload.spawn(directories::work(Arc::clone(&workload)));
        }
        Self(Some(workload))
    }
}

impl RunningWorkload for Files {
    /// Waits for the actors and for the work that they left to the healed cluster, and reads all.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::finish(workload).await,
                None => Ok(()),
            }
        })
    }

    /// Reads everything once more, and in half of the seeds removes it.
    fn judge(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::judge(workload).await,
                None => Ok(()),
            }
        })
    }

    fn read_all(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::read_all(workload).await,
                None => Ok(()),
            }
        })
    }
}
