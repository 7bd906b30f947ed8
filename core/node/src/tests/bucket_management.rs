//! Operators' and tenants' requests on buckets and access keys, in a cluster of three whole nodes.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_admin::{
    AdminClient, AdminError, AuditFilter, Bucket, BucketSetting, DiskKind, ErrorCode, ObjectFilter,
    new_access_secret,
};
use hedgerow_env::TenantId;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketRequest, NewAccessKey, Principal, RefusalKind, Role,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};
use crate::control::ControlPlane as _;

pub(super) fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

pub(super) fn code<T: std::fmt::Debug>(result: Result<T, AdminError>) -> ErrorCode {
    result.unwrap_err().code
}

/// Creates a tenant, and returns a client in its role.
pub(super) async fn tenant(machine: &Machine, name: &str) -> AdminClient {
    let new = form(json!({ "name": name }));
    let tenant = machine.admin().create_tenant(new, None).await.unwrap();
    machine.client(Principal {
        role: Role::Tenant(TenantId(tenant.id)),
        ..Principal::local()
    })
}

async fn create(client: &AdminClient, name: &str) -> Result<Bucket, AdminError> {
    (client.create_bucket(form(json!({ "name": name })), None)).await
}

/// Stores an object of four bytes.
pub(super) async fn put(machine: &Machine, bucket: &str, key: &str) {
    let bucket = machine.node.objects().bucket(bucket).await.unwrap();
    let mut staging = bucket.stage(None).unwrap();
    staging.write(b"data").await.unwrap();
    let body = staging.finish().await.unwrap();
    let putting = bucket.put(key, body, Default::default(), Default::default());
    putting.await.unwrap();
}

async fn keys_in(client: &AdminClient, bucket: &str) -> Vec<String> {
    let page = client.page_objects(bucket, ObjectFilter::default()).await;
    (page.unwrap().objects.into_iter().map(|one| one.key)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_bucket_is_deleted_only_if_it_is_empty_or_by_force() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let (full, empty) = (create(&admin, "full").await, create(&admin, "empty").await);
    let (full, empty) = (full.unwrap(), empty.unwrap());
    assert_eq!((full.policy.block_size, full.partitions), (4096, 16));
    assert_eq!(code(create(&admin, "full").await), ErrorCode::Exists);
    for name in ["a..b", &format!("swift-{}", "0".repeat(40))] {
        assert_eq!(code(create(&admin, name).await), ErrorCode::Invalid);
    }

    put(&n2, "full", "a").await;
    let quota = form(json!({ "quota_objects": 5 }));
    let shown = admin.change_bucket(&full, quota).await.unwrap();
    let totals = shown.bucket.totals;
    assert_eq!((totals.objects, totals.bytes), (1, 4));
    assert_eq!((shown.quota_objects, shown.quota_bytes), (Some(5), None));
    assert_eq!(shown.holder.as_deref(), Some("n2"));

    assert_eq!(
        code(admin.delete_bucket(&full, false).await),
        ErrorCode::InUse
    );
    let disk = admin.find_disk("full").await.unwrap();
    assert_eq!(code(admin.delete_disk(&disk).await), ErrorCode::InUse);
    admin.delete_bucket(&empty, false).await.unwrap();
    admin.delete_bucket(&full, true).await.unwrap();
    assert_eq!(admin.list_buckets(None).await.unwrap(), []);

    // A delayed copy of the deletion does not reach the next bucket of that name.
    create(&admin, "full").await.unwrap();
    admin.delete_bucket(&full, true).await.unwrap();
    assert!(keys_in(&admin, "full").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_bucket_has_snapshots_and_clones_but_is_no_image() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "photos").await.unwrap();
    put(&n2, "photos", "old").await;
    let new = form(json!({ "name": "s" }));
    let snapshot = admin.create_snapshot("photos", new, None).await.unwrap();
    put(&n2, "photos", "new").await;
    let clone = form(json!({ "name": "copy", "snapshot": "s" }));
    let clone = admin.clone_disk("photos", clone, None).await.unwrap();
    assert_eq!(clone.kind, DiskKind::Bucket);
    assert_eq!(keys_in(&admin, "copy").await, ["old"]);

    let seen = admin.show_disk("photos").await.unwrap();
    let rules = form(json!({ "access": { "ip_ranges": ["10.0.0.0/8"] } }));
    let refusals = [
        admin.resize_disk(&seen.disk, 1 << 20).await.map(drop),
        admin.change_disk(&seen, rules).await.map(drop),
        admin.read_snapshot(&snapshot, 0, 4096).await.map(drop),
        admin.write_disk(&seen.disk, 0, vec![1; 4096].into()).await,
    ];
    for refusal in refusals {
        let message = refusal.unwrap_err().message;
        assert!(message.starts_with("photos is a bucket"), "{message}");
    }

    assert_eq!(keys_in(&admin, "photos").await, ["new", "old"]);
    let disk = admin.find_disk("photos").await.unwrap();
    admin.revert_disk(&disk, &snapshot, None).await.unwrap();
    assert_eq!(keys_in(&admin, "photos").await, ["old"]);
    cluster.env.sleep(Duration::from_secs(10)).await;
    let disks = admin.show_disks().await.unwrap();
    let objects = disks.iter().map(|disk| disk.bucket.unwrap().objects);
    assert_eq!(objects.collect::<Vec<_>>(), [1, 1]);
    let metrics = n1.node.metrics_text().await;
    assert!(metrics.contains("hedgerow_bucket_bytes{bucket=\"copy\",tenant=\"\"} 4\n"));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_reaches_only_its_own_buckets_and_keys() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (acme, other) = (tenant(&n1, "acme").await, tenant(&n2, "other").await);
    let theirs = create(&other, "theirs").await.unwrap();
    put(&n1, "theirs", "a").await;
    let own = create(&acme, "own").await.unwrap();
    assert_eq!(own.tenant.as_deref(), Some("acme"));
    assert_eq!(acme.list_buckets(None).await.unwrap(), [own]);
    let new = form(json!({ "name": "app" }));
    let their_key = other.create_access_key(&new).await.unwrap().key;
    let own_key = acme.create_access_key(&new).await.unwrap().key;
    assert_eq!(acme.access_keys().await.unwrap(), [own_key]);

    let refusals = [
        acme.show_bucket("theirs").await.map(drop),
        acme.list_buckets(Some("other".into())).await.map(drop),
        acme.change_bucket(&theirs, Default::default())
            .await
            .map(drop),
        acme.page_objects("theirs", Default::default())
            .await
            .map(drop),
        acme.authorize_download("theirs", "a").await.map(drop),
        acme.authorize_upload("theirs").await.map(drop),
        acme.delete_object(&theirs, "a").await,
        acme.delete_bucket(&theirs, true).await,
        acme.delete_access_key(&their_key).await,
    ];
    assert_eq!(refusals.map(code), [ErrorCode::NotFound; 9]);
    let foreign = form(json!({ "name": "x", "tenant": "other" }));
    assert_eq!(
        code(acme.create_access_key(&foreign).await),
        ErrorCode::Forbidden
    );
    assert_eq!(keys_in(&other, "theirs").await, ["a"]);
    assert_eq!(other.access_keys().await.unwrap(), [their_key]);
}

#[tokio::test(start_paused = true)]
async fn a_key_ends_with_its_tenant_and_its_secret_is_not_audited() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (acme, admin) = (tenant(&n1, "acme").await, n1.admin());
    let new = form(json!({ "name": "app" }));
    let created = acme.create_access_key(&new).await.unwrap();
    let (id, secret) = (created.key.id, created.secret.unwrap());
    let stored = n1.service().access_key(&id).await.unwrap();
    assert_eq!(stored.unwrap().secret, secret);
    let audit = format!("{:?}", admin.audit(&AuditFilter::default()).await.unwrap());
    assert!(audit.contains(&id) && !audit.contains(&secret));

    let seen = admin.show_tenant("acme").await.unwrap();
    admin.delete_tenant(&seen).await.unwrap();
    tenant(&n1, "acme").await;
    assert_eq!(n1.service().access_key(&id).await.unwrap(), None);
    assert_eq!(admin.access_keys().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_name_has_one_key_and_a_delayed_creation_undoes_no_deletion() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, second, new) = (n1.admin(), n2.admin(), form(json!({ "name": "app" })));
    let (a, b) = join(
        admin.create_access_key(&new),
        second.create_access_key(&new),
    )
    .await;
    let made: Vec<_> = [a, b].into_iter().flatten().map(|one| one.key).collect();
    assert_eq!(made.len(), 1);
    assert_eq!(admin.access_keys().await.unwrap(), made);

    let secret = new_access_secret(&cluster.env);
    let key = admin.put_access_key(&new, &secret).await.unwrap();
    assert_eq!(admin.put_access_key(&new, &secret).await.unwrap(), key);
    assert_eq!(
        admin.access_keys().await.unwrap(),
        std::slice::from_ref(&key)
    );
    assert_eq!(code(admin.create_access_key(&new).await), ErrorCode::Exists);

    admin.delete_access_key(&key).await.unwrap();
    let delayed = AdminRequest::Buckets(BucketRequest::CreateKey(Box::new(NewAccessKey {
        name: key.name,
        secret,
        ..NewAccessKey::default()
    })));
    let local = Principal::local();
    let reply = n1.node.admin_as(&local, delayed.with_error_codes()).await;
    let AdminReply::RefusedWithCode { kind, .. } = reply else {
        panic!("{reply:?}");
    };
    assert_eq!(kind, RefusalKind::CHANGED);
    assert_eq!(admin.access_keys().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn removing_the_last_rule_of_a_deleted_destination_says_that_its_events_are_discarded() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let bucket = create(&admin, "photos").await.unwrap();
    let hook = form(json!({ "url": "http://hook.invalid/" }));
    admin.set_destination("hook", hook).await.unwrap();
    let rule = form(json!({ "destination": "hook", "events": ["created"] }));
    let set = |rules| admin.configure_bucket(&bucket, BucketSetting::Notifications(rules));
    assert!(
        set(vec![rule])
            .await
            .unwrap()
            .missing_destinations
            .is_empty()
    );
    put(&n1, "photos", "key").await;
    admin.delete_destination("hook").await.unwrap();
    cluster.env.sleep(Duration::from_secs(10)).await;
    let settings = admin.bucket_settings("photos").await.unwrap();
    assert_eq!(settings.missing_destinations, ["hook"]);
    assert_eq!(settings.event_queue.queued, 1);
    let warnings = set(Vec::new()).await.unwrap().warnings.join("; ");
    assert!(warnings.contains("for hook are discarded"), "{warnings}");
}
