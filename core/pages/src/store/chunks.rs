//! Reads a state in chunks of a bounded size.

use hedgerow_env::Knob;

use crate::state::{Pair, StateError, View};

/// Bytes of pairs in one chunk of a snapshot, as long as single pairs allow it.
const CHUNK_BYTES: usize = 256 << 10;
/// Pairs read from the view at once while a chunk is filled; a partition's may be 100 KiB each.
const CHUNK_PAIRS: usize = 64;

/// Beyond every key: keys of the state are shorter than this and begin with a table kind.
const AFTER_ALL_KEYS: [u8; 64] = [0xff; 64];

/// The pairs after `held`, about [`CHUNK_BYTES`] of them.
pub(crate) fn pairs_after(view: &dyn View, held: Option<Vec<u8>>) -> Result<Vec<Pair>, StateError> {
    let mut from = held.map_or_else(Vec::new, successor);
    let mut pairs: Vec<Pair> = Vec::new();
    let mut bytes = 0;
    loop {
        let some = view.scan(&from, &AFTER_ALL_KEYS, Knob::RaftChunkPairs.of(CHUNK_PAIRS))?;
        let finished = some.len() < Knob::RaftChunkPairs.of(CHUNK_PAIRS);
        for (key, value) in some {
            bytes += key.len() + value.len();
            pairs.push((key, value));
            if bytes >= Knob::RaftChunkBytes.of(CHUNK_BYTES) {
                return Ok(pairs);
            }
        }
        match pairs.last() {
            Some((key, _)) if !finished => from = successor(key.clone()),
            _ => return Ok(pairs),
        }
    }
}

/// The least key above `key`.
fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}
