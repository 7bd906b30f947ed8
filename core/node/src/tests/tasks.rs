//! Tasks, begun through one node and followed through another.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{AdminClient, ErrorCode, RoleName, Task, TaskKind, TaskState};
use hedgerow_protocol::{ENDED_TASKS_MAX, PolicyChange};
use hedgerow_proxy::OperationTag;

use super::access::{audited, create_disk, log_in, new_disk};
use super::cluster::{Cluster, Machine};

async fn newest(client: &AdminClient, kind: TaskKind, target: &str) -> Task {
    client.newest_task(kind, target).await.unwrap().unwrap()
}

/// Waits for the newest task of this kind and target to succeed.
async fn succeeded(client: &AdminClient, kind: TaskKind, target: &str) -> Task {
    let id = newest(client, kind, target).await.id;
    let task = client.wait_for_task(&id, |_| {}).await.unwrap();
    assert_eq!(task.state, TaskState::Succeeded, "{task:?}");
    assert_eq!(task.progress.done, task.progress.total.unwrap_or(0));
    assert!(task.ended_at.is_some());
    task
}

/// Creates the disk `a`, and writes to it.
async fn fill(machine: &Machine, replication_factor: u8) {
    let mut new = new_disk("a");
    new.policy.replication_factor = replication_factor;
    create_disk(&machine.admin(), new).await;
    let proxy = machine.node.proxy().unwrap();
    let disk = proxy.attach("a").await.unwrap();
    let data = Bytes::from(vec![7; 64 << 10]);
    disk.write(0, data, OperationTag(1)).await.unwrap();
    proxy.detach(&disk).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_drain_is_cancelled_by_its_undoing_unless_it_had_finished() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    fill(&n1, 3).await;
    let keep_in_place = here.change_settings(|settings| settings.rebalance = false);
    keep_in_place.await.unwrap();
    // The only node that can take the third copy is gone, so the drain cannot finish.
    let n4 = cluster.add(4).await;
    n4.process.kill();
    cluster.network.unlisten("n4:1");
    for _ in 0..2 {
        here.set_draining("n3", true).await.unwrap();
    }
    let [task] = &there.tasks().await.unwrap()[..] else {
        panic!("a repeated request begins no second task");
    };
    assert_eq!(task.state, TaskState::Running);
    assert!(task.progress.total >= Some(64 << 10), "{task:?}");
    here.set_draining("n3", false).await.unwrap();

    let _n4 = cluster.start(4, n4.disk).await;
    here.set_draining("n3", true).await.unwrap();
    here.wait_until_drained("n3", |_| {}).await.unwrap();
    here.remove_node("n3").await.unwrap();
    let states: Vec<_> = there
        .tasks()
        .await
        .unwrap()
        .iter()
        .map(|task| task.state)
        .collect();
    assert_eq!(states, [TaskState::Succeeded, TaskState::Cancelled]);
}

#[tokio::test(start_paused = true)]
async fn a_policy_change_runs_until_the_copies_exist() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    fill(&n1, 1).await;
    let set = async |change| {
        let seen = here.show_disk("a").await.unwrap();
        here.set_policy(&seen, change).await.unwrap();
    };
    let mut change = PolicyChange {
        compression: Some(true),
        ..PolicyChange::default()
    };
    set(change.clone()).await;
    assert_eq!(there.tasks().await.unwrap(), [], "no data moves");

    change.replication_factor = Some(3);
    set(change).await;
    let task = succeeded(&there, TaskKind::PolicyChange, "a").await;
    assert!(task.progress.total >= Some(2 * (64 << 10)), "{task:?}");
    let copies = here.locate_disk("a").await.unwrap();
    assert_eq!(copies.nodes.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn lowering_the_replication_factor_keeps_no_copy_of_a_node_that_has_just_died() {
    // Whichever node the policy prefers dies in one of the rounds.
    for dead in 0..3 {
        let (cluster, machines) = Cluster::of_three().await;
        fill(&machines[0], 3).await;
        cluster.env.sleep(super::cluster::A_WHILE).await;
        let mut machines = Vec::from(machines);
        cluster.kill(dead as u64 + 1, machines.remove(dead));
        let admin = machines[0].admin();
        let change = PolicyChange {
            replication_factor: Some(1),
            ..PolicyChange::default()
        };
        let set = || async {
            let seen = admin.show_disk("a").await?;
            admin.set_policy(&seen, change.clone()).await
        };
        admin.with_retries(set).await.unwrap();
        cluster.env.sleep(std::time::Duration::from_secs(30)).await;
        assert_eq!(admin.damaged_ranges("a").await.unwrap(), []);
        let disks = admin.status().await.unwrap().disk_health.unwrap();
        assert!(disks.iter().all(|disk| disk.copies.outage().is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_split_and_a_scrub_are_tasks_and_a_finished_scrub_outlives_a_restart() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    fill(&n1, 3).await;
    here.start_split(1).await.unwrap();
    succeeded(&there, TaskKind::Split, "1").await;

    let scrub = here.start_scrub(Some(&n3.id())).await.unwrap();
    here.wait_for_scrub(scrub, |_| {}).await.unwrap();
    let _n3 = cluster.restart(3, n3).await;
    let task = succeeded(&there, TaskKind::Scrub, "n3").await;
    assert!(task.progress.done > 0, "{task:?}");
    for id in ["", "zz", "1"] {
        assert_eq!(there.task(id).await.unwrap_err().code, ErrorCode::NotFound);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shrink_is_one_task_and_one_audit_entry_and_only_its_tenant_sees_it() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let acme = log_in(&n1, "acme", RoleName::Tenant).await;
    let other = log_in(&n2, "other", RoleName::Tenant).await;
    let disk = create_disk(&acme, new_disk("a")).await;
    // The second request is what a client sends after `Working`.
    for _ in 0..2 {
        acme.resize_disk(&disk, 8 << 20).await.unwrap();
    }
    let expected = [
        "local token.create acme done",
        "token:acme disk.create a done",
        "token:acme disk.resize a done",
    ];
    assert_eq!(audited(&acme).await, expected);
    let task = succeeded(&acme, TaskKind::Shrink, "a").await;
    assert_eq!(other.tasks().await.unwrap(), []);
    assert_eq!(
        other.task(&task.id).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    assert_eq!(n2.admin().tasks().await.unwrap(), [task]);
}

#[tokio::test(start_paused = true)]
async fn old_tasks_are_pruned_and_running_ones_are_kept() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    admin.set_draining("n3", true).await.unwrap();
    for _ in 0..ENDED_TASKS_MAX + 5 {
        admin.start_scrub(Some("n1")).await.unwrap();
        cluster.env.sleep(Duration::from_millis(200)).await;
    }
    let tasks = admin.tasks().await.unwrap();
    // The drain, and the scrub that was running when the others were pruned.
    assert_eq!(tasks.len(), ENDED_TASKS_MAX + 2);
    assert!(tasks.is_sorted_by(|a, b| a.id > b.id));
    assert_eq!(tasks.last().unwrap().kind, TaskKind::Drain);
}
