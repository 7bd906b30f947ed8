//! The workload after the faults: it comes to rest by itself, is read once more, and may be
//! removed.
//!
//! Oracle `file-leaks`: although no client touches a share again, only what its files own stays
//! mapped. Oracle `file-service`: on the healed cluster every call is answered, and shares can be
//! snapshotted, cloned and deleted.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_protocol::DiskState;

use super::session::Session;
use super::workload::Workload;
use super::{CLIENTS, clients, failovers, open_files, operator, reading};
use crate::cluster::deletions::Disposal;
use crate::failure::{Failure, demand};
use crate::oracles::disks::disks;
use crate::oracles::ranges::audit_share;
use crate::oracles::{blobs, history};
use crate::plan::streams::any;

const SERVICE: &str = "file-service";
/// A survey asks a few hundred questions.
const SURVEY_PAUSE: Duration = Duration::from_secs(2);
/// Of the operator's requests after the faults.
const RETRY_PAUSE_MS: u64 = 500;
/// A gateway counts a client as a user of a share for 30 s after its last call.
const UNUSED_AFTER_MS: u64 = 32_000;

pub(super) async fn finish(workload: &Arc<Workload>) -> Result<(), Failure> {
    come_to_rest(workload).await?;
    workload.spawn(make_clone(Arc::clone(workload)));
    await_idle(workload).await?;
    if workload.cluster.plan().wide_draws {
        workload.spawn(failovers::after_faults(Arc::clone(workload)));
        await_idle(workload).await?;
        workload.spawn(open_files::after_faults(Arc::clone(workload)));
        await_idle(workload).await?;
    }
    read_all(workload).await?;
    if workload.cluster.plan().wide_draws && workload.random("file ending", 2).chance(1, 2) {
        workload.spawn(resize_and_revert(Arc::clone(workload)));
        await_idle(workload).await?;
        read_all(workload).await?;
    }
    come_to_rest(workload).await?;
    let counts = workload.with(|state| format!("file workload: {:?}", state.counts));
    workload.console.note(counts);
    Ok(())
}

pub(super) async fn judge(workload: &Arc<Workload>) -> Result<(), Failure> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    history::check(cluster).await?;
    read_all(workload).await?;
    if workload.random("file ending", 1).chance(1, 2) {
        return Ok(());
    }
    (0..CLIENTS).for_each(|client| workload.spawn(remove_trees(Arc::clone(workload), client)));
    come_to_rest(workload).await?;
    workload.with(|state| state.shares.clear());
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

async fn await_idle(workload: &Workload) -> Result<(), Failure> {
    let is_idle = async || {
        demand(
            workload.is_idle(),
            "an NFS call or a share operation still hangs",
        )
    };
    workload.console.until(SERVICE, is_idle).await
}

async fn make_clone(workload: Arc<Workload>) {
    let mut random = workload.random("file ending", 0);
    loop {
        if let Some(snapshot) = workload.snapshots().first() {
            if (operator::clone(&workload, snapshot, &mut random).await).is_some() {
                return;
            }
        } else if let Some(share) = workload.shares().first() {
            operator::snapshot(&workload, share).await;
        } else {
            operator::create(&workload, &mut random).await;
        }
        workload.sleep_ms(RETRY_PAUSE_MS).await;
    }
}

/// Under the faults few reverts find their share unused.
async fn resize_and_revert(workload: Arc<Workload>) -> Option<()> {
    let mut random = workload.random("file ending", 3);
    let snapshot = any(&mut random, workload.snapshots().iter())?;
    operator::resize(&workload, &snapshot, &mut random).await;
    workload.sleep_ms(UNUSED_AFTER_MS).await;
    operator::revert(&workload, &snapshot).await
}

/// Every client reads its tree in every share and snapshot.
pub(super) async fn read_all(workload: &Arc<Workload>) -> Result<(), Failure> {
    for client in 0..CLIENTS {
        let reader = Arc::clone(workload);
        workload.spawn(async move {
            for view in [reader.shares(), reader.snapshots()].concat() {
                reading::read_tree(&mut Session::open(&reader, &view, client)?).await?;
            }
            Some(())
        });
    }
    await_idle(workload).await
}

async fn remove_trees(workload: Arc<Workload>, client: usize) -> Option<()> {
    let mut random = workload.random("file remover", client as u64);
    for view in workload.shares() {
        let mut session = Session::open(&workload, &view, client)?;
        let paths = Vec::from_iter(session.tree()?.entries().map(|(path, _)| path.clone()));
        for path in paths.into_iter().rev() {
            if path.starts_with('/') {
                let tree = session.tree()?;
                clients::remove(&mut session, tree, &path, &mut random).await?;
            }
        }
    }
    Some(())
}

async fn come_to_rest(workload: &Workload) -> Result<(), Failure> {
    await_idle(workload).await?;
    let console = &workload.console;
    (console.until(SERVICE, async || tidy(workload).await)).await?;
    let is_at_rest = async || {
        workload.cluster.world().sleep(SURVEY_PAUSE).await;
        for view in [workload.shares(), workload.snapshots()].concat() {
            match audit_share(&workload.cluster, &view.name, view.snapshot).await {
                Ok(rest) => rest?,
                Err(failure) => workload.cluster.alarm().raise(failure),
            }
        }
        Ok(())
    };
    console.until("file-leaks", is_at_rest).await
}

/// Deletes what the workload does not know; succeeds once no work is left.
async fn tidy(workload: &Workload) -> Result<(), String> {
    let (cluster, text) = (&workload.cluster, |failure: Failure| failure.text);
    let mut result = Ok(());
    for disk in disks(cluster.world(), cluster).await.map_err(text)? {
        if disk.state != DiskState::Ready || !disk.name.starts_with(operator::PREFIX) {
            continue;
        }
        let (id, name) = (disk.disk, &disk.name);
        if !workload.with(|state| state.shares.contains_key(&id)) {
            operator::delete(workload, id, Disposal::Purge).await;
            result = Err(format!("share {name} could not be deleted"));
            continue;
        }
        for record in history::snapshots(cluster, id).await.map_err(text)? {
            let is_known =
                workload.with(|state| state.shares[&id].snapshots.contains_key(&record.name));
            if !record.is_deleted && !is_known {
                operator::delete_snapshot(workload, name, &record).await;
                result = Err(format!(
                    "snapshot {name}@{} could not be deleted",
                    record.name
                ));
            }
        }
    }
    result?;
    history::has_no_work(cluster).await
}
