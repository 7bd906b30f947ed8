//! S3's additional checksums: computing them, storing them, and combining those of parts.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_protocol::Attributes;
use s3s::crypto::{self, Checksum as _};

use crate::error::{Error, Result};
use crate::request::Request;

/// The note of an object that holds its checksum.
pub(crate) const NOTE: &str = "s3.checksum";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    const ALL: [Self; 5] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    pub(crate) fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
        }
    }

    pub(crate) fn named(name: &str) -> Result<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|one| one.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| error!(NotImplemented, "the checksum {name:?} is not supported"))
    }

    pub(crate) fn of_header(name: &str) -> Result<Self> {
        let name = name.to_ascii_lowercase();
        Self::named(name.strip_prefix("x-amz-checksum-").unwrap_or(&name))
    }

    /// The one that a request asks the gateway to compute.
    pub(crate) fn requested(request: &Request) -> Result<Option<Self>> {
        let name = request.header("x-amz-checksum-algorithm");
        name.map(Self::named).transpose()
    }

    /// A CRC's width in bytes, and its reflected polynomial.
    fn polynomial(self) -> Option<(usize, u64)> {
        match self {
            Self::Crc32 => Some((4, 0xedb8_8320)),
            Self::Crc32c => Some((4, 0x82f6_3b78)),
            Self::Crc64Nvme => Some((8, 0x9a6c_9329_ac4b_c9b5)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    pub(crate) fn is_crc(self) -> bool {
        self.polynomial().is_some()
    }
}

/// A checksum as clients see it: in base64, with `-PARTS` after it if it is composite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) algorithm: Algorithm,
    pub(crate) value: String,
}

/// As it is stored.
impl fmt::Display for Checksum {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.algorithm.name(), self.value)
    }
}

impl Checksum {
    /// The one in a request's headers.
    pub(crate) fn of_request(request: &Request) -> Result<Option<Self>> {
        let mut found = None;
        for (name, value) in &request.headers {
            let suffix = name.strip_prefix("x-amz-checksum-");
            if matches!(suffix, None | Some("algorithm" | "mode" | "type")) {
                continue;
            }
            let (algorithm, value) = (Algorithm::of_header(name)?, value.clone());
            if found.replace(Self { algorithm, value }).is_some() {
                refuse!(InvalidRequest, "a request has at most one checksum");
            }
        }
        Ok(found)
    }

    /// Those of a stored note, which separates them with spaces.
    pub(crate) fn of_note(note: &str) -> impl Iterator<Item = Self> {
        note.split(' ').filter_map(|text| {
            let (name, value) = text.split_once(':')?;
            let (algorithm, value) = (Algorithm::named(name).ok()?, value.into());
            Some(Self { algorithm, value })
        })
    }

    pub(crate) fn of_object(attributes: &Attributes) -> Option<Self> {
        Self::of_note(attributes.notes.get(NOTE)?).next()
    }

    /// The value of `ChecksumType`.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value.contains('-') {
            true => "COMPOSITE",
            false => "FULL_OBJECT",
        }
    }

    /// The name of its XML element.
    pub(crate) fn element(&self) -> String {
        format!("Checksum{}", self.algorithm.name())
    }

    pub(crate) fn mismatch(&self) -> Error {
        error!(
            BadDigest,
            "the {} checksum does not match",
            self.algorithm.name()
        )
    }

    fn bytes(&self) -> Vec<u8> {
        BASE64_STANDARD.decode(&self.value).unwrap_or_default()
    }

    /// The checksum of the parts' checksums.
    pub(crate) fn composite(algorithm: Algorithm, parts: &[(Self, u64)]) -> Self {
        let mut hasher = Hasher::new(algorithm);
        parts
            .iter()
            .for_each(|(part, _)| hasher.update(&part.bytes()));
        let mut checksum = hasher.finish();
        checksum.value += &format!("-{}", parts.len());
        checksum
    }

    /// The CRC of the parts' bytes together, from the CRC and size of each.
    pub(crate) fn combined(algorithm: Algorithm, parts: &[(Self, u64)]) -> Option<Self> {
        let (bytes, polynomial) = algorithm.polynomial()?;
        let field = Field {
            one: 1 << (bytes * 8 - 1),
            polynomial,
        };
        // Most parts have the same size, so the last shift is kept.
        let (mut crc, mut shift) = (0, (0, field.one));
        for (part, size) in parts {
            if shift.0 != *size {
                shift = (*size, field.shift(*size));
            }
            let digits = part.bytes().into_iter();
            let next = digits.fold(0, |value, byte| value << 8 | u64::from(byte));
            crc = field.multiply(crc, shift.1) ^ next;
        }
        let value = BASE64_STANDARD.encode(&crc.to_be_bytes()[8 - bytes..]);
        Some(Self { algorithm, value })
    }
}

/// Polynomials over GF(2) modulo a CRC's, reflected: the highest bit is the constant term.
struct Field {
    one: u64,
    polynomial: u64,
}

impl Field {
    fn multiply(&self, left: u64, mut right: u64) -> u64 {
        let (mut product, mut term) = (0, self.one);
        while term != 0 {
            if left & term != 0 {
                product ^= right;
            }
            right = (right >> 1) ^ ((right & 1) * self.polynomial);
            term >>= 1;
        }
        product
    }

    /// What appending so many bytes multiplies a CRC by: x to the power of their bits.
    fn shift(&self, mut bytes: u64) -> u64 {
        let (mut power, mut square) = (self.one, self.one >> 8);
        while bytes != 0 {
            if bytes & 1 == 1 {
                power = self.multiply(power, square);
            }
            square = self.multiply(square, square);
            bytes >>= 1;
        }
        power
    }
}

/// Computes one checksum.
pub(crate) enum Hasher {
    Crc32(crypto::Crc32),
    Crc32c(crypto::Crc32c),
    Crc64Nvme(crypto::Crc64Nvme),
    Sha1(crypto::Sha1),
    Sha256(crypto::Sha256),
}

impl Hasher {
    pub(crate) fn new(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Crc32 => Self::Crc32(crypto::Crc32::new()),
            Algorithm::Crc32c => Self::Crc32c(crypto::Crc32c::new()),
            Algorithm::Crc64Nvme => Self::Crc64Nvme(crypto::Crc64Nvme::new()),
            Algorithm::Sha1 => Self::Sha1(crypto::Sha1::new()),
            Algorithm::Sha256 => Self::Sha256(crypto::Sha256::new()),
        }
    }

    pub(crate) fn algorithm(&self) -> Algorithm {
        match self {
            Self::Crc32(_) => Algorithm::Crc32,
            Self::Crc32c(_) => Algorithm::Crc32c,
            Self::Crc64Nvme(_) => Algorithm::Crc64Nvme,
            Self::Sha1(_) => Algorithm::Sha1,
            Self::Sha256(_) => Algorithm::Sha256,
        }
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        match self {
            Self::Crc32(hasher) => hasher.update(data),
            Self::Crc32c(hasher) => hasher.update(data),
            Self::Crc64Nvme(hasher) => hasher.update(data),
            Self::Sha1(hasher) => hasher.update(data),
            Self::Sha256(hasher) => hasher.update(data),
        }
    }

    pub(crate) fn finish(self) -> Checksum {
        let algorithm = self.algorithm();
        let value = match self {
            Self::Crc32(hasher) => BASE64_STANDARD.encode(hasher.finalize()),
            Self::Crc32c(hasher) => BASE64_STANDARD.encode(hasher.finalize()),
            Self::Crc64Nvme(hasher) => BASE64_STANDARD.encode(hasher.finalize()),
            Self::Sha1(hasher) => BASE64_STANDARD.encode(hasher.finalize()),
            Self::Sha256(hasher) => BASE64_STANDARD.encode(hasher.finalize()),
        };
        Checksum { algorithm, value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(algorithm: Algorithm, data: &[u8]) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(data);
        hasher.finish()
    }

    #[test]
    fn the_crcs_of_parts_combine_to_that_of_the_whole() {
        let data: Vec<u8> = (0..70_001_u32).map(|n| (n % 251) as u8).collect();
        let pieces = [&data[..9], &data[9..18], &data[18..18], &data[18..]];
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let parts = pieces.map(|piece| (checksum(algorithm, piece), piece.len() as u64));
            let combined = Checksum::combined(algorithm, &parts);
            assert_eq!(combined, Some(checksum(algorithm, &data)));
        }
    }
}
