//! [`Form`]: how a disk, share or bucket stores its data, in the classes that have a world of their own.
//!
//! Invariant: the default form asks for nothing, so a tape without forms keeps its trace.

use hedgerow_admin::{ErasureSetting, PolicyFields};
use hedgerow_env::{Random, Scheme};
use hedgerow_protocol::{Codec, Encryption};
use serde::{Deserialize, Serialize};

/// The part of a policy that changes the stored bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Form {
    pub(crate) codec: Option<Codec>,
    pub(crate) cipher: Option<Encryption>,
    pub(crate) is_deduplicated: bool,
    /// Data is coded a second after it is written.
    pub(crate) scheme: Option<Scheme>,
}

impl Form {
    /// Half of the forms compress, and a third encrypt.
    pub(crate) fn draw(random: &mut Random) -> Self {
        let codec = [Codec::Snappy, Codec::Zstd][random.index(2)];
        let cipher = [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm][random.index(2)];
        Self {
            codec: random.chance(1, 2).then_some(codec),
            cipher: random.chance(1, 3).then_some(cipher),
            ..Self::default()
        }
    }

    /// Whether a cluster of so many nodes can hold its fragments. Deduplicated data is never coded.
    pub(crate) fn fits(self, nodes: u16) -> bool {
        (self.scheme).is_none_or(|it| u16::from(it.width()) <= nodes && !self.is_deduplicated)
    }

    pub(crate) fn policy(self) -> PolicyFields {
        let mut policy = PolicyFields::default();
        (policy.codec, policy.encryption) = (self.codec, self.cipher);
        policy.deduplication = self.is_deduplicated.then_some(true);
        policy.erasure = self.scheme.map(|_| ErasureSetting(self.scheme));
        policy.erasure_after_seconds = self.scheme.map(|_| 1);
        policy
    }
}
