//! A tenant's speed limit, classes, suspension and usage in a cluster of three whole nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_admin::{ErrorCode, GapKind, RoleName, Usage, UsageFigures};
use hedgerow_ports::{BlockCatalog as _, BlockDevice, BlockSession, OpenError, OperationTag};
use hedgerow_protocol::{ObjectError, ObjectRange, PolicyChange, Principal, VersionChoice};
use hedgerow_proxy::Volumes;
use serde_json::{Value, json};

use super::access::log_in;
use super::cluster::{Cluster, Machine};
use super::objects::{get, put};
use super::tenants::{change, code, create, form, tenant};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

async fn set_terms(at: &Machine, json: Value) {
    let admin = at.admin();
    let seen = admin.show_tenant("acme").await.unwrap();
    admin.change_tenant(&seen, form(json)).await.unwrap();
}

async fn volumes_of(at: &Machine) -> Volumes {
    let volumes = Volumes::new(at.node.proxy().unwrap());
    volumes.start();
    assert!(volumes.refresh(SECOND).await);
    volumes
}

async fn open(volumes: &Volumes, disk: &str) -> Result<BlockSession, OpenError> {
    volumes.catalog(|_| true).open(disk, "host").await
}

/// A new disk of the tenant that `at` serves, with the registry that keeps it served.
async fn served(at: &Machine, owner: &Principal, name: &str) -> (Arc<dyn BlockDevice>, Volumes) {
    let client = at.client(owner.clone());
    create(&client, name, json!({})).await.unwrap();
    let volumes = volumes_of(at).await;
    (open(&volumes, name).await.unwrap().device, volumes)
}

/// The reads that each of `devices` completes in `seconds`, all at once and four deep.
async fn race(cluster: &Cluster, devices: &[&Arc<dyn BlockDevice>], seconds: u32) -> Vec<u32> {
    let end = cluster.env.now() + SECOND * seconds;
    let reader = async |device: &Arc<dyn BlockDevice>| {
        let mut reads = 0;
        while cluster.env.now() < end {
            device.read(0, 4096).await.unwrap();
            reads += 1;
        }
        reads
    };
    let four_deep = async |device| join_all([device; 4].map(reader)).await.iter().sum();
    join_all(devices.iter().copied().map(four_deep)).await
}

async fn usage(at: &Machine) -> (UsageFigures, Usage) {
    let usage = at.admin().usage(Some("acme"), None).await.unwrap();
    (usage.tenants[0].total.clone(), usage)
}

#[tokio::test(start_paused = true)]
async fn a_tenants_limit_holds_over_all_nodes_and_follows_the_load() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let acme = tenant(&n1, "acme", None).await;
    set_terms(&n1, json!({"qos": {"max_iops": 300}})).await;
    let disks = [(&n1, "a"), (&n2, "b"), (&n3, "c")].map(|(at, name)| served(at, &acme, name));
    let disks = join_all(disks).await;
    let [a, b, c] = [0, 1, 2].map(|index| &disks[index].0);
    for busy in [&[a, b, c][..], &[b], &[a, c]] {
        race(&cluster, busy, 3).await;
        let reads = race(&cluster, busy, 10).await;
        let fair = 3000 / u32::try_from(busy.len()).unwrap();
        let is_fair = reads.iter().all(|reads| reads.abs_diff(fair) <= fair / 10);
        assert!(is_fair, "{reads:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_confined_tenant_gets_only_its_classes() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let client = n2.client(tenant(&n1, "acme", None).await);
    create(&client, "before", json!({"class": "gold"}))
        .await
        .unwrap();
    set_terms(&n1, json!({"classes": ["bronze", "silver"]})).await;

    let plain = create(&client, "plain", json!({})).await.unwrap();
    assert_eq!(plain.class.as_deref(), Some("bronze"));
    for wish in [
        json!({"class": "gold"}),
        json!({"class": null}),
        json!({"replication_factor": 2}),
        json!({"class": "silver", "replication_factor": 2}),
    ] {
        let changed = change(&client, "plain", wish.clone()).await;
        assert_eq!(code(changed), ErrorCode::Forbidden, "{wish}");
        if wish["class"].is_string() || wish.get("class").is_none() {
            let created = create(&client, "new", wish.clone()).await;
            assert_eq!(code(created), ErrorCode::Forbidden, "{wish}");
        }
    }
    let more = PolicyChange {
        replication_factor: Some(2),
        ..PolicyChange::default()
    };
    assert_eq!(
        code(client.set_policy(&plain, more).await),
        ErrorCode::Forbidden
    );
    let clone = client.clone_disk("before", form(json!({"name": "copy"})), None);
    assert_eq!(clone.await.unwrap().class.as_deref(), Some("bronze"));

    change(&client, "before", json!({"description": "kept"}))
        .await
        .unwrap();
    change(&client, "plain", json!({"class": "silver"}))
        .await
        .unwrap();
    change(
        &n1.admin(),
        "plain",
        json!({"class": "bronze", "replication_factor": 2}),
    )
    .await
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_suspended_tenant_is_closed_to_clients_and_open_to_operators() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three_large().await;
    let client = log_in(&n2, "acme", RoleName::Tenant).await;
    create(&client, "disk", json!({})).await.unwrap();
    let bucket = form(json!({"name": "photos"}));
    client.create_bucket(bucket, None).await.unwrap();
    let (volumes, store) = (volumes_of(&n2).await, n2.node.objects().for_clients());
    let session = open(&volumes, "disk").await.unwrap();
    let opened = store.bucket("photos").await.unwrap();
    put(&opened, "key", b"data").await.unwrap();
    put(&opened, "large", &vec![7; 6 << 20]).await.unwrap();
    let download = opened.get("large", VersionChoice::Current, ObjectRange::All);
    let mut download = download.await.unwrap();

    set_terms(&n1, json!({"suspended": true})).await;
    cluster
        .env
        .timeout(3 * SECOND, session.withdrawn)
        .await
        .unwrap();
    cluster.env.sleep(2 * SECOND).await;
    assert!(open(&volumes, "disk").await.is_err());
    assert!(matches!(
        store.bucket("photos").await,
        Err(ObjectError::Denied(_))
    ));
    let ended = loop {
        match download.next().await {
            Ok(Some(_)) => {}
            ended => break ended,
        }
    };
    assert!(matches!(ended, Err(ObjectError::Denied(_))), "{ended:?}");
    assert_eq!(code(client.show_disk("disk").await), ErrorCode::Forbidden);
    assert!(client.show_tenant("acme").await.unwrap().suspended);
    client.usage(None, None).await.unwrap();
    let for_operators = n1.node.objects().bucket("photos").await.unwrap();
    assert_eq!(get(&for_operators, "key").await.unwrap(), b"data");

    set_terms(&n1, json!({"suspended": false})).await;
    cluster.env.sleep(3 * SECOND).await;
    open(&volumes, "disk").await.unwrap();
    let opened = store.bucket("photos").await.unwrap();
    assert_eq!(get(&opened, "key").await.unwrap(), b"data");
    assert!(n1.admin().tokens().await.unwrap()[0].last_used_at.is_some());
}

#[tokio::test(start_paused = true)]
async fn usage_counts_clients_bytes_through_a_restart_and_names_the_gap_of_a_crash() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (acme, other) = (
        tenant(&n1, "acme", None).await,
        tenant(&n1, "other", None).await,
    );
    let (device, volumes) = served(&n2, &acme, "a").await;
    let data = vec![7; 8192].into();
    device.write(0, data, OperationTag(1)).await.unwrap();
    device.read(0, 4096).await.unwrap();
    let copy = device.copy_from(&*device, (512, 65_536), 4096, OperationTag(2));
    copy.await.unwrap();
    drop((device, volumes));
    let n2 = cluster.restart(2, n2).await;
    let (figures, whole) = usage(&n1).await;
    assert_eq!((figures.read_bytes, figures.written_bytes), (4096, 8192));
    assert_eq!(whole.gaps, []);

    cluster.env.sleep(240 * SECOND).await;
    let (figures, _) = usage(&n1).await;
    let minutes = figures.provisioned_byte_hours * 60 / MIB;
    assert!((2..=5).contains(&minutes), "{figures:?}");
    let part = figures.provisioned_byte_hours / figures.stored_byte_hours;
    assert_eq!(part, MIB / (8192 + 4096));

    let (device, volumes) = served(&n3, &acme, "b").await;
    device.read(0, 4096).await.unwrap();
    drop((device, volumes));
    cluster.kill(3, n3);
    cluster.env.sleep(40 * SECOND).await;
    let gap = usage(&n1).await.1.gaps.remove(0);
    assert_eq!(
        (gap.kind, gap.node.as_deref()),
        (GapKind::Traffic, Some("n3"))
    );

    let client = n2.client(other);
    assert_eq!(
        code(client.usage(Some("acme"), None).await),
        ErrorCode::NotFound
    );
    let own = client.usage(None, None).await.unwrap();
    assert_eq!((own.tenants.len(), &own.gaps[0].node), (1, &None));
}
