//! What snapshots hold: differences, space, reverts and large transfers.

use std::time::Duration;

use hedgerow_admin::{AdminClient, ErrorCode, Snapshot, TaskKind, TaskState};
use serde_json::json;

use super::{BLOCK, BORDER, Host, blocks, code, create, form, read, snapshot, volumes, write};
use crate::tests::cluster::{A_WHILE, Cluster};

/// The first block, the blocks and whether they are a hole, from pages of `limit` ranges.
async fn diff(
    client: &AdminClient,
    (base, snapshot): (Option<&Snapshot>, &Snapshot),
    limit: u32,
) -> Vec<(u64, u64, bool)> {
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(offset) = next {
        let page = client.page_changes(snapshot, base, offset, limit);
        let page = page.await.unwrap();
        assert!(page.ranges.len() <= limit as usize);
        let ranges = page.ranges.iter();
        found.extend(ranges.map(|one| (one.offset / BLOCK, one.length / BLOCK, one.zero)));
        next = page.next_offset;
    }
    found
}

/// In blocks: the disk's mapped, exclusive and snapshot space, and each snapshot's own.
async fn space(client: &AdminClient, disk: &str) -> ([u64; 3], Vec<u64>) {
    let space = client.disk_space(disk).await.unwrap();
    let listed = client.list_snapshots(disk, true).await.unwrap();
    let used = client.show_disk(disk).await.unwrap().used_bytes;
    assert_eq!(used, Some(space.mapped_bytes));
    let disk = [
        space.mapped_bytes,
        space.exclusive_bytes,
        space.snapshot_bytes,
    ];
    let snapshots = listed
        .iter()
        .map(|one| one.exclusive_bytes.unwrap() / BLOCK);
    (disk.map(|bytes| bytes / BLOCK), snapshots.collect())
}

#[tokio::test(start_paused = true)]
async fn differences_and_space_are_exact_across_containers_sizes_and_a_split() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let disk = create(&admin, "a").await;
    let host = Host::open(&volumes(&n2), "a").await;
    host.write(0, &[1; 4]).await;
    host.write(2 * BORDER, &[1]).await;
    assert_eq!(space(&admin, "a").await, ([5, 5, 0], vec![]));
    let old = snapshot(&admin, "a", "old").await;
    host.write(1, &[2]).await;
    host.discard(2, 1).await;
    host.write(BORDER - 1, &[2; 2]).await;
    let seen = admin.find_disk("a").await.unwrap();
    admin.resize_disk(&seen, 2 * disk.size_bytes).await.unwrap();
    write(&admin, &disk, 5 * BORDER, &[2]).await;
    let new = snapshot(&admin, "a", "new").await;
    host.write(0, &[3; 2]).await;

    let changed = [(1, 1, false), (2, 1, true), (BORDER - 1, 2, false)];
    let forwards = [&changed[..], &[(5 * BORDER, 1, false)]].concat();
    let split = admin.start_split(1).await.unwrap();
    while admin.list_shards().await.unwrap().split.is_some() {
        assert_eq!(diff(&admin, (Some(&old), &new), 100).await, forwards);
        n1.node.env().sleep(Duration::from_millis(100)).await;
    }
    admin.wait_for_split(split, |_| {}).await.unwrap();
    assert_eq!(diff(&admin, (Some(&old), &new), 1).await, forwards);
    let backwards = [(1, 2, false), (BORDER - 1, 2, true)];
    assert_eq!(diff(&admin, (Some(&new), &old), 2).await, backwards);
    let all = [(0, 4, false), (2 * BORDER, 1, false)];
    assert_eq!(diff(&admin, (None, &old), 1).await, all);
    assert_eq!(diff(&admin, (Some(&old), &old), 1).await, []);

    create(&admin, "b").await;
    let other = snapshot(&admin, "b", "s").await;
    for (base, offset, limit) in [(Some(&other), 0, 1), (None, 1, 1), (None, 0, 0)] {
        let refused = admin.page_changes(&new, base, offset, limit).await;
        assert_eq!(code(refused), ErrorCode::Invalid);
    }

    // Both snapshots see the first version of block 0, so it is neither's own.
    assert_eq!(space(&admin, "a").await, ([7, 2, 4], vec![2, 1]));
    admin.delete_snapshot(&old, false).await.unwrap();
    assert_eq!(space(&admin, "a").await, ([7, 2, 2], vec![2]));
    assert_eq!(read(&admin, &new, 0, 4).await, [1, 2, 0, 1]);
    let gone = admin.page_changes(&new, Some(&old), 0, 1).await;
    assert_eq!(code(gone), ErrorCode::NotFound);
    let gone = admin.read_snapshot(&old, 0, 512).await;
    assert_eq!(code(gone), ErrorCode::NotFound);

    admin.set_hold(&new, "audit", true).await.unwrap();
    admin.delete_snapshot(&new, false).await.unwrap_err();
    admin.delete_snapshot(&new, true).await.unwrap();
    assert_eq!(space(&admin, "a").await, ([7, 7, 0], vec![]));
    n1.node.env().sleep(A_WHILE).await;
    assert_eq!(space(&admin, "a").await, ([7, 7, 0], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_revert_keeps_later_snapshots_and_waits_for_a_release_but_not_for_a_host() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, volumes) = (n1.admin(), volumes(&n2));
    let disk = create(&admin, "a").await;
    write(&admin, &disk, 0, &[1, 1]).await;
    let old = snapshot(&admin, "a", "old").await;
    let host = Host::open(&volumes, "a").await;
    host.write(1, &[2, 2]).await;
    let new = snapshot(&admin, "a", "new").await;
    let attached = admin.find_disk("a").await.unwrap();
    let refused = admin.revert_disk(&attached, &old, None).await;
    assert_eq!(code(refused), ErrorCode::InUse);

    drop(host);
    for _ in 0..2 {
        let reverted = admin.revert_disk(&attached, &old, Some(7)).await.unwrap();
        assert!(!reverted.reverting);
        assert_eq!(reverted.used_bytes, Some(2 * BLOCK));
    }
    let tasks = admin.tasks().await.unwrap();
    let tasks: Vec<_> = tasks.iter().map(|task| (task.kind, task.state)).collect();
    assert_eq!(tasks, [(TaskKind::Revert, TaskState::Succeeded)]);
    let stale = admin.revert_disk(&attached, &new, None).await;
    assert_eq!(code(stale), ErrorCode::Changed);
    let after = snapshot(&admin, "a", "after").await;
    assert_eq!(read(&admin, &after, 0, 3).await, [1, 1, 0]);
    assert_eq!(read(&admin, &new, 0, 3).await, [1, 2, 2]);

    // An import leaves the disk attached for a moment.
    write(&admin, &disk, 0, &[3]).await;
    let seen = admin.find_disk("a").await.unwrap();
    admin.revert_disk(&seen, &new, None).await.unwrap();
    assert_eq!(Host::open(&volumes, "a").await.read(0, 3).await, [1, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_largest_transfer_passes_through_the_endpoint_and_another_nodes_proxy() {
    let (cluster, [_n1, n2, _n3]) = Cluster::of_three().await;
    let admin = AdminClient::new(cluster.env.clone(), vec!["n1:1".into()]).unwrap();
    // Compressed, since the journals of these nodes are too small for the largest blob.
    let spec = json!({"name": "a", "size_bytes": 8 << 20, "compression": true});
    let disk = admin.provision_disk(form(spec), None).await.unwrap().disk;
    let host = Host::open(&volumes(&n2), "a").await;
    host.write(0, &[9]).await;
    let fills: Vec<u8> = (0..=255).cycle().take(1024).collect();
    write(&admin, &disk, 1, &fills).await;
    assert_eq!(host.read(0, 3).await, [9, 0, 1]);
    let taken = snapshot(&admin, "a", "s").await;
    assert!(read(&admin, &taken, 1, 1024).await == fills);

    for (offset, count) in [(1, 1), (8 << 20, 1), (u64::MAX - 4095, 1), (0, 1025)] {
        let written = admin.write_disk(&disk, offset, blocks(&vec![1; count]));
        assert_eq!(code(written.await), ErrorCode::Invalid, "{offset}");
        let read = admin.read_snapshot(&taken, offset, u32::try_from(count).unwrap() * 4096);
        assert_eq!(code(read.await), ErrorCode::Invalid, "{offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revert_bars_the_host_of_a_node_that_does_not_answer_and_ends_its_session() {
    use hedgerow_ports::{BlockCatalog as _, OpenError, OperationTag};

    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let disk = create(&admin, "a").await;
    write(&admin, &disk, 0, &[1]).await;
    let taken = snapshot(&admin, "a", "s").await;
    // The node does not know of these volumes, so only the root can tell of their sessions.
    let (cut_off, other) = (volumes(&n2), volumes(&n3));
    let (cut_off, other) = (cut_off.catalog(|_| true), other.catalog(|_| true));
    let quiet = cut_off.open("a", "quiet").await.unwrap();
    let leaving = other.open("a", "leaving").await.unwrap();
    cluster.env.sleep(std::time::Duration::from_secs(2)).await;
    drop(leaving);

    let reverted = admin.revert_to(&taken, None).await.unwrap();
    assert_eq!(reverted.refused_clients, ["quiet"]);
    let late = quiet.device.write(0, super::blocks(&[2]), OperationTag(1));
    assert!(late.await.is_err());
    quiet.withdrawn.await;
    drop(quiet.device);
    let refused = cut_off.open("a", "quiet").await.err();
    assert_eq!(refused, Some(OpenError::NotAdmitted));

    admin.admit_clients(&disk, None).await.unwrap();
    let host = Host(cut_off.open("a", "quiet").await.unwrap().device);
    host.write(1, &[3]).await;
    assert_eq!(host.read(0, 2).await, [1, 3]);
}
