//! What makes hosts wait or fail shows in health, alerts and metrics, and clears when it is cured.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_admin::{AlertKind, ClusterStatus, Health, Severity};
use hedgerow_env::{BoxFuture, Instant};
use hedgerow_net::{Caller, Message, Refusal, RefusalCode, ServiceId};
use hedgerow_ports::{BlockSession, OperationTag};
use hedgerow_protocol::{Roles, SERVICE_RAFT};
use hedgerow_proxy::Volumes;
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};
use super::encryption::Service;

const SECOND: Duration = Duration::from_secs(1);

/// In place of a node's Raft service, so that the node is up and takes no log entry.
struct Overloaded;

impl hedgerow_net::Service for Overloaded {
    fn call(
        &self,
        _caller: Caller,
        _request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        Box::pin(async { Err(Refusal::new(RefusalCode::Overloaded, "too busy")) })
    }
}

async fn create(machine: &Machine, mut spec: Value) {
    spec["size_bytes"] = json!(spec["size_bytes"].as_u64().unwrap_or(1 << 30));
    let admin = machine.admin();
    let made = admin.provision_disk(from_value(spec).unwrap(), None);
    made.await.unwrap();
}

async fn open(machine: &Machine, name: &str) -> BlockSession {
    let volumes = Volumes::new(machine.node.proxy().unwrap());
    volumes.start();
    machine.node.env().sleep(2 * SECOND).await;
    let catalog = volumes.catalog(|_| true);
    let identity = catalog.find(name).unwrap().identity;
    catalog.admit(name, identity, "host").unwrap()
}

async fn write(session: &BlockSession, block: u64) -> bool {
    let (data, tag) = (Bytes::from(vec![7; 4096]), OperationTag(block));
    session.device.write(block * 4096, data, tag).await.is_ok()
}

/// Never returns.
async fn keep_writing(machine: &Machine, session: &BlockSession) {
    for block in 0..=u64::MAX {
        write(session, block).await;
        machine.node.env().sleep(SECOND).await;
    }
}

/// Runs `test` while `host` does.
async fn beside<T>(host: impl Future<Output = ()>, test: impl Future<Output = T>) -> T {
    match select(Box::pin(host), Box::pin(test)).await {
        Either::Left(_) => panic!("the host has stopped"),
        Either::Right((result, _)) => result,
    }
}

/// The ids and severities of the alerts that come from conditions.
fn found(status: &ClusterStatus) -> Vec<(&str, Severity)> {
    use AlertKind::{IoBlocked, KeyUnavailable, ReplicaLagging};
    let alerts = status.alerts.iter();
    let own = alerts.filter(|one| matches!(one.kind, IoBlocked | KeyUnavailable | ReplicaLagging));
    own.map(|one| (one.id.as_str(), one.severity)).collect()
}

async fn wait_for(machine: &Machine, expected: &[(&str, Severity)]) -> ClusterStatus {
    let mut last = None;
    for _ in 0..45 {
        match machine.admin().status().await {
            Ok(status) if found(&status) == expected => return status,
            other => last = Some(other.map(|status| status.alerts)),
        }
        machine.node.env().sleep(2 * SECOND).await;
    }
    panic!("expected {expected:?}, found {last:?}");
}

async fn health_of(machine: &Machine, name: &str) -> (Health, Option<String>) {
    let details = machine.admin().show_disk(name).await.unwrap();
    let status = machine.admin().status().await.unwrap();
    let mut listed = status.disk_health.into_iter().flatten();
    let listed = listed.find(|disk| disk.name == name).unwrap();
    assert_eq!(details.health, Some(listed.copies.health));
    (listed.copies.health, details.condition.map(|one| one.cause))
}

async fn has_sample(machine: &Machine, sample: &str) -> bool {
    let page = machine.node.metrics_text().await;
    page.lines().any(|line| line.starts_with(sample))
}

#[tokio::test(start_paused = true)]
async fn a_failing_key_service_shows_before_any_host_has_tried() {
    let (mut cluster, mut machines) = (Cluster::empty(), Vec::new());
    let services = [(); 2].map(|()| Arc::new(Service::default()));
    for number in 1..=3 {
        let service = services.get(machines.len()).cloned();
        cluster.key_service = service.map(|service| service as _);
        machines.push(cluster.add(number).await);
    }
    let asked = &machines[2];
    let secret = json!({"name": "secret", "encryption": "aes-256-gcm"});
    create(asked, secret).await;
    create(asked, json!({"name": "plain"})).await;
    let key = || Some("key".to_owned());

    services[1].set_faults(false, true);
    let status = wait_for(asked, &[("key_unavailable:n2", Severity::Warning)]).await;
    assert_eq!(status.health, Health::Degraded);
    assert!(status.warnings[0].contains("wrong master key"));
    assert_eq!(health_of(asked, "secret").await, (Health::Degraded, key()));
    let sample = r#"hedgerow_conditions{node="n2",cause="key"} 1"#;
    assert!(has_sample(&machines[1], sample).await);

    services[0].set_faults(true, false);
    let both = ["key_unavailable:n1", "key_unavailable:n2"].map(|id| (id, Severity::Critical));
    let status = wait_for(asked, &both).await;
    assert_eq!(status.health, Health::Critical);
    assert_eq!(health_of(asked, "secret").await, (Health::Critical, key()));
    assert_eq!(health_of(asked, "plain").await, (Health::Ok, None));

    for service in &services {
        service.set_faults(false, false);
    }
    assert_eq!(wait_for(asked, &[]).await.health, Health::Ok);

    // Without their [kms] sections no node has a check that could fail.
    cluster.key_service = None;
    let asked = machines.pop().unwrap();
    let _second = cluster.restart(2, machines.pop().unwrap()).await;
    assert_eq!(found(&asked.admin().status().await.unwrap()), []);
    let _first = cluster.restart(1, machines.pop().unwrap()).await;
    wait_for(&asked, &[("key_unavailable", Severity::Critical)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_without_the_master_key_says_so_in_its_first_status() {
    let (mut cluster, service) = (Cluster::empty(), Arc::new(Service::default()));
    cluster.roles = Roles::PAGES.with(Roles::HBLOCK);
    let (mut cluster, [store, _second, _third]) = cluster.with_three().await;
    (cluster.roles, cluster.key_service) = (Roles::PROXY, Some(Arc::clone(&service) as _));
    let mut front = cluster.add(4).await;
    let secret = json!({"name": "secret", "encryption": "aes-256-gcm"});
    create(&front, secret).await;
    for is_silent in [false, true] {
        let drive = cluster.kill(4, front);
        service.set_faults(is_silent, !is_silent);
        front = cluster.try_start(4, drive).await.unwrap();
        if is_silent {
            cluster.env.sleep(SECOND).await;
            let status = store.admin().status().await.unwrap();
            assert_eq!(status.catching_up, ["n4"], "a roll waits for the check");
            assert_eq!(status.health, Health::Degraded);
        }
        while front.node.waits_for().is_some() {
            cluster.env.sleep(SECOND / 100).await;
        }
        let status = front.admin().status().await.unwrap();
        assert_eq!(found(&status), [("key_unavailable:n4", Severity::Critical)]);
        assert_eq!(status.health, Health::Critical);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_status_of_a_restarted_node_has_the_shards() {
    let (cluster, machines) = Cluster::of_three().await;
    let mut restarted = Vec::new();
    for (number, machine) in (1..).zip(machines) {
        let drive = cluster.kill(number, machine);
        let machine = cluster.try_start(number, drive).await.unwrap();
        while machine.node.waits_for().is_some() {
            cluster.env.sleep(SECOND / 1000).await;
        }
        assert!(!machine.admin().status().await.unwrap().shards.is_empty());
        cluster.env.sleep(30 * SECOND).await;
        restarted.push(machine);
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_that_waits_shows_while_no_host_has_the_disk() {
    let (mut cluster, mut machines) = (Cluster::empty(), Vec::new());
    for number in 1..=7 {
        cluster.roles = match number {
            1..=3 => Roles::PAGES,
            4..=6 => Roles::HBLOCK,
            _ => Roles::PROXY,
        };
        machines.push(cluster.add(number).await);
    }
    let asked = &machines[0];
    create(asked, json!({"name": "db"})).await;
    let session = open(&machines[6], "db").await;
    for block in 0..50 {
        assert!(write(&session, block).await);
        cluster.env.sleep(SECOND / 100).await;
    }
    for (number, machine) in (5..).zip(&machines[4..]) {
        machine.process.kill();
        cluster.network.unlisten(&format!("n{number}:1"));
    }
    let status = wait_for(asked, &[("io_blocked:db", Severity::Critical)]).await;
    let told = |text: &String| text.contains("recovery of staged writes") && text.contains("n5");
    assert!(status.warnings.iter().any(told), "{:?}", status.warnings);
    let is_whole = |text: &String| text.starts_with("disk db: 1 GiB has no live copy");
    assert!(
        status.warnings.iter().any(is_whole),
        "{:?}",
        status.warnings
    );
    assert_eq!(health_of(asked, "db").await.1.unwrap(), "recovery");
    let damaged = asked.admin().damaged_ranges("db").await.unwrap();
    let damaged = Vec::from_iter(damaged.iter().map(|it| (it.offset, it.length, it.is_lost)));
    assert_eq!(damaged, [(0, 1 << 30, false)], "its log has no quorum");

    cluster.roles = Roles::HBLOCK;
    let _back = cluster.start(5, Arc::clone(&machines[4].disk)).await;
    wait_for(asked, &[]).await;
}

/// Logs 50 blocks on n4 to n6, gives up the holder, n5 and n6, and reads the blocks from `first` on. If n4
/// `misses_zeroing`, the last block is zeroed while it is down.
async fn read_after_accepted_loss(misses_zeroing: bool, first: u64) -> Bytes {
    let (mut cluster, mut machines) = (Cluster::empty(), Vec::new());
    for number in 1..=7 {
        cluster.roles = match number {
            1..=3 => Roles::PAGES,
            4..=6 => Roles::HBLOCK,
            _ => Roles::PROXY,
        };
        machines.push(cluster.add(number).await);
    }
    let survivor = machines.remove(3);
    let (asked, admin) = (&machines[0], machines[0].admin());
    create(asked, json!({"name": "db", "size_bytes": 2_u64 << 30})).await;
    let session = open(&machines[5], "db").await;
    for block in 0..50 {
        // The second container's writes keep the log from being trimmed.
        assert!(write(&session, (1 << 18) + block).await);
        assert!(write(&session, block).await);
        cluster.env.sleep(SECOND / 100).await;
    }
    let drive = cluster.kill(4, survivor);
    if misses_zeroing {
        let zeroing = (session.device).write_zeroes(49 * 4096, 4096, true, OperationTag(50));
        zeroing.await.unwrap();
    }
    for (number, machine) in (5..).zip(&machines[3..]) {
        machine.process.kill();
        cluster.network.unlisten(&format!("n{number}:1"));
    }
    cluster.roles = Roles::HBLOCK;
    let _survivor = cluster.start(4, drive).await;
    cluster.roles = Roles::HBLOCK.with(Roles::PROXY);
    let spares = [cluster.add(8).await, cluster.add(9).await];
    wait_for(asked, &[("io_blocked:db", Severity::Critical)]).await;
    let refusal = admin.remove_node("n5").await.unwrap_err().message;
    assert!(
        refusal.contains("no live copy elsewhere") && refusal.contains("--accept-loss"),
        "{refusal}"
    );

    let lost = ["n5", "n6"].map(String::from);
    admin.accept_loss(&lost, |_| {}).await.unwrap();
    cluster.env.sleep(20 * SECOND).await;
    for node in &lost {
        admin.remove_node(node).await.unwrap();
    }
    cluster.env.sleep(60 * SECOND).await;
    let disk = spares[0].node.proxy().unwrap().attach("db").await.unwrap();
    disk.read(first * 4096, (50 - first) * 4096).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_members_of_a_dead_holders_log_are_removed_only_when_the_loss_is_accepted() {
    let read = read_after_accepted_loss(false, 0).await;
    assert!(read.iter().all(|byte| *byte == 7), "n4 has every write");
}

#[tokio::test(start_paused = true)]
async fn a_replay_after_an_accepted_loss_undoes_no_later_change() {
    let read = read_after_accepted_loss(true, 49).await;
    assert!(read.iter().all(|byte| *byte == 0));
}

#[tokio::test(start_paused = true)]
async fn a_first_write_that_cannot_be_placed_shows_although_the_disk_has_no_container() {
    let (mut cluster, mut machines) = (Cluster::empty(), Vec::new());
    for number in 1..=4 {
        cluster.roles = match number {
            1..=3 => Roles::PAGES.with(Roles::PROXY),
            _ => Roles::HBLOCK,
        };
        machines.push(cluster.add(number).await);
    }
    let asked = &machines[0];
    create(asked, json!({"name": "db", "replication_factor": 1})).await;
    machines[3].process.kill();
    cluster.network.unlisten("n4:1");
    cluster.env.sleep(20 * SECOND).await;
    let session = open(&machines[1], "db").await;
    let test = async {
        wait_for(asked, &[("io_blocked:db", Severity::Critical)]).await;
        let blocked = (Health::Critical, Some("write_quorum".to_owned()));
        assert_eq!(health_of(asked, "db").await, blocked);
        let sample = r#"hedgerow_disk_blocked_seconds{node="n2",disk="db",cause="write_quorum"}"#;
        assert!(has_sample(&machines[1], sample).await);
        let _back = cluster.start(4, Arc::clone(&machines[3].disk)).await;
        assert_eq!(found(&asked.admin().status().await.unwrap()), []);
    };
    beside(keep_writing(&machines[1], &session), test).await;
}

#[tokio::test(start_paused = true)]
async fn a_host_at_the_wrong_node_is_a_warning_and_a_failover_is_nothing() {
    let (cluster, [first, second, asked]) = Cluster::of_three().await;
    create(&asked, json!({"name": "db"})).await;
    let (holder, other) = (open(&first, "db").await, open(&second, "db").await);
    assert!(write(&holder, 0).await);
    let waiting = wait_for(&asked, &[("io_blocked:db", Severity::Warning)]);
    let status = beside(keep_writing(&second, &other), waiting).await;
    assert!(status.warnings[0].contains("n1 holds it"));
    wait_for(&asked, &[]).await;

    first.process.kill();
    cluster.network.unlisten("n1:1");
    let watching = async {
        for _ in 0..30 {
            if let Ok(status) = asked.admin().status().await {
                assert_eq!(found(&status), []);
            }
            cluster.env.sleep(2 * SECOND).await;
        }
    };
    beside(keep_writing(&second, &other), watching).await;
    assert!(write(&other, 1000).await);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stays_behind_on_a_node_that_is_up_shows_and_holds_up_a_restart() {
    let (cluster, [asked, _second, slow]) = Cluster::of_three().await;
    create(&asked, json!({"name": "db"})).await;
    let session = open(&asked, "db").await;
    let test = async {
        (slow.node.rpc()).serve(ServiceId(SERVICE_RAFT), Arc::new(Overloaded));
        let status = wait_for(&asked, &[("replica_lagging:n3", Severity::Warning)]).await;
        let mut early = status.clone();
        early.alerts.clear();
        let obstacle = hedgerow_admin::roll_obstacle(&early, &[]).unwrap();
        assert!(obstacle.contains("n3 is catching up"), "{obstacle}");
        let obstacle = hedgerow_admin::roll_obstacle(&status, &[]).unwrap();
        assert!(obstacle.contains("n3 lags"), "{obstacle}");
        let _mended = cluster.restart(3, slow).await;
        wait_for(&asked, &[]).await;
    };
    beside(keep_writing(&asked, &session), test).await;
}
