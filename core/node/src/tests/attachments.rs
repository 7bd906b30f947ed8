//! How a volume takes, loses and releases the attachment of its disk.

use std::sync::Arc;

use futures_util::FutureExt as _;
use hedgerow_env::Generation;
use hedgerow_ports::{
    AllocationExtent, BlockCatalog as _, BlockDevice, BlockError, OpenError, OperationTag,
};
use hedgerow_protocol::{DiskRecord, DiskState};
use hedgerow_proxy::Volumes;

use super::record;
use super::stage::{Stage, State, demo};

/// A session at a gateway of its own.
async fn open(volumes: &Volumes) -> Arc<dyn BlockDevice> {
    let session = volumes.catalog(|_| true).open("demo", "client").await;
    session.unwrap().device
}

/// A session whose first read has attached the disk.
async fn attached(stage: &Stage) -> (Volumes, Arc<dyn BlockDevice>) {
    stage.list(&[demo()]);
    let volumes = stage.volumes();
    let device = open(&volumes).await;
    device.read(0, 4096).await.unwrap();
    (volumes, device)
}

/// Whether anybody has the disk after so many seconds.
async fn is_held_after(stage: &Stage, seconds: u64) -> bool {
    for _ in 0..seconds {
        stage.second().await;
    }
    stage.with(|state| state.holder.is_some())
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_released_only_when_no_gateway_has_a_session() {
    let stage = Stage::set().await;
    let (volumes, first) = attached(&stage).await;
    let second = open(&volumes).await;
    drop(first);
    assert!(is_held_after(&stage, 5).await);
    second.read(0, 4096).await.unwrap();
    assert_eq!(stage.with(|state| state.grants), 1);
    drop(second);
    assert!(!is_held_after(&stage, 5).await);
}

#[tokio::test(start_paused = true)]
async fn a_session_cancels_only_its_own_write_of_a_tag() {
    let stage = Stage::set().await;
    let (volumes, first) = attached(&stage).await;
    let second = open(&volumes).await;
    let tag = OperationTag(1);
    let cancelled = first.write_zeroes(0, 4096, true, tag);
    let kept = second.write_zeroes(4096, 4096, true, tag);
    first.cancel(tag).await;
    assert_eq!(cancelled.await, Err(BlockError::Cancelled));
    assert_eq!(kept.await, Ok(()));
    assert_eq!(stage.with(|state| state.commits), 1);
}

#[tokio::test(start_paused = true)]
async fn a_read_whose_attachment_is_lost_is_done_again_under_the_next() {
    let stage = Stage::set().await;
    let (_volumes, device) = attached(&stage).await;
    stage.with(State::raise_floor);
    assert_eq!(device.read(1 << 20, 4096).await.unwrap(), vec![0; 4096]);
    assert_eq!(stage.with(|state| state.grants), 2);
}

#[tokio::test(start_paused = true)]
async fn allocation_does_bounded_work_and_notices_a_lost_attachment() {
    let stage = Stage::set().await;
    let (_volumes, device) = attached(&stage).await;
    stage.with(State::raise_floor);
    let hole = AllocationExtent {
        length_bytes: 256 << 20,
        allocated: false,
    };
    assert_eq!(device.allocation(0, 1 << 30).await.unwrap(), [hole]);
    assert_eq!(stage.with(|state| state.grants), 2);
    let beyond = device.allocation(1 << 30, 4096).await;
    assert_eq!(beyond, Err(BlockError::OutOfRange));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_timed_out_on_fencing_is_tried_again() {
    let stage = Stage::set().await;
    stage.with(|state| state.hides_containers = true);
    drop(attached(&stage).await);
    // A detach waits for 10 s.
    assert!(is_held_after(&stage, 15).await);
    stage.with(|state| state.hides_containers = false);
    assert!(!is_held_after(&stage, 5).await);
}

/// No command follows by which the volume would learn of the new attachment.
#[tokio::test(start_paused = true)]
async fn a_disk_that_a_change_has_attached_anew_is_released() {
    let stage = Stage::set().await;
    let (_volumes, device) = attached(&stage).await;
    stage.with(State::raise_floor);
    let zeroed = device.write_zeroes(0, 4096, true, OperationTag(1));
    zeroed.await.unwrap();
    assert_eq!(stage.with(|state| state.grants), 2);
    drop(device);
    assert!(!is_held_after(&stage, 5).await);
}

#[tokio::test(start_paused = true)]
async fn a_volume_leaves_alone_what_another_user_of_its_proxy_has_attached() {
    let stage = Stage::set().await;
    drop(attached(&stage).await);
    stage.proxy.attached()[0].lose("its lease has ended");
    let others = stage.proxy.attach("demo").await.unwrap();
    assert!(is_held_after(&stage, 5).await);
    assert!(!others.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_read_only_disk_is_read_and_refuses_every_change() {
    let stage = Stage::set().await;
    stage.with(|state| state.is_read_only = true);
    let (_volumes, device) = attached(&stage).await;
    assert!(device.geometry().read_only);
    let tag = OperationTag(1);
    for change in [
        device.write(0, vec![7; 4096].into(), tag),
        device.write_partial(1, vec![7].into(), tag),
        device.write_zeroes(0, 4096, true, tag),
    ] {
        assert_eq!(change.await, Err(BlockError::ReadOnly));
    }
    assert_eq!(stage.with(|state| state.commits), 0);
}

/// A list that was requested before a shrink must not bring the former size back.
#[tokio::test(start_paused = true)]
async fn a_list_from_before_a_newer_generation_changes_nothing() {
    let stage = Stage::set().await;
    let volumes = stage.volumes();
    for (generation, size_bytes, shown) in [(2, 1, 1), (1, 2, 1), (2, 3, 3)] {
        stage.list(&[DiskRecord {
            generation: Generation(generation),
            size_bytes: size_bytes << 30,
            ..demo()
        }]);
        let geometry = open(&volumes).await.geometry();
        let size = geometry.block_count * u64::from(geometry.block_size_bytes);
        assert_eq!(size, shown << 30);
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_with_its_disk_and_never_reaches_a_successor() {
    let deleting = DiskRecord {
        state: DiskState::Deleting,
        ..demo()
    };
    for next in [deleting, record(2, "demo")] {
        let stage = Stage::set().await;
        stage.list(&[demo()]);
        let catalog = stage.volumes().catalog(|_| true);
        let mut session = catalog.open("demo", "client").await.unwrap();
        assert_eq!((&mut session.withdrawn).now_or_never(), None);
        stage.list(&[next, record(3, "other")]);
        session.withdrawn.await;
        assert_eq!(session.device.read(0, 4096).await, Err(BlockError::Gone));
        assert_eq!(stage.with(|state| state.grants), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn each_gateway_sees_only_what_it_exports() {
    let stage = Stage::set().await;
    stage.list(&[demo(), record(2, "other")]);
    let volumes = stage.volumes();
    let catalog = volumes.catalog(|name| name == "other");
    let listed = catalog.list().await.unwrap();
    assert_eq!(
        listed.iter().map(|d| &d.name).collect::<Vec<_>>(),
        ["other"]
    );
    let hidden = catalog.open("demo", "client").await;
    assert_eq!(hidden.unwrap_err(), OpenError::NotFound);
    open(&volumes).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_opens_shares_a_few_lists() {
    let stage = Stage::set().await;
    stage.list(&[]);
    let catalog = stage.volumes().catalog(|_| true);
    let opens = (0..500).map(|number| catalog.open(&format!("disk-{number}"), "client"));
    for opened in futures_util::future::join_all(opens).await {
        assert_eq!(opened.unwrap_err(), OpenError::NotFound);
    }
    assert!(stage.with(|state| state.lists) <= 2);
}
