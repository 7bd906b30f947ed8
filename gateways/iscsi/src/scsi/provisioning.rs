//! GET LBA STATUS (SBC-3 5.6): which blocks of a thin disk are mapped.

use bytes::{BufMut as _, Bytes};
use hedgerow_ports::AllocationExtent;

use super::execution::Range;
use super::sense::Sense;
use crate::port::Geometry;

/// Most descriptors in one answer; the initiator continues from where it ends.
const DESCRIPTORS_MAX: usize = 1024;
/// Most blocks that one answer covers: a descriptor counts them in 32 bits. A power of two, so that
/// the initiator continues at an aligned block.
const BLOCKS_MAX: u64 = 1 << 31;
const HEADER_BYTES: usize = 8;
const DESCRIPTOR_BYTES: usize = 16;

/// PROVISIONING STATUS.
const MAPPED: u8 = 0;
const DEALLOCATED: u8 = 1;

/// The bytes that a command which starts at block `first` asks about.
pub(super) fn range(first: u64, geometry: Geometry) -> Result<Range, Sense> {
    if first >= geometry.block_count {
        return Err(Sense::OUT_OF_RANGE);
    }
    let block = u64::from(geometry.block_size_bytes);
    Ok(Range {
        first: first * block,
        length: (geometry.block_count - first).min(BLOCKS_MAX) * block,
    })
}

/// The parameter data for `extents`, which start at `first_byte` and lie within a [`range`].
pub(super) fn parameter_data(
    first_byte: u64,
    extents: &[AllocationExtent],
    geometry: Geometry,
) -> Bytes {
    let block = u64::from(geometry.block_size_bytes);
    let extents = &extents[..extents.len().min(DESCRIPTORS_MAX)];
    let total = HEADER_BYTES + extents.len() * DESCRIPTOR_BYTES;
    let mut data = Vec::with_capacity(total);
    data.put_u32(u32::try_from(total - 4).expect("descriptors are limited"));
    data.put_u32(0);
    let mut first = first_byte / block;
    for extent in extents {
        let count = extent.length_bytes / block;
        let status = if extent.allocated {
            MAPPED
        } else {
            DEALLOCATED
        };
        data.put_u64(first);
        data.put_u32(u32::try_from(count).expect("the port stays within the range"));
        data.put_slice(&[status, 0, 0, 0]);
        first += count;
    }
    data.into()
}
