//! The list of disks, from which the oracles of stored data start.

use hedgerow_protocol::{DiskRecord, RootAnswer, RootQuery};

use super::history;
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::view::ReadOnlyCluster;
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, SERVE_TIMEOUT, on_node};
use crate::world::World;

/// Every disk that holds data, as the root has it; see [`history::with_retained`].
///
/// # Errors
/// Nobody answers within the bound of service.
pub(crate) async fn disks(
    world: &World,
    cluster: &ReadOnlyCluster,
) -> Result<Vec<DiskRecord>, Failure> {
    let give_up = world.now_ns() + nanoseconds(SERVE_TIMEOUT);
    while world.now_ns() < give_up {
        for (_, node) in cluster.nodes() {
            let groups = node.groups().clone();
            let asking = async move { groups.root_query(RootQuery::Disks, ASK_TIMEOUT).await.ok() };
            let answer = on_node(world, &node, asking).await.flatten();
            if let Some(RootAnswer::Disks(records)) = answer {
                return history::with_retained(cluster, records).await;
            }
        }
        world.sleep(LOOK_PAUSE).await;
    }
    Err(Failure::liveness(
        "operators",
        "the root does not list its disks",
    ))
}
