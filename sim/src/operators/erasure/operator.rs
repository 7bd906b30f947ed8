//! [`Coding`]: the operator of erasure coding, during the faults and after them.
//!
//! Oracle `coding`: the healed cluster accepts a scheme that it can place, and turns any off.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hedgerow_env::{Random, Scheme};
use hedgerow_protocol::{
    AdminRequest, Codec, DiskEntry, DiskState, Erasure, PolicyChange, SetPolicy, Topology,
    TrashFilter,
};

use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::healing::set_slow_clocks;
use crate::failure::{Failure, demand};
use crate::oracles::census::{ASK_TIMEOUT, Census, Host, Wanted, running_hosts};
use crate::oracles::coding::{self, ORACLE};
use crate::oracles::fragments;
use crate::plan::streams::any;
use crate::plan::{DISK, OperatorOp, Plan, locations, nanoseconds};
use crate::workloads::journal::Journal;

/// A stage without length at the end of a scenario's faults, if a blob has been coded by then.
pub(crate) const CODED: &str = "data is coded";
/// Between two rounds over all disks.
const PAUSE: Duration = Duration::from_millis(1_500);
/// A coded disk is changed in one round of so many, so most conversions have time to end.
const ONE_CHANGES_OF: u64 = 10;
const AFTER_SECONDS: [u32; 4] = [1, 1, 2, 3];

/// The running operator. Without schemes in the plan it does nothing.
pub(crate) struct Coding {
    console: Console,
    /// Its task has a clone.
    busy: Arc<()>,
    has_coded: Arc<AtomicBool>,
}

impl Coding {
    /// Starts the operator, who works until the faults end, and the watch on fragments.
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let (console, busy) = (Console::new(cluster), Arc::new(()));
        let has_coded = Arc::<AtomicBool>::default();
        if cluster.plan().has_erasure() {
            let has_coded = Arc::clone(&has_coded);
            let (console, busy, watched) = (console.clone(), Arc::clone(&busy), cluster.clone());
            cluster.spawn("erasure", async move {
                work(&console).await;
                drop(busy);
            });
            cluster.spawn("fragment-watch", async move {
                if let Err(failure) = fragments::watch(&watched, &has_coded).await {
                    watched.alarm().raise(failure);
                }
            });
        }
        Self {
            console,
            busy,
            has_coded,
        }
    }

    /// Notes [`CODED`], which tells the author of a scenario whether its faults met coded data.
    pub(crate) fn note_if_coded(&self, journal: &Journal) {
        let cluster = self.console.cluster();
        if cluster.plan().must_strike && self.has_coded.load(Ordering::Relaxed) {
            journal.begins(cluster.world(), CODED);
        }
    }

    /// Leaves only schemes that the remaining nodes can hold. The first disk ends with the strongest of
    /// them, or in one seed of four as copies.
    pub(crate) async fn finish(&self) -> Result<(), Failure> {
        let (console, cluster) = (&self.console, self.console.cluster());
        if !cluster.plan().has_erasure() {
            return Ok(());
        }
        let stays_coded = cluster.plan().seed % 4 != 3;
        let settle = async || {
            demand(
                Arc::strong_count(&self.busy) == 1,
                "a change of scheme still hangs",
            )?;
            let census = give_way(console).await?;
            let first = census.entries.iter().find(|it| it.record.name == DISK);
            let first = first.ok_or("the root does not list the first disk")?;
            let scheme = fitting(cluster, first, &census.view.topology)
                .into_iter()
                .max();
            set(console, first, change_to(scheme.filter(|_| stays_coded), 1)).await
        };
        console.until(ORACLE, settle).await
    }
}

async fn work(console: &Console) {
    let (cluster, world) = (console.cluster(), console.cluster().world());
    let ends_ns = world.now_ns() + nanoseconds(cluster.plan().safety);
    let mut random = world.random("erasure");
    while world.now_ns() < ends_ns {
        round(console, &mut random, ends_ns).await;
        world.sleep(PAUSE).await;
    }
}

/// Codes half of the disks that are not coded, and changes a few of the others.
async fn round(console: &Console, random: &mut Random, ends_ns: u64) -> Option<()> {
    let (cluster, node) = (console.cluster(), console.any_node()?);
    let (groups, topology) = (node.groups().clone(), node.groups().directory().topology());
    let listing = async move { groups.disk_entries(None, ASK_TIMEOUT).await.ok() };
    let listed = console.run_on(&node, ASK_TIMEOUT, listing).await??;
    for entry in &listed.entries {
        let is_coded = entry.options.erasure().is_some();
        let is_due = random.chance(1, if is_coded { ONE_CHANGES_OF } else { 2 });
        if !is_due || !may_change(cluster.plan(), entry) || cluster.world().now_ns() >= ends_ns {
            continue;
        }
        let fitting = fitting(cluster, entry, &topology);
        let scheme = match (random.chance(1, 2), is_coded) {
            (true, true) => None,
            (true, false) => fitting.iter().copied().max(),
            (false, _) => any(random, fitting.iter()),
        };
        if is_coded || scheme.is_some() {
            let after_seconds = AFTER_SECONDS[random.index(AFTER_SECONDS.len())];
            let mut change = change_to(scheme, after_seconds);
            if cluster.plan().wide_draws && random.chance(1, 2) {
                change.set_codec(Some([Codec::Snappy, Codec::Zstd][random.index(2)]));
            }
            let _faults_may_refuse_it = set(console, entry, change).await;
        }
    }
    Some(())
}

/// Tenants, and operators who protect a disk before they delete it, expect nobody else to change it.
fn may_change(plan: &Plan, entry: &DiskEntry) -> bool {
    let name = &entry.record.name;
    let is_doomed = plan.operators.iter().any(|action| {
        matches!(action.deed, OperatorOp::Delete { disk } if locations::name(disk) == *name)
    });
    entry.record.state == DiskState::Ready && !is_doomed && !name.starts_with("tenant")
}

/// The nodes that run, and are not about to be removed.
fn staying(cluster: &Cluster) -> Vec<Host> {
    let mut hosts = running_hosts(cluster);
    hosts.retain(|host| !cluster.gone().leaving.contains(&host.node));
    hosts
}

/// The plan's schemes that the disk may have, and that the cluster can place.
fn fitting(cluster: &Cluster, entry: &DiskEntry, topology: &Topology) -> Vec<Scheme> {
    let (wanted, hosts) = (Wanted::of_disk(entry), staying(cluster));
    let fits = |scheme: &Scheme| {
        !wanted.policy.deduplication
            && scheme.parity() < wanted.policy.replication_factor
            && wanted.of_companion(*scheme, topology).fits(&hosts)
    };
    cluster
        .plan()
        .erasure
        .iter()
        .copied()
        .filter(fits)
        .collect()
}

fn change_to(scheme: Option<Scheme>, after_seconds: u32) -> PolicyChange {
    let mut change = PolicyChange::default();
    change.set_erasure(scheme.map(|it| Erasure::new(it, after_seconds)).into());
    change
}

async fn set(console: &Console, entry: &DiskEntry, change: PolicyChange) -> Result<(), String> {
    let request = AdminRequest::SetPolicy(SetPolicy {
        disk: entry.record.disk,
        revision: entry.revision,
        change,
    });
    let reply = console.ask(&request).await.done();
    let name = &entry.record.name;
    reply
        .map(drop)
        .ok_or_else(|| format!("disk {name} does not accept a change of its scheme"))
}

/// Turns erasure coding off where the nodes that stay cannot hold the fragments, and purges such
/// disks from the trash. Returns the census before that.
pub(crate) async fn give_way(console: &Console) -> Result<Census, String> {
    let census = Census::take(console.cluster()).await?;
    let cramped = census.cramped_families(&staying(console.cluster()));
    for entry in &census.entries {
        if entry.options.erasure().is_some() && cramped.contains(&entry.record.family) {
            if entry.record.state == DiskState::Trashed {
                let purged = console
                    .purge_all(TrashFilter::Disk(entry.record.disk))
                    .await;
                purged.ok_or("a coded disk in the trash cannot be purged")?;
            } else {
                set(console, entry, change_to(None, 0)).await?;
            }
        }
    }
    Ok(census)
}

/// Waits until what was written last has its form too, so that later oracles see maps that stand still.
pub(crate) async fn await_coded(cluster: &Cluster) -> Result<(), Failure> {
    if !cluster.plan().has_erasure() || !cluster.survival().is_survivable() {
        return Ok(());
    }
    let is_coded = async || {
        set_slow_clocks(cluster);
        coding::judge_all(&Census::take(cluster).await?)
    };
    Console::new(cluster).until(ORACLE, is_coded).await
}
