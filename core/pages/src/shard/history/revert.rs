//! REVERT: makes a layer read as one of its snapshots, without moving data.
//!
//! Invariants: every earlier writer is fenced before the first change; the changes are overwrites
//! by the revert's writer, so snapshots keep what they saw by the usual rule; a container whose own
//! fence has reached the revert's generation is never changed, so a delayed step does nothing, even
//! after its snapshot was pruned.
//! Relies on the root: until every shard has finished, it admits no client or compactor, prunes
//! nothing that the source sees, and raises the generation only to delete the disk.

use hedgerow_env::{ContainerId, Knob, Sequence};
use hedgerow_protocol::{LayerView, MapTarget, Revert, ShardOutcome, ShardRefusal, Version};

use super::diff::{self, Difference};
use super::steps::{self, Budget, CHANGE_WORK, Cursor, FINISHED, Within};
use super::{chain, retention};
use crate::fields::Put;
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::malformed;
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::partition::history as partition;
use crate::shard::{fence, staging};
use crate::state::StateError;

/// The limit of each look-up of a page: if everything differs, that is about a step's work.
const PAGE_ROWS: usize = 256;

/// Where the revert of a container goes on.
#[derive(Debug)]
enum Position {
    /// At this block.
    Block(u32),
    /// At this key of a partition's rows, which follow the last block.
    Row(Vec<u8>),
}

impl Default for Position {
    fn default() -> Self {
        Self::Block(0)
    }
}

impl Within for Position {
    fn encode(&self, put: Put) -> Put {
        match self {
            Self::Block(block) => put.u32(*block),
            Self::Row(key) => put.u32(u32::MAX).u8(0).bytes(key),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (block, rest) = bytes.split_first_chunk()?;
        match (u32::from_be_bytes(*block), rest) {
            (u32::MAX, [0, key @ ..]) => Some(Self::Row(key.to_vec())),
            (block @ ..u32::MAX, []) => Some(Self::Block(block)),
            _ => None,
        }
    }
}

/// Refuses what contradicts itself; returns the view of the layer that is reverted.
fn check_shape(revert: &Revert) -> Result<LayerView, ShardRefusal> {
    let own = chain::check_length(&revert.source)?;
    if own.watermark.is_none_or(|taken| taken > revert.writer) {
        return Err(malformed("the source is no snapshot before the revert"));
    }
    if revert.source.len() > 1 && !revert.retention.keeps_holes {
        return Err(malformed("the retention of a clone must keep holes"));
    }
    Ok(own)
}

/// REVERT.
pub(super) fn revert(apply: &mut Apply<'_>, revert: &Revert) -> Result<ShardOutcome, Stop> {
    let own = check_shape(revert)?;
    let cursor = Cursor::<Position>::decode(&revert.from)?;
    let floor = apply.floor(own.disk)?;
    if floor.is_some_and(|floor| floor.deleted || floor.fence.generation > revert.generation) {
        return Ok(FINISHED);
    }
    fence::raise_floor(apply, own.disk, revert.generation, own.layer)?;
    retention::record(apply, own.disk, revert.retention)?;
    let mut live = revert.source.clone();
    live[0].watermark = None;
    let visit = |apply: &mut Apply<'_>, container, position, budget: &mut Budget| {
        revert_page(apply, revert, &live, container, position, budget)
    };
    Ok(steps::step(
        apply,
        (revert.family, own.disk),
        cursor,
        visit,
    )?)
}

/// Reverts one page of a container, and fences the container after the last.
fn revert_page(
    apply: &mut Apply<'_>,
    revert: &Revert,
    live: &[LayerView],
    container: ContainerId,
    position: Position,
    budget: &mut Budget,
) -> Result<Option<Position>, StateError> {
    let own_fence = apply.container(container)?.and_then(|row| row.fence);
    if own_fence.is_some_and(|fence| fence.generation >= revert.generation) {
        return Ok(None);
    }
    staging::discard(apply, container)?;
    let at = LayerAt::of(container, live[0].layer);
    let next = match position {
        Position::Block(first) => {
            match revert_blocks(apply, revert, live, container, first, budget)? {
                Some(block) => Some(Position::Block(block)),
                None => partition::has_rows(apply.view(), at)?.then_some(Position::Row(Vec::new())),
            }
        }
        Position::Row(key) => {
            partition::revert(apply, revert, container, &key, budget)?.map(Position::Row)
        }
    };
    if next.is_none() {
        fence::close(apply, container, revert.generation, at.layer)?;
        map::note_zeroed(apply, container, version_of(revert))?;
    }
    Ok(next)
}

/// Reverts one page of the map; returns the block at which the next begins.
fn revert_blocks(
    apply: &mut Apply<'_>,
    revert: &Revert,
    live: &[LayerView],
    container: ContainerId,
    first: u32,
    budget: &mut Budget,
) -> Result<Option<u32>, StateError> {
    let (chains, range) = ((live, revert.source.as_slice()), (first, u32::MAX));
    let compared = diff::compare(
        apply.view(),
        container,
        chains,
        range,
        Knob::RevertPage.of(PAGE_ROWS),
        diff::is_equal,
    )?;
    budget.spend(compared.parts + compared.differences.len() * CHANGE_WORK);
    let at = LayerAt::of(container, live[0].layer);
    for entry in entries_for(revert, &compared.differences) {
        restore(apply, container, at, &entry)?;
    }
    if compared.end < u32::MAX {
        // A page that stopped early has read its limit of rows, whether or not they were visible.
        budget.spend(Knob::RevertPage.of(PAGE_ROWS));
        return Ok(Some(compared.end));
    }
    Ok(None)
}

fn version_of(revert: &Revert) -> Version {
    Version {
        writer: revert.writer,
        sequence: Sequence(1),
    }
}

/// The entries that remove `differences`. Neighbours that continue each other become one, or the
/// map would keep the fragmentation of the writes that are undone.
fn entries_for(revert: &Revert, differences: &[Difference]) -> Vec<Entry> {
    let version = version_of(revert);
    let mut entries: Vec<Entry> = Vec::new();
    for difference in differences {
        if difference.old.is_some_and(|old| old.version == version) {
            continue;
        }
        let entry = Entry {
            first_block: difference.first,
            blocks: difference.end - difference.first,
            target: difference.new,
            version,
            pinned_by: difference.pinned_by,
        };
        match entries.last_mut() {
            Some(last) if continues(last, &entry) => last.blocks += entry.blocks,
            _ => entries.push(entry),
        }
    }
    entries
}

fn continues(last: &Entry, next: &Entry) -> bool {
    let mut expected = last.target;
    if let MapTarget::Data {
        unit_offset_blocks, ..
    } = &mut expected
    {
        *unit_offset_blocks += u16::try_from(last.blocks).expect("data lies within one unit");
    }
    last.end() == next.first_block && expected == next.target && last.pinned_by == next.pinned_by
}

fn restore(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    entry: &Entry,
) -> Result<(), StateError> {
    if let Some((owner, span)) = entry.owned_span() {
        apply.share_blocks(owner, &[span])?;
    }
    let done = map::overwrite(apply, container, at, entry)?;
    assert_eq!(done.taken, [*entry], "a revert has one sequence");
    for (owner, span) in done.released.iter().filter_map(Entry::owned_span) {
        apply.release_blocks(owner, &[span], true)?;
        apply.note_release(container, owner)?;
    }
    // Every earlier writer is fenced, so only a clone needs the hole: it hides the parent's data.
    if entry.target == MapTarget::Hole && !apply.retention(container.disk)?.keeps_holes {
        map::delete_entry(apply, container, at, entry)?;
    }
    apply.note_change(container)
}
