//! Operators' requests on master keys, and the keys of backups. Feature level 8;
//! docs/operations/encryption.md describes them.
//!
//! Invariant: the only unwrapped keys here are a backup's, which a node gives to the backup's job
//! and never to another node, and those of a key file, which only a node's certificate can ask for.

use std::fmt;

use hedgerow_env::{KeyError, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, KeyRing};

/// A request to any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KmsRequest {
    /// The master keys in use, and which proxy nodes have them; answered [`KmsReply::Status`].
    Status,
    /// Make a new master key the current one, if every proxy node can use it, or else refuse and
    /// keep it for the next attempt. Continues an unfinished rotation. Answered [`KmsReply::Rotating`].
    Rotate {
        /// A key that the key service has, in place of a new one.
        key: Option<String>,
        /// Do not wait for nodes that are marked down.
        ignore_down: bool,
    },
    /// Rewrap key rings for a few seconds; answered [`KmsReply::Rewrapped`].
    Rewrap {
        /// The current master key.
        master: String,
    },
    /// A backup's key under the current master key; answered [`KmsReply::BackupKey`].
    WrapBackupKey {
        /// The key of the disk's earlier backups; `None` draws a new one.
        earlier: Option<WrappedBackupKey>,
        /// The disk's name, for the audit log.
        disk: String,
    },
    /// Unwrap a backup's key, of any cluster; answered [`KmsReply::BackupKey`].
    OpenBackupKey {
        /// The key.
        key: WrappedBackupKey,
        /// The backup's id, for the audit log.
        backup: String,
    },
    /// Unwrap the key of a disk's backup, if `proof` shows it to be one; answered
    /// [`KmsReply::BackupKey`].
    OpenDiskBackupKey {
        /// The key.
        key: WrappedBackupKey,
        /// The backup's id, for the audit log.
        backup: String,
        /// From a manifest that carries the key.
        proof: ManifestProof,
        /// Also wrap it under the current master key, for a new backup.
        rewrap: bool,
    },
    /// Check that a key in a backup can be unwrapped; answered [`KmsReply::KeyOpens`].
    CheckBackupKey {
        /// The key.
        key: WrappedBackupKey,
        /// The backup's id, for the audit log.
        backup: String,
    },
    /// This node's key file, for a node that joins; answered [`KmsReply::KeyFile`]. RPC version 28.
    ReadKeyFile,
}

/// The authenticated fields of a backup's manifest, and their MAC (docs/format/backup.md).
///
/// The keys of disk backups and of metadata backups are wrapped alike. Only this tells them apart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestProof {
    /// The fields, as JSON.
    #[serde(with = "crate::codec::byte_string")]
    pub fields: Vec<u8>,
    /// Their HMAC-SHA-256.
    pub mac: [u8; 32],
}

impl KmsRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Status
                | Self::OpenBackupKey { .. }
                | Self::OpenDiskBackupKey { rewrap: false, .. }
                | Self::CheckBackupKey { .. }
                | Self::ReadKeyFile
        )
    }
}

/// The reply to a [`KmsRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KmsReply {
    /// The state.
    Status(KmsReport),
    /// This is the current master key now, and rings may still be under others.
    Rotating(Rotation),
    /// How far the rewrapping is.
    Rewrapped(RewrapProgress),
    /// A backup's key.
    BackupKey(BackupKey, WrappedBackupKey),
    /// The key can be unwrapped.
    KeyOpens,
    /// `None` from a node with another kind of key service.
    KeyFile(Option<KeyFileText>),
}

/// The text of a key file. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFileText(#[serde(with = "crate::codec::byte_string")] pub Vec<u8>);

impl fmt::Debug for KeyFileText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// A rotation that has not finished, as [`crate::RecordTable::KMS`] stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The new master key.
    pub to: String,
    /// The one before it.
    pub from: Option<String>,
    /// The name of the node whose key service created it, unless the operator named it.
    pub created_by: Option<String>,
    /// When it began.
    pub began: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The master keys of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KmsReport {
    /// The current one, once there is one.
    pub master: Option<String>,
    /// The rotation that has not finished.
    pub rotation: Option<Rotation>,
    /// How many key rings each master key wraps, by its name.
    pub rings: Vec<(String, u64)>,
    /// Every node with the role proxy, by name.
    pub nodes: Vec<(String, NodeKeys)>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// What a node's key service can do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKeys {
    /// The node has none.
    NotConfigured,
    /// The node did not answer.
    Silent {
        /// Whether it is marked down.
        is_down: bool,
    },
    /// It was tried.
    Checked {
        /// What and where it is.
        service: String,
        /// A known text under the master key that was asked about, or the first failure.
        probe: Result<Vec<u8>, KeyError>,
    },
}

/// The state of the key rings after a step of rewrapping.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapProgress {
    /// Rings that this step rewrapped.
    pub rewrapped: u64,
    /// Rings that are still under another master key.
    pub left: u64,
    /// Why the first ring that failed did.
    pub problem: Option<String>,
}

/// The key of a disk's backups. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupKey(pub [u8; 32]);

impl fmt::Debug for BackupKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// A [`BackupKey`] as a manifest carries it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedBackupKey {
    /// The master key's name.
    pub master: String,
    /// What the key service made of the key.
    #[serde(with = "crate::codec::byte_string")]
    pub wrapped: Vec<u8>,
}

/// What one node asks of another's key service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KmsCall {
    /// Try it; answered [`KmsAnswer::Keys`].
    Check {
        /// Wrap and unwrap a known text under this master key.
        master: Option<String>,
        /// Unwrap this too, which another node made of that text: two services may have different
        /// keys of one name.
        probe: Option<Vec<u8>>,
        /// And the keys of these rings.
        rings: Vec<KeyRing>,
    },
    /// Make a master key; answered [`KmsAnswer::Created`].
    Create {
        /// The current one.
        current: Option<String>,
    },
    /// As [`KmsRequest::Rewrap`]; answered [`KmsAnswer::Rewrapped`].
    Rewrap {
        /// The current master key.
        master: String,
    },
}

/// The answer to a [`KmsCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KmsAnswer {
    /// What the key service can do.
    Keys(NodeKeys),
    /// The new key's name.
    Created(String),
    /// How far the rewrapping is.
    Rewrapped(RewrapProgress),
    /// It did not succeed; the text says why.
    Failed(String),
}

envelope! { Rotation = 165 v 1 }
