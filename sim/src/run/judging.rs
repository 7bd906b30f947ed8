//! Asks the oracles that judge a cluster at rest, or what is left of one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::BlobName;

use crate::cluster::convergence::converge;
use crate::cluster::{Cluster, copies};
use crate::failure::Failure;
use crate::operators::erasure;
use crate::oracles::copies::PATIENCE;
use crate::oracles::{self, disks, recount};
use crate::plan::{Script, survival};
use crate::workloads::blocks::last_reads::final_reads;
use crate::workloads::blocks::{Agents, other_disks};
use crate::world::World;

/// No client was told anything wrong so far.
pub(super) fn judge_answers(agents: &Agents) -> Result<(), Failure> {
    oracles::answers::check(agents.wrong_answer())?;
    oracles::linearizability::check(&agents.history())
}

/// What holds however much has struck: no client was told anything wrong, no node with a sound disk broke an invariant,
/// and the groups go on where no more nodes may have forgotten anything than they bear.
pub(super) async fn judge_what_is_left(
    world: &World,
    cluster: &Cluster,
    agents: &Agents,
) -> Result<(), Failure> {
    judge_answers(agents)?;
    let survival = cluster.survival();
    if let Err(failure) = cluster.no_invariant_broke()
        && !survival.excuses(&failure)
    {
        return Err(failure);
    }
    if survival.spares_groups() {
        oracles::replicas::check_groups(world, cluster, cluster.lost_disks()).await?;
    }
    Ok(())
}

/// Whether everything is where it should be, and whole, and every answer was right.
pub(super) async fn judge(
    world: &World,
    script: &Script,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    seen: Option<&BTreeSet<BlobName>>,
) -> Result<(), Failure> {
    let disks = disks::disks(world, cluster).await?;
    if oracles::staging::is_on(cluster) {
        oracles::staging::await_closed(world, cluster).await?;
    }
    // Before anybody fences the disk anew: that would free what an earlier fence forgot.
    oracles::blobs::check(cluster, &cluster.watch().references, &disks, seen).await?;
    // And before anybody reads it: whoever misses a copy has it made again. What clients gave up may still end.
    let lost_disks = cluster.lost_disks();
    copies::check(world, cluster, &disks, lost_disks, PATIENCE).await?;
    final_reads(world, cluster, agents).await?;
    other_disks::final_reads(world, cluster, agents, &disks).await?;
    oracles::garbage::check(world, cluster, &disks, lost_disks).await?;
    erasure::await_coded(cluster).await?;
    // A write that a client gave up may have ended until the last reader fenced it: it has its copies
    // made, too, before they are looked at.
    converge(world, cluster).await?;
    judge_answers(agents)?;
    oracles::replicas::check_groups(world, cluster, lost_disks).await?;
    oracles::shards::check(world, cluster).await?;
    let patience = match survival::touches_copies(script) {
        true => PATIENCE,
        false => Duration::ZERO,
    };
    copies::check(world, cluster, &disks, lost_disks, patience).await?;
    oracles::blobs::check(cluster, &cluster.watch().references, &disks, seen).await?;
    recount::check(cluster, agents.mapped_blocks()).await?;
    cluster.no_invariant_broke()
}
