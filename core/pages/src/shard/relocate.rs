//! RELOCATE: what is left of mostly dead blobs moves to a new one.
//!
//! Invariants: only entries, and parts of entries, that still refer to the old blob's unit are
//! changed, and nothing of them but where their bytes are; their versions stay, so a write that
//! comes late is ordered as before; nothing overwritten or unmapped returns, no hole moves; the name
//! of a relocation takes effect at most once, as a commit's; each block that the new blob gains an
//! old one loses. When nothing is left to move, the new blob is free at once. Only references move out of a
//! pinned blob, which would stay beside a copy of its own entries.
//!
//! Does not: know whether the new unit has the same bytes as the old one. Who relocates has read
//! them under the old digest, and every later reader checks the new one.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{
    MOVES_MAX, MapTarget, Move, Relocate, ShardOutcome, ShardRefusal, UNIT_BYTES_MAX, Version,
};

use super::apply::{Apply, Stop};
use super::attempt::{Attempt, malformed};
use super::counting::for_each_owner;
use super::fence::{check_admitted, check_not_deleted};
use super::grains::Span;
use super::map::{Entry, LayerAt, replace_parts};
use super::tables::{self, standing_fence};
use crate::state::StateError;

/// Blocks of the largest unit.
const UNIT_BLOCKS_MAX: u32 = UNIT_BYTES_MAX / 512;

/// Only a reference can be moved out of another container.
pub(super) fn check_shape(relocate: &Relocate, moves_references: bool) -> Result<(), ShardRefusal> {
    if relocate.moves.is_empty() || relocate.moves.len() > MOVES_MAX {
        return Err(malformed(format!("1 to {MOVES_MAX} moves")));
    }
    let mut next = 0;
    for one in &relocate.moves {
        let end = check_move(one, next)?;
        if one.from.container != relocate.container && !moves_references {
            return Err(malformed("a move from another container"));
        }
        next = end;
    }
    Ok(())
}

/// Refuses a move that begins before `next` or leaves its units; returns its end.
pub(super) fn check_move(one: &Move, next: u32) -> Result<u32, ShardRefusal> {
    let Some(end) = one.first_block.checked_add(one.blocks) else {
        return Err(malformed("a move ends past the last block"));
    };
    if one.blocks == 0 || one.first_block < next {
        return Err(malformed("moves must be ascending and not overlap"));
    }
    let offset = one.from_offset_blocks.max(one.unit_offset_blocks);
    if u32::from(offset).saturating_add(one.blocks) > UNIT_BLOCKS_MAX {
        return Err(malformed("a move reaches beyond the largest unit"));
    }
    Ok(end)
}

fn attempt_of(relocate: &Relocate) -> Attempt<'_> {
    Attempt {
        name: BlobName {
            container: relocate.container,
            writer: relocate.writer,
            sequence: relocate.sequence,
        },
        epoch: relocate.epoch,
        low_water: relocate.low_water,
        acknowledged: &relocate.acknowledged,
        stored_bytes: relocate.stored_bytes,
    }
}

/// RELOCATE.
pub(super) fn relocate(apply: &mut Apply<'_>, command: &Relocate) -> Result<ShardOutcome, Stop> {
    check_shape(command, moves_references(apply)?)?;
    apply_once(apply, command, |apply, name| {
        change_map(apply, command, name)
    })
}

/// Runs `change` if the name of `command` can take effect, and counts the new blob with the blocks
/// that `change` makes refer to it. Without moves there is no blob.
pub(super) fn apply_once(
    apply: &mut Apply<'_>,
    command: &Relocate,
    change: impl FnOnce(&mut Apply<'_>, BlobName) -> Result<Vec<Span>, Stop>,
) -> Result<ShardOutcome, Stop> {
    let (attempt, has_blob) = (attempt_of(command), !command.moves.is_empty());
    attempt.check_shape()?;
    let floor = apply.floor(command.container.disk)?;
    check_not_deleted(floor.as_ref())?;
    let row = apply.container(command.container.home())?;
    let standing = standing_fence(floor.as_ref(), row.as_ref());
    check_admitted(standing, command.generation, command.writer)?;
    let marks = apply.marks(command.container, command.writer)?;
    if let Some(index) = attempt.applied_before(apply, &marks)? {
        return Ok(ShardOutcome::Committed { index });
    }
    if has_blob {
        attempt.check_members(apply, row.as_ref())?;
    }
    attempt.check_name(apply, &marks)?;

    attempt.record(apply, marks, row);
    let moved = change(apply, attempt.name)?;
    if has_blob {
        let whole = |one: &Move| new_span(one, one.first_block, one.blocks);
        let written: Vec<Span> = command.moves.iter().map(whole).collect();
        attempt.add_blob(apply, &written, &moved)?;
    }
    Ok(ShardOutcome::Committed {
        index: apply.index(),
    })
}

/// The blocks of the new blob that `one` has for `blocks` addresses from `first_block` on.
fn new_span(one: &Move, first_block: u32, blocks: u32) -> Span {
    let skipped = u16::try_from(first_block - one.first_block);
    Span {
        unit: one.unit,
        offset_blocks: one.unit_offset_blocks + skipped.expect("a move lies within a unit"),
        blocks,
    }
}

/// The rows that a command has moved so far.
#[derive(Default)]
pub(super) struct Moved {
    /// As they were.
    replaced: Vec<Entry>,
    /// What they refer to now.
    taken: Vec<Span>,
}

impl Moved {
    /// `one` has moved the `parts`, which are as they were.
    pub(super) fn add(&mut self, one: &Move, parts: impl IntoIterator<Item = Entry>) {
        for part in parts {
            self.taken
                .push(new_span(one, part.first_block, part.blocks));
            self.replaced.push(part);
        }
    }

    /// Takes their blocks from the old blobs; returns those of the new one that are referred to.
    pub(super) fn release(self, apply: &mut Apply<'_>) -> Result<Vec<Span>, Stop> {
        for_each_owner(&self.replaced, |owner, spans| {
            apply.release_blocks(owner, spans, true)
        })?;
        Ok(self.taken)
    }
}

/// Moves what may be moved; answers the blocks of the new blob that the map refers to now.
pub(super) fn change_map(
    apply: &mut Apply<'_>,
    command: &Relocate,
    name: BlobName,
) -> Result<Vec<Span>, Stop> {
    let mut moved = Moved::default();
    for one in &command.moves {
        moved.add(one, move_entries(apply, command, one, name)?);
    }
    moved.release(apply)
}

/// Whether a relocation may copy references, as it does after their pins were recalled.
pub(super) fn moves_references(apply: &mut Apply<'_>) -> Result<bool, StateError> {
    Ok(apply.level()? >= hedgerow_protocol::LEVEL_COMPRESSED_GRAINS)
}

/// Which of the entries that refer to the source of a move may leave it.
pub(super) struct Source {
    container: ContainerId,
    gives_up_entries: bool,
    gives_up_references: bool,
}

impl Source {
    pub(super) fn of(
        apply: &mut Apply<'_>,
        container: ContainerId,
        one: &Move,
    ) -> Result<Self, StateError> {
        let container = container.home();
        Ok(Self {
            container,
            gives_up_entries: one.from.container.home() == container
                && !is_pinned(apply, one.from)?,
            gives_up_references: moves_references(apply)?,
        })
    }

    pub(super) fn gives_up(&self, entry: &Entry) -> bool {
        match entry.pinned_by {
            None => self.gives_up_entries,
            Some(by) => self.gives_up_references && by.container == self.container,
        }
    }
}

/// Whether `blob` has a pin. It may have got one since it was listed.
pub(super) fn is_pinned(apply: &mut Apply<'_>, blob: BlobName) -> Result<bool, StateError> {
    let row = apply.container(blob.container)?;
    Ok(row.is_some_and(|row| row.sharing.has_pins())
        && tables::blob(apply.view(), blob)?.is_some_and(|blob| blob.is_pinned()))
}

/// Moves the parts of the map that still refer to the source of `one`; returns them as they were.
pub(super) fn move_entries(
    apply: &mut Apply<'_>,
    command: &Relocate,
    one: &Move,
    name: BlobName,
) -> Result<Vec<Entry>, StateError> {
    let at = LayerAt::of(command.container, command.layer);
    let source = Source::of(apply, command.container, one)?;
    let change = |part: &Entry| moved_part(part, one, name).filter(|_| source.gives_up(part));
    let range = (one.first_block, one.blocks);
    replace_parts(apply, command.container.home(), at, range, &change)
}

/// What becomes of a part of an entry that lies within the range of `one`; none when it stays.
pub(super) fn moved_part(part: &Entry, one: &Move, name: BlobName) -> Option<Entry> {
    let skipped = u16::try_from(part.first_block - one.first_block)
        .expect("a move lies within the largest unit");
    let old = MapTarget::Data {
        blob: one.from,
        unit: one.from_unit,
        unit_offset_blocks: one.from_offset_blocks + skipped,
        digest: one.from_digest,
    };
    if part.target != old {
        let anything = part.target != MapTarget::Hole && active(Mutant::MoveUnconditional);
        if !anything {
            return None;
        }
    }
    let mut new = *part;
    new.pinned_by = None;
    new.target = MapTarget::Data {
        blob: name,
        unit: one.unit,
        unit_offset_blocks: one.unit_offset_blocks + skipped,
        digest: one.digest,
    };
    if active(Mutant::MoveNewVersion) {
        new.version = Version {
            writer: name.writer,
            sequence: name.sequence,
        };
    }
    Some(new)
}
