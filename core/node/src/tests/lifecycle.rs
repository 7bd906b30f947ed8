//! Whole nodes in one process: replacement, maintenance and removal as an operator asks for them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join;
use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::{AbortOnDrop, BoxFuture, Env, EnvParts, HaltReason, Seeds, TaskHandle, Tasks};
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_protocol::{AdminReply, AdminRequest, NodeReport};

use super::config;
use crate::Node;
use crate::config::NodeConfig;

/// In virtual time: enough to form a cluster, or to move every replica of a node.
const A_WHILE: Duration = Duration::from_secs(30);

/// Tasks that all end when the node halts or is killed.
struct Process {
    tasks: Arc<dyn Tasks>,
    /// `None` once it has stopped.
    running: Mutex<Option<Vec<AbortOnDrop>>>,
    halted: Mutex<Option<HaltReason>>,
}

impl Process {
    fn kill(&self) {
        let tasks = self.running.lock().unwrap().take();
        drop(tasks);
    }
}

/// Lets the caller and the process both abort a task.
struct Shared(Arc<TaskHandle>);

impl hedgerow_env::AbortHandle for Shared {
    fn abort(&self) {
        self.0.abort();
    }
}

impl Tasks for Process {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        let task = Arc::new(self.tasks.spawn(name, future));
        let handle = || TaskHandle::new(Arc::new(Shared(Arc::clone(&task))));
        match &mut *self.running.lock().unwrap() {
            Some(running) => running.push(handle().abort_on_drop()),
            None => task.abort(),
        }
        handle()
    }

    fn blocking(
        &self,
        name: &'static str,
        job: Box<dyn FnOnce() + Send>,
    ) -> BoxFuture<'static, ()> {
        self.tasks.blocking(name, job)
    }

    fn halt(&self, reason: HaltReason) {
        *self.halted.lock().unwrap() = Some(reason);
        self.kill();
    }
}

struct Machine {
    node: Node,
    process: Arc<Process>,
    disk: Arc<FaultDisk>,
}

impl Machine {
    fn id(&self) -> String {
        format!("{:016x}", self.node.id().0)
    }

    fn was_removed(&self) -> bool {
        let halted = self.process.halted.lock().unwrap();
        matches!(&*halted, Some(HaltReason::Removed(text)) if text.contains("empty its pools"))
    }

    async fn ask(&self, request: AdminRequest) -> Result<NodeReport, String> {
        match self.node.admin(request).await {
            AdminReply::Node(report) => Ok(*report),
            AdminReply::Refused(text) => Err(text),
            other => panic!("{other:?}"),
        }
    }

    async fn remove(&self, node: &str) -> Result<NodeReport, String> {
        let (node, check_only) = (node.into(), false);
        self.ask(AdminRequest::RemoveNode { node, check_only })
            .await
    }

    async fn maintain(&self, node: &str, force: bool) -> Result<NodeReport, String> {
        let request = AdminRequest::SetMaintenance {
            node: node.into(),
            duration_ms: Some(3_600_000),
            force,
        };
        self.ask(request).await
    }
}

struct Cluster {
    network: MemoryNetwork,
    env: Env,
    /// Shared, so that no two nodes draw the same id.
    seeds: Arc<dyn Seeds>,
}

impl Cluster {
    /// Nodes `n1` to `n3`, which are the seeds.
    async fn of_three() -> (Self, [Machine; 3]) {
        let network = MemoryNetwork::new(1);
        let cluster = Self {
            env: network.env(),
            seeds: TestParts::with_network(Arc::new(network.clone())).seeds,
            network,
        };
        let machines = [
            cluster.add(1).await,
            cluster.add(2).await,
            cluster.add(3).await,
        ];
        (cluster, machines)
    }

    async fn add(&self, number: u64) -> Machine {
        self.start(number, Arc::new(FaultDisk::new(number))).await
    }

    async fn start(&self, number: u64, disk: Arc<FaultDisk>) -> Machine {
        let parts = TestParts::with_network(Arc::new(self.network.clone()));
        let process = Arc::new(Process {
            tasks: Arc::clone(&parts.tasks),
            running: Mutex::new(Some(Vec::new())),
            halted: Mutex::default(),
        });
        let env = Env::new(EnvParts {
            disk: disk.clone(),
            tasks: process.clone(),
            seeds: Arc::clone(&self.seeds),
            ..parts
        });
        let address = |number| format!("n{number}:1");
        let config = NodeConfig {
            name: format!("n{number}"),
            listen: address(number),
            advertise: address(number),
            seeds: (1..=3).map(address).collect(),
            ..config()
        };
        let node = Node::start(env, config).await.unwrap();
        self.env.sleep(A_WHILE).await;
        Machine {
            node,
            process,
            disk,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wiped_first_seed_joins_and_its_predecessor_is_removed_by_id() {
    let (cluster, [old, n2, _n3]) = Cluster::of_three().await;
    old.process.kill();
    cluster.network.unlisten("n1:1");
    let new = cluster.add(1).await;
    let node = old.id();
    let former = new.ask(AdminRequest::ReportNode { node }).await.unwrap();
    assert_eq!(former.status.replaced_by, Some(new.node.id()));
    assert!(former.status.failed);

    for refusal in [n2.remove("n1").await, n2.maintain("n1", true).await] {
        let text = refusal.unwrap_err();
        assert!(
            text.contains(&old.id()) && text.contains(&new.id()),
            "{text}"
        );
    }
    assert_eq!(n2.remove(&old.id()).await.unwrap().record, None);
    assert_eq!(n2.remove(&old.id()).await.unwrap().record, None, "a retry");
    assert!(
        n2.remove("n1")
            .await
            .unwrap_err()
            .contains("drain it first")
    );
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_halts_while_it_runs_and_at_its_next_start() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let n4 = cluster.add(4).await;
    let (node, draining) = ("n4".into(), true);
    let drain = n1.node.admin(AdminRequest::SetDraining { node, draining });
    assert_eq!(drain.await, AdminReply::Done);
    cluster.env.sleep(A_WHILE).await;
    n1.remove("n4").await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert!(n4.was_removed());

    n4.disk.restart();
    let again = cluster.start(4, n4.disk).await;
    assert!(again.was_removed());
    assert!(again.node.waits_for().is_some(), "it never served");
}

#[tokio::test(start_paused = true)]
async fn of_two_concurrent_maintenances_that_would_lose_the_quorum_one_is_refused() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (refusal, node) = match join(n1.maintain("n2", false), n2.maintain("n3", false)).await {
        (Ok(_), Err(refusal)) => (refusal, "n3"),
        (Err(refusal), Ok(_)) => (refusal, "n2"),
        other => panic!("{other:?}"),
    };
    assert!(refusal.contains("is in maintenance"), "{refusal}");
    let forced = n1.maintain(node, true).await.unwrap();
    assert!(forced.status.maintenance.is_some());
}
