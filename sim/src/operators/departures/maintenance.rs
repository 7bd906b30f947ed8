//! The operator asks for the maintenance of one node after the other, without force, and then stops
//! all that were granted one. Clients must go on reading and writing.
//!
//! Invariants: a node is made to die or to lag only after its own maintenance was granted and ended,
//! so the cluster can do without that node alone; damaged nodes are the first to stop, and never
//! return, since their damage may still come to light.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::NodeId;
use hedgerow_protocol::{
    AdminReply, ClusterView, Liveness, NodeState, ROOT_GROUP, RootBatch, encode,
};

use super::{Member, ORACLE, Operator, broken};
use crate::failure::{Failure, demand};
use crate::oracles::census::root_view;
use crate::oracles::counted::commit_indexes;
use crate::plan::outage::names;
use crate::world::{DiskFaults, DiskIndex, FaultNumber};

/// Enough requests to lose the majority of five voters, after one refusal.
const REQUESTS: usize = 4;
/// More than a voter may lack.
const LAG_ENTRIES: usize = 300;
/// The root marks a dead node as down after 5 s, and may have begun its rebuild by this time.
const DEAD_MS_MAX: u64 = 8_000;
/// For a node in maintenance to hand its groups over.
const HANDOVER: Duration = Duration::from_secs(2);
/// From the last answer until the operator stops the nodes.
const REACTION: Duration = Duration::from_secs(1);
/// Operations that were under way prove nothing, so more than those must succeed.
const OPERATIONS: u64 = 8;
const HANGING_DISK: FaultNumber = FaultNumber(u32::MAX - 1);

/// What is wrong with another node when the operator asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Beside {
    Nothing,
    /// It has died, a moment or some seconds ago.
    DeadNode,
    /// Its first disk hangs, so it answers while its replica of the root falls behind.
    LaggingVoter,
}

impl Operator<'_> {
    pub(super) async fn maintain(&mut self, beside: Beside) -> Result<Option<String>, Failure> {
        let (cluster, mut members) = (self.cluster, self.members());
        let damaged = Vec::from_iter(members.extract_if(.., |it| cluster.is_damaged(it.index)));
        let Some(at) = members.iter().rposition(|it| self.serves_clients(it)) else {
            return Ok(None);
        };
        // The disk begins at a node that may stop, and ends at one that is never asked about.
        let last_holder = members.remove(at);
        self.run_clients_at(members.first().unwrap_or(&last_holder));
        if beside == Beside::LaggingVoter {
            self.ask_while_lagging(&members).await?;
        }
        for member in &damaged {
            if !self.may_stop(member).await? {
                return Ok(None);
            }
        }
        let mut away = Vec::from_iter(damaged.iter().map(|member| member.index));
        for member in &damaged {
            if beside == Beside::DeadNode {
                self.end_maintenance(member.id).await?;
            }
            self.abandon(member.index);
        }
        if beside == Beside::DeadNode
            && away.is_empty()
            && let Some(at) = self.find_spare(&members).await?
        {
            let index = members.remove(at).index;
            self.stop(index);
            away.push(index);
        }
        if !away.is_empty() {
            self.run_clients_at(&last_holder);
            let dead_ms = self.random.below(2) * self.random.below(DEAD_MS_MAX);
            self.world().sleep(Duration::from_millis(dead_ms)).await;
        }
        let mut granted = Vec::new();
        for member in members.iter().take(REQUESTS) {
            if self.may_stop(member).await? {
                granted.push(member.index);
            }
        }
        self.world().sleep(REACTION).await;
        for index in granted {
            self.stop(index);
            away.push(index);
        }
        if away.is_empty() {
            return Ok(None);
        }
        let away = names(&away);
        let promise = format!("the cluster agreed to do without these nodes: {away}");
        self.run_clients_at(&last_holder);
        let served = self.expect_service().await;
        served.map_err(|failure| broken(&promise, failure))?;
        Ok(Some(promise))
    }

    /// The position in `members` of a voter of the root that the cluster can do without.
    async fn find_spare(&mut self, members: &[Member]) -> Result<Option<usize>, Failure> {
        for (at, member) in members.iter().take(REQUESTS).enumerate() {
            let node = self.cluster.node(member.index);
            let replicas = node.map(|node| node.replicas()).unwrap_or_default();
            if replicas.iter().all(|it| it.group() != ROOT_GROUP) {
                continue;
            }
            let is_spare = self.may_stop(member).await?;
            if is_spare {
                self.world().sleep(HANDOVER).await;
            }
            self.end_maintenance(member.id).await?;
            if is_spare {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Asks for one node while the first disk of another hangs. Nothing is stopped here: that disk's
    /// node is about to halt, so a yes is judged only by the voters that it counts on.
    async fn ask_while_lagging(&mut self, members: &[Member]) -> Result<(), Failure> {
        let Some(at) = self.find_spare(members).await? else {
            return Ok(());
        };
        let (lagging, asked) = (members[at].index, &members[(at + 1) % members.len()]);
        let hangs = DiskFaults {
            stuck: true,
            ..DiskFaults::default()
        };
        let disk = lagging.disk(DiskIndex(0));
        self.world().begin_disk_faults(disk, HANGING_DISK, hangs);
        self.note(&format!("the first disk of node {lagging} hangs"));
        self.commit_empty_entries().await;
        self.may_stop(asked).await?;
        self.world().end_disk_faults(disk, HANGING_DISK);
        self.end_maintenance(asked.id).await
    }

    async fn commit_empty_entries(&self) {
        for (_, node) in self.cluster.nodes() {
            let mut replicas = node.replicas().into_iter();
            let root = replicas.find(|it| it.group() == ROOT_GROUP && it.leadership().is_leader);
            if let Some(root) = root {
                let batch = encode(&RootBatch(Vec::new()));
                let entries = join_all((0..LAG_ENTRIES).map(|_| root.propose(batch.clone())));
                self.console.run_on(&node, HANDOVER, entries).await;
            }
        }
    }

    /// Asks once. A yes is judged at once by the voters that it counts on.
    async fn may_stop(&mut self, member: &Member) -> Result<bool, Failure> {
        let (cluster, index) = (self.cluster, member.index);
        let before = root_view(cluster).await;
        let committed = commit_indexes(cluster);
        self.in_maintenance.push(member.id);
        let reply = self.console.set_maintenance(member.id, true).await;
        // The maintenance of a node that is down is granted without a check.
        let is_granted = matches!(&reply, Some(AdminReply::Node(report))
            if report.record.as_ref().is_some_and(|record| record.state == NodeState::Up));
        if !is_granted {
            self.note(&format!("node {index} may not stop: {reply:?}"));
            return Ok(false);
        }
        let promise = format!("node {index} was granted a maintenance");
        self.note(&promise);
        if let Some((before, after)) = before.zip(root_view(cluster).await) {
            cluster.no_invariant_broke()?;
            let counted = |node| is_in_service(&before, node) && is_in_service(&after, node);
            let judged = cluster
                .watch()
                .counted
                .check_voters(cluster, &committed, counted);
            judged.map_err(|failure| broken(&promise, failure))?;
        }
        Ok(true)
    }

    pub(super) async fn end_maintenance(&self, node: NodeId) -> Result<(), Failure> {
        let end = async || {
            let reply = self.console.set_maintenance(node, false).await;
            // Refused: the node has been removed.
            let is_ended = matches!(reply, Some(AdminReply::Node(_) | AdminReply::Refused(_)));
            demand(is_ended, "a maintenance cannot be ended")
        };
        self.console.until(ORACLE, end).await
    }

    async fn expect_service(&self) -> Result<(), Failure> {
        let (before, begun) = (self.agents.changed_and_read(), self.agents.begun());
        let are_served = async || {
            let mut counts = self.agents.changed_and_read().into_iter().zip(before);
            match counts.all(|(now, before)| now > before + OPERATIONS) {
                true => Ok(()),
                false => Err(format!(
                    "clients are not served; {}",
                    self.agents.waits(begun)
                )),
            }
        };
        self.console.until(ORACLE, are_served).await
    }
}

fn is_in_service(view: &ClusterView, node: NodeId) -> bool {
    let status = view.state.node(node);
    view.node_liveness(node) == Liveness::Up && status.is_none_or(|it| it.maintenance.is_none())
}
