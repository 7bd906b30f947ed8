//! Whole nodes watch each other: what happens to one shows in the directories of the others.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::Env;
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_protocol::{ClusterView, Liveness, RootCommand, RootOutcome, Settings};

use super::config;
use crate::{Node, NodeConfig};

struct Cluster {
    env: Env,
    nodes: Vec<Node>,
    disks: Vec<Arc<FaultDisk>>,
}

impl Cluster {
    async fn of_three() -> Self {
        let parts = TestParts::with_network(Arc::new(MemoryNetwork::new(1)));
        let env = Env::new(parts);
        let seeds: Vec<String> = (0..3).map(|number| format!("node{number}:1")).collect();
        let (mut nodes, mut disks) = (Vec::new(), Vec::new());
        for (number, address) in (0..).zip(&seeds) {
            let config = NodeConfig {
                name: format!("node{number}"),
                listen: address.clone(),
                advertise: address.clone(),
                seeds: seeds.clone(),
                ..config()
            };
            let disk = Arc::new(FaultDisk::new(number));
            let started = Node::start(env.with_disk(disk.clone()), config);
            nodes.push(started.await.unwrap());
            disks.push(disk);
        }
        let cluster = Self { env, nodes, disks };
        assert_eq!(cluster.after(15).await.state.stores.len(), 6);
        cluster
    }

    /// What node 0 knows after so many seconds.
    async fn after(&self, seconds: u64) -> ClusterView {
        self.env.sleep(Duration::from_secs(seconds)).await;
        self.nodes[0].groups().directory().view()
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_is_down_and_then_failed() {
    let cluster = Cluster::of_three().await;
    let settings = Settings {
        rebuild_after_ms: 20_000,
        ..Settings::default()
    };
    let revision = 0;
    let set = RootCommand::SetSettings { revision, settings };
    let set = (cluster.nodes[0].groups()).root_command(set, Duration::from_secs(5));
    assert_eq!(set.await, Ok(RootOutcome::Done));
    let index = cluster.after(2).await.state.index;
    assert_eq!(cluster.after(30).await.state.index, index, "idle is quiet");

    let node = cluster.nodes[2].id();
    cluster.nodes[2].shutdown().await;
    assert_eq!(cluster.after(3).await.node_liveness(node), Liveness::Up);
    assert_eq!(cluster.after(5).await.node_liveness(node), Liveness::Down);
    assert_eq!(cluster.after(10).await.node_liveness(node), Liveness::Down);
    assert_eq!(cluster.after(6).await.node_liveness(node), Liveness::Failed);
}

#[tokio::test(start_paused = true)]
async fn a_pool_that_hangs_is_suspect_and_one_that_stops_has_failed() {
    let cluster = Cluster::of_three().await;
    let (disk, pool) = (&cluster.disks[1], &cluster.nodes[1].stores()[1]);
    disk.hold_syncs(Some("pool-1"));
    pool.journal().measure();
    assert!(!cluster.after(25).await.is_suspect(pool.id()));
    let view = cluster.after(12).await;
    let suspects = view.state.stores.iter().filter(|row| row.suspect.is_some());
    assert_eq!(Vec::from_iter(suspects.map(|row| row.store)), [pool.id()]);

    disk.hold_syncs(None);
    assert!(cluster.after(25).await.is_suspect(pool.id()));
    assert!(!cluster.after(60).await.is_suspect(pool.id()));

    disk.fail_syncs(Some("pool-1"));
    pool.journal().measure();
    let view = cluster.after(3).await;
    assert_eq!(view.store_liveness(pool.id()), Liveness::Failed);
    assert_eq!(view.node_liveness(cluster.nodes[1].id()), Liveness::Up);
}
