//! The copies and the health of data that a disk inherits or shares.

use std::time::Duration;

use hedgerow_admin::{AdminClient, AlertKind, DiskDetails, FaultySource, Health, TaskKind};
use serde_json::{Value, json};

use super::{BLOCK, Host, clone, form, volumes, write};
use crate::tests::PURGE;
use crate::tests::bucket_management::put;
use crate::tests::cluster::{A_WHILE, Cluster, Machine};

async fn create(admin: &AdminClient, name: &str, more: Value) -> DiskDetails {
    let mut spec = json!({"name": name, "size_bytes": 1 << 20, "block_size": BLOCK});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    admin.provision_disk(form(spec), None).await.unwrap()
}

async fn set_copies(admin: &AdminClient, name: &str, copies: u8) -> DiskDetails {
    let seen = admin.show_disk(name).await.unwrap();
    let change = form(json!({"replication_factor": copies}));
    admin.change_disk(&seen, change).await.unwrap()
}

/// Waits until as many nodes as `copies` hold the only container that there is.
async fn until_copies(cluster: &Cluster, admin: &AdminClient, copies: usize) -> Vec<String> {
    let mut holders = Vec::new();
    for _ in 0..60 {
        let status = admin.status().await.unwrap();
        let nodes = status.nodes.into_iter();
        let holding = nodes.filter(|node| node.containers == Some(1));
        holders = holding.map(|node| node.name).collect();
        if holders.len() == copies && status.health == Health::Ok {
            return holders;
        }
        cluster.env.sleep(Duration::from_secs(1)).await;
    }
    panic!("{holders:?} hold it, not {copies} nodes");
}

/// Kills the node `name`, and returns a client of another.
async fn kill(cluster: &Cluster, machines: &[Machine; 3], name: &str) -> AdminClient {
    let at = ["n1", "n2", "n3"].iter().position(|one| *one == name);
    machines[at.unwrap()].process.kill();
    cluster.network.unlisten(&format!("{name}:1"));
    cluster.env.sleep(A_WHILE).await;
    machines[(at.unwrap() + 1) % 3].admin()
}

fn faults(sources: &[FaultySource]) -> Vec<String> {
    sources.iter().map(FaultySource::summary).collect()
}

#[tokio::test(start_paused = true)]
async fn a_template_has_the_copies_that_its_most_demanding_clone_asks_for() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let template = create(&admin, "template", json!({})).await.disk;
    write(&admin, &template, 0, &[1; 4]).await;
    let img = clone(&admin, "template", json!({"name": "img"}));
    let img = img.await.unwrap().disk;
    let warnings = set_copies(&admin, "template", 1).await.warnings.join("\n");
    let is_said = warnings.contains("template keeps 3 copies") && warnings.contains("such as img");
    assert!(is_said, "{warnings}");
    cluster.env.sleep(A_WHILE).await;
    until_copies(&cluster, &admin, 3).await;

    set_copies(&admin, "img", 1).await;
    until_copies(&cluster, &admin, 1).await;
    let warnings = admin.show_disk("template").await.unwrap().warnings;
    assert!(!warnings.join("\n").contains("keeps"), "{warnings:?}");
    let raised = set_copies(&admin, "img", 2).await;
    assert_eq!(raised.health, Some(Health::Degraded));
    let task = admin.newest_task(TaskKind::PolicyChange, "img").await;
    let id = task.unwrap().unwrap().id;
    admin.wait_for_task(&id, |_| {}).await.unwrap();
    let shown = admin.show_disk("img").await.unwrap();
    assert_eq!(shown.health, Some(Health::Ok));
    until_copies(&cluster, &admin, 2).await;

    let spec = json!({"name": "gold", "replication_factor": 3});
    let gold = clone(&admin, "img", spec).await.unwrap().disk;
    until_copies(&cluster, &admin, 3).await;
    admin.delete_disk_with(&gold, PURGE).await.unwrap();
    until_copies(&cluster, &admin, 2).await;

    set_copies(&admin, "template", 3).await;
    until_copies(&cluster, &admin, 3).await;
    admin.delete_disk_with(&template, PURGE).await.unwrap();
    until_copies(&cluster, &admin, 2).await;
    set_copies(&admin, &img.name, 3).await;
    until_copies(&cluster, &admin, 3).await;
}

#[tokio::test(start_paused = true)]
async fn flattening_the_demanding_clone_frees_the_templates_copies() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let template = create(&admin, "template", json!({"replication_factor": 1})).await;
    write(&admin, &template.disk, 0, &[1; 4]).await;
    let spec = json!({"name": "img", "replication_factor": 3});
    let img = clone(&admin, "template", spec).await.unwrap().disk;
    until_copies(&cluster, &admin, 3).await;
    admin.flatten_disk(&img).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let nodes = admin.status().await.unwrap().nodes;
    let copies: u64 = nodes.iter().filter_map(|node| node.containers).sum();
    assert_eq!(copies, 1 + 3);
}

#[tokio::test(start_paused = true)]
async fn a_clone_is_as_ill_as_the_deleted_ancestor_that_it_reads() {
    let (cluster, machines) = Cluster::of_three().await;
    let admin = machines[0].admin();
    let a = create(&admin, "a", json!({"replication_factor": 1})).await;
    write(&admin, &a.disk, 0, &[1; 4]).await;
    clone(&admin, "a", json!({"name": "b"})).await.unwrap();
    clone(&admin, "b", json!({"name": "c"})).await.unwrap();
    create(&admin, "other", json!({"replication_factor": 1})).await;
    admin.delete_disk_with(&a.disk, PURGE).await.unwrap();
    let holder = until_copies(&cluster, &admin, 1).await.remove(0);
    let admin = kill(&cluster, &machines, &holder).await;

    let fault = "data inherited from a (deleted, kept for its clones) has no live copy";
    let c = admin.show_disk("c").await.unwrap();
    assert_eq!(c.health, Some(Health::Critical));
    assert_eq!(faults(&c.faulty_sources), [fault]);
    let expected = [Health::Critical, Health::Critical, Health::Ok];
    let listed = admin.show_disks().await.unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(listed.filter_map(|one| one.health)),
        expected
    );

    let status = admin.status().await.unwrap();
    let finding = format!("{fault}, which affects 2 disks: b, c");
    assert!(status.warnings.contains(&finding), "{:?}", status.warnings);
    let disks = status.disk_health.unwrap();
    let healths = disks.iter().take(3).map(|one| one.copies.health);
    assert_eq!(Vec::from_iter(healths), expected);
    let missing_bytes = c.replication.unwrap().under_replicated_bytes;
    assert_eq!(status.under_replicated_bytes, missing_bytes, "counted once");
    let mut alerts = status.alerts.iter();
    let alert = alerts.find(|alert| alert.kind == AlertKind::DataUnavailable);
    assert!(alert.unwrap().message.starts_with("disk b:"));
    let refusal = admin.check_removal(&holder).await.unwrap_err().message;
    assert!(refusal.contains("lack it first: b, c"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_degraded_with_the_data_that_it_shares() {
    let (cluster, machines) = Cluster::of_three().await;
    let (admin, volumes) = (machines[0].admin(), volumes(&machines[0]));
    for name in ["a", "b"] {
        create(&admin, name, json!({"deduplication": true})).await;
        let host = Host::open(&volumes, name).await;
        host.write(0, &[1, 2, 3, 4, 5, 6, 7, 8]).await;
        cluster.env.sleep(A_WHILE).await;
    }
    create(&admin, "empty", json!({"deduplication": true})).await;
    let admin = kill(&cluster, &machines, "n3").await;
    let b = admin.show_disk("b").await.unwrap();
    assert_eq!(b.health, Some(Health::Degraded));
    assert_eq!(
        faults(&b.faulty_sources),
        ["data that may be shared with a lacks copies"]
    );
    let empty = admin.show_disk("empty").await.unwrap();
    assert_eq!(empty.health, Some(Health::Ok));
}

#[tokio::test(start_paused = true)]
async fn a_cloned_bucket_is_degraded_with_its_parent() {
    let (cluster, machines) = Cluster::of_three_large().await;
    let admin = machines[0].admin();
    let spec = form(json!({"name": "photos"}));
    admin.create_bucket(spec, None).await.unwrap();
    put(&machines[0], "photos", "cat").await;
    clone(&admin, "photos", json!({"name": "copy"}))
        .await
        .unwrap();
    let healthy = admin.show_bucket("copy").await.unwrap();
    assert_eq!(healthy.health, Some(Health::Ok));
    let admin = kill(&cluster, &machines, "n3").await;
    let copy = admin.show_bucket("copy").await.unwrap();
    assert_eq!(copy.health, Some(Health::Degraded));
    let fault = "data inherited from photos lacks copies";
    assert_eq!(faults(&copy.faulty_sources), [fault]);
}
