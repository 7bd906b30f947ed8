//! Judges what a recovery leaves of each disk, and guards those that may have gone back in time.
//!
//! Invariant: a disk is called intact only with proof. Writes that only lost nodes saw leave no trace.

use std::collections::BTreeSet;

use hedgerow_env::{BLOCK_UNIT_BYTES, ByteCount, ContainerId, ContainerIndex, VirtualDiskId};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    DamagedBytes, Extensions, GroupSource, LEVEL_SAFE_DEFAULTS, RecoveredDisk, RecoveryReport,
};

use super::RecoveryError;
use super::reconcile::Work;
use crate::root::recovery::{KeptDisk, bar_hosts};
use crate::shard::{damage, recovery as shard};

/// A larger disk is taken to have containers in every shard.
const CONTAINERS_TRIED: u64 = 4096;
/// Ranges that are listed of one disk, and of all: the report is one message.
const DISK_RANGES_MAX: usize = 4096;
const RANGES_MAX: usize = 1 << 17;
/// Until level 25 nothing keeps release 1.0.0 out of the cluster.
const ROLLBACK_WARNING: &str = "A node of release 1.0.0 ignores the suspension. Start none in this \
    cluster until you have revoked what must stay out. `hedgerow cluster upgrade` keeps 1.0.0 out.";

pub(super) async fn write(
    work: &mut Work<'_>,
    lost_nodes: Vec<String>,
) -> Result<RecoveryReport, RecoveryError> {
    let (mut disks, mut changed, mut room) = (Vec::new(), Vec::new(), RANGES_MAX);
    let (index, mut warnings) = (work.next_index(), warnings(work));
    let mut uncounted = Vec::new();
    for disk in work.disks.disks.values() {
        let record = &disk.rules.record;
        (work.at.progress)(format!("checking {}", record.name));
        let is_possibly_stale = is_possibly_stale(work, disk);
        if is_possibly_stale && disk.kind == "bucket" {
            guard_addresses(work, index, disk).await?;
        }
        if !record.is_kept() {
            continue;
        }
        let mut lost = lost_ranges(work, disk, &disk.chain).await?;
        let lost_bytes = lost.iter().map(|range| range.length).sum();
        // Log blobs may be encrypted, so only a proxy can tell which ranges they cover.
        if lost_bytes > 0 && work.with_logs.contains(&record.disk) {
            warnings.push(RecoveredDisk::log_warning(&record.name));
        }
        uncounted.extend(has_uncounted_loss(work, record.disk).then(|| record.label()));
        lost.truncate(room.min(DISK_RANGES_MAX));
        room -= lost.len();
        changed.extend(is_possibly_stale.then(|| record.clone()));
        let mut has_damaged_snapshots = lost_bytes > 0 && !disk.snapshots.is_empty();
        for chain in &disk.snapshots {
            has_damaged_snapshots =
                has_damaged_snapshots || !lost_ranges(work, disk, chain).await?.is_empty();
        }
        disks.push(RecoveredDisk {
            name: record.label(),
            kind: disk.kind.into(),
            is_possibly_stale,
            lost_bytes,
            lost,
            has_damaged_snapshots,
        });
    }
    (work
        .root
        .edit(move |state| bar_hosts(state, index, &changed)))
    .await?;
    disks.sort_by(|a, b| a.name.cmp(&b.name));
    let mut report = report_of(work, lost_nodes, disks, warnings);
    for name in &uncounted {
        report.note_uncounted_loss(name);
    }
    Ok(report)
}

fn report_of(
    work: &Work<'_>,
    lost_nodes: Vec<String>,
    disks: Vec<RecoveredDisk>,
    warnings: Vec<String>,
) -> RecoveryReport {
    let shards = work.shards.iter().map(|shard| shard.group.clone());
    let survivors = work.survivors.0.iter();
    RecoveryReport {
        former: work.at.cluster,
        cluster: None,
        survivors: survivors.map(|one| one.record.name.clone()).collect(),
        lost_nodes,
        groups: [work.root_group.clone()]
            .into_iter()
            .chain(shards)
            .collect(),
        disks,
        warnings,
        extensions: Extensions::default(),
    }
}

/// Whether the write log of `disk` lacks a blob that may have been acknowledged.
fn lacks_log_blobs(work: &Work<'_>, disk: VirtualDiskId) -> bool {
    work.with_gaps.contains(&disk) && work.unsure.contains(&disk)
}

/// Below level 25 a log's floors may be too low, and its replay marks what they leave undecided.
fn has_uncounted_loss(work: &Work<'_>, disk: VirtualDiskId) -> bool {
    let has_old_log =
        work.disks.former_level < LEVEL_SAFE_DEFAULTS && work.with_logs.contains(&disk);
    has_old_log || lacks_log_blobs(work, disk) || work.unplaced.iter().any(|it| it.disk == disk)
}

fn is_possibly_stale(work: &Work<'_>, disk: &KeptDisk) -> bool {
    let record = &disk.rules.record;
    let count = record.size_bytes.div_ceil(record.container_bytes);
    let mut stale = work.shards.iter().filter(|shard| !shard.group.is_complete);
    let has_stale_shard = stale.any(|shard| {
        let mut indices = (0..).take_while(|index| u64::from(*index) < count);
        count > CONTAINERS_TRIED
            || !disk.snapshots.is_empty()
            || indices.any(|index| shard.range.contains(record.family, ContainerIndex(index)))
    });
    let is_blank = disk.is_unused && disk.chain.len() == 1;
    !work.root_group.is_complete
        || has_stale_shard && !is_blank
        || work.unsure.contains(&record.disk)
}

/// The counter of a bucket's addresses may be behind its other rows, and behind its data.
async fn guard_addresses(
    work: &Work<'_>,
    index: u64,
    disk: &KeptDisk,
) -> Result<(), RecoveryError> {
    let (rules, has_parent) = (disk.rules.clone(), disk.chain.len() > 1);
    let (family, container_bytes) = (rules.record.family, rules.record.container_bytes);
    let own = work
        .traces
        .containers
        .iter()
        .filter(|it| it.family == family && it.index != hedgerow_protocol::LOG_INDEX);
    let end = own.map(|it| u64::from(it.index.0) + 1).max().unwrap_or(0) * container_bytes;
    let first = ContainerId {
        family,
        ..ContainerId::default()
    };
    let draft = &work.shards[work.shard_of(first)].draft;
    let raise =
        draft.edit(move |it| shard::raise_address_floor(it, index, (&rules, has_parent), end));
    Ok(raise.await?)
}

/// What a chain of views in the family of `disk` sees of lost ranges.
async fn lost_ranges(
    work: &Work<'_>,
    disk: &KeptDisk,
    chain: &[hedgerow_protocol::LayerView],
) -> Result<Vec<DamagedBytes>, RecoveryError> {
    let (family, container_bytes) = (disk.rules.record.family, disk.rules.record.container_bytes);
    let mut all = Vec::new();
    for shard in &work.shards {
        let chain = chain.to_vec();
        let read = shard.draft.read(move |view| {
            let (mut ranges, mut cursor) = (Vec::new(), Some((ContainerIndex(0), 0)));
            while let Some(from) = cursor {
                let extents;
                (extents, cursor) =
                    damage::extents(view, (family, &chain), &BTreeSet::new(), &[], from)?;
                let mut page = Vec::from_iter(extents.iter().map(|extent| DamagedBytes {
                    offset: u64::from(extent.index.0) * container_bytes
                        + u64::from(extent.first_block) * BLOCK_UNIT_BYTES,
                    length: u64::from(extent.blocks) * BLOCK_UNIT_BYTES,
                    is_lost: true,
                }));
                DamagedBytes::coalesce(&mut page);
                ranges.extend(page);
            }
            Ok(ranges)
        });
        all.extend(read.await?);
    }
    DamagedBytes::coalesce(&mut all);
    Ok(all)
}

/// Names the parts of `disk` among `containers`, whose headers do not say where their writes belong.
fn unplaced(containers: &BTreeSet<ContainerId>, disk: &KeptDisk) -> Option<String> {
    let record = &disk.rules.record;
    let containers = containers.iter().filter(|it| it.disk == record.disk);
    let indices = Vec::from_iter(containers.map(|it| u64::from(it.index.0)));
    let offset = |index: u64| ByteCount(index * record.container_bytes);
    let runs = indices.chunk_by(|one, next| one + 1 == *next);
    let runs = runs.map(|run| format!("{} to {}", offset(run[0]), offset(run[run.len() - 1] + 1)));
    let runs = Vec::from_iter(runs.take(DISK_RANGES_MAX));
    (!runs.is_empty()).then(|| {
        format!(
            "Some surviving writes to {} cannot be placed, because an earlier release trimmed \
             their blobs. Older data may show from {}.",
            record.name,
            runs.join(", from ")
        )
    })
}

fn warnings(work: &Work<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    if !work.root_group.is_complete {
        warnings.push(
            "The root group may be behind. Repeat recent changes to access rules, reservations, \
             sizes and peers, and keep earlier master keys."
                .to_owned(),
        );
        warnings.push(
            "The recovery may undo revocations, so it suspends all tokens, access keys, hosts' \
             certificates, peers, Swift's keys of temporary URLs, and credentials except the one \
             that applies it. Join tokens and invitations of peers end. Once the cluster runs, \
             `hedgerow recover suspended` lists them, and `hedgerow recover confirm KIND NAME` or \
             `hedgerow recover confirm --all` lets them in again."
                .to_owned(),
        );
        if work.feature_level < LEVEL_SAFE_DEFAULTS {
            warnings.push(ROLLBACK_WARNING.to_owned());
        }
    }
    if work.disks.unknown > 0 {
        warnings.push(format!(
            "Lost entirely: {} disks, shares or buckets that are newer than the surviving root group.",
            work.disks.unknown
        ));
    }
    for disk in work.disks.disks.values() {
        warnings.extend(unplaced(&work.unplaced, disk));
        let (record, name) = (&disk.rules.record, &disk.rules.record.name);
        if record.is_kept() && lacks_log_blobs(work, record.disk) {
            warnings.push(format!(
                "The write log of {name} lacks some records. Its replay marks their ranges as lost \
                 where a later record names them. `hedgerow disk damage {name}` then lists those."
            ));
        }
    }
    for name in &work.disks.deleted {
        warnings.push(format!("{name} was being deleted, and is gone."));
    }
    for shard in work.shards.iter().map(|shard| &shard.group) {
        if shard.source == GroupSource::Headers {
            warnings.push(format!(
                "No replica of {} has survived. Its map comes from the blobs alone: what has no blob \
                 left reads as zeros, and its names of files and objects are lost.",
                GroupName(shard.group)
            ));
        }
    }
    for one in &work.survivors.0 {
        for pool in &one.closed_pools {
            let name = &one.record.name;
            warnings.push(format!(
                "Pool {pool} of {name} is not open: its copies count as lost."
            ));
        }
    }
    warnings
}
