//! Waits until every member holds its blobs, and starts the nodes that stop meanwhile.

use std::time::Duration;

use hedgerow_protocol::DiskRecord;

use super::Cluster;
use crate::failure::Failure;
use crate::oracles::copies::{LOOK_PAUSE, PATIENCE, check_all};
use crate::world::World;

/// Checks every container of `disks`. Disks that damaged copies give the cluster `patience`: the
/// damage is to be found, by whoever reads or by the scrub, and repaired.
///
/// # Errors
/// A copy is missing, damaged or different, or a placement has too few members.
pub(crate) async fn check(
    world: &World,
    cluster: &Cluster,
    disks: &[DiskRecord],
    lost_disks: usize,
    patience: Duration,
) -> Result<(), Failure> {
    let began_ns = world.now_ns();
    loop {
        let Err(wrong) = check_all(cluster, disks, lost_disks).await else {
            return Ok(());
        };
        let patience = if wrong.is_moving { PATIENCE } else { patience };
        if Duration::from_nanos(world.now_ns() - began_ns) >= patience {
            return Err(wrong.failure);
        }
        // A crash that was armed after the healing may have struck only now.
        for index in cluster.indexes() {
            if !cluster.is_gone(index) {
                cluster.start_again(index);
            }
        }
        world.sleep(LOOK_PAUSE).await;
    }
}
