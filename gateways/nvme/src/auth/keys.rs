//! The secrets of DH-HMAC-CHAP, and the hashes that turn them into responses.
//!
//! Invariant: `Debug` shows no secret.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

/// A hash function, with the protocol's number for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256 = 1,
    Sha384 = 2,
    Sha512 = 3,
}

impl Hash {
    /// In the controller's order of preference.
    pub(super) const ALL: [Self; 3] = [Self::Sha256, Self::Sha384, Self::Sha512];

    /// The length of its result, and so of challenges and responses.
    pub(super) const fn length(self) -> u8 {
        16 * (self as u8 + 1)
    }

    pub(super) fn digest(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha384 => Sha384::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    pub(super) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        macro_rules! with {
            ($hash:ty) => {{
                let hmac = Hmac::<$hash>::new_from_slice(key).expect("HMAC takes any key");
                hmac.chain_update(message).finalize().into_bytes().to_vec()
            }};
        }
        match self {
            Self::Sha256 => with!(Sha256),
            Self::Sha384 => with!(Sha384),
            Self::Sha512 => with!(Sha512),
        }
    }
}

/// One side's secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    transform: Option<Hash>,
    bytes: Vec<u8>,
}

impl Secret {
    /// `transform` is the number of a hash, as in the text `DHHC-1:0N:`, or 0 for none.
    #[must_use]
    pub fn new(transform: u8, bytes: Vec<u8>) -> Self {
        let transform = Hash::ALL.into_iter().find(|it| *it as u8 == transform);
        Self { transform, bytes }
    }

    /// The key of the side that is called `nqn` (base specification 2.0, 8.13.5.7).
    pub(super) fn key(&self, nqn: &str) -> Vec<u8> {
        match self.transform {
            Some(hash) => hash.hmac(&self.bytes, format!("{nqn}NVMe-over-Fabrics").as_bytes()),
            None => self.bytes.clone(),
        }
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

/// The secrets of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Secrets {
    /// What a host must prove.
    pub host: Secret,
    /// What the controller proves to a host that asks.
    pub controller: Option<Secret>,
}

impl Secrets {
    /// The secrets of both sides.
    #[must_use]
    pub fn new(host: Secret, controller: Option<Secret>) -> Self {
        Self { host, controller }
    }
}
