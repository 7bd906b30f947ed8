//! A clustered disk that one node holds exclusively, shares, and takes back: on whole nodes.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hedgerow_ports::{BlockDevice, BlockError, BlockSession, Compared, OperationTag};
use hedgerow_protocol::AttachMode::{self, Exclusive, Shared};
use hedgerow_protocol::{LOG_INDEX, RootCommand};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use super::encryption::Service;
use super::holders::{MIB, disk_of, new_disk, open, record_of};

const DISK: &str = "shared";
const TAG: OperationTag = OperationTag(1);
const SECOND: Duration = Duration::from_secs(1);

type Device = Arc<dyn BlockDevice>;

async fn cluster_with_disk(is_clustered: bool) -> (Cluster, [Machine; 3]) {
    let mut cluster = Cluster::empty();
    (cluster.write_log_bytes, cluster.has_portals) = (Some(1 << 20), true);
    let (cluster, machines) = cluster.with_three().await;
    let mut new = new_disk(DISK, 1);
    new.policy.clustered = is_clustered;
    disk_of(&machines[0], RootCommand::CreateDiskWithOptions(new)).await;
    (cluster, machines)
}

/// A connection as NBD makes it.
async fn connect(at: &Machine) -> Device {
    open(&at.node.volumes().unwrap(), DISK).await
}

/// A session as iSCSI makes it.
async fn log_in(at: &Machine) -> (Device, BlockSession) {
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    catalog.refresh(Some(DISK)).await.unwrap();
    let listed = catalog.find(DISK).unwrap();
    let session = catalog.admit(DISK, listed.identity, "iqn.host").unwrap();
    (listed.device, session)
}

async fn make_clustered(at: &Machine) {
    let (admin, change) = (at.admin(), from_value(json!({})).unwrap());
    let seen = admin.show_disk(DISK).await.unwrap();
    let changed = admin.change_disk_and_clustering(&seen, change, Some(true));
    changed.await.unwrap();
}

fn mode(at: &Machine) -> Option<AttachMode> {
    let attached = at.node.proxy().unwrap().attached();
    attached.first().map(hedgerow_proxy::VirtualDisk::mode)
}

fn has_log_blobs(at: &Machine) -> bool {
    let stores = at.node.stores();
    let mut containers = stores.iter().flat_map(hedgerow_disk::Store::containers);
    containers.any(|container| container.index == LOG_INDEX)
}

fn block(number: u32) -> Bytes {
    number.to_le_bytes().repeat(1024).into()
}

async fn number_at(device: &Device, offset: u64) -> u32 {
    let read = device.read(offset, 4096).await.unwrap();
    u32::from_le_bytes(*read.first_chunk().unwrap())
}

/// Writes 1 to 10 into the first block. The last of them are only in the log.
async fn keep_busy(cluster: &Cluster, at: &Machine, device: &Device) {
    for number in 1..=10 {
        device.write(0, block(number), TAG).await.unwrap();
        cluster.env.sleep(Duration::from_millis(10)).await;
    }
    assert!(has_log_blobs(at));
}

/// Runs `other` while four clients write and read back through `device` without a pause.
async fn while_writing<T>(device: &Device, other: impl Future<Output = T>) -> T {
    let is_over = Cell::new(false);
    let write = async |client: u64| {
        let (offset, mut number) = (MIB + client * 4096, 0);
        while !is_over.get() {
            assert!(number == 0 || number_at(device, offset).await == number);
            number += 1;
            (device
                .write(offset, block(number), OperationTag(10 + client))
                .await)
                .unwrap();
            assert_eq!(number_at(device, offset).await, number);
            // Unlike a sleep, this lets time pass while the cluster has work to do.
            tokio::time::advance(Duration::from_millis(2)).await;
        }
    };
    let ending = async {
        let result = other.await;
        is_over.set(true);
        result
    };
    join(ending, join_all((0..4).map(write))).await.0
}

#[tokio::test(start_paused = true)]
async fn a_connection_writes_through_both_changes_and_the_joiner_reads_what_was_logged() {
    let (cluster, [one, two, _three]) = cluster_with_disk(true).await;
    let first = connect(&one).await;
    keep_busy(&cluster, &one, &first).await;
    assert_eq!(mode(&one), Some(Exclusive));

    let asked = cluster.env.now();
    let second = while_writing(&first, connect(&two)).await;
    assert!(cluster.env.now().since(asked) < 2 * SECOND);
    assert_eq!([mode(&one), mode(&two)], [Some(Shared); 2]);
    assert_eq!(number_at(&second, 0).await, 10);
    second.write(0, block(11), TAG).await.unwrap();
    assert_eq!(number_at(&first, 0).await, 11);
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(mode(&two), Some(Shared), "an idle NBD connection keeps it");
    second.write(2 * MIB, block(12), TAG).await.unwrap();

    drop(second);
    cluster.env.sleep(30 * SECOND).await;
    assert_eq!([mode(&one), mode(&two)], [Some(Shared), None]);
    let taken_back = async {
        while mode(&one) != Some(Exclusive) {
            cluster.env.sleep(SECOND / 10).await;
        }
    };
    let in_time = while_writing(&first, cluster.env.timeout(5 * SECOND, taken_back));
    in_time.await.unwrap();
    assert_eq!(number_at(&first, 0).await, 11);
    assert_eq!(number_at(&first, 2 * MIB).await, 12);
    assert!(first.allocation(2 * MIB, MIB).await.unwrap()[0].allocated);
}

#[tokio::test(start_paused = true)]
async fn the_others_replay_the_log_of_a_dead_sole_holder_and_share_the_disk() {
    let (cluster, [one, two, three]) = cluster_with_disk(true).await;
    keep_busy(&cluster, &one, &connect(&one).await).await;
    cluster.kill(1, one);
    let read = async |at| {
        let device = connect(at).await;
        (number_at(&device, 0).await, device)
    };
    let ((second, _open), (third, _also_open)) = join(read(&two), read(&three)).await;
    assert_eq!([second, third], [10; 2]);
    assert_eq!([mode(&two), mode(&three)], [Some(Shared); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_sole_holder_that_has_lost_its_attachment_but_not_its_lease_lets_go() {
    let (cluster, [one, two, _three]) = cluster_with_disk(true).await;
    let first = connect(&one).await;
    keep_busy(&cluster, &one, &first).await;
    one.node.proxy().unwrap().attached()[0].lose("a test says so");
    assert_eq!(number_at(&connect(&two).await, 0).await, 10);
}

#[tokio::test(start_paused = true)]
async fn multipath_hosts_are_steered_to_the_oldest_holder_and_idle_paths_let_go() {
    let (cluster, machines) = cluster_with_disk(true).await;
    let paths = join_all(machines.iter().map(log_in)).await;
    let optimized = || Vec::from_iter(paths.iter().map(|(device, _)| device.optimized_port()));
    assert_eq!(optimized(), [None; 3]);
    assert_eq!(record_of(&machines[0], DISK).await.attachments, []);
    // A host reads through each path when it finds it.
    for at in [1, 0, 2] {
        number_at(&paths[at].0, 0).await;
    }
    let snapshot = from_value(json!({"name": "s"})).unwrap();
    let admin = machines[0].admin();
    admin.create_snapshot(DISK, snapshot, None).await.unwrap();
    cluster.env.sleep(2 * SECOND).await;
    let (used, _) = &paths[1];
    assert_eq!(optimized(), [Some(used.paths().unwrap().own.id); 3]);
    for number in 0..13 {
        used.write(0, block(number), TAG).await.unwrap();
        cluster.env.sleep(5 * SECOND).await;
    }
    assert_eq!(machines.each_ref().map(mode), [None, Some(Exclusive), None]);
    assert_eq!(
        number_at(&paths[2].0, 0).await,
        12,
        "other paths still serve"
    );
}

#[tokio::test(start_paused = true)]
async fn a_counter_stays_exact_while_its_disk_is_shared() {
    let (cluster, [one, two, _three]) = cluster_with_disk(true).await;
    let (first, added) = (connect(&one).await, Cell::new(0));
    let add = async |device: &Device, tag| {
        let seen = number_at(device, 0).await;
        let swap = device.compare_and_write(0, block(seen), block(seen + 1), OperationTag(tag));
        let is_written = swap.await.unwrap() == Compared::Written;
        added.set(added.get() + u32::from(is_written));
        tokio::time::advance(Duration::from_millis(2)).await;
    };
    let is_over = Cell::new(false);
    let staying = join_all((1..4).map(async |tag| {
        while !is_over.get() {
            add(&first, tag).await;
        }
    }));
    let joining = async {
        let second = connect(&two).await;
        for _ in 0..20 {
            add(&second, 1).await;
        }
        is_over.set(true);
    };
    join(staying, joining).await;
    cluster.env.sleep(SECOND).await;
    assert_eq!(number_at(&first, 0).await, added.get());
}

#[tokio::test(start_paused = true)]
async fn connections_to_a_disk_that_becomes_clustered_go_on() {
    let (cluster, [one, two, _three]) = cluster_with_disk(false).await;
    let (writer, reader) = (connect(&one).await, connect(&one).await);
    keep_busy(&cluster, &one, &writer).await;
    make_clustered(&one).await;
    // Each block is written once, so one that the change leaves in the log stays wrong.
    let (is_over, written) = (Cell::new(false), Cell::new(0));
    let place = |number: u32| 2 * MIB + u64::from(number) * 8192;
    let fill = async {
        while !is_over.get() && place(written.get() + 1) < 4 * MIB {
            let number = written.get() + 1;
            (writer.write(place(number), block(number), TAG).await).unwrap();
            written.set(number);
            tokio::time::advance(Duration::from_millis(10)).await;
        }
    };
    let joining = async {
        let second = while_writing(&writer, connect(&two)).await;
        is_over.set(true);
        second
    };
    let (second, ()) = join(joining, fill).await;
    assert_eq!(number_at(&second, 0).await, 10);
    for number in (1..=written.get()).rev() {
        assert_eq!(number_at(&second, place(number)).await, number);
    }
    reader.write(0, block(11), TAG).await.unwrap();
    assert_eq!(number_at(&second, 0).await, 11);
}

#[tokio::test(start_paused = true)]
async fn a_path_that_has_let_go_of_an_encrypted_disk_returns_without_the_key_service() {
    let (mut cluster, service) = (Cluster::empty(), Arc::new(Service::default()));
    cluster.key_service = Some(service.clone());
    cluster.has_portals = true;
    let (cluster, [one, two, _three]) = cluster.with_three().await;
    let spec =
        json!({"name": DISK, "size_bytes": MIB, "clustered": true, "encryption": "aes-256-gcm"});
    (one.admin()
        .provision_disk(from_value(spec).unwrap(), None)
        .await)
        .unwrap();
    let (first, (second, _session)) = (connect(&one).await, log_in(&two).await);
    first.write(0, block(1), TAG).await.unwrap();
    assert_eq!(number_at(&second, 0).await, 1);
    cluster.env.sleep(3 * A_WHILE).await;
    assert_eq!(mode(&two), None);
    service.set_faults(true, false);
    assert_eq!(number_at(&second, 0).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_migration_whose_destination_connected_before_the_disk_became_clustered_goes_on() {
    let (cluster, [one, two, three]) = cluster_with_disk(false).await;
    let source = connect(&one).await;
    keep_busy(&cluster, &one, &source).await;
    let (destination, outdated) = (connect(&two).await, connect(&three).await);
    make_clustered(&one).await;
    cluster.env.sleep(2 * SECOND).await;
    destination.write(0, block(11), TAG).await.unwrap();
    assert_eq!(number_at(&source, 0).await, 11);
    let late = outdated.write(0, block(12), TAG).await;
    assert_eq!(
        late,
        Err(BlockError::OutcomeUnknown),
        "a third node has written"
    );
}
