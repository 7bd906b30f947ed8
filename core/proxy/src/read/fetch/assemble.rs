//! Turns members' replies into the bytes of a read.
//!
//! Invariant: only bytes that were checked against the map's digests are returned. A range that lies in
//! one piece in one reply is a slice of it; any other is copied once.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName};
use hedgerow_protocol::{GRAIN_BLOCKS, GrainMask, MapTarget};

use crate::container::KnownExtent;

/// The verified units of one blob.
pub(super) struct Reply {
    pub(super) blob: BlobName,
    /// The stored bytes of all of them.
    pub(super) payload: Bytes,
    /// Ascending by number.
    pub(super) units: Vec<(u16, Plain)>,
}

/// The plain bytes of a unit.
pub(super) enum Plain {
    /// This part of the reply's payload.
    Stored(Range<usize>),
    /// The same, without its `absent` grains: each of the others follows the one before it.
    Grains {
        absent: GrainMask,
        within: Range<usize>,
    },
    /// A buffer of its own: decompressed, or from the client cache.
    Decompressed(Bytes),
}

impl Reply {
    fn unit(&self, number: u16) -> &Plain {
        let found = self.units.binary_search_by_key(&number, |(unit, _)| *unit);
        let at = found.expect("every unit was fetched");
        let is_planted = at > 0 && active(Mutant::ReadCopiesFirstUnit);
        &self.units[if is_planted { 0 } else { at }].1
    }

    /// The buffer that holds `unit`, and where in it.
    pub(super) fn locate<'a>(&'a self, unit: &'a Plain) -> (&'a Bytes, Range<usize>) {
        match unit {
            Plain::Stored(within) | Plain::Grains { within, .. } => (&self.payload, within.clone()),
            Plain::Decompressed(bytes) => (bytes, 0..bytes.len()),
        }
    }
}

fn bytes(blocks: u32) -> usize {
    usize::try_from(u64::from(blocks) * BLOCK_UNIT_BYTES).expect("a read fits memory")
}

/// The buffer that holds the bytes of `extent`, and where in it; `None` for zeros.
fn source<'a>(extent: &KnownExtent, replies: &'a [Reply]) -> Option<(&'a Bytes, Range<usize>)> {
    let MapTarget::Data {
        blob,
        unit,
        unit_offset_blocks,
        ..
    } = extent.target
    else {
        return None;
    };
    let reply = match replies.binary_search_by_key(&blob, |reply| reply.blob) {
        Err(_) if active(Mutant::MissingUnitReadsAsZeros) => return None,
        found => &replies[found.expect("every blob was fetched")],
    };
    let plain = reply.unit(unit);
    let skipped = match plain {
        Plain::Grains { absent, .. } if !active(Mutant::DroppedGrainsNotSkipped) => {
            let before = GrainMask::of_blocks(0, unit_offset_blocks.into());
            bytes((absent.0 & before.0).count_ones() * GRAIN_BLOCKS)
        }
        Plain::Grains { .. } | Plain::Stored(_) | Plain::Decompressed(_) => 0,
    };
    let (buffer, unit) = reply.locate(plain);
    let start = unit.start + bytes(unit_offset_blocks.into()) - skipped;
    let end = start + bytes(extent.blocks);
    assert!(end <= unit.end, "an extent lies within its unit");
    Some((buffer, start..end))
}

/// One slice for all `extents`, if they follow one another in one buffer.
fn rejoin(extents: &[KnownExtent], replies: &[Reply]) -> Option<Bytes> {
    let (first, rest) = extents.split_first()?;
    let (buffer, mut joined) = source(first, replies)?;
    for extent in rest {
        let (other, next) = source(extent, replies)?;
        if !std::ptr::eq(buffer, other) || next.start != joined.end {
            return None;
        }
        joined.end = next.end;
    }
    Some(buffer.slice(joined))
}

/// Puts `range` together from `extents` and `replies`, which both ascend. Blocks that nothing refers
/// to are zeros.
pub(super) fn assemble(range: &Range<u32>, extents: &[KnownExtent], replies: &[Reply]) -> Bytes {
    let length = bytes(range.end - range.start);
    if let Some(whole) = rejoin(extents, replies).filter(|whole| whole.len() == length) {
        return whole;
    }
    let mut joined = BytesMut::with_capacity(length);
    for extent in extents {
        if let Some((buffer, within)) = source(extent, replies) {
            joined.resize(bytes(extent.first_block - range.start), 0);
            joined.extend_from_slice(&buffer[within]);
        }
    }
    joined.resize(length, 0);
    joined.freeze()
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::Digest;

    use super::*;

    /// Units 0 and 1 of four blocks each and a compressed unit 2. Each block is filled with its number,
    /// from 1 on.
    fn reply() -> Reply {
        let blocks = |range: Range<u8>| Bytes::from_iter(range.flat_map(|block| [block; 512]));
        Reply {
            blob: BlobName::default(),
            payload: blocks(1..9),
            units: vec![
                (0, Plain::Stored(0..2048)),
                (1, Plain::Stored(2048..4096)),
                (2, Plain::Decompressed(blocks(9..13))),
            ],
        }
    }

    /// Reads extents of (unit or hole, offset, blocks): the blocks, and whether they were copied.
    fn read(parts: &[(Option<u16>, u16, u32)]) -> (Vec<u8>, bool) {
        read_from(&[reply()], parts)
    }

    fn read_from(replies: &[Reply], parts: &[(Option<u16>, u16, u32)]) -> (Vec<u8>, bool) {
        let mut end = 100;
        let extent = |&(unit, unit_offset_blocks, blocks): &(Option<u16>, u16, u32)| {
            end += blocks;
            KnownExtent {
                first_block: end - blocks,
                blocks,
                target: unit.map_or(MapTarget::Hole, |unit| MapTarget::Data {
                    blob: BlobName::default(),
                    unit,
                    unit_offset_blocks,
                    digest: Digest(0),
                }),
                version: None,
                missing: None,
            }
        };
        let extents: Vec<_> = parts.iter().map(extent).collect();
        let read = assemble(&(100..end), &extents, replies);
        let is_copy = !replies[0].payload.as_ptr_range().contains(&read.as_ptr());
        (read.iter().step_by(512).copied().collect(), is_copy)
    }

    #[test]
    fn neighbours_in_one_reply_are_not_copied() {
        assert_eq!(read(&[(Some(1), 1, 2)]), (vec![6, 7], false));
        let parts = [(Some(0), 2, 1), (Some(0), 3, 1), (Some(1), 0, 2)];
        assert_eq!(read(&parts), (vec![3, 4, 5, 6], false));
    }

    #[test]
    fn grains_are_found_in_a_unit_that_has_dropped_others() {
        // Grains 1, 2 and 5 of six are left. Each block is filled with its number in the unit.
        let blocks = (8..24).chain(40..48).flat_map(|block: u8| [block; 512]);
        let (absent, within) = (GrainMask(0b1_1001), 0..3 * 4096);
        let replies = [Reply {
            blob: BlobName::default(),
            payload: blocks.chain([0; 3 * 8]).collect(),
            units: vec![(0, Plain::Grains { absent, within })],
        }];
        let read = |parts: &[_]| read_from(&replies, parts);
        assert_eq!(read(&[(Some(0), 15, 2)]), (vec![15, 16], false));
        let apart = [(Some(0), 8, 1), (Some(0), 43, 1), (Some(0), 40, 1)];
        assert_eq!(read(&apart), (vec![8, 43, 40], true));
    }

    #[test]
    fn gaps_holes_and_compressed_units_are_put_in_their_places() {
        let gap = [(Some(0), 0, 1), (Some(1), 0, 1)];
        assert_eq!(read(&gap), (vec![1, 5], true));
        let holes = [(None, 0, 1), (Some(1), 3, 1), (None, 0, 2)];
        assert_eq!(read(&holes), (vec![0, 8, 0, 0], true));
        let compressed = [(Some(0), 0, 1), (Some(2), 1, 1)];
        assert_eq!(read(&compressed), (vec![1, 10], true));
    }
}
