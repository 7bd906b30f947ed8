//! What `status`, `why` and a recovery's report say of one unit that is corrupt, and then lost.

use hedgerow_admin::DiskHealth;

use super::unreadable::{UNIT, UNIT_BYTES, damaged};
use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};
use crate::tests::suspension::recover;

async fn health(admin: &AdminClient) -> DiskHealth {
    admin.damaged_disks().await.unwrap().remove(0).copies
}

/// The disk `a` and its snapshot `old`, just after the loss of their first unit was accepted.
async fn lost() -> (Cluster, [Machine; 3], Disk, Snapshot) {
    let (cluster, machines, disk) = damaged().await;
    let admin = machines[0].admin();
    let old = snapshot(&admin, "a", "old").await;
    admin.read_snapshot(&old, 0, 1 << 20).await.unwrap_err();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(health(&admin).await.corrupt_bytes, UNIT_BYTES);
    admin.accept_corruption(&[], drop).await.unwrap();
    (cluster, machines, disk, old)
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_is_not_corrupt_as_well() {
    let (_cluster, [n1, _n2, _n3], ..) = lost().await;
    let copies = health(&n1.admin()).await;
    assert_eq!((copies.lost_bytes, copies.corrupt_bytes), (UNIT_BYTES, 0));
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_a_revert_shares_with_its_snapshot_counts_once() {
    let (cluster, [n1, _n2, _n3], disk, old) = lost().await;
    let admin = n1.admin();
    write(&admin, &disk, 0, &[2; UNIT]).await;
    for _ in 0..2 {
        cluster.env.sleep(A_WHILE).await;
        let seen = admin.find_disk("a").await.unwrap();
        admin.revert_disk(&seen, &old, None).await.unwrap();
        cluster.env.sleep(A_WHILE).await;
        let ranges = admin.damaged_ranges("a").await.unwrap();
        assert_eq!(ranges[0].length, UNIT_BYTES);
        assert_eq!(health(&admin).await.lost_bytes, UNIT_BYTES);
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_reports_an_earlier_loss_that_only_a_snapshot_has() {
    let (mut cluster, [n1, n2, n3], disk, _) = lost().await;
    write(&n1.admin(), &disk, 0, &[2; UNIT]).await;
    create(&n1.admin(), "b").await;
    snapshot(&n1.admin(), "b", "whole").await;
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (_n1, report) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    let rows = report.disks.iter();
    let rows = Vec::from_iter(rows.map(|it| (it.lost_bytes, it.has_damaged_snapshots)));
    assert_eq!(rows, [(0, true), (0, false)]);
}

#[tokio::test(start_paused = true)]
async fn why_names_the_corrupt_data_that_a_read_has_failed_on() {
    let (_cluster, [n1, _n2, _n3], _) = damaged().await;
    let volumes = volumes(&n1);
    let host = Host::open(&volumes, "a").await;
    host.0.read(0, 4096).await.unwrap_err();
    let why = n1.admin().why("a").await.unwrap();
    assert_eq!(why.stage.as_deref(), Some("corruption"), "{why:#?}");
    assert!(why.verdict.contains("hedgerow disk damage"), "{why:#?}");
}
