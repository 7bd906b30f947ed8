//! The snapshot that undoes a revert, and the releases and purges that cannot be undone.

use std::time::Duration;

use hedgerow_admin::{BlockedCommand, DeleteOptions, ErrorCode};
use hedgerow_protocol::{AdminReply, AdminRequest, SnapshotRequest};
use serde_json::json;

use super::{Host, code, create, form, names, read, snapshot, volumes, write};
use crate::tests::cluster::{A_WHILE, Cluster};

const GIB: u64 = 1 << 30;
const TRASH_TIME: Duration = Duration::from_secs(100);

#[tokio::test(start_paused = true)]
async fn a_revert_can_be_undone_until_the_trash_time_has_passed() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let setting = admin.change_settings(|all| all.set_trash_time(TRASH_TIME));
    setting.await.unwrap();
    let disk = create(&admin, "a").await;
    write(&admin, &disk, 0, &[1, 1]).await;
    let old = snapshot(&admin, "a", "old").await;
    write(&admin, &disk, 1, &[2]).await;

    let reverted = admin.revert_to(&old, Some(7)).await.unwrap();
    let name = reverted.undo_snapshot.unwrap();
    admin.revert_to(&old, Some(7)).await.unwrap();
    assert_eq!(names(&admin, "a").await, ["old", name.as_str()]);
    let undo = admin.find_snapshot("a", &name).await.unwrap();
    assert_eq!(read(&admin, &undo, 0, 2).await, [1, 2]);

    let undone = admin.revert_with(&undo, None, false).await.unwrap();
    assert_eq!(undone.undo_snapshot, None);
    let host = Host::open(&volumes(&n2), "a").await;
    assert_eq!(host.read(0, 2).await, [1, 2]);
    assert_eq!(code(admin.revert_to(&old, None).await), ErrorCode::InUse);
    assert_eq!(names(&admin, "a").await, ["old", name.as_str()]);
    cluster.env.sleep(TRASH_TIME + A_WHILE).await;
    assert_eq!(names(&admin, "a").await, ["old"]);
}

#[tokio::test(start_paused = true)]
async fn the_request_of_an_older_command_line_takes_the_snapshot_too() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "a").await;
    let old = snapshot(&admin, "a", "old").await;
    let shown = n1.node.admin(AdminRequest::ShowDisk { name: "a".into() });
    let AdminReply::Disk(view) = shown.await else {
        panic!("the disk is not shown");
    };
    let request = SnapshotRequest::Revert {
        nonce: 1,
        snapshot: old.reference(),
        generation: view.record.generation,
    };
    let reply = n1.node.admin(AdminRequest::Snapshots(request)).await;
    assert_eq!(names(&admin, "a").await.len(), 2, "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn a_revert_whose_snapshot_does_not_fit_names_the_flag() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let tenant = json!({"name": "acme", "quota_bytes": 2 * GIB, "quota_counts_snapshots": true});
    let making = admin.create_tenant(form(tenant), None);
    making.await.unwrap();
    let spec = form(json!({"name": "a", "size_bytes": GIB, "tenant": "acme"}));
    admin.provision_disk(spec, None).await.unwrap();
    let old = snapshot(&admin, "a", "old").await;

    let refusal = admin.revert_to(&old, None).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::QuotaExceeded);
    assert!(refusal.message.contains("--no-undo"), "{refusal}");
    admin.revert_with(&old, None, false).await.unwrap();
    assert_eq!(names(&admin, "a").await, ["old"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_release_of_an_expired_snapshots_last_hold_destroys_something() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "a").await;
    let new = form(json!({"name": "brief", "keep_seconds": 60}));
    let brief = admin.create_snapshot("a", new, None).await.unwrap();
    let held = admin.set_hold(&brief, "audit", true).await.unwrap();
    assert_eq!(admin.release_consequence(&held, "audit"), None);
    cluster.env.sleep(Duration::from_secs(120)).await;
    assert!(admin.release_consequence(&held, "audit").is_some());
    assert_eq!(admin.release_consequence(&held, "other"), None);
    let twice = admin.set_hold(&brief, "legal", true).await.unwrap();
    assert_eq!(admin.release_consequence(&twice, "audit"), None);
}

#[tokio::test(start_paused = true)]
async fn a_revert_in_a_cluster_without_a_trash_needs_the_flag() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let setting = admin.change_settings(|all| all.set_trash_time(Duration::ZERO));
    setting.await.unwrap();
    let disk = create(&admin, "a").await;
    let old = snapshot(&admin, "a", "old").await;
    write(&admin, &disk, 0, &[1]).await;

    let refusal = admin.revert_to(&old, None).await.unwrap_err();
    assert!(refusal.message.contains("--no-undo"), "{refusal}");
    let kept = snapshot(&admin, "a", "kept").await;
    assert_eq!(read(&admin, &kept, 0, 1).await, [1]);
    admin.revert_with(&old, None, false).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn nothing_is_purged_for_a_disk_that_the_quota_refuses_anyway() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let tenant = json!({"name": "acme", "quota_bytes": GIB, "quota_counts_snapshots": false});
    let making = admin.create_tenant(form(tenant), None);
    making.await.unwrap();
    let provide = |size_bytes: u64| {
        let spec = form(json!({"name": "a", "size_bytes": size_bytes, "tenant": "acme"}));
        admin.provision_disk(spec, None)
    };
    for _ in 0..3 {
        provide(GIB).await.unwrap();
        snapshot(&admin, "a", "old").await;
        let disk = admin.find_disk("a").await.unwrap();
        let deleting = admin.delete_disk_with(&disk, DeleteOptions::default());
        deleting.await.unwrap();
    }

    let command = || BlockedCommand::Provision("acme".into());
    let too_large = provide(2 * GIB).await.unwrap_err();
    let purged = admin.purge_blocking(command(), too_large).await;
    assert_eq!(code(purged), ErrorCode::QuotaExceeded);
    assert_eq!(admin.list_trash().await.unwrap().len(), 3);

    let blocked = provide(GIB).await.unwrap_err();
    admin.purge_blocking(command(), blocked).await.unwrap();
    assert_eq!(admin.list_trash().await.unwrap().len(), 2);
    provide(GIB).await.unwrap();
}
