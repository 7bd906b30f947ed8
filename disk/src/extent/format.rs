//! Bytes of extent segments. Layout: `docs/format/extent.md`.
//!
//! Invariants: every structure names its store, its segment and its own place, so that misdirected
//! or stale bytes are invalid; an entry carries all that is needed to rebuild the index.
//! Does not: read or write files.

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, StoreId};
use hedgerow_protocol::{GRAIN_BYTES, checksum};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::trims::Trims;
use crate::codec::{NAME_BYTES, Reader, Writer, align_up, narrow, wide, word};
use crate::journal::Position;

const VERSION: u16 = 1;
const SEGMENT_MAGIC: u32 = u32::from_le_bytes(*b"HGXS");
const ENTRY_MAGIC: u32 = u32::from_le_bytes(*b"HGXE");
const DEAD_MAGIC: u32 = u32::from_le_bytes(*b"HGXD");
const FOOTER_MAGIC: u32 = u32::from_le_bytes(*b"HGXF");

/// Where the two copies of the dead map lie, and how long each is.
pub(crate) const DEAD_SLOT_AT: [u64; 2] = [4096, 12_288];
pub(crate) const DEAD_SLOT_BYTES: usize = 8192;
const DEAD_FIXED_BYTES: usize = 40;
/// Where entries begin.
pub(crate) const DATA_AT: u64 = 20_480;
/// Entries of one segment: as many as the dead map has bits, rounded down.
pub(crate) const ENTRIES_MAX: usize = 65_000;
/// Flushed batches begin at multiples of this, so that no sync rewrites a durable sector.
pub(crate) const BATCH_ALIGNMENT: u64 = 4096;
/// Entries within a batch begin at multiples of this.
pub(crate) const ENTRY_ALIGNMENT: u64 = 64;
/// Payloads are checksummed in chunks of this size: a partial read verifies what it returns.
pub(crate) const CHUNK_BYTES: usize = 16 * 1024;
/// What a page file consists of.
pub(crate) const PAGE_BYTES: usize = GRAIN_BYTES as usize;
/// The bits of a paged entry's sum that are its page's number instead.
const PAGE_NUMBER: u64 = u16::MAX as u64;
/// Bytes of an entry before its chunk sums.
pub(crate) const ENTRY_FIXED_BYTES: usize = 60 + NAME_BYTES;
const ENTRY_CHECKSUM_AT: usize = 8;
/// Bytes of the trailer at a finished segment's end.
pub(crate) const TRAILER_BYTES: usize = 48;

/// The first block of a segment file.
pub(crate) fn encode_segment_header(store: StoreId, segment: u64) -> Bytes {
    let mut writer = Writer::with_capacity(4096);
    writer
        .u32(SEGMENT_MAGIC)
        .u16(VERSION)
        .u16(0)
        .u64(store.0)
        .u64(segment);
    let checksum = xxh3_64(&writer.0);
    writer.u64(checksum).pad(4096);
    writer.0.into()
}

/// XXH3-64 of each chunk of a payload.
pub(crate) fn chunk_sums(payload: &[u8]) -> Vec<u64> {
    payload.chunks(CHUNK_BYTES).map(checksum).collect()
}

/// The other kind of chunk sums, from the checksums of a payload's grains of 4 KiB.
pub(crate) fn chunk_sums_of_grains(grain_sums: &[u64]) -> Vec<u64> {
    let chunks = grain_sums.chunks(CHUNK_BYTES / GRAIN_BYTES as usize);
    chunks.map(|sums| combined(sums.iter().copied())).collect()
}

fn combined(grain_sums: impl Iterator<Item = u64>) -> u64 {
    checksum(&Vec::from_iter(grain_sums.flat_map(u64::to_le_bytes)))
}

/// Whether every chunk of `bytes`, which begin at a chunk's start, has its checksum. The sums of one
/// blob are all of one kind.
pub(crate) fn chunks_match(bytes: &[u8], sums: &[u64]) -> bool {
    let all_match = |sum_of: fn(&[u8]) -> u64| {
        let mut pairs = bytes.chunks(CHUNK_BYTES).zip(sums);
        pairs.all(|(chunk, sum)| sum_of(chunk) == *sum)
    };
    let of_grains = |chunk: &[u8]| combined(chunk.chunks(GRAIN_BYTES as usize).map(checksum));
    let sound = bytes.len().div_ceil(CHUNK_BYTES) <= sums.len()
        && (all_match(checksum) || all_match(of_grains));
    sound || active(Mutant::DigestUnchecked)
}

/// Everything about a blob except its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) name: BlobName,
    /// Where the journal record lay that first held these bytes here: orders copies of one name.
    pub(crate) origin: Position,
    /// The owner's header.
    pub(crate) header: Bytes,
    /// One for each chunk; of a paged entry, for each page.
    pub(crate) sums: Vec<u64>,
    pub(crate) payload_bytes: u32,
    /// The payload is in the segment's page file.
    pub(crate) is_paged: bool,
}

/// How many sums an entry has.
pub(crate) fn sum_count(payload_bytes: u32, is_paged: bool) -> u32 {
    payload_bytes.div_ceil(word(if is_paged { PAGE_BYTES } else { CHUNK_BYTES }))
}

impl Meta {
    /// The same blob in `pages`, which have these checksums.
    pub(crate) fn in_pages(&self, sums: &[u64], pages: impl Iterator<Item = u16>) -> Self {
        let sums = sums.iter().zip(pages);
        Self {
            header: self.header.clone(),
            sums: sums
                .map(|(sum, page)| sum & !PAGE_NUMBER | u64::from(page))
                .collect(),
            is_paged: true,
            ..*self
        }
    }

    /// The numbers of a paged entry's pages, in the payload's order.
    pub(crate) fn pages(&self) -> impl Iterator<Item = u16> {
        (self.sums.iter()).map(|sum| u16::try_from(sum & PAGE_NUMBER).expect("it has 16 bits"))
    }

    /// Whether `bytes` of a paged entry, from its page `first` on, have their checksums.
    pub(crate) fn pages_match(&self, first: usize, bytes: &[u8]) -> bool {
        let mut pairs = bytes.chunks(PAGE_BYTES).zip(&self.sums[first..]);
        pairs.all(|(page, sum)| (checksum(page) ^ sum) & !PAGE_NUMBER == 0)
            || active(Mutant::DigestUnchecked)
    }

    /// Bytes of the encoded form.
    pub(crate) fn encoded_bytes(&self) -> usize {
        ENTRY_FIXED_BYTES + self.sums.len() * 8 + self.header.len()
    }

    /// Bytes of the entry with its payload, without any padding.
    pub(crate) fn entry_bytes(&self) -> u64 {
        wide(self.encoded_bytes()) + u64::from(self.payload_bytes)
    }
}

/// An entry found at open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) place: Place,
    pub(crate) meta: Meta,
    /// Its payload failed verification when the segment was scanned.
    pub(crate) bad: bool,
}

/// Where an entry lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) segment: u64,
    pub(crate) ordinal: u32,
    /// The entry's first byte in the segment file.
    pub(crate) offset: u64,
    /// Of the whole entry, with its alignment and its pages.
    pub(crate) bytes: u32,
    pub(crate) payload_bytes: u32,
    /// The number of its first grain within the segment; 0 if it can only die whole.
    pub(crate) first_grain: u16,
    /// Zeros follow its header, up to a multiple of [`BATCH_ALIGNMENT`] within the entry.
    pub(crate) is_aligned: bool,
    /// See [`Meta::is_paged`].
    pub(crate) is_paged: bool,
}

impl Place {
    /// What it takes of the segment's file.
    pub(crate) fn span_bytes(self) -> u64 {
        u64::from(self.bytes) - u64::from(self.is_paged) * u64::from(self.payload_bytes)
    }

    /// Its ordinal and its first grain, as they are stored.
    pub(crate) fn numbers(self) -> u32 {
        self.ordinal | u32::from(self.first_grain) << u16::BITS
    }

    pub(crate) fn of(segment: u64, ordinal: u32, offset: u64, meta: &Meta) -> Self {
        let bytes = align_up(meta.entry_bytes(), ENTRY_ALIGNMENT);
        Self {
            segment,
            ordinal,
            offset,
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            payload_bytes: meta.payload_bytes,
            first_grain: 0,
            is_aligned: false,
            is_paged: meta.is_paged,
        }
    }

    /// The place of the same entry, if that is aligned.
    pub(crate) fn aligned_if(self, is_aligned: bool, meta: &Meta) -> Self {
        let mut place = Self { is_aligned, ..self };
        let bytes = place.head_bytes(meta) + u64::from(meta.payload_bytes);
        let bytes = align_up(bytes, ENTRY_ALIGNMENT);
        place.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        place
    }

    /// Bytes of the entry before its payload.
    pub(crate) fn head_bytes(self, meta: &Meta) -> u64 {
        let alignment = if self.is_aligned { BATCH_ALIGNMENT } else { 1 };
        align_up(wide(meta.encoded_bytes()), alignment)
    }

    /// Where its payload begins in the segment file.
    pub(crate) fn payload_at(self, meta: &Meta) -> u64 {
        self.offset + self.head_bytes(meta)
    }

    /// Bytes of the entry in the segment's file, without the zeros at its end.
    pub(crate) fn entry_bytes(self, meta: &Meta) -> u64 {
        self.head_bytes(meta) + u64::from(!self.is_paged) * u64::from(meta.payload_bytes)
    }
}

/// Flag of a footer's entry whose payload was bad when the footer was written.
const FLAG_BAD: u16 = 1;
/// See [`Place::is_aligned`].
const FLAG_ALIGNED: u16 = 2;
/// See [`Meta::is_paged`].
const FLAG_PAGED: u16 = 4;

/// The bytes of an entry before its payload.
pub(crate) fn encode_meta(store: StoreId, place: Place, meta: &Meta) -> Vec<u8> {
    encode_flagged(store, place, meta, false)
}

/// As [`encode_meta`], for a footer: `bad` is remembered, lest the payload be believed later.
pub(crate) fn encode_flagged(store: StoreId, place: Place, meta: &Meta, bad: bool) -> Vec<u8> {
    let flags = (u16::from(bad) * FLAG_BAD)
        | (u16::from(place.is_aligned) * FLAG_ALIGNED)
        | (u16::from(meta.is_paged) * FLAG_PAGED);
    let mut writer = Writer::with_capacity(meta.encoded_bytes());
    writer
        .u32(ENTRY_MAGIC)
        .u16(VERSION)
        .u16(flags)
        .u32(0)
        .u32(place.numbers())
        .u64(store.0)
        .u64(place.segment)
        .u64(place.offset)
        .u64(meta.origin.0)
        .name(&meta.name)
        .u32(word(meta.header.len()))
        .u32(meta.payload_bytes)
        .u32(word(meta.sums.len()));
    for sum in &meta.sums {
        writer.u64(*sum);
    }
    writer.bytes(&meta.header);
    let checksum = crc32fast::hash(&writer.0);
    writer.0[ENTRY_CHECKSUM_AT..ENTRY_CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());
    writer.0
}

/// Decodes what [`encode_flagged`] wrote.
pub(crate) fn decode_meta(store: StoreId, segment: u64, bytes: &[u8]) -> Option<Found> {
    let mut reader = Reader(bytes);
    if reader.u32()? != ENTRY_MAGIC || reader.u16()? != VERSION {
        return None;
    }
    let flags = reader.u16()?;
    let checksum = reader.u32()?;
    let (ordinal, first_grain) = (reader.u16()?.into(), reader.u16()?);
    if reader.u64()? != store.0 || reader.u64()? != segment {
        return None;
    }
    let offset = reader.u64()?;
    let origin = Position(reader.u64()?);
    let name = reader.name()?;
    let (header_bytes, payload_bytes, count) = (reader.u32()?, reader.u32()?, reader.u32()?);
    let is_paged = flags & FLAG_PAGED != 0;
    if count != sum_count(payload_bytes, is_paged) {
        return None;
    }
    let mut sums_reader = Reader(reader.take(narrow(u64::from(count)).checked_mul(8)?)?);
    let header = reader.take(narrow(u64::from(header_bytes)))?;
    let length = bytes.len() - reader.0.len();
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..ENTRY_CHECKSUM_AT]);
    hasher.update(&[0; 4]);
    hasher.update(&bytes[ENTRY_CHECKSUM_AT + 4..length]);
    if hasher.finalize() != checksum {
        return None;
    }
    let mut sums = Vec::with_capacity(sums_reader.0.len() / 8);
    while let Some(sum) = sums_reader.u64() {
        sums.push(sum);
    }
    let meta = Meta {
        name,
        origin,
        header: Bytes::copy_from_slice(header),
        sums,
        payload_bytes,
        is_paged,
    };
    let place = Place {
        first_grain,
        ..Place::of(segment, ordinal, offset, &meta).aligned_if(flags & FLAG_ALIGNED != 0, &meta)
    };
    let bad = flags & FLAG_BAD != 0;
    Some(Found { place, meta, bad })
}

/// What is dead in a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeadMap {
    pub(crate) sequence: u64,
    /// The dead entries, by ordinal.
    pub(crate) bits: Vec<u8>,
    pub(crate) trims: Trims,
}

/// One copy of the dead map. It leaves out the trims that do not fit.
pub(crate) fn encode_dead(store: StoreId, segment: u64, map: &DeadMap) -> Bytes {
    let (sequence, bits) = (map.sequence, &map.bits[..]);
    assert!(
        bits.len() <= ENTRIES_MAX.div_ceil(8),
        "segments hold at most 65,000 entries"
    );
    let room = DEAD_SLOT_BYTES - DEAD_FIXED_BYTES - bits.len() - 4 - 8;
    let grains = &map.trims.bits[..map.trims.bits.len().min(room)];
    let mut writer = Writer::with_capacity(DEAD_SLOT_BYTES);
    writer
        .u32(DEAD_MAGIC)
        .u16(VERSION)
        .u16(0)
        .u64(sequence)
        .u64(store.0)
        .u64(segment)
        .u32(word(bits.len()))
        .u32(word(grains.len()))
        .bytes(bits)
        .u32(map.trims.bytes)
        .bytes(grains);
    writer.0.resize(DEAD_SLOT_BYTES - 8, 0);
    let checksum = xxh3_64(&writer.0);
    writer.u64(checksum);
    writer.0.into()
}

/// Decodes one copy.
pub(crate) fn decode_dead(store: StoreId, segment: u64, bytes: &[u8]) -> Option<DeadMap> {
    let body = bytes.get(..DEAD_SLOT_BYTES - 8)?;
    let mut reader = Reader(bytes);
    if reader.u32()? != DEAD_MAGIC || reader.u16()? != VERSION {
        return None;
    }
    reader.u16()?;
    let sequence = reader.u64()?;
    if reader.u64()? != store.0 || reader.u64()? != segment {
        return None;
    }
    let lengths = [reader.u32()?, reader.u32()?].map(|length| narrow(length.into()));
    let mut end = Reader(bytes.get(DEAD_SLOT_BYTES - 8..)?);
    if end.u64()? != xxh3_64(body) {
        return None;
    }
    let mut reader = Reader(body.get(DEAD_FIXED_BYTES..)?);
    Some(DeadMap {
        sequence,
        bits: reader.take(lengths[0])?.to_vec(),
        trims: Trims {
            bytes: reader.u32()?,
            bits: reader.take(lengths[1])?.to_vec(),
        },
    })
}

/// The index at a finished segment's end: the entries' encoded forms, then a trailer in the file's
/// last bytes.
pub(crate) fn encode_footer(store: StoreId, segment: u64, at: u64, entries: &[u8]) -> Bytes {
    let mut writer = Writer::with_capacity(entries.len() + 8192);
    writer.bytes(entries);
    let used = (entries.len() + TRAILER_BYTES).next_multiple_of(narrow(BATCH_ALIGNMENT));
    writer.0.resize(used - TRAILER_BYTES, 0);
    let start = writer.0.len();
    writer
        .u32(FOOTER_MAGIC)
        .u16(VERSION)
        .u16(0)
        .u64(store.0)
        .u64(segment)
        .u64(at)
        .u64(wide(entries.len()));
    let checksum = checksum_of(entries, &writer.0[start..]);
    writer.u64(checksum);
    writer.0.into()
}

/// Where a footer lies, from a segment file's last [`TRAILER_BYTES`] bytes: offset and length.
pub(crate) fn decode_trailer(store: StoreId, segment: u64, bytes: &[u8]) -> Option<(u64, u64)> {
    let mut reader = Reader(bytes);
    if reader.u32()? != FOOTER_MAGIC || reader.u16()? != VERSION {
        return None;
    }
    reader.u16()?;
    if reader.u64()? != store.0 || reader.u64()? != segment {
        return None;
    }
    Some((reader.u64()?, reader.u64()?))
}

fn checksum_of(entries: &[u8], trailer: &[u8]) -> u64 {
    let mut hasher = Xxh3Default::new();
    hasher.update(entries);
    hasher.update(trailer);
    hasher.digest()
}

/// The footer's checksum as `trailer` has it, if that is a trailer of this segment.
pub(crate) fn footer_checksum(store: StoreId, segment: u64, trailer: &[u8]) -> Option<u64> {
    decode_trailer(store, segment, trailer)?;
    let checksum = trailer.get(TRAILER_BYTES - 8..)?;
    Some(u64::from_le_bytes(checksum.try_into().ok()?))
}

/// The checksum of a footer whose entries fit their trailer.
pub(crate) fn verify_footer(entries: &[u8], trailer: &[u8]) -> Option<u64> {
    let (covered, checksum) = trailer.split_at_checked(TRAILER_BYTES - 8)?;
    let checksum = Reader(checksum).u64()?;
    (checksum == checksum_of(entries, covered)).then_some(checksum)
}

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
