//! How errors and alerts name a place in a disk. Pure.
//!
//! Invariant: no text holds a container's id, which no command accepts or shows.
//! Does not: name the disk. The request or the alert does.

use std::fmt;
use std::ops::Range;

use hedgerow_env::{BLOCK_UNIT_BYTES, ByteCount, ContainerIndex};
use hedgerow_protocol::LOG_INDEX;

/// A container of a disk. It displays as the part of the disk that it holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    index: ContainerIndex,
    container_bytes: u64,
}

impl Place {
    pub(crate) const fn new(index: ContainerIndex, container_bytes: u64) -> Self {
        Self {
            index,
            container_bytes,
        }
    }

    /// Names a block of the container by its offset in the disk.
    pub(crate) fn block(self, block: u32) -> String {
        format!("the data at byte {}", self.offset_bytes(block))
    }

    /// Names data that lies somewhere within `blocks` of the container.
    pub(crate) fn blocks(self, blocks: &Range<u32>) -> String {
        let [start, end] = [blocks.start, blocks.end].map(|block| self.offset_bytes(block));
        format!("data between bytes {start} and {end}")
    }

    fn offset_bytes(self, block: u32) -> u64 {
        let start = u64::from(self.index.0).saturating_mul(self.container_bytes);
        start.saturating_add(u64::from(block) * BLOCK_UNIT_BYTES)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset = ByteCount(self.offset_bytes(0));
        match self.index {
            LOG_INDEX => formatter.write_str("the disk's write log"),
            ContainerIndex(0) => formatter.write_str("the first part of the disk"),
            _ => write!(formatter, "the part of the disk at {offset}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_named_by_its_offset_in_the_disk() {
        let place = |index| Place::new(ContainerIndex(index), 1 << 20);
        assert_eq!(place(0).to_string(), "the first part of the disk");
        assert_eq!(place(3).to_string(), "the part of the disk at 3 MiB");
        assert_eq!(place(LOG_INDEX.0).to_string(), "the disk's write log");
        assert_eq!(place(1).block(2), "the data at byte 1049600");
        assert_eq!(place(0).blocks(&(1..3)), "data between bytes 512 and 1536");
    }
}
