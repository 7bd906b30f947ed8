//! The first stage of a run: the nodes form a cluster, and the first disk is created.

use hedgerow_protocol::{RootCommand, RootOutcome};

use crate::cluster::Cluster;
use crate::cluster::attendance::Attendance;
use crate::cluster::opening::{FORM_TIMEOUT, try_opening};
use crate::cluster::requests::ask;
use crate::failure::Failure;
use crate::operators::migration;
use crate::plan::{DISK, Plan, nanoseconds};
use crate::view::asking::LOOK_PAUSE;
use crate::world::World;

/// Waits for the cluster, every node of it, and makes the disk.
pub(crate) async fn form(world: &World, plan: &Plan, cluster: &Cluster) -> Result<(), Failure> {
    let last_fault = plan.formation.iter().map(|fault| fault.at_ns).max();
    let over_ns = world.now_ns() + last_fault.unwrap_or_default();
    if let Some(level) = plan.formed_at_level {
        Box::pin(migration::run(cluster, level)).await?;
    }
    let give_up = world.now_ns() + nanoseconds(FORM_TIMEOUT);
    let mut last = String::from("no node runs");
    let mut attendance = Attendance::default();
    while world.now_ns() < give_up {
        cluster.no_invariant_broke()?;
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
            if !try_opening(world, &node).await {
                "the root has not opened new disks".clone_into(&mut last);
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
