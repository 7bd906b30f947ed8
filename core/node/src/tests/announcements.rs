//! A disk that no node exports and a full data directory show in alerts, health and metrics.

use std::sync::Arc;

use hedgerow_admin::Severity::{self, Critical, Warning};
use hedgerow_admin::{ClusterStatus, Health, roll_obstacle};
use hedgerow_disk::testing::FaultDisk;
use serde_json::{Value, from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use crate::{Exports, NfsConfig, Portmapper};

const GIB: u64 = 1 << 30;

async fn create(machine: &Machine, mut spec: Value) {
    spec["size_bytes"] = json!(64 << 20);
    let admin = machine.admin();
    let made = admin.provision_disk(from_value(spec).unwrap(), None);
    made.await.unwrap();
}

/// Creates the tenant `acme` with its proxy `n2`.
async fn dedicate(machine: &Machine) {
    let spec = json!({"name": "acme", "proxies": ["n2"]});
    let admin = machine.admin();
    let made = admin.create_tenant(from_value(spec).unwrap(), None);
    made.await.unwrap();
}

async fn rename_n2(cluster: &mut Cluster, n2: Machine) -> Machine {
    cluster.configure = |config| config.name = "n2.example.org".into();
    let n2 = cluster.restart(2, n2).await;
    cluster.env.sleep(A_WHILE).await;
    n2
}

async fn check(machine: &Machine, health: Health, alerts: &[(&str, Severity)]) -> ClusterStatus {
    let status = machine.admin().status().await.unwrap();
    let found = Vec::from_iter(status.alerts.iter().map(|it| (it.id.as_str(), it.severity)));
    assert_eq!(
        (status.health, found.as_slice()),
        (health, alerts),
        "{:?}",
        status.warnings
    );
    status
}

async fn has_sample(machine: &Machine, sample: &str) -> bool {
    let page = machine.node.metrics_text().await;
    page.lines().any(|line| line == sample)
}

#[tokio::test(start_paused = true)]
async fn what_a_renamed_proxy_leaves_unserved_is_named_until_the_tenant_follows() {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    let mut nfs = NfsConfig::new("n1:2049");
    nfs.portmapper = Portmapper::Off;
    cluster.nfs = Some(nfs);
    let n1 = cluster.add(1).await;
    cluster.nfs = None;
    let (n2, _n3) = (cluster.add(2).await, cluster.add(3).await);
    let admin = n1.admin();
    dedicate(&n1).await;
    create(&n1, json!({"name": "closed", "tenant": "acme"})).await;
    n1.open_new_disks().await;
    create(&n1, json!({"name": "public"})).await;
    create(&n1, json!({"name": "db", "tenant": "acme"})).await;
    let bucket = from_value(json!({"name": "photos", "tenant": "acme"})).unwrap();
    admin.create_bucket(bucket, None).await.unwrap();
    check(&n1, Health::Ok, &[]).await;

    // The tenant's proxy has no NFS gateway.
    create(
        &n1,
        json!({"name": "home", "tenant": "acme", "type": "nfs"}),
    )
    .await;
    check(&n1, Health::Ok, &[("not_exported:home", Warning)]).await;

    let _n2 = rename_n2(&mut cluster, n2).await;
    let expected = [
        ("not_exported:db", Critical),
        ("not_exported:home", Critical),
        ("not_exported:photos", Critical),
        ("not_exported:closed", Warning),
    ];
    let status = check(&n1, Health::Critical, &expected).await;
    let warning = &status.warnings[0];
    assert!(warning.contains("acme, n2, were renamed"), "{warning}");
    assert_eq!(roll_obstacle(&status, &[]), None);
    let sample = r#"hedgerow_cluster_unexported_disks{severity="critical"} 3"#;
    assert!(has_sample(&n1, sample).await);

    let acme = admin.show_tenant("acme").await.unwrap();
    let change = from_value(json!({"proxies": ["n1"]})).unwrap();
    admin.change_tenant(&acme, change).await.unwrap();
    check(&n1, Health::Ok, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_outside_every_list_of_exports_is_named_unless_it_is_closed() {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    cluster.configure = |config| {
        config.iscsi.as_mut().unwrap().exports = Exports::Names(vec!["listed".into()]);
    };
    let n1 = cluster.add(1).await;
    let _others = (cluster.add(2).await, cluster.add(3).await);
    create(&n1, json!({"name": "closed"})).await;
    n1.open_new_disks().await;
    create(&n1, json!({"name": "listed"})).await;
    create(&n1, json!({"name": "other"})).await;
    check(&n1, Health::Ok, &[("not_exported:other", Warning)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_gateways_misses_no_export() {
    let (mut cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    dedicate(&n1).await;
    create(&n1, json!({"name": "public"})).await;
    create(&n1, json!({"name": "db", "tenant": "acme"})).await;
    let _n2 = rename_n2(&mut cluster, n2).await;
    check(&n1, Health::Ok, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_only_proxy_is_down_is_critical() {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    let (cluster, [n1, n2, _n3]) = cluster.with_three().await;
    dedicate(&n1).await;
    create(&n1, json!({"name": "public"})).await;
    create(&n1, json!({"name": "db", "tenant": "acme"})).await;
    cluster.kill(2, n2);
    cluster.env.sleep(2 * A_WHILE).await;
    let expected = [("not_exported:db", Critical), ("node_down:n2", Warning)];
    check(&n1, Health::Critical, &expected).await;
}

#[tokio::test(start_paused = true)]
async fn a_data_directory_is_named_before_it_is_full_and_until_it_has_room() {
    let (cluster, disk) = (Cluster::empty(), Arc::new(FaultDisk::new(2)));
    // A large file system with room for years is not nearly full, whatever its percentage.
    disk.set_root_space(2 * GIB, 100 * GIB);
    let n1 = cluster.add(1).await;
    let (n2, _n3) = (cluster.start(2, disk).await, cluster.add(3).await);
    cluster.env.sleep(A_WHILE).await;
    check(&n1, Health::Ok, &[]).await;
    let id = "data_directory_full:n2";
    for (free_bytes, health, alerts) in [
        (GIB / 2, Health::Ok, vec![(id, Warning)]),
        (0, Health::Degraded, vec![(id, Critical)]),
        (2 * GIB, Health::Ok, vec![]),
    ] {
        n2.disk.set_root_space(free_bytes, 100 * GIB);
        cluster.env.sleep(A_WHILE).await;
        check(&n1, health, &alerts).await;
        let count = alerts.len();
        let sample = format!(r#"hedgerow_conditions{{node="n2",cause="data_directory"}} {count}"#);
        assert!(has_sample(&n2, &sample).await);
    }
}
