//! The NBD codec: protocol constants and the layout of each message. All integers are big-endian.
//!
//! Does not: decide what a message means.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The largest read or write: the size that every server should accept ("Size constraints").
pub const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
/// The longest string, such as an export name ("Conventions").
pub(crate) const STRING_BYTES_MAX: usize = 4096;

pub(crate) const OPTION_HEADER_BYTES: usize = 16;
pub(crate) const REQUEST_BYTES: usize = 28;

/// The only metadata context, and the identifier that this server gives it.
pub(crate) const BASE_ALLOCATION: &[u8] = b"base:allocation";
pub(crate) const BASE_ALLOCATION_ID: u32 = 1;
/// `NBD_STATE_HOLE | NBD_STATE_ZERO`.
pub(crate) const STATE_HOLE_AND_ZERO: u32 = 0b11;

pub(crate) mod magic {
    pub(crate) const GREETING: u64 = u64::from_be_bytes(*b"NBDMAGIC");
    pub(crate) const OPTION: u64 = u64::from_be_bytes(*b"IHAVEOPT");
    pub(crate) const OPTION_REPLY: u64 = 0x0003_e889_0455_65a9;
    pub(crate) const REQUEST: u32 = 0x2560_9513;
    pub(crate) const SIMPLE_REPLY: u32 = 0x6744_6698;
    pub(crate) const STRUCTURED_REPLY: u32 = 0x668e_33ef;
}

/// The server's handshake flags; the client's have the same bits.
pub(crate) mod handshake_flag {
    pub(crate) const FIXED_NEWSTYLE: u16 = 1 << 0;
    pub(crate) const NO_ZEROES: u16 = 1 << 1;
}

pub(crate) mod option {
    pub(crate) const EXPORT_NAME: u32 = 1;
    pub(crate) const ABORT: u32 = 2;
    pub(crate) const LIST: u32 = 3;
    pub(crate) const STARTTLS: u32 = 5;
    pub(crate) const INFO: u32 = 6;
    pub(crate) const GO: u32 = 7;
    pub(crate) const STRUCTURED_REPLY: u32 = 8;
    pub(crate) const LIST_META_CONTEXT: u32 = 9;
    pub(crate) const SET_META_CONTEXT: u32 = 10;
}

/// The types of option replies.
pub(crate) mod reply {
    pub(crate) const ACK: u32 = 1;
    pub(crate) const SERVER: u32 = 2;
    pub(crate) const INFO: u32 = 3;
    pub(crate) const META_CONTEXT: u32 = 4;
    pub(crate) const ERROR_BIT: u32 = 1 << 31;
    pub(crate) const ERR_UNSUP: u32 = ERROR_BIT + 1;
    pub(crate) const ERR_POLICY: u32 = ERROR_BIT + 2;
    pub(crate) const ERR_INVALID: u32 = ERROR_BIT + 3;
    pub(crate) const ERR_TLS_REQD: u32 = ERROR_BIT + 5;
    pub(crate) const ERR_UNKNOWN: u32 = ERROR_BIT + 6;
}

pub(crate) mod info {
    pub(crate) const EXPORT: u16 = 0;
    pub(crate) const NAME: u16 = 1;
    pub(crate) const DESCRIPTION: u16 = 2;
    pub(crate) const BLOCK_SIZE: u16 = 3;
}

/// Transmission flags.
pub(crate) mod export_flag {
    pub(crate) const HAS_FLAGS: u16 = 1 << 0;
    pub(crate) const READ_ONLY: u16 = 1 << 1;
    pub(crate) const SEND_FLUSH: u16 = 1 << 2;
    pub(crate) const SEND_FUA: u16 = 1 << 3;
    pub(crate) const SEND_TRIM: u16 = 1 << 5;
    pub(crate) const SEND_WRITE_ZEROES: u16 = 1 << 6;
    pub(crate) const SEND_DF: u16 = 1 << 7;
    pub(crate) const CAN_MULTI_CONN: u16 = 1 << 8;
    pub(crate) const SEND_FAST_ZERO: u16 = 1 << 11;
}

pub(crate) mod command {
    pub(crate) const READ: u16 = 0;
    pub(crate) const WRITE: u16 = 1;
    pub(crate) const DISC: u16 = 2;
    pub(crate) const FLUSH: u16 = 3;
    pub(crate) const TRIM: u16 = 4;
    pub(crate) const WRITE_ZEROES: u16 = 6;
    pub(crate) const BLOCK_STATUS: u16 = 7;
}

pub(crate) mod command_flag {
    pub(crate) const FUA: u16 = 1 << 0;
    pub(crate) const NO_HOLE: u16 = 1 << 1;
    pub(crate) const DF: u16 = 1 << 2;
    pub(crate) const REQ_ONE: u16 = 1 << 3;
    pub(crate) const FAST_ZERO: u16 = 1 << 4;
}

/// The types of structured reply chunks, and their one flag.
pub(crate) mod chunk {
    pub(crate) const NONE: u16 = 0;
    pub(crate) const OFFSET_DATA: u16 = 1;
    pub(crate) const BLOCK_STATUS: u16 = 5;
    pub(crate) const ERROR: u16 = (1 << 15) + 1;
    pub(crate) const FLAG_DONE: u16 = 1;
}

/// The error field of a reply ("Error values").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Errno(pub u32);

impl Errno {
    /// The export is read-only.
    pub const EPERM: Self = Self(1);
    /// The storage failed, or stayed unavailable.
    pub const EIO: Self = Self(5);
    /// The request is invalid.
    pub const EINVAL: Self = Self(22);
    /// The cluster is full, or a write goes beyond the end of the export.
    pub const ENOSPC: Self = Self(28);
    /// A read is larger than [`PAYLOAD_BYTES_MAX`].
    pub const EOVERFLOW: Self = Self(75);
}

/// The header of a request ("Request message").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) flags: u16,
    pub(crate) command: u16,
    pub(crate) cookie: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Request {
    /// Decodes [`REQUEST_BYTES`] bytes; `None` if the magic number is wrong.
    pub(crate) fn decode(mut header: &[u8]) -> Option<Self> {
        assert_eq!(header.len(), REQUEST_BYTES);
        (header.get_u32() == magic::REQUEST).then(|| Self {
            flags: header.get_u16(),
            command: header.get_u16(),
            cookie: header.get_u64(),
            offset: header.get_u64(),
            length: header.get_u32(),
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(REQUEST_BYTES);
        out.put_u32(magic::REQUEST);
        out.put_u16(self.flags);
        out.put_u16(self.command);
        out.put_u64(self.cookie);
        out.put_u64(self.offset);
        out.put_u32(self.length);
        out.freeze()
    }
}

/// The length of something whose size this crate limits.
pub(crate) fn length_of(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("messages are far below 4 GiB")
}

/// A byte count that this crate limits, as an index.
pub(crate) fn index(bytes: impl Into<u64>) -> usize {
    usize::try_from(bytes.into()).expect("payloads fit in memory")
}

/// The server's first message ("Newstyle negotiation").
pub(crate) fn greeting() -> Bytes {
    let mut out = BytesMut::new();
    out.put_u64(magic::GREETING);
    out.put_u64(magic::OPTION);
    out.put_u16(handshake_flag::FIXED_NEWSTYLE | handshake_flag::NO_ZEROES);
    out.freeze()
}

pub(crate) fn option_request(option: u32, data: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u64(magic::OPTION);
    out.put_u32(option);
    out.put_u32(length_of(data));
    out.put_slice(data);
    out.freeze()
}

/// One reply to an option, with `parts` as its data ("Fixed newstyle negotiation").
pub(crate) fn option_reply(option: u32, kind: u32, parts: &[&[u8]]) -> Bytes {
    let data = parts.concat();
    let mut out = BytesMut::new();
    out.put_u64(magic::OPTION_REPLY);
    out.put_u32(option);
    out.put_u32(kind);
    out.put_u32(length_of(&data));
    out.put_slice(&data);
    out.freeze()
}

/// A string with its 32-bit length before it.
pub(crate) fn counted(string: &[u8]) -> Vec<u8> {
    [&length_of(string).to_be_bytes(), string].concat()
}

/// Takes what [`counted`] makes from the front of `data`; `None` if it is cut short or too long.
pub(crate) fn take_counted(data: &mut Bytes) -> Option<Bytes> {
    let length = index(data.try_get_u32().ok()?);
    (length <= data.len().min(STRING_BYTES_MAX)).then(|| data.split_to(length))
}

/// The header of a simple reply ("Simple reply message").
pub(crate) fn simple_reply(cookie: u64, error: Option<Errno>) -> Bytes {
    let mut out = BytesMut::with_capacity(16);
    out.put_u32(magic::SIMPLE_REPLY);
    out.put_u32(error.map_or(0, |error| error.0));
    out.put_u64(cookie);
    out.freeze()
}

/// A structured reply of one chunk, whose payload is `fields` and then `data`, which is not copied
/// ("Structured reply chunk message").
pub(crate) fn final_chunk(cookie: u64, kind: u16, fields: &[u8], data: Vec<Bytes>) -> Vec<Bytes> {
    let data_bytes: u32 = data.iter().map(|part| length_of(part)).sum();
    let mut out = BytesMut::with_capacity(20 + fields.len());
    out.put_u32(magic::STRUCTURED_REPLY);
    out.put_u16(chunk::FLAG_DONE);
    out.put_u16(kind);
    out.put_u64(cookie);
    out.put_u32(length_of(fields) + data_bytes);
    out.put_slice(fields);
    std::iter::once(out.freeze()).chain(data).collect()
}
