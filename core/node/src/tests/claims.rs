//! Claims on a disk at three nodes, as the NVMe gateway takes them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_ports::{BlockError, BlockSession, Claim, ClaimState, OperationTag, Peer};
use hedgerow_protocol::Roles;
use serde_json::{from_value, json};

use super::cluster::{Cluster, Machine};

const DISK: &str = "db";
const HOST: &str = "nqn.2014-08.org.example:host";
const IDLE_HOST: &str = "nqn.2014-08.org.example:idle";
/// Longer than a node takes to release a disk that has no sessions.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// Three proxies with the metadata, and a fourth node with the disk's only copy.
async fn cluster_with_disk() -> (Cluster, [Machine; 3], Machine) {
    let mut cluster = Cluster::empty();
    (cluster.has_portals, cluster.roles) = (true, Roles::PAGES.with(Roles::PROXY));
    let (mut cluster, proxies) = cluster.with_three().await;
    (cluster.has_portals, cluster.roles) = (false, Roles::HBLOCK);
    let store = cluster.add(4).await;
    let spec = json!({
        "name": DISK, "size_bytes": 4 << 20, "replication_factor": 1,
        "access": {"initiators": [HOST]},
    });
    let admin = proxies[0].admin();
    let created = admin.provision_disk(from_value(spec).unwrap(), None).await;
    created.unwrap();
    (cluster, proxies, store)
}

async fn session(at: &Machine) -> BlockSession {
    session_of(HOST, at).await
}

async fn session_of(host: &str, at: &Machine) -> BlockSession {
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    catalog.refresh(Some(DISK)).await.unwrap();
    let identity = catalog.find(DISK).unwrap().identity;
    catalog.admit(DISK, identity, host).unwrap()
}

async fn claim(at: &Machine) -> Result<Arc<dyn Claim>, BlockError> {
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    let identity = catalog.find(DISK).unwrap().identity;
    catalog.claim(DISK, identity).await
}

/// Does what the gateway does for a controller of `host` whose claims are refused.
async fn check_path(host: &str, at: &Machine) {
    assert_eq!(claim(at).await.err(), Some(BlockError::Unavailable));
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    catalog.check_path(DISK, host).await;
}

fn conditions(at: &Machine) -> String {
    format!("{:?}", at.node.proxy().unwrap().conditions("here"))
}

async fn write(claim: &Arc<dyn Claim>, byte: u8) -> Result<(), BlockError> {
    let data = vec![byte; 4096].into();
    claim.device().write(0, data, OperationTag(1)).await
}

#[tokio::test(start_paused = true)]
async fn a_claim_writes_nothing_after_another_node_has_had_the_disk() {
    let (cluster, [one, two, _three], _store) = cluster_with_disk().await;
    let (at_one, at_two) = (session(&one).await, session(&two).await);
    let first = claim(&one).await.unwrap();
    write(&first, 1).await.unwrap();
    assert_eq!(claim(&two).await.err(), Some(BlockError::Unavailable));

    drop(at_one);
    let second = claim(&two).await.unwrap();
    write(&second, 2).await.unwrap();
    drop(at_two);
    cluster.env.sleep(IDLE_TIME).await;

    // The disk is free, and then even back at the first node.
    assert_eq!(write(&first, 1).await, Err(BlockError::Unavailable));
    let _at_one = session(&one).await;
    let third = claim(&one).await.unwrap();
    assert_eq!(write(&first, 1).await, Err(BlockError::Unavailable));
    assert_eq!(first.state(), ClaimState::Ended);
    assert_eq!(third.device().read(0, 4096).await.unwrap()[0], 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_resigns_leaves_the_disk_to_another_although_its_write_hangs() {
    let (cluster, [one, two, _three], store) = cluster_with_disk().await;
    let _sessions = (session(&one).await, session(&two).await);
    let first = claim(&one).await.unwrap();
    write(&first, 1).await.unwrap();
    let drive = cluster.kill(4, store);
    let mut hanging = Box::pin(write(&first, 2));
    assert!(cluster.env.timeout(IDLE_TIME, &mut hanging).await.is_err());

    first.resign();
    let ended = cluster.env.timeout(IDLE_TIME, hanging).await;
    assert_eq!(ended, Ok(Err(BlockError::OutcomeUnknown)));
    assert_eq!(claim(&one).await.err(), Some(BlockError::Unavailable));
    let second = claim(&two).await.unwrap();
    let _store = cluster.start(4, drive).await;
    assert_eq!(second.device().read(0, 4096).await.unwrap()[0], 1);
}

#[tokio::test(start_paused = true)]
async fn a_host_without_a_path_to_the_holder_shows_in_the_health() {
    let (cluster, [one, two, _three], _store) = cluster_with_disk().await;
    let (at_one, _at_two) = (session(&one).await, session(&two).await);
    let _claim = claim(&one).await.unwrap();
    let conditions_after_waiting = async || {
        for _ in 0..5 {
            check_path(HOST, &two).await;
            cluster.env.sleep(IDLE_TIME).await;
        }
        conditions(&two)
    };
    assert_eq!(conditions_after_waiting().await, "[]");

    // The holder keeps the disk for another client, and still reports the lost host as its own.
    let catalog = one.node.volumes().unwrap().catalog(|_| true);
    let identity = catalog.find(DISK).unwrap().identity;
    let _other = catalog.admit(DISK, identity, "iqn.other").unwrap();
    at_one.device.client_lost();
    drop(at_one);
    let conditions = conditions_after_waiting().await;
    let expected = format!("n1 holds it for other clients, and {HOST} has no path there");
    assert!(conditions.contains(&expected), "{conditions}");
}

#[tokio::test(start_paused = true)]
async fn a_host_that_has_lost_its_path_gets_the_disk_from_an_idle_host_that_can_follow() {
    let (cluster, [one, two, _three], _store) = cluster_with_disk().await;
    let (at_one, _at_two) = (session(&one).await, session(&two).await);
    let _idle = [
        session_of(IDLE_HOST, &one).await,
        session_of(IDLE_HOST, &two).await,
    ];
    let first = claim(&one).await.unwrap();
    write(&first, 1).await.unwrap();

    // A host that only reconnects moves nothing.
    drop(at_one);
    let reconnecting = async {
        cluster.env.sleep(IDLE_TIME).await;
        session(&one).await
    };
    let ((), at_one) = join(check_path(HOST, &two), reconnecting).await;
    assert_eq!(first.state(), ClaimState::Held);

    drop(at_one);
    check_path(HOST, &two).await;
    assert_eq!(first.state(), ClaimState::Ended);
    let second = claim(&two).await.unwrap();
    write(&second, 2).await.unwrap();
    assert_eq!(write(&first, 1).await, Err(BlockError::Unavailable));

    // The disk stays, also when the lost path returns.
    let _at_one = session(&one).await;
    cluster.env.sleep(IDLE_TIME).await;
    check_path(IDLE_HOST, &one).await;
    check_path(HOST, &one).await;
    assert_eq!(second.device().read(0, 4096).await.unwrap()[0], 2);
    assert_eq!(conditions(&two), "[]");
}

#[tokio::test(start_paused = true)]
async fn a_holder_keeps_its_disk_for_a_host_that_cannot_follow() {
    let (_cluster, [one, two, three], _store) = cluster_with_disk().await;
    let _sessions = [session(&two).await, session(&three).await];
    let _idle = [
        session_of(IDLE_HOST, &one).await,
        session_of(IDLE_HOST, &three).await,
    ];
    let first = claim(&one).await.unwrap();
    check_path(HOST, &two).await;
    assert_eq!(first.state(), ClaimState::Held);

    check_path(HOST, &three).await;
    claim(&three).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_disk_moves_once_if_two_nodes_want_it_for_the_same_host() {
    let (cluster, [one, two, three], _store) = cluster_with_disk().await;
    let mut sessions = vec![session(&two).await, session(&three).await];
    for node in [&one, &two, &three] {
        sessions.push(session_of(IDLE_HOST, node).await);
    }
    claim(&one).await.unwrap();
    let later = async {
        cluster.env.sleep(Duration::from_millis(300)).await;
        check_path(HOST, &three).await;
    };
    join(check_path(HOST, &two), later).await;
    let claims = [claim(&two).await, claim(&three).await];
    let holder = claims.into_iter().position(|claim| claim.is_ok());
    assert_eq!(holder, Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_hanging_write_does_not_hold_a_hand_over_up() {
    let (cluster, [one, two, _three], store) = cluster_with_disk().await;
    let _at_two = session(&two).await;
    let _idle = [
        session_of(IDLE_HOST, &one).await,
        session_of(IDLE_HOST, &two).await,
    ];
    let first = claim(&one).await.unwrap();
    write(&first, 1).await.unwrap();
    let drive = cluster.kill(4, store);
    let both = join(write(&first, 2), check_path(HOST, &two));
    let ended = cluster.env.timeout(4 * IDLE_TIME, both).await;
    assert_eq!(ended, Ok((Err(BlockError::OutcomeUnknown), ())));

    let second = claim(&two).await.unwrap();
    let _store = cluster.start(4, drive).await;
    assert_eq!(second.device().read(0, 4096).await.unwrap()[0], 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_could_not_keep_the_disk_pauses_before_it_asks_again() {
    let (cluster, [one, two, _three], _store) = cluster_with_disk().await;
    let _at_two = session(&two).await;
    let _idle = [
        session_of(IDLE_HOST, &one).await,
        session_of(IDLE_HOST, &two).await,
    ];
    claim(&one).await.unwrap();
    check_path(HOST, &two).await;
    claim(&two).await.unwrap().resign();
    cluster.env.sleep(IDLE_TIME).await;
    let returned = claim(&one).await.unwrap();

    cluster.env.sleep(2 * IDLE_TIME).await;
    check_path(HOST, &two).await;
    assert_eq!(returned.state(), ClaimState::Held);
    cluster.env.sleep(2 * IDLE_TIME).await;
    check_path(HOST, &two).await;
    assert_eq!(returned.state(), ClaimState::Ended);
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_waits_behind_its_namesake_shows_in_the_health() {
    let (cluster, [one, _two, _three], _store) = cluster_with_disk().await;
    let _at_one = session(&one).await;
    let catalog = one.node.volumes().unwrap().catalog(|_| true);
    let [first, second] = ["192.0.2.7", "192.0.2.8"].map(|ip| Peer::at(ip).named(HOST));
    for _ in 0..4 {
        assert_eq!(conditions(&one), "[]");
        cluster.env.sleep(IDLE_TIME).await;
        catalog.note_namesake(DISK, &second, Some(&first));
    }
    let expected = format!("{HOST} at 192.0.2.8 gets no path, since another machine at 192.0.2.7");
    assert!(conditions(&one).contains(&expected), "{}", conditions(&one));
    catalog.note_namesake(DISK, &second, None);
    assert_eq!(conditions(&one), "[]");
}
