//! Bytes of a run: an immutable B-tree of extent entries, sorted by name. Layout: `docs/format/index.md`.
//!
//! Invariant: each page's checksum is in its parent, and the root's in the trailer, so a page that is
//! stale, misplaced or of another file is invalid.
//! Does not: read or write files.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, Location};
use crate::codec::{NAME_BYTES, Reader, Writer, narrow, wide, word};
use crate::extent::{Found, Meta, Place, Size, Summary, sum_count};
use crate::journal::Position;

const MAGIC: u32 = u32::from_le_bytes(*b"HGIX");
const VERSION: u16 = 1;
/// Bytes at a run's end that locate and check its tail.
pub(super) const TRAILER_BYTES: usize = 32;
const RECORD_FIXED_BYTES: usize = NAME_BYTES + 36;
pub(super) const POINTER_BYTES: usize = NAME_BYTES + 20;

/// The name of a run's file.
pub(super) fn run_path(directory: &str, run: u64) -> String {
    format!("{directory}/{run:016x}.index")
}

/// The number of the run in a file's name.
pub(super) fn run_number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".index")?, 16).ok()
}

/// What a merge needs of a record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) name: BlobName,
    pub(super) segment: u64,
    pub(super) ordinal: u32,
    /// Of the whole record.
    pub(super) bytes: usize,
}

/// Added to the length of the header of an entry whose payload is aligned.
const IS_ALIGNED: u32 = 1 << 31;
/// The same of a paged entry.
const IS_PAGED: u32 = 1 << 30;

pub(super) fn encode_record(writer: &mut Writer, Found { place, meta, .. }: &Found) {
    let is_aligned = place.is_aligned && !active(Mutant::AlignmentNotIndexed);
    let flags = (u32::from(is_aligned) * IS_ALIGNED) | (u32::from(meta.is_paged) * IS_PAGED);
    writer
        .name(&meta.name)
        .u64(place.segment)
        .u32(place.numbers())
        .u32(meta.payload_bytes)
        .u32(word(meta.header.len()) | flags)
        .u64(place.offset)
        .u64(meta.origin.0);
    for sum in &meta.sums {
        writer.u64(*sum);
    }
    writer.bytes(&meta.header);
}

/// The first record of `page`, if it is all there.
pub(super) fn decode_head(page: &[u8]) -> Option<Head> {
    let mut reader = Reader(page);
    let (name, segment, ordinal) = (reader.name()?, reader.u64()?, reader.u16()?.into());
    let (_first_grain, payload_bytes, header_bytes) = (reader.u16()?, reader.u32()?, reader.u32()?);
    let sums = sum_count(payload_bytes, header_bytes & IS_PAGED != 0);
    let header_bytes = header_bytes & !(IS_ALIGNED | IS_PAGED);
    let bytes = RECORD_FIXED_BYTES + narrow(u64::from(sums) * 8 + u64::from(header_bytes));
    (bytes <= page.len()).then_some(Head {
        name,
        segment,
        ordinal,
        bytes,
    })
}

pub(super) fn decode_record(record: &[u8]) -> Option<Entry> {
    let mut reader = Reader(record);
    let (name, segment, ordinal) = (reader.name()?, reader.u64()?, reader.u16()?.into());
    let (first_grain, payload_bytes, header_bytes) = (reader.u16()?, reader.u32()?, reader.u32()?);
    let [is_aligned, is_paged] = [IS_ALIGNED, IS_PAGED].map(|flag| header_bytes & flag != 0);
    let header_bytes = header_bytes & !(IS_ALIGNED | IS_PAGED);
    let (offset, origin) = (reader.u64()?, Position(reader.u64()?));
    let sums = (0..sum_count(payload_bytes, is_paged)).map(|_| reader.u64());
    let meta = Meta {
        name,
        origin,
        sums: sums.collect::<Option<_>>()?,
        header: Bytes::copy_from_slice(reader.take(narrow(u64::from(header_bytes)))?),
        payload_bytes,
        is_paged,
    };
    Some(Entry {
        location: Location::Extent(Place {
            first_grain,
            ..Place::of(segment, ordinal, offset, &meta).aligned_if(is_aligned, &meta)
        }),
        meta: Arc::new(meta),
    })
}

/// Where a page lies, and the last name below it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pointer {
    pub(super) last: BlobName,
    pub(super) offset: u64,
    pub(super) bytes: u32,
    pub(super) checksum: u64,
}

pub(super) fn decode_pointer(bytes: &[u8]) -> Option<Pointer> {
    let mut reader = Reader(bytes);
    Some(Pointer {
        last: reader.name()?,
        offset: reader.u64()?,
        bytes: reader.u32()?,
        checksum: reader.u64()?,
    })
}

/// The top of a tree.
#[derive(Debug, Clone)]
pub(super) struct Root {
    /// Pointers.
    pub(super) page: Bytes,
    /// Levels of pages below it, the leaves included.
    pub(super) height: u8,
    pub(super) records: u64,
}

/// Builds a run front to back from records in ascending order.
pub(super) struct Builder {
    page_bytes: usize,
    /// The unfinished page of each level, leaves first, with its last name.
    levels: Vec<(Writer, BlobName)>,
    output: Vec<u8>,
    /// Bytes of output that were taken.
    taken: u64,
    records: u64,
}

impl Builder {
    pub(super) fn new(page_bytes: usize) -> Self {
        assert!(page_bytes >= 2 * POINTER_BYTES, "a tree narrows upwards");
        Self {
            page_bytes,
            levels: vec![Default::default(), Default::default()],
            output: Vec::new(),
            taken: 0,
            records: 0,
        }
    }

    pub(super) fn push(&mut self, name: BlobName, record: &[u8]) {
        assert!(name >= self.levels[0].1, "records ascend");
        self.records += 1;
        self.add(0, name, record);
    }

    fn add(&mut self, level: usize, name: BlobName, item: &[u8]) {
        if level == self.levels.len() {
            self.levels.push(Default::default());
        }
        if self.levels[level].0.0.len() + item.len() > self.page_bytes {
            self.close(level);
        }
        let (page, last) = &mut self.levels[level];
        page.bytes(item);
        *last = name;
    }

    fn close(&mut self, level: usize) {
        let (Writer(page), last) = &mut self.levels[level];
        if page.is_empty() {
            return;
        }
        let mut pointer = Writer::with_capacity(POINTER_BYTES);
        pointer
            .name(last)
            .u64(self.taken + wide(self.output.len()))
            .u32(word(page.len()))
            .u64(xxh3_64(page));
        self.output.append(page);
        let last = *last;
        self.add(level + 1, last, &pointer.0);
    }

    pub(super) fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// The bytes that are ready, and their offset in the file.
    pub(super) fn take_output(&mut self) -> (u64, Bytes) {
        let (offset, output) = (self.taken, std::mem::take(&mut self.output));
        self.taken += wide(output.len());
        (offset, output.into())
    }

    /// Adds the last pages, the tail and the trailer to the output.
    pub(super) fn finish(&mut self, store: StoreId, segments: &[Summary]) -> Root {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.close(level);
            level += 1;
        }
        let root = Root {
            page: Bytes::copy_from_slice(&self.levels[level].0.0),
            height: u8::try_from(level).expect("each level halves the pages"),
            records: self.records,
        };
        self.output.extend(encode_tail(store, &root, segments));
        root
    }
}

fn encode_tail(store: StoreId, root: &Root, segments: &[Summary]) -> Vec<u8> {
    let mut writer = Writer::default();
    writer
        .u64(root.records)
        .u8(root.height)
        .u32(word(root.page.len()))
        .bytes(&root.page);
    for segment in segments {
        writer
            .u64(segment.number)
            .u64(segment.file_bytes)
            .u64(segment.footer_checksum)
            .u32(segment.entries);
        for size in [segment.data, segment.dead] {
            writer.u64(size.bytes).u64(size.payload_bytes);
        }
        writer
            .u32(word(segment.dead_bits.len()))
            .bytes(&segment.dead_bits);
    }
    let tail_bytes = wide(writer.0.len());
    writer
        .u32(MAGIC)
        .u16(VERSION)
        .u16(0)
        .u64(store.0)
        .u64(tail_bytes);
    let checksum = xxh3_64(&writer.0);
    writer.u64(checksum);
    writer.0
}

/// The length of the tail that precedes this trailer.
pub(super) fn decode_trailer(store: StoreId, trailer: &[u8]) -> Option<u64> {
    let mut reader = Reader(trailer);
    let found = (reader.u32()?, reader.u16()?, reader.u16()?, reader.u64()?);
    (found == (MAGIC, VERSION, 0, store.0)).then(|| reader.u64())?
}

/// Decodes a tail with its trailer.
pub(super) fn decode_tail(bytes: &[u8]) -> Option<(Root, Vec<Summary>)> {
    let (covered, checksum) = bytes.split_last_chunk::<8>()?;
    if u64::from_le_bytes(*checksum) != xxh3_64(covered) {
        return None;
    }
    let mut reader = Reader(bytes.get(..bytes.len().checked_sub(TRAILER_BYTES)?)?);
    let root = Root {
        records: reader.u64()?,
        height: reader.u8()?,
        page: Bytes::copy_from_slice(reader.sized()?),
    };
    let size = |reader: &mut Reader| {
        Some(Size {
            bytes: reader.u64()?,
            payload_bytes: reader.u64()?,
        })
    };
    let mut segments = Vec::new();
    while !reader.0.is_empty() {
        segments.push(Summary {
            number: reader.u64()?,
            file_bytes: reader.u64()?,
            footer_checksum: reader.u64()?,
            entries: reader.u32()?,
            data: size(&mut reader)?,
            dead: size(&mut reader)?,
            dead_bits: reader.sized()?.to_vec(),
        });
    }
    Some((root, segments))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::name;

    fn run() -> (Found, Summary, Bytes) {
        let meta = Meta {
            name: name(5),
            origin: Position(0x0600),
            header: Bytes::from_static(b"own"),
            sums: vec![7],
            payload_bytes: 9,
            is_paged: false,
        };
        let found = Found {
            place: Place::of(2, 1, 0x5000, &meta),
            meta,
            bad: false,
        };
        let size = |bytes, payload_bytes| Size {
            bytes,
            payload_bytes,
        };
        let summary = Summary {
            number: 2,
            file_bytes: 0x7000,
            footer_checksum: 0xabcd,
            entries: 2,
            data: size(256, 18),
            dead: size(128, 9),
            dead_bits: vec![1],
        };
        let mut record = Writer::default();
        encode_record(&mut record, &found);
        let mut builder = Builder::new(4096);
        builder.push(found.meta.name, &record.0);
        builder.finish(StoreId(8), std::slice::from_ref(&summary));
        (found, summary, builder.take_output().1)
    }

    #[test]
    fn a_run_has_fixed_bytes_and_decodes_to_what_was_written() {
        let (found, summary, bytes) = run();
        assert_eq!(
            (bytes.len(), xxh3_64(&bytes)),
            (249, 2_114_524_051_458_948_019)
        );
        let trailer = &bytes[bytes.len() - TRAILER_BYTES..];
        assert_eq!(decode_trailer(StoreId(9), trailer), None, "another store");
        assert_eq!(decode_trailer(StoreId(8), trailer), Some(134));
        let (root, segments) = decode_tail(&bytes[83..]).unwrap();
        assert_eq!((root.height, root.records, segments), (1, 1, vec![summary]));
        let pointer = decode_pointer(&root.page).unwrap();
        assert_eq!((pointer.offset, pointer.bytes), (0, 83));
        assert_eq!(pointer.checksum, xxh3_64(&bytes[..83]));
        let entry = decode_record(&bytes).unwrap();
        assert_eq!(*entry.meta, found.meta);
        assert_eq!(entry.location, Location::Extent(found.place));
    }

    #[test]
    fn a_tail_with_any_byte_changed_or_cut_is_refused() {
        let tail = run().2.slice(83..);
        for at in 0..tail.len() {
            let mut changed = tail.to_vec();
            changed[at] ^= 1;
            assert!(decode_tail(&changed).is_none(), "{at}");
            assert!(decode_tail(&tail[..at]).is_none(), "{at}");
        }
    }
}
