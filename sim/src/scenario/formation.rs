//! The first stage of a run: the nodes form a cluster, and the first disk is created.

use std::time::Duration;

use hedgerow_node::Node;
use hedgerow_protocol::{RootCommand, RootOutcome};

use super::attendance::Attendance;
use super::clients::DISK;
use super::cluster::Cluster;
use super::failure::Failure;
use super::plan::Plan;
use super::run::{ASK_TIMEOUT, LOOK_PAUSE, ask, nanoseconds, no_invariant_broke, on_node};
use crate::world::World;

/// A cluster forms within this time; faults may strike in its first twelve seconds.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the root once, through `node`, to open new disks. Returns whether it has.
async fn try_opening(world: &World, node: &Node) -> bool {
    let groups = node.groups().clone();
    let opening = async move {
        let view = groups.cluster_view(ASK_TIMEOUT).await.ok()?;
        let row = &view.state.settings;
        let (revision, mut settings) = (row.revision, row.settings.clone());
        settings.set_closes_new_disks(false);
        let command = RootCommand::SetSettings { revision, settings };
        groups.root_command(command, ASK_TIMEOUT).await.ok()
    };
    on_node(world, node, opening).await == Some(Some(RootOutcome::Done))
}

/// Waits until the cluster has formed, and opens its new disks to the run's hosts.
///
/// # Errors
/// It did not form.
pub(crate) async fn open_new_disks(cluster: &Cluster) -> Result<(), Failure> {
    let world = cluster.world();
    let give_up = world.now_ns() + nanoseconds(FORM_TIMEOUT);
    while world.now_ns() < give_up {
        for (_, node) in cluster.nodes() {
            if !node.groups().directory().shards().is_empty() && try_opening(world, &node).await {
                return Ok(());
            }
        }
        world.sleep(LOOK_PAUSE).await;
    }
    let text = format!("the root did not open new disks in {FORM_TIMEOUT:?}");
    Err(Failure::liveness("formation", text))
}

/// Waits for the cluster, every node of it, and makes the disk.
pub(super) async fn form(world: &World, plan: &Plan, cluster: &Cluster) -> Result<(), Failure> {
    let last_fault = plan.formation.iter().map(|fault| fault.at_ns).max();
    let over_ns = world.now_ns() + last_fault.unwrap_or_default();
    if let Some(level) = plan.formed_at_level {
        Box::pin(super::migration::run(cluster, level)).await?;
    }
    let give_up = world.now_ns() + nanoseconds(FORM_TIMEOUT);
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
