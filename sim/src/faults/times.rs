//! When a plan's faults begin in a run, and how all of them end.

use std::sync::Arc;

use super::additions;
use crate::cluster::Cluster;
use crate::plan::Plan;
use crate::world::{DiskFaults, FaultAction, NodeIndex, TimedFault, World};

/// The faults at their true times. The initiators' machine is on every side of a partition, and has faults of its own
/// ([`client_links`](super::client_links)).
pub(crate) fn shifted(faults: &[TimedFault], began_ns: u64, cluster: &Cluster) -> Vec<TimedFault> {
    let shift = |fault: &TimedFault| {
        let mut action = fault.action.clone();
        if let FaultAction::Partition(groups) = action.innermost_mut() {
            for group in groups {
                group.push(cluster.machine());
            }
        }
        for machine in action.machines_mut() {
            if *machine == NodeIndex::INITIATORS {
                *machine = cluster.machine();
            }
        }
        TimedFault {
            at_ns: began_ns + fault.at_ns,
            action,
        }
    };
    faults.iter().map(shift).collect()
}

/// Ends every fault and starts every node.
pub(crate) fn heal(world: &World, plan: &Plan, cluster: &Cluster) {
    additions::start_due(cluster, &plan.additions, u64::MAX);
    world.end_all_standing();
    world.guard_images(Some(Arc::new(|_| false)));
    world.reset_links();
    for index in cluster.indexes() {
        world.set_disk_faults(index, DiskFaults::default());
        // A crash that is still armed never comes.
        world.disarm_crash(index);
        world.set_drift(index, plan.drift(index));
        world.resume(index);
        cluster.start_again(index);
    }
}
