//! Joins map entries that follow one another in a unit, after a merge or a prune.
//!
//! Invariants: a joined entry has the newest of its pieces' versions; each snapshot sees all of the pieces or
//! none, so no view and no diff between them changes; no commit can come between the pieces.
//! Does not: move data, or join history rows.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, MapTarget, Relocate, Version};

use super::apply::Apply;
use super::dedup::references::Owner;
use super::history::{lifetimes, pruned};
use super::map::{self, Entry, LayerAt};
use super::tables::standing_fence;
use crate::state::StateError;

/// Entries that are read for one removed row: the grains of a unit, and one on either side.
const NEIGHBOURS_MAX: usize = 18;

/// Writers between which no snapshot lies, named by the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Era(WriterId);

/// Finds the eras of one disk's writers.
struct Eras {
    disk: VirtualDiskId,
    keep_below: WriterId,
    /// Whether entries that a snapshot sees are joined.
    joins_seen: bool,
    known: BTreeMap<WriterId, Era>,
}

impl Eras {
    fn of(apply: &mut Apply<'_>, disk: VirtualDiskId) -> Result<Self, StateError> {
        Ok(Self {
            disk,
            keep_below: apply.retention(disk)?.keep_below,
            joins_seen: apply.level()? >= LEVEL_SAFE_DEFAULTS
                && !active(Mutant::NoJoinUnderSnapshot),
            known: BTreeMap::new(),
        })
    }

    /// A shard knows the newest snapshot, and the gaps that deleted ones have left. Any other writer is alone.
    fn find(&mut self, apply: &Apply<'_>, writer: WriterId) -> Result<Option<Era>, StateError> {
        if writer >= self.keep_below || active(Mutant::JoinCrossesSnapshot) {
            return Ok(Some(Era(self.keep_below)));
        }
        if self.joins_seen && !self.known.contains_key(&writer) {
            let gap = pruned::gap_of(apply.view(), self.disk, writer)?;
            (self.known).insert(writer, Era(gap.map_or(writer, |gap| gap.previous)));
        }
        Ok(self.known.get(&writer).copied())
    }
}

/// Whether `next` goes on where `entry` ends, in the addresses and in one unit.
fn is_continued(entry: &Entry, next: &Entry) -> bool {
    let (Some(one), Some(other)) = (entry.span(), next.span()) else {
        return false;
    };
    entry.end() == next.first_block
        && (entry.owner(), one.unit) == (next.owner(), other.unit)
        && u32::from(one.offset_blocks) + entry.blocks == u32::from(other.offset_blocks)
}

/// Replaces each run of `entries` that continue one another, and are of one era, by one entry.
fn join(
    apply: &mut Apply<'_>,
    (container, at): (ContainerId, LayerAt),
    eras: &mut Eras,
    entries: &[Entry],
) -> Result<(), StateError> {
    for run in entries.chunk_by(is_continued).filter(|run| run.len() > 1) {
        let mut dated = Vec::with_capacity(run.len());
        for entry in run {
            dated.push((eras.find(apply, entry.version.writer)?, entry));
        }
        let together = dated.chunk_by(|(one, _), (next, _)| one.is_some() && one == next);
        for pieces in together.filter(|pieces| pieces.len() > 1) {
            let mut joined = Entry {
                blocks: 0,
                ..*pieces[0].1
            };
            for (_, piece) in pieces {
                joined.blocks += piece.blocks;
                joined.version = joined.version.max(piece.version);
                map::delete_entry(apply, container, at, piece)?;
            }
            map::put_entry(apply, container, at, &joined)?;
        }
    }
    Ok(())
}

/// Joins the entries that a MERGE has moved to the blob `name`.
pub(super) fn after_merge(
    apply: &mut Apply<'_>,
    command: &Relocate,
    name: BlobName,
) -> Result<(), StateError> {
    let (container, merger) = (command.container, command.writer);
    let (floor, row) = (apply.floor(container.disk)?, apply.container(container)?);
    let fence = standing_fence(floor.as_ref(), row.as_ref());
    let low_water = apply.marks(container, merger)?.low_water();
    let may_join = |entry: &Entry| {
        let Version { writer, sequence } = entry.version;
        let is_settled = if writer == merger {
            sequence < low_water
        } else {
            fence.is_some_and(|fence| !fence.admits(writer))
        };
        is_settled && matches!(entry.target, MapTarget::Data { blob, .. } if blob == name)
    };
    let (at, moves) = (LayerAt::of(container, command.layer), &command.moves);
    let mut eras = Eras::of(apply, container.disk)?;
    let runs = moves.chunk_by(|one, next| one.first_block + one.blocks == next.first_block);
    for run in runs.filter(|run| run.len() > 1) {
        let last = run[run.len() - 1];
        let end = last.first_block + last.blocks;
        let mut entries = map::overlapping(apply.view(), at, run[0].first_block, end)?;
        entries.retain(may_join);
        join(apply, (container, at), &mut eras, &entries)?;
    }
    Ok(())
}

/// Joins the entries at and beside the blocks of a history row that a PRUNE has removed. What overwrote that row
/// may have been merged with its neighbours, and was kept apart only for the deleted snapshot. Returns how many
/// entries it has read: none below feature level 25, where a step must end as it does in every release.
pub(super) fn after_prune(
    apply: &mut Apply<'_>,
    (container, at): (ContainerId, LayerAt),
    removed: &Entry,
) -> Result<usize, StateError> {
    let mut eras = Eras::of(apply, container.disk)?;
    if !eras.joins_seen || eras.keep_below == WriterId(0) {
        return Ok(0);
    }
    let (first, end) = (removed.first_block.saturating_sub(1), removed.end() + 1);
    let mut entries = map::overlapping_up_to(apply.view(), at, first, end, NEIGHBOURS_MAX)?;
    let read = entries.len();
    // The writers below a snapshot have ended. An entry that a revert has made may share its bytes with others.
    entries.retain(|entry| {
        entry.version.writer < eras.keep_below
            && matches!(entry.owner(), Some(Owner::Blob(_)))
            && !lifetimes::may_be_restored(entry)
    });
    join(apply, (container, at), &mut eras, &entries).map(|()| read)
}
