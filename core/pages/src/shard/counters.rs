//! Counters: sums over the rows at each container index, so that no question has to read those rows.
//!
//! [`Apply::put`] and [`Apply::delete`] keep them, and the index of history by overwriter (`history::expiry`).
//! A shard from before feature level 13 takes its rows in by steps of COUNT.
//!
//! Invariants: the counters are those of the rows below the *cursor*; one at zero has no row; the cursor stands
//! still during a split, which copies counters like any other row.

use std::collections::BTreeMap;
use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Knob, LayerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{LEVEL_COUNTERS, ShardOutcome, ShardReply};

use super::apply::{Apply, Stop};
use super::history::row::HistoryRow;
use super::history::{expiry, lifetimes};
use super::map::{Entry, LayerAt};
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow};
use super::split::Stage;
use super::usage::BlobUsage;
use super::{ShardMachine, keys, tables};
use crate::fields::{Put, Take};
use crate::state::{StateError, View};

/// Rows that one COUNT takes in: as much work as a large commit.
const STEP_ROWS: usize = 2048;
/// The cursor once every row is counted.
const COMPLETE: &[u8] = &[u8::MAX];
/// A long row counts as one more for each so many bytes.
const ROW_BYTES: usize = 256;
/// An entry with data is short below a whole unit.
const UNIT_BLOCKS: u32 = hedgerow_protocol::UNIT_BYTES_MAX / 512;
/// A blob is small with at most half of the largest one's blocks live.
const SMALL_BLOB_BLOCKS: u32 = hedgerow_protocol::BLOB_BYTES_MAX / 1024;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// Map entries, rows of partitions, and the history of both.
    Rows,
    /// The three sums of [`BlobUsage`] over a disk's blobs.
    Used(VirtualDiskId),
    Repeated(VirtualDiskId),
    Lent(VirtualDiskId),
    SmallBlobs(VirtualDiskId),
    /// Map entries with data that are shorter than a unit.
    ShortEntries(LayerId),
    /// Rows that begin at this block, and that a revert may have made.
    Restored(LayerId, u32),
    /// Blocks in a layer that belong to this disk, and were written and overwritten by these writers.
    Lifetime(LayerId, VirtualDiskId, WriterId, WriterId),
    /// Blocks of entries and history rows that this disk wrote, and that are marked as lost.
    Lost(VirtualDiskId),
}

impl Counter {
    pub(super) fn key(self, family: FamilyId, index: ContainerIndex) -> Vec<u8> {
        let put = Put::new(keys::COUNTER).u64(family.0).u32(index.0);
        match self {
            Self::Rows => put.u8(0),
            Self::Lost(disk) => put.u8(8).u64(disk.0),
            Self::Used(disk) => put.u8(1).u64(disk.0),
            Self::Repeated(disk) => put.u8(2).u64(disk.0),
            Self::Lent(disk) => put.u8(3).u64(disk.0),
            Self::SmallBlobs(disk) => put.u8(4).u64(disk.0),
            Self::ShortEntries(layer) => put.u8(5).u64(layer.0),
            Self::Restored(layer, block) => put.u8(6).u64(layer.0).u32(block),
            Self::Lifetime(layer, disk, written, until) => {
                (put.u8(7).u64(layer.0).u64(disk.0).u64(written.0)).u64(until.0)
            }
        }
        .done()
    }

    pub(super) fn key_in(self, at: LayerAt) -> Vec<u8> {
        self.key(at.family, at.index)
    }

    /// Its value at the index of `container`.
    pub(super) fn read(self, view: &dyn View, container: ContainerId) -> Result<u64, StateError> {
        let value = view.get(&self.key(container.family, container.index))?;
        Ok(value
            .map_or(Ok(0), |value| decode(&value))?
            .max(0)
            .cast_unsigned())
    }
}

pub(super) fn decode(value: &[u8]) -> Result<i64, StateError> {
    let mut take = Take::new(value, "counter");
    let count = take.varint()?;
    take.end()?;
    Ok(count.cast_signed())
}

/// What is still to be added to counters.
#[derive(Debug, Default)]
pub(super) struct Deltas(BTreeMap<(Counter, FamilyId, ContainerIndex), i64>);

impl Deltas {
    fn add_at(
        &mut self,
        counter: Counter,
        (family, index): (FamilyId, ContainerIndex),
        amount: i64,
    ) {
        let sum = self.0.entry((counter, family, index)).or_default();
        *sum = sum.wrapping_add(amount);
    }

    pub(super) fn add(&mut self, counter: Counter, at: LayerAt, amount: i64) {
        self.add_at(counter, (at.family, at.index), amount);
    }

    /// Whether anything was added to [`Counter::Restored`] for one of `blocks`.
    pub(super) fn has_restored(&self, at: LayerAt, blocks: Range<u32>) -> bool {
        let least = |block| {
            (
                Counter::Restored(at.layer, block),
                FamilyId(0),
                ContainerIndex(0),
            )
        };
        let mut near = self.0.range(least(blocks.start)..least(blocks.end));
        near.any(|((_, family, index), _)| (*family, *index) == (at.family, at.index))
    }

    fn by_key(self) -> impl Iterator<Item = (Vec<u8>, i64)> {
        let sums = self.0.into_iter().filter(|(_, amount)| *amount != 0);
        sums.map(|((counter, family, index), amount)| (counter.key(family, index), amount))
    }

    /// Adds them to the state. A counter that is wrong is no reason to stop a shard: an audit tells of it.
    pub(super) fn write(self, apply: &mut Apply<'_>) -> Result<(), StateError> {
        for (key, amount) in self.by_key() {
            let before = apply.view().get(&key)?;
            let count = (before.map_or(Ok(0), |value| decode(&value))?).wrapping_add(amount);
            let value = (count != 0).then(|| Put::value().varint(count.cast_unsigned()).done());
            apply.write(&key, value.as_deref())?;
        }
        Ok(())
    }
}

/// The tables whose rows are counted, ascending.
const TABLES: [u8; 5] = [
    keys::MAP,
    keys::BLOB,
    keys::HISTORY,
    keys::ROW,
    keys::ROW_HISTORY,
];

pub(super) fn is_counted_table(key: &[u8]) -> bool {
    key.first().is_some_and(|table| TABLES.contains(table))
}

/// The key below which rows are counted.
pub(super) fn cursor(view: &dyn View) -> Result<Vec<u8>, StateError> {
    Ok(view.get(&keys::kind(keys::COUNTED))?.unwrap_or_default())
}

/// Whether the counters and the index of history cover every row.
pub(super) fn is_complete(view: &dyn View) -> Result<bool, StateError> {
    Ok(cursor(view)? == COMPLETE)
}

/// Adds `sign` times what a row counts for, but for its lifetime.
pub(super) fn add_row(
    deltas: &mut Deltas,
    (key, value): (&[u8], &[u8]),
    sign: i64,
) -> Result<(), StateError> {
    let mut take = Take::new(key, "counted key");
    let (table, family, index) = (
        take.u8()?,
        FamilyId(take.u64()?),
        ContainerIndex(take.u32()?),
    );
    let mut add = |counter: Counter, amount: u32| {
        if amount > 0 {
            deltas.add_at(counter, (family, index), sign * i64::from(amount));
        }
    };
    if table == keys::BLOB {
        let (disk, blob) = (VirtualDiskId(take.u64()?), BlobRow::decode_head(value)?);
        let usage = BlobUsage::of(&blob);
        add(Counter::Used(disk), usage.used);
        add(Counter::Repeated(disk), usage.repeated);
        add(Counter::Lent(disk), usage.lent);
        let is_small = blob.live_blocks <= SMALL_BLOB_BLOCKS;
        add(Counter::SmallBlobs(disk), is_small.into());
        return Ok(());
    }
    if table == keys::MAP {
        let at = keys::map_layer_of_key(key)?;
        add_entry(deltas, at, &Entry::decode(at, key, value)?, sign);
        return Ok(());
    }
    let weight = 1 + (key.len() + value.len()) / ROW_BYTES;
    add(Counter::Rows, u32::try_from(weight).unwrap_or(u32::MAX));
    if table == keys::HISTORY {
        let (at, row) = HistoryRow::decode(key, value)?;
        add_lost(deltas, at, &row.entry, sign);
    }
    Ok(())
}

/// The same for a map entry, whose row is never long.
fn add_entry(deltas: &mut Deltas, at: LayerAt, entry: &Entry, sign: i64) {
    deltas.add(Counter::Rows, at, sign);
    if entry.span().is_some() && entry.blocks < UNIT_BLOCKS {
        deltas.add(Counter::ShortEntries(at.layer), at, sign);
    }
    add_lost(deltas, at, entry, sign);
}

fn add_lost(deltas: &mut Deltas, at: LayerAt, entry: &Entry, sign: i64) {
    if let hedgerow_protocol::MapTarget::Data { blob, .. } = entry.target
        && entry.target.is_lost()
    {
        let counter = Counter::Lost(blob.container.disk);
        deltas.add(counter, at, sign * i64::from(entry.blocks));
    }
}

/// As [`account`], for a map entry under `key`.
pub(super) fn account_entry(
    apply: &mut Apply<'_>,
    (cursor, key): (&[u8], &[u8]),
    (at, entry): (LayerAt, &Entry),
    sign: i64,
) -> Result<(), StateError> {
    let (view, deltas) = apply.view_and_deltas();
    add_entry(deltas, at, entry, sign);
    lifetimes::add_entry(view, deltas, (cursor, key), (at, entry), sign)
}

/// The row is about to be added to those below `cursor`, or to leave them.
pub(super) fn account(
    apply: &mut Apply<'_>,
    cursor: &[u8],
    row: (&[u8], &[u8]),
    is_added: bool,
) -> Result<(), StateError> {
    let sign = if is_added { 1 } else { -1 };
    let (view, deltas) = apply.view_and_deltas();
    add_row(deltas, row, sign)?;
    lifetimes::add_row(view, deltas, cursor, row, sign)?;
    match expiry::key_of(row)? {
        Some(key) => apply.write(&key, is_added.then_some(&[])),
        None => Ok(()),
    }
}

/// Whether COUNT has something to do.
pub(crate) fn is_due(view: &dyn View) -> Result<bool, StateError> {
    Ok(!is_complete(view)?
        && ShardMachine::feature_level(view)? >= LEVEL_COUNTERS
        && tables::shard(view)?.is_none_or(|row| row.stage == Stage::Serves))
}

/// COUNT.
pub(super) fn count(apply: &mut Apply<'_>) -> Result<ShardOutcome, Stop> {
    if !is_due(apply.view())? {
        return Ok(ShardOutcome::Done);
    }
    let (mut cursor, mut left) = (cursor(apply.view())?, Knob::CountStep.of(STEP_ROWS));
    for table in TABLES {
        let from = cursor.clone().max(vec![table]);
        let (rows, has_more) = tables::read_page(apply.view(), &from, &[table + 1], left)?;
        left -= rows.len();
        for (key, value) in rows {
            account(apply, &key, (&key, &value), true)?;
            if active(Mutant::OldHistoryNotIndexed)
                && let Some(index) = expiry::key_of((&key, &value))?
            {
                apply.write(&index, None)?;
            }
            cursor = [&key[..], &[0]].concat();
        }
        if has_more || left == 0 {
            apply.set_cursor(cursor)?;
            return Ok(ShardOutcome::Done);
        }
    }
    apply.set_cursor(COMPLETE.to_vec())?;
    Ok(ShardOutcome::Done)
}

/// Answers how large the shard is, for the choice of a split.
pub(crate) fn size(view: &dyn View) -> Result<ShardReply, StateError> {
    let own = Own::of(view)?;
    let (mut rows, mut blobs, mut indices, mut last) = (0, 0, 0, None);
    tables::walk(view, &keys::kind(keys::CONTAINER), None, |(key, value)| {
        let container = keys::container_of_key(key)?;
        if own.has(container) {
            blobs += ContainerRow::decode(value)?.live_blobs;
            let at = (container.family, container.index);
            if last.replace(at) != Some(at) {
                rows += Counter::Rows.read(view, container)?;
                indices += 1;
            }
        }
        Ok(true)
    })?;
    Ok(ShardReply::Size {
        rows: rows.max(blobs),
        indices,
    })
}

/// One sentence for each counter, and each row of the index of history, that differs from a recount.
pub(super) fn violations(view: &dyn View) -> Result<Vec<String>, StateError> {
    let (own, cursor) = (Own::of(view)?, cursor(view)?);
    let is_own = |(key, value): &crate::state::Pair| {
        let home = super::moving::home_of(key, value)?;
        Ok(home.is_some_and(|(family, index)| own.has_index(family, index)))
    };
    let (mut sums, mut versions) = (Deltas::default(), Vec::new());
    let mut expected = BTreeMap::<Vec<u8>, i64>::new();
    for table in TABLES {
        tables::walk(view, &[table], None, |pair @ (key, value)| {
            if *key < cursor && is_own(pair)? {
                add_row(&mut sums, (key, value), 1)?;
                versions.extend(lifetimes::version_of((key, value))?);
                expected.extend(expiry::key_of((key, value))?.map(|key| (key, 1)));
            }
            Ok(true)
        })?;
    }
    lifetimes::recount(&mut sums, versions);
    expected.extend(sums.by_key());
    for table in [keys::COUNTER, keys::EXPIRY] {
        tables::walk(view, &[table], None, |pair @ (key, value)| {
            if is_own(pair)? {
                let count = if value.is_empty() { 1 } else { decode(value)? };
                let lacks = expected.entry(key.clone()).or_default();
                *lacks = lacks.wrapping_sub(count);
            }
            Ok(true)
        })?;
    }
    let wrong = expected.into_iter().filter(|(_, lacks)| *lacks != 0);
    let tell = |(key, lacks)| format!("a recount finds {lacks} more under {key:02x?}");
    Ok(wrong.map(tell).collect())
}
