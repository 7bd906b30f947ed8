//! A history row: an overwritten part of a map entry that a snapshot may still see.
//!
//! Invariants: a row's writer is below its overwriter; rows with one first block have disjoint
//! lifetimes, so the first whose overwriter is at or above a watermark is the only one that the
//! watermark can see; a row with data is in span class 0, and its blob counts its blocks as live.

use hedgerow_env::{ContainerIndex, FamilyId, LayerId, WriterId};

use crate::fields::{Put, Take, after_prefix};
use crate::shard::apply::Apply;
use crate::shard::keys;
use crate::shard::map::{Entry, LayerAt};
use crate::state::{StateError, View};

/// Most blocks of a row in each span class: a look-up seeks back no further. Data lies within one
/// unit, so only the holes of clones are longer than the first.
pub(in crate::shard) const SPANS: [u32; 5] = [1 << 7, 1 << 14, 1 << 21, 1 << 28, u32::MAX];

/// The span class of every row with data.
pub(in crate::shard) const DATA_CLASS: u8 = 0;

/// An entry as it was until `overwriter` wrote its blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct HistoryRow {
    pub(in crate::shard) entry: Entry,
    pub(in crate::shard) overwriter: WriterId,
}

impl HistoryRow {
    /// Whether the snapshot at `watermark` sees it.
    pub(in crate::shard) fn is_seen_at(&self, watermark: WriterId) -> bool {
        self.entry.version.writer < watermark && watermark <= self.overwriter
    }

    pub(in crate::shard) fn key(&self, at: LayerAt) -> Vec<u8> {
        let class = (0..)
            .zip(SPANS)
            .find_map(|(class, span)| (self.entry.blocks <= span).then_some(class))
            .expect("the last class takes every length");
        key(at, class, self.entry.first_block, self.overwriter)
    }

    /// Reads a row, and the layer that it belongs to.
    pub(in crate::shard) fn decode(
        key: &[u8],
        value: &[u8],
    ) -> Result<(LayerAt, Self), StateError> {
        let mut take = Take::new(key, "history key");
        take.u8()?;
        let at = LayerAt {
            family: FamilyId(take.u64()?),
            index: ContainerIndex(take.u32()?),
            layer: LayerId(take.u64()?),
        };
        take.u8()?;
        let first_block = take.u32()?;
        let overwriter = WriterId(take.u64()?);
        take.end()?;
        let entry = Entry::decode_value(at, first_block, value)?;
        Ok((at, Self { entry, overwriter }))
    }

    /// Stores the row. The caller accounts for its blob's live blocks.
    pub(in crate::shard) fn put(
        &self,
        apply: &mut Apply<'_>,
        at: LayerAt,
    ) -> Result<(), StateError> {
        assert!(
            self.entry.version.writer < self.overwriter,
            "a history row was overwritten by a later writer"
        );
        apply.put(&self.key(at), &self.entry.encode())
    }

    /// Removes the row. The caller accounts for its blob's live blocks.
    pub(in crate::shard) fn delete(
        &self,
        apply: &mut Apply<'_>,
        at: LayerAt,
    ) -> Result<(), StateError> {
        apply.delete(&self.key(at))
    }
}

fn put_layer(at: LayerAt) -> Put {
    Put::new(keys::HISTORY)
        .u64(at.family.0)
        .u32(at.index.0)
        .u64(at.layer.0)
}

/// What the keys of a layer's rows begin with.
pub(in crate::shard) fn prefix(at: LayerAt) -> Vec<u8> {
    put_layer(at).done()
}

/// The key of a row, or a bound for a scan.
pub(in crate::shard) fn key(
    at: LayerAt,
    class: u8,
    first_block: u32,
    overwriter: WriterId,
) -> Vec<u8> {
    put_layer(at)
        .u8(class)
        .u32(first_block)
        .u64(overwriter.0)
        .done()
}

/// Up to `limit` rows with `from <= key < to`.
pub(in crate::shard) fn scan(
    view: &dyn View,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Result<Vec<HistoryRow>, StateError> {
    view.scan(from, to, limit)?
        .iter()
        .map(|(key, value)| Ok(HistoryRow::decode(key, value)?.1))
        .collect()
}

/// The first `limit` rows of a layer.
pub(in crate::shard) fn page_of(
    view: &dyn View,
    at: LayerAt,
    limit: usize,
) -> Result<Vec<HistoryRow>, StateError> {
    let prefix = prefix(at);
    scan(view, &prefix, &after_prefix(&prefix), limit)
}

/// Up to `limit` rows of [`DATA_CLASS`] that begin in `first..end`, by first block and overwriter.
pub(in crate::shard) fn beginning_in(
    view: &dyn View,
    at: LayerAt,
    (first, end): (u32, u32),
    limit: usize,
) -> Result<Vec<HistoryRow>, StateError> {
    let bound = |block| key(at, DATA_CLASS, block, WriterId(0));
    scan(view, &bound(first), &bound(end), limit)
}

/// The lowest first block of a row of `class` that can reach `block`.
pub(in crate::shard) fn reach_back(class: u8, block: u32) -> u32 {
    block.saturating_sub(SPANS[usize::from(class)] - 1)
}
