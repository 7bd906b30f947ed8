//! Drives that die, hang or are swapped, the first included; and what health says meanwhile.

use std::time::Duration;

use hedgerow_admin::{AlertKind, Health, PoolState};
use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::{Disk as _, HaltReason, OpenMode};
use hedgerow_ports::OperationTag;
use hedgerow_protocol::PoolChange;

use super::cluster::{A_WHILE, Cluster, Machine};
use super::pools::{add, check, directories, written};
use crate::Takeover;

const SECOND: Duration = Duration::from_secs(1);

async fn with_takeover() -> (Cluster, [Machine; 3]) {
    let mut cluster = Cluster::empty();
    cluster.takeover = Takeover::IfLost;
    cluster.with_three().await
}

async fn health(machine: &Machine) -> Health {
    machine.admin().status().await.unwrap().health
}

async fn empty(disk: &FaultDisk, directory: &str) {
    for path in disk.paths(&format!("{directory}/")) {
        disk.remove(&path).await.unwrap();
    }
}

/// Mounts a copy of the drive in `directory` of `from` at the same place of `to`.
async fn plug(from: &FaultDisk, to: &FaultDisk, directory: &str) {
    empty(to, directory).await;
    for path in from.paths(&format!("{directory}/")) {
        let file = to.open(&path, OpenMode::Create).await.unwrap();
        file.write_at(0, vec![from.content(&path).into()])
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn each_drive_takes_over_from_the_other_and_a_former_first_pool_never_starts() {
    let (cluster, [n1, n2, _n3]) = with_takeover().await;
    let (admin, session, former) = (n1.admin(), written(&n1).await, n2.id());
    let kept = admin.pool("n2", "pool-1").await.unwrap().id;
    n2.disk.fail_syncs(Some("pool-0"));
    cluster.env.sleep(5 * SECOND).await;
    assert!(matches!(
        *n2.process.halted.lock().unwrap(),
        Some(HaltReason::DiskFailed(_))
    ));
    let n2 = cluster.start(2, cluster.kill(2, n2)).await;
    assert_ne!(n2.id(), former);
    assert!(admin.node(&former).await.unwrap().removed);
    assert_eq!(
        directories(&n1, "n2").await,
        ["pool-1/system-1", "pool-0", "pool-1"]
    );
    assert_eq!(admin.pool("n2", "pool-1").await.unwrap().id, kept);

    // The drive works again, and the data directory has lost its marker.
    let (successor, disk) = (n2.id(), cluster.kill(2, n2));
    disk.fail_syncs(None);
    disk.remove(crate::MARKER_FILE).await.unwrap();
    let n2 = cluster.start(2, disk).await;
    assert_eq!(n2.id(), successor);
    let refusal = admin.change_pool("n2", "pool-0", add(None)).await;
    assert!(refusal.unwrap_err().message.contains("no longer uses"));
    empty(&n2.disk, "pool-0").await;
    admin.change_pool("n2", "pool-0", add(None)).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(health(&n1).await, Health::Ok);

    let disk = cluster.kill(2, n2);
    disk.hold_syncs(Some("pool-1"));
    let _n2 = cluster.start(2, disk).await;
    assert_eq!(directories(&n1, "n2").await[0], "pool-0/system-2");
    admin
        .change_pool("n2", "pool-1", PoolChange::Remove)
        .await
        .unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(health(&n1).await, Health::Ok);
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn inherited_copies_take_reads_and_writes_while_another_node_is_down() {
    let (cluster, [n1, n2, n3]) = with_takeover().await;
    let (admin, session) = (n1.admin(), written(&n1).await);
    admin
        .change_pool("n2", "pool-0", PoolChange::Drain)
        .await
        .unwrap();
    admin
        .wait_until_pool_drained("n2", "pool-0", |_, _| {})
        .await
        .unwrap();
    let disk = cluster.kill(2, n2);
    disk.fail_syncs(Some("pool-0"));
    let _n2 = cluster.start(2, disk).await;
    admin
        .change_pool("n2", "pool-0", PoolChange::Remove)
        .await
        .unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(health(&n1).await, Health::Ok);

    cluster.kill(3, n3);
    check(&session).await;
    let write = session
        .device
        .write(0, vec![7; 4096].into(), OperationTag(99));
    let written = cluster.env.timeout(A_WHILE, write).await;
    assert!(matches!(written, Ok(Ok(()))), "{written:?}");
}

#[tokio::test(start_paused = true)]
async fn a_nested_first_pool_is_found_at_another_mount_point_and_not_created_anew() {
    let (cluster, [n1, n2, n3]) = with_takeover().await;
    let disk = cluster.kill(2, n2);
    disk.fail_syncs(Some("pool-0"));
    let n2 = cluster.start(2, disk).await;
    let (successor, disk) = (n2.id(), cluster.kill(2, n2));
    disk.fail_syncs(None);
    empty(&disk, "pool-0").await;
    for path in disk.paths("pool-1/") {
        disk.rename(&path, &path.replacen("pool-1", "pool-0", 1))
            .await
            .unwrap();
    }
    let n2 = cluster.start(2, disk).await;
    assert_eq!(n2.id(), successor);
    assert_eq!(directories(&n1, "n2").await[0], "pool-0/system-1");

    cluster.kill(3, n3);
    let disk = cluster.kill(2, n2);
    empty(&disk, "pool-0").await;
    assert!(cluster.try_start(2, disk.clone()).await.is_err());
    assert_eq!(disk.paths("pool-0/"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_first_pool_is_kept_while_the_metadata_needs_it() {
    let (cluster, [n1, n2, n3]) = with_takeover().await;
    let (session, former) = (written(&n1).await, n2.id());
    cluster.kill(3, n3);
    let disk = cluster.kill(2, n2);
    disk.fail_syncs(Some("pool-0"));
    assert!(cluster.try_start(2, disk.clone()).await.is_err());
    disk.fail_syncs(None);
    let n2 = cluster.start(2, disk).await;
    assert_eq!(n2.id(), former);
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn a_working_first_drive_is_removed_with_a_restart() {
    let (cluster, [n1, n2, _n3]) = with_takeover().await;
    let (admin, session) = (n1.admin(), written(&n1).await);
    admin
        .change_pool("n2", "pool-0", PoolChange::Drain)
        .await
        .unwrap();
    admin
        .wait_until_pool_drained("n2", "pool-0", |_, _| {})
        .await
        .unwrap();
    admin
        .change_pool("n2", "pool-0", PoolChange::Remove)
        .await
        .unwrap();
    n2.node.first_drive_removed().await;
    let _n2 = cluster.restart(2, n2).await;
    assert_eq!(directories(&n1, "n2").await, ["pool-1/system-1", "pool-1"]);
    assert_eq!(health(&n1).await, Health::Ok);
    let refusal = admin.change_pool("n2", "pool-1", PoolChange::Remove).await;
    assert!(refusal.is_err(), "it is the last drive");
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn the_drive_of_another_node_is_left_alone_in_any_place() {
    for directory in ["pool-1", "pool-0"] {
        let (cluster, [n1, n2, n3]) = with_takeover().await;
        let disk = cluster.kill(2, n2);
        plug(&n3.disk, &disk, directory).await;
        let superblock = disk.content(&format!("{directory}/superblock"));
        let n2 = cluster.start(2, disk).await;
        assert!(n2.node.is_serving() && n2.id() != n3.id());
        let reason = n1.admin().pool("n2", directory).await.unwrap().reason;
        assert!(reason.unwrap().contains("belongs to another node"));
        assert_eq!(
            n2.disk.content(&format!("{directory}/superblock")),
            superblock
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_copies_on_an_idle_drive_stop_counting_when_it_dies_or_is_emptied() {
    for is_emptied in [false, true] {
        let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
        let (admin, _session) = (n1.admin(), written(&n1).await);
        // No other pool can take its copies.
        admin
            .change_pool("n2", "pool-0", PoolChange::Drain)
            .await
            .unwrap();
        admin
            .wait_until_pool_drained("n2", "pool-0", |_, _| {})
            .await
            .unwrap();
        cluster.env.sleep(A_WHILE).await;
        match is_emptied {
            true => empty(&n2.disk, "pool-1").await,
            false => n2.disk.fail_syncs(Some("pool-1")),
        }
        cluster.env.sleep(5 * SECOND).await;
        assert_eq!(
            admin.pool("n2", "pool-1").await.unwrap().state,
            PoolState::Failed
        );
        assert!(admin.status().await.unwrap().under_replicated_bytes > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_while_a_drive_hangs() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    n2.disk.hold_syncs(Some("pool-1"));
    cluster.env.sleep(6 * SECOND).await;
    let alerts = n1.admin().alerts().await.unwrap();
    assert!(
        alerts
            .iter()
            .any(|it| it.kind == AlertKind::DriveHung && it.subject == "n2")
    );
    cluster
        .env
        .timeout(10 * SECOND, n2.node.shutdown())
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_drive_hangs_is_replaced_within_seconds() {
    let (cluster, machines) = Cluster::of_three().await;
    let leads = |machine: &Machine| {
        machine
            .node
            .replicas()
            .iter()
            .any(|it| it.leadership().is_leader)
    };
    let leader = machines.iter().find(|machine| leads(machine)).unwrap();
    leader.disk.hold_syncs(Some("pool-0"));
    cluster.env.sleep(7 * SECOND).await;
    assert_eq!(
        *leader.process.halted.lock().unwrap(),
        None,
        "it has not given up yet"
    );
    let others = machines
        .iter()
        .filter(|machine| machine.id() != leader.id());
    let replicas = others.flat_map(|machine| machine.node.replicas());
    assert_eq!(replicas.filter(|it| it.leadership().is_leader).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn health_is_ok_only_when_a_lost_replica_votes_again() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    drop(written(&n3).await);
    n2.node.shutdown().await;
    let disk = cluster.kill(2, n2);
    for path in disk.paths("pool-0/pages/") {
        disk.open(&path, OpenMode::Existing)
            .await
            .unwrap()
            .resize(5000)
            .await
            .unwrap();
    }
    let _n2 = cluster.try_start(2, disk).await.unwrap();
    while health(&n3).await != Health::Ok {
        cluster.env.sleep(SECOND / 20).await;
    }
    cluster.kill(1, n1);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(n3.admin().status().await.unwrap().silent_groups, [0_u32; 0]);
}
