//! Object lock and holds against deletions and reverts, in a cluster of three whole nodes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_admin::{AdminClient, AuditFilter, Bucket, DiskSpec, ErrorCode, Snapshot};
use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Attributes, LOCK_DOCUMENT, ObjectError, ObjectRetention, RestoreStep, VersionChoice, Versioning,
};
use serde_json::json;

use super::bucket_management::{code, form, tenant};
use super::bucket_restore::{PARTITIONS, steps};
use super::cluster::{Cluster, Machine};
use crate::tests::FORCE;

const YEAR_MS: u64 = 365 * 86_400_000;

/// A bucket with object lock, and its snapshot `empty`.
async fn create(machine: &Machine, owner: &AdminClient, name: &str) -> (Bucket, Snapshot) {
    let spec = form(json!({ "name": name, "partitions": PARTITIONS }));
    let created = owner.create_bucket(spec, None).await.unwrap();
    let bucket = machine.node.objects().bucket(name).await.unwrap();
    let enabling = bucket.configure(|config| {
        config.versioning = Versioning::Enabled;
        config.documents.insert(LOCK_DOCUMENT.into(), String::new());
        Ok::<(), ObjectError>(())
    });
    enabling.await.unwrap();
    (created, take(owner, name, "empty").await)
}

async fn take(client: &AdminClient, disk: &str, name: &str) -> Snapshot {
    let taking = client.create_snapshot(disk, form(json!({ "name": name })), None);
    taking.await.unwrap()
}

/// Stores the object `k` under a retention for compliance.
async fn put_locked(machine: &Machine, name: &str, for_ms: u64) -> Result<(), ObjectError> {
    let bucket = machine.node.objects().bucket(name).await?;
    let attributes = Attributes {
        retention: Some(ObjectRetention {
            until: WallTime(bucket.store().env().wall().0 + for_ms),
            is_compliance: true,
        }),
        ..Attributes::default()
    };
    let body = bucket.stage(None)?.finish().await?;
    let putting = bucket.put("k", body, attributes, Default::default());
    putting.await.map(drop)
}

async fn has_object(machine: &Machine, name: &str) -> bool {
    let Ok(bucket) = machine.node.objects().bucket(name).await else {
        return false;
    };
    bucket.head("k", VersionChoice::Current).await.is_ok()
}

/// Every way to destroy a bucket's objects is refused for its locks.
async fn check_refused(client: &AdminClient, snapshot: &Snapshot) {
    let bucket = client.find_bucket(&snapshot.disk).await.unwrap();
    let disk = client.find_disk(&snapshot.disk).await.unwrap();
    for refusal in [
        client.delete_bucket(&bucket, true).await,
        client.delete_disk_with(&disk, FORCE).await.map(drop),
        client.revert_to(snapshot, None).await.map(drop),
    ] {
        let error = refusal.unwrap_err();
        assert_eq!(error.code, ErrorCode::Protected, "{error}");
        assert!(error.message.contains("compliance retention"), "{error}");
    }
}

/// The targets of the overrides in the audit log, newest first.
async fn overrides(admin: &AdminClient) -> Vec<String> {
    let entries = admin.audit(&AuditFilter::default()).await.unwrap().entries;
    let entries = entries.into_iter();
    let found = entries.filter(|entry| entry.action == "bucket.override-lock");
    found.filter_map(|entry| entry.target).collect()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_is_refused_and_an_operator_is_warned_and_audited() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (acme, admin) = (tenant(&n1, "acme").await, n1.admin());
    let (worm, empty) = create(&n2, &acme, "worm").await;
    put_locked(&n2, "worm", YEAR_MS).await.unwrap();
    check_refused(&acme, &empty).await;
    assert!(has_object(&n2, "worm").await);
    let lock = acme.show_bucket("worm").await.unwrap().object_lock.unwrap();
    assert_eq!((lock.locked, lock.can_override), (Some(true), false));

    let clone = form(json!({ "name": "copy" }));
    acme.clone_disk("worm", clone, None).await.unwrap();
    check_refused(&acme, &take(&acme, "copy", "s").await).await;
    let view = form(json!({ "name": "view", "read_only": true }));
    let view = acme.clone_disk("worm", view, None).await.unwrap();
    acme.delete_disk_with(&view.disk, FORCE).await.unwrap();
    assert_eq!(overrides(&admin).await, [""; 0]);

    check_refused(&admin, &empty).await;
    assert_eq!(admin.list_snapshots("worm", false).await.unwrap().len(), 1);
    let allowing = admin.change_settings(|all| all.set_lock_override(Some(true)));
    allowing.await.unwrap();
    check_refused(&acme, &empty).await;
    let warnings = admin.revert_warnings(&empty).await;
    assert!(warnings[0].starts_with("reverting worm overrides its object lock"));
    let reverted = admin.revert_to(&empty, None).await.unwrap();
    assert!(reverted.warnings.contains(&warnings[0]));
    assert!(!has_object(&n2, "worm").await);
    acme.set_hold(&empty, "audit", true).await.unwrap();
    let hold = "deleting worm also deletes its snapshot empty, held by audit";
    assert_eq!(acme.deletion_warnings("worm").await, [hold]);
    acme.delete_bucket(&worm, true).await.unwrap();

    let warnings = admin.deletion_warnings("copy").await;
    assert!(warnings[0].starts_with("deleting copy overrides its object lock"));
    let copy = admin.find_disk("copy").await.unwrap();
    admin.delete_disk_with(&copy, FORCE).await.unwrap();
    assert_eq!(overrides(&admin).await, ["copy", "worm"]);
}

#[tokio::test(start_paused = true)]
async fn without_the_override_a_bucket_goes_only_when_its_locks_have_ended() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let set = |chosen| admin.change_settings(move |all| all.set_lock_override(chosen));
    set(Some(false)).await.unwrap();
    assert_eq!(code(set(Some(true)).await), ErrorCode::Invalid);
    assert_eq!(code(set(None).await), ErrorCode::Invalid);
    let other = admin.change_settings(|all| all.rebalance = false).await;
    assert_eq!(other.unwrap().settings.lock_override, Some(false));

    let (worm, empty) = create(&n2, &admin, "worm").await;
    put_locked(&n2, "worm", 60_000).await.unwrap();
    check_refused(&admin, &empty).await;

    let snapshot = take(&admin, "worm", "full").await;
    let spec = DiskSpec {
        name: "restored".into(),
        ..DiskSpec::default()
    };
    let creating = admin.create_incomplete_bucket(spec, PARTITIONS, snapshot.id);
    let new = creating.await.unwrap();
    let restored = new.disk.clone();
    let finish = (RestoreStep::Finish, Bytes::new());
    for (step, data) in steps(&admin, &snapshot).await.into_iter().chain([finish]) {
        admin.restore_bucket(&restored, step, data).await.unwrap();
    }
    admin.complete_disk(&new).await.unwrap();
    check_refused(&admin, &take(&admin, "restored", "s").await).await;

    cluster.env.sleep(Duration::from_secs(60)).await;
    admin.delete_bucket(&worm, true).await.unwrap();
    admin.delete_disk_with(&restored, FORCE).await.unwrap();
    assert_eq!(overrides(&admin).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lock_and_a_deletion_that_race_never_both_succeed() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let acme = tenant(&n1, "acme").await;
    for delay_ms in [0, 1, 2, 4, 8, 16, 32, 64] {
        let name = format!("race-{delay_ms}");
        let (bucket, _) = create(&n2, &acme, &name).await;
        // This one ends at once, so the deletion has to ask the holder.
        put_locked(&n2, &name, 0).await.unwrap();
        let locking = async {
            cluster.env.sleep(Duration::from_millis(delay_ms)).await;
            put_locked(&n2, &name, YEAR_MS).await
        };
        let (locked, deleted) = join(locking, acme.delete_bucket(&bucket, true)).await;
        assert!(locked.is_ok() != deleted.is_ok(), "{locked:?} {deleted:?}");
    }
}
