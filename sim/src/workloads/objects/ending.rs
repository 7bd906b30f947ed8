//! The workload after the faults: it comes to rest by itself, is read once more, and may be deleted.
//!
//! Oracle `leaks`: although no client touches a bucket again, what has expired goes, no event stays
//! queued, and exactly the ranges that rows name stay mapped. Oracle `object-service`: on the
//! healed cluster every request ends, buckets can be snapshotted and cloned, and everything can be read.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_protocol::{BucketEntry, LISTED_MAX, ObjectRange};

use super::calls::Session;
use super::workload::{Kind, Snapshot, Workload};
use super::{clients, clock_jump, events, locks, operator, versions};
use crate::failure::{Failure, demand};
use crate::oracles::disks::disks;
use crate::oracles::keys::KEYS;
use crate::oracles::ranges::{self, Survey};
use crate::oracles::{blobs, history};
use crate::plan::nanoseconds;

const SERVICE: &str = "object-service";
/// A survey asks a few hundred questions.
const SURVEY_PAUSE: Duration = Duration::from_secs(2);
/// A stage or reader whose gateway has died lasts for minutes. After this time its holder is told
/// to release the bucket, which ends it; that request attaches no bucket.
const RELEASE_AFTER: Duration = Duration::from_secs(20);

pub(super) async fn finish(workload: &Arc<Workload>) -> Result<(), Failure> {
    let console = &workload.console;
    set_slow_clocks(workload);
    let stopped = async || demand(workload.is_idle(), "an object request still hangs");
    console.until(SERVICE, stopped).await?;
    Box::pin(events::drain(workload)).await?;
    come_to_rest(workload).await?;
    clock_jump::outlast(workload).await;
    // Only a clone shows what a snapshot holds.
    let mut random = workload.random("object ending", 0);
    let cloned = async || {
        let Some(bucket) = workload.any_bucket(&mut random) else {
            operator::create(workload, Kind::Plain, &mut random).await;
            return Err("no bucket could be created".into());
        };
        if workload.with(|state| state.snapshots.is_empty()) {
            operator::snapshot(workload, bucket).await;
        }
        let oldest = workload.with(|state| state.snapshots.first().cloned());
        let oldest = oldest.ok_or("no snapshot could be taken")?;
        let made = operator::clone(workload, &oldest, &mut random).await;
        // A clone that must grant less than its snapshot waits for the end of an upgrade.
        demand(
            made.is_some() || !workload.cluster.is_upgraded(),
            "no clone could be made",
        )
    };
    console.until(SERVICE, cloned).await?;
    read_all(workload).await?;
    come_to_rest(workload).await?;
    console.note(workload.with(|state| format!("object workload: {:?}", state.counts)));
    events::check_complete(workload)
}

pub(super) async fn judge(workload: &Arc<Workload>) -> Result<(), Failure> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    history::check(cluster).await?;
    read_all(workload).await?;
    if workload.random("object ending", 1).chance(1, 2) {
        return Ok(());
    }
    workload.with(|state| state.buckets.clear());
    come_to_rest(workload).await?;
    history::check(cluster).await?;
    // Stores that rarely sweep are told only of what was committed.
    let sweeps_rarely = (cluster.plan().tunables).is_some_and(|tunables| tunables.sweeps_rarely());
    let told = sweeps_rarely.then(Default::default);
    blobs::check(
        cluster,
        &cluster.watch().references,
        &disks(world, cluster).await?,
        told.as_ref(),
    )
    .await
}

/// Steps the wall clocks that are behind, or else an expiry could be hours away.
fn set_slow_clocks(workload: &Workload) {
    let expired = clients::wall_after(workload, clients::LIFE_MS_MAX);
    for (index, node) in workload.cluster.nodes() {
        let behind_ms = expired.0.saturating_sub(node.env().wall().0);
        let behind_ms = i64::try_from(behind_ms).expect("a few hours");
        workload.cluster.world().step_wall(index, behind_ms);
    }
}

async fn come_to_rest(workload: &Workload) -> Result<(), Failure> {
    let console = &workload.console;
    console
        .until(SERVICE, async || tidy(workload).await)
        .await?;
    let world = workload.cluster.world();
    let release_ns = world.now_ns() + nanoseconds(RELEASE_AFTER);
    let is_at_rest = async || {
        world.sleep(SURVEY_PAUSE).await;
        let surveyed = survey(workload).await;
        if surveyed.is_err() && world.now_ns() >= release_ns {
            for bucket in workload.buckets() {
                clients::release(workload, &bucket).await;
            }
        }
        surveyed
    };
    console.until("leaks", is_at_rest).await
}

/// Deletes what the workload does not know; succeeds once no work is left.
async fn tidy(workload: &Workload) -> Result<(), String> {
    let mut result = Ok(());
    for BucketEntry { disk, .. } in ranges::buckets(&workload.cluster).await? {
        let (id, name) = (disk.record.disk, &disk.record.name);
        if !workload.with(|state| state.buckets.contains_key(&id)) {
            if operator::delete(workload, name, id).await.is_none() {
                super::overriding::allow(workload).await;
            }
            result = Err(format!("bucket {name} could not be deleted"));
            continue;
        }
        let snapshots = history::snapshots(&workload.cluster, id).await;
        for record in snapshots.map_err(|failure| failure.text)? {
            let is_it = |one: &Snapshot| one.record.id == record.id;
            if !record.is_deleted && !workload.with(|state| state.snapshots.iter().any(is_it)) {
                operator::delete_snapshot(workload, name, &record).await;
                result = Err(format!(
                    "snapshot {name}@{} could not be deleted",
                    record.name
                ));
            }
        }
    }
    result?;
    history::has_no_work(&workload.cluster).await
}

/// Compares the rows of every bucket and snapshot with its map. A snapshot may keep garbage.
async fn survey(workload: &Workload) -> Result<(), String> {
    let cluster = &workload.cluster;
    let take = async |bucket: &BucketEntry, snapshot| {
        let survey = Survey::take(cluster, bucket, snapshot).await?;
        if let Err(failure) = survey.check_names() {
            cluster.alarm().raise(failure);
        }
        Ok::<_, String>(survey)
    };
    let buckets = ranges::buckets(cluster).await?;
    for bucket in &buckets {
        let (survey, name) = (take(bucket, None).await?, &bucket.disk.record.name);
        survey.has_no_leak()?;
        demand(!survey.has_events(), &format!("{name}: events stay queued"))?;
        let prefix = clients::EXPIRING[0];
        if survey.has_key_in(prefix) {
            return Err(format!("{name}: an object in {prefix} has not expired"));
        }
    }
    for snapshot in workload.with(|state| state.snapshots.clone()) {
        let is_its = |bucket: &&BucketEntry| bucket.disk.record.disk == snapshot.of.id;
        if let Some(bucket) = buckets.iter().find(is_its) {
            take(bucket, Some(snapshot.record.name)).await?;
        }
    }
    Ok(())
}

pub(super) async fn read_all(workload: &Arc<Workload>) -> Result<(), Failure> {
    for bucket in workload.buckets() {
        let unread = format!("bucket {} cannot be read", bucket.name);
        let read = async || demand(workload.in_session(&bucket, read).await.is_some(), &unread);
        workload.console.until(SERVICE, read).await?;
    }
    workload.check()
}

async fn read(session: Session) -> Option<()> {
    session.list(LISTED_MAX).await?;
    for key in 0..KEYS {
        session.get(key, ObjectRange::All).await?;
    }
    if session.known.kind == Kind::Versioned {
        versions::list(&session).await?;
    }
    events::list_others(&session).await?;
    if session.known.kind == Kind::Locked {
        locks::check(&session).await?;
    }
    Some(())
}
