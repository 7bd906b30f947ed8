//! Conversions to and from erasure coding: when they show as complete, and what they wait for.

use std::time::Duration;

use hedgerow_admin::{AdminClient, Coding, Disk, DiskDetails, TaskKind, TaskState};
use serde_json::{Value, json};

use super::{BLOCK, Host, clone, form, volumes, write};
use crate::tests::PURGE;
use crate::tests::cluster::{A_WHILE, Cluster};

fn with(mut spec: Value, more: &Value) -> Value {
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    spec
}

fn coded() -> Value {
    json!({"erasure": "2+1", "erasure_after_seconds": 1})
}

/// Creates a disk, and writes four blocks.
async fn filled(client: &AdminClient, name: &str, policy: &Value) -> Disk {
    let spec = json!({"name": name, "size_bytes": 1 << 20, "block_size": BLOCK});
    let created = client.provision_disk(form(with(spec, policy)), None);
    let disk = created.await.unwrap().disk;
    write(client, &disk, 0, &[1, 2, 3, 4]).await;
    disk
}

async fn change(client: &AdminClient, name: &str, edit: Value) -> DiskDetails {
    let seen = client.show_disk(name).await.unwrap();
    client.change_disk(&seen, form(edit)).await.unwrap()
}

async fn coding(client: &AdminClient, name: &str) -> Coding {
    let shown = client.show_disk(name).await.unwrap();
    assert!(shown.replication.is_some(), "{shown:?}");
    shown.coding.unwrap_or_default()
}

/// Whether some data is coded, and whether some waits.
fn state(coding: &Coding) -> (bool, bool) {
    (coding.coded_bytes > 0, coding.waiting_bytes > 0)
}

#[tokio::test(start_paused = true)]
async fn a_conversion_shows_as_waiting_at_once_through_every_node() {
    let (cluster, machines) = Cluster::of_three().await;
    let admin = machines[0].admin();
    filled(&admin, "a", &json!({})).await;
    for machine in &machines {
        for (edit, wants_fragments) in [(coded(), true), (json!({"erasure": "off"}), false)] {
            let answered = change(&admin, "a", edit).await.coding.unwrap_or_default();
            for seen in [answered, coding(&machine.admin(), "a").await] {
                assert_ne!(state(&seen), (!wants_fragments, false), "{seen:?}");
            }
            cluster.env.sleep(A_WHILE).await;
            assert_eq!(state(&coding(&admin, "a").await), (wants_fragments, false));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_policy_change_runs_until_no_fragment_of_the_former_scheme_is_left() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    filled(&admin, "a", &coded()).await;
    cluster.env.sleep(A_WHILE).await;
    change(
        &admin,
        "a",
        json!({"erasure": "off", "replication_factor": 2}),
    )
    .await;
    let other = n2.admin();
    let task = other.newest_task(TaskKind::PolicyChange, "a").await;
    let id = task.unwrap().unwrap().id;
    let ended = other.wait_for_task(&id, |_| {}).await.unwrap();
    assert_eq!(ended.state, TaskState::Succeeded);
    assert_eq!(state(&coding(&admin, "a").await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn data_that_a_clone_keeps_as_copies_waits_and_health_says_why() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    filled(&admin, "a", &json!({})).await;
    let heir = clone(&admin, "a", json!({"name": "b"})).await.unwrap().disk;
    change(&admin, "a", coded()).await;
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(state(&coding(&admin, "a").await), (false, true));
    let warnings = admin.status().await.unwrap().warnings;
    let is_named = |text: &String| text.contains("a clone has to survive 2 losses");
    assert!(warnings.iter().any(is_named), "{warnings:?}");
    admin.delete_disk_with(&heir, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(state(&coding(&admin, "a").await), (true, false));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_ancestor_follows_the_clones_that_are_left_and_they_show_its_conversion() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let parent = filled(&admin, "a", &json!({})).await;
    let child = clone(&admin, "a", json!({"name": "b"})).await.unwrap().disk;
    let sibling = clone(&admin, "a", json!({"name": "c"})).await.unwrap().disk;
    let grandchild = with(json!({"name": "d"}), &coded());
    clone(&admin, "b", grandchild).await.unwrap();
    let is_coded = async || {
        cluster.env.sleep(A_WHILE).await;
        let all = admin.status().await.unwrap().outlook.disk_coding;
        assert!(all.values().all(|it| it.waiting_bytes == 0), "{all:?}");
        all.values().any(|it| it.coded_bytes > 0)
    };
    for disk in [&parent, &child] {
        admin.delete_disk_with(disk, PURGE).await.unwrap();
    }
    assert!(!is_coded().await, "c has to survive two losses");
    admin.delete_disk_with(&sibling, PURGE).await.unwrap();
    assert!(coding(&admin, "d").await.waiting_bytes > 0);
    assert!(is_coded().await);
    assert_eq!(coding(&admin, "d").await.waiting_bytes, 0);
    change(&admin, "d", json!({"erasure": "off"})).await;
    assert!(!is_coded().await);
    let volumes = volumes(&n1);
    assert_eq!(
        Host::open(&volumes, "d").await.read(0, 4).await,
        [1, 2, 3, 4]
    );
}

#[tokio::test(start_paused = true)]
async fn a_bucket_takes_copies_while_a_node_with_its_fragments_is_in_maintenance() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three_large().await;
    let admin = n1.admin();
    let spec = form(with(json!({"name": "photos"}), &coded()));
    admin.create_bucket(spec, None).await.unwrap();
    let bucket = n1.node.objects().bucket("photos").await.unwrap();
    let mut data = vec![0; 512 << 10];
    hedgerow_env::Random::from_seed(1).fill(&mut data);
    let put = async |key: &str| {
        let mut staging = bucket.stage(Some(data.len() as u64)).unwrap();
        staging.write(&data).await.unwrap();
        let body = staging.finish().await.unwrap();
        let putting = bucket.put(key, body, Default::default(), Default::default());
        putting.await.unwrap();
    };
    let shown = async || admin.show_bucket("photos").await.unwrap().coding.unwrap();
    put("first").await;
    let before = shown().await;
    assert_eq!(state(&before), (true, false));

    let hour = Some(Duration::from_secs(3600));
    admin.set_maintenance("n3", hour, false).await.unwrap();
    put("second").await;
    cluster.env.sleep(A_WHILE).await;
    let during = shown().await;
    assert_eq!(during.coded_bytes, before.coded_bytes);
    assert!(during.blockage().unwrap().contains("maintenance"));

    admin.set_maintenance("n3", None, false).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(state(&shown().await), (true, false));
}
