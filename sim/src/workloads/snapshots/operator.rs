//! Operators snapshot, clone, flatten, revert, resize and delete the workload's disks, and change
//! their policies.
//!
//! Invariant: no clone has fewer copies than the first disk needs to survive the run's faults.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join;
use hedgerow_env::{Random, WriterId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, Codec, DiskEdit, Encryption, Extensions, KeepTiers, KeyedRequest,
    NewClone, PlacementRule, Policy, PolicyChange, RootCommand, RootOutcome, SNAPSHOT_PAGE_MAX,
    Schedule, SetPolicy, SnapshotReply, SnapshotRequest, TAG_UNDO_SNAPSHOT,
};

use super::workload::{Disk, PREFIX, Snapshot, Workload};
use super::{clients, layout, readers};
use crate::cluster::deletions::Disposal;
use crate::cluster::requests::{Answer, ask};
use crate::oracles::images::{ALL_BLOCKS, Content};
use crate::plan::streams::any;
use crate::plan::{Plan, services};
use crate::workloads::encryption;

const PAUSE_MS_MAX: u64 = 900;
/// Few disks and snapshots, so that each is written and read often.
const DISKS_MIN: usize = 2;
const DISKS_MAX: usize = 5;
const SNAPSHOTS_MAX: usize = 10;
/// Writes that race with one snapshot, and reads that race with one deletion.
const RACING_OPERATIONS: u32 = 8;
/// Short enough for snapshots to be taken and to expire within a run.
const SCHEDULE: Schedule = Schedule {
    every_ms: 4_000,
    keep_ms: 6_000,
};

/// Those of every other disk. They keep the oldest scheduled snapshot for ever.
const TIERS: KeepTiers = KeepTiers([1, 0, 0, 0, KeepTiers::UNLIMITED]);

pub(super) async fn work(workload: &Workload, number: u64) {
    let mut random = workload.random("snapshot operator", number);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        step(workload, &mut random).await;
    }
}

async fn step(workload: &Workload, random: &mut Random) -> Option<()> {
    let (disks, snapshots) = workload.with(|state| (state.disks.len(), state.snapshots.len()));
    if disks < DISKS_MIN {
        return create_disk(workload, random).await;
    }
    match random.below(36) {
        0..12 if snapshots < SNAPSHOTS_MAX => {
            let chosen = (0..=random.below(3)).filter_map(|_| workload.any_disk(random));
            snapshot(workload, chosen.collect(), random).await
        }
        0..16 => delete_snapshot(workload, random).await,
        // Disks of several families share data, and deleting one of them leaves no ancestor.
        16..19 if disks < DISKS_MAX && workload.cluster.plan().policy.deduplication => {
            create_disk(workload, random).await
        }
        16..22 if disks < DISKS_MAX => clone(workload, random).await,
        16..24 => {
            let disk = workload.any_disk(random)?;
            let disposal = Disposal::draw(&workload.cluster, random);
            workload.delete_disk(disk.id, disposal).await;
            Some(())
        }
        24 | 25 => flatten(workload, random).await,
        26..29 => revert(workload, random).await,
        29 | 30 => resize(workload, random).await,
        31..35 => change_policy(workload, random).await,
        _ => schedule(workload, random).await,
    }
}

/// A policy that survives the faults of `plan`, with the services of its first disk. Most that
/// deduplicate are alike, since only those share data.
pub(crate) fn any_policy(plan: &Plan, random: &mut Random) -> Policy {
    let [fewest, most] = plan.workload_copies();
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
    ];
    let mut policy = Policy {
        replication_factor: [fewest, most][usize::from(random.chance(3, 4))],
        placement: rules[random.index(rules.len())],
        block_size: [512, 4096][random.index(2)],
        compression: random.chance(1 + u64::from(plan.wide_draws && plan.has_erasure()), 3),
        ..Policy::default()
    };
    if plan.policy.deduplication && random.chance(3, 4) {
        policy.replication_factor = most;
        policy.placement = plan.policy.placement;
    }
    services::with_those_of(&plan.policy, policy)
}

/// Asks the root itself, since operators cannot choose the size of containers.
pub(super) async fn create_disk(workload: &Workload, random: &mut Random) -> Option<()> {
    let command = RootCommand::CreateDisk {
        nonce: workload.nonce(),
        name: format!("{PREFIX}{}", workload.number()),
        size_bytes: workload.layout.size_bytes(workload.layout.first_blocks()),
        container_bytes: layout::CONTAINER_BYTES,
        policy: any_policy(workload.cluster.plan(), random),
        description: String::new(),
    };
    let node = workload.console.any_node()?;
    let RootOutcome::Disk(record) = ask(workload.cluster.world(), &node, command).await? else {
        return None;
    };
    workload.cluster.asked_copies().created(&record);
    let disk = workload.with(|state| {
        let key = state.model.add_disk(Content::Tag(0));
        state.add_disk(&record, key, false);
        state.disks[&record.disk].clone()
    });
    let window = workload.layout.any_window(random, disk.size_bytes);
    let tag = clients::tag_for(workload, &window, random);
    clients::change(workload, &disk, window, tag).await;
    Some(())
}

/// Snapshots `disks` while a chain of dependent writes goes from one of them to the next.
pub(super) async fn snapshot(
    workload: &Workload,
    mut disks: Vec<Disk>,
    random: &mut Random,
) -> Option<()> {
    disks.sort_by_key(|disk| disk.id);
    disks.dedup_by_key(|disk| disk.id);
    let writes = u32::from(random.chance(2, 3)) * RACING_OPERATIONS;
    let is_answered = AtomicBool::new(disks.is_empty());
    let creating = async {
        disks.first()?;
        let asked = workload.tick();
        let names = disks.iter().map(|disk| disk.name.clone()).collect();
        let made = workload.create(names).await;
        is_answered.store(true, Ordering::Relaxed);
        let (made, keys) = (made?, disks.iter().map(|disk| disk.key).collect::<Vec<_>>());
        assert_eq!(made.len(), disks.len(), "a snapshot of each disk");
        workload.with(|state| {
            for (disk, image) in disks.iter().zip(state.model.add_images(&keys, asked)) {
                if let Some(record) = made.iter().find(|record| record.id.disk == disk.id) {
                    state.add_snapshot(record.clone(), image);
                }
            }
        });
        workload.count(["snapshot", "snapshot-group"][usize::from(disks.len() > 1)]);
        Some(())
    };
    let writing = async {
        for (_, disk) in (0..writes).zip(disks.iter().cycle()) {
            if !is_answered.load(Ordering::Relaxed) {
                clients::write_one(workload, disk, random).await;
            }
        }
    };
    join(creating, writing).await.0
}

/// Deletes a snapshot while it is read.
async fn delete_snapshot(workload: &Workload, random: &mut Random) -> Option<()> {
    let snapshot = workload.any_snapshot(random)?;
    let reading = async {
        for _ in 0..RACING_OPERATIONS {
            let window = workload
                .layout
                .any_window(random, snapshot.record.size_bytes);
            readers::read(workload, &snapshot, window).await?;
        }
        Some(())
    };
    join(reading, workload.delete(snapshot.reference())).await.0
}

/// Clones a snapshot or a live disk; some clones are larger, and some have another policy.
pub(super) async fn clone(workload: &Workload, random: &mut Random) -> Option<()> {
    let snapshot = workload
        .any_snapshot(random)
        .filter(|_| random.chance(2, 3));
    let parent = match &snapshot {
        Some(one) => workload.with(|state| state.disks.get(&one.record.id.disk).cloned()),
        None => workload.any_disk(random),
    }?;
    let mut edit = DiskEdit::default();
    if random.chance(2, 3) {
        let policy = any_policy(workload.cluster.plan(), random);
        edit.policy.replication_factor = Some(policy.replication_factor);
        edit.policy.placement = Some(policy.placement);
        edit.policy.compression = Some(policy.compression);
    }
    (workload.cluster.asked_copies()).ask(parent.id, edit.policy.replication_factor);
    let request = SnapshotRequest::Clone(Box::new(NewClone {
        nonce: workload.nonce(),
        disk: parent.name.clone(),
        snapshot: snapshot.as_ref().map(|one| one.record.name.clone()),
        name: format!("{PREFIX}{}", workload.number()),
        size_bytes: (random.chance(1, 4))
            .then(|| workload.layout.size_bytes(workload.layout.blocks_max())),
        is_read_only: false,
        edit,
        extensions: Extensions::default(),
    }));
    let asked = workload.tick();
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Disk(report) = reply else {
        panic!("unexpected reply to creating a clone: {reply:?}");
    };
    workload.cluster.asked_copies().created(&report.view.record);
    // The reply lacks it if the clone could not be read back.
    let link = report.ancestry().parent?;
    // A delayed request may have made another snapshot or disk of that name.
    let image = match snapshot {
        Some(one) => (link.id == one.record.id).then_some(one.image),
        None => (link.id.disk == parent.id)
            .then(|| workload.with(|state| state.model.add_images(&[parent.key], asked)[0])),
    }?;
    workload.with(|state| {
        let key = state.model.add_disk(Content::Image(image));
        state.add_disk(&report.view.record, key, true);
    });
    workload.count(["clone", "clone-of-clone"][usize::from(parent.is_clone)]);
    Some(())
}

/// Raises or lowers a parent or a clone, so that the most demanding reader of its data changes. Some
/// changes also leave a family with blobs of several encodings.
async fn change_policy(workload: &Workload, random: &mut Random) -> Option<()> {
    let disk = workload.any_disk(random)?;
    let policy = any_policy(workload.cluster.plan(), random);
    let mut change = PolicyChange {
        replication_factor: Some(policy.replication_factor),
        placement: random.chance(1, 2).then_some(policy.placement),
        ..PolicyChange::default()
    };
    if workload.cluster.plan().wide_draws && random.chance(1, 2) {
        change.compression = Some(policy.compression);
        change.set_codec(Some([Codec::Snappy, Codec::Zstd][random.index(2)]));
    }
    (workload.cluster.asked_copies()).ask(disk.id, change.replication_factor);
    let request = AdminRequest::SetPolicy(SetPolicy {
        disk: disk.id,
        revision: workload.show(&disk).await?.revision,
        change,
    });
    workload.console.ask(&request).await.done()?;
    workload.count("change-policy");
    Some(())
}

async fn flatten(workload: &Workload, random: &mut Random) -> Option<()> {
    let is_clone = |disk: &&Disk| disk.is_clone;
    let clone = workload.with(|state| any(random, state.disks.values().filter(is_clone)))?;
    let (name, disk) = (clone.name.clone(), clone.id);
    let request = SnapshotRequest::Flatten { name, disk };
    workload.console.snapshots(request).await.done()?;
    workload.count("flatten");
    let record = workload.console.show(&clone.name, disk).await?.view.record;
    if record.policy.encryption != Encryption::None {
        let request = KeyedRequest::Flatten {
            container: encryption::first_container(&record),
            first_block: 0,
        };
        encryption::delegate(&workload.console, request).await;
    }
    Some(())
}

async fn revert(workload: &Workload, random: &mut Random) -> Option<()> {
    let snapshot = workload.any_snapshot(random)?;
    let disk = workload.with(|state| state.disks.get(&snapshot.record.id.disk).cloned());
    let disk = disk.filter(|disk| !disk.is_busy)?;
    workload.update(disk.id, |disk| disk.is_busy = true);
    let reverted = revert_to(workload, &disk, &snapshot).await;
    workload.update(disk.id, |disk| disk.is_busy = false);
    reverted
}

async fn revert_to(workload: &Workload, disk: &Disk, snapshot: &Snapshot) -> Option<()> {
    clients::release(workload, disk).await;
    let (nonce, asked) = (workload.nonce(), workload.tick());
    let request = SnapshotRequest::RevertDisk {
        nonce,
        snapshot: snapshot.reference(),
        generation: workload.show(disk).await?.view.record.generation,
        takes_undo: nonce.is_multiple_of(2),
    };
    // Nobody writes to the disk now, so this is what the undo snapshot must hold.
    let before = workload.with(|state| state.model.add_images(&[disk.key], asked)[0]);
    let content = Content::Image(snapshot.image);
    let change = workload.with(|state| state.model.begin(disk.key, ALL_BLOCKS, content));
    let mut report = match workload.console.snapshots(request).await {
        Answer::Done(SnapshotReply::Disk(report)) => *report,
        Answer::Done(other) => panic!("unexpected reply to a revert: {other:?}"),
        Answer::Refused(_) => {
            workload.with(|state| state.model.withdraw(change));
            return None;
        }
        Answer::Unknown => return None,
    };
    // Nobody can attach or snapshot the disk until every shard has finished.
    workload.with(|state| state.model.acknowledge(change));
    let undo = (report.extensions.get(TAG_UNDO_SNAPSHOT)).map(String::from_utf8_lossy);
    let undo = undo.map(|name| SnapshotRequest::Show {
        disk: disk.name.clone(),
        name: name.into_owned(),
    });
    while report.ancestry().is_reverting {
        workload.pause().await;
        report = workload.show(disk).await?;
    }
    workload.update(disk.id, |disk| {
        disk.size_bytes = report.view.record.size_bytes
    });
    workload.count("revert");
    if let Some(show) = undo
        && let SnapshotReply::Snapshots(mut found) =
            workload.console.snapshots(show).await.done()?
    {
        workload.with(|state| state.add_snapshot(found.remove(0).record, before));
    }
    Some(())
}

/// Goes on until it is done: a disk whose cut is pending cannot be snapshotted.
async fn resize(workload: &Workload, random: &mut Random) -> Option<()> {
    let disk = workload.any_disk(random)?;
    let blocks = workload.layout.blocks_max() - random.below(workload.layout.blocks_max() - 4);
    let size_bytes = workload.layout.size_bytes(blocks);
    workload.update(disk.id, |disk| disk.is_busy = true);
    let cut = workload.with(|state| {
        state
            .model
            .begin(disk.key, blocks..u64::MAX, Content::Tag(0))
    });
    loop {
        clients::release(workload, &disk).await;
        if let Some(seen) = workload.show(&disk).await {
            let request = AdminRequest::ResizeSeenDisk {
                disk: disk.id,
                from_bytes: seen.view.record.size_bytes,
                generation: seen.view.record.generation,
                size_bytes,
            };
            if let Answer::Done(AdminReply::Disk(_)) = workload.console.ask(&request).await {
                break;
            }
        }
        workload.pause().await;
    }
    workload.with(|state| state.model.acknowledge(cut));
    workload.update(disk.id, |disk| {
        (disk.size_bytes, disk.is_busy) = (size_bytes, false)
    });
    workload.count("resize");
    Some(())
}

/// Gives one disk a schedule, and from then on uses the snapshots that it takes.
async fn schedule(workload: &Workload, random: &mut Random) -> Option<()> {
    let is_scheduled = |disk: &&Disk| disk.scheduled_since.is_some();
    let scheduled = workload.with(|state| state.disks.values().find(is_scheduled).cloned());
    let disk = scheduled.or_else(|| workload.any_disk(random))?;
    let since = disk.scheduled_since.unwrap_or_else(|| workload.tick());
    workload.update(disk.id, |disk| disk.scheduled_since = Some(since));
    set_schedule(workload, &disk, Some(SCHEDULE)).await?;
    workload.count("schedule");
    let request = SnapshotRequest::List {
        disk: disk.name.clone(),
        after: WriterId(0),
        limit: SNAPSHOT_PAGE_MAX,
        with_space: true,
    };
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Page { snapshots, .. } = reply else {
        panic!("unexpected reply to a request for snapshots: {reply:?}");
    };
    let records = snapshots.into_iter().map(|report| report.record);
    workload.with(|state| {
        let own = records.filter(|record| record.is_scheduled && record.id.disk == disk.id);
        for (position, mut record) in own.enumerate() {
            if position == 0 && record.kept_by().is_kept() {
                // So the oracles demand that it stays.
                record.expires = None;
            }
            if !state.snapshots.contains_key(&record.id) {
                let image = state.model.add_images(&[disk.key], since)[0];
                state.add_snapshot(record, image);
            }
        }
    });
    Some(())
}

pub(super) async fn set_schedule(
    workload: &Workload,
    disk: &Disk,
    schedule: Option<Schedule>,
) -> Option<()> {
    let (name, revision) = (disk.name.clone(), workload.show(disk).await?.revision);
    let request = match schedule.filter(|_| disk.id.0.is_multiple_of(2)) {
        Some(schedule) => SnapshotRequest::SetTieredSchedule {
            name,
            disk: disk.id,
            revision,
            schedule,
            tiers: TIERS,
        },
        None => SnapshotRequest::SetSchedule {
            name,
            disk: disk.id,
            revision,
            schedule,
        },
    };
    workload.console.snapshots(request).await.done().map(drop)
}
