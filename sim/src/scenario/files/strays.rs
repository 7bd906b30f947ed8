//! [`Stray`]: decides whether an unanswered copy of a call may still run after the call's answer.
//!
//! No copy may, unless the client has gone to another node while the copy was held up where no
//! node can cancel it. docs/protocol/nfs.md lists those cases.

use hedgerow_nfs::client::{CallError, ClientError};

use crate::scenario::cluster::Cluster;
use crate::world::{NodeIndex, NodeStatus};

/// What one end of a half-open connection is told, while the other is told nothing.
const HALF_OPEN: &str = "connection timed out";

/// The copies of one call that were sent to one node.
pub(super) struct Stray {
    pub(super) server: NodeIndex,
    is_version_4: bool,
    /// [`Stray::held_up`] before the first copy.
    held_up_before: u64,
    /// Some copy has no known outcome.
    is_in_doubt: bool,
    /// The node may not have noticed the end of a connection.
    is_unnoticed: bool,
}

impl Stray {
    pub(super) fn new(cluster: &Cluster, server: NodeIndex, is_version_4: bool) -> Self {
        let mut stray = Self {
            server,
            is_version_4,
            held_up_before: 0,
            is_in_doubt: false,
            is_unnoticed: false,
        };
        stray.held_up_before = stray.held_up(cluster);
        stray
    }

    /// Notes how an attempt has failed.
    pub(super) fn note(&mut self, cluster: &Cluster, error: &ClientError) {
        // Version 4 answers DELAY if the holder's answer was lost.
        self.is_in_doubt |= self.is_version_4;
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

    /// Counts the blocked and late messages from the client to the node. In version 4 those from the
    /// node onward count too, since a holder cannot tell that two gateways forward the same write.
    fn held_up(&self, cluster: &Cluster) -> u64 {
        let mut links = vec![(cluster.machine(), self.server)];
        if self.is_version_4 {
            links.extend(cluster.indexes().into_iter().map(|to| (self.server, to)));
        }
        let tallies = (links.into_iter()).map(|(from, to)| cluster.world().link_tally(from, to));
        tallies.map(|tally| tally.blocked + tally.late).sum()
    }
}
