//! How the nodes of two mirrored clusters call each other.

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_node::{Node, PeerDialer};

use crate::plan::Mirroring;
use crate::world::NodeIndex;

/// Dials without TLS.
struct PlainDialer {
    env: Env,
    side: u8,
}

impl PeerDialer for PlainDialer {
    fn authority(&self) -> [u8; 32] {
        [1 + self.side; 32]
    }

    fn env(&self, _authority: [u8; 32]) -> Env {
        self.env.clone()
    }
}

/// Lets a node that has just started call the other cluster.
pub(super) fn install_dialer(mirror: &Mirroring, index: NodeIndex, node: &Node) {
    node.set_peer_dialer(Arc::new(PlainDialer {
        env: node.env().clone(),
        side: u8::from(index.0 >= mirror.nodes[0]),
    }));
}
