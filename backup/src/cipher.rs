//! [`Cipher`]: encrypts the chunks of one disk's backups, and authenticates their manifests. Pure.
//!
//! Invariants: a chunk is named by the hash of its ciphertext, so no name reveals contents and no key
//! is needed to verify or expire; equal chunks have equal ciphertexts, so they are stored once; an
//! AES key seals one plaintext only, since it is derived from that plaintext.

use hedgerow_protocol::{BackupKey, ManifestProof, WrappedBackupKey};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};

use crate::manifest::{Manifest, Protection};
use crate::object::{self, Hash};

const LENGTH_BYTES: usize = 4;
const IV_BYTES: usize = 32;

/// The keys that are derived from a backup's key.
pub(crate) struct Cipher {
    wrapped: WrappedBackupKey,
    ivs: hmac::Key,
    chunks: hmac::Key,
    manifests: hmac::Key,
}

/// The length of the chunk in `sealed`, which needs no key.
pub(crate) fn plain_length(sealed: &[u8]) -> Option<u64> {
    Some(u32::from_le_bytes(*sealed.first_chunk()?).into())
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// All that decides which bytes a restore writes where, or a later backup takes over.
fn authenticated(manifest: &Manifest) -> Vec<u8> {
    let (disk, policy) = (&manifest.disk, &manifest.disk.policy);
    let fields = (
        (&manifest.id, &disk.cluster, disk.id, &manifest.snapshot),
        (manifest.size_bytes, policy.block_size, policy.encryption),
        (&manifest.bucket, &manifest.pages, &manifest.unfinished),
    );
    match &manifest.share {
        Some(share) => serde_json::to_vec(&(fields, share)),
        None => serde_json::to_vec(&fields),
    }
    .expect("it has only string keys")
}

/// The wrapped key of `manifest`, and what shows a node that it is the key of a disk's backup.
pub(crate) fn key_with_proof(manifest: &Manifest) -> Option<(WrappedBackupKey, ManifestProof)> {
    let proof = ManifestProof {
        fields: authenticated(manifest),
        mac: manifest.encryption.as_ref()?.mac.0,
    };
    Some((manifest.wrapped_key()?, proof))
}

impl Cipher {
    pub(crate) fn new(key: &BackupKey, wrapped: WrappedBackupKey) -> Self {
        let key = hmac::Key::new(HMAC_SHA256, &key.0);
        let derive = |purpose: &str| {
            hmac::Key::new(HMAC_SHA256, hmac::sign(&key, purpose.as_bytes()).as_ref())
        };
        Self {
            wrapped,
            ivs: derive("iv"),
            chunks: derive("chunk"),
            manifests: derive("manifest"),
        }
    }

    fn chunk_key(&self, iv: &[u8]) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.chunks, iv).as_ref());
        LessSafeKey::new(key.expect("a hash has the length of a key"))
    }

    /// The IV comes from the compressed bytes: another release may compress the same chunk otherwise.
    pub(crate) fn seal(&self, chunk: &[u8]) -> Vec<u8> {
        let length = u32::try_from(chunk.len()).expect("one chunk").to_le_bytes();
        let mut body = object::deflate(chunk);
        let iv = hmac::sign(&self.ivs, &body);
        let key = self.chunk_key(iv.as_ref());
        let tag = key.seal_in_place_separate_tag(nonce(), Aad::from(length), &mut body);
        [
            &length,
            iv.as_ref(),
            &body,
            tag.expect("one chunk").as_ref(),
        ]
        .concat()
    }

    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (length, rest) = sealed.split_first_chunk::<LENGTH_BYTES>()?;
        let (iv, body) = rest.split_at_checked(IV_BYTES)?;
        let (key, mut body) = (self.chunk_key(iv), body.to_vec());
        let deflated = key.open_in_place(nonce(), Aad::from(length), &mut body);
        object::inflate(deflated.ok()?)
    }

    /// What `manifest` needs as its `encryption`.
    pub(crate) fn protection(&self, manifest: &Manifest) -> Protection {
        self.sign(&authenticated(manifest))
    }

    /// The wrapped key, and the MAC of `fields`.
    pub(crate) fn sign(&self, fields: &[u8]) -> Protection {
        let mac = hmac::sign(&self.manifests, fields);
        Protection {
            master_key: self.wrapped.master.clone(),
            wrapped_key: hex::encode(&self.wrapped.wrapped),
            mac: Hash(mac.as_ref().try_into().expect("SHA-256 has 32 bytes")),
        }
    }

    /// Whether `protection` comes from [`Cipher::sign`] of `fields`.
    pub(crate) fn verifies(&self, fields: &[u8], protection: &Protection) -> bool {
        hmac::verify(&self.manifests, fields, &protection.mac.0).is_ok()
    }

    /// Whether `manifest` is as somebody with this key wrote it.
    pub(crate) fn has_signed(&self, manifest: &Manifest) -> bool {
        (manifest.encryption.as_ref()).is_some_and(|it| self.verifies(&authenticated(manifest), it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cipher(byte: u8) -> Cipher {
        let (master, wrapped) = (String::new(), Vec::new());
        Cipher::new(&BackupKey([byte; 32]), WrappedBackupKey { master, wrapped })
    }

    #[test]
    fn a_chunk_of_format_version_2_stays_readable() {
        let digits = "03000000a591b3de6ff25b7724f427fe40fdf4b44bcea17400497941971e0344549d3268\
                      954536535b5dd49b6d9e46c081606595f975e2d5dc";
        let sealed = object::unhex(digits).unwrap();
        assert_eq!(cipher(1).open(&sealed).unwrap(), b"abc");
        assert_eq!(plain_length(&sealed), Some(3));
    }

    #[test]
    fn only_its_own_key_opens_a_chunk_and_only_unchanged() {
        let chunk = b"hedgerow ".repeat(40);
        let (ours, theirs) = (cipher(1), cipher(2));
        let sealed = ours.seal(&chunk);
        assert_eq!(ours.open(&sealed).as_ref(), Some(&chunk));
        assert!(sealed == ours.seal(&chunk) && sealed != theirs.seal(&chunk));
        assert_eq!(theirs.open(&sealed), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(
                (ours.open(&changed), ours.open(&sealed[..index])),
                (None, None)
            );
        }
    }
}
