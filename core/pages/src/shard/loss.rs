//! MARK LOST and MARK CORRUPT: rows whose data cannot be read any more stop referring to it.
//!
//! Invariants: a row keeps its range and version, so no view changes but for what cannot be read; its
//! blocks are released as by an overwrite, so the blob is freed and no longer holds up a rebuild.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, StoreId};
use hedgerow_protocol::{
    GRAIN_BLOCKS, GrainMask, GrainSet, MARKED_BLOBS_MAX, MapTarget, MarkCorrupt, MarkLost,
    ShardOutcome,
};

use super::apply::{Apply, Stop};
use super::attempt::malformed;
use super::dedup::references::Owner;
use super::history::row::HistoryRow;
use super::map::{Entry, LayerAt};
use super::rows::{BlobRow, MemberRow, PlacementRow};
use super::{keys, tables};
use crate::fields::{Put, after_prefix};
use crate::state::{StateError, View};

/// Rows that one step looks at: if all of them are lost, as much work as a large commit.
const STEP_ROWS: usize = 512;

/// What no copy of a blob has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Missing {
    All,
    Grains(GrainSet),
}

/// Tells what is missing of the data that an owner counts.
pub(super) type Judge<'a> = &'a dyn Fn(&dyn View, Owner) -> Result<Option<Missing>, StateError>;

/// Whether `members` of `container` are enough for a read: one of copies, or k positions of a companion.
pub(super) fn is_read_quorum<'a>(
    container: ContainerId,
    members: impl Iterator<Item = &'a MemberRow>,
) -> bool {
    let positions = members.fold(0_u16, |all, member| all | 1 << member.position);
    positions.count_ones() >= u32::from(container.read_quorum())
}

/// Whether `blob` can be read from the members outside `down`.
pub(super) fn is_readable(
    (container, placement): (ContainerId, &PlacementRow),
    blob: &BlobRow,
    down: &BTreeSet<StoreId>,
) -> bool {
    let holds = |it: &&MemberRow| !down.contains(&it.store) && blob.is_held_by(it.slot);
    is_read_quorum(container, placement.members.iter().filter(holds))
}

/// Whether `name` is live, and cannot be read from the stores outside `down`.
pub(super) fn is_unavailable(
    view: &dyn View,
    name: BlobName,
    down: &BTreeSet<StoreId>,
) -> Result<bool, StateError> {
    let placement = tables::container(view, name.container)?.and_then(|row| row.placement);
    let found = placement.zip(tables::blob(view, name)?);
    Ok(found
        .is_some_and(|(placement, blob)| !is_readable((name.container, &placement), &blob, down)))
}

/// MARK LOST.
pub(super) fn mark_lost(apply: &mut Apply<'_>, command: &MarkLost) -> Result<ShardOutcome, Stop> {
    check_cursor(command.container, &command.from)?;
    apply.write_back()?;
    let gone = BTreeSet::from_iter(command.gone.iter().copied());
    if command.container.index == hedgerow_protocol::LOG_INDEX {
        super::staging::accept_log_loss(apply, command.container, &gone)?;
        return Ok(ShardOutcome::MarkedLost(None));
    }
    let pins = BTreeSet::from_iter(&command.pins);
    let judge = |view: &dyn View, owner| {
        let is_lost = match owner {
            Owner::Blob(name) => is_unavailable(view, name, &gone)?,
            Owner::Pin(pin) => pins.contains(&pin),
        };
        Ok(is_lost.then_some(Missing::All))
    };
    let next = step(apply, (command.container, &command.from), &judge)?;
    Ok(ShardOutcome::MarkedLost(next))
}

/// MARK CORRUPT.
pub(super) fn mark_corrupt(
    apply: &mut Apply<'_>,
    command: &MarkCorrupt,
) -> Result<ShardOutcome, Stop> {
    check_cursor(command.container, &command.from)?;
    if command.blobs.len() > MARKED_BLOBS_MAX {
        return Err(malformed("too many blobs").into());
    }
    apply.write_back()?;
    if command.container.index == hedgerow_protocol::LOG_INDEX {
        super::staging::give_up_corrupt_records(apply, command.container)?;
        return Ok(ShardOutcome::MarkedLost(None));
    }
    let mut corrupt = BTreeMap::<BlobName, GrainSet>::new();
    for blob in &command.blobs {
        let grains = corrupt.entry(blob.name).or_default();
        (blob.units.iter()).for_each(|unit| grains.add(*unit, GrainMask::ALL));
    }
    let judge = |_: &dyn View, owner| {
        let name = match owner {
            Owner::Blob(name) => name,
            Owner::Pin(pin) => pin.blob,
        };
        let missing = |grains: &GrainSet| match active(Mutant::CorruptUnitLosesBlob) {
            true => Missing::All,
            false => Missing::Grains(grains.clone()),
        };
        Ok(corrupt.get(&name).map(missing))
    };
    let from = (command.container, &command.from[..]);
    let next = step(apply, from, &judge)?;
    Ok(ShardOutcome::MarkedLost(next))
}

fn check_cursor(container: ContainerId, from: &[u8]) -> Result<(), Stop> {
    let tables = [keys::MAP, keys::HISTORY].map(|table| prefix(table, container));
    match from.is_empty() || tables.iter().any(|one| from.starts_with(one)) {
        true => Ok(()),
        false => Err(malformed("the cursor is of another container").into()),
    }
}

/// What the keys of `table` at the index of `container` begin with.
pub(super) fn prefix(table: u8, container: ContainerId) -> Vec<u8> {
    let put = Put::new(table).u64(container.family.0);
    put.u32(container.index.0).done()
}

/// Marks what is missing in one page of the rows at the index of `container`. Returns the next
/// cursor.
pub(super) fn step(
    apply: &mut Apply<'_>,
    (container, from): (ContainerId, &[u8]),
    judge: Judge<'_>,
) -> Result<Option<Vec<u8>>, StateError> {
    let history = prefix(keys::HISTORY, container);
    let table = match from.starts_with(&history) {
        true => history.clone(),
        false => prefix(keys::MAP, container),
    };
    let limit = Knob::DropStep.of(STEP_ROWS);
    let rows = (apply.view()).scan(from.max(&table), &after_prefix(&table), limit)?;
    for (key, value) in &rows {
        let (at, entry, overwriter) = if table == history {
            let (at, row) = HistoryRow::decode(key, value)?;
            (at, row.entry, Some(row.overwriter))
        } else {
            let at = keys::map_layer_of_key(key)?;
            (at, Entry::decode(at, key, value)?, None)
        };
        let Some(owner) = entry.owner() else { continue };
        let parts = judge(apply.view(), owner)?.map(|missing| split(&entry, &missing));
        let Some(parts) = parts.filter(|parts| parts.iter().any(|(_, is_lost)| *is_lost)) else {
            continue;
        };
        apply.delete(key)?;
        for (part, is_lost) in parts {
            let entry = if is_lost { lose(apply, part)? } else { part };
            put(apply, at, entry, overwriter)?;
        }
        let disk = owner.container().disk.home();
        apply.note_change(ContainerId { disk, ..container })?;
    }
    Ok(match rows.last() {
        Some((last, _)) if rows.len() == limit => Some([last, &[0][..]].concat()),
        _ => (table != history).then_some(history),
    })
}

fn put(
    apply: &mut Apply<'_>,
    at: LayerAt,
    entry: Entry,
    overwriter: Option<hedgerow_env::WriterId>,
) -> Result<(), StateError> {
    match overwriter {
        Some(overwriter) => HistoryRow { entry, overwriter }.put(apply, at),
        None => apply.put(&at.key(entry.first_block), &entry.encode()),
    }
}

/// Releases the blocks of `entry`, and returns what takes its place.
fn lose(apply: &mut Apply<'_>, entry: Entry) -> Result<Entry, StateError> {
    let (owner, span) = entry.owned_span().expect("only data is lost");
    apply.release_blocks(owner, &[span], true)?;
    Ok(Entry {
        target: match active(Mutant::LostRangeIsHole) {
            true => MapTarget::Hole,
            false => MapTarget::lost(owner.container().home()),
        },
        pinned_by: None,
        ..entry
    })
}

/// The runs of `entry` whose grains are missing, and those between them.
fn split(entry: &Entry, missing: &Missing) -> Vec<(Entry, bool)> {
    let (Missing::Grains(grains), Some(span)) = (missing, entry.span()) else {
        return vec![(*entry, true)];
    };
    let is_lost = |block: u32| {
        let grain = (u32::from(span.offset_blocks) + block - entry.first_block) / GRAIN_BLOCKS;
        grains.of_unit(span.unit).intersects(GrainMask::of(grain))
    };
    let blocks = Vec::from_iter(entry.first_block..entry.end());
    let runs = blocks.chunk_by(|one, next| is_lost(*one) == is_lost(*next));
    runs.map(|run| (entry.part(run[0], run[run.len() - 1] + 1), is_lost(run[0])))
        .collect()
}
