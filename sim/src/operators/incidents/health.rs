//! The oracle `health`: when `status` says `ok`, every voter has caught up, and any one node may stop.

use std::collections::BTreeMap;

use hedgerow_env::GroupId;

use super::Reader;
use super::operator::Operator;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::oracles::{answers, linearizability};
use crate::workloads::blocks::last_reads::final_reads;
use crate::world::{Crash, NodeIndex};

const ORACLE: &str = "health";

/// How far each group has got.
pub(super) fn applied_indexes(cluster: &Cluster) -> BTreeMap<GroupId, u64> {
    let mut applied = BTreeMap::<GroupId, u64>::new();
    for replica in cluster.nodes().iter().flat_map(|(_, node)| node.replicas()) {
        let index = applied.entry(replica.group()).or_default();
        *index = replica.applied_index().max(*index);
    }
    applied
}

/// Every voter of every leader runs, and has applied what its group had before the incident.
fn check_voters(cluster: &Cluster, applied: &BTreeMap<GroupId, u64>) -> Result<(), String> {
    let replicas = Vec::from_iter(cluster.nodes().iter().flat_map(|(_, node)| node.replicas()));
    for leader in replicas
        .iter()
        .filter(|replica| replica.leadership().is_leader)
    {
        let (group, voters) = (leader.group(), leader.leadership().voters);
        if voters.len() < 3 {
            return Err(format!("{group} has only {} voters", voters.len()));
        }
        for voter in voters {
            let mut own = replicas
                .iter()
                .filter(|it| it.group() == group && it.member() == voter);
            let index = own
                .next()
                .ok_or(format!("the voter {voter} of {group} does not run"))?
                .applied_index();
            if let Some(wanted) = applied.get(&group).filter(|wanted| index < **wanted) {
                return Err(format!(
                    "the voter {voter} of {group} has applied {index} of {wanted} entries"
                ));
            }
        }
    }
    Ok(())
}

/// Kills the node `stopped` the moment that health is ok. Clients must go on, and read everything.
pub(super) async fn rely_on(
    operator: &Operator,
    applied: &BTreeMap<GroupId, u64>,
    stopped: NodeIndex,
    reader: &Reader,
) -> Result<(), Failure> {
    let (cluster, agents) = (&operator.cluster, &operator.agents);
    operator.until_ok().await?;
    let untrue = |why| Failure::correctness(ORACLE, format!("health is ok, though {why}"));
    check_voters(cluster, applied).map_err(untrue)?;
    operator.note(&format!("node {stopped} is killed"));
    cluster.keep_down(Some(stopped));
    cluster.world().crash(stopped, Crash::KILL);
    let relied = async {
        operator.expect_service(ORACLE, &[stopped]).await?;
        agents.run(false);
        final_reads(cluster.world(), cluster, agents).await?;
        let (request, verdict) = tokio::sync::oneshot::channel();
        drop(reader.send(request));
        verdict.await.expect("the run waits for its incidents")
    };
    relied.await.map_err(|failure| Failure {
        text: format!(
            "health was ok and node {stopped} was stopped: {}",
            failure.text
        ),
        oracle: ORACLE,
        ..failure
    })?;
    answers::check(agents.wrong_answer())?;
    linearizability::check(&agents.history())?;
    cluster.keep_down(None);
    cluster.world().restart_if_down(stopped);
    agents.run(true);
    operator.until_ok().await
}
