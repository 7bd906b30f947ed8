//! What refuses or warns at a resize or a deletion does so on the other ways to the same effect.
//! `mirror_settings` has those of mirrors.

use hedgerow_admin::{AdminClient, AdminError, Disk, ErrorCode, Snapshot};
use serde_json::{Value, json};

use super::bucket_management::{code, form};
use super::cluster::Cluster;
use super::peers::start;

pub(super) const MIB: u64 = 1 << 20;

pub(super) async fn set(admin: &AdminClient, name: &str, change: Value) {
    let seen = admin.show_disk(name).await.unwrap();
    admin.change_disk(&seen, form(change)).await.unwrap();
}

pub(super) async fn resize(admin: &AdminClient, name: &str, mib: u64) -> Result<Disk, AdminError> {
    let disk = admin.find_disk(name).await?;
    admin.resize_disk(&disk, mib * MIB).await
}

pub(super) async fn snapshot(admin: &AdminClient, disk: &str, name: &str) -> Snapshot {
    let taking = admin.create_snapshot(disk, form(json!({ "name": name })), None);
    taking.await.unwrap()
}

pub(super) fn rdm() -> Value {
    json!({"rdm": true, "access": {"initiators": ["iqn.2026-01.org.example:vm1"]}})
}

#[tokio::test(start_paused = true)]
async fn a_revert_that_shrinks_is_warned_of_and_refused_for_raw_device_mapping() {
    let mut world = Cluster::large();
    let machine = start(&mut world, 1, 1).await;
    let admin = machine.admin();
    let spec = form(json!({"name": "db", "size_bytes": MIB, "class": "bronze"}));
    admin.provision_disk(spec, None).await.unwrap();
    let small = snapshot(&admin, "db", "small").await;
    resize(&admin, "db", 2).await.unwrap();
    let large = snapshot(&admin, "db", "large").await;
    set(&admin, "db", rdm()).await;

    assert_eq!(code(resize(&admin, "db", 1).await), ErrorCode::Invalid);
    let refusal = admin.revert_to(&small, None).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Protected);
    let remedy = "`hedgerow disk set db --rdm false`";
    assert!(refusal.message.contains(remedy), "{refusal}");
    assert!(admin.revert_warnings(&large).await.is_empty());
    let begun = admin.revert_to(&large, None).await.unwrap();
    admin
        .wait_for_disk(begun, |it| !it.reverting)
        .await
        .unwrap();

    set(&admin, "db", json!({"rdm": false})).await;
    let warnings = admin.revert_warnings(&small).await;
    assert!(warnings[0].contains("shrinks it"), "{warnings:?}");
    let reverted = admin.revert_to(&small, None).await.unwrap();
    assert_eq!(reverted.disk.size_bytes, MIB);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_restore_keeps_a_bucket_whose_mark_was_removed() {
    let mut world = Cluster::large();
    let machine = start(&mut world, 1, 1).await;
    let admin = machine.admin();
    let create = async |name: &str| {
        let spec = form(json!({"name": name, "size_bytes": 0, "class": "bronze"}));
        admin.create_incomplete_bucket(spec, 1, 7).await.unwrap()
    };
    let (kept, failed) = (create("kept").await, create("failed").await);
    set(&admin, "kept", json!({"description": "mine"})).await;
    assert_eq!(code(admin.abandon_disk(&kept).await), ErrorCode::Changed);
    admin.find_disk("kept").await.unwrap();
    admin.abandon_disk(&failed).await.unwrap();
    assert_eq!(code(admin.find_disk("failed").await), ErrorCode::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_client_cannot_delete_a_bucket_that_is_protected_or_has_a_snapshot() {
    let mut world = Cluster::large();
    let machine = start(&mut world, 1, 1).await;
    let admin = machine.admin();
    let spec = form(json!({"name": "photos", "class": "bronze", "protected": true}));
    admin.create_bucket(spec, None).await.unwrap();
    let bucket = machine.node.objects().bucket("photos").await.unwrap();
    bucket.delete_bucket().await.unwrap_err();
    set(&admin, "photos", json!({"protected": false})).await;
    snapshot(&admin, "photos", "empty").await;
    bucket.delete_bucket().await.unwrap_err();
    admin.find_bucket("photos").await.unwrap();
}
