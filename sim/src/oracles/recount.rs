//! The oracle `usage`: at rest, the first disk's usage and the cluster's room agree with a recount.
//!
//! The recount takes mapped blocks from the clients' final reads, blobs from the stores, and file
//! sizes from the simulated drives.
//! Does not: judge a cluster with a damaged drive, whose stores may hold what they cannot read.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_admin::{AdminClient, ClusterStatus, Health, Pool};
use hedgerow_disk::Store;
use hedgerow_protocol::{GRAIN_BYTES, StoredGrain};

use super::census::Census;
use crate::failure::Failure;
use crate::plan::{DISK, OperatorAction, OperatorOp, Plan, nanoseconds};
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::NodeIndex;

const ORACLE: &str = "usage";
/// Figures are sampled, and background work changes them for a while.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(2);
/// Except in the tiny pools of the class `aged`, the reserve is below one part in so many.
const RESERVE_SHARE_MAX: u64 = 4;

/// `mapped_blocks` of the first disk have read as something other than zeros.
pub(crate) async fn check(cluster: &ReadOnlyCluster, mapped_blocks: u64) -> Result<(), Failure> {
    if !cluster.is_unharmed() {
        return Ok(());
    }
    let mapped_bytes = mapped_blocks * u64::from(cluster.plan().policy.block_size);
    let (site, (answer, verdict)) = (cluster.clone(), tokio::sync::oneshot::channel());
    cluster.spawn("recount", async move {
        drop(answer.send(until_equal(&site, mapped_bytes).await));
    });
    let verdict = verdict.await.expect("nothing ends the operator's machine");
    verdict.map_err(|text| Failure::correctness(ORACLE, text))
}

async fn until_equal(cluster: &ReadOnlyCluster, mapped_bytes: u64) -> Result<(), String> {
    let world = cluster.world();
    let env = world.env(cluster.machine()).expect("it never fails");
    let running = cluster.nodes().into_iter().map(|(index, _)| index);
    let members = running.filter(|index| !cluster.is_gone(*index));
    let addresses = members.map(|index| cluster.address(index)).collect();
    let client = AdminClient::new(env, addresses).expect("a client does not listen");
    let give_up_ns = world.now_ns() + nanoseconds(TIMEOUT);
    loop {
        match compare(cluster, &client, mapped_bytes).await {
            Err(_) if world.now_ns() < give_up_ns => world.sleep(PAUSE).await,
            verdict => return verdict,
        }
    }
}

async fn compare(
    cluster: &ReadOnlyCluster,
    client: &AdminClient,
    mapped_bytes: u64,
) -> Result<(), String> {
    let disk = client.show_disk(DISK).await.map_err(|it| it.message)?;
    if disk.used_bytes != Some(mapped_bytes) {
        return Err(format!(
            "`disk show` says that {} bytes are used, and clients read {mapped_bytes} bytes of data",
            figure(disk.used_bytes)
        ));
    }
    let status = client.status().await.map_err(|it| it.message)?;
    let mut uncertain_bytes = 0;
    for (index, node) in cluster.nodes() {
        for store in cluster.stores_of(index, &node) {
            let id = Some(format!("{:016x}", store.id().0));
            let pool = status.pools.iter().find(|pool| pool.id == id);
            let place = |text| format!("{} of node {index}: {text}", store.directory());
            if pool.is_none() && !cluster.is_gone(index) {
                return Err(place("`status` does not list it".to_owned()));
            }
            if let Some(pool) = pool.filter(|pool| pool.holds_data) {
                let counting = on_node(cluster.world(), &node, recount(store.clone()));
                let live = counting.await.flatten();
                let live = live.ok_or_else(|| place("its blobs cannot be listed".to_owned()))?;
                compare_pool(cluster, (index, &store), pool, live.bytes).map_err(place)?;
                uncertain_bytes += live.uncertain_bytes;
            }
        }
    }
    // Compression and deduplication store less than is mapped, and encryption more.
    let stored_bytes = disk.stored_bytes.unwrap_or_default().min(mapped_bytes);
    // With further copies, those make up for the error of the estimate.
    let stored_bytes = match may_shrink(cluster.plan()) && disk.disk.replication_factor == 1 {
        true => stored_bytes.saturating_sub(uncertain_bytes),
        false => stored_bytes,
    };
    // Where data may have shrunk, that figure includes garbage which stores have dropped.
    let is_whole =
        disk.health == Some(Health::Ok) && !cluster.has_rot() && !may_shrink(cluster.plan());
    let copies = if is_whole {
        disk.disk.replication_factor
    } else {
        1
    };
    let (coded_bytes, fragment_bytes) = match is_whole {
        true => coded(cluster).await?,
        false => (0, 0),
    };
    let copied_bytes = stored_bytes.saturating_sub(coded_bytes) * u64::from(copies);
    compare_live(&status, copied_bytes + fragment_bytes)?;
    compare_room(&status)
}

/// The first disk's bytes in coded blobs, and those of their fragments.
async fn coded(cluster: &ReadOnlyCluster) -> Result<(u64, u64), String> {
    let (mut data, mut fragments) = (0, 0);
    if cluster.plan().has_erasure() {
        let census = Census::take(cluster).await?;
        let first = census.entries.iter().find(|it| it.record.name == DISK);
        let first = first.ok_or("the root does not list the first disk")?;
        for placed in &census.containers {
            if placed.container.disk.home() == first.record.disk
                && let Some(scheme) = placed.container.scheme()
            {
                data += placed.stored_bytes * u64::from(scheme.data());
                fragments += placed.stored_bytes * u64::from(scheme.width());
            }
        }
    }
    Ok((data, fragments))
}

/// Whether the first disk has compressed or deduplicated at any time.
fn may_shrink(plan: &Plan) -> bool {
    let compresses = |action: &OperatorAction| match &action.deed {
        OperatorOp::SetPolicy(edit) => edit.compression == Some(true),
        _ => false,
    };
    plan.policy.compression || plan.policy.deduplication || plan.operators.iter().any(compresses)
}

/// The live data of one store.
#[derive(Default)]
struct Live {
    /// The payload of all blobs, without their dead grains.
    bytes: u64,
    /// What compression saves in partly dead blobs. A shard takes all grains of a blob to compress
    /// alike, so its estimate of what is left may be too high by this much.
    uncertain_bytes: u64,
}

async fn recount(store: Store) -> Option<Live> {
    let (mut after, mut live) = (None, Live::default());
    loop {
        let page = store.list(after, usize::MAX).await.ok()?;
        let Some(last) = page.last() else {
            return Some(live);
        };
        after = Some(*last);
        for name in page {
            live.bytes += u64::from(store.blob_length(name)?);
            if let Some((header, dead)) = store.header_and_dead_grains(name).await.ok()? {
                let (dead, kept): (Vec<_>, Vec<_>) = (header.stored_grains())
                    .partition(|(unit, it)| dead.of_unit(*unit).intersects(it.mask));
                let length = |(_, grain): &(u16, StoredGrain)| grain.bytes.len() as u64;
                live.bytes -= dead.iter().map(length).sum::<u64>();
                if header.is_trimmed() || !dead.is_empty() {
                    let saved = |it| u64::from(GRAIN_BYTES).saturating_sub(length(it));
                    live.uncertain_bytes += kept.iter().map(saved).sum::<u64>();
                }
            }
        }
    }
}

fn compare_pool(
    cluster: &ReadOnlyCluster,
    (index, store): (NodeIndex, &Store),
    pool: &Pool,
    recounted_bytes: u64,
) -> Result<(), String> {
    let (Some(space), Some(available)) = (&pool.space, pool.available_bytes) else {
        let is_gone = cluster.is_gone(index).then_some(());
        return is_gone.ok_or_else(|| "`status` does not report its space".to_owned());
    };
    let live = space.live_bytes;
    if live != recounted_bytes {
        return Err(format!(
            "`status` counts {live} bytes of live data, and its blobs have {recounted_bytes}"
        ));
    }
    let files = cluster.world().bytes_below(index, store.directory());
    let room = (pool.capacity_bytes + space.reclaimable_bytes).saturating_sub(files);
    if available > room {
        return Err(format!(
            "`status` says that {available} bytes are available, and its files leave only {room}"
        ));
    }
    if pool.used_bytes != Some(live + space.metadata_bytes) {
        let used = pool.used_bytes;
        return Err(format!("`status` counts {used:?} used bytes of {space:?}"));
    }
    let used = live + space.metadata_bytes + space.journal_bytes;
    let kept = files.max(used) + pool.capacity_bytes / RESERVE_SHARE_MAX;
    if available + kept < pool.capacity_bytes && cluster.plan().aged.is_none() {
        return Err(format!(
            "`status` says that only {available} bytes are available, and its files take {files} of {}",
            pool.capacity_bytes
        ));
    }
    let counted = used + space.reserve_bytes;
    match counted + available > pool.capacity_bytes {
        true if available > 0 => Err(format!(
            "{space:?} and {available} available bytes exceed its capacity"
        )),
        _ => Ok(()),
    }
}

/// The pools hold at least the first disk's copies and fragments.
fn compare_live(status: &ClusterStatus, least_bytes: u64) -> Result<(), String> {
    let pools = status.pools.iter().filter(|pool| pool.holds_data);
    let live = pools.map(|pool| Some(pool.space.as_ref()?.live_bytes));
    match live.sum::<Option<u64>>() {
        Some(live) if live < least_bytes => Err(format!(
            "the pools count {live} bytes of live data, and the first disk takes {least_bytes}"
        )),
        _ => Ok(()),
    }
}

fn compare_room(status: &ClusterStatus) -> Result<(), String> {
    let pools = || status.pools.iter().filter(|pool| pool.holds_data);
    let mut free = BTreeMap::<&str, u64>::new();
    for pool in pools().filter(|pool| !pool.draining) {
        *free.entry(&pool.node).or_default() += pool.available_bytes.unwrap_or_default();
    }
    let available = free.values().sum();
    if status.available_bytes != Some(available) {
        return Err(format!(
            "`status` says that {} bytes are available, and its pools have {available}",
            figure(status.available_bytes)
        ));
    }
    // No node takes two copies of a byte.
    let copies = u64::from(status.outlook.copies);
    let fits =
        |bytes: u64| free.values().map(|room| bytes.min(*room)).sum::<u64>() >= bytes * copies;
    match status.usable_bytes {
        Some(usable) if fits(usable) && !fits(usable + 1) => Ok(()),
        usable => Err(format!(
            "`status` says that {} more bytes fit in {copies} copies, and the nodes have {free:?} available",
            figure(usable)
        )),
    }
}

fn figure(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "an unknown number of".to_owned(), |it| it.to_string())
}
