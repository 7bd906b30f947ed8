//! [`Stray`]: decides whether an unanswered copy of a call may still run after the call's answer.
//!
//! No copy may, unless the client has gone to another node, and its former gateway could not know
//! that when it ran or forwarded the copy. docs/protocol/nfs.md describes that case.

use hedgerow_nfs::client::{CallError, ClientError};

use crate::cluster::Cluster;
use crate::world::{NodeIndex, NodeStatus};

/// What one end of a half-open connection is told, while the other is told nothing.
const HALF_OPEN: &str = "connection timed out";

/// The copies of one call that were sent to one node.
pub(super) struct Stray {
    pub(super) server: NodeIndex,
    /// [`Stray::held_up`] before the first copy.
    held_up_before: u64,
    /// Some copy has no known outcome.
    is_in_doubt: bool,
    /// The node may not have noticed the end of a connection.
    is_unnoticed: bool,
}

impl Stray {
    pub(super) fn new(cluster: &Cluster, server: NodeIndex) -> Self {
        let mut stray = Self {
            server,
            held_up_before: 0,
            is_in_doubt: false,
            is_unnoticed: false,
        };
        stray.held_up_before = stray.held_up(cluster);
        stray
    }

    /// Notes how an attempt has failed.
    pub(super) fn note(&mut self, cluster: &Cluster, error: &ClientError) {
        if let ClientError::Call(CallError::NoReply(reason)) = error {
            self.is_in_doubt = true;
            self.is_unnoticed |= reason.contains(HALF_OPEN) || self.is_paused(cluster);
        }
    }

    /// Whether a copy may still run, now that the client leaves this node.
    pub(super) fn may_run(&self, cluster: &Cluster) -> bool {
        let is_held_up = self.held_up(cluster) > self.held_up_before;
        self.is_in_doubt && (self.is_unnoticed || self.is_paused(cluster) || is_held_up)
    }

    fn is_paused(&self, cluster: &Cluster) -> bool {
        cluster.world().status(self.server) == NodeStatus::Paused
    }

    /// Counts the blocked and late messages from the client to the node.
    fn held_up(&self, cluster: &Cluster) -> u64 {
        let tally = cluster.world().link_tally(cluster.machine(), self.server);
        tally.blocked + tally.late
    }
}
