//! [`Request`]: the submission queue entries that the host sends, each with its data.

use bytes::{BufMut as _, Bytes};

use super::pdu::narrow;
use super::{Command, HostConfig};

/// In Connect, it asks the target to choose the controller.
pub(super) const ANY_CONTROLLER: u16 = 0xffff;
const IDENTIFY_BYTES: usize = 4096;
const NQN_BYTES_MAX: usize = 223;
const FABRICS: u8 = 0x7f;

/// A command without its identifier and its data pointer.
#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    opcode: u8,
    /// The namespace, or the type of a Fabrics command.
    dword_1: u32,
    /// Dwords 10 to 12.
    dwords: [u32; 3],
    pub(super) data_out: Bytes,
    pub(super) data_in_bytes: usize,
}

impl Request {
    fn new(opcode: u8, dword_1: u32, dwords: [u32; 3]) -> Self {
        Self {
            opcode,
            dword_1,
            dwords,
            ..Self::default()
        }
    }

    fn sending(self, data_out: Bytes) -> Self {
        Self { data_out, ..self }
    }

    fn receiving(self, data_in_bytes: usize) -> Self {
        Self {
            data_in_bytes,
            ..self
        }
    }

    /// Connects the queue `queue`, which has `entries`, to `controller`.
    pub(super) fn connect(config: &HostConfig, controller: u16, queue: u16, entries: u16) -> Self {
        let mut data = vec![0; 1024];
        // A host keeps its identifier for as long as its name.
        let identifier = crc32c::crc32c(config.host_nqn.as_bytes()).to_le_bytes();
        data[..16].copy_from_slice(&identifier.repeat(4));
        data[16..18].copy_from_slice(&controller.to_le_bytes());
        for (at, name) in [(256, &config.subsystem_nqn), (512, &config.host_nqn)] {
            let length = name.len().min(NQN_BYTES_MAX);
            data[at..at + length].copy_from_slice(&name.as_bytes()[..length]);
        }
        let keep_alive_ms = u32::try_from(config.keep_alive.as_millis()).unwrap_or(u32::MAX);
        let keep_alive_ms = u32::from(queue == 0) * keep_alive_ms;
        let dwords = [u32::from(queue) << 16, (entries - 1).into(), keep_alive_ms];
        Self::new(FABRICS, 1, dwords).sending(data.into())
    }

    pub(super) fn set_property(offset: u32, value: u32) -> Self {
        Self::new(FABRICS, 0, [0, offset, value])
    }

    /// `is_wide`: the property has eight bytes instead of four.
    pub(super) fn get_property(offset: u32, is_wide: bool) -> Self {
        Self::new(FABRICS, 4, [is_wide.into(), offset, 0])
    }

    pub(super) fn identify_controller() -> Self {
        Self::new(0x06, 0, [1, 0, 0]).receiving(IDENTIFY_BYTES)
    }

    pub(super) fn identify_namespace(namespace: u32) -> Self {
        Self::new(0x06, namespace, [0; 3]).receiving(IDENTIFY_BYTES)
    }

    pub(super) fn set_feature(feature: u32, value: u32) -> Self {
        Self::new(0x09, 0, [feature, value, 0])
    }

    /// Reads `bytes` of a log page from `offset`, and so unmasks the page's event.
    pub(super) fn get_log(page: u8, offset: usize, bytes: usize) -> Self {
        let dwords = narrow(bytes / 4 - 1);
        let fields = [
            (dwords << 16) | u32::from(page),
            dwords >> 16,
            narrow(offset),
        ];
        Self::new(0x02, u32::MAX, fields).receiving(bytes)
    }

    pub(super) fn event() -> Self {
        Self::new(0x0c, 0, [0; 3])
    }

    pub(super) fn keep_alive() -> Self {
        Self::new(0x18, 0, [0; 3])
    }

    pub(super) fn io(command: Command, namespace: u32, block_bytes: u32) -> Self {
        let blocks = |opcode, first_block: u64, block_count: u32| {
            assert!((1..=1 << 16).contains(&block_count), "{block_count} blocks");
            let half = |value: u64| u32::try_from(value & 0xffff_ffff).expect("masked");
            let dwords = [half(first_block), half(first_block >> 32), block_count - 1];
            Self::new(opcode, namespace, dwords)
        };
        match command {
            Command::Flush => Self::new(0x00, namespace, [0; 3]),
            Command::Write { first_block, data } => {
                blocks(0x01, first_block, narrow(data.len()) / block_bytes).sending(data)
            }
            Command::Read {
                first_block,
                block_count,
            } => blocks(0x02, first_block, block_count)
                .receiving(block_count as usize * block_bytes as usize),
            Command::WriteZeroes {
                first_block,
                block_count,
            } => blocks(0x08, first_block, block_count),
            Command::Deallocate {
                first_block,
                block_count,
            } => {
                let mut range = vec![0; 4];
                range.put_u32_le(block_count);
                range.put_u64_le(first_block);
                Self::new(0x09, namespace, [0, 1 << 2, 0]).sending(range.into())
            }
        }
    }

    /// The entry. Its SGL names the capsule's data, or else data that the transport moves.
    pub(super) fn entry(&self, id: u16, is_in_capsule: bool) -> [u8; 64] {
        const USES_SGL: u8 = 0x40;
        let mut entry = [0; 64];
        let mut fields = &mut entry[..];
        fields.put_slice(&[self.opcode, USES_SGL]);
        fields.put_u16_le(id);
        fields.put_u32_le(self.dword_1);
        fields.put_bytes(0, 24);
        fields.put_u32_le(narrow(self.data_out.len() + self.data_in_bytes));
        fields.put_slice(&[0, 0, 0, if is_in_capsule { 0x01 } else { 0x5a }]);
        for dword in self.dwords {
            fields.put_u32_le(dword);
        }
        entry
    }
}
