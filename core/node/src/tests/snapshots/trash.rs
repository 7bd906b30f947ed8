//! Deletions, the trash and its purges, through whole nodes.

use std::time::Duration;

use hedgerow_admin::{AuditFilter, BlockedCommand, DeleteOptions, TrashedDisk};
use hedgerow_env::VirtualDiskId;
use hedgerow_net::VersionRange;
use hedgerow_protocol::{AdminReply, AdminRequest, ObjectError, VersionChoice};

use super::*;
use crate::tests::bucket_management::{put, tenant};
use crate::tests::cluster::{A_WHILE, Cluster};
use crate::tests::{FORCE, PURGE};

const MIB: u64 = 1 << 20;

async fn trash_names(client: &AdminClient) -> Vec<String> {
    let listed = client.list_trash().await.unwrap();
    listed.into_iter().map(|entry| entry.name).collect()
}

async fn trashed(client: &AdminClient, disk: &Disk, options: DeleteOptions) -> TrashedDisk {
    let deleted = client.delete_disk_with(disk, options).await.unwrap();
    deleted.trash.expect("it is in the trash")
}

async fn audited(admin: &AdminClient, action: &str) -> Vec<String> {
    let entries = admin.audit(&AuditFilter::default()).await.unwrap().entries;
    let found = entries.into_iter().filter(|entry| entry.action == action);
    found.filter_map(|entry| entry.target).collect()
}

#[tokio::test(start_paused = true)]
async fn a_disk_in_use_needs_force_and_comes_back_with_every_acknowledged_write() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (admin, on_n3) = (n1.admin(), volumes(&n3));
    let disk = create(&admin, "db").await;
    let host = Host::open(&on_n3, "db").await;
    host.write(0, &[1, 2]).await;
    let monday = snapshot(&admin, "db", "monday").await;
    assert_eq!(code(admin.delete_disk(&disk).await), ErrorCode::InUse);
    let old = AdminRequest::DeleteDiskById {
        disk: hedgerow_env::VirtualDiskId(disk.id),
    };
    assert!(matches!(n1.node.admin(old).await, AdminReply::Refused(_)));

    host.write(1, &[3]).await;
    let entry = trashed(&admin, &disk, FORCE).await;
    n3.process.kill();
    assert_eq!(entry.snapshots, 1);
    assert_eq!(admin.list_disks().await.unwrap().len(), 0);
    cluster.env.sleep(A_WHILE).await;

    admin.undelete(&entry, Some("back")).await.unwrap();
    let on_n2 = volumes(&n2);
    assert_eq!(Host::open(&on_n2, "back").await.read(0, 2).await, [1, 3]);
    assert_eq!(read(&admin, &monday, 0, 2).await, [1, 2]);
    let late = admin.delete_disk_with(&disk, PURGE).await;
    assert_eq!(code(late), ErrorCode::Changed);
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_node_does_not_answer_still_keeps_its_disk_from_deletion_and_shrinking() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    let (admin, on_n3) = (n1.admin(), volumes(&n3));
    create(&admin, "db").await;
    let host = Host::open(&on_n3, "db").await;
    host.write(0, &[1]).await;
    cluster.env.sleep(Duration::from_secs(5)).await;
    n3.process.kill();
    cluster.env.sleep(Duration::from_secs(20)).await;

    let disk = admin.find_disk("db").await.unwrap();
    let purge = DeleteOptions {
        purge: true,
        ..DeleteOptions::default()
    };
    let refused = admin.delete_disk_with(&disk, purge).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::InUse);
    assert!(refused.message.contains("does not answer"), "{refused}");
    assert_eq!(code(admin.resize_disk(&disk, MIB).await), ErrorCode::InUse);
    trashed(&admin, &disk, FORCE).await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_needs_force_unless_it_is_a_backups_and_a_tenant_passes_none_of_the_providers() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (acme, admin) = (tenant(&n1, "acme").await, n1.admin());
    let disk = create(&acme, "db").await;
    let held = snapshot(&acme, "db", "monday").await;
    let backup = "backup-0123456789abcdef";
    admin.set_hold(&held, backup, true).await.unwrap();
    let entry = trashed(&acme, &disk, DeleteOptions::default()).await;
    assert_eq!(code(acme.purge(&entry).await), ErrorCode::Forbidden);
    let disk = acme.undelete(&entry, None).await.unwrap().disk;

    acme.set_hold(&held, "own", true).await.unwrap();
    assert_eq!(code(acme.delete_disk(&disk).await), ErrorCode::Held);
    admin.set_hold(&held, "legal", true).await.unwrap();
    for options in [FORCE, PURGE] {
        let refused = acme.delete_disk_with(&disk, options).await;
        assert_eq!(code(refused), ErrorCode::Forbidden);
    }
    trashed(&admin, &disk, FORCE).await;
    assert!(trash_names(&tenant(&n1, "other").await).await.is_empty());

    let seen = admin.show_tenant("acme").await.unwrap();
    let error = admin.delete_tenant(&seen).await.unwrap_err();
    let command = BlockedCommand::DeleteTenant("acme".into());
    assert_eq!(admin.purge_blocking(command, error).await.unwrap().len(), 1);
    admin.delete_tenant(&seen).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_purged_at_its_time_and_a_name_of_two_stands_for_neither() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, minute) = (n1.admin(), Duration::from_mins(1));
    let setting = admin.change_settings(|all| all.set_trash_time(minute));
    setting.await.unwrap();
    for _ in 0..2 {
        let disk = create(&admin, "db").await;
        // The attachment of this write lingers.
        write(&admin, &disk, 0, &[1]).await;
        trashed(&admin, &disk, DeleteOptions::default()).await;
        cluster.env.sleep(minute / 3).await;
    }
    let ambiguous = admin.find_in_trash(Some("db"), None).await;
    assert_eq!(code(ambiguous), ErrorCode::Invalid);
    cluster.env.sleep(minute / 2).await;
    assert_eq!(trash_names(&admin).await, ["db"]);
    cluster.env.sleep(minute / 2).await;
    assert!(trash_names(&admin).await.is_empty());
    assert_eq!(audited(&admin, "trash.expire").await, ["db", "db"]);
}

#[tokio::test(start_paused = true)]
async fn a_bucket_comes_back_under_another_name_without_a_grant_that_was_meant_for_another() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, objects) = (n1.admin(), n2.node.objects());
    let creating = admin.create_bucket(form(json!({"name": "copy"})), None);
    let bucket = creating.await.unwrap();
    put(&n2, "copy", "k").await;
    let allow = json!({"Effect": "Allow", "Principal": "*", "Resource": "arn:aws:s3:::site/*"});
    let copy = objects.bucket("copy").await.unwrap();
    let configuring = copy.configure(|config| {
        let policy = json!({ "Statement": [allow] }).to_string();
        config.documents.insert("s3.policy".into(), policy);
        Ok::<(), ObjectError>(())
    });
    configuring.await.unwrap();
    let deleted = admin.delete_bucket_with(&bucket, FORCE).await.unwrap();
    assert!(admin.list_buckets(None).await.unwrap().is_empty());
    assert!(copy.head("k", VersionChoice::Current).await.is_err());

    let entry = deleted.trash.unwrap();
    let warnings = admin.undelete(&entry, Some("site")).await.unwrap().warnings;
    assert!(warnings.concat().contains("lost the Allow"), "{warnings:?}");
    let site = objects.bucket("site").await.unwrap();
    assert!(!site.config().documents.contains_key("s3.policy"));
    site.head("k", VersionChoice::Current).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn before_the_upgrade_a_deletion_has_its_guards_and_says_that_it_is_final() {
    let mut cluster = Cluster::empty();
    cluster.versions = VersionRange {
        newest: 27,
        ..VersionRange::SPOKEN
    };
    let (_cluster, [n1, _n2, _n3]) = cluster.with_three().await;
    let admin = n1.admin();
    let disk = create(&admin, "db").await;
    let held = snapshot(&admin, "db", "monday").await;
    admin.set_hold(&held, "legal", true).await.unwrap();
    let disk_id = VirtualDiskId(disk.id);
    let old = n1
        .node
        .admin(AdminRequest::DeleteDiskById { disk: disk_id });
    assert!(matches!(old.await, AdminReply::Refused(_)));
    let deleted = admin.delete_disk_with(&disk, FORCE).await.unwrap();
    assert_eq!((deleted.trash, deleted.warnings.len()), (None, 1));
    assert_eq!(code(admin.list_trash().await), ErrorCode::NeedsUpgrade);
}

/// A disk with one copy of this many mebibytes.
async fn filled(client: &AdminClient, name: &str, mebibytes: u64) -> Disk {
    let spec = json!({
        "name": name, "size_bytes": 256 * MIB, "replication_factor": 1, "compression": false,
    });
    let disk = client.provision_disk(form(spec), None).await.unwrap().disk;
    for index in 0..mebibytes {
        let written = client.write_disk(&disk, index * MIB, vec![7; 1 << 20].into());
        written.await.unwrap();
    }
    disk
}

#[tokio::test(start_paused = true)]
async fn a_full_pool_costs_the_owner_with_most_trash_no_more_than_it_needs() {
    let mut cluster = Cluster::large();
    (cluster.seed_nodes, cluster.large_pool_bytes) = (1..=1, 200 * MIB);
    let n1 = cluster.add(1).await;
    let (acme, admin) = (tenant(&n1, "acme").await, n1.admin());
    let template = filled(&admin, "template", 20).await;
    clone(&admin, "template", json!({"name": "vm"}))
        .await
        .unwrap();
    let disks = [
        template,
        filled(&admin, "small", 2).await,
        filled(&acme, "first", 10).await,
        filled(&acme, "second", 10).await,
    ];
    for disk in &disks {
        trashed(&admin, disk, DeleteOptions::default()).await;
        cluster.env.sleep(Duration::from_secs(2)).await;
    }
    let live = filled(&admin, "live", 0).await;
    let percent = async || admin.status().await.unwrap().pools[0].used_percent.unwrap();
    let mut offset = 0;
    while percent().await < 82 {
        let written = admin.write_disk(&live, offset, vec![7; 1 << 20].into());
        written.await.unwrap();
        offset += MIB;
    }
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(audited(&admin, "trash.purge-early").await, ["first"]);
    assert_eq!(trash_names(&admin).await, ["second", "small", "template"]);
    assert!(percent().await <= 80);
}
