//! The SCSI commands that the initiator has no method for. Pure.

use hedgerow_iscsi::initiator::RawCommand;

/// Opcodes of commands that have the layout of WRITE (16).
pub(super) const ORWRITE: u8 = 0x8b;
pub(super) const WRITE_AND_VERIFY: u8 = 0x8e;
pub(super) const WRITE_SAME: u8 = 0x93;
const EXTENDED_COPY: u8 = 0x83;

/// One of those commands, for a first block and a number of blocks.
pub(super) fn write(opcode: u8, (first_block, count): (u64, u16), data: Vec<u8>) -> RawCommand {
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[2..10].copy_from_slice(&first_block.to_be_bytes());
    cdb[12..14].copy_from_slice(&count.to_be_bytes());
    RawCommand::writing(&cdb, data)
}

/// EXTENDED COPY (SPC-4 6.4.3) from the disk with the first EUI-64 designator to that with the
/// second. A segment is the source's first block, and the destination's with the number of blocks.
pub(super) fn copy(designators: [[u8; 16]; 2], segments: &[(u64, (u64, u16))]) -> RawCommand {
    const SEGMENT_BYTES: usize = 28;
    let length = |bytes: usize| u32::try_from(bytes).expect("few segments").to_be_bytes();
    let mut list = vec![0, 0x18, 0, 64, 0, 0, 0, 0];
    list.extend(length(segments.len() * SEGMENT_BYTES));
    list.extend([0; 4]);
    for designator in designators {
        list.extend([0xe4, 0, 0, 0, 1, 2, 0, 16]);
        list.extend(designator);
        list.extend([0; 8]);
    }
    for (source, (destination, count)) in segments {
        list.extend([0x02, 0, 0, 24, 0, 0, 0, 1, 0, 0]);
        list.extend(count.to_be_bytes());
        list.extend(source.to_be_bytes());
        list.extend(destination.to_be_bytes());
    }
    let mut cdb = [0; 16];
    cdb[0] = EXTENDED_COPY;
    cdb[10..14].copy_from_slice(&length(list.len()));
    RawCommand::writing(&cdb, list)
}
