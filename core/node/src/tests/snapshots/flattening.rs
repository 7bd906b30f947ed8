//! Flattening, and the compaction of what only snapshots and clones refer to.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_admin::FlatteningState;
use hedgerow_protocol::{ROOT_GROUP, ShardReply, ShardRequest};

use super::*;
use crate::tests::PURGE;
use crate::tests::cluster::{A_WHILE, Cluster};

const MIB: u64 = 1 << 20;
/// Blocks written at once: the stores of these nodes take no blob over 256 KiB.
const RUN: u32 = 48;
/// Containers of the parent that begin with such a run: 3 MiB in all.
const CONTAINERS: u64 = 16;
/// Sectors written one by one to the next container: more than one step can copy.
const SECTORS: u32 = 300;
const SECTORS_OFFSET: u64 = CONTAINERS * BORDER * BLOCK;
const PARENT_BYTES: u64 = CONTAINERS * RUN as u64 * BLOCK + SECTORS as u64 * 512;

/// Stored bytes of one copy of all live blobs.
async fn stored_bytes(machine: &Machine) -> u64 {
    let (groups, mut sum) = (machine.node.groups(), 0);
    for group in groups.directory().shards() {
        match groups.shard(group, ShardRequest::Statistics, A_WHILE).await {
            Ok(ShardReply::Statistics(statistics)) => sum += statistics.stored_bytes,
            other => panic!("{other:?}"),
        }
    }
    sum
}

/// Blocks filled with 1, 2 and so on, never with zero.
fn pattern(count: u64) -> Vec<u8> {
    (0..count)
        .zip((1..=u8::MAX).cycle())
        .map(|(_, fill)| fill)
        .collect()
}

/// A disk whose stored bytes are those that were written.
async fn uncompressed(client: &AdminClient, name: &str) -> Disk {
    let size_bytes = (CONTAINERS + 1) * BORDER * BLOCK;
    let spec =
        json!({"name": name, "size_bytes": size_bytes, "block_size": 512, "compression": false});
    client.provision_disk(form(spec), None).await.unwrap().disk
}

/// The runs of the parent, one after the other.
fn runs() -> Vec<u8> {
    pattern(CONTAINERS * u64::from(RUN))
}

fn sectors() -> Vec<u8> {
    let fills = pattern(SECTORS.into()).into_iter();
    fills.flat_map(|fill| [fill; 512]).collect()
}

async fn parent_and_child(client: &AdminClient) -> (Disk, Disk) {
    let parent = uncompressed(client, "parent").await;
    for (index, run) in (0..).zip(runs().chunks(RUN as usize)) {
        write(client, &parent, index * BORDER, run).await;
    }
    for (index, sector) in (0..).zip(sectors().chunks(512)) {
        let (offset, data) = (SECTORS_OFFSET + index * 512, Bytes::copy_from_slice(sector));
        client.write_disk(&parent, offset, data).await.unwrap();
    }
    let child = clone(client, "parent", json!({"name": "child"})).await;
    (parent, child.unwrap().disk)
}

impl Host {
    /// Checks that it has these runs, and the parent's sectors.
    async fn check(&self, runs: &[u8]) {
        for (index, run) in (0..).zip(runs.chunks(RUN as usize)) {
            assert_eq!(self.read(index * BORDER, RUN).await, run);
        }
        let read = self.0.read(SECTORS_OFFSET, SECTORS * 512).await;
        assert!(read.unwrap() == sectors());
    }
}

async fn inherited_bytes(client: &AdminClient) -> u64 {
    client.disk_space("child").await.unwrap().inherited_bytes
}

/// Returns when `child` is independent.
async fn flattened(cluster: &Cluster, client: &AdminClient) {
    for _ in 0..300 {
        let shown = client.show_disk("child").await;
        if shown.is_ok_and(|shown| shown.flattening != FlatteningState::Running) {
            return assert_eq!(inherited_bytes(client).await, 0);
        }
        cluster.env.sleep(Duration::from_millis(200)).await;
    }
    panic!("not flattened within a minute");
}

async fn limit(client: &AdminClient, bytes_per_second: u64) {
    let rate = Some(bytes_per_second);
    let changed = client.change_settings(|settings| settings.background_bytes_per_second = rate);
    changed.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_detached_clone_is_flattened_across_a_change_of_leader_and_outlives_its_parent() {
    let (cluster, machines) = Cluster::of_three().await;
    let leads = |machine: &&Machine| {
        let mut replicas = machine.node.replicas().into_iter();
        replicas.any(|one| one.group() == ROOT_GROUP && one.leadership().is_leader)
    };
    let leader = machines.iter().find(leads).unwrap();
    let other = machines.iter().find(|machine| !leads(machine)).unwrap();
    let client = other.admin();
    let (parent, child) = parent_and_child(&client).await;
    limit(&client, MIB).await;
    cluster.env.sleep(A_WHILE).await;

    client.flatten_disk(&child).await.unwrap();
    // It begins within 3 s, and each MiB is read and written: 2 s.
    cluster.env.sleep(Duration::from_secs(4)).await;
    let left = inherited_bytes(&client).await;
    assert!((MIB / 4..PARENT_BYTES).contains(&left), "{left} are left");
    leader.process.kill();
    flattened(&cluster, &client).await;

    assert_eq!(client.show_disk("child").await.unwrap().parent, None);
    client.delete_disk_with(&parent, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(stored_bytes(other).await, PARENT_BYTES);
    let volumes = volumes(other);
    let host = Host::open(&volumes, "child").await;
    host.check(&runs()).await;
}

#[tokio::test(start_paused = true)]
async fn an_attached_clone_is_flattened_under_writes_and_snapshots() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let client = n1.admin();
    let (parent, child) = parent_and_child(&client).await;
    limit(&client, MIB).await;
    let volumes = volumes(&n2);
    let host = Host::open(&volumes, "child").await;
    let (mut expected, mut taken) = (runs(), Vec::new());
    host.check(&expected).await;

    client.flatten_disk(&child).await.unwrap();
    let writes = async {
        for round in 0..60_u8 {
            let (index, within) = (u64::from(round) * 7 % CONTAINERS, u32::from(round) % RUN);
            let (block, fill) = (index * BORDER + u64::from(within), round % 3 * 100);
            expected[usize::try_from(index).unwrap() * RUN as usize + within as usize] = fill;
            match fill {
                0 => host.discard(block, 1).await,
                fill => host.write(block, &[fill]).await,
            }
            if round % 12 == 0 {
                let made = snapshot(&client, "child", &format!("s{round}")).await;
                taken.push((made, expected.clone()));
            }
            cluster.env.sleep(Duration::from_millis(150)).await;
        }
    };
    join(writes, flattened(&cluster, &client)).await;

    client.delete_disk_with(&parent, PURGE).await.unwrap();
    for (made, contents) in taken {
        cluster.env.sleep(Duration::from_secs(3)).await;
        for (index, run) in (0..).zip(contents.chunks(RUN as usize)) {
            assert_eq!(read(&client, &made, index * BORDER, RUN).await, run);
        }
        client.delete_snapshot(&made, false).await.unwrap();
    }
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(client.disk_family("child").await.unwrap().len(), 1);
    // The holder still has its first chain, and may have cached the parent's blobs.
    host.check(&expected).await;
    assert!(stored_bytes(&n1).await < 4 * MIB);
}

/// Leaves the snapshot `kept` as all that refers to two blocks of one run, and `whole`
/// as all that refers to the rest of it.
async fn mostly_dead_after_a_prune(client: &AdminClient, host: &Host) -> (Snapshot, Snapshot) {
    host.write(0, &pattern(RUN.into())).await;
    let whole = snapshot(client, "disk", "whole").await;
    host.discard(2, u64::from(RUN) - 2).await;
    let kept = snapshot(client, "disk", "kept").await;
    host.write(0, &[9, 9]).await;
    (whole, kept)
}

#[tokio::test(start_paused = true)]
async fn the_holder_compacts_what_a_prune_leaves_of_a_snapshots_blob() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let client = n1.admin();
    uncompressed(&client, "disk").await;
    let volumes = volumes(&n2);
    let host = Host::open(&volumes, "disk").await;
    let (whole, kept) = mostly_dead_after_a_prune(&client, &host).await;
    cluster.env.sleep(Duration::from_secs(15)).await;
    assert_eq!(stored_bytes(&n1).await, (u64::from(RUN) + 2) * BLOCK);

    client.delete_snapshot(&whole, false).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(stored_bytes(&n1).await, 4 * BLOCK);
    assert_eq!(read(&client, &kept, 0, 3).await, [1, 2, 0]);
    assert_eq!(host.read(0, 3).await, [9, 9, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_disk_is_compacted_down_to_what_its_clone_sees() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let client = n1.admin();
    let disk = uncompressed(&client, "disk").await;
    let volumes = volumes(&n2);
    let host = Host::open(&volumes, "disk").await;
    mostly_dead_after_a_prune(&client, &host).await;
    let spec = json!({"name": "child", "snapshot": "kept"});
    clone(&client, "disk", spec).await.unwrap();
    drop(host);
    cluster.env.sleep(Duration::from_secs(15)).await;
    let child = Host::open(&volumes, "child").await;
    assert_eq!(child.read(0, 3).await, [1, 2, 0]);

    client.delete_disk_with(&disk, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(stored_bytes(&n1).await, 2 * BLOCK);
    assert_eq!(child.read(0, 3).await, [1, 2, 0]);
}

#[tokio::test(start_paused = true)]
async fn dead_grains_are_freed_although_a_reverted_clone_refers_to_their_blob() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let client = n1.admin();
    let disk = uncompressed(&client, "disk").await;
    let volumes = volumes(&n2);
    mostly_dead_after_a_prune(&client, &Host::open(&volumes, "disk").await).await;
    let spec = json!({"name": "child", "snapshot": "kept"});
    let child = clone(&client, "disk", spec).await.unwrap().disk;
    let first = snapshot(&client, "child", "first").await;
    write(&client, &child, 0, &[7, 7]).await;
    cluster.env.sleep(Duration::from_secs(15)).await;
    client.revert_with(&first, None, false).await.unwrap();
    // One of the two blocks is left to the clone's map, the other to its history.
    let second = snapshot(&client, "child", "second").await;
    let host = Host::open(&volumes, "child").await;
    host.write(1, &[8]).await;
    assert_eq!(host.read(0, 3).await, [1, 8, 0]);

    client.delete_disk_with(&disk, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    // Two blocks for the parent's snapshot and the clone's rows, and the clone's own.
    assert_eq!(stored_bytes(&n1).await, 3 * BLOCK);
    assert_eq!(host.read(0, 3).await, [1, 8, 0]);
    assert_eq!(read(&client, &second, 0, 3).await, [1, 2, 0]);
}
