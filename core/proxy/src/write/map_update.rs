//! [`MapUpdate`]: what an attempt does to the map, and the shard's command for it.

use std::collections::BTreeSet;
use std::ops::Range;

use hedgerow_env::{LayerId, PlacementEpoch, Sequence, StoreId, WriterId};
use hedgerow_protocol::{
    Commit, CommitExtent, CommitTarget, ConditionalCommit, Fill, HistoryCommand, InheritedHole,
    MapExtent, Move, Relocate, RelocateRows, Retention, ShardCommand, UnitRecord,
};

use super::BlobWriter;
use super::attempt::Attempt;
use super::mixed::MixedCommit;
use crate::blob::{Frame, extents_of_header};

/// What an attempt does to the map.
pub(crate) enum MapUpdate {
    /// A client's write of this range: of the frame, or of zeros without one.
    Write(Range<u32>),
    /// The same, if the map still has these extents.
    WriteIf(Range<u32>, Vec<MapExtent>),
    /// A client's write with references, holes or repeated chunks. The frame has the rest.
    Mixed(Box<MixedCommit>),
    /// Ranges that refer to other blobs are to refer to the frame, which has the same bytes.
    Relocate(Vec<Move>),
    /// The same, and neighbours become one entry.
    Merge(Vec<Move>),
    /// As `Relocate`, for history rows too: each move comes with the overwriter of its row.
    /// They are rows of the disk's own layer, or else of this clone's.
    RelocateRows(Vec<Move>, Vec<Option<WriterId>>, Option<LayerId>),
    /// A clone gets its own copy of ancestors' data, which the frame has, and of their holes.
    Fill(Vec<Move>, Vec<InheritedHole>, Retention),
}

impl MapUpdate {
    /// Gives each move the digest that its unit has among `units`.
    pub(crate) fn set_digests(&mut self, units: &[UnitRecord]) {
        if let Self::Relocate(moves)
        | Self::Merge(moves)
        | Self::RelocateRows(moves, ..)
        | Self::Fill(moves, ..) = self
        {
            for one in moves {
                one.digest = units[usize::from(one.unit)].digest;
            }
        }
    }

    /// The ranges of the map that it may change. History rows are no part of the map.
    pub(crate) fn ranges(&self) -> Vec<Range<u32>> {
        let range = |one: &Move| one.first_block..one.first_block + one.blocks;
        match self {
            Self::Write(range) | Self::WriteIf(range, _) => vec![range.clone()],
            Self::Mixed(mixed) => vec![mixed.range.clone()],
            // An ancestor's hole reads the same as its copy, and refers to nothing that may go.
            Self::Relocate(moves) | Self::Merge(moves) | Self::Fill(moves, ..) => {
                moves.iter().map(range).collect()
            }
            Self::RelocateRows(.., Some(_)) => Vec::new(),
            Self::RelocateRows(moves, overwritten, None) => {
                let rows = moves.iter().zip(overwritten);
                let entries = rows.filter(|(_, overwritten)| overwritten.is_none());
                entries.map(|(one, _)| range(one)).collect()
            }
        }
    }
}

impl BlobWriter {
    /// The layer whose rows `change` changes.
    pub(super) fn layer_of(&self, change: &MapUpdate) -> LayerId {
        match change {
            MapUpdate::RelocateRows(.., Some(clone)) => *clone,
            _ => self.lease.layer(),
        }
    }

    pub(super) fn command_of(
        &self,
        attempt: &Attempt<'_>,
        epoch: PlacementEpoch,
        acknowledged: &BTreeSet<StoreId>,
        low_water: Sequence,
    ) -> ShardCommand {
        let container = attempt.target();
        let (layer, generation) = (self.layer_of(&attempt.change), self.lease.generation());
        let (writer, sequence) = (self.lease.writer(), attempt.sequence);
        let frame = attempt.frame.as_ref();
        let stored_bytes = frame.map_or(0, |frame| frame.header.committed_size());
        let relocate = |moves: &[Move]| Relocate {
            container,
            layer,
            generation,
            epoch,
            writer,
            sequence,
            low_water,
            moves: moves.to_vec(),
            acknowledged: acknowledged.iter().copied().collect(),
            stored_bytes,
        };
        let commit = |extents| Commit {
            container,
            layer,
            generation,
            epoch,
            writer,
            sequence,
            low_water,
            extents,
            acknowledged: acknowledged.iter().copied().collect(),
            stored_bytes,
        };
        match &attempt.change {
            MapUpdate::Write(range) => ShardCommand::Commit(commit(extents_of(range, frame))),
            MapUpdate::WriteIf(range, expected) => {
                let (commit, expected) = (commit(extents_of(range, frame)), expected.clone());
                ShardCommand::CommitIf(Box::new(ConditionalCommit { commit, expected }))
            }
            MapUpdate::Mixed(mixed) => mixed.command(commit(mixed.extents.clone())),
            MapUpdate::Relocate(moves) => ShardCommand::Relocate(relocate(moves)),
            MapUpdate::Merge(moves) => ShardCommand::Merge(relocate(moves)),
            MapUpdate::RelocateRows(moves, overwritten, _) => {
                ShardCommand::History(HistoryCommand::Relocate(Box::new(RelocateRows {
                    relocate: relocate(moves),
                    overwritten: overwritten.clone(),
                })))
            }
            MapUpdate::Fill(moves, holes, retention) => {
                let moved = frame.iter().flat_map(|frame| &frame.header.moved);
                ShardCommand::History(HistoryCommand::Fill(Box::new(Fill {
                    relocate: relocate(moves),
                    versions: moved.map(|range| range.version).collect(),
                    holes: holes.clone(),
                    retention: *retention,
                })))
            }
        }
    }
}

/// The extents of a write: one for each unit, or one hole.
pub(crate) fn extents_of(range: &Range<u32>, frame: Option<&Frame>) -> Vec<CommitExtent> {
    let Some(frame) = frame else {
        return vec![CommitExtent {
            first_block: range.start,
            blocks: range.end - range.start,
            target: CommitTarget::Hole,
        }];
    };
    extents_of_header(&frame.header).expect("a write's header describes a write")
}

/// What `change` copies from other blobs; `None` for a client's write.
pub(super) fn moves_of(change: &MapUpdate) -> Option<&[Move]> {
    match change {
        MapUpdate::Relocate(moves)
        | MapUpdate::Merge(moves)
        | MapUpdate::RelocateRows(moves, ..)
        | MapUpdate::Fill(moves, ..) => Some(moves),
        MapUpdate::Write(_) | MapUpdate::WriteIf(..) | MapUpdate::Mixed(_) => None,
    }
}
