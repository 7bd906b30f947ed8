//! The two tables of a partition: its rows, and the overwritten ones that snapshots see.
//!
//! Invariants: the versions of a key in one layer have disjoint lifetimes; a clone's row knows
//! whether an ancestor has its key, and only such a row leaves a tombstone.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, LayerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{LayerView, PARTITIONS_MAX};

use crate::fields::{Put, Take, after_prefix};
use crate::shard::apply::Apply;
use crate::shard::keys;
use crate::shard::map::LayerAt;
use crate::state::{StateError, View};

/// Follows a zero byte of a key within a history key.
const ESCAPED_ZERO: u8 = 0xff;

/// What a layer has under a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// The row is deleted here, and an ancestor has the key.
    Tombstone,
    /// A value.
    Value {
        bytes: Vec<u8>,
        /// An ancestor has the key. The row remembers it because a flattened clone's writer no
        /// longer looks at its ancestors, and a revert may bring them back.
        shadows: bool,
    },
}

impl Content {
    /// The same, in a layer whose ancestor has the key.
    pub(super) fn shadowing(self) -> Self {
        match self {
            Self::Tombstone => Self::Tombstone,
            Self::Value { bytes, .. } => Self::Value {
                bytes,
                shadows: true,
            },
        }
    }

    pub(super) fn shadows(&self) -> bool {
        !matches!(self, Self::Value { shadows: false, .. })
    }

    pub(super) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Tombstone => None,
            Self::Value { bytes, .. } => Some(bytes),
        }
    }

    pub(super) fn into_value(self) -> Option<Vec<u8>> {
        match self {
            Self::Tombstone => None,
            Self::Value { bytes, .. } => Some(bytes),
        }
    }
}

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) writer: WriterId,
    pub(super) content: Content,
}

/// The bytes of a row before its value.
const HEAD_BYTES: usize = 9;

impl Row {
    pub(super) fn encode(&self) -> Vec<u8> {
        let put = Put::value().u64(self.writer.0);
        match &self.content {
            Content::Tombstone => put.u8(0),
            Content::Value { bytes, shadows } => put.u8(1 + u8::from(*shadows)).bytes(bytes),
        }
        .done()
    }

    pub(super) fn decode(mut bytes: Vec<u8>) -> Result<Self, StateError> {
        let mut take = Take::new(&bytes, "partition");
        let writer = WriterId(take.u64()?);
        let content = match take.u8()? {
            0 => take.end().map(|()| Content::Tombstone)?,
            kind @ (1 | 2) => {
                bytes.drain(..HEAD_BYTES);
                let shadows = kind == 2;
                Content::Value { bytes, shadows }
            }
            _ => return Err(take.damaged("names no kind")),
        };
        Ok(Self { writer, content })
    }

    /// Whether it was written before `watermark`; always if there is none.
    pub(super) fn precedes(&self, watermark: Option<WriterId>) -> bool {
        watermark.is_none_or(|below| self.writer < below)
    }

    /// The length of its value.
    pub(super) fn bytes(&self) -> usize {
        self.content.value().map_or(0, <[u8]>::len)
    }
}

/// A version that was overwritten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Overwritten {
    pub(super) key: Vec<u8>,
    pub(super) row: Row,
    pub(super) overwriter: WriterId,
}

impl Overwritten {
    pub(super) fn decode(stored_key: &[u8], value: Vec<u8>) -> Result<Self, StateError> {
        let mut take = Take::new(split_key(stored_key)?.1, "row history");
        let mut key = Vec::new();
        loop {
            match take.u8()? {
                0 => match take.u8()? {
                    0 => break,
                    ESCAPED_ZERO => key.push(0),
                    _ => return Err(take.damaged("has a key that is not escaped")),
                },
                byte => key.push(byte),
            }
        }
        let overwriter = WriterId(take.u64()?);
        take.end()?;
        Ok(Self {
            key,
            row: Row::decode(value)?,
            overwriter,
        })
    }
}

fn put_layer(table: u8, at: LayerAt) -> Put {
    Put::new(table)
        .u64(at.family.0)
        .u32(at.index.0)
        .u64(at.layer.0)
}

/// What a layer's keys begin with in `table`.
pub(super) fn prefix(table: u8, at: LayerAt) -> Vec<u8> {
    put_layer(table, at).done()
}

/// The layer of a key of either table, and what follows it.
pub(super) fn split_key(stored_key: &[u8]) -> Result<(LayerAt, &[u8]), StateError> {
    let mut take = Take::new(stored_key, "partition key");
    take.u8()?;
    let at = LayerAt {
        family: FamilyId(take.u64()?),
        index: ContainerIndex(take.u32()?),
        layer: LayerId(take.u64()?),
    };
    Ok((at, take.rest()))
}

pub(super) fn live_key(at: LayerAt, key: &[u8]) -> Vec<u8> {
    put_layer(keys::ROW, at).bytes(key).done()
}

/// Sorts by `key`, then by `overwriter`: zeros of the key are escaped, and two zeros end it.
pub(super) fn history_key(at: LayerAt, key: &[u8], overwriter: WriterId) -> Vec<u8> {
    let mut put = put_layer(keys::ROW_HISTORY, at);
    for byte in key {
        put = match byte {
            0 => put.u8(0).u8(ESCAPED_ZERO),
            _ => put.u8(*byte),
        };
    }
    put.u16(0).u64(overwriter.0).done()
}

/// The bounds of the versions of `key` that were overwritten by `first` or a later writer.
fn versions_from(at: LayerAt, key: &[u8], first: WriterId) -> (Vec<u8>, Vec<u8>) {
    let from = history_key(at, key, first);
    let end = after_prefix(&from[..from.len() - size_of::<u64>()]);
    (from, end)
}

/// Whether `table` has anything of the layer.
pub(super) fn any_in(view: &dyn View, table: u8, at: LayerAt) -> Result<bool, StateError> {
    if at.index.0 >= PARTITIONS_MAX {
        return Ok(false);
    }
    let prefix = prefix(table, at);
    Ok(!view.scan(&prefix, &after_prefix(&prefix), 1)?.is_empty())
}

/// Whether the layer has rows, or a history of them.
pub(in crate::shard) fn has_rows(view: &dyn View, at: LayerAt) -> Result<bool, StateError> {
    Ok(any_in(view, keys::ROW, at)? || any_in(view, keys::ROW_HISTORY, at)?)
}

/// The layer's row as it is now.
pub(super) fn live(view: &dyn View, at: LayerAt, key: &[u8]) -> Result<Option<Row>, StateError> {
    view.get(&live_key(at, key))?.map(Row::decode).transpose()
}

/// Sets a row that no writer changes to what `change` makes of its value. Every snapshot sees it.
pub(in crate::shard) fn plant(
    apply: &mut Apply<'_>,
    (at, key): (LayerAt, &[u8]),
    shadows: bool,
    change: impl FnOnce(Option<&[u8]>) -> Vec<u8>,
) -> Result<(), StateError> {
    let former = live(apply.view(), at, key)?;
    let bytes = change(former.as_ref().and_then(|row| row.content.value()));
    let row = Row {
        writer: WriterId(0),
        content: Content::Value { bytes, shadows },
    };
    apply.put(&live_key(at, key), &row.encode())
}

/// The overwritten version of `key` that the snapshot at `watermark` sees.
pub(super) fn overwritten_at(
    view: &dyn View,
    at: LayerAt,
    key: &[u8],
    watermark: WriterId,
) -> Result<Option<Row>, StateError> {
    let (from, end) = versions_from(at, key, watermark);
    let found = view.scan(&from, &end, 1)?.pop();
    let row = found.map(|(_, value)| Row::decode(value)).transpose()?;
    Ok(row.filter(|row| row.writer < watermark))
}

/// The writer that ended the newest kept version of `key`.
pub(super) fn last_overwriter(
    view: &dyn View,
    at: LayerAt,
    key: &[u8],
) -> Result<Option<WriterId>, StateError> {
    let (from, end) = versions_from(at, key, WriterId(0));
    let found = view.last(&from, &end)?;
    found
        .map(|(key, value)| Ok(Overwritten::decode(&key, value)?.overwriter))
        .transpose()
}

/// The row of the nearest of `views` that has `key`; it may be a tombstone.
pub(super) fn look_up(
    view: &dyn View,
    container: ContainerId,
    views: &[LayerView],
    key: &[u8],
) -> Result<Option<Row>, StateError> {
    for layer in views {
        let at = LayerAt::of(container, layer.layer);
        let mut found = live(view, at, key)?.filter(|row| row.precedes(layer.watermark));
        if let (None, Some(watermark)) = (&found, layer.watermark) {
            found = overwritten_at(view, at, key, watermark)?;
        }
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// A writer that changes one layer of a partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Writing {
    pub(super) disk: VirtualDiskId,
    pub(super) at: LayerAt,
    pub(super) writer: WriterId,
}

impl Writing {
    /// Replaces `old`, the layer's row under `key`, and keeps it if a snapshot may see it.
    pub(super) fn replace(
        self,
        apply: &mut Apply<'_>,
        key: &[u8],
        old: Option<Row>,
        new: Option<Content>,
    ) -> Result<(), StateError> {
        let Self { disk, at, writer } = self;
        if let Some(old) = old
            && old.writer < writer.min(apply.retention(disk)?.keep_below)
            && !active(Mutant::RowKeepsNoHistory)
        {
            apply.put(&history_key(at, key, writer), &old.encode())?;
        }
        match new {
            Some(content) => apply.put(&live_key(at, key), &Row { writer, content }.encode()),
            None => apply.delete(&live_key(at, key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keys_sort_by_key_and_overwriter_and_decode() {
        let at = LayerAt {
            family: FamilyId(1),
            index: ContainerIndex(2),
            layer: LayerId(3),
        };
        let row = Row {
            writer: WriterId(1),
            content: Content::Tombstone,
        };
        let keys: [&[u8]; 8] = [
            b"", b"\0", b"\0\0", b"\0\xff", b"a", b"a\0", b"a\x01", b"\xff",
        ];
        let mut stored = Vec::new();
        for key in keys {
            for overwriter in [0, 0xff << 56, u64::MAX].map(WriterId) {
                let encoded = history_key(at, key, overwriter);
                let decoded = Overwritten::decode(&encoded, row.encode()).unwrap();
                assert_eq!((&decoded.key[..], decoded.overwriter), (key, overwriter));
                stored.push(encoded);
            }
        }
        assert!(stored.is_sorted_by(|one, next| one < next));
    }
}
