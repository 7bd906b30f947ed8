//! The two ciphers, both with a 24-byte nonce whose first part derives a subkey.
//!
//! XChaCha20-Poly1305 is that of draft-irtf-cfrg-xchacha-03. For AES-256-GCM, HKDF-Expand with
//! SHA-256 (RFC 5869) derives the subkey, so that random nonces do not wear a data key out.
//! Rows take XChaCha20-Poly1305 from the crate `chacha20poly1305`. Units get the same bytes from
//! HChaCha20 and ring, which is twice as fast (docs/format/sealed-units.md).
//! Does not: draw nonces, or lay out a seal.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use hedgerow_protocol::Encryption;
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Tag, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk};
use zeroize::Zeroizing;

pub(super) const KEY_BYTES: usize = 32;
pub(super) const NONCE_BYTES: usize = 24;
pub(super) const TAG_BYTES: usize = 16;

/// What precedes the first half of the nonce in HKDF's `info`.
const AES_LABEL: &[u8] = b"hedgerow aes-256-gcm";

pub(super) type Nonce = [u8; NONCE_BYTES];

/// A cipher; its number is the first byte of a seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cipher {
    XChaCha20Poly1305 = 1,
    Aes256Gcm = 2,
}

impl Cipher {
    pub(super) fn of(encryption: Encryption) -> Option<Self> {
        match encryption {
            Encryption::None => None,
            Encryption::XChaCha20Poly1305 => Some(Self::XChaCha20Poly1305),
            Encryption::Aes256Gcm => Some(Self::Aes256Gcm),
        }
    }
}

/// What is sealed. It selects the implementation, and has no effect on the bytes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Payload {
    Unit,
    Row,
}

/// A keyed cipher, for one nonce and those that differ from it only in their last 8 bytes.
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation for each unit"
)]
pub(super) enum Aead {
    Ring(Subkey),
    RustCrypto(XChaCha20Poly1305),
}

impl Aead {
    pub(super) fn new(
        cipher: Cipher,
        payload: Payload,
        key: &[u8; KEY_BYTES],
        nonce: &Nonce,
    ) -> Self {
        match (cipher, payload) {
            (Cipher::XChaCha20Poly1305, Payload::Row) => {
                Self::RustCrypto(XChaCha20Poly1305::new(key.into()))
            }
            _ => Self::Ring(Subkey::derive(cipher, key, nonce)),
        }
    }

    /// Encrypts `bytes` in place, and returns the tag.
    pub(super) fn seal(
        &self,
        nonce: &Nonce,
        associated: &[u8],
        bytes: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        match self {
            Self::Ring(subkey) => {
                let tag = subkey.seal(nonce, associated, bytes);
                tag.as_ref().try_into().expect("a tag has 16 bytes")
            }
            Self::RustCrypto(cipher) => {
                let tag = cipher.encrypt_inout_detached(nonce.into(), associated, bytes.into());
                tag.expect("a row is far below the cipher's limit").into()
            }
        }
    }

    /// Decrypts `bytes` in place. False if they are not authentic; they must not be used then.
    #[must_use]
    pub(super) fn open(
        &self,
        nonce: &Nonce,
        associated: &[u8],
        bytes: &mut [u8],
        tag: [u8; TAG_BYTES],
    ) -> bool {
        match self {
            Self::Ring(subkey) => subkey.open(nonce, associated, bytes, tag),
            Self::RustCrypto(cipher) => cipher
                .decrypt_inout_detached(nonce.into(), associated, bytes.into(), &tag.into())
                .is_ok(),
        }
    }
}

/// The key for all nonces that differ only in their last 8 bytes.
pub(super) struct Subkey {
    cipher: Cipher,
    key: LessSafeKey,
}

impl Subkey {
    fn derive(cipher: Cipher, key: &[u8; KEY_BYTES], nonce: &Nonce) -> Self {
        let key = match cipher {
            Cipher::XChaCha20Poly1305 => {
                let input: &[u8; 16] = nonce.first_chunk().expect("16 of 24 bytes");
                let subkey = chacha20::hchacha::<chacha20::R20>(key.into(), input.into());
                let subkey = Zeroizing::new(subkey.0);
                UnboundKey::new(&CHACHA20_POLY1305, subkey.as_slice()).expect("32 bytes")
            }
            Cipher::Aes256Gcm => expand(key, &[AES_LABEL, &nonce[..12]]),
        };
        let key = LessSafeKey::new(key);
        Self { cipher, key }
    }

    fn short_nonce(&self, nonce: &Nonce) -> ring::aead::Nonce {
        let mut short = *nonce.last_chunk::<12>().expect("12 of 24 bytes");
        if self.cipher == Cipher::XChaCha20Poly1305 {
            short[..4].fill(0);
        }
        ring::aead::Nonce::assume_unique_for_key(short)
    }

    /// Encrypts `bytes` in place.
    fn seal(&self, nonce: &Nonce, associated: &[u8], bytes: &mut [u8]) -> Tag {
        let (nonce, associated) = (self.short_nonce(nonce), Aad::from(associated));
        let tag = (self.key).seal_in_place_separate_tag(nonce, associated, bytes);
        tag.expect("a unit is far below the cipher's limit")
    }

    /// Decrypts `bytes` in place. False if they are not authentic; they must not be used then.
    #[must_use]
    fn open(
        &self,
        nonce: &Nonce,
        associated: &[u8],
        bytes: &mut [u8],
        tag: [u8; TAG_BYTES],
    ) -> bool {
        let (nonce, associated) = (self.short_nonce(nonce), Aad::from(associated));
        let opened =
            (self.key).open_in_place_separate_tag(nonce, associated, tag.into(), bytes, 0..);
        opened.is_ok()
    }
}

fn expand(key: &[u8; KEY_BYTES], info: &[&[u8]]) -> UnboundKey {
    let key = Prk::new_less_safe(HKDF_SHA256, key);
    let subkey = key.expand(info, &AES_256_GCM).expect("one block");
    UnboundKey::from(subkey)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Bytes that count up from `first`.
    pub(in crate::cipher) fn counting<const N: usize>(first: u8) -> [u8; N] {
        let mut numbers = first..=u8::MAX;
        [(); N].map(|()| numbers.next().unwrap())
    }

    /// Seals the inputs of draft-irtf-cfrg-xchacha-03, A.3.1: the first 16 bytes, and the tag.
    fn sunscreen(cipher: Cipher) -> [String; 2] {
        let plain = b"Ladies and Gentlemen of the class of '99: If I could offer you only one tip \
            for the future, sunscreen would be it.";
        let associated = [&counting::<4>(0x50)[..], &counting::<8>(0xc0)].concat();
        let (nonce, mut bytes) = (counting(0x40), plain.to_vec());
        let subkey = Subkey::derive(cipher, &counting(0x80), &nonce);
        let tag = subkey.seal(&nonce, &associated, &mut bytes);
        let sealed = [hex::encode(&bytes[..16]), hex::encode(tag.as_ref())];
        assert!(subkey.open(
            &nonce,
            &associated,
            &mut bytes,
            tag.as_ref().try_into().unwrap()
        ));
        assert_eq!(bytes, plain);
        sealed
    }

    #[test]
    fn xchacha20_poly1305_gives_the_drafts_vector() {
        let published = [
            "bd6d179d3e83d43b9576579493c0e939",
            "c0875924c1c7987947deafd8780acf49",
        ];
        assert_eq!(sunscreen(Cipher::XChaCha20Poly1305), published);
    }

    #[test]
    fn each_xchacha20_poly1305_opens_what_the_other_seals() {
        let (key, mut nonce) = (counting(0x80), counting(0x40));
        let [unit, row] = [Payload::Unit, Payload::Row]
            .map(|payload| Aead::new(Cipher::XChaCha20Poly1305, payload, &key, &nonce));
        assert!(matches!(
            (&unit, &row),
            (Aead::Ring(_), Aead::RustCrypto(_))
        ));
        for length in [0, 1, 15, 16, 17, 63, 64, 65, 255, 257, 4096, 65_536] {
            let plain: Vec<u8> = (0..251).cycle().take(length).collect();
            let associated = &plain[..length.min(44)];
            nonce[NONCE_BYTES - 2] += 1;
            for (sealer, opener) in [(&unit, &row), (&row, &unit)] {
                let mut bytes = plain.clone();
                let tag = sealer.seal(&nonce, associated, &mut bytes);
                assert!(!opener.open(&nonce, b"other", &mut bytes.clone(), tag));
                assert!(opener.open(&nonce, associated, &mut bytes, tag));
                assert_eq!(bytes, plain);
            }
        }
    }

    fn aes_tag(key: UnboundKey) -> String {
        let (cipher, key) = (Cipher::Aes256Gcm, LessSafeKey::new(key));
        hex::encode(
            Subkey { cipher, key }
                .seal(&[0; 24], &[], &mut [0; 16])
                .as_ref(),
        )
    }

    fn bytes_of(digits: &str) -> [u8; 32] {
        hex::decode(digits).unwrap().try_into().unwrap()
    }

    #[test]
    fn aes_256_gcm_and_its_subkey_give_the_published_vectors() {
        let key = |bytes: [u8; 32]| UnboundKey::new(&AES_256_GCM, &bytes).unwrap();
        // Test case 14 of the GCM specification.
        assert_eq!(aes_tag(key([0; 32])), "d0d1c8a799996bf0265b98b5d48ab919");
        // RFC 5869, A.1.
        let input = bytes_of("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5");
        let output = bytes_of("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf");
        let subkey = expand(&input, &[&counting::<10>(0xf0)]);
        assert_eq!(aes_tag(subkey), aes_tag(key(output)));
        // Both together, as OpenSSL computes it.
        let both = [
            "73181c6a68baea6a4d9d6d54f4fd0aff",
            "27429c676d92026b46aa641eafaa15ae",
        ];
        assert_eq!(sunscreen(Cipher::Aes256Gcm), both);
    }
}
