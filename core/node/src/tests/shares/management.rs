//! Operators' and tenants' requests on disks, when the disk is a share.

use hedgerow_admin::DiskKind;
use hedgerow_env::TenantId;
use hedgerow_ports::BlockCatalog as _;
use hedgerow_protocol::{Principal, Role};
use hedgerow_proxy::Volumes;

use super::*;
use crate::tests::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn a_share_is_shown_with_its_size_and_is_neither_a_block_disk_nor_a_bucket() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let home = create(&admin, "home").await;
    Mount::of(&n2, "home").await.write("a", "text").await;
    let taken = snapshot(&admin, "home", "s").await;
    cluster.env.sleep(A_MOMENT).await;
    let shown = admin.show_disk("home").await.unwrap();
    let sizes = [
        home.size_bytes,
        shown.disk.size_bytes,
        taken.size_bytes,
        admin.list_disks().await.unwrap()[0].size_bytes,
        admin.disk_family("home").await.unwrap()[0].size_bytes,
    ];
    assert_eq!((shown.kind, sizes), (DiskKind::Share, [64 * MIB; 5]));
    assert_eq!(shown.share.unwrap().files, Some(2));
    let page = n2.node.metrics_text().await;
    for series in [
        "hedgerow_share_files{share=\"home\",tenant=\"\"} 2",
        "hedgerow_share_transactions_total{node=\"n2\",share=\"home\"}",
    ] {
        assert!(page.contains(series), "{series} in {page}");
    }

    let volumes = Volumes::new(n1.node.proxy().unwrap());
    volumes.start();
    let catalog = volumes.catalog(|_| true);
    assert!(catalog.open("home", "host").await.is_err());
    assert!(n1.node.objects().bucket("home").await.is_err());
    let block = Bytes::from(vec![1; 4096]);
    for refusal in [
        admin.write_disk(&home, 0, block).await.unwrap_err(),
        admin.read_snapshot(&taken, 0, 4096).await.unwrap_err(),
        admin.page_changes(&taken, None, 0, 1).await.unwrap_err(),
    ] {
        assert_eq!(refusal.code, ErrorCode::Invalid);
        assert!(refusal.message.contains("home is a share"), "{refusal}");
    }
    let deleted = admin.delete_disk(&home).await.unwrap().unwrap();
    assert_eq!(deleted.size_bytes, 64 * MIB);
}

#[tokio::test(start_paused = true)]
async fn only_what_suits_a_share_is_accepted() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "home").await;
    let block = json!({"type": "block"});
    try_create(&admin, "block", block).await.unwrap();
    let named = json!({"access": {"initiators": ["iqn.2004-10.com.example:a"]}});
    let exported = json!({"access": {"exports": [{"clients": "*"}]}});
    let refused = [
        code(try_create(&admin, "..", json!({})).await),
        code(try_create(&admin, "a", json!({"size_bytes": 4096})).await),
        code(try_create(&admin, "a", json!({"size_bytes": 1_u64 << 60})).await),
        code(try_create(&admin, "a", named.clone()).await),
        code(change(&admin, "home", named).await),
        code(change(&admin, "block", exported).await),
        code(resize(&admin, "home", 1 << 60).await),
    ];
    assert_eq!(refused, [ErrorCode::Invalid; 7]);
    assert_eq!(service(&n1).find("block").await, Err(FileError::NotFound));

    let protect = change(&admin, "home", json!({"protected": true}));
    let home = protect.await.unwrap().disk;
    assert_eq!(code(admin.delete_disk(&home).await), ErrorCode::Protected);
    let shrunk = resize(&admin, "home", MIB).await;
    assert_eq!(code(shrunk), ErrorCode::Protected);
}

#[tokio::test(start_paused = true)]
async fn a_full_share_takes_more_once_its_tenant_has_enlarged_it_within_the_quota() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three_large().await;
    let new = form(json!({"name": "acme", "quota_bytes": 8 * MIB}));
    let acme = n1.admin().create_tenant(new, None).await.unwrap();
    let tenant = n1.client(Principal {
        role: Role::Tenant(TenantId(acme.id)),
        ..Principal::local()
    });
    let large = try_create(&tenant, "home", json!({})).await;
    assert_eq!(code(large), ErrorCode::QuotaExceeded);
    let small = json!({"size_bytes": 2 * MIB});
    try_create(&tenant, "home", small).await.unwrap();
    let (mount, data) = (Mount::of(&n2, "home").await, vec![b'x'; 1 << 20]);
    mount.write_at("a", 0, &data).await.unwrap();
    let full = mount.write_at("a", MIB, &data).await;
    assert_eq!(full, Err(FileError::NoSpace));

    let beyond = resize(&tenant, "home", 9 * MIB).await;
    assert_eq!(code(beyond), ErrorCode::QuotaExceeded);
    assert_eq!(resize(&tenant, "home", 8 * MIB).await, Ok(8 * MIB));
    cluster.env.sleep(A_MOMENT).await;
    mount.service.share(mount.root.share).await.unwrap();
    mount.write_at("a", MIB, &data).await.unwrap();
    assert_eq!(mount.total_bytes().await, 8 * MIB);

    cluster.env.sleep(A_MOMENT).await;
    assert_eq!(code(resize(&tenant, "home", MIB).await), ErrorCode::Invalid);
    assert_eq!(resize(&tenant, "home", 4 * MIB).await, Ok(4 * MIB));
    let acme = tenant.show_tenant("acme").await.unwrap();
    assert_eq!(acme.provisioned_bytes, 4 * MIB);
    assert_eq!(mount.read("a").await.len(), 1 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_dedicated_proxies_and_a_shares_limits_hold() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let new = form(json!({"name": "acme", "proxies": ["n2"]}));
    admin.create_tenant(new, None).await.unwrap();
    let limited = json!({"qos": {"max_iops": 10}});
    try_create(&admin, "home", limited).await.unwrap();
    let first = Mount::of(&n1, "home").await;
    first.write("a", "text").await;
    let (file, began) = (first.find("a").await.unwrap(), cluster.env.now());
    for _ in 0..50 {
        let files = first.files().await.unwrap();
        files.read(&Caller::default(), file, 0, 4).await.unwrap();
    }
    assert!(cluster.env.now().since(began) >= Duration::from_secs(3));

    let hand_over = change(
        &admin,
        "home",
        json!({"tenant": "acme", "keep_access": true}),
    );
    hand_over.await.unwrap();
    assert_eq!(first.service.find("home").await, Err(FileError::NotFound));
    assert_eq!(first.try_read("a").await, Err(FileError::AccessDenied));
    assert_eq!(Mount::of(&n2, "home").await.read("a").await, "text");
}
