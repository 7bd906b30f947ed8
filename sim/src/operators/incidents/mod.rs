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
use tokio::sync::{mpsc, oneshot};

use self::operator::Operator;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::survival::Survival;
use crate::plan::{Class, Incident, Incidents, Plan, Release, Script, Tiers};
use crate::workloads::blocks::Agents;
use crate::world::{DiskIndex, FaultAction, NodeIndex};

/// The stage of a run whose incidents did not strike.
pub const NO_INCIDENTS: &str = "no incidents";
/// Of so many seeds whose cluster would survive them, one has incidents.
const ONE_HAS_INCIDENTS_OF: u64 = 2;
const NARROW_SEGMENT_BYTES: u64 = 1448;

/// Asks the run's own task, which has the workloads, to read their data.
type Reader = mpsc::UnboundedSender<oneshot::Sender<Result<(), Failure>>>;

/// The policy must survive the loss of a drive and then of a node.
pub(crate) fn fit_policy(policy: &mut Policy, wanted: &[Class]) {
    if wanted.contains(&Class::Incidents) {
        policy.replication_factor = policy.replication_factor.clamp(3, 4);
    }
}

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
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

/// Runs them as a task of the operator's machine. `read_others` reads all but the first disk.
/// Returns whether they struck.
pub(crate) async fn run(
    incidents: &Incidents,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    read_others: impl AsyncFn() -> Result<(), Failure>,
) -> Result<bool, Failure> {
    if !cluster.is_unharmed() {
        return Ok(false);
    }
    let (this, (answer, verdict)) = (incidents.clone(), oneshot::channel());
    let (site, agents) = (cluster.clone(), Arc::clone(agents));
    let (reader, mut requests) = mpsc::unbounded_channel();
    cluster.spawn("incidents", async move {
        let operator = Operator::new(site, agents, this.node);
        drop(answer.send(Box::pin(strike(&this, &operator, &reader)).await));
    });
    while let Some(request) = requests.recv().await {
        drop(request.send(Box::pin(read_others()).await));
    }
    verdict.await.expect("nothing ends the operator's machine")
}

async fn strike(
    incidents: &Incidents,
    operator: &Operator,
    reader: &Reader,
) -> Result<bool, Failure> {
    if !operator.begin().await? {
        return Ok(false);
    }
    for incident in &incidents.list {
        let within = |failure: Failure| Failure {
            text: format!("when {}: {}", incident.text(incidents.node), failure.text),
            ..failure
        };
        let applied = health::applied_indexes(&operator.cluster);
        operator
            .handle(*incident, incidents.stopped)
            .await
            .map_err(within)?;
        health::rely_on(operator, &applied, incidents.stopped, reader)
            .await
            .map_err(within)?;
    }
    Ok(true)
}
