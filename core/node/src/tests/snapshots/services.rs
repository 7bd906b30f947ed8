//! The data services as operators meet them: classes, clones and savings.

use hedgerow_admin::{AdminClient, AdminError, DiskDetails, ErrorCode, Savings};
use serde_json::{Value, json};

use super::{BLOCK, Host, clone, code, form, snapshot, volumes, write};
use crate::tests::PURGE;
use crate::tests::cluster::{A_WHILE, Cluster};

const SIZE_BYTES: u64 = 1 << 20;

async fn create(client: &AdminClient, name: &str, more: Value) -> Result<DiskDetails, AdminError> {
    let mut spec = json!({"name": name, "size_bytes": SIZE_BYTES, "block_size": BLOCK});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    client.provision_disk(form(spec), None).await
}

async fn change(client: &AdminClient, name: &str, json: Value) -> Result<DiskDetails, AdminError> {
    let seen = client.show_disk(name).await?;
    client.change_disk(&seen, form(json)).await
}

/// Whether the disk deduplicates, and whether it is cached.
fn services(details: &DiskDetails) -> (bool, bool) {
    let policy = &details.disk.policy;
    (policy.deduplication, policy.client_cache)
}

fn warns(details: &DiskDetails, text: &str) -> bool {
    details.warnings.iter().any(|one| one.contains(text))
}

#[tokio::test(start_paused = true)]
async fn a_new_class_gives_a_disk_its_cache_but_no_deduplication() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, silver) = (n1.admin(), || json!({"class": "silver"}));
    create(&admin, "old", json!({})).await.unwrap();
    let new = create(&admin, "new", silver()).await.unwrap();
    assert_eq!(services(&new), (true, true));
    let old = admin.show_disk("old").await.unwrap();
    assert_eq!(services(&old), (false, false));
    let old = change(&admin, "old", silver()).await.unwrap();
    assert_eq!(services(&old), (false, true));
    assert!(warns(&old, "deduplication stays off"), "{old:?}");
}

#[tokio::test(start_paused = true)]
async fn a_clone_keeps_deduplication_and_no_disk_is_left_plain_in_silence() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create(&admin, "a", json!({"class": "silver"}))
        .await
        .unwrap();
    let bronze = clone(&admin, "a", json!({"name": "b", "class": "bronze"}));
    assert_eq!(services(&bronze.await.unwrap()), (true, false));

    let secret = json!({"name": "secret", "encryption": "xchacha20-poly1305"});
    admin.create_class(form(secret), None).await.unwrap();
    let cloned = clone(&admin, "a", json!({"name": "c", "class": "secret"}));
    assert_eq!(code(cloned.await), ErrorCode::Invalid);
    let changed = change(&admin, "a", json!({"class": "secret"}));
    assert_eq!(code(changed.await), ErrorCode::Invalid);
    let without_keys = create(&admin, "c", json!({"class": "secret"})).await;
    let message = without_keys.unwrap_err().message;
    assert!(message.contains("no key service"), "{message}");
    assert_eq!(code(admin.show_disk("c").await), ErrorCode::NotFound);
}

#[tokio::test(start_paused = true)]
async fn each_saving_is_counted_once_also_after_the_first_writer_is_deleted() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, volumes) = (n1.admin(), volumes(&n2));
    let (fills, data_bytes) = ([1, 2, 3, 4, 5, 6, 7, 8], 8 * BLOCK);
    let mut disks = Vec::new();
    for name in ["a", "b"] {
        let made = create(&admin, name, json!({"class": "silver"})).await;
        disks.push(made.unwrap().disk);
        Host::open(&volumes, name).await.write(0, &fills).await;
        cluster.env.sleep(A_WHILE).await;
    }
    let of_cluster = async || admin.status_with_savings().await.unwrap().savings.unwrap();
    let saved = |all: Savings| (all.thin_provisioning_bytes, all.deduplication_bytes);
    let (empty_bytes, both) = (SIZE_BYTES - data_bytes, of_cluster().await);
    assert_eq!(saved(both), (2 * empty_bytes, data_bytes));
    assert_eq!(both.compression_bytes + both.stored_bytes, data_bytes);
    assert!(both.compression_bytes > data_bytes / 2, "{both:?}");
    let copy = admin.disk_savings("b").await.unwrap();
    assert_eq!(
        (saved(copy), copy.stored_bytes),
        ((empty_bytes, data_bytes), 0)
    );
    let shown = admin.show_disk("b").await.unwrap();
    assert_eq!(shown.used_bytes, Some(data_bytes));

    admin.delete_disk_with(&disks[0], PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let one = of_cluster().await;
    assert_eq!(saved(one), (empty_bytes, 0));
    assert_eq!(one.stored_bytes, both.stored_bytes);
    assert_eq!(Host::open(&volumes, "b").await.read(0, 8).await, fills);
}

#[tokio::test(start_paused = true)]
async fn a_revert_saves_nothing() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, mut random) = (n1.admin(), hedgerow_env::Random::from_seed(1));
    for service in ["compression", "deduplication"] {
        let made = create(&admin, service, json!({ service: true })).await;
        let disk = made.unwrap().disk;
        let mut overwrite = async || {
            let mut data = vec![0; 8 * 4096];
            random.fill(&mut data);
            admin.write_disk(&disk, 0, data.into()).await.unwrap();
        };
        overwrite().await;
        let taken = snapshot(&admin, service, "first").await;
        overwrite().await;
        cluster.env.sleep(2 * A_WHILE).await;
        admin.revert_to(&taken, None).await.unwrap();
        cluster.env.sleep(A_WHILE).await;
        let own = admin.disk_savings(service).await.unwrap();
        let saved = (own.compression_bytes, own.deduplication_bytes);
        assert_eq!((saved, own.logical_bytes), ((0, 0), 16 * BLOCK), "{own:?}");
    }
    let all = admin.status_with_savings().await.unwrap().savings.unwrap();
    assert_eq!((all.compression_bytes, all.deduplication_bytes), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn erasure_coding_comes_from_a_class_is_inherited_and_can_be_turned_off() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let option = |disk: DiskDetails| json!([disk.erasure, disk.erasure_after_seconds]);
    let class = json!({"name": "cold", "erasure": "2+1", "erasure_after_seconds": 60});
    admin.create_class(form(class), None).await.unwrap();
    let made = create(&admin, "a", json!({"class": "cold"})).await.unwrap();
    assert!(warns(&made, "no spare node"), "{made:?}");
    assert_eq!(option(made), json!(["2+1", 60]));
    let cloned = clone(&admin, "a", json!({"name": "b"})).await.unwrap();
    assert_eq!(option(cloned), json!(["2+1", 60]));
    for (edit, expected) in [
        (json!({"erasure_after_seconds": 5}), json!(["2+1", 5])),
        (json!({"protected": true}), json!(["2+1", 5])),
        (json!({"erasure": "off"}), json!([null, null])),
        (json!({"erasure": "2+1"}), json!(["2+1", 5])),
        (json!({"class": "bronze"}), json!([null, null])),
    ] {
        let changed = change(&admin, "b", edit).await.unwrap();
        assert_eq!(option(changed), expected);
    }

    let shared = json!({"name": "shared", "erasure": "2+1", "deduplication": true});
    let refused = [
        code(admin.create_class(form(shared), None).await),
        code(create(&admin, "c", json!({"class": "silver", "erasure": "2+1"})).await),
        code(create(&admin, "c", json!({"erasure": "4+2"})).await),
        code(create(&admin, "c", json!({"erasure_after_seconds": 5})).await),
        code(change(&admin, "a", json!({"replication_factor": 1})).await),
    ];
    assert_eq!(refused, [ErrorCode::Invalid; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_parent_is_coded_by_the_placement_rule_of_its_clone() {
    // Two racks can hold 2+1 only for a disk that is not rack-aware.
    let mut cluster = Cluster::empty();
    let (n1, _n2) = (cluster.add(1).await, cluster.add(2).await);
    cluster.location.rack = "two".into();
    let _n3 = cluster.add(3).await;
    n1.open_new_disks().await;
    let admin = n1.admin();
    let parent = create(&admin, "parent", json!({"placement": "rack-aware"})).await;
    let parent = parent.unwrap().disk;
    write(&admin, &parent, 0, &[1, 2, 3, 4]).await;
    let spec = json!({
        "name": "heir", "placement": "agnostic", "erasure": "2+1", "erasure_after_seconds": 1,
    });
    clone(&admin, "parent", spec).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    admin.delete_disk_with(&parent, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;

    let coding = admin.status().await.unwrap().outlook.disk_coding;
    let coding = &coding["parent (deleted, kept for its clones)"];
    assert_eq!(coding.waiting_bytes, 0, "{coding:?}");
    assert!(coding.coded_bytes > 0, "{coding:?}");
    let volumes = volumes(&n1);
    let host = Host::open(&volumes, "heir").await;
    assert_eq!(host.read(0, 4).await, [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_codec_without_compression_is_refused_by_every_request() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let as_forms_send = json!({"compression": false, "codec": "snappy"});
    create(&admin, "a", as_forms_send).await.unwrap();
    let class = admin.create_class(form(json!({"name": "own"})), None).await;
    let both = || json!({"compression": false, "codec": "zstd"});
    let named = || json!({"name": "new", "compression": false, "codec": "zstd"});
    let refused = [
        code(create(&admin, "new", both()).await),
        code(change(&admin, "a", both()).await),
        code(clone(&admin, "a", named()).await),
        code(admin.create_bucket(form(named()), None).await),
        code(admin.create_class(form(named()), None).await),
        code(admin.change_class(&class.unwrap(), form(both())).await),
    ];
    assert_eq!(refused, [ErrorCode::Invalid; 6]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_too_few_nodes_still_exports_a_snapshot() {
    let mut cluster = Cluster::empty();
    cluster.roles = hedgerow_protocol::Roles::PAGES.with(hedgerow_protocol::Roles::PROXY);
    let (mut cluster, [n1, _n2, _n3]) = cluster.with_three().await;
    cluster.roles = hedgerow_protocol::Roles::HBLOCK;
    let stores = [
        cluster.add(4).await,
        cluster.add(5).await,
        cluster.add(6).await,
    ];
    cluster.env.sleep(A_WHILE).await;
    let admin = n1.admin();
    let disk = create(&admin, "a", json!({})).await.unwrap().disk;
    write(&admin, &disk, 0, &[1, 2]).await;
    super::snapshot(&admin, "a", "kept").await;
    let [_n4, _n5, n6] = stores;
    let lost = n6.id();
    cluster.kill(6, n6);
    cluster.env.sleep(A_WHILE).await;
    admin.remove_node(&lost).await.unwrap();

    let spec = |read_only| json!({"name": "b", "snapshot": "kept", "read_only": read_only});
    let writable = clone(&admin, "a", spec(false)).await.unwrap_err();
    assert!(writable.message.contains("needs 3 nodes"), "{writable}");
    let export = clone(&admin, "a", spec(true)).await.unwrap();
    assert_eq!(export.disk.replication_factor, 3);
    let volumes = volumes(&n1);
    assert_eq!(Host::open(&volumes, "b").await.read(0, 2).await, [1, 2]);
}
