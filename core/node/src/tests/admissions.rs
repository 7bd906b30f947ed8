//! A disk's identity, and who may open a new disk that has a deleted disk's name.

use hedgerow_env::VirtualDiskId;
use hedgerow_ports::{BlockCatalog as _, BlockError, BlockSession, OpenError};
use hedgerow_proxy::{VolumeCatalog, Volumes};

use super::record;
use super::stage::{Stage, demo};

/// A session of the client "Host" on the first disk called "demo".
async fn connected(stage: &Stage) -> (Volumes, VolumeCatalog, BlockSession) {
    stage.list(&[demo()]);
    let volumes = stage.volumes();
    let catalog = volumes.catalog(|_| true);
    let session = catalog.open("demo", "Host").await.unwrap();
    (volumes, catalog, session)
}

fn recreate(stage: &Stage) {
    stage.list(&[record(2, "demo")]);
}

async fn refusal(catalog: &VolumeCatalog, client: &str) -> Option<OpenError> {
    catalog.open("demo", client).await.err()
}

/// The first disk's clients as the root has them.
fn reported(stage: &Stage) -> Vec<String> {
    let report = stage.with(|state| state.reports.get(&VirtualDiskId(1)).cloned());
    report.map_or_else(Vec::new, |report| report.clients)
}

#[tokio::test(start_paused = true)]
async fn a_connected_client_is_barred_from_the_successor_until_it_is_admitted() {
    let stage = Stage::set().await;
    stage.with(|state| state.loses_reports = true);
    let (_volumes, catalog, session) = connected(&stage).await;
    recreate(&stage);
    session.withdrawn.await;
    drop(session.device);
    // The root knows nothing yet.
    let barred = Some(OpenError::NotAdmitted);
    assert_eq!(refusal(&catalog, "host").await, barred);
    assert_eq!(refusal(&catalog, "other").await, None);
    stage.with(|state| state.loses_reports = false);
    assert_eq!(refusal(&catalog, "HOST").await, barred);
    assert_eq!(reported(&stage), ["host"]);
    // `disk admit` works at once, and the deleted disk is not reported again.
    stage.with(|state| state.reports.remove(&VirtualDiskId(1)));
    assert_eq!(refusal(&catalog, "host").await, None);
    stage.second().await;
    stage.second().await;
    assert!(reported(&stage).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_left_before_the_deletion_is_not_barred_by_a_stale_report() {
    let stage = Stage::set().await;
    let (_volumes, catalog, session) = connected(&stage).await;
    stage.second().await;
    stage.with(|state| state.loses_reports = true);
    drop(session);
    stage.env.sleep(std::time::Duration::from_millis(100)).await;
    assert_eq!(reported(&stage), ["host"]);
    stage.with(|state| state.loses_reports = false);
    recreate(&stage);
    assert_eq!(refusal(&catalog, "host").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_learns_of_the_deletion_before_its_node_does_is_barred() {
    let stage = Stage::set().await;
    let (_volumes, catalog, session) = connected(&stage).await;
    recreate(&stage);
    assert_eq!(session.device.read(0, 4096).await, Err(BlockError::Gone));
    drop(session);
    assert_eq!(
        refusal(&catalog, "host").await,
        Some(OpenError::NotAdmitted)
    );
}

#[tokio::test(start_paused = true)]
async fn a_logout_is_reported_and_the_end_of_a_session_by_a_shutdown_is_not() {
    let stage = Stage::set().await;
    let (volumes, catalog, session) = connected(&stage).await;
    let other = catalog.open("demo", "other").await.unwrap();
    stage.second().await;
    assert_eq!(reported(&stage), ["host", "other"]);
    drop(other);
    stage.second().await;
    assert_eq!(reported(&stage), ["host"]);
    volumes.stop();
    drop(session);
    stage.second().await;
    assert_eq!(reported(&stage), ["host"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stopped_answering_is_reported_until_it_logs_out_or_an_hour_has_passed() {
    let stage = Stage::set().await;
    let (_volumes, catalog, session) = connected(&stage).await;
    let other = catalog.open("demo", "other").await.unwrap();
    for lost in [session, other] {
        lost.device.client_lost();
    }
    stage.env.sleep(std::time::Duration::from_secs(3_500)).await;
    assert_eq!(reported(&stage), ["host", "other"]);
    drop(catalog.open("demo", "other").await.unwrap());
    stage.second().await;
    assert_eq!(reported(&stage), ["host"]);
    stage.env.sleep(std::time::Duration::from_secs(110)).await;
    assert!(reported(&stage).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_disk_shows_its_assigned_identity_and_an_old_one_keeps_its_own() {
    let family_and_disk = [0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 1];
    for (assigned, shown) in [(Some([7; 16]), [7; 16]), (None, family_and_disk)] {
        let stage = Stage::set().await;
        stage.with(|state| state.identity = assigned);
        let mut disk = demo();
        disk.family.0 = 5;
        stage.list(&[disk]);
        let catalog = stage.volumes().catalog(|_| true);
        catalog.refresh(None).await.unwrap();
        assert_eq!(catalog.find("demo").unwrap().identity, shown);
    }
}

#[tokio::test(start_paused = true)]
async fn a_barred_client_cannot_write_under_the_attachment_that_its_fenced_write_has_made() {
    let stage = Stage::set().await;
    let (_volumes, _catalog, session) = connected(&stage).await;
    let write =
        |tag| (session.device).write_zeroes(0, 4096, true, hedgerow_ports::OperationTag(tag));
    write(1).await.unwrap();
    // The disk is reverted between two lists.
    let mut reverted = demo();
    reverted.generation.0 += 9;
    stage.list(&[reverted]);
    stage.with(|state| {
        state.grants += 8;
        state.raise_floor();
        state.barred = vec!["host".into()];
    });
    assert_eq!(write(2).await, Err(BlockError::OutcomeUnknown));
    assert_eq!(write(3).await, Err(BlockError::Unavailable));
    assert_eq!(stage.with(|state| state.commits), 1);
}
