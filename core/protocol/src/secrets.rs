//! Wrapped secrets in the root's metadata, and the *secrets key* that wraps them. Feature level 11,
//! RPC version 13; docs/protocol/encryption.md.
//!
//! Invariant: a wrapped secret takes the place of the clear one and begins with a NUL, which no
//! client may put at the start of a secret.
//! Does not: wrap or unwrap (`hedgerow-proxy` does).

use std::fmt;

use hedgerow_env::KeyError;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    AccessKeyRecord, AccessRules, AccountRecord, AuthorityRecord, BackupTargetRecord, Extensions,
    KmsReport, WebhookRecord, WrappedKeys, decode, encode,
};

/// The field of a [`KmsReport`] that holds the envelope [`SecretsReport`].
pub const TAG_SECRETS_REPORT: u16 = 150;

/// The items of a Swift account's metadata that sign temporary URLs.
pub const TEMP_URL_KEY_NAMES: [&str; 2] = ["temp-url-key", "temp-url-key-2"];

/// The stored form of a secret whose seal under the secrets key `number` is `base64`.
#[must_use]
pub fn join_wrapped_secret(number: u32, base64: &str) -> String {
    format!("\0{number}:{base64}")
}

/// The inverse of [`join_wrapped_secret`]; `None` for a secret in the clear.
#[must_use]
pub fn split_wrapped_secret(stored: &str) -> Option<(u32, &str)> {
    let (number, base64) = stored.strip_prefix('\0')?.split_once(':')?;
    Some((number.parse().ok()?, base64))
}

/// Whether `stored` is ciphertext, which must never be used as a secret.
#[must_use]
pub fn is_wrapped_secret(stored: &str) -> bool {
    split_wrapped_secret(stored).is_some()
}

/// A value of the root that holds secrets.
pub trait HasSecrets: Send {
    /// The associated data of their seals, so that no secret unwraps as one of another kind.
    fn secret_kind(&self) -> &'static str;

    /// The secrets, each wrapped or in the clear.
    fn secrets_mut(&mut self) -> Vec<&mut String>;
}

impl HasSecrets for AccessKeyRecord {
    fn secret_kind(&self) -> &'static str {
        "access key"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.secret]
    }
}

impl HasSecrets for AccessRules {
    fn secret_kind(&self) -> &'static str {
        "chap"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        let accounts = self.chap.iter_mut().chain(&mut self.mutual_chap);
        accounts.map(|chap| &mut chap.secret).collect()
    }
}

/// Wrapped only from feature level 25 on: older nodes would sign with the ciphertext.
impl HasSecrets for AuthorityRecord {
    fn secret_kind(&self) -> &'static str {
        "authority"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.key]
    }
}

impl HasSecrets for BackupTargetRecord {
    fn secret_kind(&self) -> &'static str {
        "backup target"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        let Some(access) = &mut self.s3 else {
            return Vec::new();
        };
        let all = std::iter::once(&mut access.secret_access_key).chain(&mut access.session_token);
        all.map(|secret| &mut secret.0).collect()
    }
}

impl HasSecrets for AccountRecord {
    fn secret_kind(&self) -> &'static str {
        "temp url key"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        (self.metadata.iter_mut())
            .filter(|(name, _)| TEMP_URL_KEY_NAMES.contains(&name.as_str()))
            .map(|(_, key)| key)
            .collect()
    }
}

impl HasSecrets for WebhookRecord {
    fn secret_kind(&self) -> &'static str {
        "webhook"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.url.0]
    }
}

impl AccessRules {
    /// Whether a CHAP secret of these rules is wrapped.
    #[must_use]
    pub fn has_wrapped_secret(&self) -> bool {
        let mut accounts = self.chap.iter().chain(&self.mutual_chap);
        accounts.any(|chap| is_wrapped_secret(&chap.secret))
    }
}

/// A secrets key, as [`crate::RecordTable::KMS`] stores it. It is never deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SecretsKeyRecord {
    /// Counts from 1. A key gets a successor only if its master key is lost.
    pub number: u32,
    /// The key, whose value never changes.
    pub keys: WrappedKeys,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl SecretsKeyRecord {
    /// The record of the key `number`.
    #[must_use]
    pub fn new(number: u32, keys: WrappedKeys) -> Self {
        Self {
            number,
            keys,
            extensions: Extensions::default(),
        }
    }
}

/// What one node asks of a node with a proxy about the secrets keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretsKeyRequest {
    /// Done if the node has a key service, which is not called.
    Probe,
    /// Draw the first key, unless there is one.
    Create,
    /// The key of this number, from the node's memory or its own key service.
    Get(u32),
    /// Wrap the key of this number under the current master key.
    Rewrap(u32),
    /// Unwrap these keys with the node's key service or, if it has none, get them from others.
    Check(Vec<u32>),
}

/// The reply to a [`SecretsKeyRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretsKeyReply {
    /// Done.
    Done,
    /// The key.
    Key(SecretsKey),
    /// This node's key service failed; another's may not.
    NoKey(KeyError),
    /// It did not succeed; the text says why.
    TryAgain(String),
}

/// An unwrapped secrets key. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretsKey(#[serde(with = "crate::codec::byte_string")] pub Vec<u8>);

impl fmt::Debug for SecretsKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// How the root stores its secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SecretsReport {
    /// How many are wrapped.
    pub wrapped: u64,
    /// How many are in the clear.
    pub clear: u64,
    /// The master keys that they need, and that the next one will.
    pub masters: Vec<String>,
    /// The first few things whose secrets need a master key other than the current one.
    pub under_former_masters: Vec<String>,
    /// Proxy nodes without a key service that cannot get the key from others, and why.
    pub problems: Vec<(String, String)>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl KmsReport {
    /// The report, if it has one.
    #[must_use]
    pub fn secrets(&self) -> Option<SecretsReport> {
        decode(self.extensions.get(TAG_SECRETS_REPORT)?).ok()
    }

    /// Sets [`KmsReport::secrets`].
    pub fn set_secrets(&mut self, secrets: &SecretsReport) {
        (self.extensions).set(TAG_SECRETS_REPORT, encode(secrets).to_vec());
    }
}

envelope! { SecretsKeyRecord = 320 v 1, SecretsReport = 321 v 1 }
