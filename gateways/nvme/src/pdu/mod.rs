//! The protocol data units (PDUs) of the NVMe/TCP transport specification, format version 0.
//!
//! Every PDU begins with a common header: type, flags, header length (HLEN), the offset of its data
//! (PDO), and its whole length (PLEN). Digests are CRC-32C.

mod decode;
pub(crate) mod encode;

use std::fmt;

use bytes::Bytes;

pub(crate) use self::decode::{DataHeader, Decoder, Pdu};

/// The most data in a command capsule. Larger writes cost a further round trip.
pub(crate) const CAPSULE_DATA_BYTES_MAX: u32 = 16 << 10;

const COMMON_HEADER_BYTES: usize = 8;
const DIGEST_BYTES: usize = 4;
/// The length of ICReq and ICResp.
const INITIALIZE_BYTES: usize = 128;
/// The header length of all other PDUs, except a command capsule.
const SHORT_HEADER_BYTES: usize = 24;

/// PDU types.
mod kind {
    pub(super) const IC_REQUEST: u8 = 0;
    pub(super) const IC_RESPONSE: u8 = 1;
    pub(super) const HOST_TERMINATE: u8 = 2;
    pub(super) const CONTROLLER_TERMINATE: u8 = 3;
    pub(super) const COMMAND_CAPSULE: u8 = 4;
    pub(super) const RESPONSE_CAPSULE: u8 = 5;
    pub(super) const HOST_DATA: u8 = 6;
    pub(super) const CONTROLLER_DATA: u8 = 7;
    pub(super) const READY_TO_TRANSFER: u8 = 9;
}

/// Flags of the common header.
mod flag {
    pub(super) const HEADER_DIGEST: u8 = 1;
    pub(super) const DATA_DIGEST: u8 = 2;
    pub(super) const LAST_PDU: u8 = 4;
}

/// What a host has asked for in its ICReq.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Format {
    pub(crate) has_header_digest: bool,
    pub(crate) has_data_digest: bool,
    /// HPDA: data for the host begins at a multiple of this many dwords, plus one.
    pub(crate) alignment: u8,
}

/// A fatal transport error: the connection ends with a C2HTermReq.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fatal {
    pub(crate) error: FatalError,
    /// The header of the PDU that caused it, as far as it was read.
    pub(crate) header: Bytes,
}

/// The fatal error status (FES), with its information (FEI).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FatalError {
    /// With the offset of the field.
    InvalidField(u32),
    Sequence,
    /// With the digest that was received.
    HeaderDigest(u32),
    OutOfRange,
    LimitExceeded,
    /// With the offset of the field.
    Unsupported(u32),
}

impl FatalError {
    pub(crate) fn of(self, header: &Bytes) -> Fatal {
        Fatal {
            error: self,
            header: header.clone(),
        }
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.header.first().copied().unwrap_or_default();
        write!(formatter, "a PDU of type {kind} ")?;
        match self.error {
            FatalError::InvalidField(at) => write!(formatter, "has an invalid field at byte {at}"),
            FatalError::Sequence => write!(formatter, "is out of sequence"),
            FatalError::HeaderDigest(_) => write!(formatter, "has a wrong header digest"),
            FatalError::OutOfRange => write!(formatter, "has data that was not requested"),
            FatalError::LimitExceeded => write!(formatter, "has too much data"),
            FatalError::Unsupported(at) => {
                write!(formatter, "has an unsupported value at byte {at}")
            }
        }
    }
}
