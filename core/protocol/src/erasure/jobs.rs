//! The background work of erasure coding: a shard's leader finds jobs, and a proxy takes turns at them.

use hedgerow_env::{ContainerId, LayerId};
use serde::{Deserialize, Serialize};

use crate::RowPosition;

/// What [`crate::ShardCommand::Age`] asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Age {
    /// A container of copies.
    pub container: ContainerId,
    /// The time of its last AGE, or 0. With any other the command does nothing.
    pub noted_ms: u64,
    /// The cluster's time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// Rewrites what a container and its companions have in the wrong form, or in mostly dead coded blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingJob {
    /// Where the data goes: a companion, or the container itself if it is to be copies again.
    pub target: ContainerId,
    /// The target's own blobs are rewritten if at most this much of them is live.
    pub live_percent: u8,
    /// Cold copies are coded.
    pub takes_cold: bool,
    /// So are the other copies.
    pub takes_fresh: bool,
    /// The blobs of the other companions are rewritten.
    pub takes_coded: bool,
    /// How full the fullest store of the container and the target is. It sets the pace.
    pub used_percent: u8,
}

impl CodingJob {
    /// The part of this job that only frees the target's dead data.
    #[must_use]
    pub fn garbage_only(self) -> Self {
        Self {
            takes_cold: false,
            takes_fresh: false,
            takes_coded: false,
            ..self
        }
    }
}

/// Where a pass over a container goes on. It begins at the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingCursor {
    /// A clone's layer; `None` for the disk's own.
    pub clone: Option<LayerId>,
    /// The first row of the next page.
    pub row: RowPosition,
    /// An earlier page has listed something.
    pub has_listed: bool,
}

/// What a proxy did in one turn at a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingTurn {
    /// `None` at the end of the pass.
    pub next: Option<CodingCursor>,
    /// Plain bytes that were rewritten.
    pub moved_bytes: u64,
}

/// A question about erasure coding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CodingQuery {
    /// One page of the jobs that can be done now. The leader ages the containers that it passes.
    Jobs {
        /// Where the page before ended.
        after: Option<ContainerId>,
    },
    /// The next rows that a job moves: answered [`crate::HistoryAnswer::Sparse`].
    Rows {
        /// The job.
        job: CodingJob,
        /// The layer to list.
        layer: LayerId,
        /// The first row to look at.
        from: RowPosition,
    },
    /// The present placement of a companion: answered [`crate::ShardReply::Placed`]. It places nothing.
    Placement(ContainerId),
}

impl CodingQuery {
    /// The container whose shard has to answer.
    #[must_use]
    pub fn container(&self) -> Option<ContainerId> {
        match self {
            Self::Jobs { .. } => None,
            Self::Rows { job, .. } => Some(job.target),
            Self::Placement(container) => Some(*container),
        }
    }
}

/// One page of a shard's jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingJobs {
    /// At most one for each container.
    pub jobs: Vec<CodingJob>,
    /// Some container of the page is coded, or is to be.
    pub is_in_use: bool,
    /// A job may fall due without any change: data is getting cold, or a policy is not known yet.
    pub is_waiting: bool,
    /// Where to go on; `None` after the last page.
    pub next: Option<ContainerId>,
}
