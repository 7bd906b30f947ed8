//! The connected hosts that the next feature level would refuse.
//!
//! Invariant: a node that gives no list is reported as such, never as having no such host.

use serde::{Deserialize, Serialize};

/// Most hosts that one node lists, so that the lists of a large cluster fit into one reply.
pub const REFUSED_HOSTS_MAX: usize = 256;

/// A host that uses a disk or share now, and that the next feature level would refuse.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedHost {
    /// The name of the disk or share.
    pub disk: String,
    /// Its initiator name, host NQN or address.
    pub host: String,
    /// `iscsi`, `nvme`, `nbd` or `nfs`.
    pub protocol: String,
    /// Why it would be refused, and what prevents that.
    pub reason: String,
}

/// One node's hosts that the next feature level would refuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRefusals {
    /// The node's name.
    pub node: String,
    /// At most [`REFUSED_HOSTS_MAX`]; `None` if the node is silent, or runs an older release.
    pub hosts: Option<Vec<RefusedHost>>,
}
