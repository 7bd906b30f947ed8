//! An operator's scrub: what is asked of each node, and what it reports.
//!
//! Invariant: a running scrub lives in the memory of each node, so it needs no feature level, and a
//! restart ends it. From level 25 the root stores each node's last result.

use hedgerow_env::{BlobName, NodeId, StoreId, WallTime};
use serde::{Deserialize, Serialize};

use crate::Extensions;

/// What to do, and which scrub to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScrubAction {
    /// Start a scrub, or restart the running one. A retry with the same nonce only reports.
    Start {
        /// Drawn by the requester.
        nonce: u64,
    },
    /// Report the scrub that was started with this nonce, or a later one.
    Follow {
        /// That of the start.
        nonce: u64,
    },
    /// Report the newest scrub, whoever started it.
    Latest,
}

/// How far the scrub of one store is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubProgress {
    /// When it began, by the node's clock.
    pub started: WallTime,
    /// Every blob was checked, and every damaged copy was repaired or given up on.
    pub finished: bool,
    /// Blobs in the store when it began. Those deleted meanwhile are not checked.
    pub blobs_total: u64,
    /// Blobs checked.
    pub blobs_checked: u64,
    /// Their payload.
    pub bytes_checked: u64,
    /// Copies found damaged or missing.
    pub damaged: u64,
    /// Of those, the copies that are sound again, or no longer needed.
    pub repaired: u64,
    /// Of those, the copies that could not be repaired.
    pub unrepaired: u64,
    /// The first few of those.
    pub unrepaired_blobs: Vec<BlobName>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The scrub of one configured pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolScrub {
    /// Its directory.
    pub directory: String,
    /// Its store; `None` if it could not be opened.
    pub store: Option<StoreId>,
    /// Why it is out of service.
    pub failure: Option<String>,
    /// `None` if the store has not run the scrub in question since its node started.
    pub progress: Option<ScrubProgress>,
    /// Later fields: [`PoolScrub::metadata`].
    pub extensions: Extensions,
}

/// What a node answered about a scrub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScrubAnswer {
    /// Every configured pool.
    Pools(Vec<PoolScrub>),
    /// Nothing, and it is marked down.
    Down,
    /// Nothing in time, or it is still starting.
    Silent,
    /// Was `TooOld`.
    Removed3(crate::Removed),
}

/// The scrub of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeScrub {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// What it answered.
    pub answer: ScrubAnswer,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}
