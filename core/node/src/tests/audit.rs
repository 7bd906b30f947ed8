//! What the audit log says of a change, who sees it, and how it is searched.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AuditFilter, DeleteOptions, DiskDetails, RoleName};
use hedgerow_env::TenantId;
use hedgerow_protocol::{BackupSubject, HostCertificateRecord, Principal, RecordTable, Role};
use serde_json::json;

use super::access::{audited, log_in};
use super::bucket_management::{form, tenant};
use super::cluster::Cluster;
use super::secrets::authority::Notary;

/// `ACTION TARGET: PARAMETERS` of each entry that `client` finds for `action`, oldest first.
async fn search(client: &AdminClient, action: Option<&str>) -> Vec<String> {
    let filter = AuditFilter {
        action: action.map(Into::into),
        ..AuditFilter::default()
    };
    let entries = client.audit(&filter).await.unwrap().entries.into_iter();
    let lines = entries.rev().map(|entry| {
        let target = entry.target.unwrap_or_default();
        format!("{} {target}: {}", entry.action, entry.parameters)
    });
    lines.collect()
}

async fn create(client: &AdminClient, name: &str, tenant: Option<&str>) -> DiskDetails {
    let spec = json!({ "name": name, "size_bytes": 16 << 20, "tenant": tenant });
    client.provision_disk(form(spec), None).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_sees_what_an_admin_did_to_its_disks_buckets_and_keys() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (acme, other) = (tenant(&n1, "acme").await, tenant(&n1, "other").await);
    let admin = log_in(&n1, "root", RoleName::Admin).await;
    create(&admin, "unowned", None).await;
    let disk = create(&admin, "db", Some("acme")).await.disk;
    other.resize_disk(&disk, 64 << 20).await.unwrap_err();
    let taken = form(json!({ "name": "unowned", "size_bytes": 512, "tenant": "acme" }));
    admin.provision_disk(taken, None).await.unwrap_err();
    admin.resize_disk(&disk, 32 << 20).await.unwrap();
    // An empty disk without a snapshot would skip the trash.
    let new = form(json!({ "name": "monday" }));
    admin.create_snapshot("db", new, None).await.unwrap();
    let disk = admin.find_disk("db").await.unwrap();
    let deleted = admin
        .delete_disk_with(&disk, DeleteOptions::default())
        .await;
    admin.purge(&deleted.unwrap().trash.unwrap()).await.unwrap();
    let owned = |name: &str| json!({ "name": name, "tenant": "acme" });
    let bucket = admin.create_bucket(form(owned("logs")), None).await;
    admin.delete_bucket(&bucket.unwrap(), false).await.unwrap();
    let key = admin.create_access_key(&form(owned("app"))).await.unwrap();
    admin.delete_access_key(&key.key).await.unwrap();
    let token = form(json!({ "name": "ci", "role": "tenant", "tenant": "acme" }));
    admin.create_token(&token).await.unwrap();
    admin.revoke_token("ci").await.unwrap();

    let expected = [
        "disk.create db",
        "disk.resize db",
        "snapshot.create db",
        "disk.delete db",
        "trash.purge db",
        "bucket.create logs",
        "bucket.delete logs",
        "key.create app",
        "key.delete app",
        "token.create ci",
        "token.revoke ci",
    ];
    let expected = expected.map(|change| format!("token:root {change} done"));
    assert_eq!(audited(&acme).await, expected);
    let resizes = search(&acme, Some("disk.resize")).await;
    assert_eq!(
        resizes,
        ["disk.resize db: size_bytes=33554432 from_bytes=16777216"]
    );
    let entries = acme.audit(&AuditFilter::default()).await.unwrap().entries;
    assert!(entries.iter().all(|entry| entry.source.is_none()));
    assert_eq!(search(&other, None).await.len(), 1, "only its own attempt");
}

#[tokio::test(start_paused = true)]
async fn a_change_that_concerns_two_tenants_shows_each_only_its_own_names() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (acme, other) = (tenant(&n1, "acme").await, tenant(&n1, "other").await);
    let admin = n1.admin();
    create(&admin, "golden", Some("acme")).await;
    let clone = form(json!({ "name": "copy", "tenant": "other", "keep_access": true }));
    admin.clone_disk("golden", clone, None).await.unwrap();
    assert_eq!(search(&acme, Some("clone")).await, ["disk.clone golden: "]);
    assert_eq!(search(&other, Some("clone")).await, ["disk.clone copy: "]);
    let probe = AuditFilter {
        target: Some("copy".into()),
        ..AuditFilter::default()
    };
    assert_eq!(acme.audit(&probe).await.unwrap().entries, []);

    let seen = create(&admin, "db", Some("acme")).await;
    let handover = form(json!({ "tenant": "other", "keep_access": true }));
    admin.change_disk(&seen, handover).await.unwrap();
    let seen = admin.show_disk("db").await.unwrap();
    let later = form(json!({ "description": "private" }));
    admin.change_disk(&seen, later).await.unwrap();
    let (handed, described) = (
        "disk.set db: owner=changed",
        "disk.set db: description=private",
    );
    assert_eq!(search(&acme, Some("disk.set")).await, [handed]);
    assert_eq!(search(&other, Some("disk.set")).await, [handed, described]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_value_is_recorded_as_what_changed() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let before = search(&admin, Some("cluster.set")).await.len();
    for hours in [1, 24] {
        let time = Duration::from_secs(hours * 3600);
        let changing = admin.change_settings(|it| it.set_trash_time(time));
        changing.await.unwrap();
    }
    let expected = [
        "cluster.set : trash_time_ms=3600000",
        "cluster.set : trash_time_ms=86400000",
    ];
    assert_eq!(
        search(&admin, Some("cluster.set")).await[before..],
        expected
    );

    create(&admin, "db", None).await;
    let (name, url) = ("far".into(), "/backups".into());
    admin
        .add_backup_target(name, url, None, None)
        .await
        .unwrap();
    for seconds in [3600, 7200] {
        let seen = admin.show_disk("db").await.unwrap();
        let snapshots = form(json!({ "every_seconds": 3600, "keep_seconds": seconds }));
        admin.set_schedule(&seen, snapshots).await.unwrap();
        let backups = json!({
            "target": "far", "every_seconds": 86_400, "keep_last": 7, "at_seconds": seconds,
        });
        let setting = admin.set_backup_schedule(BackupSubject::Disk("db".into()), form(backups));
        setting.await.unwrap();
    }
    let snapshots = search(&admin, Some("schedule")).await;
    assert_eq!(snapshots[1..], ["disk.schedule db: keep_seconds=7200"]);
    let backups = search(&admin, Some("backup-schedule")).await;
    assert_eq!(backups[1..], ["backup-schedule.set db: at_seconds=7200"]);
}

#[tokio::test(start_paused = true)]
async fn an_operator_revokes_a_certificate_by_its_serial_number_and_the_log_has_its_name() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let operator = log_in(&n1, "ops", RoleName::Operator).await;
    n1.node.install_signer(Arc::new(Notary(None)));
    let mut record = HostCertificateRecord::default();
    (record.serial, record.name) = (0xabc, "web-1".into());
    let acme = n1
        .admin()
        .create_tenant(form(json!({ "name": "acme" })), None)
        .await;
    record.tenant = TenantId(acme.unwrap().id);
    let acme = n1.client(Principal {
        role: Role::Tenant(record.tenant),
        ..Principal::local()
    });
    let (service, serial) = (n1.service(), format!("{:032x}", record.serial));
    let (key, store) = (format!("host/{serial}"), |_| Ok(Some(record.clone())));
    let storing = (service.cluster()).update_record(RecordTable::PKI, key.as_bytes(), store);
    storing.await.unwrap();

    operator.revoke_host_certificate("0A:BC").await.unwrap();
    let expected = format!("host-certificate.revoke web-1: serial={serial}");
    for client in [&operator, &acme] {
        assert_eq!(search(client, Some("revoke")).await, [expected.as_str()]);
    }
}
