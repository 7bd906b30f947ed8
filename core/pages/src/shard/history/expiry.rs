//! The index of history by overwriter, by which a prune finds what a deleted snapshot frees.
//!
//! A key has the layer, the overwriter and the writer, and then the table and the rest of a history row's key.
//! Does not: keep itself (`counters` does).

use hedgerow_env::WriterId;

use crate::fields::{Put, Take};
use crate::shard::keys;
use crate::shard::map::LayerAt;
use crate::state::StateError;

/// Family, index and layer, which follow the table in the keys of history and of this index.
const LAYER_BYTES: usize = 20;

/// The key that indexes a row, if that is of the history of a map or a partition.
pub(in crate::shard) fn key_of(
    (key, value): (&[u8], &[u8]),
) -> Result<Option<Vec<u8>>, StateError> {
    let mut take = Take::new(value, "history");
    match key.first() {
        // The kind of its target and its length come first.
        Some(&keys::HISTORY) => drop((take.u8()?, take.u32()?)),
        Some(&keys::ROW_HISTORY) => {}
        _ => return Ok(None),
    }
    let parts = key[1..].split_at_checked(LAYER_BYTES);
    let parts = parts.and_then(|(layer, rest)| Some((layer, rest.split_last_chunk::<8>()?)));
    let (layer, (rest, overwriter)) = parts.ok_or_else(|| take.damaged("has a short key"))?;
    let put = Put::new(keys::EXPIRY).bytes(layer).bytes(overwriter);
    Ok(Some(put.u64(take.u64()?).u8(key[0]).bytes(rest).done()))
}

/// What the keys of a layer begin with.
pub(super) fn prefix(at: LayerAt) -> Vec<u8> {
    let put = Put::new(keys::EXPIRY).u64(at.family.0).u32(at.index.0);
    put.u64(at.layer.0).done()
}

/// What follows that in the least key of these writers.
pub(super) fn suffix(overwriter: WriterId, writer: WriterId) -> Vec<u8> {
    Put::value().u64(overwriter.0).u64(writer.0).done()
}

/// A row of the index.
pub(super) struct Indexed {
    pub(super) writer: WriterId,
    pub(super) overwriter: WriterId,
    /// Of the history row.
    pub(super) key: Vec<u8>,
}

impl Indexed {
    pub(super) fn decode(key: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(key, "index of history");
        take.u8()?;
        let (family, index, layer) = (take.u64()?, take.u32()?, take.u64()?);
        let (overwriter, writer) = (WriterId(take.u64()?), WriterId(take.u64()?));
        let put = Put::new(take.u8()?).u64(family).u32(index).u64(layer);
        Ok(Self {
            writer,
            overwriter,
            key: put.bytes(take.rest()).u64(overwriter.0).done(),
        })
    }
}
