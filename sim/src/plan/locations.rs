//! Where a block of the run's history lies: in which disk, container and sector.

use hedgerow_env::ContainerIndex;

use super::Plan;
use super::actions::OperatorOp;
use super::contents::Contents;

/// Maps and blobs count in sectors of this size.
pub(crate) const SECTOR_BYTES: u32 = 512;

/// The place of one block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlockLocation {
    /// Its number in the history.
    pub(crate) block: u64,
    pub(crate) container: ContainerIndex,
    /// Its first sector within the container.
    pub(crate) sector: u32,
    pub(crate) sectors: u32,
    contents: Contents,
}

impl BlockLocation {
    /// `None` for a block that the plan does not have.
    pub(crate) fn of(plan: &Plan, block: u64) -> Option<Self> {
        let (offset, block_bytes, contents) = match block / BLOCKS_OF_A_DISK {
            0 if block >= plan.room() => return None,
            0 => (
                plan.offset(block),
                plan.policy.block_size,
                Contents::of(plan),
            ),
            number => {
                let bytes = plan
                    .operators
                    .iter()
                    .find_map(|action| match &action.deed {
                        OperatorOp::Create { disk, policy, .. } if u64::from(*disk) == number => {
                            Some(policy.block_size)
                        }
                        _ => None,
                    })?;
                let offset = block % BLOCKS_OF_A_DISK * u64::from(bytes);
                (offset, bytes, Contents::Compressible)
            }
        };
        Some(Self {
            block,
            container: ContainerIndex(u32::try_from(offset / plan.container_bytes).ok()?),
            sector: u32::try_from(offset % plan.container_bytes / u64::from(SECTOR_BYTES)).ok()?,
            sectors: block_bytes / SECTOR_BYTES,
            contents,
        })
    }

    pub(crate) fn is_of_first_disk(&self) -> bool {
        self.block < BLOCKS_OF_A_DISK
    }

    /// How many sectors into a range this block begins, if the range has it.
    pub(crate) fn within(&self, first_sector: u32, sectors: u32) -> Option<u32> {
        (self.sector.checked_sub(first_sector)).filter(|offset| *offset < sectors)
    }

    /// The tag of the write that puts `bytes` into this block.
    pub(crate) fn tag_of(&self, bytes: &[u8]) -> u64 {
        self.contents.tag_of(bytes, self.block)
    }
}

/// A block of the history in words: `block 7`, or `block 7 of disk d2`.
pub(crate) fn block_name(block: u64) -> String {
    match u32::try_from(block / BLOCKS_OF_A_DISK).expect("32 bits are left") {
        0 => format!("block {block}"),
        disk => {
            let (block, disk) = (block % BLOCKS_OF_A_DISK, name(disk));
            format!("block {block} of disk {disk}")
        }
    }
}

/// Blocks of the first disk have lower numbers than this one's, and each other disk its own range.
pub(crate) const BLOCKS_OF_A_DISK: u64 = 1 << 32;

/// The name of a disk.
pub(crate) fn name(disk: u32) -> String {
    format!("d{disk}")
}
