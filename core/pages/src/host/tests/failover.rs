//! How long a client waits for a new leader, in virtual time, and when none is elected.

use std::time::Duration;

use hedgerow_protocol::ShardRequest;

use super::rejoin::{SHARD, TIMEOUT, founded};
use super::world::Cluster;

fn leader(cluster: &Cluster) -> (usize, u64) {
    let running = cluster
        .nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| node.runs());
    let mut all = running.map(|(at, node)| (at, node.host().replica(SHARD).unwrap().leadership()));
    let (at, leadership) = all.find(|(_, leadership)| leadership.is_leader).unwrap();
    (at, leadership.term)
}

/// The time that a request takes whose leader fails just before, `idle` after the last request.
async fn stall(seed: u64, idle: Duration, hangs: bool) -> Duration {
    let (mut cluster, _, clients) = founded(seed).await;
    let ask = |at: usize| clients[at].shard(SHARD, ShardRequest::Statistics, 2 * TIMEOUT);
    ask(0).await.unwrap();
    let (at, _) = leader(&cluster);
    let via = (at + 1 + usize::from(seed.is_multiple_of(2))) % 3;
    ask(via).await.unwrap();
    tokio::time::sleep(idle).await;
    match hangs {
        true => cluster.nodes[at].freeze(),
        false => cluster.nodes[at].power_cut().await,
    }
    let began = tokio::time::Instant::now();
    ask(via).await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_refuses_connections_is_replaced_without_a_time_out() {
    for (seed, idle) in [(401, 0), (402, 0), (403, 8)] {
        let stall = stall(seed, Duration::from_secs(idle), false).await;
        assert!(stall < Duration::from_millis(500), "seed {seed}: {stall:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_hangs_is_replaced_after_one_election_time_out() {
    for (seed, idle) in [(411, 0), (412, 0), (413, 8)] {
        let stall = stall(seed, Duration::from_secs(idle), true).await;
        let expected = Duration::from_millis(400)..Duration::from_millis(1500);
        assert!(expected.contains(&stall), "seed {seed}: {stall:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_one_follower_cannot_call_keeps_leading() {
    let (cluster, _, clients) = founded(421).await;
    clients[0]
        .shard(SHARD, ShardRequest::Statistics, TIMEOUT)
        .await
        .unwrap();
    let before = leader(&cluster);
    let follower = &cluster.nodes[(before.0 + 1) % 3];
    // It looks for the leader where nobody listens.
    follower.misdirect(cluster.nodes[before.0].member(1).node);
    // The group is quiet at first, so its leases have run out.
    tokio::time::sleep(Duration::from_secs(8)).await;
    for _ in 0..10 {
        let replica = follower.host().replica(SHARD).unwrap();
        follower.inside(replica.check_leader()).await;
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert_eq!(leader(&cluster), before);
    }
}
