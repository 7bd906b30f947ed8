//! The oracles that are asked all through a run: on halts, and on what nodes log and leave.

use hedgerow_disk::journal::SILENCE_TIMEOUT;
use hedgerow_env::HaltReason;

use super::cluster::Cluster;
use super::failure::Failure;
use crate::oracles;
use crate::world::{DiskIndex, Left, NodeIndex, World};

/// No node may have stopped itself but over a disk, and that only where its disk failed it, or holds
/// something else than it was given.
pub(super) async fn no_invariant_broke(world: &World, cluster: &Cluster) -> Result<(), Failure> {
    check_invariants(cluster, &world.take_left(), &world.take_errors())
}

/// The same, given what the cluster's nodes have left and logged since the last check.
pub(crate) fn check_invariants(
    cluster: &Cluster,
    left: &[Left],
    errors: &[(NodeIndex, String)],
) -> Result<(), Failure> {
    let world = cluster.world();
    // Clocks run up to a tenth too fast.
    let hangs = SILENCE_TIMEOUT * 9 / 10;
    for index in cluster.indexes() {
        // A node goes on without any other.
        let first_disk = index.disk(DiskIndex(0));
        if let Some(reason) = world.halted(index)
            && !(matches!(reason, HaltReason::Removed(_)) && cluster.may_be_removed(index))
            && !(has_lost_names(&reason) && cluster.may_look_damaged(index))
            && !is_excused(
                &reason,
                world.disk_failed(first_disk) || world.disk_hung(first_disk) >= hangs,
                cluster.is_deeply_damaged(index),
            )
        {
            return Err(Failure::crash(
                "halt",
                format!("node {index} halted: {reason}"),
            ));
        }
    }
    cluster.electorates().look(left, cluster);
    cluster.incarnations().look(left, cluster)?;
    cluster.logs().look(left, cluster)?;
    cluster.staged().look(left);
    cluster.leaders().look(cluster)?;
    oracles::invariants::check(errors, cluster)?;
    oracles::damage::check(errors, cluster)?;
    oracles::replicas::check_losses(errors, cluster)?;
    oracles::leases::check(errors)?;
    oracles::plaintext::check_exposure(world)?;
    cluster.counted().look(left, cluster)?;
    cluster.alarm().check()
}

/// Whether a node may halt for `reason`, given whether a call of its first disk failed in that incarnation, and
/// whether its disks may be damaged.
pub(super) fn is_excused(reason: &HaltReason, disk_failed: bool, damaged: bool) -> bool {
    match reason {
        HaltReason::DiskFailed(_) => disk_failed || damaged,
        HaltReason::CannotServe(_) | HaltReason::RolledBack(_) => damaged,
        HaltReason::Invariant(_) | HaltReason::BuildTooOld(_) | HaltReason::Removed(_) => false,
    }
}

/// Whether a pool stopped because all three records of a blob's name are damaged (docs/format/index.md).
fn has_lost_names(reason: &HaltReason) -> bool {
    matches!(reason, HaltReason::DiskFailed(text) if text.contains("its index are all damaged"))
}
