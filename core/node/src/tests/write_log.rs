//! The write log against real shards and stores: takeovers, snapshots and full pools.

use std::time::Duration;

use hedgerow_ports::OperationTag;
use hedgerow_protocol::{DiskRecord, LOG_INDEX, NewDisk, RootCommand};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::cluster::{A_WHILE, Cluster, Machine};
use super::holders::{MIB, clone_of, disk_of, new_disk, snapshot};

const TAG: OperationTag = OperationTag(1);

async fn cluster_with_disk() -> (Cluster, [Machine; 3], DiskRecord) {
    let mut cluster = Cluster::empty();
    cluster.write_log_bytes = Some(1 << 20);
    let (cluster, machines) = cluster.with_three().await;
    let new = new_disk("busy", 1);
    let record = disk_of(&machines[0], RootCommand::CreateDiskWithOptions(new)).await;
    (cluster, machines, record)
}

/// Waits for a former holder's lease to end.
async fn attach(at: &Machine, name: &str) -> VirtualDisk {
    loop {
        match at.node.proxy().unwrap().attach(name).await {
            Ok(disk) => return disk,
            Err(_) => at.node.env().sleep(Duration::from_millis(20)).await,
        }
    }
}

fn has_log_blobs(at: &Machine) -> bool {
    let stores = at.node.stores();
    let mut containers = stores.iter().flat_map(hedgerow_disk::Store::containers);
    containers.any(|container| container.index == LOG_INDEX)
}

/// Fills the first block of three containers with 1, 2, ... 10. The last of those are only in the log.
async fn keep_busy(at: &Machine, disk: &VirtualDisk) {
    for byte in 1..=10 {
        for index in 0..3 {
            let data = vec![byte; 4096].into();
            disk.write(index * MIB, data, TAG).await.unwrap();
        }
        at.node.env().sleep(Duration::from_millis(10)).await;
    }
    assert!(has_log_blobs(at));
}

/// The first byte of each of those blocks. Each read also covers a block that is not in the log.
async fn contents(disk: &VirtualDisk) -> Vec<u8> {
    let mut bytes = Vec::new();
    for index in 0..3 {
        let read = disk.read(index * MIB, 8192).await.unwrap();
        assert_eq!(read[4096..], [0; 4096]);
        bytes.push(read[0]);
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn a_successor_replays_the_log_before_it_reads_and_undoes_no_bypass() {
    let (cluster, [one, two, _three], _) = cluster_with_disk().await;
    let disk = attach(&one, "busy").await;
    keep_busy(&one, &disk).await;
    disk.zero(MIB, 4096, TAG).await.unwrap();
    assert_eq!(contents(&disk).await, [10, 0, 10]);
    cluster.kill(1, one);
    assert_eq!(contents(&attach(&two, "busy").await).await, [10, 0, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_write_of_several_units_is_logged_and_replayed() {
    let (cluster, [one, two, _three], _) = cluster_with_disk().await;
    let disk = attach(&one, "busy").await;
    keep_busy(&one, &disk).await;
    let data = bytes::Bytes::from_iter((0..=250).cycle().take(140 << 10));
    let held = || one.node.stores()[0].blobs(None, 1000);
    let before = held();
    disk.write(8192, data.clone(), TAG).await.unwrap();
    let is_logged = |name: &hedgerow_env::BlobName| name.container.index == LOG_INDEX;
    assert!(held().iter().all(|it| before.contains(it) || is_logged(it)));
    cluster.kill(1, one);
    let disk = attach(&two, "busy").await;
    assert_eq!(disk.read(8192, 140 << 10).await.unwrap(), data);
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_dead_holder_is_replayed_and_freed_without_a_client() {
    let (cluster, [one, two, three], _) = cluster_with_disk().await;
    keep_busy(&one, &attach(&one, "busy").await).await;
    cluster.kill(1, one);
    cluster.env.sleep(A_WHILE).await;
    assert!(!has_log_blobs(&two) && !has_log_blobs(&three));
    assert_eq!(contents(&attach(&two, "busy").await).await, [10; 3]);
}

/// An open log in the trash would be neither healed nor moved off a draining node.
#[tokio::test(start_paused = true)]
async fn the_log_of_a_disk_in_the_trash_is_replayed() {
    let plain = hedgerow_admin::DeleteOptions::default();
    for (is_holder_dead, options) in [(false, super::FORCE), (true, super::FORCE), (true, plain)] {
        let (cluster, [one, two, three], _) = cluster_with_disk().await;
        let admin = two.admin();
        let seen = admin.show_disk("busy").await.unwrap().disk;
        let disk = attach(&one, "busy").await;
        keep_busy(&one, &disk).await;
        if is_holder_dead {
            disk.lose("the test kills it");
            cluster.kill(1, one);
        }
        let deleted = admin.delete_disk_with(&seen, options).await.unwrap();
        cluster.env.sleep(A_WHILE).await;
        assert!(!has_log_blobs(&two) && !has_log_blobs(&three));
        admin.undelete(&deleted.trash.unwrap(), None).await.unwrap();
        assert_eq!(contents(&attach(&two, "busy").await).await, [10; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_opened_just_after_a_forced_deletion_is_replayed() {
    let (cluster, [one, two, three], _) = cluster_with_disk().await;
    let admin = two.admin();
    let seen = admin.show_disk("busy").await.unwrap().disk;
    let disk = attach(&one, "busy").await;
    disk.write(0, vec![1; 4096].into(), TAG).await.unwrap();
    admin.delete_disk_with(&seen, super::FORCE).await.unwrap();
    for fill in 2..=10 {
        disk.write(0, vec![fill; 4096].into(), TAG).await.ok();
    }
    cluster.env.sleep(A_WHILE).await;
    assert!(![one, two, three].iter().any(has_log_blobs));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_the_logged_writes_and_the_log_opens_again() {
    let (cluster, [one, two, _three], record) = cluster_with_disk().await;
    let disk = attach(&one, "busy").await;
    keep_busy(&one, &disk).await;
    clone_of(&one, snapshot(&one, &record, 1).await, "clone").await;
    assert_eq!(contents(&attach(&two, "clone").await).await, [10; 3]);
    cluster.env.sleep(Duration::from_secs(5)).await;
    assert!(!has_log_blobs(&one));
    keep_busy(&one, &disk).await;
}

#[tokio::test(start_paused = true)]
async fn block_status_shows_a_block_that_is_only_in_the_log() {
    let (_cluster, [one, _two, _three], _) = cluster_with_disk().await;
    let disk = attach(&one, "busy").await;
    keep_busy(&one, &disk).await;
    disk.write(8192, vec![1; 4096].into(), TAG).await.unwrap();
    let runs = disk.allocation(8192, 4096).await.unwrap();
    assert!(runs.iter().all(|run| run.allocated), "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_log_is_replayed_into_pools_that_refuse_clients() {
    let (cluster, [one, two, _three], _) = cluster_with_disk().await;
    let other = NewDisk {
        size_bytes: 1024 * MIB,
        ..new_disk("other", 2)
    };
    disk_of(&one, RootCommand::CreateDiskWithOptions(other)).await;
    let (disk, other) = (attach(&one, "busy").await, attach(&two, "other").await);
    keep_busy(&one, &disk).await;
    // The holder is gone at once, and its lease keeps the log from being replayed yet.
    disk.lose("the test kills it");
    let mut offset = 0;
    for bytes in [128 << 10, 4096] {
        let data = bytes::Bytes::from(vec![7; bytes]);
        let error = loop {
            offset += data.len() as u64;
            if let Err(error) = other.write(offset, data.clone(), TAG).await {
                break error;
            }
        };
        assert_eq!(error, IoError::NoRoom { in_part: false });
    }
    assert!(has_log_blobs(&two));
    let reading = async { contents(&attach(&one, "busy").await).await };
    assert_eq!(
        cluster.env.timeout(A_WHILE, reading).await.unwrap(),
        [10; 3]
    );
}
