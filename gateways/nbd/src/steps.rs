//! [`Step`]: a request for any range of bytes, as operations on whole blocks.
//!
//! Many clients ignore the advertised block size, and an image may have any length, so every
//! alignment is served. A read is widened to whole blocks. The partial blocks at the ends of a write
//! go to the device's atomic `write_partial`: a read-modify-write here could undo another gateway's
//! write. All ranges are non-empty and within the export.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};

use crate::wire::index;

/// The most data in one device call. A larger request is split, so that it cannot fill the storage
/// nodes' queues by itself and a retry repeats little. A multiple of every block size.
const STEP_BYTES_MAX: u64 = 4 << 20;

/// One call of the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Reads `blocks`, of which the client gets the bytes `keep`.
    Read {
        blocks: Range<u64>,
        keep: Range<usize>,
    },
    Write {
        first_byte: u64,
        data: Bytes,
    },
    WritePartial {
        first_byte: u64,
        data: Bytes,
    },
    WriteZeroes {
        blocks: Range<u64>,
        unmap: bool,
    },
    Allocation {
        blocks: Range<u64>,
    },
    Flush,
}

pub(crate) fn read(range: &Range<u64>, block_bytes: u64) -> Vec<Step> {
    let step = |blocks: Range<u64>| {
        let from = index(range.start.max(blocks.start) - blocks.start);
        let to = index(range.end.min(blocks.end) - blocks.start);
        let keep = match active(Mutant::NbdReadNotTrimmed) {
            true => 0..to - from,
            false => from..to,
        };
        Step::Read { blocks, keep }
    };
    limited(widened(range, block_bytes)).map(step).collect()
}

pub(crate) fn write(range: &Range<u64>, payload: &Bytes, block_bytes: u64) -> Vec<Step> {
    let data = |part: &Range<u64>| {
        payload.slice(index(part.start - range.start)..index(part.end - range.start))
    };
    let (whole, edges) = split(range, block_bytes);
    let whole = limited(whole).map(|part| Step::Write {
        first_byte: part.start,
        data: data(&part),
    });
    let edges = edges.map(|edge| Step::WritePartial {
        first_byte: edge.start,
        data: data(&edge),
    });
    whole.chain(edges).collect()
}

pub(crate) fn write_zeroes(range: &Range<u64>, unmap: bool, block_bytes: u64) -> Vec<Step> {
    let (blocks, edges) = split(range, block_bytes);
    let whole = (!blocks.is_empty()).then_some(Step::WriteZeroes { blocks, unmap });
    let edges = edges.map(|edge| Step::WritePartial {
        first_byte: edge.start,
        data: vec![0; index(edge.end - edge.start)].into(),
    });
    whole.into_iter().chain(edges).collect()
}

/// A trim is a hint, and may skip partial blocks (`NBD_CMD_TRIM`).
pub(crate) fn trim(range: &Range<u64>, block_bytes: u64) -> Vec<Step> {
    write_zeroes(&split(range, block_bytes).0, true, block_bytes)
}

pub(crate) fn allocation(range: &Range<u64>, block_bytes: u64) -> Vec<Step> {
    let blocks = widened(range, block_bytes);
    vec![Step::Allocation { blocks }]
}

/// The blocks that `range` touches.
pub(crate) fn widened(range: &Range<u64>, block_bytes: u64) -> Range<u64> {
    range.start - range.start % block_bytes..range.end.next_multiple_of(block_bytes)
}

/// The whole blocks of `range`, possibly none, and the partial blocks before and after them.
fn split(range: &Range<u64>, block_bytes: u64) -> (Range<u64>, impl Iterator<Item = Range<u64>>) {
    let start = range.start.next_multiple_of(block_bytes).min(range.end);
    let end = (range.end - range.end % block_bytes).max(start);
    let edges = [range.start..start, end..range.end];
    (
        start..end,
        edges.into_iter().filter(|edge| !edge.is_empty()),
    )
}

fn limited(blocks: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = blocks.end;
    let starts = blocks.step_by(index(STEP_BYTES_MAX));
    starts.map(move |start| start..end.min(start + STEP_BYTES_MAX))
}
