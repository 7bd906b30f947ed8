//! What operators do, as data: which action, on what, and when.

use hedgerow_env::Random;
use hedgerow_protocol::{
    PlacementRule, Policy, PolicyChange, Residence, ServicesEdit, Settings, TierSettings,
};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::layout::data_centre_name;
use super::release::Release;
use crate::world::{DiskIndex, NodeIndex};

/// New values of the cluster's settings; `None` keeps one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsEdit {
    /// `rebuild-after`.
    pub rebuild_after_ms: Option<u64>,
    /// The limit of background work.
    pub background_bytes_per_second: Option<u64>,
    /// The size at which shards split.
    pub split_after_blobs: Option<u64>,
    /// Whether containers move for balance.
    pub rebalance: Option<bool>,
    /// When containers move between tiers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiers: Option<TierSettings>,
}

impl SettingsEdit {
    pub(crate) fn apply(self, settings: &mut Settings) {
        let (rate, blobs) = (self.background_bytes_per_second, self.split_after_blobs);
        settings.rebuild_after_ms = self.rebuild_after_ms.unwrap_or(settings.rebuild_after_ms);
        settings.background_bytes_per_second = rate.or(settings.background_bytes_per_second);
        settings.split_after_blobs = blobs.or(settings.split_after_blobs);
        settings.rebalance = self.rebalance.unwrap_or(settings.rebalance);
        if let Some(tiers) = self.tiers {
            settings.set_tiers(tiers);
        }
    }
}

/// New values of the first disk's policy; `None` keeps one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyEdit {
    /// The number of copies.
    pub replication_factor: Option<u8>,
    /// The placement rule.
    pub placement: Option<PlacementRule>,
    /// The kind of pool.
    pub residence: Option<Residence>,
    /// Whether new writes are compressed.
    pub compression: Option<bool>,
    /// The numbers of the data centres that it stays within.
    pub data_centres: Option<Vec<u16>>,
    /// Whether proxies cache its blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cache: Option<bool>,
    /// The codec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub codec: Option<hedgerow_protocol::Codec>,
}

impl PolicyEdit {
    pub(crate) fn change(&self) -> PolicyChange {
        let names = |numbers: &Vec<u16>| numbers.iter().copied().map(data_centre_name).collect();
        let mut change = PolicyChange {
            replication_factor: self.replication_factor,
            placement: self.placement,
            residence: self.residence,
            compression: self.compression,
            data_centres: self.data_centres.as_ref().map(names),
            ..PolicyChange::default()
        };
        change.set_services(&ServicesEdit {
            client_cache: self.client_cache,
            ..ServicesEdit::default()
        });
        change.set_codec(self.codec);
        change
    }

    /// Whether the nodes and pools of the moment may be too few for it.
    pub(crate) fn may_be_refused(&self) -> bool {
        let compression = self.compression;
        *self
            != Self {
                compression,
                client_cache: self.client_cache,
                ..Self::default()
            }
    }
}

impl Plan {
    /// Every combination of copies and placement rule that the first disk may come to have.
    #[must_use]
    pub fn first_policies(&self) -> Vec<Policy> {
        let mut factors = vec![self.policy.replication_factor];
        let mut rules = vec![self.policy.placement];
        for action in &self.operators {
            if let OperatorOp::SetPolicy(edit) = &action.deed {
                factors.extend(edit.replication_factor);
                rules.extend(edit.placement);
            }
        }
        let policy = |replication_factor, placement| Policy {
            replication_factor,
            placement,
            ..self.policy.clone()
        };
        let with_rules = |factor| rules.iter().map(move |rule| policy(factor, *rule));
        factors.into_iter().flat_map(with_rules).collect()
    }

    pub(crate) fn add_action(&mut self, at_ns: u64, deed: OperatorOp) {
        self.operators.push(OperatorAction { at_ns, deed });
        self.operators.sort_by_key(|action| action.at_ns);
    }
}

/// Disks besides the first, at most.
pub const OTHER_DISKS_MAX: u32 = 8;

/// Halves of containers of a disk, at most.
pub const HALVES_MAX: u32 = 256;

/// What an operator does at one moment, and to what: that and its number are its identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorAction {
    /// When he begins, from the beginning of the safety phase. He goes on until it is done.
    pub at_ns: u64,
    /// What.
    pub deed: OperatorOp,
}

/// What an operator does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum OperatorOp {
    /// Makes a disk.
    Create {
        /// Its number, from 1.
        disk: u32,
        /// Where a client uses it.
        client: NodeIndex,
        /// Its policy.
        policy: Policy,
        /// Its size in halves of containers.
        halves: u32,
    },
    /// Gives a disk another size. Its client lets go of it for as long as it takes to be smaller.
    Resize {
        /// Its number; 0 is the plan's own disk.
        disk: u32,
        /// Its new size in halves of containers.
        halves: u32,
    },
    /// Deletes a disk, whoever uses it.
    Delete {
        /// Its number, from 1.
        disk: u32,
    },
    /// Moves the data off a node, and takes that back.
    Drain {
        /// Which.
        node: NodeIndex,
        /// Taken back at this time.
        until_ns: u64,
    },
    /// Drains a node until it is reported as drained, and takes it into service again when the faults end.
    Empty {
        /// Which.
        node: NodeIndex,
    },
    /// Has a node run as another release, or as the same anew.
    Restart {
        /// Which.
        node: NodeIndex,
        /// As what it runs from then on.
        release: Release,
        /// Whether its process is asked to end, or killed.
        in_order: bool,
    },
    /// Changes the cluster's settings.
    Configure(SettingsEdit),
    /// Changes the policy of the plan's own disk.
    SetPolicy(PolicyEdit),
    /// Puts a node under maintenance and kills it; later starts it and ends the maintenance.
    Maintenance {
        /// Which.
        node: NodeIndex,
        /// It is started at this time.
        until_ns: u64,
    },
    /// Drains a data pool, removes it once it is empty, and takes it into service again.
    DrainPool {
        /// Its node.
        node: NodeIndex,
        /// Its disk; not the first.
        disk: DiskIndex,
        /// The operator waits no longer than this for it to be empty.
        until_ns: u64,
    },
}

/// Actions of one subject are done one after the other; those of several at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A disk.
    Disk(u32),
    /// A node.
    Node(NodeIndex),
    /// The process of a node: it is restarted also while the node drains.
    Process(NodeIndex),
    /// The cluster's settings.
    Settings,
    /// The first disk's policy: it changes also while the disk is resized.
    Policy,
    /// The maintenance of a node, which may drain meanwhile.
    Maintenance(NodeIndex),
    /// The pools of a node.
    Pools(NodeIndex),
}

impl OperatorAction {
    /// What it concerns.
    #[must_use]
    pub fn subject(&self) -> Subject {
        match self.deed {
            OperatorOp::Create { disk, .. }
            | OperatorOp::Resize { disk, .. }
            | OperatorOp::Delete { disk } => Subject::Disk(disk),
            OperatorOp::Drain { node, .. } | OperatorOp::Empty { node } => Subject::Node(node),
            OperatorOp::DrainPool { node, .. } => Subject::Pools(node),
            OperatorOp::Restart { node, .. } => Subject::Process(node),
            OperatorOp::Configure(_) => Subject::Settings,
            OperatorOp::SetPolicy(_) => Subject::Policy,
            OperatorOp::Maintenance { node, .. } => Subject::Maintenance(node),
        }
    }

    /// The node that it names, to be checked or renumbered.
    pub fn node_mut(&mut self) -> Option<&mut NodeIndex> {
        match &mut self.deed {
            OperatorOp::Create { client, .. } => Some(client),
            OperatorOp::Drain { node, .. }
            | OperatorOp::Empty { node }
            | OperatorOp::DrainPool { node, .. }
            | OperatorOp::Restart { node, .. }
            | OperatorOp::Maintenance { node, .. } => Some(node),
            OperatorOp::Resize { .. }
            | OperatorOp::Delete { .. }
            | OperatorOp::Configure(_)
            | OperatorOp::SetPolicy(_) => None,
        }
    }

    /// The disk that it makes, if it makes one.
    #[must_use]
    pub fn creates(&self) -> Option<(u32, &Policy)> {
        match &self.deed {
            OperatorOp::Create { disk, policy, .. } => Some((*disk, policy)),
            _ => None,
        }
    }
}

pub(crate) fn node(random: &mut Random, nodes: u16) -> NodeIndex {
    NodeIndex(u16::try_from(random.below(u64::from(nodes))).expect("few nodes"))
}
