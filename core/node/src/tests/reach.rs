//! Rules and keys that cannot work get a warning, and hosts that new rules cut off are named.

use std::time::Duration;

use hedgerow_admin::{AdminClient, DiskDetails};
use hedgerow_iscsi::initiator::{InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;
use hedgerow_ports::BlockCatalog as _;
use serde_json::{Value, json};

use super::bucket_management::{form, tenant};
use super::cluster::{Cluster, Machine};

const NVME_SECRET: &str = "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:";
const ISCSI_HOST: &str = "iqn.x:host";
const NBD_HOST: &str = "192.0.2.9";

/// Three nodes that serve iSCSI and nothing else, without TLS.
async fn portals() -> (Cluster, [Machine; 3]) {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    cluster.with_three().await
}

async fn create(admin: &AdminClient, name: &str, mut spec: Value) -> DiskDetails {
    spec["name"] = name.into();
    spec["size_bytes"] = json!(64 << 20);
    admin.provision_disk(form(spec), None).await.unwrap()
}

async fn set_access(admin: &AdminClient, access: Value) -> DiskDetails {
    let seen = admin.show_disk("db").await.unwrap();
    let change = form(json!({ "access": access }));
    admin.change_disk(&seen, change).await.unwrap()
}

fn hosts(disk: &DiskDetails) -> Vec<&str> {
    let clients = disk.clients.iter().flatten();
    clients.map(|client| client.name.as_str()).collect()
}

/// Exactly one of `warnings` has the `wanted` words; or there is no warning.
#[track_caller]
fn check(warnings: &[String], wanted: Option<&str>) {
    let found = (warnings.iter()).filter(|text| text.contains(wanted.unwrap_or_default()));
    assert_eq!(found.count(), usize::from(wanted.is_some()), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn rules_with_which_no_host_can_connect_get_a_warning_for_as_long_as_they_last() {
    let (_cluster, [n1, _n2, _n3]) = portals().await;
    let admin = n1.admin();
    let chap = json!({"user": "host", "secret": "a long secret"});
    let elsewhere = json!({"ip_ranges": ["10.1.0.0/16"], "exports": [{"clients": "10.2.0.1"}]});
    let cases = [
        (json!({"access": {"chap": chap}}), None),
        (json!({"access": {"ip_ranges": []}}), None),
        (
            json!({"access": {"require_tls": true}}),
            Some("NBD requires TLS, but the cluster runs without TLS"),
        ),
        (
            json!({"access": {"require_tls": true, "chap": chap}}),
            Some("no NBD host can connect"),
        ),
        (
            json!({"clustered": true, "access": {"nvme_secret": NVME_SECRET}}),
            Some("NVMe/TCP does not serve clustered disks"),
        ),
        (
            json!({"access": {"nvme_secret": NVME_SECRET}}),
            Some("only hosts of NVMe/TCP, and no node"),
        ),
        (
            json!({"access": {"chap": chap, "initiators": ["nqn.2026-01.org.example:a"]}}),
            Some("iSCSI needs an iSCSI name"),
        ),
        (
            json!({"type": "nfs", "access": elsewhere}),
            Some("outside its IP ranges"),
        ),
    ];
    for (number, (spec, wanted)) in cases.into_iter().enumerate() {
        let name = format!("disk-{number}");
        let created = create(&admin, &name, spec).await;
        for mut disk in [created, admin.show_disk(&name).await.unwrap()] {
            disk.warnings.retain(|text| text.starts_with("no "));
            check(&disk.warnings, wanted);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_login_for_another_protocol_ends_the_sessions_of_the_hosts_that_it_names() {
    let (cluster, [n1, _n2, _n3]) = portals().await;
    let admin = n1.admin();
    create(&admin, "db", json!({})).await;
    let config = InitiatorConfig::new(ISCSI_HOST, &target_name("db").unwrap());
    let connecting = InitiatorSession::connect(&cluster.env, "n1:3260", config);
    let _iscsi = connecting.await.unwrap();
    let catalog = n1.node.volumes().unwrap().catalog(|_| true);
    let nbd = catalog.open("db", NBD_HOST).await.unwrap();

    let limited = set_access(&admin, json!({"initiators": [ISCSI_HOST]})).await;
    check(&limited.warnings, Some("ended the I/O of 192.0.2.9"));
    assert_eq!(hosts(&limited), [ISCSI_HOST]);
    nbd.withdrawn.await;
    drop(nbd.device);

    let changed = set_access(&admin, json!({"nvme_secret": NVME_SECRET})).await;
    check(&changed.warnings, Some("ended the I/O of iqn.x:host"));
    assert_eq!(hosts(&changed), [""; 0]);
    cluster.env.sleep(Duration::from_secs(3)).await;
    assert_eq!(hosts(&admin.show_disk("db").await.unwrap()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_host_is_not_listed_at_a_node_that_no_longer_serves_its_disk() {
    let (cluster, [n1, _n2, _n3]) = portals().await;
    let admin = n1.admin();
    let acme = form(json!({"name": "acme", "proxies": ["n2"]}));
    admin.create_tenant(acme, None).await.unwrap();
    create(&admin, "db", json!({})).await;
    let config = InitiatorConfig::new(ISCSI_HOST, &target_name("db").unwrap());
    let connecting = InitiatorSession::connect(&cluster.env, "n1:3260", config);
    let _iscsi = connecting.await.unwrap();
    let seen = admin.show_disk("db").await.unwrap();
    assert_eq!(hosts(&seen), [ISCSI_HOST]);

    let given = form(json!({"tenant": "acme", "keep_access": true}));
    admin.change_disk(&seen, given).await.unwrap();
    cluster.env.sleep(Duration::from_secs(3)).await;
    assert_eq!(hosts(&admin.show_disk("db").await.unwrap()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_key_for_a_missing_or_foreign_bucket_is_created_with_a_warning() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let (acme, other) = (tenant(&n1, "acme").await, tenant(&n1, "other").await);
    for (owner, name) in [(&acme, "own"), (&other, "theirs")] {
        let spec = form(json!({ "name": name }));
        owner.create_bucket(spec, None).await.unwrap();
    }
    let missing = Some("which its owner does not have");
    let cases = [
        (&admin, json!(["own", "own/logs/"]), None),
        (&admin, json!(["own", "later", "later/logs/"]), missing),
        (&admin, json!(["theirs/a*"]), Some("theirs to tenant other")),
        // A tenant does not learn that another one has the bucket.
        (&acme, json!(["theirs"]), missing),
    ];
    for (number, (client, buckets, wanted)) in cases.into_iter().enumerate() {
        let spec = json!({"name": format!("key-{number}"), "tenant": "acme", "buckets": buckets});
        let created = client.add_access_key(form(spec)).await.unwrap();
        check(&created.warnings, wanted);
        assert!(created.secret.is_some());
    }
}
