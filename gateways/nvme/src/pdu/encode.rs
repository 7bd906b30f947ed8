//! The PDUs that a controller sends.

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{
    DIGEST_BYTES, Fatal, FatalError, Format, INITIALIZE_BYTES, SHORT_HEADER_BYTES, flag, kind,
};
use crate::command::{Status, TRANSFER_BYTES_MAX};

/// A completion queue entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion {
    pub(crate) result: u64,
    pub(crate) queue_head: u16,
    pub(crate) queue_id: u16,
    pub(crate) command_id: u16,
    pub(crate) status: Status,
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a PDU has at most one transfer")
}

/// A buffer that begins with a common header. `lengths` are HLEN, PDO and PLEN.
fn begin(kind: u8, flags: u8, (header, data_offset, whole): (usize, usize, usize)) -> BytesMut {
    let byte = |value| u8::try_from(value).expect("headers and their padding are short");
    let mut pdu = BytesMut::with_capacity(data_offset.max(header + DIGEST_BYTES));
    pdu.put_slice(&[kind, flags, byte(header), byte(data_offset)]);
    pdu.put_u32_le(length(whole));
    pdu
}

/// C2HTermReq, which has no digests.
pub(crate) fn terminate(fatal: &Fatal) -> Bytes {
    let (status, information) = match fatal.error {
        FatalError::InvalidField(offset) => (1, offset),
        FatalError::Sequence => (2, 0),
        FatalError::HeaderDigest(digest) => (3, digest),
        FatalError::OutOfRange => (4, 0),
        FatalError::LimitExceeded => (5, 0),
        FatalError::Unsupported(offset) => (6, offset),
    };
    let whole = SHORT_HEADER_BYTES + fatal.header.len();
    let mut pdu = begin(
        kind::CONTROLLER_TERMINATE,
        0,
        (SHORT_HEADER_BYTES, 0, whole),
    );
    pdu.put_u16_le(status);
    pdu.put_u32_le(information);
    pdu.resize(SHORT_HEADER_BYTES, 0);
    pdu.put_slice(&fatal.header);
    pdu.freeze()
}

impl Format {
    /// ICResp. It grants exactly the requested digests, since Linux accepts nothing else.
    pub(crate) fn initialized(self) -> Bytes {
        let mut pdu = begin(
            kind::IC_RESPONSE,
            0,
            (INITIALIZE_BYTES, 0, INITIALIZE_BYTES),
        );
        // Format version 0, and no alignment of the host's data.
        pdu.put_slice(&[0, 0, 0, self.header_flag() | self.data_flag()]);
        pdu.put_u32_le(TRANSFER_BYTES_MAX);
        pdu.resize(INITIALIZE_BYTES, 0);
        pdu.freeze()
    }

    /// A response capsule.
    pub(crate) fn response(self, completion: Completion) -> Bytes {
        let mut pdu = self.begin_short(kind::RESPONSE_CAPSULE);
        pdu.put_u64_le(completion.result);
        pdu.put_u16_le(completion.queue_head);
        pdu.put_u16_le(completion.queue_id);
        pdu.put_u16_le(completion.command_id);
        pdu.put_u16_le(completion.status.0 << 1);
        self.seal(pdu).freeze()
    }

    /// An R2T for all `data_bytes` of a command.
    pub(crate) fn ready_to_transfer(self, command_id: u16, tag: u16, data_bytes: usize) -> Bytes {
        let mut pdu = self.begin_short(kind::READY_TO_TRANSFER);
        put_transfer(&mut pdu, command_id, tag, data_bytes);
        self.seal(pdu).freeze()
    }

    /// Appends a C2HData PDU with all `data` of a command to `parts`.
    pub(crate) fn data(self, command_id: u16, data: Bytes, parts: &mut Vec<Bytes>) {
        let alignment = 4 * (usize::from(self.alignment) + 1);
        let data_offset = self.short_header_bytes().next_multiple_of(alignment);
        let digest = (self.has_data_digest).then(|| crc32c::crc32c(&data).to_le_bytes());
        let whole = data_offset + data.len() + digest.map_or(0, |digest| digest.len());
        let flags = self.header_flag() | self.data_flag() | flag::LAST_PDU;
        let lengths = (SHORT_HEADER_BYTES, data_offset, whole);
        let mut header = begin(kind::CONTROLLER_DATA, flags, lengths);
        put_transfer(&mut header, command_id, 0, data.len());
        let mut header = self.seal(header);
        header.resize(data_offset, 0);
        parts.extend([header.freeze(), data]);
        parts.extend(digest.map(|digest| Bytes::copy_from_slice(&digest)));
    }

    fn header_flag(self) -> u8 {
        u8::from(self.has_header_digest) * flag::HEADER_DIGEST
    }

    fn data_flag(self) -> u8 {
        u8::from(self.has_data_digest) * flag::DATA_DIGEST
    }

    fn short_header_bytes(self) -> usize {
        SHORT_HEADER_BYTES + usize::from(self.has_header_digest) * DIGEST_BYTES
    }

    /// Begins a PDU without data.
    fn begin_short(self, kind: u8) -> BytesMut {
        let lengths = (SHORT_HEADER_BYTES, 0, self.short_header_bytes());
        begin(kind, self.header_flag(), lengths)
    }

    /// Appends the header digest, if the connection has one.
    fn seal(self, mut header: BytesMut) -> BytesMut {
        if self.has_header_digest {
            header.put_u32_le(crc32c::crc32c(&header));
        }
        header
    }
}

/// The rest of the header of an R2T or a C2HData PDU, for a transfer from offset 0.
fn put_transfer(header: &mut BytesMut, command_id: u16, tag: u16, data_bytes: usize) {
    header.put_u16_le(command_id);
    header.put_u16_le(tag);
    header.put_u32_le(0);
    header.put_u32_le(length(data_bytes));
    header.put_u32_le(0);
}
