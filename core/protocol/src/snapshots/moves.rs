//! What the compaction of history and the flattening of clones exchange, beside [`crate::Relocate`].

use hedgerow_env::WriterId;
use serde::{Deserialize, Serialize};

use crate::{Relocate, Retention, Version};

/// Names a row of a layer at one container index. A map entry sorts before the history rows that
/// begin at its block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowPosition {
    /// Its first block.
    pub first_block: u32,
    /// The writer that overwrote a history row; `None` for a map entry.
    pub overwritten: Option<WriterId>,
}

/// What [`crate::HistoryCommand::Relocate`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelocateRows {
    /// The new blob and the moves. They ascend by [`RowPosition`], and may overlap in address and
    /// share bytes of the new blob.
    pub relocate: Relocate,
    /// For each move, the overwriter of its history row; `None` moves map entries.
    pub overwritten: Vec<Option<WriterId>>,
}

/// A hole of an ancestor that a clone sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedHole {
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// The version of the client write that made it.
    pub version: Version,
}

/// What [`crate::HistoryCommand::Fill`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fill {
    /// The new blob and the moves, which are from ancestors' blobs. Without moves there is no blob.
    pub relocate: Relocate,
    /// For each move, the version that it gives to a gap.
    pub versions: Vec<Version>,
    /// Ascending; with the moves at most [`crate::MOVES_MAX`].
    pub holes: Vec<InheritedHole>,
    /// Recorded first, so that the holes stay.
    pub retention: Retention,
}

/// What one step of flattening a container did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlattenStep {
    /// The block at which the next step begins; `None` after the last.
    pub next: Option<u32>,
    /// Bytes read and written, to be counted against the limit on background work.
    pub transferred_bytes: u64,
    /// Some range was not copied, because no member had an intact copy of its blob.
    pub skipped: bool,
}
