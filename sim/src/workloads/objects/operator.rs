//! The operator creates, snapshots, clones, flattens, reverts and deletes buckets; and a client
//! deletes empty ones while another writes to them.
//!
//! Invariant: no bucket has fewer copies than the first disk needs to survive the run's faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join;
use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketConfig, BucketRef, BucketReply, BucketRequest, DiskEdit,
    DiskRecord, DiskReport, Encryption, ExpiryRule, Extensions, LOCK_DOCUMENT, NewBucket, NewClone,
    ObjectError, ServicesEdit, SnapshotRecord, SnapshotReply, SnapshotRequest, TrashFilter,
    Versioning,
};

use super::calls::Session;
use super::workload::{Kind, Known, Snapshot, Workload};
use super::{bodies, clients, events};
use crate::cluster::deletions::Disposal;
use crate::cluster::requests::Answer;
use crate::oracles::images::ImageKey;
use crate::oracles::keys::Found;
use crate::plan::Plan;
use crate::plan::streams::any;
use crate::view::asking::LOOK_PAUSE;
use crate::workloads::snapshots::{any_policy, reference};

const PAUSE_MS_MAX: u64 = 2_000;
/// Few buckets and snapshots, so that each is written and read often.
const BUCKETS_MAX: usize = 4;
const SNAPSHOTS_MAX: usize = 3;
/// Buckets whose deletion races with writes, the attempts at each, and the pause before each.
const DOOMED: u32 = 2;
const RACES: u32 = 3;
const RACE_PAUSE_MS_MAX: u64 = 6_000;
/// Each side of a race starts up to so late: about as long as the other takes.
const HEAD_START_MS_MAX: u64 = 30;
const LOCK_CONFIGURATION: &str = "<ObjectLockConfiguration>\
    <ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";

pub(super) async fn work(workload: &Arc<Workload>) {
    let mut random = workload.random("bucket operator", 0);
    loop {
        let has = |kind| workload.with(|state| state.shared().any(|bucket| bucket.kind == kind));
        let lacking = [Kind::Plain, Kind::Versioned]
            .into_iter()
            .find(|kind| !has(*kind));
        let pause_ms_max = lacking.map_or(PAUSE_MS_MAX, |_| PAUSE_MS_MAX / 8);
        if !workload.next_step(&mut random, pause_ms_max).await {
            return;
        }
        match lacking {
            Some(kind) => create(workload, kind, &mut random).await.map(drop),
            None => step(workload, &mut random).await,
        };
    }
}

async fn step(workload: &Workload, random: &mut Random) -> Option<()> {
    let (buckets, snapshots) =
        workload.with(|state| (state.shared().count(), state.snapshots.len()));
    let Some(one) = workload.with(|state| any(random, state.snapshots.iter())) else {
        return snapshot(workload, workload.any_bucket(random)?).await;
    };
    match random.below(16) {
        0..4 if snapshots < SNAPSHOTS_MAX => snapshot(workload, workload.any_bucket(random)?).await,
        0..5 => delete_snapshot(workload, &one.of.name, &one.record).await,
        5..9 if buckets < BUCKETS_MAX => clone(workload, &one, random).await,
        5..10 => {
            let bucket = workload.any_bucket(random)?;
            match Disposal::draw(&workload.cluster, random) {
                Disposal::Trash => move_to_trash(workload, &bucket.name, bucket.id).await,
                Disposal::Purge => delete(workload, &bucket.name, bucket.id).await,
            }
        }
        10..12 => flatten(workload, random).await,
        _ => revert(workload, random).await,
    }
}

/// Settings with another policy than the default.
pub(crate) fn any_settings(plan: &Plan, random: &mut Random) -> DiskEdit {
    let (policy, mut edit) = (any_policy(plan, random), DiskEdit::default());
    edit.policy.replication_factor = Some(policy.replication_factor);
    edit.policy.placement = Some(policy.placement);
    edit.policy.compression = Some(policy.compression);
    edit.set_services(&ServicesEdit {
        deduplication: policy.deduplication.then_some(true),
        encryption: Some(policy.encryption).filter(|cipher| *cipher != Encryption::None),
        client_cache: policy.client_cache.then_some(true),
    });
    edit
}

pub(super) fn known(
    workload: &Workload,
    disk: &DiskRecord,
    kind: Kind,
    image: Option<ImageKey>,
) -> Known {
    workload.cluster.asked_copies().created(disk);
    Known {
        id: disk.disk,
        name: disk.name.clone(),
        key: workload.with(|state| state.keys.add_bucket(&disk.name, image)),
        kind,
        is_clone: image.is_some(),
        is_busy: false,
        seen: BTreeMap::new(),
        versions: Vec::new(),
        undone: Vec::new(),
        reverts: 0,
    }
}

pub(super) async fn create(
    workload: &Arc<Workload>,
    kind: Kind,
    random: &mut Random,
) -> Option<Known> {
    let request = AdminRequest::Buckets(BucketRequest::Create(Box::new(NewBucket {
        nonce: workload.nonce(),
        name: format!("bucket-{}", workload.number()),
        partitions: Some([1, 2, 4][random.index(3)]),
        settings: any_settings(workload.cluster.plan(), random),
        ..NewBucket::default()
    })));
    let reply = workload.console.retry(&request).await.done()?;
    let AdminReply::Buckets(reply) = reply else {
        panic!("unexpected reply to creating a bucket: {reply:?}");
    };
    let BucketReply::Bucket(entry) = *reply else {
        panic!("unexpected reply to creating a bucket: {reply:?}");
    };
    let bucket = known(workload, &entry.disk.record, kind, None);
    let rule = ExpiryRule {
        prefix: clients::EXPIRING[1].into(),
        date: Some(clients::wall_after(workload, clients::LIFE_MS_MAX)),
        ..ExpiryRule::default()
    };
    let edit = move |config: &mut BucketConfig| {
        match kind {
            Kind::Versioned => config.versioning = Versioning::Enabled,
            Kind::Locked => {
                config.versioning = Versioning::Enabled;
                (config.documents).insert(LOCK_DOCUMENT.into(), LOCK_CONFIGURATION.into());
            }
            Kind::Plain | Kind::Doomed => config.expiry = vec![rule.clone()],
        }
        Ok::<(), ObjectError>(())
    };
    let configure = |session: Session| async move {
        session.answer("configure", session.bucket.configure(edit).await)
    };
    workload.in_session(&bucket, configure).await?;
    Box::pin(events::configure(workload, &bucket)).await?;
    workload.with(|state| state.buckets.insert(bucket.id, bucket.clone()));
    Some(bucket)
}

pub(super) async fn snapshot(workload: &Workload, bucket: Known) -> Option<()> {
    let request = SnapshotRequest::Create {
        nonce: workload.nonce(),
        disks: vec![bucket.name.clone()],
        name: format!("s{}", workload.number()),
        description: String::new(),
        keep_ms: None,
    };
    let asked = workload.tick();
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Snapshots(mut made) = reply else {
        panic!("unexpected reply to creating a snapshot: {reply:?}");
    };
    let record = made.pop().expect("a snapshot of each disk").record;
    let last_tag = workload.number();
    workload.with(|state| {
        let (image, of) = (state.keys.add_image(bucket.key, asked), bucket);
        state.snapshots.push(Snapshot {
            record,
            image,
            of,
            last_tag,
            asked,
        });
    });
    workload.count("snapshot");
    Some(())
}

pub(super) async fn delete_snapshot(
    workload: &Workload,
    bucket: &str,
    record: &SnapshotRecord,
) -> Option<()> {
    workload.with(|state| state.snapshots.retain(|one| one.record.id != record.id));
    workload
        .console
        .delete_snapshot(reference(bucket, record))
        .await?;
    workload.count("delete-snapshot");
    Some(())
}

pub(super) async fn clone(workload: &Workload, of: &Snapshot, random: &mut Random) -> Option<()> {
    let edit = any_settings(workload.cluster.plan(), random);
    (workload.cluster.asked_copies()).ask(of.of.id, edit.policy.replication_factor);
    let request = SnapshotRequest::Clone(Box::new(NewClone {
        nonce: workload.nonce(),
        disk: of.of.name.clone(),
        snapshot: Some(of.record.name.clone()),
        name: format!("clone-{}", workload.number()),
        size_bytes: None,
        is_read_only: false,
        edit,
        extensions: Extensions::default(),
    }));
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Disk(report) = reply else {
        panic!("unexpected reply to creating a clone: {reply:?}");
    };
    let clone = Known {
        versions: of.of.versions.clone(),
        ..known(workload, &report.view.record, of.of.kind, Some(of.image))
    };
    workload.with(|state| state.buckets.insert(clone.id, clone));
    workload.count("clone");
    Some(())
}

/// Destroys a bucket with all that it holds.
pub(super) async fn delete(workload: &Workload, name: &str, disk: VirtualDiskId) -> Option<()> {
    move_to_trash(workload, name, disk).await?;
    workload.console.purge_all(TrashFilter::Disk(disk)).await
}

async fn move_to_trash(workload: &Workload, name: &str, disk: VirtualDiskId) -> Option<()> {
    workload.with(|state| {
        state.buckets.remove(&disk);
        state.snapshots.retain(|one| one.of.id != disk);
    });
    let (name, force) = (name.to_owned(), true);
    let bucket = BucketRef { name, disk };
    let request = AdminRequest::Buckets(BucketRequest::Delete { bucket, force });
    workload.console.retry(&request).await.done()?;
    workload.count("delete-bucket");
    Some(())
}

async fn flatten(workload: &Workload, random: &mut Random) -> Option<()> {
    let clone = workload.with(|state| any(random, state.shared().filter(|one| one.is_clone)))?;
    let (name, disk) = (clone.name, clone.id);
    let request = SnapshotRequest::Flatten { name, disk };
    workload.console.snapshots(request).await.done()?;
    workload.count("flatten");
    Some(())
}

/// Never of a bucket that an earlier revert may still change.
async fn revert(workload: &Workload, random: &mut Random) -> Option<()> {
    let snapshot = workload.with(|state| any(random, state.snapshots.iter()))?;
    let reverts = workload.of(&snapshot.of, |bucket| bucket.reverts)?;
    (reverts.is_multiple_of(2) || snapshot.of.kind == Kind::Plain).then_some(())?;
    workload.of(&snapshot.of, |bucket| bucket.is_busy = true);
    let reverted = revert_to(workload, &snapshot).await;
    workload.of(&snapshot.of, |bucket| bucket.is_busy = false);
    reverted
}

async fn revert_to(workload: &Workload, snapshot: &Snapshot) -> Option<()> {
    let bucket = &snapshot.of;
    clients::release(workload, bucket).await;
    let request = SnapshotRequest::RevertDisk {
        nonce: workload.nonce(),
        snapshot: reference(&bucket.name, &snapshot.record),
        generation: show(workload, bucket).await?.view.record.generation,
        takes_undo: false,
    };
    let change = workload.with(|state| state.keys.begin_revert(bucket.key, snapshot.image));
    workload.with(|state| state.events.begin_revert(&bucket.name, snapshot.asked));
    let answer = with_versions_reverted(workload, snapshot, workload.console.snapshots(request));
    match answer.await? {
        // Nobody can attach the bucket until every shard has finished.
        Answer::Done(_) => workload.with(|state| {
            state.keys.acknowledge(change, Found::Anything);
            (state.events).end_revert(&bucket.name, Some(state.keys.tick()));
        }),
        Answer::Refused(_) => {
            workload.with(|state| state.keys.withdraw(change, Found::Anything));
            workload.with(|state| state.events.end_revert(&bucket.name, None));
            return None;
        }
        Answer::Unknown => return None,
    }
    while show(workload, bucket).await?.ancestry().is_reverting {
        workload.cluster.world().sleep(LOOK_PAUSE).await;
    }
    workload.count(["revert", "revert-versioned"][usize::from(bucket.kind == Kind::Versioned)]);
    Some(())
}

/// Runs a revert to `snapshot`. While its outcome is open, the bucket is known to have the versions
/// that it has either way.
async fn with_versions_reverted<T>(
    workload: &Workload,
    snapshot: &Snapshot,
    revert: impl Future<Output = Answer<T>>,
) -> Option<Answer<T>> {
    let (before, undone) = workload.of(&snapshot.of, |bucket| {
        let before = (bucket.versions.clone(), std::mem::take(&mut bucket.undone));
        (bucket.versions).retain(|version| snapshot.of.versions.contains(version));
        bucket.reverts += 1;
        before
    })?;
    let answer = revert.await;
    let known = match answer {
        Answer::Done(_) => {
            let later = before
                .into_iter()
                .filter(|(.., tag)| *tag > snapshot.last_tag);
            (snapshot.of.versions.clone(), later.collect())
        }
        Answer::Refused(_) => (before, undone),
        Answer::Unknown => return Some(answer),
    };
    workload.of(&snapshot.of, |bucket| {
        (bucket.versions, bucket.undone) = known;
        bucket.reverts += 1;
    })?;
    Some(answer)
}

async fn show(workload: &Workload, bucket: &Known) -> Option<DiskReport> {
    workload.console.show(&bucket.name, bucket.id).await
}

/// An acknowledged write must outlive every deletion of its bucket that it races with.
pub(super) async fn race_deletions(workload: &Arc<Workload>) {
    let mut random = workload.random("bucket deleter", 0);
    let mut doomed = None;
    for race in 0..DOOMED * RACES {
        if !workload.next_step(&mut random, RACE_PAUSE_MS_MAX).await {
            return;
        }
        if race.is_multiple_of(RACES) || doomed.is_none() {
            doomed = create(workload, Kind::Doomed, &mut random).await;
        }
        let Some(bucket) = &doomed else { continue };
        let [put_ms, delete_ms] = [(); 2].map(|()| random.below(HEAD_START_MS_MAX));
        let size = bodies::small_size(&mut random);
        let writing = workload.in_session(bucket, move |session| async move {
            session.sleep_ms(put_ms).await;
            session.put(0, Found::Anything, size).await
        });
        let deleting = workload.in_session(bucket, move |session| async move {
            session.sleep_ms(delete_ms).await;
            session.delete_bucket().await
        });
        join(writing, deleting).await;
        let emptying = |session: Session| async move { session.delete(0, Found::Anything).await };
        workload.in_session(bucket, emptying).await;
    }
}
