//! Whole nodes in one process: health and maintenance agree on which node can stop.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hedgerow_admin::{AdminClient, AdminError, Disk, Health};
use hedgerow_protocol::Location;
use serde_json::{Value, from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use crate::tests::PURGE;

const CONTAINER_BYTES: u64 = 1 << 30;
const CONTAINERS: u64 = 4;

/// Starts one node for each of `places`, such as `a/1` for rack 1 of data centre a.
async fn start(places: &str) -> (Cluster, Vec<Machine>) {
    let (mut cluster, mut machines) = (Cluster::empty(), Vec::new());
    for place in places.split(' ') {
        add(&mut cluster, &mut machines, place).await;
    }
    (cluster, machines)
}

async fn add(cluster: &mut Cluster, machines: &mut Vec<Machine>, place: &str) {
    let (data_centre, rack) = place.split_once('/').unwrap();
    cluster.location = Location {
        data_centre: data_centre.into(),
        rack: rack.into(),
    };
    machines.push(cluster.add(machines.len() as u64 + 1).await);
}

async fn create(admin: &AdminClient, policy: Value) -> (Disk, Vec<String>) {
    let mut spec = json!({"name": "db", "size_bytes": CONTAINERS * CONTAINER_BYTES});
    (spec.as_object_mut().unwrap()).extend(policy.as_object().unwrap().clone());
    let created = admin.provision_disk(from_value(spec).unwrap(), None);
    let details = created.await.unwrap();
    (details.disk, details.warnings)
}

async fn write_each_container(admin: &AdminClient, disk: &Disk) {
    for index in 0..CONTAINERS {
        let data = Bytes::from(vec![7; 4096]);
        let written = admin.write_disk(disk, index * CONTAINER_BYTES, data);
        written.await.unwrap();
    }
}

async fn maintain(admin: &AdminClient, node: &str) -> Result<(), AdminError> {
    let duration = Some(Duration::from_secs(3600));
    admin.set_maintenance(node, duration, false).await.map(drop)
}

/// Checks the verdict, and that exactly the `needed` nodes are named by health and refused a
/// maintenance. Returns the warning.
async fn check(machines: &[Machine], health: Health, needed: &[&str]) -> String {
    let admin = machines[0].admin();
    let status = admin.status().await.unwrap();
    assert_eq!(status.health, health, "{:?}", status.warnings);
    let mut warnings = status.warnings.into_iter();
    let warning = warnings.find(|text| text.contains("cannot stop"));
    let warning = warning.unwrap_or_default();
    for name in status.nodes.iter().map(|node| node.name.as_str()) {
        let is_needed = needed.contains(&name);
        assert_eq!(warning.contains(name), is_needed, "{name}: {warning}");
        let answer = maintain(&admin, name).await;
        assert_eq!(answer.is_err(), is_needed, "{name}: {answer:?}");
        admin.set_maintenance(name, None, false).await.unwrap();
    }
    warning
}

#[tokio::test(start_paused = true)]
async fn a_node_that_every_write_needs_degrades_health_until_a_node_is_added() {
    for (places, placement, copies, lone, domains) in [
        ("a/1 a/1 a/2", "rack-aware", 3, "n3", "two racks"),
        ("a/1 b/1 a/2", "data-centre-aware", 3, "n2", "two data"),
        ("a/1 a/1 a/1 a/2", "rack-aware", 4, "n4", "two racks"),
        // The disk stays in data centre a, so n4 is no spare.
        ("a/1 a/1 a/2 b/1", "rack-aware", 3, "n3", "Add a node in a"),
    ] {
        let (mut cluster, mut machines) = start(places).await;
        let admin = machines[0].admin();
        check(&machines, Health::Ok, &[]).await;
        let policy = json!({"placement": placement, "replication_factor": copies});
        let (disk, warnings) = create(&admin, policy).await;
        // The disk has no container yet, but its first write would wait.
        let warning = check(&machines, Health::Degraded, &[lone]).await;
        assert!(warning.contains("writes to db") && warning.contains(domains));
        assert!(warnings.contains(&warning), "{warnings:?}");
        write_each_container(&admin, &disk).await;
        cluster.env.sleep(A_WHILE).await;
        check(&machines, Health::Degraded, &[lone]).await;

        add(&mut cluster, &mut machines, "a/2").await;
        check(&machines, Health::Ok, &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_without_a_node_that_a_spare_can_replace() {
    // In both layouts n4 has the only copy of some container in its rack.
    for places in ["a/1 a/1 a/2 a/2", "a/1 a/1 a/1 a/2"] {
        let (cluster, mut machines) = start(places).await;
        let admin = machines[0].admin();
        let (disk, _) = create(&admin, json!({"placement": "rack-aware"})).await;
        write_each_container(&admin, &disk).await;
        cluster.env.sleep(A_WHILE).await;
        check(&machines, Health::Ok, &[]).await;

        maintain(&admin, "n4").await.unwrap();
        assert!(maintain(&admin, "n3").await.is_err());
        cluster.kill(4, machines.pop().unwrap());
        write_each_container(&admin, &disk).await;
    }
}

#[tokio::test(start_paused = true)]
async fn health_stays_ok_but_names_the_nodes_that_a_disk_of_two_copies_needs() {
    let (cluster, machines) = start("a/1 a/1 b/1").await;
    let admin = machines[0].admin();
    let policy = json!({"placement": "rack-aware", "replication_factor": 2});
    let (disk, _) = create(&admin, policy).await;
    write_each_container(&admin, &disk).await;
    cluster.env.sleep(A_WHILE).await;
    let warning = check(&machines, Health::Ok, &["n1", "n2"]).await;
    let advice = "more copies of db (CLI: --replication-factor)";
    let is_true = warning.contains(advice) && !warning.contains("Wait");
    assert!(is_true, "{warning}");
}

#[tokio::test(start_paused = true)]
async fn a_disk_without_a_container_needs_the_nodes_that_its_first_write_would() {
    let (_cluster, machines) = start("a/1 a/1 b/1").await;
    let policy = json!({"placement": "rack-aware", "replication_factor": 2});
    create(&machines[0].admin(), policy).await;
    let warning = check(&machines, Health::Ok, &["n1", "n2"]).await;
    assert!(warning.contains("need 2 nodes in a"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn no_single_copy_lands_on_a_node_whose_maintenance_is_granted() {
    let (cluster, machines) = start("a/1 a/1 a/1").await;
    let admin = machines[0].admin();
    let size_bytes = 16 * CONTAINER_BYTES;
    // The writes begin just before the request, some time after it, or as soon as it is answered.
    let before = [1, 2, 3].map(|request_ms| (request_ms, Some(0)));
    let after = [Some(0), Some(1), Some(5), Some(20), Some(100), None].map(|it| (0, it));
    for (request_ms, delay_ms) in before.into_iter().chain(after) {
        let policy = json!({"replication_factor": 1, "size_bytes": size_bytes});
        let (disk, _) = create(&admin, policy).await;
        let write = async || {
            let write =
                |index| admin.write_disk(&disk, index * CONTAINER_BYTES, vec![7; 4096].into());
            assert!(join_all((0..16).map(write)).await.iter().all(Result::is_ok));
        };
        let meanwhile = async {
            if let Some(delay_ms) = delay_ms {
                cluster.env.sleep(Duration::from_millis(delay_ms)).await;
                write().await;
            }
        };
        let request = async {
            cluster.env.sleep(Duration::from_millis(request_ms)).await;
            maintain(&admin, "n3").await
        };
        let is_granted = join(request, meanwhile).await.0.is_ok();
        if delay_ms.is_none() {
            assert!(is_granted);
            write().await;
        }
        let nodes = admin.locate_disk("db").await.unwrap().nodes;
        let has_data = nodes.iter().any(|it| it.name == "n3" && it.containers > 0);
        assert!(!(is_granted && has_data), "{delay_ms:?}: {nodes:?}");
        let nodes = admin.status().await.unwrap().nodes;
        assert_eq!(nodes.iter().any(|node| node.maintenance), is_granted);
        cluster.env.sleep(A_WHILE).await;
        admin.delete_disk_with(&disk, PURGE).await.unwrap();
        admin.set_maintenance("n3", None, false).await.unwrap();
        cluster.env.sleep(A_WHILE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_refused_while_another_has_just_stopped_answering() {
    let (cluster, mut machines) = start("a/1 a/1 a/1").await;
    let admin = machines[0].admin();
    cluster.kill(3, machines.pop().unwrap());
    // Its peers have noticed by then, but the root has not marked it as down.
    cluster.env.sleep(Duration::from_millis(4200)).await;
    let refusal = maintain(&admin, "n2").await.unwrap_err().message;
    assert!(refusal.contains("n3"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_node_is_refused_right_after_another_has_died() {
    let (cluster, mut machines) = start("a/1 a/1 a/1").await;
    let admin = machines[0].admin();
    cluster.kill(3, machines.pop().unwrap());
    let refusal = maintain(&admin, "n2").await.unwrap_err().message;
    assert!(refusal.contains("n3"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn every_node_reports_the_end_of_a_maintenance_and_of_no_earlier_one() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, other) = (n1.admin(), n2.admin());
    for (hours, start) in [(2, "1970-01-01T02:0"), (1, "1970-01-01T01:0")] {
        let duration = Some(Duration::from_secs(hours * 3600));
        let begun = admin.set_maintenance("n3", duration, true).await.unwrap();
        let end = begun.maintenance_ends_at;
        assert!(end.as_ref().unwrap().starts_with(start), "{end:?}");
        cluster.env.sleep(Duration::from_secs(30)).await;
        assert_eq!(other.node("n3").await.unwrap().maintenance_ends_at, end);
        let nodes = other.status().await.unwrap().nodes.into_iter();
        let ends = Vec::from_iter(nodes.filter_map(|node| node.maintenance_ends_at));
        assert_eq!(ends, Vec::from_iter(end));
    }
    admin.set_maintenance("n3", None, false).await.unwrap();
    assert_eq!(other.node("n3").await.unwrap().maintenance_ends_at, None);
}
