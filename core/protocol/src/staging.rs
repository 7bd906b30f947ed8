//! Staged writes: acknowledged at their data quorum, and committed afterwards. Feature level 7, RPC
//! version 9; docs/protocol/write-log.md has the protocol.

use hedgerow_env::{
    ContainerId, ContainerIndex, Generation, LayerId, PlacementEpoch, Sequence, StoreId, WriterId,
};
use serde::{Deserialize, Serialize};

use crate::{BlobHeader, Commit, Quorum};

/// Most blobs in one [`SealPage`]: with the largest headers about 1 MiB.
pub const SEAL_PAGE_BLOBS: usize = 64;

/// The container that is a disk's write log. No address uses it, and it has no map.
pub const LOG_INDEX: ContainerIndex = ContainerIndex(u32::MAX);

/// Most blobs that one [`StagingCommand::TrimLog`] frees. The stores' sweeps find any further ones.
pub const TRIM_BLOBS_MAX: u64 = 16_384;

/// Names a range within its container. Later ranges compare higher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RangeId {
    /// Whose sequences it covers.
    pub writer: WriterId,
    /// Rises with each range of that writer.
    pub number: u64,
}

impl RangeId {
    /// The number of a write log's range that a recovery has opened from an incomplete shard. Its blobs
    /// may have been drained and overwritten long ago.
    pub const DOUBTFUL: u64 = u64::MAX - 1;
}

/// A store whose acknowledgement counts for a staged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeMember {
    /// The store.
    pub store: StoreId,
    /// Equal for the members of one failure domain.
    pub domain: u16,
}

/// The rule that a staged write on `members` has met.
///
/// # Errors
/// A sentence that says why such a range cannot be opened.
pub fn range_quorum(members: &[RangeMember], write_quorum: u8) -> Result<Quorum, String> {
    if write_quorum < 2 {
        return Err("a range with a write quorum of 1 cannot outlast a member".to_owned());
    }
    let split = members.iter().map(|member| (member.store, member.domain));
    let (stores, domains): (Vec<_>, Vec<_>) = split.unzip();
    Quorum::new(&stores, &domains, write_quorum)
}

/// An open range: any sequence of its writer that has not ended may have been acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRange {
    /// Which one.
    pub id: RangeId,
    /// Its writer's generation.
    pub generation: Generation,
    /// The layer that is written.
    pub layer: LayerId,
    /// The position in the shard's log at which it was opened.
    pub opened_at: u64,
    /// A staged write is on a [`range_quorum`] of these.
    pub members: Vec<RangeMember>,
    /// W.
    pub write_quorum: u8,
}

impl StagedRange {
    /// Whether `store` is one of its members.
    #[must_use]
    pub fn has(&self, store: StoreId) -> bool {
        self.members.iter().any(|member| member.store == store)
    }
}

/// A range that stands in the way of a fence, with what its recovery need not look at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unrecovered {
    /// The range.
    pub range: StagedRange,
    /// Every sequence below it has ended.
    pub low_water: Sequence,
    /// Runs of later sequences that have ended, ascending: the first, and one past the last.
    pub ended: Vec<(Sequence, Sequence)>,
}

impl Unrecovered {
    /// Whether `sequence` is applied or void.
    #[must_use]
    pub fn has_ended(&self, sequence: Sequence) -> bool {
        let begun = self.ended.partition_point(|(first, _)| *first <= sequence);
        let run = self.ended[..begun].last();
        sequence < self.low_water || run.is_some_and(|(_, end)| sequence < *end)
    }
}

/// A command of a shard's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StagingCommand {
    /// Opens a range; answered [`crate::ShardOutcome::Done`].
    Open {
        /// The container.
        container: ContainerId,
        /// The new range.
        id: RangeId,
        /// Its writer's generation.
        generation: Generation,
        /// The current placement epoch.
        epoch: PlacementEpoch,
        /// Writable members of that placement.
        members: Vec<RangeMember>,
    },
    /// Every acknowledged write of the range is committed, and there will be no other. It also keeps
    /// a delayed `Open` from taking effect. Answered [`crate::ShardOutcome::Done`].
    Close {
        /// The container.
        container: ContainerId,
        /// The range.
        id: RangeId,
    },
    /// A commit in the name of an open range's writer, who may be fenced by a floor.
    Recover {
        /// The number of the range.
        number: u64,
        /// The commit.
        commit: Box<Commit>,
    },
    /// A write log no longer needs its blobs below a sequence. It changes nothing unless the range is
    /// open, but `closes` keeps a delayed `Open` from taking effect. Answered
    /// [`crate::ShardOutcome::LogTrimmed`]. Feature level 17.
    TrimLog {
        /// The log.
        container: ContainerId,
        /// Its range.
        id: RangeId,
        /// The first blob to free.
        from: Sequence,
        /// The new low-water mark.
        below: Sequence,
        /// Whether the range ends too.
        closes: bool,
        /// If set, no writes are replayed but those to these containers, which ascend.
        keeps: Option<Vec<ContainerIndex>>,
    },
}

impl StagingCommand {
    /// The container whose authority it needs.
    #[must_use]
    pub fn container(&self) -> ContainerId {
        match self {
            Self::Open { container, .. }
            | Self::Close { container, .. }
            | Self::TrimLog { container, .. } => *container,
            Self::Recover { commit, .. } => commit.container,
        }
    }

    /// Whether it opens or trims a write log.
    pub(crate) const fn is_for_log(&self) -> bool {
        match self {
            Self::Open { container, .. } => container.index.0 == LOG_INDEX.0,
            Self::TrimLog { .. } => true,
            Self::Close { .. } | Self::Recover { .. } => false,
        }
    }
}

/// What a replay of an open write log has to drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogScope {
    /// The blobs from this sequence on.
    pub low_water: Sequence,
    /// If set, only their writes to these containers, which ascend.
    pub keeps: Option<Vec<ContainerIndex>>,
}

/// Makes a member refuse a range's writer for good, and asks what it holds of that writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The store at this node.
    pub store: StoreId,
    /// The container.
    pub container: ContainerId,
    /// The range's writer.
    pub writer: WriterId,
    /// Its generation: this one and all below it are refused.
    pub generation: Generation,
    /// See [`StagedRange::opened_at`].
    pub opened_at: u64,
    /// The page begins at this sequence.
    pub from: Sequence,
}

/// Some of what a sealed member holds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SealPage {
    /// Durable copies that are not known to be damaged, ascending.
    pub held: Vec<BlobHeader>,
    /// Copies that are damaged or lost, ascending.
    pub damaged: Vec<Sequence>,
    /// The store may have lost blobs of the range without knowing their names.
    pub is_unsure: bool,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Sequence>,
}
