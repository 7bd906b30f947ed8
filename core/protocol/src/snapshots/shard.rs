//! A shard's commands and queries on history: the overwritten entries that snapshots still see.

use hedgerow_env::{
    ContainerId, ContainerIndex, FamilyId, Generation, LayerId, VirtualDiskId, WriterId,
};
use serde::{Deserialize, Serialize};

use crate::{LayerView, MapView, Retention};

/// Most gaps of one prune.
pub const GAPS_MAX: usize = 1024;

/// Writer ids between two neighbouring snapshots, where a deleted one stood.
///
/// No snapshot sees a row that was written at or after `previous` and overwritten before `next`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WriterGap {
    /// The watermark of the snapshot before it; 0 if there is none.
    pub previous: WriterId,
    /// The watermark of the snapshot after it, or else the first writer id that was unused. For a
    /// deleted disk it is the highest id, and the gap also covers entries that were never overwritten.
    pub next: WriterId,
}

/// A command of a shard's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryCommand {
    /// As [`crate::ShardCommand::Fence`], and records the disk's retention in the same step.
    Fence {
        /// The container.
        container: ContainerId,
        /// The generation.
        generation: Generation,
        /// The admitted writers.
        writers: Vec<WriterId>,
        /// The layer that is written under it.
        layer: LayerId,
        /// That of the writer's grant.
        retention: Retention,
    },
    /// One bounded step of removing what no snapshot sees; answered [`HistoryOutcome::Step`].
    Prune(Box<Prune>),
    /// One bounded step of making a layer read as a snapshot; answered [`HistoryOutcome::Step`].
    Revert(Box<Revert>),
    /// As [`crate::ShardCommand::Relocate`], for history rows as well as map entries.
    Relocate(Box<crate::RelocateRows>),
    /// Admits a compactor as [`crate::ShardCommand::FenceCompactor`] does, but creates the container
    /// if the disk has never used it.
    FenceCompactor {
        /// The container.
        container: ContainerId,
        /// The generation of the detached disk.
        generation: Generation,
        /// The compactor.
        writer: WriterId,
    },
    /// Gives a clone its own copy of what it inherits: fills what is still a gap, and moves entries
    /// that still refer to an ancestor's blob. Answered as a commit is.
    Fill(Box<crate::Fill>),
}

impl HistoryCommand {
    /// The container whose authority it needs; `None` if it concerns every shard.
    #[must_use]
    pub fn container(&self) -> Option<ContainerId> {
        match self {
            Self::Fence { container, .. } | Self::FenceCompactor { container, .. } => {
                Some(*container)
            }
            Self::Relocate(rows) => Some(rows.relocate.container),
            Self::Fill(fill) => Some(fill.relocate.container),
            Self::Prune(_) | Self::Revert(_) => None,
        }
    }
}

/// What [`HistoryCommand::Prune`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prune {
    /// The disk's family.
    pub family: FamilyId,
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its layer.
    pub layer: LayerId,
    /// Recorded first, so that nothing more is kept for the deleted snapshots.
    pub retention: Retention,
    /// Ascending; at most [`GAPS_MAX`].
    pub gaps: Vec<WriterGap>,
    /// For a deleted disk: the generation of a floor that is raised first.
    pub deleted_at: Option<Generation>,
    /// Where this shard's last step ended; empty at first.
    pub from: Vec<u8>,
}

/// What [`HistoryCommand::Revert`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revert {
    /// The disk's family.
    pub family: FamilyId,
    /// The generation of a floor that is raised first.
    pub generation: Generation,
    /// The writer id of the new entries.
    pub writer: WriterId,
    /// Recorded first.
    pub retention: Retention,
    /// The snapshot's views. The first names the disk and the layer that are reverted.
    pub source: Vec<LayerView>,
    /// Where this shard's last step ended; empty at first.
    pub from: Vec<u8>,
}

/// The result of a [`HistoryCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryOutcome {
    /// A step was made.
    Step {
        /// Where the next begins; `None` when this shard has finished.
        next: Option<Vec<u8>>,
    },
}

/// A linearizable question to a shard.
///
/// Answers carry the revision of the disk's retention in that shard. If it is above the one at
/// which the asker last saw its snapshot exist, the snapshot may have been pruned: ask the root
/// before using the answer. A dropped disk is refused as deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// As [`crate::ShardRequest::Lookup`], through views; answered [`HistoryAnswer::View`].
    Lookup {
        /// The container, of the first view's disk.
        container: ContainerId,
        /// The views, nearest first.
        chain: Vec<LayerView>,
        /// First block.
        first_block: u32,
        /// How many blocks.
        blocks: u32,
    },
    /// The container indices at which any of these disks has a container in this shard, some at a
    /// time; answered [`HistoryAnswer::Indices`].
    Indices {
        /// Their family.
        family: FamilyId,
        /// The disks.
        disks: Vec<VirtualDiskId>,
        /// Only this index and later ones.
        from: ContainerIndex,
    },
    /// One page of the ranges in which two views differ; answered [`HistoryAnswer::Diff`].
    Diff {
        /// The container, of the disk of both chains' first views.
        container: ContainerId,
        /// The views to compare with; empty for a disk of zeros.
        base: Vec<LayerView>,
        /// The views whose contents are described.
        chain: Vec<LayerView>,
        /// Where the page begins.
        first_block: u32,
        /// The end of the comparison.
        end_block: u32,
    },
    /// One page of who sees a container's data; answered [`HistoryAnswer::Space`].
    Space {
        /// The container.
        container: ContainerId,
        /// The disk's views as it is now.
        chain: Vec<LayerView>,
        /// Where the page begins.
        first_block: u32,
    },
    /// As [`crate::ShardRequest::Sparse`], for history rows as well as map entries; answered
    /// [`HistoryAnswer::Sparse`].
    Sparse {
        /// The container.
        container: ContainerId,
        /// Its disk's layer.
        layer: LayerId,
        /// Where the page begins.
        from: crate::RowPosition,
    },
    /// One page of what a clone still takes from its ancestors; answered
    /// [`HistoryAnswer::Inherited`].
    Inherited {
        /// The container, of the clone.
        container: ContainerId,
        /// The clone's views as it is now.
        chain: Vec<LayerView>,
        /// Where the page begins.
        first_block: u32,
        /// The end of the container.
        end_block: u32,
    },
    /// As `Sparse`, with another threshold.
    SparseBelow {
        /// The container.
        container: ContainerId,
        /// Its disk's layer.
        layer: LayerId,
        /// Where the page begins.
        from: crate::RowPosition,
        /// For blobs of which at most this share is live.
        live_percent: u8,
    },
}

impl HistoryQuery {
    /// The container whose authority it needs; `None` if it concerns every shard.
    #[must_use]
    pub fn container(&self) -> Option<ContainerId> {
        match self {
            Self::Lookup { container, .. }
            | Self::Diff { container, .. }
            | Self::Sparse { container, .. }
            | Self::SparseBelow { container, .. }
            | Self::Inherited { container, .. }
            | Self::Space { container, .. } => Some(*container),
            Self::Indices { .. } => None,
        }
    }
}

/// Blocks of a container that differ between two views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedBlocks {
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// Whether they are a hole now.
    pub is_zero: bool,
}

/// Data of a disk's own containers that is seen from one writer on until another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifetime {
    /// Snapshots above this writer see it.
    pub written: WriterId,
    /// Snapshots above this writer do not; `None` if the disk still has it.
    pub overwritten: Option<WriterId>,
    /// How many blocks.
    pub blocks: u64,
}

/// A shard's answer to a [`HistoryQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryAnswer {
    /// The look-up.
    View {
        /// Its extents and placements.
        view: MapView,
        /// The revision of the disk's retention here.
        revision: u64,
    },
    /// Container indices.
    Indices {
        /// Ascending.
        found: Vec<ContainerIndex>,
        /// Where to go on; `None` after the last page.
        next: Option<ContainerIndex>,
    },
    /// Differences.
    Diff {
        /// Ascending, with neighbours of one kind joined.
        changed: Vec<ChangedBlocks>,
        /// Where to go on; `None` after the last page.
        next: Option<u32>,
        /// The revision of the disk's retention here.
        revision: u64,
    },
    /// Space.
    Space {
        /// Each block of the disk's own blobs counts once, however many rows refer to it.
        lifetimes: Vec<Lifetime>,
        /// Blocks that the disk now reads from its ancestors' blobs.
        inherited_blocks: u64,
        /// Where to go on; `None` after the last page.
        next: Option<u32>,
    },
    /// Rows that refer to mostly dead blobs: as many as one relocation can move.
    Sparse {
        /// One extent for each row, ascending by [`crate::RowPosition`]; they may overlap.
        view: MapView,
        /// For each extent, the overwriter of its history row; `None` for a map entry.
        overwritten: Vec<Option<WriterId>>,
        /// Where to go on; `None` after the last page.
        next: Option<crate::RowPosition>,
    },
    /// Ancestors' data and holes that a clone sees: as much as one [`crate::Fill`] can copy.
    Inherited {
        /// Ascending extents, each with its version.
        view: MapView,
        /// Where to go on; `None` after the last page.
        next: Option<u32>,
    },
}
