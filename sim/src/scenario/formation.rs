//! The first stage of a run: the nodes form a cluster, and the first disk is created.

use std::time::Duration;

use hedgerow_protocol::{RootCommand, RootOutcome};

use super::attendance::Attendance;
use super::clients::DISK;
use super::cluster::Cluster;
use super::failure::Failure;
use super::plan::Plan;
use super::run::{LOOK_PAUSE, ask, nanoseconds, no_invariant_broke};
use crate::world::World;

/// A cluster forms within this time; faults may strike in its first twelve seconds.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for the cluster, every node of it, and makes the disk.
pub(super) async fn form(world: &World, plan: &Plan, cluster: &Cluster) -> Result<(), Failure> {
    let give_up = world.now_ns() + nanoseconds(FORM_TIMEOUT);
    let last_fault = plan.formation.iter().map(|fault| fault.at_ns).max();
    let over_ns = world.now_ns() + last_fault.unwrap_or_default();
    let mut last = String::from("no node runs");
    let mut attendance = Attendance::default();
    while world.now_ns() < give_up {
        no_invariant_broke(world, cluster).await?;
        attendance.look(world, cluster, true);
        if world.now_ns() > over_ns {
            // A crash between disk calls may strike after the restart that was planned for it.
            for index in cluster.indexes() {
                world.restart_if_down(index);
            }
        }
        for (_, node) in cluster.nodes() {
            if node.groups().directory().shards().is_empty() {
                "the shards have not been created".clone_into(&mut last);
                continue;
            }
            let joined = node.groups().directory().topology().nodes.len();
            if joined < usize::from(plan.founders()) {
                last = format!("{joined} of {} nodes have joined", plan.founders());
                continue;
            }
            let command = RootCommand::CreateDisk {
                nonce: plan.seed,
                name: DISK.into(),
                size_bytes: u64::from(plan.containers) * plan.container_bytes,
                container_bytes: plan.container_bytes,
                policy: plan.policy.clone(),
                description: String::new(),
            };
            match ask(world, &node, command).await {
                Some(RootOutcome::Disk(record)) => {
                    cluster.asked_copies().created_first(&record, plan);
                    return Ok(());
                }
                other => last = format!("creating the disk was answered with {other:?}"),
            }
        }
        world.sleep(LOOK_PAUSE).await;
    }
    Err(Failure::liveness(
        "formation",
        format!("the cluster did not form in {FORM_TIMEOUT:?}: {last}"),
    ))
}
