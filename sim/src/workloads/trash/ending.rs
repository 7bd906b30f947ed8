//! The workload after the faults: entries expire, some volumes stay in the trash while the other
//! oracles run, and then they are undeleted, read and purged.
//!
//! Those oracles count a disk in the trash as live, so it must have all its copies. Once it is purged
//! they demand that none of its blobs and rows is left.

use std::sync::Arc;

use hedgerow_protocol::{DiskState, TRASH_TIME_DEFAULT, TrashFilter};

use super::volume::{DISK, MARK};
use super::workload::Workload;
use super::{SERVICE, empty, host, operator, stays};
use crate::cluster::deletions::Disposal;
use crate::failure::{Failure, demand};
use crate::oracles::disks::disks;
use crate::oracles::{blobs, history};

pub(super) async fn finish(workload: &Arc<Workload>) -> Result<(), Failure> {
    await_idle(workload).await?;
    let is_short = workload.with(|state| state.trash_time) != TRASH_TIME_DEFAULT;
    // After a step of the clocks, an expiry may be hours away.
    if is_short && stays::skew(workload.cluster.plan()).is_zero() {
        let has_expired = async || {
            let listed = workload.console.list_trash(TrashFilter::All).await;
            let is_empty = listed.as_ref().is_some_and(Vec::is_empty);
            demand(is_empty, &format!("the trash has not expired: {listed:?}"))
        };
        workload.console.until(SERVICE, has_expired).await?;
    }
    judge_stays(workload).await?;
    workload.spawn(Box::pin(last_steps(Arc::clone(workload), is_short)));
    await_idle(workload).await?;
    (workload.console)
        .until(SERVICE, async || tidy(workload).await)
        .await?;
    judge_stays(workload).await
}

/// Ends expiry, runs the host's trial, and leaves at least one volume in the trash.
async fn last_steps(workload: Arc<Workload>, is_short: bool) -> Option<()> {
    let (workload, mut random) = (&*workload, workload.random("trash ending", 0));
    if is_short {
        workload.set_trash_time(TRASH_TIME_DEFAULT).await;
    }
    Box::pin(host::trial(workload, &mut random)).await;
    workload
        .with(|state| state.stays.is_empty())
        .then_some(())?;
    let volume = operator::prepare(workload, DISK, true, &mut random).await?;
    let trashed = operator::delete(workload, volume, &mut random).await?;
    workload.with(|state| state.left.push(trashed));
    Some(())
}

pub(super) async fn judge(workload: &Arc<Workload>) -> Result<(), Failure> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    history::check(cluster).await?;
    judge_stays(workload).await?;
    workload.spawn(Box::pin(undelete_left(Arc::clone(workload))));
    await_idle(workload).await?;
    judge_stays(workload).await?;
    empty(&workload.console).await?;
    (workload.console)
        .until(SERVICE, async || tidy(workload).await)
        .await?;
    let counts = workload.with(|state| format!("trash workload: {:?}", state.counts));
    workload.console.note(counts);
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

async fn undelete_left(workload: Arc<Workload>) -> Option<()> {
    let (workload, mut random) = (&*workload, workload.random("trash ending", 1));
    while let Some(trashed) = workload.with(|state| state.left.pop()) {
        if !workload.with(|state| state.stays.contains_key(&trashed.entry.record.id)) {
            continue;
        }
        for (index, node) in workload.cluster.nodes() {
            if trashed.volume.read(workload, &node).await.is_some() {
                let name = trashed.volume.name();
                return workload.fail(format!("node {index} has read {name} in the trash"));
            }
        }
        if let Some(volume) = trashed.undelete(workload).await {
            Box::pin(operator::check(workload, &volume, &mut random)).await?;
            workload.count("undelete-at-rest");
        }
    }
    Some(())
}

async fn await_idle(workload: &Workload) -> Result<(), Failure> {
    let is_idle = async || demand(workload.is_idle(), "an operator of the trash still hangs");
    workload.console.until(SERVICE, is_idle).await
}

async fn judge_stays(workload: &Workload) -> Result<(), Failure> {
    let judged = async || {
        let is_listed = stays::look(workload).await.is_some();
        demand(
            is_listed && stays::judge(workload).await.is_some(),
            "the trash or the audit log cannot be read",
        )
    };
    workload.console.until(SERVICE, judged).await
}

/// Destroys the volumes that are not in the trash; succeeds once no work is left.
async fn tidy(workload: &Workload) -> Result<(), String> {
    let (cluster, mut result) = (&workload.cluster, Ok(()));
    let all = disks(cluster.world(), cluster).await;
    for record in all.map_err(|failure| failure.text)? {
        if record.state == DiskState::Ready && record.name.contains(MARK) {
            (workload.console)
                .delete_disk(record.disk, Disposal::Purge)
                .await;
            result = Err(format!("{} could not be deleted", record.name));
        }
    }
    result?;
    history::has_no_work(cluster).await
}
