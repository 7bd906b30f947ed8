//! Bytes of a verified file's table and log. Layout: `docs/format/verified.md`.
//!
//! Invariants: a table or a log frame is taken whole or not at all; a log frame is bound to the
//! generation of the table that it continues.
//! Does not: read or write files.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::PAGE_BYTES;
use crate::codec::{Reader, narrow};

pub(crate) const VERSION: u16 = 1;
pub(crate) const TABLE_MAGIC: u64 = u64::from_le_bytes(*b"HGPTABLE");
pub(crate) const FRAME_MAGIC: u32 = u32::from_le_bytes(*b"HGPL");
pub(crate) const FLAG_COMMIT: u16 = 1;
/// The `cut` of a frame that cuts nothing off.
pub(crate) const UNCUT: u64 = u64::MAX;
/// Frames begin at multiples of this.
pub(crate) const FRAME_ALIGNMENT: usize = 512;
/// Bytes of a table before its entries, and of one entry.
const TABLE_HEADER_BYTES: usize = 48;
const ENTRY_BYTES: usize = 16;
/// Bytes of a frame before its entries, and of one entry.
const FRAME_HEADER_BYTES: usize = 64;
const FRAME_ENTRY_BYTES: usize = 24;
/// Pages of one frame: bounds what a scan must hold.
pub(crate) const FRAME_PAGES_MAX: usize = 1024;

/// The checksum of a page's bytes at its place.
pub(crate) fn page_checksum(page: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, page)
}

/// A table as stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Table {
    pub(super) generation: u64,
    /// The pages file's length in bytes.
    pub(super) length: u64,
    /// By page. `None` for one that was never written.
    pub(super) checksums: Vec<Option<u64>>,
}

pub(super) fn decode_table(bytes: &[u8]) -> Option<Table> {
    let mut reader = Reader(bytes);
    if reader.u64()? != TABLE_MAGIC || reader.u16()? != VERSION {
        return None;
    }
    reader.u16()?;
    if narrow(u64::from(reader.u32()?)) != PAGE_BYTES {
        return None;
    }
    let generation = reader.u64()?;
    let length = reader.u64()?;
    let count = usize::try_from(reader.u64()?).ok()?;
    reader.u64()?;
    let body = reader.take(count.checked_mul(ENTRY_BYTES)?)?;
    if reader.u64()? != xxh3_64(&bytes[..TABLE_HEADER_BYTES + body.len()]) {
        return None;
    }
    let mut body = Reader(body);
    let mut checksums = Vec::with_capacity(count);
    for _ in 0..count {
        let (checksum, writes) = (body.u64()?, body.u64()?);
        checksums.push((writes > 0).then_some(checksum));
    }
    Some(Table {
        generation,
        length,
        checksums,
    })
}

/// A log frame without its pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) generation: u64,
    pub(super) sequence: u64,
    /// Every frame up to this sequence number was synced when this one was made.
    pub(super) synced: u64,
    /// The file's length after this frame.
    pub(super) length: u64,
    /// Pages at or after this byte were cut off before this frame's pages were written.
    pub(super) cut: u64,
    /// Everything up to and with this frame takes effect together.
    pub(super) commit: bool,
    /// Page numbers with their checksums; the pages follow in this order.
    pub(super) pages: Vec<(u64, u64)>,
}

/// Bytes of a frame's header and entries, padded.
pub(super) fn frame_header_bytes(pages: usize) -> usize {
    (FRAME_HEADER_BYTES + pages * FRAME_ENTRY_BYTES).next_multiple_of(FRAME_ALIGNMENT)
}

pub(crate) fn frame_checksum(header: &[u8], entries: &[u8]) -> u64 {
    xxh3_64_with_seed(entries, xxh3_64(header))
}

/// Decodes a frame's header and entries at the start of `bytes`.
pub(super) fn decode_frame(bytes: &[u8]) -> Option<Frame> {
    let mut reader = Reader(bytes);
    if reader.u32()? != FRAME_MAGIC || reader.u16()? != VERSION {
        return None;
    }
    let commit = reader.u16()? & FLAG_COMMIT != 0;
    let generation = reader.u64()?;
    let sequence = reader.u64()?;
    let synced = reader.u64()?;
    let length = reader.u64()?;
    let cut = reader.u64()?;
    let count = narrow(u64::from(reader.u32()?));
    reader.u32()?;
    let checksum = reader.u64()?;
    if count > FRAME_PAGES_MAX {
        return None;
    }
    let entries = reader.take(count * FRAME_ENTRY_BYTES)?;
    if checksum != frame_checksum(&bytes[..FRAME_HEADER_BYTES - 8], entries) {
        return None;
    }
    let mut entries = Reader(entries);
    let mut pages = Vec::with_capacity(count);
    for _ in 0..count {
        pages.push((entries.u64()?, entries.u64()?));
        // The write counter.
        entries.u64()?;
    }
    Some(Frame {
        generation,
        sequence,
        synced,
        length,
        cut,
        commit,
        pages,
    })
}
