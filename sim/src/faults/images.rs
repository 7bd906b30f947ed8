//! Which images of disks may be restored while faults strike: those that somebody can tell from the
//! store that they were taken of.
//!
//! Nodes tell one another every few seconds what is durable with them. Of a store that was idle until
//! shortly before its image came back, nobody knows more than the image holds: a voter that forgets,
//! which no consensus survives.

use std::collections::BTreeMap;
use std::sync::Mutex;

use hedgerow_env::StoreId;
use hedgerow_node::Node;

use crate::cluster::Cluster;
use crate::world::{DiskImage, FaultAction, NodeIndex, World};

/// What an image holds: its store, the count of its start, and how far its journal went.
type Content = (StoreId, u64, u64);

/// The images of a run.
pub(crate) struct Images {
    cluster: Cluster,
    kept: Mutex<BTreeMap<NodeIndex, Vec<Content>>>,
}

impl Images {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            kept: Mutex::default(),
        }
    }

    /// Notes what an image holds; whether it may be kept, or restored.
    pub(crate) fn permits(&self, action: &FaultAction) -> bool {
        let mut kept = self.kept.lock().expect("no panic under this lock");
        match action {
            FaultAction::KeepImage(node) => {
                let running = self.cluster.node(*node);
                let content = running.as_ref().map(content_of).unwrap_or_default();
                let is_known = !content.is_empty();
                kept.insert(*node, content);
                is_known
            }
            FaultAction::RestoreImage(node) => kept
                .get(node)
                .is_some_and(|content| are_told_apart(&self.cluster, content)),
            _ => true,
        }
    }
}

/// Whether of each store that an image holds some node that runs knows more.
fn are_told_apart(cluster: &Cluster, content: &[Content]) -> bool {
    let is_told_apart = |(store, start, position): &Content| {
        cluster.nodes().iter().any(|(_, node)| {
            node.stores().iter().any(|keeper| {
                let known = keeper.superblock().content();
                let known = known.peers.get(store);
                known.is_some_and(|known| (known.start_count, known.position) > (*start, *position))
            })
        })
    };
    !content.is_empty() && content.iter().all(is_told_apart)
}

/// An image that is kept for the end of a run.
pub(crate) struct Image {
    pub(crate) node: NodeIndex,
    pub(crate) disk: DiskImage,
    content: Vec<Content>,
}

impl Image {
    /// What the node's disk holds now.
    pub(crate) fn of(world: &World, cluster: &Cluster, node: NodeIndex) -> Self {
        let running = cluster.node(node);
        Self {
            node,
            disk: world.disk_image(node),
            content: running.as_ref().map(content_of).unwrap_or_default(),
        }
    }

    /// Whether the disk holds more by now. A node that was down then has been started since.
    pub(super) fn is_outdated(&self, cluster: &Cluster) -> bool {
        let running = cluster.node(self.node);
        self.content.is_empty() || running.is_none_or(|node| content_of(&node) != self.content)
    }

    /// Whether somebody can tell the image from the stores that it was taken of. Nodes tell every few seconds
    /// of a store that runs; one whose disk was lost may not have lived that long after the image.
    pub(crate) fn is_noticed(&self, cluster: &Cluster) -> bool {
        let running = cluster.node(self.node);
        let running = running.as_ref().map(content_of).unwrap_or_default();
        let runs = |(store, ..): &Content| running.iter().any(|(one, ..)| one == store);
        let all_run = !self.content.is_empty() && self.content.iter().all(runs);
        all_run || !cluster.has_lost_disks(self.node) || are_told_apart(cluster, &self.content)
    }
}

fn content_of(node: &Node) -> Vec<Content> {
    let content = |store: &hedgerow_disk::Store| {
        let position = store.journal().reported().0;
        (store.id(), store.session(), position)
    };
    node.stores().iter().map(content).collect()
}
