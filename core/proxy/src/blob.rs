//! A blob as it is sent to stores, and the extents that its header describes.

use bytes::Bytes;
use hedgerow_protocol::{BlobHeader, CommitExtent, CommitTarget, MovedRange, UnitRecord};

/// Units, and their stored bytes in order.
pub(crate) type Encoded = (Vec<UnitRecord>, Bytes);

/// A blob with its name.
pub(crate) struct Frame {
    pub(crate) header: BlobHeader,
    pub(crate) payload: Bytes,
}

/// The extents that the COMMIT of a client's blob has. `None` for a relocation, whose ranges keep
/// the versions of earlier writes, for the blob of a mixed write, whose ranges have sequence 0, and for
/// a header that names a unit it lacks.
pub(crate) fn extents_of_header(header: &BlobHeader) -> Option<Vec<CommitExtent>> {
    let extent = |first_block, blocks, unit: u16, unit_offset_blocks| {
        let digest = header.units.get(usize::from(unit))?.digest;
        Some(CommitExtent {
            first_block,
            blocks,
            target: CommitTarget::Data {
                unit,
                unit_offset_blocks,
                digest,
            },
        })
    };
    if header.moved.is_empty() {
        let mut at = header.first_block;
        let of_unit = |(unit, record): (u16, &UnitRecord)| {
            let (first_block, blocks) = (at, record.logical_bytes / 512);
            at = at.checked_add(blocks)?;
            extent(first_block, blocks, unit, 0)
        };
        return (0..=u16::MAX).zip(&header.units).map(of_unit).collect();
    }
    let of_range = |one: &MovedRange| {
        let is_own = one.version == header.version;
        extent(
            one.first_block,
            one.blocks,
            one.unit,
            one.unit_offset_blocks,
        )
        .filter(|_| is_own)
    };
    header.moved.iter().map(of_range).collect()
}
