//! What scrubs and reads have found, after restarts of a node and of the cluster.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{GivenUp, Health, Scrub, ScrubState, TaskKind, TaskState};
use hedgerow_proxy::OperationTag;

use super::access::{create_disk, new_disk};
use super::cluster::{A_WHILE, Cluster, Machine};

const BYTES: usize = 64 << 10;

/// Writes the first unit of the disk `a`.
async fn write(at: &Machine, fill: u8) {
    let proxy = at.node.proxy().unwrap();
    let disk = proxy.attach("a").await.unwrap();
    let data = Bytes::from(vec![fill; BYTES]);
    disk.write(0, data, OperationTag(1)).await.unwrap();
    proxy.detach(&disk).await.unwrap();
}

/// The disk `a`, of whose three copies the first `count` are corrupt.
async fn with_corrupt_copies(count: usize) -> (Cluster, Vec<Machine>) {
    let (cluster, machines) = Cluster::of_three_large().await;
    create_disk(&machines[0].admin(), new_disk("a")).await;
    write(&machines[0], 7).await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.node.stores()[0].flush().await.unwrap();
    }
    // A start verifies the open segment, and repairs it from the journal. This one finishes it.
    let machines = black_out(&cluster, machines.into()).await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines[..count] {
        machine.corrupt_block_of(7).await;
    }
    (cluster, machines)
}

/// Kills all nodes, and returns as soon as they listen again.
async fn black_out(cluster: &Cluster, machines: Vec<Machine>) -> Vec<Machine> {
    let killed = (1..).zip(machines).map(|(n, it)| cluster.kill(n, it));
    let mut started = Vec::new();
    for (number, drive) in (1..).zip(Vec::from_iter(killed)) {
        started.push(cluster.try_start(number, drive).await.unwrap());
    }
    started
}

/// Health is never `ok` while the nodes start, and then the disk's only unit is listed as corrupt.
async fn assert_stays_corrupt(at: &Machine) {
    let admin = at.admin();
    for _ in 0..150 {
        let health = admin.status().await.map(|status| status.health);
        assert_ne!(health.ok(), Some(Health::Ok));
        at.node.env().sleep(Duration::from_millis(100)).await;
    }
    let copies = admin.damaged_disks().await.unwrap().remove(0).copies;
    assert_eq!(
        (copies.health, copies.corrupt_bytes),
        (Health::Critical, BYTES as u64)
    );
    assert!(copies.outage().unwrap().starts_with("64 KiB is corrupt"));
    let ranges = admin.damaged_ranges("a").await.unwrap();
    let ranges = admin.explain_damage("a", &ranges).await.unwrap();
    let ranges = Vec::from_iter(ranges.iter().map(|it| (it.length, it.is_corrupt)));
    assert_eq!(ranges, [(BYTES as u64, true)]);
}

#[tokio::test(start_paused = true)]
async fn what_a_read_has_found_outlives_a_blackout_and_ends_with_an_overwrite() {
    let (cluster, machines) = with_corrupt_copies(3).await;
    let proxy = machines[0].node.proxy().unwrap();
    let disk = proxy.attach("a").await.unwrap();
    assert!(disk.read(0, BYTES as u64).await.is_err());
    proxy.detach(&disk).await.unwrap();
    cluster.env.sleep(Duration::from_secs(5)).await;
    let machines = black_out(&cluster, machines).await;
    assert_stays_corrupt(&machines[0]).await;

    write(&machines[0], 8).await;
    cluster.env.sleep(A_WHILE * 3).await;
    let status = machines[0].admin().status().await.unwrap();
    assert_eq!(status.health, Health::Ok, "{:?}", status.warnings);
}

#[tokio::test(start_paused = true)]
async fn what_a_scrub_has_found_can_be_given_up_after_a_blackout() {
    let (cluster, machines) = with_corrupt_copies(3).await;
    machines[0].admin().start_scrub(None).await.unwrap();
    cluster.env.sleep(Duration::from_secs(10)).await;
    let machines = black_out(&cluster, machines).await;
    assert_stays_corrupt(&machines[1]).await;

    let admin = machines[1].admin();
    let before = admin.damaged_disks().await;
    admin.accept_loss(&[], drop).await.unwrap();
    let nothing = GivenUp::between(before.clone(), admin.damaged_disks().await);
    assert_eq!(nothing, Some(Vec::new()), "no pool has failed");
    admin.accept_corruption(&[], drop).await.unwrap();
    let given_up = GivenUp::between(before, admin.damaged_disks().await).unwrap();
    let given_up = Vec::from_iter(given_up.iter().map(|it| (&*it.name, it.lost_bytes)));
    assert_eq!(given_up, [("a", BYTES as u64)]);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(admin.status().await.unwrap().damaged, 0);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_that_nobody_has_followed_keeps_its_result_over_a_blackout() {
    let (cluster, machines) = with_corrupt_copies(2).await;
    machines[0].admin().start_scrub(None).await.unwrap();
    cluster.env.sleep(Duration::from_secs(10)).await;
    let machines = black_out(&cluster, machines).await;
    cluster.env.sleep(A_WHILE).await;
    let admin = machines[2].admin();
    let task = admin.newest_task(TaskKind::Scrub, "cluster").await;
    let task = task.unwrap().unwrap();
    assert_eq!(
        (task.state, &*task.progress.message),
        (TaskState::Succeeded, "2 damaged, 0 not repaired")
    );
    let scrub = admin.scrub_status(None).await.unwrap();
    assert_eq!((scrub.not_checked, scrub.counts.repaired), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn the_last_scrub_is_not_mixed_with_an_earlier_one_of_other_nodes() {
    let (cluster, machines) = with_corrupt_copies(1).await;
    let admin = machines[0].admin();
    for node in [None, Some("n2")] {
        let started = admin.start_scrub(node).await.unwrap();
        admin.wait_for_scrub(started, |_| {}).await.unwrap();
    }
    let summary = |scrub: Scrub| {
        let pools = scrub.pools.into_iter().map(|pool| (pool.node, pool.state));
        (Vec::from_iter(pools), scrub.counts.damaged)
    };
    let finished = |node: &str| vec![(node.to_owned(), ScrubState::Finished)];
    let last = admin.scrub_status(None).await.unwrap();
    assert_eq!(summary(last.clone()), (finished("n2"), 0));

    let machines = black_out(&cluster, machines).await;
    cluster.env.sleep(A_WHILE).await;
    let admin = machines[0].admin();
    assert_eq!(admin.scrub_status(None).await.unwrap(), last);
    let earlier = admin.scrub_status(Some("n1")).await.unwrap();
    assert_eq!(summary(earlier), (finished("n1"), 1));
}
