//! Scheduled snapshots and their expiry.

use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError, DiskDetails, ErrorCode};
use hedgerow_protocol::ROOT_GROUP;
use serde_json::{Value, json};

use super::{code, create, form, names, try_snapshot};
use crate::tests::cluster::{Cluster, Machine};

async fn schedule(client: &AdminClient, json: Value) -> Result<DiskDetails, AdminError> {
    let seen = client.show_disk("a").await?;
    client.set_schedule(&seen, form(json)).await
}

fn leads_root(machine: &Machine) -> bool {
    let mut replicas = machine.node.replicas().into_iter();
    replicas.any(|replica| replica.group() == ROOT_GROUP && replica.leadership().is_leader)
}

#[tokio::test(start_paused = true)]
async fn a_schedule_takes_one_snapshot_an_interval_through_an_election_and_expires_them() {
    let (cluster, mut machines) = Cluster::of_three().await;
    machines.sort_by_key(leads_root);
    let (admin, leader) = (machines[0].admin(), &machines[2]);
    // The clock began at 0 when the cluster did, 90 s ago.
    let until = async |seconds: u64| {
        let left_ms = seconds * 1000 - leader.node.env().wall().0;
        cluster.env.sleep(Duration::from_millis(left_ms)).await;
    };
    let auto = |times: &[&str]| -> Vec<String> {
        let name = |time| format!("auto-19700101T00{time}Z");
        times.iter().map(name).collect()
    };
    create(&admin, "a").await;
    let too_short = json!({"every_seconds": 20, "keep_seconds": 1});
    assert_eq!(code(schedule(&admin, too_short).await), ErrorCode::Invalid);
    let set = schedule(&admin, json!({"every_seconds": 20, "keep_seconds": 50})).await;
    assert_eq!(set.unwrap().schedule.unwrap().every_seconds, 20);
    until(110).await;
    assert_eq!(names(&admin, "a").await, auto(&["0120", "0140"]));
    let next = admin.show_disk("a").await.unwrap().next_snapshot_at;
    assert_eq!(next.as_deref(), Some("1970-01-01T00:02:00.000Z"));
    let held = admin.find_snapshot("a", &auto(&["0120"])[0]).await.unwrap();
    admin.set_hold(&held, "audit", true).await.unwrap();

    leader.process.kill();
    until(165).await;
    let expected = auto(&["0120", "0200", "0220", "0240"]);
    assert_eq!(names(&admin, "a").await, expected);

    let ended = schedule(&admin, Value::Null).await.unwrap();
    assert_eq!(ended.next_snapshot_at, None);
    admin.set_hold(&held, "audit", false).await.unwrap();
    let brief = form(json!({"name": "brief", "keep_seconds": 5}));
    admin.create_snapshot("a", brief, None).await.unwrap();
    until(220).await;
    assert_eq!(
        names(&admin, "a").await,
        auto(&["0240"]),
        "the newest stays"
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_goes_on_after_every_clock_has_stepped_back() {
    let cluster = Cluster::empty();
    (1..=3).for_each(|node| cluster.set_clock(node, 30 * 60_000));
    let (cluster, [n1, _n2, _n3]) = cluster.with_three().await;
    let admin = n1.admin();
    create(&admin, "a").await;
    let set = schedule(&admin, json!({"every_seconds": 20, "keep_seconds": 600})).await;
    set.unwrap();
    cluster.env.sleep(Duration::from_secs(5)).await;
    assert_eq!(names(&admin, "a").await, ["auto-19700101T003120Z"]);

    (1..=3).for_each(|node| cluster.set_clock(node, 0));
    cluster.env.sleep(Duration::from_secs(35)).await;
    let mut taken = names(&admin, "a").await;
    taken.sort();
    let times = ["0120", "0140", "0200", "3120"];
    assert_eq!(taken, times.map(|time| format!("auto-19700101T00{time}Z")));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_attaches_a_disk_meanwhile_refuses_no_rename_or_deletion() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, other) = (n1.admin(), n2.admin());
    for polls in 0..12 {
        let later = async || {
            for _ in 0..polls {
                tokio::task::yield_now().await;
            }
        };
        let (name, new_name) = (format!("a{polls}"), format!("b{polls}"));
        create(&admin, &name).await;
        let seen = admin.show_disk(&name).await.unwrap();
        let renaming = async {
            later().await;
            admin.rename_disk(&seen, &new_name).await
        };
        let (renamed, _) = tokio::join!(renaming, try_snapshot(&other, &name, "s"));
        let disk = renamed.unwrap().disk;
        let deleting = async {
            later().await;
            admin.delete_disk(&disk).await
        };
        let (deleted, _) = tokio::join!(deleting, try_snapshot(&other, &new_name, "t"));
        deleted.unwrap();
    }
}
