//! The oracle `departures`: when the cluster agrees that a node may stop, or that a node or a pool
//! may be removed, the world takes it away, and everything is read without it.
//!
//! The operator also asks when the right answer may be no (`maintenance.rs`, `removal.rs`). A refusal
//! always passes, since it promises nothing.
//!
//! Invariant: the trials come last, and nothing is read until the nodes with damaged disks have gone,
//! with the cluster's consent. Whatever cannot be read is then the fault of a wrong yes.

mod maintenance;
mod removal;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::{NodeId, Random, StoreId, event};
use hedgerow_protocol::Liveness;

use self::maintenance::Beside;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::convergence::absentee;
use crate::cluster::pair::pair_of;
use crate::failure::{Failure, FailureKind, demand};
use crate::oracles::census::{Census, host_of, root_view};
use crate::oracles::{answers, linearizability, stripes};
use crate::plan::streams::identity_seed;
use crate::plan::{Move, Release};
use crate::workloads::blocks::Agents;
use crate::workloads::blocks::last_reads::final_reads;
use crate::workloads::journal::Journal;
use crate::world::{Crash, NodeIndex, World};

const ORACLE: &str = "departures";

/// One question to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    /// Which nodes may stop?
    Maintenance(Beside),
    /// May a node that drains be removed?
    DrainedNode,
    /// May the nodes that have just died be removed?
    DeadNodes,
    /// May a pool that drains be removed?
    DrainedPool,
}

/// A maintenance, and in three seeds of four a removal after it.
fn draw(seed: u64) -> Vec<Trial> {
    let mut random = Random::from_seed(identity_seed(seed, ORACLE, [0]));
    let beside = [Beside::Nothing, Beside::DeadNode, Beside::LaggingVoter][random.index(3)];
    let removals = [Trial::DrainedNode, Trial::DeadNodes, Trial::DrainedPool];
    let mut trials = vec![Trial::Maintenance(beside)];
    trials.extend(removals.get(random.index(4)));
    trials
}

/// Runs the seed's trials. `read_others` reads all but the first disk.
pub(crate) async fn run(
    cluster: &Cluster,
    agents: &Arc<Agents>,
    journal: &Journal,
    read_others: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let plan = cluster.plan();
    // A scenario file has only the faults that it names. Aged pools have no room for a rebuild.
    let is_due = plan.wide_draws && plan.layout.is_none() && plan.aged.is_none();
    if !is_due || plan.release != Release::Newest || !cluster.survival().is_survivable() {
        return Ok(());
    }
    journal.begins(cluster.world(), ORACLE);
    agents.go_on_after_list();
    let mut operator = Operator {
        cluster,
        agents,
        console: Console::new(cluster),
        random: Random::from_seed(identity_seed(plan.seed, ORACLE, [1])),
        stopped: Vec::new(),
        in_maintenance: Vec::new(),
    };
    for trial in draw(plan.seed) {
        operator.restore_service().await?;
        operator.note(&format!("the trial {trial:?} begins"));
        let promise = match trial {
            Trial::Maintenance(beside) => operator.maintain(beside).await?,
            Trial::DrainedNode => operator.remove_drained_node().await?,
            Trial::DeadNodes => operator.remove_dead_nodes().await?,
            Trial::DrainedPool => operator.remove_drained_pool().await?,
        };
        agents.run(false);
        let remains = |index: &NodeIndex| !cluster.is_gone(*index);
        if cluster.survival().damaged().iter().any(remains) {
            operator.note("the cluster cannot do without its damaged nodes");
            break;
        }
        if let Some(promise) = promise {
            let read = Box::pin(operator.read_everything(&read_others)).await;
            read.map_err(|failure| broken(&promise, failure))?;
            operator.note(&format!("{promise}, and everything was read"));
        }
    }
    cluster.no_invariant_broke()
}

/// `failure`, told as the consequence of what the cluster has agreed to.
fn broken(promise: &str, failure: Failure) -> Failure {
    Failure {
        text: format!("{promise}, but {}", failure.text),
        oracle: match failure.kind {
            FailureKind::Liveness => ORACLE,
            FailureKind::Correctness | FailureKind::Crash => failure.oracle,
        },
        ..failure
    }
}

/// A node that ran when a trial began.
#[derive(Debug, Clone)]
struct Member {
    index: NodeIndex,
    id: NodeId,
    stores: Vec<StoreId>,
}

/// Each of its trials returns what the cluster has agreed to, in words, if that is anything.
struct Operator<'a> {
    cluster: &'a Cluster,
    agents: &'a Arc<Agents>,
    console: Console,
    random: Random,
    /// The nodes that are down until the next trial.
    stopped: Vec<NodeIndex>,
    /// The nodes for which a maintenance was requested, whatever the answer was.
    in_maintenance: Vec<NodeId>,
}

impl<'a> Operator<'a> {
    fn world(&self) -> &'a World {
        self.cluster.world()
    }

    fn note(&self, text: &str) {
        if let Some(env) = self.world().env(self.cluster.machine()) {
            event!(env, Info, "departure", "{text}");
        }
    }

    /// The nodes that run, in a random order.
    fn members(&mut self) -> Vec<Member> {
        let mut members = Vec::new();
        for (index, node) in self.cluster.nodes() {
            if !self.cluster.is_gone(index) {
                let stores = self.cluster.stores_of(index, &node).into_iter();
                let stores = stores.map(|store| store.id()).collect();
                let (id, at) = (node.id(), self.random.index(members.len() + 1));
                members.insert(at, Member { index, id, stores });
            }
        }
        members
    }

    /// Whether clients can use the node. The standby of a pair serves nobody.
    fn serves_clients(&self, member: &Member) -> bool {
        pair_of(self.cluster.plan(), member.index).is_none()
    }

    fn run_clients_at(&self, holder: &Member) {
        self.agents.designate(&Move::of_released(0, holder.index));
        self.agents.run(true);
    }

    /// Stops a node, which nobody starts again during this trial.
    fn stop(&mut self, index: NodeIndex) {
        let crash = [Crash::KILL, Crash::POWER][self.random.index(2)];
        self.world().keep_down(index, true);
        self.world().crash(index, crash);
        self.stopped.push(index);
        self.note(&format!("node {index} is stopped"));
    }

    /// Stops a node for good.
    fn abandon(&mut self, index: NodeIndex) {
        if !self.stopped.contains(&index) {
            self.stop(index);
        }
        self.stopped.retain(|other| *other != index);
        self.cluster.gone().nodes.insert(index);
    }

    fn start_stopped(&mut self) {
        for index in std::mem::take(&mut self.stopped) {
            self.world().keep_down(index, false);
            self.world().restart_if_down(index);
        }
    }

    /// Undoes the last trial, and waits until the root takes every node for up. It does not wait
    /// for copies and replicas to catch up: the cluster has to know about those.
    async fn restore_service(&mut self) -> Result<(), Failure> {
        self.start_stopped();
        for node in std::mem::take(&mut self.in_maintenance) {
            self.end_maintenance(node).await?;
        }
        let cluster = self.cluster;
        let are_up = async || {
            let view = root_view(cluster).await.ok_or("the root does not answer")?;
            absentee(cluster).map_or(Ok(()), Err)?;
            let is_up = cluster.nodes().iter().all(|(index, node)| {
                cluster.is_gone(*index) || view.node_liveness(node.id()) == Liveness::Up
            });
            demand(is_up, "the root takes a running node for down")
        };
        self.console.until(ORACLE, are_up).await
    }

    async fn census(&self) -> Result<Census, Failure> {
        let mut census = None;
        let take = async || {
            census = Some(Census::take(self.cluster).await?);
            Ok(())
        };
        self.console.until(ORACLE, take).await?;
        Ok(census.expect("the last attempt has succeeded"))
    }

    /// Every blob is on the nodes that run, also those of disks that no workload reads any more.
    async fn check_blobs(&self) -> Result<(), Failure> {
        let census = self.census().await?;
        // The node of a hanging disk may be restarting.
        let records = census.view.topology.nodes.iter();
        let returning = records.filter(|record| {
            let index = self.world().find(&record.name);
            index
                .is_some_and(|index| !self.stopped.contains(&index) && !self.cluster.is_gone(index))
        });
        let returning = Vec::from_iter(returning.flat_map(|it| &it.stores).map(|it| it.store));
        let lost = self.cluster.lost_stores();
        let is_away = |store: StoreId| {
            lost.contains(&store)
                || host_of(&census.hosts, store).is_none() && !returning.contains(&store)
        };
        let mut blobs = census.blobs.iter();
        let without_copy = blobs.find(|blob| blob.holders.iter().all(|store| is_away(*store)));
        let undecodable = || stripes::undecodable(&census.companions, |_, store| is_away(store));
        match without_copy.map(|blob| blob.name).or_else(undecodable) {
            Some(name) => {
                let text = format!("blob {name} cannot be read from the stores that are left");
                Err(Failure::correctness(ORACLE, text))
            }
            None => Ok(()),
        }
    }

    async fn read_everything(
        &self,
        read_others: &impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.check_blobs().await?;
        final_reads(self.world(), self.cluster, self.agents).await?;
        read_others().await?;
        answers::check(self.agents.wrong_answer())?;
        linearizability::check(&self.agents.history())
    }
}
