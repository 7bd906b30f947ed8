//! Buckets under speed limits, and on nodes that are full of buckets.

use futures_util::future::join_all;
use hedgerow_env::TenantId;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{OBJECT_PIECE_BYTES, ObjectError, ObjectRange, VersionChoice};
use serde_json::json;

use super::bucket_management::{form, put};
use super::cluster::{A_WHILE, Cluster, Machine};

async fn create(machine: &Machine, name: &str) {
    let new = form(json!({ "name": name, "partitions": 1 }));
    machine.admin().create_bucket(new, None).await.unwrap();
}

async fn upload(bucket: &Bucket, bytes: usize) -> Result<(), ObjectError> {
    let mut staging = bucket.stage_object("key", None, Default::default()).await?;
    staging.write(&vec![7; bytes]).await?;
    let body = staging.finish().await?;
    let putting = bucket.put("key", body, Default::default(), Default::default());
    putting.await.map(drop)
}

async fn limit(cluster: &Cluster, machine: &Machine, bytes_per_second: usize) {
    let seen = machine.admin().show_disk("slow").await.unwrap();
    let change = form(json!({ "qos": { "max_bytes_per_second": bytes_per_second } }));
    machine.admin().change_disk(&seen, change).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
}

#[tokio::test(start_paused = true)]
async fn a_speed_limit_cuts_off_no_download_that_has_begun() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three_large().await;
    create(&n1, "slow").await;
    let bucket = n1.node.objects().bucket("slow").await.unwrap();
    upload(&bucket, 2 * OBJECT_PIECE_BYTES).await.unwrap();
    let open = |_| bucket.get("key", VersionChoice::Current, ObjectRange::All);
    let downloads = join_all((0..60).map(open)).await;
    // Each piece now waits for up to a minute, which is longer than the holder lets it.
    limit(&cluster, &n1, OBJECT_PIECE_BYTES).await;
    let began = cluster.env.now();
    let finish = async |download: Result<hedgerow_namespace::Download, _>| {
        let (mut download, mut bytes) = (download.unwrap(), 0);
        while let Some(data) = download.next().await.unwrap() {
            bytes += data.len();
        }
        bytes
    };
    let sizes = join_all(downloads.into_iter().map(finish)).await;
    assert_eq!(sizes, [2 * OBJECT_PIECE_BYTES; 60]);
    assert!(cluster.env.now().since(began).as_secs() >= 50);
}

#[tokio::test(start_paused = true)]
async fn the_first_piece_of_an_upload_counts_against_the_limit() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three_large().await;
    create(&n1, "slow").await;
    limit(&cluster, &n1, OBJECT_PIECE_BYTES).await;
    let bucket = n1.node.objects().bucket("slow").await.unwrap();
    let began = cluster.env.now();
    for _ in 0..8 {
        upload(&bucket, 2 * OBJECT_PIECE_BYTES).await.unwrap();
    }
    assert!(cluster.env.now().since(began).as_secs() >= 13);
}

#[tokio::test(start_paused = true)]
async fn a_full_node_passes_buckets_on_and_keeps_them_when_all_are_full() {
    hedgerow_env::Knob::HeldDisks.set(Some(2));
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three_large().await;
    let names = Vec::from_iter((0..7).map(|number| format!("bucket{number}")));
    for name in &names {
        create(&n1, name).await;
    }
    let mut holders = Vec::new();
    for name in &names {
        put(&n1, name, "key").await;
        holders.extend(n1.admin().show_disk(name).await.unwrap().attached_to);
    }
    holders.sort();
    assert_eq!(holders, ["n1", "n1", "n1", "n2", "n2", "n3", "n3"]);
}

#[tokio::test(start_paused = true)]
async fn pages_of_buckets_have_only_those_of_the_tenant() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three_large().await;
    super::bucket_management::tenant(&n1, "acme").await;
    for name in ["aaa", "ccc", "eee"] {
        create(&n1, name).await;
    }
    let theirs = form(json!({ "name": "bbb", "tenant": "acme" }));
    n1.admin().create_bucket(theirs, None).await.unwrap();
    let disk = form(json!({ "name": "ddd", "size_bytes": 1 << 20 }));
    n1.admin().provision_disk(disk, None).await.unwrap();
    let page = async |tenant, after| {
        let store = n1.node.objects();
        let (buckets, has_more) = store
            .service()
            .bucket_page(TenantId(tenant), (after, 2))
            .await
            .unwrap();
        let names = buckets.into_iter().map(|it| it.disk.record.name);
        (Vec::from_iter(names).join(" "), has_more)
    };
    assert_eq!(page(0, "").await, ("aaa ccc".into(), true));
    assert_eq!(page(0, "ccc").await, ("eee".into(), false));
    assert_eq!(page(1, "").await, ("bbb".into(), false));
}

#[tokio::test(start_paused = true)]
async fn a_clone_is_degraded_by_the_containers_of_its_image() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let image = form(json!({ "name": "image", "size_bytes": 1 << 20 }));
    let image = admin.provision_disk(image, None).await.unwrap().disk;
    (admin.write_disk(&image, 0, vec![1; 4096].into()).await).unwrap();
    let clone = form(json!({ "name": "clone" }));
    admin.clone_disk("image", clone, None).await.unwrap();
    cluster.kill(3, n3);
    cluster.env.sleep(2 * A_WHILE).await;
    let shown = serde_json::to_value(admin.show_disk("clone").await.unwrap()).unwrap();
    assert_eq!(shown["replication"]["health"], "degraded", "{shown:#}");
}
