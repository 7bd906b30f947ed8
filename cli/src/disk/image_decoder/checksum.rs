//! The checksums that come with an image: in an OVF manifest, or in the headers of its download.
//!
//! Does not: check those inside a compressed file or a virtual disk (the decoding program does), or
//! a manifest's signature.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use sha2::Digest;

use super::{BLOCK_BYTES, Decoder, progress_line};

/// A manifest takes about 100 bytes for each file.
pub(super) const MANIFEST_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// What some bytes must hash to. The greater of two has the stronger algorithm.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Checksum(Algorithm, Vec<u8>);

impl Checksum {
    /// `digest` is in hexadecimal or in base64. `None` if it is not one of a known `algorithm`.
    fn parse(algorithm: &str, digest: &str) -> Option<Self> {
        let name = algorithm.trim().to_ascii_lowercase();
        // OpenSSL 3 writes SHA2-256, and RFC 3230 has SHA for SHA-1.
        let (algorithm, length) = match &*name.replace("sha2-", "sha").replace('-', "") {
            "crc32" => (Algorithm::Crc32, 4),
            "crc32c" => (Algorithm::Crc32c, 4),
            "crc64nvme" => (Algorithm::Crc64Nvme, 8),
            "md5" => (Algorithm::Md5, 16),
            "sha" | "sha1" => (Algorithm::Sha1, 20),
            "sha256" => (Algorithm::Sha256, 32),
            "sha384" => (Algorithm::Sha384, 48),
            "sha512" => (Algorithm::Sha512, 64),
            _ => return None,
        };
        // RFC 9530 puts it between colons.
        let digest = digest.trim().trim_matches(':');
        let readings = [hex::decode(digest).ok(), STANDARD.decode(digest).ok()];
        let bytes = (readings.into_iter().flatten()).find(|it| it.len() == length)?;
        Some(Self(algorithm, bytes))
    }

    /// The strongest that the header fields of an HTTP response give for its body.
    pub(super) fn of_response(headers: &str) -> Option<Self> {
        // Google Cloud Storage decompresses such an object, and sends the hashes of what it stores.
        let stored_compressed = "x-goog-stored-content-encoding: gzip";
        let lowercase = headers.to_ascii_lowercase();
        let is_transcoded = lowercase.contains(stored_compressed);
        // S3 then sends a hash of the parts' hashes. Its ending `-N` does not parse either.
        let is_composite = lowercase.contains("x-amz-checksum-type: composite");
        let mut found = Vec::new();
        for (name, value) in headers.lines().filter_map(|line| line.split_once(':')) {
            match &*name.to_ascii_lowercase() {
                "x-goog-hash" if is_transcoded => {}
                "content-digest" | "repr-digest" | "digest" | "x-goog-hash" => {
                    let pairs = value.split(',').filter_map(|pair| pair.split_once('='));
                    found.extend(pairs.filter_map(|(kind, digest)| Self::parse(kind, digest)));
                }
                "content-md5" => found.extend(Self::parse("md5", value)),
                other => {
                    let of_s3 = other.strip_prefix("x-amz-checksum-");
                    let of_s3 = of_s3.filter(|_| !is_composite);
                    let kind = other.strip_prefix("x-checksum-").or(of_s3);
                    found.extend(kind.and_then(|kind| Self::parse(kind, value)));
                }
            }
        }
        found.into_iter().max()
    }

    /// The strongest `X-Checksum-*` in the `headers` of some responses. A redirect gives it for
    /// the file that it leads to, whereas its other digests may be of its own body.
    pub(super) fn of_redirects(headers: &str) -> Option<Self> {
        let lines = headers.lines();
        let lines = lines.filter(|it| it.to_ascii_lowercase().starts_with("x-checksum-"));
        lines.filter_map(Self::of_response).max()
    }
}

pub(super) fn is_manifest(name: &str) -> bool {
    // macOS stores a file's attributes in `._NAME`.
    name.to_ascii_lowercase().ends_with(".mf") && !base_name(name).starts_with("._")
}

pub(super) fn base_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

/// The algorithm, path and digest in `SHA256(a.vmdk)= 0f3c…` (DMTF DSP0243), or in `0f3c…  a.vmdk`
/// as `sha256sum` and its kin write it.
fn manifest_fields(line: &str) -> Option<(&str, &str, &str)> {
    let (digest, path) = line.trim().split_once([' ', '\t']).unwrap_or_default();
    if !digest.is_empty() && digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let algorithm = match digest.len() {
            32 => "md5",
            40 => "sha1",
            96 => "sha384",
            128 => "sha512",
            _ => "sha256",
        };
        return Some((algorithm, path.trim_start().trim_start_matches('*'), digest));
    }
    let (algorithm, rest) = line.split_once('(')?;
    let (path, rest) = rest.rsplit_once(')')?;
    Some((algorithm, path, rest.trim_start().trim_start_matches('=')))
}

/// Whether a manifest in `directory` means its file `name` by `listed`. A dead path is
/// from where the manifest was made.
fn is_listed_as(directory: &Path, name: &str, listed: &str) -> bool {
    let real = |path: &str| directory.join(path).canonicalize().ok();
    base_name(listed) == base_name(name) && (real(listed).is_none() || real(listed) == real(name))
}

/// The file's name and its checksum in a line of a manifest.
pub(super) fn manifest_line(line: &str) -> anyhow::Result<(&str, Checksum)> {
    let parse = || {
        let (algorithm, name, digest) = manifest_fields(line)?;
        Some((base_name(name), Checksum::parse(algorithm, digest)?))
    };
    parse().with_context(|| {
        let line = format!("{line:.100}");
        format!("its manifest's line {line:?} is not a checksum of a known kind")
    })
}

impl Decoder {
    /// Whether the bytes `range` of `file` have the `expected` checksum.
    pub(super) fn has_checksum(
        &self,
        file: &File,
        range: Range<u64>,
        expected: &Checksum,
    ) -> io::Result<bool> {
        let length = expected.1.len();
        let digest = match expected.0 {
            Algorithm::Crc32 => self.crc((CrcAlgorithm::Crc32IsoHdlc, length), file, range),
            Algorithm::Crc32c => self.crc((CrcAlgorithm::Crc32Iscsi, length), file, range),
            Algorithm::Crc64Nvme => self.crc((CrcAlgorithm::Crc64Nvme, length), file, range),
            Algorithm::Md5 => self.digest::<md5::Md5>(file, range),
            Algorithm::Sha1 => self.digest::<sha1::Sha1>(file, range),
            Algorithm::Sha256 => self.digest::<sha2::Sha256>(file, range),
            Algorithm::Sha384 => self.digest::<sha2::Sha384>(file, range),
            Algorithm::Sha512 => self.digest::<sha2::Sha512>(file, range),
        };
        Ok(digest? == expected.1)
    }

    fn digest<D: Digest>(&self, file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut hasher = D::new();
        self.verify_blocks(file, range, |block| hasher.update(block))?;
        Ok(hasher.finalize().to_vec())
    }

    /// A CRC of `length` bytes, big-endian as S3 and Google Cloud Storage send it.
    fn crc(
        &self,
        (algorithm, length): (CrcAlgorithm, usize),
        file: &File,
        range: Range<u64>,
    ) -> io::Result<Vec<u8>> {
        let mut crc = crc_fast::Digest::new(algorithm);
        self.verify_blocks(file, range, |block| crc.update(block))?;
        let value = crc_fast::Digest::finalize(&crc).to_be_bytes();
        Ok(value[value.len() - length..].to_vec())
    }

    /// Passes the bytes `range` of `file` to `update`, and shows the progress.
    fn verify_blocks(
        &self,
        file: &File,
        range: Range<u64>,
        mut update: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        let size_bytes = Some(range.end - range.start);
        for offset in range.clone().step_by(BLOCK_BYTES) {
            block.truncate(usize::try_from(range.end - offset).unwrap_or(BLOCK_BYTES));
            file.read_exact_at(&mut block, offset)?;
            update(&block);
            self.show(progress_line("verifying", offset - range.start, size_bytes));
        }
        Ok(())
    }

    /// Checks `file`, which is called `name`, against the manifests in its `directory` that list it.
    /// An unpacked OVA and an OVF export have one.
    #[expect(
        clippy::disallowed_methods,
        reason = "the user's files are no part of a node's disk"
    )]
    pub(super) fn check_beside(
        &self,
        file: &File,
        directory: &Path,
        name: &str,
    ) -> anyhow::Result<()> {
        // The directory of a bare name is the empty path. One that cannot be listed shows no manifest.
        let entries = std::fs::read_dir(directory.join(".")).into_iter().flatten();
        for path in entries.flatten().map(|entry| entry.path()) {
            let is_small = |it: std::fs::Metadata| it.is_file() && it.len() <= MANIFEST_BYTES_MAX;
            if !is_manifest(&path.to_string_lossy()) || !path.metadata().is_ok_and(is_small) {
                continue;
            }
            // It may be another user's, and about other files.
            let text = hedgerow_env::text::decode_lossy(&std::fs::read(&path).unwrap_or_default());
            for line in text.lines() {
                if !manifest_fields(line).is_some_and(|it| is_listed_as(directory, name, it.1)) {
                    continue;
                }
                let (_, expected) = manifest_line(line)?;
                ensure!(
                    self.has_checksum(file, 0..file.metadata()?.len(), &expected)?,
                    "{name:?} does not have the checksum in {}: fetch it again, or remove that \
                     manifest if you have changed the image",
                    path.display()
                );
            }
        }
        Ok(())
    }
}
