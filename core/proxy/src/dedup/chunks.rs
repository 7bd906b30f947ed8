//! [`Chunks`]: the fingerprints of a write's address-aligned 4 KiB chunks.
//!
//! Invariant: a chunk is a hole only if its whole disk block is zero, so no block is mapped in part.
//! Does not: fingerprint the parts of a write that lie before its first whole chunk or after its last.

use std::ops::Range;

use hedgerow_protocol::{CHUNK_BLOCKS, CHUNK_BYTES, Fingerprint, ManifestChunk, UNIT_BYTES_MAX};

/// The blocks of a full unit.
pub(super) const UNIT_BLOCKS: u32 = UNIT_BYTES_MAX / 512;
/// So many equal chunks in a row are a *fill*: two units.
const FILL_CHUNKS_MIN: usize = 32;

static ZEROS: [u8; CHUNK_BYTES as usize] = [0; CHUNK_BYTES as usize];

/// The fingerprint of one chunk.
pub(super) fn fingerprint(key: &[u8; 32], chunk: &[u8]) -> Fingerprint {
    let hash = blake3::keyed_hash(key, chunk);
    Fingerprint(*hash.as_bytes().first_chunk().expect("16 of 32 bytes"))
}

pub(super) fn bytes_of(blocks: u32) -> usize {
    blocks as usize * 512
}

/// A unit's number, or an offset or a length within a unit.
pub(super) fn short(number: u32) -> u16 {
    u16::try_from(number).expect("a blob has at most 2,048 blocks")
}

/// The blocks of the whole chunks in `range`; empty, at its end, if there are none.
pub(super) fn aligned(range: &Range<u32>) -> Range<u32> {
    let end = range.end - range.end % CHUNK_BLOCKS;
    match range.start.checked_next_multiple_of(CHUNK_BLOCKS) {
        Some(start) if start < end => start..end,
        _ => range.end..range.end,
    }
}

/// The bytes of those chunks in `data`, which is written to `range`.
fn aligned_data<'a>(range: &Range<u32>, data: &'a [u8]) -> &'a [u8] {
    let whole = aligned(range);
    &data[bytes_of(whole.start - range.start)..bytes_of(whole.end - range.start)]
}

/// Whether one of those chunks is all zeros.
pub(super) fn has_zeros(range: &Range<u32>, data: &[u8]) -> bool {
    let mut chunks = aligned_data(range, data).chunks(ZEROS.len());
    chunks.any(|chunk| chunk == ZEROS)
}

/// One chunk of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chunk {
    Hole,
    Data(Fingerprint),
    /// One of a long run of equal chunks. It takes a source that is such a run too, or else the map
    /// would get an entry for each.
    Fill(Fingerprint),
}

impl Chunk {
    pub(super) fn fingerprint(self) -> Option<Fingerprint> {
        match self {
            Self::Hole => None,
            Self::Data(fingerprint) | Self::Fill(fingerprint) => Some(fingerprint),
        }
    }
}

/// The chunks of one write.
#[derive(Debug, Clone)]
pub(super) struct Chunks {
    /// The blocks that are written.
    pub(super) range: Range<u32>,
    /// One for each chunk of `aligned(range)`.
    pub(super) all: Vec<Chunk>,
}

impl Chunks {
    /// Fingerprints `data`, which is written to `range`. Zeros become holes in multiples of
    /// `hole_bytes`, the disk's block size; never without it.
    pub(super) fn of(
        key: &[u8; 32],
        range: Range<u32>,
        data: &[u8],
        hole_bytes: Option<u32>,
    ) -> Self {
        let data = aligned_data(&range, data);
        let group_bytes = hole_bytes.unwrap_or(0).max(CHUNK_BYTES) as usize;
        let mut all = Vec::with_capacity(data.len() / ZEROS.len());
        for group in data.chunks(group_bytes) {
            let chunks = group.chunks(ZEROS.len());
            if hole_bytes.is_some() && chunks.clone().all(|chunk| chunk == ZEROS) {
                all.extend(chunks.map(|_| Chunk::Hole));
            } else {
                all.extend(chunks.map(|chunk| Chunk::Data(fingerprint(key, chunk))));
            }
        }
        for run in all.chunk_by_mut(|one, next| one == next) {
            if let Chunk::Data(fingerprint) = run[0]
                && run.len() >= FILL_CHUNKS_MIN
            {
                run.fill(Chunk::Fill(fingerprint));
            }
        }
        Self { range, all }
    }

    /// Each chunk with its first block.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, Chunk)> {
        let firsts = aligned(&self.range).step_by(CHUNK_BLOCKS as usize);
        firsts.zip(self.all.iter().copied())
    }

    /// If the write is stored whole, its first unit ends after so many blocks, so that no chunk lies
    /// in two units. Zero: it is a unit like the others.
    pub(super) fn short_unit_blocks(&self) -> u32 {
        let is_one_unit = self.range.end - self.range.start <= UNIT_BLOCKS;
        match is_one_unit {
            true => 0,
            false => aligned(&self.range).start - self.range.start,
        }
    }

    /// Where the chunks are if the write is stored whole.
    pub(super) fn stored_whole(&self) -> Vec<ManifestChunk> {
        let head = self.short_unit_blocks();
        let placed = |(first_block, chunk): (u32, Chunk)| {
            let at = first_block - self.range.start - head;
            Some(ManifestChunk {
                fingerprint: chunk.fingerprint()?,
                unit: short(at / UNIT_BLOCKS) + u16::from(head > 0),
                unit_offset_blocks: short(at % UNIT_BLOCKS),
            })
        };
        self.iter().filter_map(placed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 32] = [1; 32];

    #[test]
    fn fingerprints_follow_addresses_and_the_key() {
        let data: Vec<u8> = (0..40).flat_map(|block| [block; 512]).collect();
        let whole = Chunks::of(&KEY, 0..40, &data, None);
        let part = Chunks::of(&KEY, 3..29, &data[3 * 512..29 * 512], None);
        assert_eq!(part.all, whole.all[1..3]);
        assert_eq!(part.iter().next().unwrap().0, 8);
        assert!(
            Chunks::of(&KEY, 3..12, &data[..9 * 512], None)
                .all
                .is_empty()
        );
        assert_ne!(Chunks::of(&[2; 32], 0..40, &data, None).all, whole.all);
    }

    #[test]
    fn only_whole_disk_blocks_of_zeros_are_holes() {
        let mut data = vec![0; 128 << 10];
        data[5000] = 1;
        let holes = |hole_bytes| {
            let chunks = Chunks::of(&KEY, 128..384, &data, hole_bytes).all;
            chunks.iter().filter(|one| **one == Chunk::Hole).count()
        };
        let sizes = [Some(512), Some(4096), Some(65536), None];
        assert_eq!(sizes.map(holes), [31, 31, 16, 0]);
    }

    #[test]
    fn no_chunk_of_an_unaligned_write_lies_in_two_units() {
        let places = |range: Range<u32>| {
            let data = vec![1; bytes_of(range.end - range.start)];
            let chunks = Chunks::of(&KEY, range, &data, None).stored_whole();
            Vec::from_iter(chunks.iter().map(|one| (one.unit, one.unit_offset_blocks)))
        };
        assert_eq!(places(5..24), [(0, 3), (0, 11)]);
        assert_eq!(places(5..150)[15..], [(1, 120), (2, 0)]);
        assert_eq!(places(8..150)[15..], [(0, 120), (1, 0)]);
    }
}
