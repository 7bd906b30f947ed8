//! [`Decoder`]: turns the bytes of a host into PDUs.
//!
//! Invariants: it buffers at most one command capsule, whatever lengths a header claims, because the
//! data of an H2CData PDU is passed on as it arrives; no length is used before the header's digest
//! has been verified; the result does not depend on how the bytes were split.
//! Does not: know which transfers were requested. The queue does.

use bytes::{Bytes, BytesMut};

use super::FatalError::{HeaderDigest, InvalidField, LimitExceeded, Sequence, Unsupported};
use super::{
    CAPSULE_DATA_BYTES_MAX, COMMON_HEADER_BYTES, DIGEST_BYTES, Fatal, Format, INITIALIZE_BYTES,
    SHORT_HEADER_BYTES, flag, kind,
};
use crate::command::{COMMAND_BYTES, Command, TRANSFER_BYTES_MAX, field, index};

/// The highest HPDA, which stands for an alignment of 128 bytes.
const ALIGNMENT_MAX: u8 = 31;

/// A PDU, or a part of an H2CData PDU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pdu {
    /// ICReq.
    Initialize(Format),
    /// H2CTermReq, with its fatal error status.
    Terminate(u16),
    /// A command. `data` is `None` if its digest is wrong.
    Capsule {
        command: Command,
        data: Option<Bytes>,
    },
    /// An H2CData PDU begins. Its `Data` and a `DataEnd` follow.
    DataHeader(DataHeader),
    Data(Bytes),
    DataEnd {
        is_intact: bool,
    },
}

/// The header of an H2CData PDU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataHeader {
    pub(crate) command_id: u16,
    pub(crate) tag: u16,
    pub(crate) offset: usize,
    pub(crate) length: usize,
    pub(crate) is_last: bool,
    pub(crate) bytes: Bytes,
}

/// What the next bytes are.
#[derive(Debug, Default)]
enum Expecting {
    #[default]
    CommonHeader,
    /// The whole header with its digest. The common header has been checked, but not consumed.
    Header(usize),
    /// Padding, data and digest.
    CapsuleData(Command, Body),
    Padding(Body),
    Data {
        left: usize,
        digest: u32,
    },
    DataDigest(u32),
}

/// What follows a header and its digest.
#[derive(Debug, Clone, Copy)]
struct Body {
    padding_bytes: usize,
    data_bytes: usize,
}

/// The receiving side of one connection. It must not be used after an error.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    /// `None` before the ICReq.
    format: Option<Format>,
    expecting: Expecting,
    /// The start of something that has arrived in part.
    gathered: BytesMut,
}

impl Decoder {
    /// Consumes `input` up to the end of the next PDU. `None`: all of it is used up.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<Pdu>, Fatal> {
        loop {
            let wanted = match &self.expecting {
                Expecting::CommonHeader => COMMON_HEADER_BYTES,
                Expecting::Header(length) => *length,
                Expecting::CapsuleData(_, body) => {
                    body.padding_bytes + body.data_bytes + self.data_digest_bytes()
                }
                Expecting::Padding(body) => body.padding_bytes,
                Expecting::Data { left, .. } => input.len().clamp(1, *left),
                Expecting::DataDigest(_) => self.data_digest_bytes(),
            };
            if !self.has(wanted, input) {
                return Ok(None);
            }
            if let Expecting::CommonHeader = self.expecting {
                let start = self.gathered.get(..wanted);
                let length = self.header_bytes(start.unwrap_or_else(|| &input[..wanted]))?;
                self.expecting = Expecting::Header(length);
                continue;
            }
            let bytes = match self.gathered.is_empty() {
                true => input.split_to(wanted),
                false => std::mem::take(&mut self.gathered).freeze(),
            };
            if let Some(pdu) = self.advance(bytes)? {
                return Ok(Some(pdu));
            }
        }
    }

    /// The bytes that it holds of an incomplete PDU.
    #[cfg(test)]
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.gathered.len()
    }

    /// Whether `wanted` bytes are there in one piece: as all of `gathered`, or else in `input`.
    fn has(&mut self, wanted: usize, input: &mut Bytes) -> bool {
        if self.gathered.is_empty() && input.len() >= wanted {
            return true;
        }
        let missing = wanted - self.gathered.len();
        if !input.is_empty() {
            self.gathered.reserve(missing);
            let part = input.split_to(missing.min(input.len()));
            self.gathered.extend_from_slice(&part);
        }
        self.gathered.len() == wanted
    }

    fn data_digest_bytes(&self) -> usize {
        usize::from(self.format.is_some_and(|it| it.has_data_digest)) * DIGEST_BYTES
    }

    /// Checks a common header, and returns the length of the whole header with its digest.
    fn header_bytes(&self, common: &[u8]) -> Result<usize, Fatal> {
        let fatal = |error: super::FatalError| Err(error.of(&Bytes::copy_from_slice(common)));
        let (length, has_digest) = match (common[0], self.format) {
            (kind::IC_REQUEST, None) => (INITIALIZE_BYTES, false),
            (kind::HOST_TERMINATE, _) => (SHORT_HEADER_BYTES, false),
            (kind::COMMAND_CAPSULE, Some(format)) => (
                COMMON_HEADER_BYTES + COMMAND_BYTES,
                format.has_header_digest,
            ),
            (kind::HOST_DATA, Some(format)) => (SHORT_HEADER_BYTES, format.has_header_digest),
            (kind::IC_REQUEST | kind::COMMAND_CAPSULE | kind::HOST_DATA, _) => {
                return fatal(Sequence);
            }
            _ => return fatal(InvalidField(0)),
        };
        if (common[1] & flag::HEADER_DIGEST != 0) != has_digest {
            return fatal(InvalidField(1));
        }
        if usize::from(common[2]) != length {
            return fatal(InvalidField(2));
        }
        Ok(length + usize::from(has_digest) * DIGEST_BYTES)
    }

    /// Takes in the `bytes` that were expected.
    fn advance(&mut self, bytes: Bytes) -> Result<Option<Pdu>, Fatal> {
        Ok(match std::mem::take(&mut self.expecting) {
            Expecting::CommonHeader => unreachable!("a common header is not consumed by itself"),
            Expecting::Header(_) => return self.header(&bytes),
            Expecting::CapsuleData(command, body) => {
                let end = body.padding_bytes + body.data_bytes;
                let (data, digest) = (bytes.slice(body.padding_bytes..end), &bytes[end..]);
                let is_intact = digest.is_empty() || digest == crc32c::crc32c(&data).to_le_bytes();
                let data = is_intact.then_some(data);
                Some(Pdu::Capsule { command, data })
            }
            Expecting::Padding(body) => {
                let (left, digest) = (body.data_bytes, 0);
                self.expecting = Expecting::Data { left, digest };
                None
            }
            Expecting::Data { left, mut digest } => {
                if self.data_digest_bytes() > 0 {
                    digest = crc32c::crc32c_append(digest, &bytes);
                }
                self.expecting = match left - bytes.len() {
                    0 => Expecting::DataDigest(digest),
                    left => Expecting::Data { left, digest },
                };
                Some(Pdu::Data(bytes))
            }
            Expecting::DataDigest(digest) => Some(Pdu::DataEnd {
                is_intact: bytes.is_empty() || bytes[..] == digest.to_le_bytes(),
            }),
        })
    }

    fn header(&mut self, with_digest: &Bytes) -> Result<Option<Pdu>, Fatal> {
        let header = with_digest.slice(..usize::from(with_digest[2]));
        if with_digest.len() > header.len() {
            let digest = u32::from_le_bytes(field(with_digest, header.len()));
            if digest != crc32c::crc32c(&header) {
                return Err(HeaderDigest(digest).of(&header));
            }
        }
        let pdu_bytes = index(u32::from_le_bytes(field(&header, 4)));
        match header[0] {
            kind::IC_REQUEST => self.initialize(&header, pdu_bytes).map(Some),
            kind::HOST_TERMINATE => Ok(Some(Pdu::Terminate(u16::from_le_bytes(field(&header, 8))))),
            kind::COMMAND_CAPSULE => {
                let command = Command(field(&header, COMMON_HEADER_BYTES));
                if pdu_bytes == with_digest.len() {
                    let data = Some(Bytes::new());
                    return Ok(Some(Pdu::Capsule { command, data }));
                }
                let body = self.body(&header, with_digest.len(), CAPSULE_DATA_BYTES_MAX)?;
                self.expecting = Expecting::CapsuleData(command, body);
                Ok(None)
            }
            _ => {
                let body = self.body(&header, with_digest.len(), TRANSFER_BYTES_MAX)?;
                let header = data_header(header, body)?;
                self.expecting = Expecting::Padding(body);
                Ok(Some(Pdu::DataHeader(header)))
            }
        }
    }

    fn initialize(&mut self, header: &Bytes, pdu_bytes: usize) -> Result<Pdu, Fatal> {
        if pdu_bytes != INITIALIZE_BYTES {
            return Err(InvalidField(4).of(header));
        }
        if header[8..10] != [0, 0] {
            return Err(Unsupported(8).of(header));
        }
        if header[10] > ALIGNMENT_MAX {
            return Err(InvalidField(10).of(header));
        }
        let format = Format {
            has_header_digest: header[11] & flag::HEADER_DIGEST != 0,
            has_data_digest: header[11] & flag::DATA_DIGEST != 0,
            alignment: header[10],
        };
        self.format = Some(format);
        Ok(Pdu::Initialize(format))
    }

    /// The layout of a PDU with data, whose header and header digest take `start` bytes.
    fn body(&self, header: &Bytes, start: usize, data_bytes_max: u32) -> Result<Body, Fatal> {
        let (data_offset, digest_bytes) = (usize::from(header[3]), self.data_digest_bytes());
        let pdu_bytes = index(u32::from_le_bytes(field(header, 4)));
        if pdu_bytes <= start + digest_bytes {
            return Err(InvalidField(4).of(header));
        }
        if (header[1] & flag::DATA_DIGEST != 0) != (digest_bytes > 0) {
            return Err(InvalidField(1).of(header));
        }
        let data_end = pdu_bytes - digest_bytes;
        if !(start..data_end).contains(&data_offset) || !data_offset.is_multiple_of(4) {
            return Err(InvalidField(3).of(header));
        }
        if data_end - data_offset > index(data_bytes_max) {
            return Err(LimitExceeded.of(header));
        }
        Ok(Body {
            padding_bytes: data_offset - start,
            data_bytes: data_end - data_offset,
        })
    }
}

fn data_header(bytes: Bytes, body: Body) -> Result<DataHeader, Fatal> {
    let length = index(u32::from_le_bytes(field(&bytes, 16)));
    if length != body.data_bytes || !length.is_multiple_of(4) {
        return Err(InvalidField(16).of(&bytes));
    }
    Ok(DataHeader {
        command_id: u16::from_le_bytes(field(&bytes, 8)),
        tag: u16::from_le_bytes(field(&bytes, 10)),
        offset: index(u32::from_le_bytes(field(&bytes, 12))),
        length,
        is_last: bytes[1] & flag::LAST_PDU != 0,
        bytes,
    })
}
