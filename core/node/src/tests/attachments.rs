//! How an export takes, loses and releases the attachment of its disk.

use std::sync::Arc;

use hedgerow_iscsi::{BlockDevice, OperationTag, TargetCatalog as _, target_name};

use super::stage::{Stage, State, demo};
use crate::config::{Exports, IscsiConfig};
use crate::gateways::iscsi::Catalog;

/// Exports the disk, and has it attached by a first read.
async fn exported(stage: &Stage) -> (Arc<Catalog>, Arc<dyn BlockDevice>) {
    let config = IscsiConfig {
        listen: String::new(),
        exports: Exports::All,
        chap: None,
        advertise: None,
    };
    let catalog = Catalog::new(stage.env.clone(), stage.proxy.clone(), config);
    catalog.follow(&[demo()]);
    let target = catalog.find(&target_name("demo").unwrap()).unwrap();
    let device = Arc::clone(&target.units[&0].device);
    device.read(0, 4096).await.unwrap();
    (catalog, device)
}

/// Whether anybody has the disk after so many seconds without a session.
async fn is_held_after(stage: &Stage, catalog: &Catalog, seconds: u64) -> bool {
    for _ in 0..seconds {
        catalog.follow(&[demo()]);
        stage.second().await;
    }
    stage.with(|state| state.holder.is_some())
}

#[tokio::test(start_paused = true)]
async fn a_read_whose_attachment_is_lost_is_done_again_under_the_next() {
    let stage = Stage::set().await;
    let (_catalog, device) = exported(&stage).await;
    stage.with(State::raise_floor);
    assert_eq!(device.read(1 << 20, 4096).await.unwrap(), vec![0; 4096]);
    assert_eq!(stage.with(|state| state.grants), 2);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_timed_out_on_fencing_is_tried_again() {
    let stage = Stage::set().await;
    stage.with(|state| state.hides_containers = true);
    let (catalog, _device) = exported(&stage).await;
    // A detach waits for 10 s.
    assert!(is_held_after(&stage, &catalog, 15).await);
    stage.with(|state| state.hides_containers = false);
    assert!(!is_held_after(&stage, &catalog, 5).await);
}

/// No command follows by which the export would come to the new attachment.
#[tokio::test(start_paused = true)]
async fn a_disk_that_a_change_has_attached_anew_is_released() {
    let stage = Stage::set().await;
    let (catalog, device) = exported(&stage).await;
    stage.with(State::raise_floor);
    let zeroed = device.write_zeroes(0, 4096, true, OperationTag(1));
    zeroed.await.unwrap();
    assert_eq!(stage.with(|state| state.grants), 2);
    assert!(!is_held_after(&stage, &catalog, 5).await);
}

#[tokio::test(start_paused = true)]
async fn an_export_leaves_alone_what_another_user_of_its_proxy_has_attached() {
    let stage = Stage::set().await;
    let (catalog, _device) = exported(&stage).await;
    stage.proxy.attached()[0].lose("its lease has ended");
    let others = stage.proxy.attach("demo").await.unwrap();
    assert!(is_held_after(&stage, &catalog, 5).await);
    assert!(!others.is_lost());
}
