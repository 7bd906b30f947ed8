//! The key service seam: wraps secrets under master keys that it keeps.
//!
//! Invariants: no call destroys a master key; a [`Secret`] is never printed, and is zeroized when
//! it is dropped.
//! Does not: know which master key is current (the root does), or bound a call's time (callers do).

use std::fmt;

use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use crate::BoxFuture;

/// Longest name of a master key, in bytes.
pub const MASTER_KEY_NAME_BYTES_MAX: usize = 256;
/// Longest secret that is wrapped, in bytes.
pub const SECRET_BYTES_MAX: usize = 1024;
/// Longest wrapped secret, in bytes.
pub const WRAPPED_BYTES_MAX: usize = 4096;

/// Keeps master keys: a key file, a KMIP server or an external command.
pub trait KeyService: Send + Sync {
    /// What and where it is, for operators.
    fn describe(&self) -> String;

    /// The name of the master key for a cluster that has none yet.
    fn first_key(&self) -> BoxFuture<'_, Result<String, KeyError>>;

    /// Makes or finds the successor of the master key `current`, and returns its name.
    fn next_key<'a>(&'a self, current: &'a str) -> BoxFuture<'a, Result<String, KeyError>>;

    /// Encrypts `secret` under `master`. Unwrapping it takes the same `context`.
    fn wrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, KeyError>>;

    /// The inverse of [`KeyService::wrap`].
    fn unwrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> BoxFuture<'a, Result<Secret, KeyError>>;

    /// The text of its key file, for a node that joins. `None` from any other kind of service.
    fn key_file(&self) -> BoxFuture<'_, Result<Option<Secret>, KeyError>> {
        Box::pin(async { Ok(None) })
    }
}

/// Why a key is not available. No text holds a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyError {
    /// Configure one, or ask another node.
    #[error("no key service is configured: add a [kms] section on the nodes with the role proxy")]
    NotConfigured,
    /// Try again later.
    #[error("the key service (KMS) is unavailable: {0}")]
    Unavailable(String),
    /// Give the service the master key that the text names.
    #[error("the key service (KMS) lacks the master key: {0}")]
    UnknownKey(String),
    /// The service has another key under that name, or the wrapped secret was changed.
    #[error("wrong master key: {0}")]
    WrongKey(String),
}

/// Unwrapped key material.
pub struct Secret(Vec<u8>);

impl Secret {
    /// Takes `bytes` over without copying them.
    #[must_use]
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.as_mut_slice().zeroize();
        // A buffer that was decrypted in place and cut short may have more of it.
        self.0.spare_capacity_mut().zeroize();
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}
