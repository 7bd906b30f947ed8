//! The nodes that were refused because they run a preview release, so that `status` can name them.
//!
//! Invariant: a node is forgotten when it completes a handshake, or [`MEMORY`] after its last refusal.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Instant, NodeId};

use crate::hello::Introduction;

/// A running preview is called, or calls, every few seconds.
const MEMORY: Duration = Duration::from_secs(30);
/// Enough for a message, which only has to show where to look.
const NODES_MAX: usize = 16;

/// The address of each such node, and the time of its last refusal.
#[derive(Default)]
pub(crate) struct Previews(Mutex<BTreeMap<NodeId, (String, Instant)>>);

impl Previews {
    /// Notes a handshake with the node `peer`.
    pub(crate) fn note(&self, peer: &Introduction, now: Instant) {
        let (mut nodes, identity) = (self.recent(now), &peer.identity);
        nodes.remove(&identity.node);
        if peer.versions.is_preview() && nodes.len() < NODES_MAX {
            nodes.insert(identity.node, (identity.address.clone(), now));
        }
    }

    pub(crate) fn found(&self, now: Instant) -> Vec<(NodeId, String)> {
        let nodes = self.recent(now);
        let found = nodes
            .iter()
            .map(|(node, (address, _))| (*node, address.clone()));
        found.collect()
    }

    fn recent(&self, now: Instant) -> MutexGuard<'_, BTreeMap<NodeId, (String, Instant)>> {
        let mut nodes = self.0.lock().expect("no panic under this lock");
        nodes.retain(|_, (_, refused)| now.since(*refused) < MEMORY);
        nodes
    }
}
