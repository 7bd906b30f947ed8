//! The PDUs of the NVMe/TCP transport, as a host sends and receives them.
//!
//! Invariant: a PDU is returned only if its lengths, flags and digests are right.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{HostError, require};

const IC_REQUEST: u8 = 0;
const IC_RESPONSE: u8 = 1;
const C2H_TERMINATION: u8 = 3;
const CAPSULE_COMMAND: u8 = 4;
const CAPSULE_RESPONSE: u8 = 5;
const H2C_DATA: u8 = 6;
const C2H_DATA: u8 = 7;
const R2T: u8 = 9;

const HEADER_DIGEST: u8 = 1;
const DATA_DIGEST: u8 = 2;
const LAST: u8 = 4;
const SUCCESS: u8 = 8;

const COMMON_BYTES: usize = 8;
const DIGEST_BYTES: usize = 4;
const IC_BYTES: u8 = 128;
/// The header of every other PDU that a target sends.
const HEADER_BYTES: u8 = 24;
/// Twice the longest transfer of Hedgerow's target.
const PDU_BYTES_MAX: usize = 2 << 20;

/// What a target sends.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pdu {
    Initialized {
        digests: u8,
        data_bytes_max: usize,
    },
    Response {
        id: u16,
        queue: u16,
        result: u64,
        /// Without the phase bit.
        status: u16,
    },
    Data {
        id: u16,
        offset: usize,
        data: Bytes,
        is_last: bool,
        /// The command has succeeded, and no response follows.
        is_success: bool,
    },
    ReadyToTransfer {
        id: u16,
        tag: u16,
        offset: usize,
        length: usize,
    },
}

/// The encoding on one connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Codec {
    pub(super) has_digests: bool,
}

impl Codec {
    /// The DGST field of ICReq and ICResp.
    pub(super) fn digests(self) -> u8 {
        u8::from(self.has_digests) * (HEADER_DIGEST | DATA_DIGEST)
    }

    /// An ICReq for format 0, unaligned data and one R2T at a time.
    pub(super) fn initialize(self) -> Vec<Bytes> {
        let mut pdu = vec![0; IC_BYTES.into()];
        (pdu[0], pdu[2], pdu[4], pdu[11]) = (IC_REQUEST, IC_BYTES, IC_BYTES, self.digests());
        vec![pdu.into()]
    }

    pub(super) fn capsule(self, entry: &[u8; 64], data: Bytes) -> Vec<Bytes> {
        self.encode(CAPSULE_COMMAND, 0, entry, data)
    }

    /// An H2CData PDU for the command `id` and the R2T `tag`.
    pub(super) fn data(
        self,
        (id, tag): (u16, u16),
        offset: usize,
        data: Bytes,
        is_last: bool,
    ) -> Vec<Bytes> {
        let mut fields = Vec::new();
        fields.put_u16_le(id);
        fields.put_u16_le(tag);
        fields.put_u32_le(narrow(offset));
        fields.put_u32_le(narrow(data.len()));
        fields.put_u32_le(0);
        self.encode(H2C_DATA, u8::from(is_last) * LAST, &fields, data)
    }

    fn encode(self, kind: u8, flags: u8, fields: &[u8], data: Bytes) -> Vec<Bytes> {
        let (has_data, digest_bytes) = (!data.is_empty(), self.digest_bytes());
        let header_bytes = COMMON_BYTES + fields.len();
        let data_offset = header_bytes + digest_bytes;
        let short = |bytes: usize| u8::try_from(bytes).expect("a header is short");
        let mut header = Vec::with_capacity(data_offset);
        header.extend([kind, flags | self.flags(has_data), short(header_bytes)]);
        header.push(u8::from(has_data) * short(data_offset));
        let trailer_bytes = usize::from(has_data) * digest_bytes;
        header.put_u32_le(narrow(data_offset + data.len() + trailer_bytes));
        header.extend_from_slice(fields);
        if self.has_digests {
            header.extend(digest(&header));
        }
        let trailer = (trailer_bytes > 0).then(|| Bytes::copy_from_slice(&digest(&data)));
        let parts = [Some(header.into()), has_data.then_some(data), trailer];
        parts.into_iter().flatten().collect()
    }

    fn digest_bytes(self) -> usize {
        usize::from(self.has_digests) * DIGEST_BYTES
    }

    fn flags(self, has_data: bool) -> u8 {
        self.digests() & (HEADER_DIGEST | (u8::from(has_data) * DATA_DIGEST))
    }

    /// Takes the first PDU from `input`, if all of it has arrived.
    pub(super) fn decode(self, input: &mut BytesMut) -> Result<Option<Pdu>, HostError> {
        if input.len() < COMMON_BYTES {
            return Ok(None);
        }
        let length = (&input[4..]).get_u32_le() as usize;
        let is_possible = (HEADER_BYTES.into()..=PDU_BYTES_MAX).contains(&length);
        require(is_possible, "a PDU has an impossible length")?;
        if input.len() < length {
            return Ok(None);
        }
        let pdu = input.split_to(length).freeze();
        let mut fields = &pdu[COMMON_BYTES..];
        match pdu[0] {
            IC_RESPONSE => decode_initialized(&pdu).map(Some),
            C2H_TERMINATION => Err(HostError::Protocol(format!(
                "the target ended the connection with fatal error {:#x}, information {:#x}",
                fields.get_u16_le(),
                fields.get_u32_le(),
            ))),
            kind @ (CAPSULE_RESPONSE | C2H_DATA | R2T) => {
                let data = self.verify(&pdu, kind == C2H_DATA)?;
                decode_fields(kind, pdu[1], fields, data).map(Some)
            }
            kind => Err(HostError::Protocol(format!("a PDU has the type {kind}"))),
        }
    }

    /// Checks the framing and the digests, and returns the data.
    fn verify(self, pdu: &Bytes, has_data: bool) -> Result<Bytes, HostError> {
        let (header, rest) = pdu.split_at(HEADER_BYTES.into());
        require(pdu[2] == HEADER_BYTES, "a header has the wrong length")?;
        let flags = pdu[1] & (HEADER_DIGEST | DATA_DIGEST);
        require(flags == self.flags(has_data), "wrong digest flags")?;
        let is_intact = !self.has_digests || rest.starts_with(&digest(header));
        require(is_intact, "wrong header digest")?;
        let start = header.len() + self.digest_bytes();
        if !has_data {
            return require(pdu.len() == start, "unexpected data").map(|()| Bytes::new());
        }
        let end = pdu.len() - self.digest_bytes();
        let is_placed = usize::from(pdu[3]) == start && start < end;
        require(is_placed, "data is missing or misplaced")?;
        let data = pdu.slice(start..end);
        let is_intact = !self.has_digests || pdu.ends_with(&digest(&data));
        require(is_intact, "wrong data digest").map(|()| data)
    }
}

fn decode_initialized(pdu: &[u8]) -> Result<Pdu, HostError> {
    let is_whole = pdu.len() == usize::from(IC_BYTES) && pdu[2] == IC_BYTES;
    require(is_whole, "ICResp has the wrong length")?;
    require(
        pdu[8..11] == [0; 3],
        "ICResp wants another format or alignment",
    )?;
    let data_bytes_max = (&pdu[12..]).get_u32_le() as usize;
    let is_valid = data_bytes_max >= 4096 && data_bytes_max.is_multiple_of(4);
    require(is_valid, "MAXH2CDATA is invalid")?;
    Ok(Pdu::Initialized {
        digests: pdu[11],
        data_bytes_max,
    })
}

fn decode_fields(kind: u8, flags: u8, mut fields: &[u8], data: Bytes) -> Result<Pdu, HostError> {
    if kind == CAPSULE_RESPONSE {
        let (result, _head) = (fields.get_u64_le(), fields.get_u16_le());
        return Ok(Pdu::Response {
            result,
            queue: fields.get_u16_le(),
            id: fields.get_u16_le(),
            status: fields.get_u16_le() >> 1,
        });
    }
    let (id, tag) = (fields.get_u16_le(), fields.get_u16_le());
    let (offset, length) = (fields.get_u32_le() as usize, fields.get_u32_le() as usize);
    if kind == R2T {
        return Ok(Pdu::ReadyToTransfer {
            id,
            tag,
            offset,
            length,
        });
    }
    require(length == data.len(), "DATAL differs from the PDU's data")?;
    Ok(Pdu::Data {
        id,
        offset,
        data,
        is_last: flags & LAST != 0,
        is_success: flags & SUCCESS != 0,
    })
}

fn digest(bytes: &[u8]) -> [u8; DIGEST_BYTES] {
    crc32c::crc32c(bytes).to_le_bytes()
}

pub(super) fn narrow(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a transfer is shorter than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_returned_only_when_whole_and_intact() {
        let codec = Codec { has_digests: true };
        let data = Bytes::from_static(b"123456789");
        let fields = [7, 0, 0, 0, 4, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0];
        let pdu = codec.encode(C2H_DATA, LAST, &fields, data.clone()).concat();
        assert_eq!(pdu[..8], [7, 7, 24, 28, 41, 0, 0, 0]);
        // The check value of CRC-32C.
        assert!(pdu.ends_with(&0xe306_9283_u32.to_le_bytes()));
        let decode = |bytes: &[u8]| codec.decode(&mut BytesMut::from(bytes));
        let expected = Pdu::Data {
            id: 7,
            offset: 4,
            data,
            is_last: true,
            is_success: false,
        };
        assert_eq!(decode(&pdu), Ok(Some(expected)));
        for at in 0..pdu.len() {
            assert_eq!(decode(&pdu[..at]), Ok(None));
            let mut damaged = pdu.clone();
            damaged[at] ^= 1;
            assert!(!matches!(decode(&damaged), Ok(Some(_))), "{at}");
        }
    }
}
