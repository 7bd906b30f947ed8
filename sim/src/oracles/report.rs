//! At rest the shards' replication reports, which `status` shows, agree with the [`Census`].

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{StoreId, VirtualDiskId};
use hedgerow_protocol::{DiskReplication, ReplicationReport};

use super::census::{ASK_TIMEOUT, Census, host_of};
use super::coding::{takes_blobs, target_of};
use super::replication::{is_blocked, is_ideal, is_spread};
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;

/// The figures of one disk that are compared.
#[derive(Debug, Default, PartialEq, Eq)]
struct Figures {
    containers: u64,
    stored_bytes: u64,
    under_replicated_bytes: u64,
    unavailable_bytes: u64,
}

/// Asks every shard, and says where the answers differ from `census`, which is at rest.
pub(crate) async fn check(cluster: &ReadOnlyCluster, census: &Census) -> Result<(), String> {
    let (_, node) = cluster.nodes().into_iter().next().ok_or("no node runs")?;
    let mut reports = Vec::new();
    for shard in census.table.distinct() {
        let (groups, view, group) = (node.groups().clone(), census.view.clone(), shard.group);
        let asking = async move { groups.replication(group, &view, ASK_TIMEOUT).await };
        match on_node(cluster.world(), &node, asking).await {
            Some(Ok(report)) => reports.push(report),
            other => {
                return Err(format!(
                    "shard {group} did not return its replication report: {other:?}"
                ));
            }
        }
    }
    compare_disks(census, &reports)?;
    compare_stores(census, &reports)?;
    compare_coding(census, &reports)?;
    compare_work(census, &reports)
}

fn compare_disks(census: &Census, reports: &[ReplicationReport]) -> Result<(), String> {
    let mut truth = BTreeMap::<VirtualDiskId, Figures>::new();
    let mut uncertain = BTreeMap::<VirtualDiskId, u64>::new();
    for placed in &census.containers {
        let disk = placed.container.disk.home();
        // A disk that lacks nodes keeps its resting members. One of those may share a node with another
        // member, or hold only some of the blobs.
        let nodes = |counts_partial: bool| {
            let members = placed.placement.members.iter();
            let members =
                members.filter(|it| counts_partial || !placed.lacking.contains(&it.store));
            // Copies count once for each node, and fragments for each position.
            let keys = members.filter_map(|member| {
                let host = host_of(&census.hosts, member.store)?;
                match placed.container.scheme() {
                    Some(_) => placed.placement.position_of(member.store).map(u64::from),
                    None => Some(host.node.0),
                }
            });
            BTreeSet::from_iter(keys).len() as u64
        };
        let (live, whole) = (nodes(true), nodes(false));
        let copies = u64::from(census.wanted(placed).policy.replication_factor);
        let figures = truth.entry(disk).or_default();
        figures.containers += 1;
        let parts = u64::from(placed.container.read_quorum());
        figures.stored_bytes += parts * placed.stored_bytes;
        figures.under_replicated_bytes += copies.saturating_sub(live) * placed.stored_bytes;
        figures.unavailable_bytes += u64::from(live < parts) * parts * placed.stored_bytes;
        let partial = copies.saturating_sub(whole) - copies.saturating_sub(live);
        *uncertain.entry(disk).or_default() += partial * placed.stored_bytes;
    }
    let mut reported = BTreeMap::<VirtualDiskId, Figures>::new();
    let disks = reports.iter().flat_map(|report| &report.disks);
    for disk in disks.filter(|disk| disk.containers > 0) {
        let figures = reported.entry(disk.disk).or_default();
        figures.containers += disk.containers;
        figures.stored_bytes += disk.stored_bytes;
        figures.under_replicated_bytes += disk.under_replicated_bytes;
        figures.unavailable_bytes += disk.unavailable_bytes;
    }
    for (disk, figures) in &mut truth {
        let least = figures.under_replicated_bytes;
        let told = reported
            .get(disk)
            .map_or(least, |it| it.under_replicated_bytes);
        figures.under_replicated_bytes = told.clamp(least, least + uncertain[disk]);
    }
    match reported == truth {
        true => Ok(()),
        false => Err(format!(
            "the shards report wrong figures for the disks\n  reported: {reported:?}\n  counted: \
             {truth:?}"
        )),
    }
}

/// Each disk's coded and waiting bytes are those of its containers, and what holds its data up is reported.
fn compare_coding(census: &Census, reports: &[ReplicationReport]) -> Result<(), String> {
    for disk in census.disks.keys() {
        let (mut sum, mut blocked) = (DiskReplication::default(), 0);
        let parts = reports.iter().flat_map(|report| &report.disks);
        for part in parts.filter(|part| part.disk == *disk) {
            sum.add_coded(part.coded().unwrap_or_default());
            blocked += part.blocked_containers;
        }
        let told = sum.coded().unwrap_or_default();
        let (mut data, mut fragments, mut waiting) = (0, 0, 0);
        let mut live = census.entries.iter();
        let asks_for_scheme =
            live.any(|it| it.record.disk == *disk && it.options.erasure().is_some());
        for placed in (census.containers.iter()).filter(|it| it.container.disk.home() == *disk) {
            let (id, (target, wanted)) = (placed.container, target_of(census, placed));
            let bytes = placed.stored_bytes * u64::from(id.read_quorum());
            let is_overruled = asks_for_scheme && target.scheme().is_none();
            waiting += bytes * u64::from(id != target || is_overruled);
            if let Some(scheme) = id.scheme() {
                data += bytes;
                fragments += placed.stored_bytes * u64::from(scheme.width());
            }
            if blocked == 0 && !is_spread(&census.hosts, &census.wanted(placed), placed) {
                return Err(format!(
                    "container {id} lacks nodes, but is not reported as blocked"
                ));
            }
            let is_held_up = target.scheme().is_some() && !takes_blobs(census, target, &wanted);
            if is_held_up && told.obstacle.is_none() {
                return Err(format!(
                    "container {id} cannot be coded, but no obstacle is reported"
                ));
            }
        }
        // Dead data does not wait.
        let waits = waiting.min(1)..=waiting;
        let sizes = (told.coded_bytes + told.dead_bytes, told.fragment_bytes);
        if sizes != (data, fragments) || !waits.contains(&told.waiting_bytes) {
            return Err(format!(
                "the shards report {told:?} for disk {disk}, which has {data} coded bytes in \
                 {fragments} of fragments, and {waiting} in another form than it asks for"
            ));
        }
    }
    Ok(())
}

fn compare_stores(census: &Census, reports: &[ReplicationReport]) -> Result<(), String> {
    let mut truth = BTreeMap::<StoreId, u64>::new();
    for placed in &census.containers {
        for member in &placed.placement.members {
            *truth.entry(member.store).or_default() += 1;
        }
    }
    let mut reported = BTreeMap::<StoreId, u64>::new();
    let stores = reports.iter().flat_map(|report| &report.stores);
    for store in stores.filter(|store| store.containers > 0) {
        *reported.entry(store.store).or_default() += store.containers;
    }
    match reported == truth {
        true => Ok(()),
        false => Err(format!(
            "the shards report wrong numbers of containers for the stores\n  reported: \
             {reported:?}\n  counted: {truth:?}"
        )),
    }
}

/// A disk that lacks nodes is reported as blocked; an ideal one has nothing misplaced; and no work
/// is shown once all are ideal.
fn compare_work(census: &Census, reports: &[ReplicationReport]) -> Result<(), String> {
    let hosts = &census.hosts;
    let containers_of = |disk: VirtualDiskId| {
        let own =
            (census.containers.iter()).filter(move |placed| placed.container.disk.home() == disk);
        own.map(|placed| (placed, census.wanted(placed)))
    };
    let lacks_nodes = |disk: VirtualDiskId| {
        containers_of(disk).any(|(placed, _)| is_blocked(hosts, &census.wanted_at_home(placed)))
    };
    let is_ideal_disk = |disk: VirtualDiskId| {
        !lacks_nodes(disk)
            && containers_of(disk)
                .all(|(placed, wanted)| wanted.fits(hosts) && is_ideal(hosts, &wanted, placed))
    };
    let disks = reports.iter().flat_map(|report| &report.disks);
    for disk in disks.filter(|disk| disk.containers > 0) {
        // A shard may have only companions of a bucket, and their scheme may need fewer nodes.
        let has_only_fragments = disk
            .coded()
            .is_some_and(|it| it.coded_bytes + it.dead_bytes == disk.stored_bytes);
        // Health adds the shards' reports up, and one shard may have only an empty companion.
        let mut parts = reports.iter().flat_map(|report| &report.disks);
        let is_reported = parts.any(|it| it.disk == disk.disk && it.blocked_reason.is_some());
        if lacks_nodes(disk.disk) && !has_only_fragments && !is_reported {
            return Err(format!(
                "too few nodes run for a disk's policy, but it is not reported as blocked: \
                 {disk:?}"
            ));
        }
        if is_ideal_disk(disk.disk) && disk.misplaced_bytes + disk.blocked_containers > 0 {
            return Err(format!(
                "a disk is reported as misplaced or blocked, though every copy is in place: \
                 {disk:?}"
            ));
        }
    }
    let activity = reports.iter().flat_map(|report| &report.activities).next();
    let owners = census
        .containers
        .iter()
        .map(|placed| placed.container.disk.home());
    let mut disks = census.disks.keys().copied().chain(owners);
    match activity.filter(|_| disks.all(is_ideal_disk)) {
        Some(activity) => Err(format!(
            "a repair is reported as running, though every copy is in place: {activity:?}"
        )),
        None => Ok(()),
    }
}
