//! [`LogRecord`]: a blob of a write log, decoded as docs/format/write-log.md describes it and without the product's code.

use bytes::{Buf as _, Bytes};
use hedgerow_env::{ContainerIndex, Sequence};
use hedgerow_protocol::BlobHeader;

use crate::plan::locations::SECTOR_BYTES;

const SECTOR: usize = SECTOR_BYTES as usize;
/// Of a write in the index of a record.
const ADDRESS_BYTES: usize = 20;

/// The contents of one log blob.
#[derive(Default)]
pub(crate) struct LogRecord {
    /// The container, the first sector and the data of each write.
    pub(crate) writes: Vec<(ContainerIndex, u32, Bytes)>,
    /// Each container is drained up to this log blob.
    pub(crate) positions: Vec<(ContainerIndex, Sequence)>,
}

impl LogRecord {
    /// `None` if it is encrypted.
    pub(crate) fn decode(header: &BlobHeader, payload: &Bytes) -> Option<Self> {
        let mut index = (header.key == 0).then(|| payload.clone())?;
        let [version, writes, positions] = [(); 3].map(|()| index.try_get_u32_le().ok());
        let previous = match version? {
            1 => 0,
            _ => index.try_get_u32_le().ok()? as usize,
        };
        let mut ranges = Vec::new();
        for _ in 0..writes? {
            let [container, first, sectors] = [(); 3].map(|()| index.try_get_u32_le().ok());
            let _floor = index.try_get_u64_le().ok()?;
            ranges.push((ContainerIndex(container?), first?, sectors? as usize));
        }
        let mut record = Self::default();
        for _ in 0..positions? {
            let container = ContainerIndex(index.try_get_u32_le().ok()?);
            let sequence = Sequence(index.try_get_u64_le().ok()?);
            record.positions.push((container, sequence));
            if version? > 1 {
                let _first_and_ceiling = index.try_get_u128_le().ok()?;
            }
        }
        let mut at =
            (payload.len() - index.len() + previous * ADDRESS_BYTES).next_multiple_of(SECTOR);
        for (container, first, sectors) in ranges {
            let data = payload.get(at..at + sectors * SECTOR)?;
            at += data.len();
            (record.writes).push((container, first, payload.slice_ref(data)));
        }
        Some(record)
    }
}
