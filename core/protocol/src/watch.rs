//! Failure detection: heartbeats between peers, reports to the root's leader, and its verdicts.
//!
//! All of it needs feature level 3. See `docs/protocol/watching.md`.

use hedgerow_env::{MapEpoch, NodeId, StoreId};
use serde::{Deserialize, Serialize};

use crate::{Extensions, NodeState, NodeStatus};

/// Longest reason for a failure or a suspicion, in bytes: every node holds all of them.
pub const REASON_BYTES_MAX: usize = 512;

/// A node's reply to a watcher's heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The node that answers.
    pub node: NodeId,
    /// The epoch of its shard table.
    pub table: MapEpoch,
    /// The index of its topology.
    pub topology: u64,
    /// The index of its cluster state.
    pub state: u64,
    /// The journal sync latency of each store that wrote recently, in microseconds.
    pub sync_us: Vec<(StoreId, u64)>,
    /// Later fields: [`crate::TAG_WALL_CLOCK`].
    pub extensions: Extensions,
}

/// Where a watcher's observations differ from the recorded state. It replaces the watcher's
/// previous report; the root's leader keeps it in memory for a few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchReport {
    /// The watcher.
    pub from: NodeId,
    /// The watched nodes that differ, and how.
    pub findings: Vec<(NodeId, Finding)>,
}

/// One observation of a watched node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// It answered the last heartbeat.
    Answers,
    /// It does not answer.
    Silent {
        /// For how long, in milliseconds.
        for_ms: u64,
        /// It has not answered since this watcher began to watch it, so the silence may be older.
        from_start: bool,
    },
    /// Whether it, or one of its stores, is much slower than its peers.
    Speed {
        /// The store; `None` for the node's round trips.
        store: Option<StoreId>,
        /// The figures if it is slow; `None` if it is not.
        slow: Option<String>,
    },
}

/// A decision of the root's leader on a node. It is ignored unless the node is still as the leader
/// saw it, so it neither marks a node that has joined again nor overrules an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The node's status as it was seen; it names the node.
    pub seen: NodeStatus,
    /// The state in its record as it was seen.
    pub seen_state: NodeState,
    /// The start count with which it had last joined; 0 if it has not.
    pub seen_start: u64,
    /// What changes.
    pub change: VerdictChange,
}

/// What a [`Verdict`] changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerdictChange {
    /// It answers: it is no longer down, failed or replaced.
    Up,
    /// It is unreachable, and down unless it is draining.
    Down {
        /// How long it has been silent, in milliseconds.
        silent_ms: u64,
    },
    /// It has been down for `rebuild-after`.
    Failed {
        /// The revision of the settings that were used.
        settings_revision: u64,
    },
    /// Its maintenance has lasted its duration.
    MaintenanceOver,
    /// Saves the leader's timers, so that the next leader continues them.
    Elapsed {
        /// How long it has been silent, in milliseconds.
        silent_ms: u64,
        /// How long its maintenance has lasted, in milliseconds.
        maintenance_ms: u64,
    },
    /// It, or one of its stores, is suspect or no longer so.
    Suspect {
        /// The store; `None` for the node.
        store: Option<StoreId>,
        /// Why; `None` clears the suspicion.
        reason: Option<String>,
    },
}

/// A node's report on its own stores. It is ignored if the node has started or reported again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoresReport {
    /// The node.
    pub node: NodeId,
    /// The start count of its system store.
    pub start: u64,
    /// Counts the reports of this start, from 1.
    pub sequence: u64,
    /// Stores of its record; others are ignored.
    pub stores: Vec<StoreCondition>,
}

/// One store in a [`StoresReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCondition {
    /// The store.
    pub store: StoreId,
    /// Why it has stopped; at most [`REASON_BYTES_MAX`] bytes.
    pub failure: Option<String>,
    /// How full it is; 100 while it refuses writes.
    pub used_percent: u8,
}
