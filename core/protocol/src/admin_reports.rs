//! What nodes report to operators: refusal codes, space, clients, levels.
//!
//! Invariant: a figure that is not known is `None`, never 0.

use hedgerow_env::{NodeId, StoreId};
use serde::{Deserialize, Serialize};

use crate::{
    DiskView, Extensions, FullStatus, NodeState, OLDEST_SERVING_LEVEL, Residence, RootRefusal,
};

/// Why an operator's request was refused. A number and not an enum, so that a later release can
/// add kinds; a reader treats one that it does not know as [`RefusalKind::OTHER`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalKind(pub u16);

impl RefusalKind {
    /// None of the kinds below.
    pub const OTHER: Self = Self(0);
    /// No such disk, node or shard.
    pub const NOT_FOUND: Self = Self(1);
    /// The name is taken.
    pub const EXISTS: Self = Self(2);
    /// The disk is attached, or another operation is in progress.
    pub const IN_USE: Self = Self(3);
    /// The request is wrong.
    pub const INVALID: Self = Self(4);
    /// The disk is protected.
    pub const PROTECTED: Self = Self(5);
    /// A node is too old, or the cluster's feature level is too low.
    pub const NEEDS_UPGRADE: Self = Self(6);
    /// The credential is missing, unknown, expired or revoked.
    pub const UNAUTHENTICATED: Self = Self(7);
    /// The caller's role does not allow the request.
    pub const FORBIDDEN: Self = Self(8);
    /// A tenant's quota, or the limit on some kind of object, would be exceeded.
    pub const QUOTA_EXCEEDED: Self = Self(9);
    /// The object was changed after the requester read it.
    pub const CHANGED: Self = Self(10);
    /// A snapshot of the disk has a hold.
    pub const HELD: Self = Self(11);
    /// Disks in the trash stand in the way: undelete or purge them.
    pub const BLOCKED_BY_TRASH: Self = Self(12);
    /// A case of [`Self::FORBIDDEN`]: a backup's manifest was not signed with the backup's key.
    pub const NOT_AUTHENTIC: Self = Self(13);
    /// A case of [`Self::INVALID`]: the node that is to be removed holds the last copy of some data.
    pub const LAST_COPY: Self = Self(14);
    /// A case of [`Self::INVALID`]: the policy document of a bucket or an access key is wrong.
    pub const WRONG_POLICY: Self = Self(15);
    /// A case of [`Self::QUOTA_EXCEEDED`]: the request fits the quota, but the tenant's trash is full.
    pub const TRASH_QUOTA: Self = Self(16);
    /// A case of [`Self::INVALID`]: the nodes cannot hold a new disk as its policy demands.
    pub const CANNOT_PLACE: Self = Self(17);
    /// A case of [`Self::INVALID`]: a creation's nonce has made a disk of another name or tenant.
    pub const NONCE_TAKEN: Self = Self(18);
    /// A case of [`Self::OTHER`]: a mirror's round has run out of room at the secondary.
    pub const NO_ROOM: Self = Self(19);

    /// The first protocol version that knows the cases of a kind.
    pub const CASES_SINCE_VERSION: u16 = 28;

    /// The kind of which this is a case, or else this kind itself.
    #[must_use]
    pub const fn general(self) -> Self {
        match self {
            Self::NOT_AUTHENTIC => Self::FORBIDDEN,
            Self::LAST_COPY | Self::WRONG_POLICY | Self::CANNOT_PLACE | Self::NONCE_TAKEN => {
                Self::INVALID
            }
            Self::NO_ROOM => Self::OTHER,
            Self::TRASH_QUOTA => Self::QUOTA_EXCEEDED,
            _ => self,
        }
    }
}

impl From<&RootRefusal> for RefusalKind {
    fn from(refusal: &RootRefusal) -> Self {
        match refusal {
            RootRefusal::NoSuchDisk { .. } | RootRefusal::NoSuchNode { .. } => Self::NOT_FOUND,
            RootRefusal::NameTaken { .. } => Self::EXISTS,
            RootRefusal::Held { .. }
            | RootRefusal::Cutting { .. }
            | RootRefusal::SettingsChanged { .. }
            | RootRefusal::SplitUnderWay { .. } => Self::IN_USE,
            RootRefusal::Invalid { .. } => Self::INVALID,
            RootRefusal::Protected { .. } => Self::PROTECTED,
            RootRefusal::FeatureLevel { .. } => Self::NEEDS_UPGRADE,
            RootRefusal::Coded { kind, .. } => kind.general(),
            _ => Self::OTHER,
        }
    }
}

/// A disk with its options, usage and clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The disk and its URLs.
    pub view: DiskView,
    /// Whether it refuses deletion and shrinking.
    pub protected: bool,
    /// The revision of its options.
    pub revision: u64,
    /// Bytes that are mapped.
    pub used_bytes: Option<u64>,
    /// Bytes of one copy, after compression.
    pub stored_bytes: Option<u64>,
    /// The names of the nodes that have it attached.
    pub attached_to: Vec<String>,
    /// Its open sessions: the node's name and the client's.
    pub clients: Vec<(String, String)>,
    /// Clients of deleted disks of this name that have not been admitted.
    pub refused_clients: Vec<String>,
    /// What is missing from this report, and why.
    pub warnings: Vec<String>,
    /// Later fields: [`TAG_DATA_CENTRES`](crate::TAG_DATA_CENTRES).
    pub extensions: Extensions,
}

/// The space of one pool, as its node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolReport {
    /// Its store; `None` if the pool could not be opened.
    pub store: Option<StoreId>,
    /// Its directory, as configured.
    pub directory: String,
    /// The kind of device.
    pub residence: Residence,
    /// Its configured capacity in bytes.
    pub capacity_bytes: u64,
    /// Bytes of live data and metadata. A node of 1.0.0 adds the journal.
    pub used_bytes: Option<u64>,
    /// Bytes that blobs can still take; 0 while the pool refuses writes.
    pub available_bytes: Option<u64>,
    /// The size of its file system in bytes.
    pub file_system_bytes: Option<u64>,
    /// Why it is out of service.
    pub failure: Option<String>,
    /// Later fields: [`TAG_SECURITY`](crate::TAG_SECURITY).
    pub extensions: Extensions,
}

/// The state of the cluster, with the space of every pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReport {
    /// Nodes, shards and totals.
    pub status: FullStatus,
    /// The pools of each node that reported them.
    pub pools: Vec<(NodeId, Vec<PoolReport>)>,
    /// The replication factors that disks have, ascending.
    pub replication_factors: Vec<u8>,
    /// The cluster's feature level.
    pub feature_level: u16,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The highest feature level that a node's build supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLevel {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: NodeState,
    /// `None` if it did not answer.
    pub level: Option<u16>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The feature levels of the cluster and of each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelReport {
    /// The level that the root has committed.
    pub committed: u16,
    /// Every node.
    pub nodes: Vec<NodeLevel>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// Why the cluster cannot commit to a feature level yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// Upgrade the nodes that the message names.
    #[error("{0}")]
    Older(String),
    /// Start the nodes that the message names, or retry.
    #[error("{0}")]
    Silent(String),
}

impl LevelReport {
    /// Checks that every node supports `level`. With `ignore_down`, a node that is marked down and
    /// does not answer is left out. Below [`OLDEST_SERVING_LEVEL`] no node is marked down, so every
    /// silent node is left out.
    ///
    /// # Errors
    /// [`NotReady`], naming the nodes.
    pub fn check_ready(&self, level: u16, ignore_down: bool) -> Result<(), NotReady> {
        let (mut older, mut silent) = (Vec::new(), Vec::new());
        let is_down = |state| state == NodeState::Down || self.committed < OLDEST_SERVING_LEVEL;
        for node in &self.nodes {
            match node.level {
                Some(own) if own < level => older.push(node.name.as_str()),
                None if !(ignore_down && is_down(node.state)) => {
                    silent.push(node.name.as_str());
                }
                Some(_) | None => {}
            }
        }
        let mut reasons = Vec::new();
        if !older.is_empty() {
            reasons.push(format!("install the new version on {}", older.join(", ")));
        }
        if !silent.is_empty() {
            reasons.push(format!(
                "no answer from {} (CLI: --ignore-down leaves out nodes that are marked down)",
                silent.join(", ")
            ));
        }
        let reasons = reasons.join("; ");
        let message = format!("every node must support feature level {level}: {reasons}");
        match (older.is_empty(), silent.is_empty()) {
            (true, true) => Ok(()),
            (true, false) => Err(NotReady::Silent(message)),
            (false, _) => Err(NotReady::Older(message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks level 25 for a node that has it, and a node `b` in this state.
    fn check(state: NodeState, level: Option<u16>, ignore_down: bool) -> Result<(), NotReady> {
        report(24, state, level).check_ready(25, ignore_down)
    }

    fn report(committed: u16, state: NodeState, level: Option<u16>) -> LevelReport {
        let node = |name: &str, state, level| NodeLevel {
            node: NodeId(1),
            name: name.into(),
            state,
            level,
            extensions: Extensions::default(),
        };
        LevelReport {
            committed,
            nodes: vec![node("a", NodeState::Up, Some(25)), node("b", state, level)],
            extensions: Extensions::default(),
        }
    }

    #[test]
    fn a_migration_can_ignore_a_silent_node_that_is_not_marked_down() {
        let report = report(16, NodeState::Up, None);
        assert!(matches!(
            report.check_ready(24, false),
            Err(NotReady::Silent(_))
        ));
        assert_eq!(report.check_ready(24, true), Ok(()));
    }

    #[test]
    fn a_level_waits_for_every_node_unless_one_that_is_down_is_ignored() {
        use NodeState::{Down, Up};
        assert_eq!(check(Up, Some(26), false), Ok(()));
        assert_eq!(check(Down, None, true), Ok(()));
        for (state, ignore_down) in [(Up, false), (Up, true), (Down, false)] {
            let result = check(state, None, ignore_down);
            assert!(matches!(result, Err(NotReady::Silent(text)) if text.contains("from b ")));
        }
        for state in [Up, Down] {
            let result = check(state, Some(24), true);
            assert!(matches!(result, Err(NotReady::Older(text)) if text.ends_with("on b")));
        }
    }
}
