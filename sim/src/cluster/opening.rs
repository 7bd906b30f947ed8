//! Opens new disks to the run's hosts, which have no access rules.

use std::time::Duration;

use hedgerow_node::Node;
use hedgerow_protocol::{RootCommand, RootOutcome};

use super::Cluster;
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, on_node};
use crate::world::World;

/// A cluster forms within this time; faults may strike in its first twelve seconds.
pub(crate) const FORM_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the root once, through `node`, to open new disks. Returns whether it has.
pub(crate) async fn try_opening(world: &World, node: &Node) -> bool {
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
