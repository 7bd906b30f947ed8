//! [`Command`], a submission queue entry, and what a controller answers to it.
//!
//! Offsets and codes are those of the NVMe base specification. All numbers are little-endian.

use bytes::Bytes;

/// The length of a submission queue entry.
pub(crate) const COMMAND_BYTES: usize = 64;
/// The most data that one command transfers (MDTS).
pub(crate) const TRANSFER_BYTES_MAX: u32 = 1 << 20;
/// The opcode of all Fabrics commands, on every queue.
const FABRICS: u8 = 0x7f;
/// The SGL descriptor for data in the capsule: a data block at an offset.
const SGL_IN_CAPSULE: u8 = 0x01;
/// The SGL descriptor for data in separate PDUs: a transport data block.
const SGL_TRANSPORT: u8 = 0x5a;

/// `N` bytes of `bytes`, which the caller knows to be long enough.
pub(crate) fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a slice of N bytes")
}

/// A length that is within the limits of the protocol.
pub(crate) fn index(length: u32) -> usize {
    usize::try_from(length).expect("usize has 32 bits or more")
}

/// A submission queue entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) [u8; COMMAND_BYTES]);

impl Command {
    pub(crate) fn opcode(&self) -> u8 {
        self.0[0]
    }

    /// The type of a Fabrics command; `None` for any other.
    pub(crate) fn fabrics_type(&self) -> Option<u8> {
        (self.opcode() == FABRICS).then_some(self.0[4])
    }

    pub(crate) fn is_fused(&self) -> bool {
        self.0[1] & 0b11 != 0
    }

    pub(crate) fn id(&self) -> u16 {
        self.u16_at(2)
    }

    pub(crate) fn namespace(&self) -> u32 {
        self.dword(1)
    }

    pub(crate) fn u16_at(&self, at: usize) -> u16 {
        u16::from_le_bytes(field(&self.0, at))
    }

    pub(crate) fn u64_at(&self, at: usize) -> u64 {
        u64::from_le_bytes(field(&self.0, at))
    }

    /// The command dword of this number, such as 10 for CDW10.
    pub(crate) fn dword(&self, number: usize) -> u32 {
        u32::from_le_bytes(field(&self.0, 4 * number))
    }

    /// The length of the host's buffer.
    pub(crate) fn buffer_bytes(&self) -> u32 {
        self.dword(8)
    }

    /// Checks that the host expects exactly `length` bytes in data PDUs.
    pub(crate) fn check_output(&self, length: u32) -> Result<(), Status> {
        match (self.0[39], self.buffer_bytes() == length) {
            (SGL_TRANSPORT, true) => Ok(()),
            (SGL_TRANSPORT, false) => Err(Status::SGL_LENGTH_INVALID),
            _ => Err(Status::SGL_TYPE_INVALID),
        }
    }

    /// The host's buffer if it came in the `capsule`; `None` if the host waits for an R2T.
    pub(crate) fn input(&self, capsule: &Bytes) -> Result<Option<Bytes>, Status> {
        let length = index(self.buffer_bytes());
        match self.0[39] {
            SGL_TRANSPORT if !capsule.is_empty() => Err(Status::SGL_TYPE_INVALID),
            // Data PDUs carry whole dwords.
            SGL_TRANSPORT if !length.is_multiple_of(4) => Err(Status::SGL_LENGTH_INVALID),
            SGL_TRANSPORT => Ok(None),
            SGL_IN_CAPSULE => {
                let start = usize::try_from(self.u64_at(24)).ok();
                let start = start.filter(|start| *start <= capsule.len());
                let start = start.ok_or(Status::SGL_OFFSET_INVALID)?;
                if length > capsule.len() - start {
                    return Err(Status::SGL_LENGTH_INVALID);
                }
                Ok(Some(capsule.slice(start..start + length)))
            }
            _ => Err(Status::SGL_TYPE_INVALID),
        }
    }
}

/// The status field of a completion, without its phase bit: the code, its type from bit 8 on, and
/// "do not retry" in bit 14. The default is success.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Status(pub(crate) u16);

impl Status {
    #[cfg(test)]
    pub(crate) const SUCCESS: Self = Self(0);
    pub(crate) const INVALID_OPCODE: Self = Self::permanent(0x01);
    pub(crate) const INVALID_FIELD: Self = Self::permanent(0x02);
    pub(crate) const INVALID_NAMESPACE: Self = Self::permanent(0x0b);
    pub(crate) const COMMAND_SEQUENCE_ERROR: Self = Self::permanent(0x0c);
    pub(crate) const SGL_LENGTH_INVALID: Self = Self::permanent(0x0f);
    pub(crate) const SGL_TYPE_INVALID: Self = Self::permanent(0x11);
    /// Without "do not retry": the host's secret may be the disk's later.
    pub(crate) const OPERATION_DENIED: Self = Self(0x15);
    pub(crate) const SGL_OFFSET_INVALID: Self = Self::permanent(0x16);
    pub(crate) const WRITE_PROTECTED: Self = Self::permanent(0x20);
    pub(crate) const TRANSIENT_TRANSPORT_ERROR: Self = Self(0x22);
    pub(crate) const OUT_OF_RANGE: Self = Self::permanent(0x80);
    pub(crate) const CAPACITY_EXCEEDED: Self = Self::permanent(0x81);
    pub(crate) const NAMESPACE_NOT_READY: Self = Self(0x82);
    pub(crate) const RESERVATION_CONFLICT: Self = Self::permanent(0x83);
    pub(crate) const EVENT_LIMIT_EXCEEDED: Self = Self::permanent(0x105);
    pub(crate) const INVALID_LOG_PAGE: Self = Self::permanent(0x109);
    pub(crate) const FEATURE_NOT_SAVEABLE: Self = Self::permanent(0x10d);
    pub(crate) const FEATURE_NOT_CHANGEABLE: Self = Self::permanent(0x10e);
    pub(crate) const CONNECT_INCOMPATIBLE_FORMAT: Self = Self::permanent(0x180);
    /// Without "do not retry", which would end the host's attempts to reconnect.
    pub(crate) const CONNECT_BUSY: Self = Self(0x181);
    pub(crate) const CONNECT_INVALID_PARAMETER: Self = Self::permanent(0x182);
    pub(crate) const CONNECT_INVALID_HOST: Self = Self::permanent(0x184);
    pub(crate) const AUTHENTICATION_REQUIRED: Self = Self(0x191);
    pub(crate) const WRITE_FAULT: Self = Self::permanent(0x280);
    pub(crate) const UNRECOVERED_READ_ERROR: Self = Self::permanent(0x281);
    /// A multipath host resends the command after this status and the next two, without a limit.
    pub(crate) const PATH_ERROR: Self = Self(0x300);
    pub(crate) const ANA_PERSISTENT_LOSS: Self = Self(0x301);
    pub(crate) const ANA_INACCESSIBLE: Self = Self(0x302);

    const fn permanent(code: u16) -> Self {
        Self(code | 1 << 14)
    }

    /// The same status without "do not retry".
    pub(crate) const fn retryable(self) -> Self {
        Self(self.0 & !(1 << 14))
    }
}

/// The end of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) status: Status,
    /// Dwords 0 and 1 of the completion.
    pub(crate) result: u64,
    /// What the host reads; empty unless the command has succeeded.
    pub(crate) data: Bytes,
}

impl Answer {
    pub(crate) fn result(result: impl Into<u64>) -> Self {
        Self {
            result: result.into(),
            ..Self::default()
        }
    }

    pub(crate) fn data(data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            ..Self::default()
        }
    }
}

impl From<Status> for Answer {
    fn from(status: Status) -> Self {
        Self {
            status,
            ..Self::default()
        }
    }
}
