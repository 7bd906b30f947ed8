//! Tenants, classes and pages of disks in a cluster of three whole nodes.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_admin::{
    AdminClient, AdminError, ClassChange, DiskChange, DiskDetails, DiskFilter, DiskSpec, ErrorCode,
    NewTenant, TenantChange,
};
use hedgerow_env::{Generation, TenantId, VirtualDiskId};
use hedgerow_ports::{BlockCatalog as _, OperationTag};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, Extensions, Policy, PolicyChange, Principal, RefusalKind,
    Role, SetPolicy, TenancyRequest,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};

const MIB: u64 = 1 << 20;

pub(super) fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

pub(super) fn code<T: std::fmt::Debug>(result: Result<T, AdminError>) -> ErrorCode {
    result.unwrap_err().code
}

/// Creates a tenant, and returns its principal.
pub(super) async fn tenant(machine: &Machine, name: &str, quota_bytes: Option<u64>) -> Principal {
    let tenant: NewTenant = form(json!({"name": name, "quota_bytes": quota_bytes}));
    let tenant = machine.admin().create_tenant(tenant, None).await.unwrap();
    Principal {
        role: Role::Tenant(TenantId(tenant.id)),
        ..Principal::local()
    }
}

/// Creates a disk of 1 MiB.
pub(super) async fn create(
    client: &AdminClient,
    name: &str,
    more: Value,
) -> Result<DiskDetails, AdminError> {
    let mut spec = json!({"name": name, "size_bytes": MIB});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    client.provision_disk(form::<DiskSpec>(spec), None).await
}

pub(super) async fn change(
    client: &AdminClient,
    name: &str,
    json: Value,
) -> Result<DiskDetails, AdminError> {
    let seen = client.show_disk(name).await?;
    client.change_disk(&seen, form::<DiskChange>(json)).await
}

/// Every request that names a disk, for one that is as it was created.
fn requests_on(target: &DiskDetails) -> Vec<AdminRequest> {
    let (name, disk) = (|| target.disk.name.clone(), VirtualDiskId(target.disk.id));
    let (size_bytes, revision) = (2 * MIB, 0);
    let change = PolicyChange {
        protected: Some(true),
        ..PolicyChange::default()
    };
    let edit = Box::new(DiskEdit {
        protected: Some(true),
        ..DiskEdit::default()
    });
    vec![
        AdminRequest::ShowDisk { name: name() },
        AdminRequest::ReportDisk { name: name() },
        AdminRequest::ReportSavings { disk: Some(name()) },
        AdminRequest::ResizeSeenDisk {
            disk,
            from_bytes: MIB,
            generation: Generation(1),
            size_bytes,
        },
        AdminRequest::SetDiskOptions {
            disk,
            revision,
            protected: Some(true),
            extensions: Extensions::default(),
        },
        AdminRequest::SetPolicy(SetPolicy {
            disk,
            revision,
            change,
        }),
        AdminRequest::DeleteDiskById { disk },
        AdminRequest::Tenancy(TenancyRequest::ChangeDisk {
            name: name(),
            disk,
            revision,
            edit,
        }),
        AdminRequest::Tenancy(TenancyRequest::DeleteUnattachedDisk { name: name(), disk }),
        AdminRequest::Tenancy(TenancyRequest::LocateDisk { name: name() }),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_tenant_reaches_only_its_own_disks() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (acme, admin) = (tenant(&n1, "acme", None).await, n1.admin());
    tenant(&n1, "other", None).await;
    let client = n2.client(acme.clone());
    for (name, owner) in [("theirs", json!("other")), ("unowned", Value::Null)] {
        let disk = create(&admin, name, json!({"tenant": owner}))
            .await
            .unwrap();
        for request in requests_on(&disk) {
            let reply = n2.node.admin_as(&acme, request.with_error_codes()).await;
            let is_hidden = matches!(
                reply,
                AdminReply::RefusedWithCode {
                    kind: RefusalKind::NOT_FOUND,
                    ..
                }
            );
            assert!(is_hidden, "{request:?}: {reply:?}");
        }
        assert_eq!(admin.show_disk(name).await.unwrap().disk, disk.disk);
    }
    // With a class and without one, a creation makes the tenant's own disk.
    let plain =
        AdminRequest::create_disk(1, "plain".into(), MIB, &Policy::default(), String::new());
    n2.node.admin_as(&acme, plain).await;
    let own = create(&client, "new", json!({"class": "bronze"}))
        .await
        .unwrap();
    assert_eq!(own.tenant.as_deref(), Some("acme"));
    let page = client.page_disks(DiskFilter::default()).await.unwrap();
    assert_eq!(
        (page.total, &page.disks),
        (2, &client.show_disks().await.unwrap())
    );
    assert_eq!(client.list_disks().await.unwrap().len(), 2);
    let tenants = client.list_tenants().await.unwrap();
    assert_eq!(tenants, [admin.show_tenant("acme").await.unwrap()]);
    assert_eq!(code(client.show_tenant("other").await), ErrorCode::NotFound);
    let theirs = DiskFilter {
        tenant: Some("other".into()),
        ..DiskFilter::default()
    };
    assert_eq!(code(client.page_disks(theirs).await), ErrorCode::NotFound);

    let forbidden = [
        code(create(&client, "gift", json!({"tenant": "other"})).await),
        code(change(&client, "new", json!({"tenant": null})).await),
        code(
            client
                .change_tenant(&tenants[0], TenantChange::default())
                .await,
        ),
        code(client.admit_clients(&own.disk, None).await),
        code(client.settings().await),
    ];
    assert_eq!(forbidden, [ErrorCode::Forbidden; 5]);
    client.resize_disk(&own.disk, 2 * MIB).await.unwrap();
    client.delete_disk(&own.disk).await.unwrap();
    assert_eq!(
        client.show_tenant("acme").await.unwrap().provisioned_bytes,
        MIB
    );
}

#[tokio::test(start_paused = true)]
async fn concurrent_creations_at_several_nodes_stop_at_the_quota() {
    let (_cluster, machines) = Cluster::of_three().await;
    let acme = tenant(&machines[0], "acme", Some(4 * MIB)).await;
    let creations = (0..9).map(|number| {
        let client = machines[number % 3].client(acme.clone());
        async move { create(&client, &format!("d{number}"), json!({})).await }
    });
    let results = join_all(creations).await.into_iter();
    let refusals: Vec<_> = results
        .filter_map(Result::err)
        .map(|error| error.code)
        .collect();
    assert_eq!(refusals, [ErrorCode::QuotaExceeded; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_class_is_a_template_and_secrets_are_write_only() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let class = json!({"name": "slow", "replication_factor": 2, "qos": {"max_iops": 100}});
    let class = admin.create_class(form(class), None).await.unwrap();
    let access = json!({"chap": {"user": "host", "secret": "the-chap-secret"}});
    let spec = json!({"class": "slow", "compression": true, "access": access});
    let disk = create(&admin, "db", spec).await.unwrap();
    assert_eq!(disk.access.chap_user.as_deref(), Some("host"));
    let reply = n1.node.admin(AdminRequest::ReportDisks).await;
    let sent = hedgerow_protocol::encode(&reply);
    assert!(!String::from_utf8_lossy(&sent).contains("the-chap-secret"));

    let faster: ClassChange = form(json!({"qos": {"max_iops": 200}}));
    admin.change_class(&class, faster).await.unwrap();
    let stale = admin.change_class(&class, form(json!({"compression": true})));
    assert_eq!(code(stale.await), ErrorCode::Unavailable);
    let settings = |one: &DiskDetails| {
        (
            one.qos.max_iops,
            one.disk.policy.compression,
            one.disk.replication_factor,
        )
    };
    assert_eq!(
        settings(&admin.show_disk("db").await.unwrap()),
        (Some(100), true, 2)
    );
    let renewed = change(&admin, "db", json!({"class": "slow"}))
        .await
        .unwrap();
    assert_eq!(
        (settings(&renewed), &renewed.access),
        ((Some(200), false, 2), &disk.access)
    );
    admin.delete_class(&class).await.unwrap();
    assert_eq!(admin.show_disk("db").await.unwrap().class.unwrap(), "slow");
    assert_eq!(
        code(create(&admin, "b", json!({"class": "slow"})).await),
        ErrorCode::Invalid
    );

    let gold = admin.show_class("gold").await.unwrap();
    assert_eq!(code(admin.delete_class(&gold).await), ErrorCode::Protected);
    let on_hdd = create(&admin, "c", json!({"class": "gold"})).await.unwrap();
    assert!(on_hdd.warnings[0].contains("prefers flash"), "{on_hdd:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_list_is_paged_and_its_changes_reach_the_proxies() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let volumes = hedgerow_proxy::Volumes::new(n1.node.proxy().unwrap());
    volumes.start();
    let catalog = volumes.catalog(|_| true);
    let names: Vec<String> = (0..70).map(|number| format!("d{number:02}")).collect();
    for made in join_all(names.iter().map(|name| create(&admin, name, json!({})))).await {
        made.unwrap();
    }
    let first = admin.page_disks(DiskFilter::default()).await.unwrap();
    let rest = DiskFilter {
        after: first.next,
        ..DiskFilter::default()
    };
    let rest = admin.page_disks(rest).await.unwrap();
    assert_eq!((first.disks.len(), rest.total, rest.next), (50, 70, None));
    let listed = first
        .disks
        .iter()
        .chain(&rest.disks)
        .map(|one| &one.disk.name);
    assert!(listed.eq(&names));

    let session = catalog.open("d07", "host").await.unwrap();
    let written = session
        .device
        .write(0, vec![7; 4096].into(), OperationTag(1));
    written.await.unwrap();
    change(&admin, "d08", json!({"qos": {"max_iops": 50}}))
        .await
        .unwrap();
    cluster.env.sleep(Duration::from_secs(2)).await;
    assert_eq!(catalog.rules("d08").unwrap().qos.iops, Some(50));
    assert_eq!(catalog.narrowed(Some(&names[..3])).records().len(), 3);
    let copies = admin.locate_disk("d07").await.unwrap();
    let held: Vec<_> = copies
        .nodes
        .iter()
        .map(|one| (&*one.name, one.containers))
        .collect();
    assert_eq!(held, [("n1", 1), ("n2", 1), ("n3", 1)]);
    assert!(copies.nodes.iter().all(|one| one.stored_bytes >= 4096));

    let disk = &first.disks[7].disk;
    assert_eq!(code(admin.delete_disk(disk).await), ErrorCode::InUse);
    // The deletion waits for the release that follows the last session.
    drop(session);
    admin.delete_disk(disk).await.unwrap();
    assert!(catalog.open("d07", "other").await.is_err());
}
