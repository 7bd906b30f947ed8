//! [`Layout`]: a write as references, holes, and a blob with each remaining chunk once.
//!
//! Invariants: the extents cover the write exactly, ascend, and lie within one unit each; no chunk
//! lies in two units of the blob. Does not: encode, seal or name the blob.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use hedgerow_env::BlobName;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{CHUNK_BLOCKS, Digest, Fingerprint, ManifestChunk};

use super::cache::Source;
use super::chunks::{Chunk, UNIT_BLOCKS, aligned, bytes_of, short};
use super::matches::Matches;

/// So many chunks of a fill are stored, for the others to refer to: one unit.
const FILL_STORED_CHUNKS: u32 = UNIT_BLOCKS / CHUNK_BLOCKS;

/// Where the bytes of an extent are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtentSource {
    Hole,
    /// In this unit of the write's blob.
    Own(u16),
    /// In this unit of an earlier blob, which has this digest.
    Earlier(BlobName, u16, Digest),
}

/// A range of the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LayoutExtent {
    pub(crate) first_block: u32,
    pub(crate) blocks: u32,
    pub(crate) place: ExtentSource,
    /// Zero for a hole.
    pub(crate) unit_offset_blocks: u16,
}

impl LayoutExtent {
    fn is_continued_by(&self, next: &Self) -> bool {
        let end = u32::from(self.unit_offset_blocks) + self.blocks;
        self.first_block + self.blocks == next.first_block
            && self.place == next.place
            && (self.place == ExtentSource::Hole || end == u32::from(next.unit_offset_blocks))
    }

    /// `blocks` from `first_block` on, which are `at` blocks into the write's blob.
    fn own(first_block: u32, blocks: u32, at: u32) -> Self {
        Self {
            first_block,
            blocks,
            place: ExtentSource::Own(short(at / UNIT_BLOCKS)),
            unit_offset_blocks: short(at % UNIT_BLOCKS),
        }
    }

    fn earlier(first_block: u32, source: &Source) -> Self {
        let (chunk, indexed) = (source.chunk(), &source.indexed);
        let digest = indexed.manifest.units[usize::from(chunk.unit)].digest;
        let is_planted = chunk.unit_offset_blocks > 0 && active(Mutant::ReferenceIgnoresOffset);
        Self {
            first_block,
            blocks: CHUNK_BLOCKS,
            place: ExtentSource::Earlier(indexed.blob, chunk.unit, digest),
            unit_offset_blocks: chunk.unit_offset_blocks * u16::from(!is_planted),
        }
    }
}

/// What a write stores and commits.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) extents: Vec<LayoutExtent>,
    /// The ranges of the write whose bytes make the blob, in the blob's order.
    stored: Vec<Range<u32>>,
    /// The chunks of the blob, which begins with them.
    pub(crate) chunks: Vec<ManifestChunk>,
}

impl Layout {
    pub(super) fn of(matches: &Matches) -> Self {
        let mut layout = Self::default();
        // For each fingerprint, the positions in the blob of a run of chunks that have it.
        let mut runs = BTreeMap::new();
        let mut before = None;
        for ((first_block, chunk), source) in matches.chunks.iter().zip(&matches.sources) {
            let following = before.take().map(|at| at + 1);
            let extent = match (chunk.fingerprint(), source) {
                (None, _) => LayoutExtent {
                    first_block,
                    blocks: CHUNK_BLOCKS,
                    place: ExtentSource::Hole,
                    unit_offset_blocks: 0,
                },
                (_, Some(source)) => LayoutExtent::earlier(first_block, source),
                (Some(fingerprint), None) => {
                    let run: &mut Range<u32> = runs.entry(fingerprint).or_default();
                    let wanted = match chunk {
                        Chunk::Fill(_) => FILL_STORED_CHUNKS,
                        _ => 1,
                    };
                    let at = if run.end - run.start < wanted {
                        let at = layout.store_chunk(first_block, fingerprint);
                        *run = if run.end == at { run.start } else { at }..at + 1;
                        at
                    } else {
                        let is_equal = |at: &u32| layout.has(*at, fingerprint);
                        following.filter(is_equal).unwrap_or(run.start)
                    };
                    before = Some(at);
                    LayoutExtent::own(first_block, CHUNK_BLOCKS, at * CHUNK_BLOCKS)
                }
            };
            layout.extents.push(extent);
        }
        let (range, whole) = (&matches.chunks.range, aligned(&matches.chunks.range));
        layout.store_edge(whole.end..range.end);
        layout.store_edge(range.start..whole.start);
        layout.extents.sort_by_key(|extent| extent.first_block);
        layout.extents.dedup_by(|next, kept| {
            let is_joined = kept.is_continued_by(next);
            kept.blocks += next.blocks * u32::from(is_joined);
            is_joined
        });
        layout
    }

    fn has(&self, at: u32, fingerprint: Fingerprint) -> bool {
        let chunk = self.chunks.get(at as usize);
        chunk.is_some_and(|chunk| chunk.fingerprint == fingerprint)
    }

    /// Returns the chunk's position in the blob.
    fn store_chunk(&mut self, first_block: u32, fingerprint: Fingerprint) -> u32 {
        let at = u32::try_from(self.chunks.len()).expect("a write has few chunks");
        self.stored.push(first_block..first_block + CHUNK_BLOCKS);
        self.chunks.push(ManifestChunk {
            fingerprint,
            unit: short(at * CHUNK_BLOCKS / UNIT_BLOCKS),
            unit_offset_blocks: short(at * CHUNK_BLOCKS % UNIT_BLOCKS),
        });
        at
    }

    /// Stores blocks that are in no whole chunk.
    fn store_edge(&mut self, range: Range<u32>) {
        let positions = self.stored_blocks()..;
        let extents = range.clone().zip(positions);
        let extents = extents.map(|(block, at)| LayoutExtent::own(block, 1, at));
        self.extents.extend(extents);
        self.stored.push(range);
    }

    pub(super) fn stored_blocks(&self) -> u32 {
        let lengths = self.stored.iter().map(|range| range.end - range.start);
        lengths.sum()
    }

    /// The plain bytes of the blob, out of `data`, which is written from `first_block` on.
    pub(super) fn gather(&self, first_block: u32, data: &[u8]) -> Bytes {
        let mut plain = BytesMut::with_capacity(bytes_of(self.stored_blocks()));
        for range in &self.stored {
            let within = bytes_of(range.start - first_block)..bytes_of(range.end - first_block);
            plain.extend_from_slice(&data[within]);
        }
        plain.freeze()
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;

    use super::*;
    use crate::dedup::cache::DedupCache;
    use crate::dedup::cache::tests::{DOMAIN, KEY, indexed};
    use crate::dedup::chunks::Chunks;

    fn filled(chunks: &[u8]) -> Vec<u8> {
        chunks.iter().flat_map(|byte| [*byte; 4096]).collect()
    }

    /// Lays out a write of `chunks` less `cut` blocks at its ends, after the blobs `earlier`, and
    /// checks that its extents give its bytes. Returns the number of extents and of stored blocks.
    fn check(earlier: &[&[u8]], chunks: &[u8], cut: (u32, u32)) -> (usize, u32) {
        let cache = DedupCache::new(1 << 20);
        for (number, bytes) in (0..).zip(earlier) {
            cache.insert(&indexed(number, bytes));
        }
        let range = cut.0..u32::try_from(chunks.len()).unwrap() * 8 - cut.1;
        let data = &filled(chunks)[bytes_of(range.start)..bytes_of(range.end)];
        let mut matches = Matches::new(Chunks::of(&KEY, range.clone(), data, Some(512)));
        matches.search(&cache, DOMAIN);
        let layout = Layout::of(&matches);
        assert!(matches.saves() || layout.stored_blocks() == range.end - range.start);
        let (own, mut read) = (layout.gather(range.start, data).to_vec(), Vec::new());
        for extent in &layout.extents {
            assert_eq!(bytes_of(extent.first_block - range.start), read.len());
            let (blob, unit) = match extent.place {
                ExtentSource::Hole => {
                    read.resize(read.len() + bytes_of(extent.blocks), 0);
                    continue;
                }
                ExtentSource::Own(unit) => (own.clone(), unit),
                ExtentSource::Earlier(blob, unit, _) => {
                    let number = usize::try_from(blob.sequence.0).unwrap();
                    (filled(earlier[number]), unit)
                }
            };
            let unit = blob.chunks(64 << 10).nth(unit.into()).unwrap();
            let from = bytes_of(extent.unit_offset_blocks.into());
            read.extend_from_slice(&unit[from..from + bytes_of(extent.blocks)]);
        }
        assert!(read == data, "{chunks:?} after {earlier:?}");
        (layout.extents.len(), layout.stored_blocks())
    }

    #[test]
    fn a_run_of_matches_is_one_extent_for_each_unit() {
        let blob = Vec::from_iter(1..=40);
        assert_eq!(check(&[&blob], &blob[3..30], (0, 0)), (2, 0));
        // The newer blob has the slot of chunk 6, and does not interrupt the run.
        assert_eq!(check(&[&blob, &[6]], &[99, 5, 6, 7], (0, 0)), (2, 8));
    }

    #[test]
    fn repeats_are_stored_once_and_zeros_not_at_all() {
        assert_eq!(check(&[], &[1, 2, 0, 0, 1, 2], (0, 0)), (3, 16));
        assert_eq!(check(&[], &[0; 256], (0, 0)), (1, 0));
    }

    #[test]
    fn a_fill_takes_a_unit_and_not_an_extent_for_each_chunk() {
        assert_eq!(check(&[&[9]], &[9; 256], (0, 0)), (16, 128));
        assert_eq!(check(&[&[9; 16]], &[9; 256], (0, 0)), (16, 0));
    }

    #[test]
    fn any_write_reads_back_from_its_extents() {
        let mut random = Random::from_seed(1);
        let mut draw = |below: u8| random.bits().to_le_bytes()[0] % below;
        for _ in 0..60 {
            let cut = (draw(8).into(), draw(8).into());
            let (count, values) = (2 + draw(40), 1 + draw(60));
            let mut chunks = || Vec::from_iter((0..count).map(|_| draw(values)));
            check(&[&chunks()], &chunks(), cut);
        }
        // The edges meet at the end of a unit.
        let (_, stored_blocks) = check(&[], &Vec::from_iter(1..=17), (1, 1));
        assert_eq!(stored_blocks, 134);
    }
}
