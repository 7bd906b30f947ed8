//! Reads of all that clients wrote, when they have gone: through proxies that never held the disk, so that no cache answers.

use std::sync::Arc;
use std::time::Duration;

use super::{Agents, read_all};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::{DISK, nanoseconds};
use crate::view::asking::{LOOK_PAUSE, SERVE_TIMEOUT, on_node};
use crate::world::World;

/// What is left of a cluster that stopped is asked for so long.
const LEFT_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads every block.
pub(crate) async fn final_reads(
    world: &World,
    cluster: &Cluster,
    agents: &Arc<Agents>,
) -> Result<(), Failure> {
    if are_read(world, cluster, agents, SERVE_TIMEOUT, false).await {
        return Ok(());
    }
    Err(Failure::liveness(
        "final-reads",
        format!("no node could read the whole disk within {SERVE_TIMEOUT:?} after the faults"),
    ))
}

/// Reads what can still be read where more has struck than is survivable: it may fail, and may not be wrong.
pub(crate) async fn read_what_is_left(world: &World, cluster: &Cluster, agents: &Arc<Agents>) {
    are_read(world, cluster, agents, LEFT_TIMEOUT, true).await;
}

/// Whether some proxy has read all blocks before the limit; `goes_on` has each try the others where one cannot be read.
async fn are_read(
    world: &World,
    cluster: &Cluster,
    agents: &Arc<Agents>,
    limit: Duration,
    goes_on: bool,
) -> bool {
    let give_up = world.now_ns() + nanoseconds(limit);
    let mut turn = 1;
    while world.now_ns() < give_up {
        world.sleep(LOOK_PAUSE).await;
        let nodes = cluster.nodes();
        let Some((_, node)) = nodes.get(turn % nodes.len().max(1)) else {
            continue;
        };
        turn += 1;
        let Some(proxy) = node.proxy() else { continue };
        let reading = Arc::clone(agents);
        let env = node.env().clone();
        let work = async move {
            let Ok(disk) = proxy.attach(DISK).await else {
                return false;
            };
            let complete = read_all(&reading, &env, &disk, goes_on).await;
            drop(proxy.detach(&disk).await);
            complete
        };
        if on_node(world, node, work).await == Some(true) {
            return true;
        }
    }
    false
}
