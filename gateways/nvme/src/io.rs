//! [`Io`]: an I/O command of the NVM command set, checked against its namespace.
//!
//! Invariant: every range that it yields is whole blocks within the disk.

use std::ops::Range;

use hedgerow_ports::Geometry;

use crate::command::{Command, Status, TRANSFER_BYTES_MAX, field};

/// The id of a subsystem's only namespace.
pub(crate) const NAMESPACE: u32 = 1;
/// The namespace id that stands for all namespaces.
pub(crate) const ALL_NAMESPACES: u32 = u32::MAX;
/// The most ranges of one Deallocate (DMRL). Each counts as a request under a disk's QoS limits.
pub(crate) const DEALLOCATE_RANGES_MAX: u8 = 16;
/// The most that one Deallocate covers (DMSL), so that it ends well within a host's time-out.
pub(crate) const DEALLOCATE_BYTES_MAX: u64 = 1 << 30;
/// The longest list of ranges. Linux sends a buffer of this length however few it uses.
const RANGE_LIST_BYTES_MAX: u32 = 4096;
const RANGE_BYTES: usize = 16;

const FLUSH: u8 = 0x00;
const WRITE: u8 = 0x01;
const READ: u8 = 0x02;
const WRITE_ZEROES: u8 = 0x08;
const DATASET_MANAGEMENT: u8 = 0x09;

/// What a command asks of the disk. Offsets and lengths are in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Io {
    Flush,
    Read {
        offset: u64,
        length: u32,
    },
    /// The length is that of the host's buffer.
    Write {
        offset: u64,
    },
    WriteZeroes {
        range: Range<u64>,
        unmap: bool,
    },
    /// Its buffer begins with `count` ranges. Without `deallocate` they are only hints.
    Manage {
        count: usize,
        deallocate: bool,
    },
}

impl Io {
    pub(crate) fn parse(command: &Command, geometry: Geometry) -> Result<Self, Status> {
        let (opcode, namespace) = (command.opcode(), command.namespace());
        if ![FLUSH, WRITE, READ, WRITE_ZEROES, DATASET_MANAGEMENT].contains(&opcode) {
            return Err(Status::INVALID_OPCODE);
        }
        if namespace != NAMESPACE && (opcode, namespace) != (FLUSH, ALL_NAMESPACES) {
            return Err(Status::INVALID_NAMESPACE);
        }
        if geometry.read_only && ![FLUSH, READ].contains(&opcode) {
            return Err(Status::WRITE_PROTECTED);
        }
        let blocks = u64::from(command.u16_at(48)) + 1;
        let range = || bytes_of(command.u64_at(40), blocks, geometry);
        match opcode {
            FLUSH => Ok(Self::Flush),
            WRITE_ZEROES => Ok(Self::WriteZeroes {
                range: range()?,
                unmap: command.dword(12) & 1 << 25 != 0,
            }),
            DATASET_MANAGEMENT => Self::manage(command),
            _ => Self::transfer(command, &range()?),
        }
    }

    fn transfer(command: &Command, range: &Range<u64>) -> Result<Self, Status> {
        let length = u32::try_from(range.end - range.start).ok();
        let length = length.filter(|length| *length <= TRANSFER_BYTES_MAX);
        let (offset, length) = (range.start, length.ok_or(Status::INVALID_FIELD)?);
        if command.opcode() == READ {
            command.check_output(length)?;
            return Ok(Self::Read { offset, length });
        }
        match command.buffer_bytes() == length {
            true => Ok(Self::Write { offset }),
            false => Err(Status::SGL_LENGTH_INVALID),
        }
    }

    fn manage(command: &Command) -> Result<Self, Status> {
        let count = usize::from(command.0[40]) + 1;
        let length = command.buffer_bytes();
        if length > RANGE_LIST_BYTES_MAX || crate::command::index(length) < count * RANGE_BYTES {
            return Err(Status::SGL_LENGTH_INVALID);
        }
        let deallocate = command.dword(11) & 1 << 2 != 0;
        Ok(Self::Manage { count, deallocate })
    }

    /// Whether the host sends data for it.
    pub(crate) fn has_input(&self) -> bool {
        matches!(self, Self::Write { .. } | Self::Manage { .. })
    }
}

/// The first `count` ranges of `list`, without the empty ones.
pub(crate) fn ranges(
    list: &[u8],
    count: usize,
    geometry: Geometry,
) -> Result<Vec<Range<u64>>, Status> {
    let mut ranges = Vec::new();
    for entry in list.as_chunks::<RANGE_BYTES>().0.iter().take(count) {
        let blocks = u32::from_le_bytes(field(entry, 4));
        if blocks > 0 {
            let first = u64::from_le_bytes(field(entry, 8));
            ranges.push(bytes_of(first, blocks.into(), geometry)?);
        }
    }
    Ok(ranges)
}

fn bytes_of(first_block: u64, blocks: u64, geometry: Geometry) -> Result<Range<u64>, Status> {
    let end = first_block.checked_add(blocks);
    let end = end.filter(|end| *end <= geometry.block_count);
    let block_bytes = u64::from(geometry.block_size_bytes);
    let end = end.ok_or(Status::OUT_OF_RANGE)? * block_bytes;
    Ok(first_block * block_bytes..end)
}
