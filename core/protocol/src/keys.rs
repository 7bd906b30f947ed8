//! Key rings, and the requests that concern them. Feature level 8; docs/protocol/encryption.md.
//!
//! Invariant: no value here holds an unwrapped key of an encrypted disk.
//! Does not: wrap, unwrap or seal anything (the proxy does).

use std::fmt;

use hedgerow_env::{ContainerId, KeyError, TenantId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Encryption, Extensions, FlattenStep, Policy};

/// What a seal adds to a unit: cipher (1), key id (4), nonce (24) and tag (16).
pub const SEAL_BYTES: u32 = 45;
/// Most rings of one page: with the longest wrapped keys, about 1 MiB.
pub const KEY_PAGE_MAX: usize = 256;

/// Names a key ring: the number of the first family that had it. Never reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyRingId(pub u64);

impl fmt::Display for KeyRingId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "k{}", self.0)
    }
}

/// The keys of one family, or of all deduplicating disks of one tenant and cipher.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRing {
    /// Its identity.
    pub ring: KeyRingId,
    /// The cipher of its disks.
    pub cipher: Encryption,
    /// The tenant whose new deduplicating disks get this ring.
    pub shared_by: Option<TenantId>,
    /// Its keys; `None` until a proxy has drawn them. Their values never change.
    pub keys: Option<RingKeys>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl KeyRing {
    /// The name of the master key that wraps its keys.
    #[must_use]
    pub fn master(&self) -> Option<&str> {
        match &self.keys {
            Some(RingKeys::Wrapped(keys)) => Some(&keys.master),
            Some(RingKeys::Clear(_)) | None => None,
        }
    }
}

/// A ring's keys as the root stores them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RingKeys {
    /// Of unencrypted disks.
    Clear(FingerprintKey),
    /// Of encrypted disks.
    Wrapped(WrappedKeys),
}

/// The key of an unencrypted ring's fingerprints. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FingerprintKey(pub [u8; 32]);

impl fmt::Debug for FingerprintKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// A fingerprint key and data keys, 32 bytes each, wrapped as one secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKeys {
    /// The master key's name.
    pub master: String,
    /// What the key service made of the secret.
    #[serde(with = "crate::codec::byte_string")]
    pub wrapped: Vec<u8>,
    /// A hash of the secret: it exposes a wrong key even if the service authenticates nothing.
    pub check: [u8; 16],
}

/// A command of the root's log. Wrapped keys are refused as changed unless they are under the
/// current master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Replaces the name of the current master key by compare-and-set. Done if it is `master`.
    SetMaster {
        /// The name that the requester saw.
        seen: Option<String>,
        /// The new name.
        master: String,
    },
    /// Gives a ring its keys. Done also if it has some: the proposer reads the ring again.
    Fill {
        /// The ring.
        ring: KeyRingId,
        /// The keys.
        keys: RingKeys,
    },
    /// Replaces a ring's keys by the same keys under the current master key. Done also if they are
    /// under that one already, or the ring is gone.
    Rewrap {
        /// The ring.
        ring: KeyRingId,
        /// The master key that the requester unwrapped them with.
        seen: String,
        /// The keys.
        keys: WrappedKeys,
    },
}

/// A question to the root, answered with a [`KeyPage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyQuery {
    /// No ring: only the current master key.
    Master,
    /// The ring of this disk, also of a deleted one that still has data.
    OfDisk(VirtualDiskId),
    /// At most [`KEY_PAGE_MAX`] rings, ascending.
    Page {
        /// Only later rings; the default for the first page.
        after: KeyRingId,
    },
}

/// The answer to a [`KeyQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The name of the current master key, once there is one.
    pub master: Option<String>,
    /// The rings.
    pub rings: Vec<KeyRing>,
    /// The `after` of the next page; `None` after the last.
    pub next: Option<KeyRingId>,
}

/// Work that needs unwrapped keys, asked of a node with a proxy. No reply holds a key or plaintext.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyedRequest {
    /// Check that keys can be wrapped and unwrapped under the current master key.
    Check,
    /// Draw the keys of a new disk, unless its ring has some.
    Prepare(VirtualDiskId),
    /// Compact a container of a detached disk, for a bounded time.
    Compact(ContainerId),
    /// Flatten a container of a detached clone, for a bounded time.
    Flatten {
        /// The container.
        container: ContainerId,
        /// Where to begin.
        first_block: u32,
    },
    /// Take a turn at a job of erasure coding on a detached disk. Sent from feature level 19 on.
    Code(crate::CodingJob, crate::CodingCursor),
}

/// The reply to a [`KeyedRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyedReply {
    /// Done.
    Done,
    /// The time is over and work is left: ask again.
    NotYet,
    /// The disk is attached, and its holder does this work.
    InUse,
    /// How far the flattening came.
    Flattened(FlattenStep),
    /// This node has no key for it; another may.
    NoKey(KeyError),
    /// It did not succeed; the text says why.
    TryAgain(String),
    /// To `Code`.
    Coded(crate::CodingTurn),
}

impl Policy {
    /// Whether a disk with this policy has a [`KeyRing`].
    #[must_use]
    pub fn has_key_ring(&self) -> bool {
        self.deduplication || self.encryption != Encryption::None
    }
}

envelope! { KeyRing = 155 v 1 }
