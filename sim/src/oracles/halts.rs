//! Oracle `halt`: a node stops itself only over a disk that failed it, or that holds something else
//! than it was given, or because it was removed.

use hedgerow_disk::journal::SILENCE_TIMEOUT;
use hedgerow_env::HaltReason;

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::DiskIndex;

pub(crate) fn check(cluster: &ReadOnlyCluster) -> Result<(), Failure> {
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
    Ok(())
}

/// Whether a node may halt for `reason`, given whether a call of its first disk failed in that incarnation, and
/// whether its disks may be damaged.
pub(crate) fn is_excused(reason: &HaltReason, disk_failed: bool, damaged: bool) -> bool {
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
