//! Somebody puts disks into the wrong machines: two nodes start with each other's data disk. Both run without it;
//! with the disks where they belong both go on as before.

use std::time::Duration;

use hedgerow_env::HaltReason;

use crate::cluster::convergence::converge;
use crate::cluster::{Cluster, healing};
use crate::failure::Failure;
use crate::plan::layout::pool_directory;
use crate::plan::{MixUp, nanoseconds};
use crate::view::asking::LOOK_PAUSE;
use crate::world::{Crash, DiskIndex, FaultAction, NodeIndex, World};

/// A node has looked at its disks by then.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);

/// Exchanges the disks, waits until both nodes run without them, and puts the disks back.
///
/// # Errors
/// One of them opens the disk, or does not start.
pub(crate) async fn mix_up(world: &World, cluster: &Cluster, one: &MixUp) -> Result<(), Failure> {
    exchange(world, one);
    // Until a node has begun to start, the cluster still shows its former process.
    world.sleep(LOOK_PAUSE).await;
    for node in one.nodes {
        let give_up = world.now_ns() + nanoseconds(NOTICE_TIMEOUT);
        while !has_left_out(world, cluster, node, one.disk)? {
            if world.now_ns() >= give_up {
                let text = format!(
                    "node {node} does not start after its {} was swapped for another node's",
                    one.disk
                );
                return Err(Failure::liveness("mix-up", text));
            }
            world.sleep(LOOK_PAUSE).await;
        }
    }
    exchange(world, one);
    converge(world, cluster).await?;
    // Copies on the two disks were being rebuilt meanwhile.
    healing::await_rest(world, cluster).await.map(drop)
}

fn exchange(world: &World, one: &MixUp) {
    let [first, second] = one.nodes;
    for node in one.nodes {
        world.crash(node, Crash::KILL);
    }
    let swap = Box::new(FaultAction::SwapDisks(first, second));
    let is_done = world.apply(&FaultAction::OnDisk(one.disk, swap));
    assert!(is_done, "both nodes are down and have that disk");
    for node in one.nodes {
        world.restart_if_down(node);
    }
}

fn has_left_out(
    world: &World,
    cluster: &Cluster,
    node: NodeIndex,
    disk: DiskIndex,
) -> Result<bool, Failure> {
    match world.halted(node) {
        Some(HaltReason::CannotServe(_) | HaltReason::RolledBack(_))
            if cluster.is_deeply_damaged(node) =>
        {
            return Ok(true);
        }
        Some(reason) => {
            return Err(Failure::crash(
                "halt",
                format!("node {node} halted: {reason}"),
            ));
        }
        None => {}
    }
    let Some(running) = cluster.node(node) else {
        return Ok(false);
    };
    if (running.stores().iter()).any(|store| store.directory() == pool_directory(disk)) {
        let text = format!("node {node} uses {disk}, though that disk belongs to another node");
        return Err(Failure::correctness("mix-up", text));
    }
    Ok(true)
}
