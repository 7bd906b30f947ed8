//! [`Site`]: the cluster of a class that has steps of its own, and the operator's means to wait for it
//! and to scrub it.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_admin::{AdminClient, DiskHealth, Scrub};
use hedgerow_env::{Env, HaltReason, Random, event};
use hedgerow_node::Node;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::oracles::{invariants, replicas};
use crate::plan::Plan;
use crate::world::{Crash, NodeIndex, PPM, World};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// For each step: leases lapse, replicas rejoin, and repairs back off for up to a minute.
const STEP_LIMIT: Duration = Duration::from_secs(150);
/// For one call of a client.
const CALL_LIMIT: Duration = Duration::from_secs(20);

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) cluster: Cluster,
    /// Of the operator's machine, which never fails.
    env: Env,
    /// Raft records have rotted and no scrub has passed since. A node that reads one may halt.
    pub(crate) has_rotten_raft_log: Cell<bool>,
}

impl Site {
    /// The last `spares` of the nodes are not started yet.
    pub(crate) fn start(world: &World, plan: &Plan, spares: u16) -> Self {
        let cluster = Cluster::start_small(world, plan, spares);
        Self {
            world: world.clone(),
            env: world.env(cluster.machine()).expect("it never fails"),
            cluster,
            has_rotten_raft_log: Cell::new(false),
        }
    }

    pub(crate) fn now(&self) -> hedgerow_env::Instant {
        self.env.now()
    }

    /// A client of the nodes that are up.
    pub(crate) fn client(&self) -> AdminClient {
        let addresses = self
            .running()
            .into_iter()
            .map(|it| self.cluster.address(it));
        AdminClient::new(self.env.clone(), addresses.collect()).expect("a client does not listen")
    }

    fn running(&self) -> Vec<NodeIndex> {
        let mut nodes = self.cluster.indexes();
        nodes.retain(|node| self.world.env(*node).is_some());
        nodes
    }

    pub(crate) fn any_node(&self, random: &mut Random) -> NodeIndex {
        let nodes = self.running();
        nodes[random.index(nodes.len())]
    }

    /// A step for the story of a failure.
    pub(crate) fn note(&self, text: &str) {
        event!(self.env, Info, "incident", "{text}");
    }

    async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Result<T, String> {
        match select(pin!(work), pin!(self.world.sleep(limit))).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right(_) => Err(format!("it did not end within {limit:?}")),
        }
    }

    /// What `work` returns as a task of the node.
    pub(crate) async fn on<T, F>(
        &self,
        index: NodeIndex,
        work: impl FnOnce(Node) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let is_down = || format!("node {index} is down");
        let node = self.cluster.node(index).ok_or_else(is_down)?;
        let ((answer, result), working) = (tokio::sync::oneshot::channel(), work(node.clone()));
        (node.env()).spawn("site", async move { drop(answer.send(working.await)) });
        self.within(CALL_LIMIT, result)
            .await?
            .map_err(|_| is_down())
    }

    /// Repeats `attempt` until it succeeds. `oracle` fires if it never does.
    pub(crate) async fn until<T>(
        &self,
        (oracle, what): (&'static str, &str),
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, Failure> {
        let give_up = self.env.now() + STEP_LIMIT;
        loop {
            self.supervise()?;
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(cause) if self.env.now() >= give_up => {
                    return Err(Failure::liveness(oracle, format!("{what}: {cause}")));
                }
                Err(_) => self.world.sleep(SECOND).await,
            }
        }
    }

    /// Restarts a node that has halted on a damaged Raft record. No other halt is allowed.
    fn supervise(&self) -> Result<(), Failure> {
        for node in self.cluster.indexes() {
            match self.world.halted(node) {
                None => {}
                Some(HaltReason::DiskFailed(cause))
                    if self.has_rotten_raft_log.get() && cause.starts_with("the log of") =>
                {
                    self.note(&format!("node {node} is started again after: {cause}"));
                    self.world.restart_if_down(node);
                }
                Some(reason) => {
                    return Err(Failure::crash(
                        "halt",
                        format!("node {node} halted: {reason}"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Judges what nodes have logged since the last call. Only rot excuses the loss of a replica.
    pub(crate) fn check_logs(&self, was_rotten: bool) -> Result<(), Failure> {
        self.supervise()?;
        let errors = self.world.take_errors();
        invariants::check(&errors, &self.cluster)?;
        match was_rotten {
            true => Ok(()),
            false => replicas::check_losses(&errors, &self.cluster),
        }
    }

    /// Waits until every node answers and every group has all its replicas.
    pub(crate) async fn settle(&self) -> Result<(), Failure> {
        let is_settled = async || {
            let status = self.client().status().await.map_err(text)?;
            let replicas = self.cluster.group_replicas();
            let mut started = self.cluster.indexes();
            started.retain(|node| self.cluster.has_appeared(*node));
            let is_settled = status.nodes.len() == started.len()
                && status.silent_nodes.is_empty()
                && status.catching_up.is_empty()
                && !status.shards.is_empty()
                && status.shards.iter().all(|it| it.members.len() == replicas);
            is_settled
                .then_some(())
                .ok_or_else(|| status.warnings.join("; "))
        };
        self.until(("formation", "settling"), is_settled).await
    }

    pub(crate) async fn health_of(&self, disk: &str) -> Result<DiskHealth, String> {
        let status = self.client().status().await.map_err(text)?;
        let mut disks = status.disk_health.into_iter().flatten();
        let found = disks.find(|it| it.name == disk);
        Ok(found.ok_or("the status does not list the disk")?.copies)
    }

    /// One scrub that has covered every pool and replica, as `hedgerow scrub` runs it.
    pub(crate) async fn try_scrub(&self) -> Result<Scrub, String> {
        let client = self.client();
        let started = client.start_scrub(None).await.map_err(text)?;
        let following = self.within(STEP_LIMIT, client.wait_for_scrub(started, |_| {}));
        let report = following.await?.map_err(text)?;
        self.note(&format!("an operator has scrubbed: {:?}", report.counts));
        match report.not_checked + report.metadata_not_checked {
            0 => Ok(report),
            _ => Err(format!("not everything was checked: {report:?}")),
        }
    }

    pub(crate) async fn scrub(&self) -> Result<Scrub, Failure> {
        let scrub = async || self.try_scrub().await;
        self.until(("scrub", "scrubbing"), scrub).await
    }

    pub(crate) fn drop_all_caches(&self) {
        for node in self.cluster.indexes() {
            self.world.drop_caches(node, PPM);
        }
    }

    /// All nodes that are up lose power, and start again.
    pub(crate) fn black_out(&self) {
        self.note("the power fails everywhere, and returns");
        for node in self.running() {
            self.world.crash(node, Crash::RESET);
            self.world.restart_if_down(node);
        }
    }
}
