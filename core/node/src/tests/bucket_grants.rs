//! Reverts, clones and new tenants of a bucket whose access was narrowed after the snapshot.

use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_admin::{AdminClient, Snapshot};
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{
    AdminReply, AdminRequest, Attributes, DiskEdit, Extensions, NewClone, ObjectError, Principal,
    SnapshotRequest, TAG_CLOSED, VersionChoice, Versioning,
};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use super::handover::{assert_needs_choice, change, create_tenants};

const ACL: &str = "s3.acl";
const PUBLIC: &str = r#"{"owner":"BucketOwner","grants":[["Everyone","Read"]]}"#;
const KEYS: [&str; 3] = ["tightened", "replaced", "untouched"];

async fn open(machine: &Machine, name: &str) -> Bucket {
    machine.node.objects().bucket(name).await.unwrap()
}

async fn put(bucket: &Bucket, key: &str, acl: Option<&str>) {
    let mut attributes = Attributes::default();
    (attributes.notes).extend(acl.map(|acl| (ACL.to_owned(), acl.to_owned())));
    let body = bucket.stage(None).unwrap().finish().await.unwrap();
    let putting = bucket.put(key, body, attributes, Default::default());
    putting.await.unwrap();
}

async fn set_acl(bucket: &Bucket, key: &str, acl: Option<&str>) {
    let updating = bucket.update(key, VersionChoice::Current, false, |head| {
        let notes = &mut head.attributes.notes;
        *notes = acl
            .map(|acl| (ACL.into(), acl.into()))
            .into_iter()
            .collect();
        Ok::<(), ObjectError>(())
    });
    updating.await.unwrap();
}

/// The public objects, and `/` if the bucket itself is public.
async fn public(machine: &Machine, name: &str) -> Vec<&'static str> {
    let bucket = open(machine, name).await;
    let mut found = Vec::from_iter(bucket.config().documents.get(ACL).map(|_| "/"));
    for key in KEYS {
        let head = bucket.head(key, VersionChoice::Current).await.unwrap();
        found.extend(head.attributes.notes.get(ACL).map(|_| key));
    }
    found
}

async fn take(admin: &AdminClient, name: &str) -> Snapshot {
    let new = from_value(json!({ "name": name })).unwrap();
    admin.create_snapshot("files", new, None).await.unwrap()
}

/// The snapshot has everything public. Since then all but one object have been closed.
async fn closed_since_a_snapshot(machine: &Machine) -> Snapshot {
    let (admin, spec) = (machine.admin(), json!({ "name": "files", "partitions": 2 }));
    (admin.create_bucket(from_value(spec).unwrap(), None).await).unwrap();
    let bucket = open(machine, "files").await;
    let opening = bucket.configure(|config| {
        config.documents.insert(ACL.into(), PUBLIC.into());
        Ok::<(), ObjectError>(())
    });
    opening.await.unwrap();
    for key in KEYS {
        put(&bucket, key, Some(PUBLIC)).await;
    }
    let snapshot = take(&admin, "monday").await;
    set_acl(&bucket, "tightened", None).await;
    put(&bucket, "replaced", None).await;
    let closing = bucket.configure(|config| {
        config.documents = [("s3.lock".into(), "on".into())].into();
        config.versioning = Versioning::Enabled;
        Ok::<(), ObjectError>(())
    });
    closing.await.unwrap();
    snapshot
}

#[tokio::test(start_paused = true)]
async fn a_revert_brings_objects_back_and_no_older_access() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, snapshot) = (n1.admin(), closed_since_a_snapshot(&n1).await);
    let warnings = admin.revert_to(&snapshot, None).await.unwrap().warnings;
    assert!(warnings.concat().contains("2 in all"), "{warnings:?}");
    // Whoever holds it next needs nothing from the node that was asked.
    n1.process.kill();
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(public(&n2, "files").await, ["untouched"]);
    let bucket = open(&n2, "files").await;
    assert_eq!(bucket.config().versioning, Versioning::Enabled);
    assert!(bucket.config().documents.contains_key("s3.lock"));

    set_acl(&bucket, "tightened", Some(PUBLIC)).await;
    let admin = n2.admin();
    let later = take(&admin, "tuesday").await;
    admin.revert_to(&later, None).await.unwrap();
    assert_eq!(public(&n2, "files").await, ["tightened", "untouched"]);
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_a_snapshot_is_as_closed_as_its_parent_and_stays_so_without_it() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    closed_since_a_snapshot(&n1).await;
    for (name, read_only) in [("writable", false), ("fixed", true)] {
        let spec = json!({ "name": name, "snapshot": "monday", "read_only": read_only });
        let clone = || {
            admin.clone_disk(
                "files",
                from_value(spec.clone()).unwrap(),
                Some(7 + u64::from(read_only)),
            )
        };
        let warnings = clone().await.unwrap().warnings.concat();
        assert!(warnings.contains("grants less"), "{warnings}");
        clone().await.unwrap();
        assert_eq!(public(&n1, name).await, ["untouched"]);
    }
    let parent = admin.find_bucket("files").await.unwrap();
    admin.delete_bucket(&parent, true).await.unwrap();
    cluster.env.sleep(2 * A_WHILE).await;
    let spec = from_value(json!({ "name": "grandchild" })).unwrap();
    admin.clone_disk("fixed", spec, None).await.unwrap();
    for name in ["writable", "fixed", "grandchild"] {
        assert_eq!(public(&n1, name).await, ["untouched"], "{name}");
    }
    let fixed = open(&n1, "fixed").await;
    let refused = fixed.configure(|_| Ok::<(), ObjectError>(())).await;
    assert!(
        matches!(refused, Err(ObjectError::Denied(_))),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_closed_clone_admits_nobody_whatever_its_parent_does() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, principal) = (n1.admin(), Principal::local());
    closed_since_a_snapshot(&n1).await;
    let spec = json!({"name": "db", "size_bytes": 64 << 20, "access": {"initiators": ["iqn.a"]}});
    (admin.provision_disk(from_value(spec).unwrap(), None).await).unwrap();
    for (nonce, disk, snapshot) in [(1, "files", Some("monday")), (2, "db", None)] {
        let mut extensions = Extensions::default();
        extensions.set(TAG_CLOSED, Vec::new());
        let request = AdminRequest::Snapshots(SnapshotRequest::Clone(Box::new(NewClone {
            nonce,
            disk: disk.into(),
            snapshot: snapshot.map(str::to_owned),
            name: format!("{disk}-drill"),
            size_bytes: None,
            is_read_only: false,
            edit: DiskEdit::default(),
            extensions,
        })));
        let reply = n1.node.admin_as(&principal, request).await;
        assert!(matches!(reply, AdminReply::Snapshots(_)), "{reply:?}");
    }
    assert_eq!(public(&n1, "files").await, ["untouched"]);
    assert!(public(&n1, "files-drill").await.is_empty());
    let clone = admin.show_disk("db-drill").await.unwrap();
    assert!(clone.closed && clone.access.initiators.is_empty());
}

#[tokio::test(start_paused = true)]
async fn another_tenant_gets_the_acl_of_an_object_only_on_request() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, snapshot) = (n1.admin(), closed_since_a_snapshot(&n1).await);
    create_tenants(&admin, &["acme", "beta"]).await;
    let clone = |spec| admin.clone_disk("files", from_value(spec).unwrap(), None);
    assert_needs_choice(change(&admin, "files", json!({"tenant": "acme"})).await);
    assert_needs_choice(clone(json!({"name": "copy", "tenant": "acme"})).await);
    for (name, choice, shared) in [
        ("kept", "keep_access", &["untouched"][..]),
        ("dropped", "drop_access", &[]),
    ] {
        let spec = json!({"name": name, "snapshot": "monday", "tenant": "acme", choice: true});
        clone(spec).await.unwrap();
        assert_eq!(public(&n1, name).await, shared, "{name}");
    }

    let kept = json!({"tenant": "acme", "keep_access": true});
    change(&admin, "files", kept).await.unwrap();
    assert_eq!(public(&n1, "files").await, ["untouched"]);
    let dropped = json!({"tenant": "beta", "drop_access": true});
    change(&admin, "files", dropped).await.unwrap();
    assert_eq!(public(&n1, "files").await, [""; 0]);
    set_acl(&open(&n1, "files").await, "replaced", Some(PUBLIC)).await;
    assert_eq!(public(&n1, "files").await, ["replaced"]);

    // It is private again, so it needs no choice. Its snapshot is not, and brings no ACL back.
    set_acl(&open(&n1, "files").await, "replaced", None).await;
    change(&admin, "files", json!({"tenant": null}))
        .await
        .unwrap();
    clone(json!({"name": "old", "snapshot": snapshot.name}))
        .await
        .unwrap();
    assert_eq!(public(&n1, "old").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn grants_end_with_the_change_of_tenant_even_if_its_node_dies() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, other) = (n1.admin(), n2.admin());
    closed_since_a_snapshot(&n2).await;
    let bucket = open(&n2, "files").await;
    let opening = bucket.configure(|config| {
        config.documents.insert(ACL.into(), PUBLIC.into());
        Ok::<(), ObjectError>(())
    });
    opening.await.unwrap();
    create_tenants(&admin, &["acme"]).await;

    // The root refuses a change that rests on an old revision, and the grants stay.
    let stale = admin.show_disk("files").await.unwrap();
    (change(&admin, "files", json!({"compression": true})).await).unwrap();
    let handover = json!({"tenant": "acme", "drop_access": true});
    let refused = admin.change_disk(&stale, from_value(handover.clone()).unwrap());
    refused.await.unwrap_err();
    assert_eq!(public(&n2, "files").await, ["/", "untouched"]);

    let committed = async {
        while other.show_disk("files").await.unwrap().tenant.is_none() {
            cluster.env.sleep(Duration::from_millis(10)).await;
        }
    };
    let changing = Box::pin(change(&admin, "files", handover));
    let is_interrupted = matches!(
        select(changing, Box::pin(committed)).await,
        Either::Right(_)
    );
    assert!(is_interrupted);
    cluster.kill(1, n1);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(public(&n2, "files").await, [""; 0]);
    set_acl(&open(&n2, "files").await, "replaced", Some(PUBLIC)).await;
    assert_eq!(public(&n2, "files").await, ["replaced"]);
}
