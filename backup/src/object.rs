//! An object is a chunk or a page: a gzip file that is named by the SHA-256 of its contents. Pure.

use std::fmt;

use libdeflater::{CompressionLvl, Compressor};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// A chunk covers this many bytes of a disk, from a multiple of it. Encryption adds a little.
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
const CONTENTS_BYTES_MAX: usize = 1 << 20;
/// A stored object: deflate adds little to what it cannot compress.
pub(crate) const STORED_BYTES_MAX: usize = 2 * CONTENTS_BYTES_MAX;
/// Deflate, no name, no time, unknown system (RFC 1952 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The fastest level: a backup should wait for the network, not for the processor.
const DEFLATE_LEVEL: i32 = 1;
/// A sample takes this many bytes from each stride. The stride is no multiple of a block size, so
/// the sample falls on all parts of the blocks.
const SAMPLE_BYTES: usize = 1 << 10;
const SAMPLE_STRIDE: usize = 31 << 10;

/// A SHA-256. Its text is 64 lower-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Hash(pub(crate) [u8; 32]);

impl Hash {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let hash = digest(&SHA256, bytes);
        Self(hash.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        unhex(text)?.try_into().ok().map(Self)
    }

    /// Where the object is in a repository.
    pub(crate) fn key(&self) -> String {
        format!("{}/{self}", folder(self.0[0]))
    }
}

/// The folder of the objects whose hashes start with this byte.
pub(crate) fn folder(first: u8) -> String {
    format!("chunks/{first:02x}")
}

pub(crate) fn is_hex(text: &str) -> bool {
    (text.bytes()).all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Refuses upper case, so that an object has only one name.
pub(crate) fn unhex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok().filter(|_| is_hex(text))
}

impl fmt::Display for Hash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> Self {
        hash.to_string()
    }
}

impl TryFrom<String> for Hash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a SHA-256")
    }
}

/// Whether every byte of `data` is zero.
pub fn is_zero(data: &[u8]) -> bool {
    // Comparing slices is `memcmp` in every build profile.
    static ZEROS: [u8; 4096] = [0; 4096];
    (data.chunks(ZEROS.len())).all(|part| *part == ZEROS[..part.len()])
}

fn trailer(contents: &[u8]) -> Vec<u8> {
    let length = u32::try_from(contents.len()).expect("an object has about 1 MiB at most");
    [crc32fast::hash(contents), length]
        .map(u32::to_le_bytes)
        .concat()
}

/// Deflates `contents` if that is worth its time, and otherwise only frames them.
pub(crate) fn deflate(contents: &[u8]) -> Vec<u8> {
    let level = match is_compressible(contents) {
        true => DEFLATE_LEVEL,
        false => 0,
    };
    deflate_at(level, contents)
}

fn deflate_at(level: i32, contents: &[u8]) -> Vec<u8> {
    let mut compressor = Compressor::new(CompressionLvl::new(level).expect("a level of deflate"));
    let mut deflated = vec![0; compressor.deflate_compress_bound(contents.len())];
    let length = compressor.deflate_compress(contents, &mut deflated);
    deflated.truncate(length.expect("the bound is enough"));
    deflated
}

/// Whether a sample of `contents` shrinks by 2 % or more. Short contents are not sampled.
fn is_compressible(contents: &[u8]) -> bool {
    if contents.len() < 8 * SAMPLE_STRIDE {
        return true;
    }
    let strides = contents.chunks(SAMPLE_STRIDE);
    let parts = strides.map(|stride| &stride[..SAMPLE_BYTES.min(stride.len())]);
    let sample = Vec::from_iter(parts).concat();
    deflate_at(DEFLATE_LEVEL, &sample).len() * 50 <= sample.len() * 49
}

pub(crate) fn inflate(deflated: &[u8]) -> Option<Vec<u8>> {
    miniz_oxide::inflate::decompress_to_vec_with_limit(deflated, STORED_BYTES_MAX).ok()
}

/// What an object holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contents {
    Plain,
    /// Compressing them would only take time.
    Sealed,
}

pub(crate) fn pack(contents: &[u8], kind: Contents) -> Vec<u8> {
    let deflated = match kind {
        Contents::Plain => deflate(contents),
        Contents::Sealed => deflate_at(0, contents),
    };
    [&GZIP_HEADER[..], &deflated, &trailer(contents)].concat()
}

/// The contents of the object `hash`, or what is wrong with it.
pub(crate) fn unpack(stored: &[u8], hash: Hash) -> Result<Vec<u8>, &'static str> {
    const CHANGED: &str = "is truncated or changed";
    let rest = stored.strip_prefix(&GZIP_HEADER).ok_or(CHANGED)?;
    let (deflated, end) = rest.split_last_chunk::<8>().ok_or(CHANGED)?;
    let contents = inflate(deflated).ok_or(CHANGED)?;
    // The hash alone would pass a file that `gzip` refuses.
    if end[..] != trailer(&contents) {
        return Err(CHANGED);
    }
    match Hash::of(&contents) == hash {
        true => Ok(contents),
        false => Err("holds other data than its name says"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_of_format_version_1_stays_readable() {
        let name = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let stored = b"\x1f\x8b\x08\0\0\0\0\0\0\xffKLJ\x06\0\xc2\x41\x24\x35\x03\0\0\0";
        let hash = Hash::parse(name).unwrap();
        assert_eq!(unpack(stored, hash).unwrap(), b"abc");
        assert_eq!(
            unpack(&pack(b"abc", Contents::Plain), hash).unwrap(),
            b"abc"
        );
        assert_eq!(hash.key(), format!("chunks/ba/{name}"));
    }

    #[test]
    fn random_data_is_only_framed_and_data_with_some_zeros_is_compressed() {
        let hashes = (0..1_u32 << 15).map(|index| Hash::of(&index.to_le_bytes()).0);
        let mut contents = Vec::from_iter(hashes.flatten());
        assert!(!is_compressible(&contents));
        assert_eq!(inflate(&deflate(&contents)).unwrap(), contents);
        for block in contents.chunks_mut(4096) {
            block[3584..].fill(0);
        }
        assert!(deflate(&contents).len() < contents.len() * 9 / 10);
    }

    #[test]
    fn every_truncation_and_every_inverted_byte_is_found() {
        let contents = b"hedgerow ".repeat(40);
        let (stored, hash) = (pack(&contents, Contents::Plain), Hash::of(&contents));
        for index in 0..stored.len() {
            assert!(unpack(&stored[..index], hash).is_err(), "{index}");
            let mut changed = stored.clone();
            changed[index] ^= 0xff;
            assert!(unpack(&changed, hash).is_err(), "{index}");
        }
    }
}
