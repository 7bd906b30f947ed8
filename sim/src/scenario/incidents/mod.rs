//! [`Incidents`]: what operators meet on a cluster that runs: a drive that dies, is swapped or leaves,
//! the first included, and links that drop large packets.
//!
//! They strike one node, under load, when all else has been judged. The operator follows the manual
//! (`operator.rs`), and as soon as health is `ok` again, it is taken at its word (`health.rs`).
//! Invariant: they strike only a cluster whose policies promise to survive them.

mod health;
mod operator;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_protocol::Policy;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use self::operator::Operator;
use super::classes::Class;
use super::clients::Agents;
use super::cluster::Cluster;
use super::failure::Failure;
use super::plan::Plan;
use super::script::Script;
use super::survival::Survival;
use super::tiers::Tiers;
use super::upgrades::Release;
use crate::world::{DiskIndex, FaultAction, NodeIndex};

/// The stage of a run whose incidents did not strike.
pub const NO_INCIDENTS: &str = "no incidents";
/// Of so many seeds whose cluster would survive them, one has incidents.
const ONE_HAS_INCIDENTS_OF: u64 = 2;
/// The payloads of a jumbo frame and of an Ethernet frame.
const SEGMENT_BYTES: u32 = 8948;
const NARROW_SEGMENT_BYTES: u64 = 1448;

/// Asks the run's own task, which has the workloads, to read their data.
type Reader = mpsc::UnboundedSender<oneshot::Sender<Result<(), Failure>>>;

/// One incident. A disk stands for the drive of its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Incident {
    /// The node's links pass Ethernet frames, while the cluster uses jumbo frames.
    WrongMtu,
    /// The drive dies, and is replaced.
    DriveDies(DiskIndex),
    /// The drive is swapped for an empty one without a word.
    DriveEmptied(DiskIndex),
    /// The drive is swapped for that of another node, and later for an empty one.
    ForeignDrive(DiskIndex),
    /// The drive is drained and removed, and never returns.
    DriveRetired(DiskIndex),
}

/// The incidents of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Incidents {
    /// Where they strike.
    pub node: NodeIndex,
    /// In their order.
    pub list: Vec<Incident>,
    /// The node that is killed whenever health has become `ok`.
    pub stopped: NodeIndex,
}

/// The policy must survive the loss of a drive and then of a node.
pub(super) fn fit_policy(policy: &mut Policy, wanted: &[Class]) {
    if wanted.contains(&Class::Incidents) {
        policy.replication_factor = policy.replication_factor.clamp(3, 4);
    }
}

pub(super) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Incidents.is_due(random, ONE_HAS_INCIDENTS_OF, wanted) {
        return;
    }
    if wanted.contains(&Class::Incidents) {
        make_eligible(plan);
    }
    if !is_eligible(plan) {
        return;
    }
    plan.pools = plan.pools.max(2);
    let mut below = |count: u16| u16::try_from(random.below(count.into())).expect("fewer");
    let node = below(plan.nodes);
    let stopped = NodeIndex((node + 1 + below(plan.nodes - 1)) % plan.nodes);
    let mut list = Vec::new();
    for is_last in [false, true].into_iter().skip(below(2).into()) {
        let disk = DiskIndex(below(plan.pools));
        list.push(match below(6) {
            0 | 1 if !list.contains(&Incident::WrongMtu) => Incident::WrongMtu,
            2 => Incident::DriveEmptied(disk),
            3 => Incident::ForeignDrive(disk),
            // The node would restart for a drive that has its first pool.
            4 if is_last && list.is_empty() && disk.0 > 0 => Incident::DriveRetired(disk),
            _ => Incident::DriveDies(disk),
        });
    }
    let node = NodeIndex(node);
    (plan.incidents, plan.restoration) = (
        Some(Incidents {
            node,
            list,
            stopped,
        }),
        None,
    );
}

fn is_eligible(plan: &Plan) -> bool {
    let survives = |copies: u8| copies >= 3 && u16::from(copies) < plan.nodes;
    (plan.first_policies().iter()).all(|policy| survives(policy.replication_factor))
        && plan.fewest_copies() >= 2
        && plan.release == Release::Newest
        && plan.specialists.is_empty()
        && plan.losses.is_empty()
        && !(plan.faults.iter()).any(|fault| matches!(fault.action, FaultAction::RotCopies(_)))
        && plan.tiers == Tiers::default()
        && Survival::of(&Script::from(plan.clone()))
            .damaged()
            .is_empty()
}

/// Takes out the faults that damage a disk.
fn make_eligible(plan: &mut Plan) {
    let sound = Survival::new(plan);
    for faults in [&mut plan.formation, &mut plan.faults] {
        faults.retain(|fault| {
            let mut struck = sound.clone();
            struck.strikes(&fault.action);
            struck.damaged().is_empty()
        });
    }
}

impl Incident {
    fn disk(self) -> Option<DiskIndex> {
        match self {
            Self::WrongMtu => None,
            Self::DriveDies(disk)
            | Self::DriveEmptied(disk)
            | Self::ForeignDrive(disk)
            | Self::DriveRetired(disk) => Some(disk),
        }
    }

    fn text(self, node: NodeIndex) -> String {
        match self {
            Self::WrongMtu => format!("the links of node {node} drop large packets"),
            Self::DriveDies(disk) => format!("{disk} of node {node} dies and is replaced"),
            Self::DriveEmptied(disk) => {
                format!("{disk} of node {node} is swapped for an empty one")
            }
            Self::ForeignDrive(disk) => {
                format!("{disk} of node {node} is swapped for another node's")
            }
            Self::DriveRetired(disk) => format!("{disk} of node {node} is drained and taken out"),
        }
    }
}

impl Incidents {
    /// The disks that are struck.
    pub fn disks(&self) -> impl Iterator<Item = DiskIndex> {
        self.list.iter().filter_map(|incident| incident.disk())
    }

    /// Each in words, for whoever reads a tape.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let line = |incident: &Incident| {
            let (what, stopped) = (incident.text(self.node), self.stopped);
            format!("in the end {what}; once health is ok, node {stopped} is killed")
        };
        self.list.iter().map(line)
    }

    /// Why a tape cannot have them with `plan`.
    pub(crate) fn problem(&self, plan: &Plan) -> Option<String> {
        if self.node == self.stopped || self.node.0.max(self.stopped.0) >= plan.nodes {
            let ([node, stopped], nodes) = ([self.node.0, self.stopped.0], plan.nodes);
            return Some(format!(
                "`node` ({node}) and `stopped` ({stopped}) must differ, and be below {nodes}"
            ));
        }
        let missing = self
            .disks()
            .find(|disk| disk.0 >= plan.pools || plan.pools < 2);
        missing.map(|disk| format!("a node has no {disk} and another one"))
    }

    /// The packets of the cluster's network, if their size matters.
    pub(super) fn segment_bytes(&self) -> Option<u32> {
        self.list
            .contains(&Incident::WrongMtu)
            .then_some(SEGMENT_BYTES)
    }

    /// Runs them as a task of the operator's machine. `read_others` reads all but the first disk.
    /// Returns whether they struck.
    pub(super) async fn run(
        &self,
        cluster: &Cluster,
        agents: &Arc<Agents>,
        read_others: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        if !cluster.is_unharmed() {
            return Ok(false);
        }
        let (this, (answer, verdict)) = (self.clone(), oneshot::channel());
        let (site, agents) = (cluster.clone(), Arc::clone(agents));
        let (reader, mut requests) = mpsc::unbounded_channel();
        cluster.spawn("incidents", async move {
            let operator = Operator::new(site, agents, this.node);
            drop(answer.send(Box::pin(this.strike(&operator, &reader)).await));
        });
        while let Some(request) = requests.recv().await {
            drop(request.send(Box::pin(read_others()).await));
        }
        verdict.await.expect("nothing ends the operator's machine")
    }

    async fn strike(&self, operator: &Operator, reader: &Reader) -> Result<bool, Failure> {
        if !operator.begin().await? {
            return Ok(false);
        }
        for incident in &self.list {
            let within = |failure: Failure| Failure {
                text: format!("when {}: {}", incident.text(self.node), failure.text),
                ..failure
            };
            let applied = health::applied_indexes(&operator.cluster);
            operator
                .handle(*incident, self.stopped)
                .await
                .map_err(within)?;
            health::rely_on(operator, &applied, self.stopped, reader)
                .await
                .map_err(within)?;
        }
        Ok(true)
    }
}
