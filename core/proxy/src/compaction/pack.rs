//! Puts pieces of several blobs together as one new blob.
//!
//! Invariants: each range lies within one unit of the new blob; bytes that several rows refer to
//! (a revert makes a map entry share them with a history row) are stored once.

use std::ops::Range;

use bytes::BytesMut;
use hedgerow_env::BlobName;
use hedgerow_env::mutants::Mutant;
use hedgerow_protocol::{MapTarget, Move, MovedRange};

use crate::container::KnownExtent;
use crate::pieces::bytes_of;
use crate::read::{Units, unit_to_copy};
use crate::unit::{Format, compress_units};
use crate::write::Packed;

/// Blocks of an old unit that are copied in one piece.
struct CopiedRange {
    blob: BlobName,
    unit: u16,
    blocks: Range<u32>,
}

/// Adds `new` to a source in which it begins, or else as one of its own; returns its position.
fn add_source(sources: &mut Vec<CopiedRange>, new: CopiedRange) -> usize {
    let shared = sources.iter().position(|source| {
        (source.blob, source.unit) == (new.blob, new.unit)
            && source.blocks.contains(&new.blocks.start)
    });
    let Some(at) = shared else {
        sources.push(new);
        return sources.len() - 1;
    };
    sources[at].blocks.end = sources[at].blocks.end.max(new.blocks.end);
    at
}

/// The plain units of the new blob, and for each source its unit and offset in blocks.
fn copy(
    sources: &[CopiedRange],
    units: &Units,
    format: Format,
) -> (Vec<BytesMut>, Vec<(u16, u16)>) {
    let blocks = sources
        .iter()
        .map(|it| it.blocks.end - it.blocks.start)
        .sum();
    let unit_bytes = format.unit_bytes(bytes_of(blocks));
    let (mut plain, mut places) = (Vec::<BytesMut>::new(), Vec::new());
    for CopiedRange { blob, unit, blocks } in sources {
        let copied = unit_to_copy(units, *blob, *unit, Mutant::MoveCopiesFirstUnit);
        let bytes = &units[&(*blob, copied)][bytes_of(blocks.start)..bytes_of(blocks.end)];
        if plain
            .last()
            .is_none_or(|unit| unit.len() + bytes.len() > unit_bytes)
        {
            plain.push(BytesMut::new());
        }
        let last = plain.len() - 1;
        let offset = plain[last].len() / bytes_of(1);
        places.push((
            u16::try_from(last).expect("a blob has few units"),
            u16::try_from(offset).expect("a unit is at most 64 KiB"),
        ));
        plain[last].extend_from_slice(bytes);
    }
    (plain, places)
}

/// A blob of these units, without ranges yet. A row's parity is as long as its longest unit, so the units of a
/// coded blob are sorted by length, and `places` follow them.
fn encode(plain: Vec<BytesMut>, places: &mut [(u16, u16)], mut format: Format) -> Packed {
    let scheme = format.scheme.take();
    let plain = plain.into_iter().map(BytesMut::freeze);
    let mut units = Vec::from_iter(
        plain
            .map(|it| (compress_units(&it, format, true), it))
            .enumerate(),
    );
    if scheme.is_some() {
        units.sort_by_key(|(_, ((_, stored), _))| std::cmp::Reverse(stored.len()));
    }
    let (mut records, mut payload, mut plain) = (Vec::new(), BytesMut::new(), Vec::new());
    let mut numbers = vec![0; units.len()];
    for (number, (former, ((record, stored), bytes))) in (0..).zip(units) {
        numbers[former] = number;
        records.extend(record);
        payload.extend_from_slice(&stored);
        plain.push(bytes);
    }
    for (unit, _) in places {
        *unit = numbers[usize::from(*unit)];
    }
    Packed {
        units: records,
        payload: payload.freeze(),
        moved: Vec::new(),
        plain,
        scheme,
    }
}

/// Packs the data of `extents`, which ascend by first block. Also returns a move for each.
pub(crate) fn pack(extents: &[KnownExtent], units: &Units, format: Format) -> (Packed, Vec<Move>) {
    let (mut sources, mut wanted) = (Vec::new(), Vec::new());
    for extent in extents {
        let (
            MapTarget::Data {
                blob,
                unit,
                unit_offset_blocks,
                digest,
            },
            Some(version),
        ) = (extent.target, extent.version)
        else {
            continue;
        };
        let start = u32::from(unit_offset_blocks);
        let blocks = start..start + extent.blocks;
        let at = add_source(&mut sources, CopiedRange { blob, unit, blocks });
        wanted.push((extent, at, unit_offset_blocks, digest, version));
    }
    let (plain, mut places) = copy(&sources, units, format);
    let mut packed = encode(plain, &mut places, format);
    let mut moves = Vec::new();
    for (extent, at, from_offset_blocks, from_digest, version) in wanted {
        let (source, (unit, offset)) = (&sources[at], places[at]);
        let start = u16::try_from(source.blocks.start).expect("it was an offset");
        let unit_offset_blocks = offset + (from_offset_blocks - start);
        packed.moved.push(MovedRange {
            first_block: extent.first_block,
            blocks: extent.blocks,
            unit,
            unit_offset_blocks,
            version,
        });
        moves.push(Move {
            first_block: extent.first_block,
            blocks: extent.blocks,
            from: source.blob,
            from_unit: source.unit,
            from_offset_blocks,
            from_digest,
            unit,
            unit_offset_blocks,
            digest: packed.units[usize::from(unit)].digest,
        });
    }
    (packed, moves)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerId, Sequence, WriterId};
    use hedgerow_protocol::{Digest, Version};

    use super::*;
    use bytes::Bytes;

    #[test]
    fn bytes_that_rows_share_are_stored_once() {
        let (writer, sequence) = (WriterId(1), Sequence(1));
        let blob = BlobName {
            container: ContainerId::default(),
            writer,
            sequence,
        };
        // Each block of the old unit is filled with its number.
        let old: Vec<u8> = (0..32).flat_map(|block| [block; 512]).collect();
        let units = Units::from([((blob, 0), Bytes::from(old))]);
        let row = |(first, blocks): (u16, u32)| KnownExtent {
            first_block: first.into(),
            blocks,
            target: MapTarget::Data {
                blob,
                unit: 0,
                unit_offset_blocks: first,
                digest: Digest(1),
            },
            version: Some(Version { writer, sequence }),
            missing: None,
        };
        let rows = [(2, 4), (2, 2), (4, 6), (20, 1)].map(row);
        let (packed, moves) = pack(&rows, &units, Format::default());
        let stored: Vec<u8> = packed.payload.iter().step_by(512).copied().collect();
        assert_eq!(stored, [2, 3, 4, 5, 6, 7, 8, 9, 20]);
        let offsets: Vec<u16> = moves.iter().map(|one| one.unit_offset_blocks).collect();
        assert_eq!(offsets, [0, 0, 2, 8]);
    }
}
