//! The counters of a layer's blocks by lifetime, from which the space of snapshots is told.
//!
//! Invariant: they say what `space` finds by reading the rows. Rows that refer to the same bytes count once,
//! under the hull of their lifetimes. All but one of such rows were made by a revert, so neighbours are
//! read only near a row that may have been.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, LayerId, Sequence, VirtualDiskId, WriterId};
use hedgerow_protocol::{HistoryAnswer, Lifetime, MapTarget};

use super::row::{self, DATA_CLASS, HistoryRow};
use super::space::{NEVER, add_hulls, alignment};
use crate::fields::Take;
use crate::shard::counters::{self, Counter, Deltas};
use crate::shard::keys;
use crate::shard::map::{self, Entry, LayerAt};
use crate::state::{StateError, View};

/// More lifetimes than this do not fit one answer.
const LIFETIMES_MAX: usize = 16_384;

/// A map entry or a history row, with its layer. The overwriter of an entry is [`NEVER`].
type Version = (LayerAt, HistoryRow);

/// What a row is, if it is a map entry or a history row with data.
pub(in crate::shard) fn version_of(
    (key, value): (&[u8], &[u8]),
) -> Result<Option<Version>, StateError> {
    let (at, row) = match key.first() {
        Some(&keys::HISTORY) => HistoryRow::decode(key, value)?,
        Some(&keys::MAP) => {
            let at = keys::map_layer_of_key(key)?;
            let (entry, overwriter) = (Entry::decode(at, key, value)?, NEVER);
            (at, HistoryRow { entry, overwriter })
        }
        _ => return Ok(None),
    };
    Ok(row.entry.owner().map(|_| (at, row)))
}

/// A revert gives its entries its first sequence, and the blob of another write.
pub(in crate::shard) fn may_be_restored(entry: &Entry) -> bool {
    let MapTarget::Data { blob, .. } = entry.target else {
        return false;
    };
    let write = entry.pinned_by.unwrap_or(blob);
    entry.version.sequence == Sequence(1) && write.writer != entry.version.writer
}

fn add_sums(deltas: &mut Deltas, at: LayerAt, rows: &[HistoryRow], sign: i64) {
    let Some(owner) = rows.first().and_then(|row| row.entry.owner()) else {
        return;
    };
    let mut add = |(written, until), blocks: u64| {
        let counter = Counter::Lifetime(at.layer, owner.container().disk.home(), written, until);
        deltas.add(counter, at, sign * blocks.cast_signed());
    };
    if let [row] = rows {
        let lifetime = (row.entry.version.writer, row.overwriter);
        return add(lifetime, row.entry.blocks.into());
    }
    let mut sums = BTreeMap::new();
    add_hulls(rows, &mut sums);
    sums.into_iter()
        .for_each(|(hull, blocks)| add(hull, blocks));
}

/// Adds `sign` times what a row adds to the lifetimes of the other rows below `cursor`.
pub(in crate::shard) fn add_row(
    view: &dyn View,
    deltas: &mut Deltas,
    cursor: &[u8],
    pair: (&[u8], &[u8]),
    sign: i64,
) -> Result<(), StateError> {
    match version_of(pair)? {
        Some(version) => add_version(view, deltas, (cursor, pair.0), version, sign),
        None => Ok(()),
    }
}

/// The same for a map entry. `keys` are the cursor and its own.
pub(in crate::shard) fn add_entry(
    view: &dyn View,
    deltas: &mut Deltas,
    keys: (&[u8], &[u8]),
    (at, entry): (LayerAt, &Entry),
    sign: i64,
) -> Result<(), StateError> {
    let (entry, overwriter) = (*entry, NEVER);
    match entry.owner() {
        Some(_) => add_version(
            view,
            deltas,
            keys,
            (at, HistoryRow { entry, overwriter }),
            sign,
        ),
        None => Ok(()),
    }
}

fn add_version(
    view: &dyn View,
    deltas: &mut Deltas,
    (cursor, own): (&[u8], &[u8]),
    (at, row): Version,
    sign: i64,
) -> Result<(), StateError> {
    let (first, end) = (row.entry.first_block, row.entry.end());
    let restored = |block| Counter::Restored(at.layer, block).key_in(at);
    let may_share = if may_be_restored(&row.entry) {
        deltas.add(Counter::Restored(at.layer, first), at, sign);
        true
    } else if row.overwriter == NEVER {
        false
    } else {
        let near = row::reach_back(DATA_CLASS, first)..end;
        !(view.scan(&restored(near.start), &restored(end), 1)?).is_empty()
            || deltas.has_restored(at, near)
    };
    if !may_share || active(Mutant::SharedRowsCountedTwice) {
        add_sums(deltas, at, std::slice::from_ref(&row), sign);
        return Ok(());
    }
    let mut rows = sharing(view, (at, row), |key| key != own && key < cursor)?;
    add_sums(deltas, at, &rows, -sign);
    rows.push(row);
    add_sums(deltas, at, &rows, sign);
    Ok(())
}

/// The parts of rows that refer to the same bytes as `row`, as far as their keys are `wanted`.
fn sharing(
    view: &dyn View,
    (at, row): Version,
    wanted: impl Fn(&[u8]) -> bool,
) -> Result<Vec<HistoryRow>, StateError> {
    let (first, end) = (row.entry.first_block, row.entry.end());
    let near = (row::reach_back(DATA_CLASS, first), end);
    let mut rows = row::beginning_in(view, at, near, usize::MAX)?;
    let overwriter = NEVER;
    let entries = map::overlapping(view, at, first, end)?.into_iter();
    rows.extend(entries.map(|entry| HistoryRow { entry, overwriter }));
    let key = |other: &HistoryRow| match other.overwriter {
        NEVER => at.key(other.entry.first_block),
        _ => other.key(at),
    };
    rows.retain(|other| {
        other.entry.end() > first
            && alignment(&other.entry) == alignment(&row.entry)
            && wanted(&key(other))
    });
    for HistoryRow { entry, .. } in &mut rows {
        *entry = entry.part(entry.first_block.max(first), entry.end().min(end));
    }
    Ok(rows)
}

/// Adds the counters that `versions` have together.
pub(in crate::shard) fn recount(deltas: &mut Deltas, versions: Vec<Version>) {
    let mut aligned = BTreeMap::<_, (LayerAt, Vec<HistoryRow>)>::new();
    for (at, row) in versions {
        if may_be_restored(&row.entry) {
            let counter = Counter::Restored(at.layer, row.entry.first_block);
            deltas.add(counter, at, 1);
        }
        let key = (at.key(0), alignment(&row.entry));
        aligned.entry(key).or_insert((at, Vec::new())).1.push(row);
    }
    for (at, rows) in aligned.values() {
        add_sums(deltas, *at, rows, 1);
    }
}

/// The space of a container whose disk has no ancestor, if the counters can tell it.
pub(super) fn answer(
    view: &dyn View,
    container: ContainerId,
    layer: LayerId,
) -> Result<Option<HistoryAnswer>, StateError> {
    if !counters::is_complete(view)? {
        return Ok(None);
    }
    let at = LayerAt::of(container, layer);
    let bound =
        |disk, writer| Counter::Lifetime(layer, VirtualDiskId(disk), writer, writer).key_in(at);
    let (from, to) = (bound(0, WriterId(0)), bound(u64::MAX, NEVER));
    let rows = view.scan(&from, &to, LIFETIMES_MAX + 1)?;
    if rows.len() > LIFETIMES_MAX {
        return Ok(None);
    }
    let (mut lifetimes, mut inherited_blocks) = (Vec::new(), 0);
    for (key, value) in rows {
        let mut take = Take::new(&key[key.len() - 3 * size_of::<u64>()..], "counter");
        let (disk, written, until) = (take.u64()?, WriterId(take.u64()?), WriterId(take.u64()?));
        let blocks = counters::decode(&value)?.max(0).cast_unsigned();
        if disk == container.disk.0 {
            lifetimes.push(Lifetime {
                written,
                overwritten: Some(until).filter(|until| *until != NEVER),
                blocks,
            });
        } else if until == NEVER {
            inherited_blocks += blocks;
        }
    }
    Ok(Some(HistoryAnswer::Space {
        lifetimes,
        inherited_blocks,
        next: None,
    }))
}
