//! Reads that find no usable copy, and questions about what is allocated.

use hedgerow_ports::AllocationExtent;

use super::*;

#[tokio::test(start_paused = true)]
async fn data_is_damaged_only_when_every_member_has_answered() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.other.with(|state| {
        state.rotten.insert(StoreId(10));
        state.lacks.insert(StoreId(20));
    });
    let read = disk.read(0, 4096).await;
    assert!(matches!(read, Err(IoError::Damaged(_))), "{read:?}");
    // The same answers, too late to be heard: for all the reader knows the copies are intact.
    let delay = Duration::from_secs(2);
    stage.other.with(|state| state.store_delay = delay);
    let read = disk.read(0, 4096).await;
    assert!(matches!(read, Err(IoError::Unavailable(_))), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn damage_that_passes_is_not_reported() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    let both = [StoreId(10), StoreId(20)];
    stage.other.with(|state| state.rotten.extend(both));
    let repair = async {
        stage.seconds(2).await;
        stage.other.with(|state| state.rotten.clear());
    };
    futures_util::future::join(stage.read(&disk), repair).await;
}

/// Containers 0 and 7 exist.
#[tokio::test(start_paused = true)]
async fn allocation_follows_the_map_and_creates_no_containers() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    disk.settled().await.unwrap();
    let run = |length_bytes, allocated| AllocationExtent {
        length_bytes,
        allocated,
    };
    assert_eq!(disk.allocation(0, 4096).await.unwrap(), [run(4096, true)]);
    let between = disk.allocation(1 << 20, 6 << 20).await.unwrap();
    assert_eq!(between, [run(6 << 20, false)]);
    let fenced = stage.other.with(|state| state.fenced.clone());
    assert_eq!(fenced, BTreeSet::from([0, 7]));
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    assert_eq!(disk.allocation(0, 4096).await.unwrap(), [run(4096, false)]);
}
