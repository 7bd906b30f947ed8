//! Somebody puts disks into the wrong machines: two nodes start with each other's data disk. Neither may serve what
//! is on it, nor write there; with the disks where they belong both go on as before.

use std::time::Duration;

use hedgerow_env::HaltReason;
use serde::{Deserialize, Serialize};

use crate::world::{Crash, DiskIndex, FaultAction, NodeIndex, World};

use super::cluster::Cluster;
use super::convergence::converge;
use super::failure::Failure;
use super::run::{LOOK_PAUSE, nanoseconds};

/// A node has looked at its disks by then.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);

/// Which disk of which nodes is exchanged, once the faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MixUp {
    /// The nodes.
    pub nodes: [NodeIndex; 2],
    /// The disk of each; not the first.
    pub disk: DiskIndex,
}

/// Exchanges the disks, waits until both nodes refuse to run like that, and puts the disks back.
///
/// # Errors
/// One of them runs.
pub(super) async fn mix_up(world: &World, cluster: &Cluster, one: &MixUp) -> Result<(), Failure> {
    exchange(world, one);
    for node in one.nodes {
        let give_up = world.now_ns() + nanoseconds(NOTICE_TIMEOUT);
        while !refuses(world, cluster, node)? {
            if world.now_ns() >= give_up {
                let text = format!("node {node} runs with {} of another", one.disk);
                return Err(Failure::correctness("mix-up", text));
            }
            world.sleep(LOOK_PAUSE).await;
        }
    }
    exchange(world, one);
    converge(world, cluster).await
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

fn refuses(world: &World, cluster: &Cluster, node: NodeIndex) -> Result<bool, Failure> {
    match world.halted(node) {
        Some(HaltReason::CannotServe(_)) => Ok(true),
        Some(HaltReason::RolledBack(_)) if cluster.is_deeply_damaged(node) => Ok(true),
        Some(reason) => Err(Failure::crash("halt", format!("node {node}: {reason}"))),
        None => Ok(false),
    }
}
