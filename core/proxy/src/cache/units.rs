//! Units in the client cache, as they are stored: compressed and sealed.
//!
//! Invariant: a unit is found by its blob's name and checked against the map's digest, like one
//! from a member. Blobs never change, so it cannot be stale.

use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, Bytes};
use hedgerow_disk::cache::CacheKey;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName};
use hedgerow_protocol::{Codec, Digest, GrainMask, Move, UnitEncoding, UnitRecord};

use super::DiskCache;
use crate::blob::Frame;

/// A disk that has written this part of the cache's size since it was last read is not likely to
/// read it back, and its writes no longer wear the flash.
const UNREAD_SHARE: u64 = 8;

impl DiskCache {
    fn key(&self, blob: BlobName, unit: u16) -> CacheKey {
        CacheKey::unit(self.node.cluster, blob, unit)
    }

    /// Queues a unit that was verified or written here.
    pub(crate) fn insert(&self, blob: BlobName, unit: u16, record: &UnitRecord, stored: &[u8]) {
        let encoding = match record.encoding {
            UnitEncoding::Plain => vec![0],
            UnitEncoding::Snappy => vec![1],
            UnitEncoding::Zstd => vec![5],
            UnitEncoding::Grains { absent } => [&[2][..], &absent.0.to_le_bytes()].concat(),
            UnitEncoding::CompressedGrains { codec, lengths } => {
                let lengths = lengths.map(u16::to_le_bytes);
                [&[3 + codec as u8][..], lengths.as_flattened()].concat()
            }
            UnitEncoding::Trimmed | UnitEncoding::Parity | UnitEncoding::Listed { .. } => return,
        };
        let parts: [&[u8]; 3] = [&record.logical_bytes.to_le_bytes(), &encoding, stored];
        self.node.flash.insert(self.key(blob, unit), &parts);
    }

    /// The plain bytes of a unit, if it is cached and `open` accepts it under the `expected`
    /// digest.
    pub(crate) async fn get(
        &self,
        (blob, unit, expected): (BlobName, u16, Digest),
        open: impl FnOnce(&UnitRecord, Bytes) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let key = self.key(blob, unit);
        let value = self.node.flash.get(key).await?;
        let plain = parse(value, expected).and_then(|(record, stored)| open(&record, stored));
        if plain.is_none() {
            self.node.flash.remove(key);
        }
        plain
    }

    pub(crate) fn contains(&self, blob: BlobName, unit: u16) -> bool {
        self.node.flash.contains(self.key(blob, unit))
    }

    /// Counts a client's read, by the blocks that were found and not found.
    pub(crate) fn note_read(&self, hit_blocks: u32, missed_blocks: u32) {
        let bytes = |blocks| u64::from(blocks) * BLOCK_UNIT_BYTES;
        self.unread_bytes.store(0, Relaxed);
        self.node.hit_bytes.fetch_add(bytes(hit_blocks), Relaxed);
        self.node
            .miss_bytes
            .fetch_add(bytes(missed_blocks), Relaxed);
    }

    /// Counts a client's write; true if it is worth caching.
    fn note_write(&self, bytes: usize) -> bool {
        let before = self.unread_bytes.fetch_add(bytes as u64, Relaxed);
        before < self.node.config.size_bytes / UNREAD_SHARE
    }
}

fn parse(mut value: Bytes, expected: Digest) -> Option<(UnitRecord, Bytes)> {
    let logical_bytes = value.try_get_u32_le().ok()?;
    let encoding = match value.try_get_u8().ok()? {
        0 => UnitEncoding::Plain,
        1 => UnitEncoding::Snappy,
        2 => UnitEncoding::Grains {
            absent: GrainMask(value.try_get_u16_le().ok()?),
        },
        5 => UnitEncoding::Zstd,
        tag @ (3 | 4) => {
            let (codec, mut lengths) = (Codec::from_number(tag - 3)?, [0; _]);
            for length in &mut lengths {
                *length = value.try_get_u16_le().ok()?;
            }
            UnitEncoding::CompressedGrains { codec, lengths }
        }
        _ => return None,
    };
    let mut record = UnitRecord {
        logical_bytes,
        stored_bytes: u32::try_from(value.len()).ok()?,
        encoding,
        digest: expected,
    };
    if active(Mutant::CacheHitUnchecked) {
        record.digest = record.digest_of(&value);
    }
    Some((record, value))
}

impl DiskCache {
    /// Caches a blob whose commit was applied. `moves` is what it has from other blobs, and `None` for
    /// a client's write. A move gives data a new name, so a unit is cached if some of its source was.
    pub(crate) fn cache_written(&self, frame: &Frame, moves: Option<&[Move]>) {
        if !self.is_on() || moves.is_none() && !self.note_write(frame.payload.len()) {
            return;
        }
        let mut rest = &frame.payload[..];
        for (unit, record) in (0..=u16::MAX).zip(&frame.header.units) {
            let stored;
            (stored, rest) = rest.split_at(record.stored_bytes as usize);
            let was_cached =
                |one: &Move| one.unit == unit && self.contains(one.from, one.from_unit);
            if moves.is_none_or(|moves| moves.iter().any(was_cached)) {
                self.insert(frame.header.name, unit, record, stored);
            }
        }
    }
}
