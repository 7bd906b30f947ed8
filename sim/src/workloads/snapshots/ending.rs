//! The workload after the faults: it comes to rest, is read once more, and may be deleted.
//!
//! Oracle `snapshot-service`: on the healed cluster a schedule takes snapshots, a group of all disks
//! can be snapshotted and cloned, prunes, reverts and flattening end, and everything can be read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hedgerow_protocol::{DiskRecord, DiskState, SnapshotRequest};

use super::workload::{Disk, PREFIX, Workload, reference};
use super::{clients, first_disk, operator, readers};
use crate::cluster::deletions::Disposal;
use crate::failure::{Failure, demand};
use crate::oracles::disks::disks;
use crate::oracles::{blobs, history, linearizability, map};

/// A few rounds of the node that expires snapshots.
const EXPIRY_WAIT: Duration = Duration::from_secs(3);

pub(super) async fn finish(workload: &Workload, have_stopped: &AtomicBool) -> Result<(), Failure> {
    let stopped = async || {
        demand(
            have_stopped.load(Ordering::Relaxed),
            "a client or operator of snapshots still hangs",
        )
    };
    until(workload, stopped).await?;
    until(workload, async || end_schedules(workload).await).await?;
    let mut random = workload.random("snapshot ending", 0);
    until(workload, async || {
        if known_disks(workload).is_empty() {
            operator::create_disk(workload, &mut random).await;
        }
        let made = operator::snapshot(workload, known_disks(workload), &mut random).await;
        demand(made.is_some(), "no snapshot could be taken")
    })
    .await?;
    until(workload, async || {
        let made = operator::clone(workload, &mut random).await;
        demand(made.is_some(), "no clone could be made")
    })
    .await?;
    until(workload, async || let_snapshots_expire(workload).await).await?;
    until(workload, async || settle(workload).await).await?;
    let counts = workload.with(|state| format!("snapshot workload: {:?}", state.counts));
    workload.console.note(counts);
    Ok(())
}

pub(super) async fn judge(workload: &Workload) -> Result<(), Failure> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    history::check(cluster).await?;
    read_again(workload).await?;
    // Snapshots of the first disk that were read for the first time are in its history now.
    linearizability::check(&workload.agents.history())?;
    let mut random = workload.random("snapshot ending", 1);
    let deletes_all = random.chance(1, 2);
    while deletes_all && let Some(disk) = workload.any_disk(&mut random) {
        workload.delete_disk(disk.id, Disposal::Purge).await;
        // What is left must not have lost anything with it.
        if random.chance(1, 3) {
            until(workload, async || settle(workload).await).await?;
            read_again(workload).await?;
        }
    }
    if deletes_all {
        workload.with(|state| state.of_first_disk.clear());
    }
    until(workload, async || settle(workload).await).await?;
    if !deletes_all {
        return Ok(());
    }
    // Without disks there is no clone, so this demands that no snapshot, row or retained disk is left.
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

/// Reads every disk and snapshot.
pub(super) async fn read_again(workload: &Workload) -> Result<(), Failure> {
    until(workload, async || read_all(workload).await).await
}

async fn until(
    workload: &Workload,
    attempt: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), Failure> {
    workload.console.until("snapshot-service", attempt).await
}

fn known_disks(workload: &Workload) -> Vec<Disk> {
    workload.with(|state| state.disks.values().cloned().collect())
}

/// Ends each schedule once it has taken a snapshot.
async fn end_schedules(workload: &Workload) -> Result<(), String> {
    workload.with(|state| {
        state
            .snapshots
            .retain(|_, one| one.record.expires.is_none())
    });
    for disk in known_disks(workload) {
        let report = workload
            .show(&disk)
            .await
            .ok_or("a disk's report cannot be fetched")?;
        workload.update(disk.id, |disk| {
            disk.size_bytes = report.view.record.size_bytes
        });
        if report.ancestry().schedule.is_some() {
            let snapshots = history::snapshots(&workload.cluster, disk.id).await;
            let snapshots = snapshots.map_err(|failure| failure.text)?;
            let has_taken = snapshots.iter().any(|record| record.is_scheduled);
            demand(has_taken, "a schedule has taken no snapshot")?;
        }
        // Also where none is shown: the higher revision refuses a delayed request for one.
        if disk.scheduled_since.is_some() {
            let ended = operator::set_schedule(workload, &disk, None).await;
            demand(ended.is_some(), "a snapshot schedule could not be removed")?;
        }
    }
    Ok(())
}

/// Takes snapshots that expire at once, which must leave all others as they are. Where slow clocks
/// delay that, `settle` deletes them.
async fn let_snapshots_expire(workload: &Workload) -> Result<(), String> {
    let request = SnapshotRequest::Create {
        nonce: workload.nonce(),
        disks: Vec::from_iter(known_disks(workload).into_iter().map(|disk| disk.name)),
        name: format!("s{}", workload.number()),
        description: String::new(),
        keep_ms: Some(1),
    };
    let made = workload.console.snapshots(request).await.done();
    demand(made.is_some(), "no snapshot with an expiry could be taken")?;
    workload.cluster.world().sleep(EXPIRY_WAIT).await;
    Ok(())
}

/// Deletes what the workload does not know and releases the rest; succeeds once no work is left.
async fn settle(workload: &Workload) -> Result<(), String> {
    let (cluster, text) = (&workload.cluster, |failure: Failure| failure.text);
    for disk in known_disks(workload) {
        clients::release(workload, &disk).await;
    }
    let mut result = Ok(());
    for record in disks(cluster.world(), cluster).await.map_err(text)? {
        if record.state == DiskState::Ready && !map::is_bucket(&record) {
            result = result.and(tidy(workload, &record).await);
        }
    }
    result?;
    history::has_no_work(cluster).await
}

/// Succeeds if the disk needed nothing.
async fn tidy(workload: &Workload, record: &DiskRecord) -> Result<(), String> {
    let name = &record.name;
    if name.starts_with(PREFIX) {
        if !workload.with(|state| state.disks.contains_key(&record.disk)) {
            workload.delete_disk(record.disk, Disposal::Purge).await;
            return Err(format!("disk {name} could not be deleted"));
        }
        demand(
            record.attachments.is_empty(),
            "a disk is still attached, though its clients have left",
        )?;
    }
    let snapshots = history::snapshots(&workload.cluster, record.disk).await;
    let mut result = Ok(());
    for snapshot in snapshots.map_err(|failure| failure.text)? {
        if !snapshot.is_deleted && !workload.with(|state| state.must_exist(snapshot.id)) {
            workload.delete(reference(name, &snapshot)).await;
            result = Err(format!(
                "snapshot {name}@{} could not be deleted",
                snapshot.name
            ));
        }
    }
    result
}

async fn read_all(workload: &Workload) -> Result<(), String> {
    let (snapshots, of_first_disk) =
        workload.with(|state| (state.snapshots.clone(), state.of_first_disk.clone()));
    for snapshot in snapshots.values() {
        let read = readers::read_all(workload, snapshot).await;
        demand(read.is_some(), "a snapshot cannot be read")?;
    }
    for snapshot in of_first_disk.values() {
        let was_read = first_disk::read(workload, snapshot).await;
        demand(was_read, "a snapshot of the first disk cannot be read")?;
    }
    for disk in known_disks(workload) {
        for window in workload.layout.windows(disk.size_bytes) {
            let was_read = clients::read(workload, &disk, window).await;
            demand(was_read, "a disk cannot be read")?;
        }
    }
    Ok(())
}
