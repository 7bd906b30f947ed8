//! The classes `clustered` and `pair`: several hosts use one disk over iSCSI, as a cluster does.
//!
//! With `clustered` every node's portal serves the disk, and its hosts come and go (`gatherings`). With `pair` two nodes are an
//! active/passive pair, which is paused and failed over. The `clients` read, write and
//! compare-and-write; `fencing` preempts them; the `operator` takes snapshots and moves the pair.
//! [`registers`](crate::oracles::registers) judges their history. The `copier` has disks of its
//! own, which are cloned and reverted. The class [`nvme`] runs a second such workload, on another disk.
//! The class [`imports`] has a host overwrite a disk whose import has lost its node.
//!
//! Oracle `pair`: both members are never active at once. Oracle `host-service`: after the faults
//! every portal, or one member of the pair, serves.
//!
//! Invariant: a plan without these classes has no such disk and no pair, and keeps its trace.
//! Does not: carry packets by an address. Hosts try both members, and the standby hangs up. Half of
//! the pairs keep a [`route`].

mod clients;
mod copier;
mod fencing;
mod gatherings;
pub(crate) mod imports;
pub(crate) mod nvme;
mod offloads;
mod operator;
mod routing;
mod workload;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::Random;

use self::workload::{DISK, Workload};
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::cluster::pair::MEMBERS;
use crate::failure::{Failure, demand};
use crate::plan::{Class, Plan, nanoseconds};
use crate::world::{FaultAction, TimedFault};

/// Concurrent hosts, beside the one that fences.
const HOSTS: u64 = 3;
const SERVICE: &str = "host-service";
/// Of so many mixed seeds, one has each class.
const ONE_SEED_OF: u64 = 5;
/// A member is paused for up to several leases, and then the pair is left alone for as long.
const PAUSE_MS_MAX: u64 = 6_000;

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let mut is_due = |class: Class| class.is_due(random, ONE_SEED_OF, wanted);
    (plan.clustered, plan.pair) = (is_due(Class::Clustered), is_due(Class::Pair));
    if plan.clustered && !plan.pair {
        gatherings::draw_faults(random, plan);
    }
    if !plan.pair {
        return;
    }
    let mut at_ns = 0;
    loop {
        let member = MEMBERS[random.index(MEMBERS.len())];
        let [before, length] = [(); 2].map(|()| 1_000_000 * (500 + random.below(PAUSE_MS_MAX)));
        if at_ns + before + length >= nanoseconds(plan.safety) {
            break;
        }
        for (after_ns, action) in [
            (before, FaultAction::Pause(member)),
            (length, FaultAction::Resume(member)),
        ] {
            at_ns += after_ns;
            plan.faults.push(TimedFault { at_ns, action });
        }
    }
    plan.faults.sort_by_key(|fault| fault.at_ns);
    plan.routed = random.chance(1, 2);
}

/// The running workloads that the plan has.
pub(super) struct Hosts {
    cluster: Cluster,
    iscsi: Option<Arc<Workload>>,
    nvme: Option<Arc<Workload>>,
}

impl Hosts {
    /// Starts the actors, which begin steps until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            iscsi: Self::start_iscsi(cluster),
            nvme: nvme::start(cluster),
        }
    }

    fn start_iscsi(cluster: &Cluster) -> Option<Arc<Workload>> {
        if !cluster.plan().has_hosts() {
            return None;
        }
        let workload = Arc::new(Workload::new(cluster, DISK));
        workload.spawn(operator::take_snapshots(Arc::clone(&workload)));
        if workload.policy.clustered {
            workload.spawn(gatherings::count_changes(Arc::clone(&workload)));
        }
        workload.spawn(fencing::work(Arc::clone(&workload)));
        workload.spawn(copier::work(Arc::clone(&workload)));
        for number in 0..HOSTS {
            workload.spawn(clients::work(Arc::clone(&workload), number));
        }
        if cluster.plan().pair {
            cluster.route().misbehave_until(workload.ends_ns);
            workload.spawn(operator::fail_over(Arc::clone(&workload)));
            workload.spawn(operator::watch_pair(Arc::clone(&workload)));
        }
        Some(workload)
    }
}

impl RunningWorkload for Hosts {
    /// Waits for the actors, uses the healed cluster once more, and judges the history.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            if let Some(workload) = &self.nvme {
                nvme::finish(workload).await?;
            }
            imports::run(&self.cluster).await?;
            let Some(workload) = &self.iscsi else {
                return Ok(());
            };
            await_idle(workload, SERVICE).await?;
            let last = Arc::clone(workload);
            workload.spawn(async move {
                operator::create_disk(&last).await;
                clients::visit_portals(&last).await;
                operator::read_snapshots(&last).await;
                fencing::clear(&last).await;
            });
            await_idle(workload, SERVICE).await?;
            if self.cluster.plan().pair && self.cluster.plan().routed {
                routing::check(workload).await?;
            }
            let counts = workload.with(|state| format!("host workload: {:?}", state.counts));
            workload.console.note(counts);
            Ok(())
        })
    }
}

/// A wrong answer weighs more than a missing one.
async fn await_idle(workload: &Workload, oracle: &'static str) -> Result<(), Failure> {
    let is_idle = async || demand(workload.is_idle(), "a host's command still hangs");
    let ended = workload.console.until(oracle, is_idle).await;
    workload.with(|state| state.history.check()).and(ended)
}
