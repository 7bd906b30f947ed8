//! Master keys: their state, their rotation, and the keys of backups.

use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupKey, KeyFileText, KmsReply, KmsReport, KmsRequest,
    ManifestProof, NodeKeys, WrappedBackupKey,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode};

/// The master keys of a cluster, and the key service of each proxy node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct KmsStatus {
    /// The current master key; `null` before the first encrypted disk, secret or rotation.
    pub master_key: Option<String>,
    /// The master key that an unfinished rotation leads to.
    pub rotating_to: Option<String>,
    /// The master keys that disks or secrets need. Backups may need others.
    pub keys_in_use: Vec<MasterKeyUse>,
    /// Every node with the role proxy, by name.
    pub nodes: Vec<KmsNode>,
    /// How secrets are stored; `null` if the node that was asked is too old to say.
    pub secrets: Option<KmsSecrets>,
}

/// The secrets in the metadata: of access keys, CHAP, backup targets, Swift accounts, the webhook
/// and the certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct KmsSecrets {
    /// How many are wrapped.
    pub wrapped: u64,
    /// How many are in the clear. With a key service and feature level 25, this soon is 0.
    pub clear: u64,
    /// The master keys that they need.
    pub master_keys: Vec<String>,
    /// Up to 20 things whose secrets need a master key other than the current one.
    pub under_former_keys: Vec<String>,
}

/// A master key that disks or secrets need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct MasterKeyUse {
    /// Its name.
    pub name: String,
    /// How many sets of data keys it wraps.
    pub key_rings: u64,
}

/// Whether a node can serve encrypted disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KmsNodeState {
    /// Its key service has just used the current master key, and those in use.
    Ok,
    /// It has a key service, and the cluster has no master key to try it with.
    Untried,
    /// Its key service is unavailable, or lacks a key.
    Failing,
    /// It has no key service.
    NotConfigured,
    /// It is down, or did not answer.
    Unreachable,
}

/// A proxy node's key service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct KmsNode {
    /// The node's name.
    pub name: String,
    /// Its state.
    pub state: KmsNodeState,
    /// What and where its key service is.
    pub service: Option<String>,
    /// Why it is failing; or, without a key service, why it cannot unwrap secrets.
    pub problem: Option<String>,
}

impl From<KmsReport> for KmsStatus {
    fn from(report: KmsReport) -> Self {
        let secrets = report.secrets();
        let locked_out = |name: &str| {
            let mut problems = secrets.as_ref()?.problems.iter();
            Some(problems.find(|(node, _)| node == name)?.1.clone())
        };
        let node = |(name, keys): (String, NodeKeys)| {
            let (state, service, problem) = match keys {
                NodeKeys::NotConfigured => (KmsNodeState::NotConfigured, None, locked_out(&name)),
                NodeKeys::Silent { .. } => (KmsNodeState::Unreachable, None, None),
                NodeKeys::Checked { service, probe } => {
                    let state = match (&probe, &report.master) {
                        (Err(_), _) => KmsNodeState::Failing,
                        (Ok(_), None) => KmsNodeState::Untried,
                        (Ok(_), Some(_)) => KmsNodeState::Ok,
                    };
                    (
                        state,
                        Some(service),
                        probe.err().map(|error| error.to_string()),
                    )
                }
            };
            KmsNode {
                name,
                state,
                service,
                problem,
            }
        };
        let key = |(name, key_rings)| MasterKeyUse { name, key_rings };
        Self {
            nodes: report.nodes.into_iter().map(node).collect(),
            keys_in_use: report.rings.into_iter().map(key).collect(),
            rotating_to: report.rotation.map(|rotation| rotation.to),
            master_key: report.master,
            secrets: secrets.map(|secrets| KmsSecrets {
                wrapped: secrets.wrapped,
                clear: secrets.clear,
                master_keys: secrets.masters,
                under_former_keys: secrets.under_former_masters,
            }),
        }
    }
}

/// How to rotate the master key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotationSpec {
    /// A key that the key service has. By default it creates one.
    #[schema(max_length = 256)]
    pub key: Option<String>,
    /// Do not wait for nodes that are marked down. They need the key when they return.
    #[serde(default)]
    pub ignore_down: bool,
}

/// A rotation whose key is the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct KeyRotation {
    /// The new master key.
    pub master_key: String,
    /// The one before it, which is kept: earlier backups need it.
    pub previous_key: Option<String>,
    /// Sets of data keys that were rewrapped.
    pub rewrapped: u64,
    /// Those that are still under another master key; `null` before the first step.
    pub left: Option<u64>,
}

/// The nodes that have a key service, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyHolders {
    /// Those that can use every master key in use. The first is the one that has created the key of
    /// an unfinished rotation, which the others may lack.
    pub working: Vec<String>,
    /// Those whose key service fails.
    pub failing: Vec<String>,
    /// Whether the cluster has a master key, and so needs a key service.
    pub has_master_key: bool,
}

impl From<KmsReport> for KeyHolders {
    fn from(report: KmsReport) -> Self {
        let (mut working, mut failing) = (Vec::new(), Vec::new());
        for (name, keys) in report.nodes {
            match keys {
                NodeKeys::Checked { probe: Ok(_), .. } => working.push(name),
                NodeKeys::Checked { .. } => failing.push(name),
                NodeKeys::NotConfigured | NodeKeys::Silent { .. } => {}
            }
        }
        let creator = report.rotation.and_then(|rotation| rotation.created_by);
        working.sort_by_key(|name| Some(name) != creator.as_ref());
        Self {
            working,
            failing,
            has_master_key: report.master.is_some(),
        }
    }
}

fn unexpected(reply: KmsReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Kms(Box::new(reply)))
}

/// What [`AdminClient::wrap_backup_key`] is given for a disk's name, for a backup of the metadata.
pub const METADATA_BACKUP: &str = "(metadata)";
/// The end of every key that a node draws for a backup of the metadata, and of no other. Only an admin
/// gets such a key, so an operator cannot sign a backup that passes for an admin's.
pub const METADATA_KEY_SUFFIX: [u8; 4] = *b"META";

impl AdminClient {
    async fn call_kms(&self, request: KmsRequest) -> Result<KmsReply, AdminError> {
        match self.call(AdminRequest::Kms(request)).await? {
            AdminReply::Kms(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Has every proxy node try its key service.
    ///
    /// # Errors
    /// `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn kms_status(&self) -> Result<KmsStatus, AdminError> {
        match self.call_kms(KmsRequest::Status).await? {
            KmsReply::Status(report) => Ok(report.into()),
            other => Err(unexpected(other)),
        }
    }

    /// Has every proxy node try its key service, and names those that have one.
    ///
    /// # Errors
    /// As [`AdminClient::kms_status`].
    pub async fn key_holders(&self) -> Result<KeyHolders, AdminError> {
        match self.call_kms(KmsRequest::Status).await? {
            KmsReply::Status(report) => Ok(report.into()),
            other => Err(unexpected(other)),
        }
    }

    /// The key file of the node that answers; `None` if it has another kind of key service.
    ///
    /// # Errors
    /// `Forbidden` without a node's certificate, `NeedsUpgrade`, `Unavailable`, or no answer.
    pub async fn read_key_file(&self) -> Result<Option<KeyFileText>, AdminError> {
        match self.call_kms(KmsRequest::ReadKeyFile).await? {
            KmsReply::KeyFile(text) => Ok(text),
            other => Err(unexpected(other)),
        }
    }

    /// Makes a new master key the current one, or that of an unfinished rotation. Call
    /// [`AdminClient::continue_rotation`] until nothing is left.
    ///
    /// # Errors
    /// `Unavailable` or `Invalid` if a proxy node cannot use the key; `Forbidden`, or no answer.
    pub async fn begin_rotation(&self, spec: RotationSpec) -> Result<KeyRotation, AdminError> {
        let RotationSpec { key, ignore_down } = spec;
        match (self.call_kms(KmsRequest::Rotate { key, ignore_down })).await? {
            KmsReply::Rotating(rotation) => Ok(KeyRotation {
                previous_key: rotation.from.filter(|from| *from != rotation.to),
                master_key: rotation.to,
                rewrapped: 0,
                left: None,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// Rewraps data keys for a few seconds.
    ///
    /// # Errors
    /// `Unavailable` if some are left and none could be rewrapped, `Changed`, or no answer.
    pub async fn continue_rotation(&self, seen: KeyRotation) -> Result<KeyRotation, AdminError> {
        let master = seen.master_key.clone();
        match self.call_kms(KmsRequest::Rewrap { master }).await? {
            KmsReply::Rewrapped(step) if step.rewrapped == 0 && step.left > 0 => {
                let (left, key) = (step.left, seen.master_key);
                let cause = step.problem.unwrap_or_else(|| "out of time".into());
                let text = format!(
                    "{key} is the master key now, but {left} key rings are still under others: {cause}. \
                     If their master key is lost, delete their disks"
                );
                Err(AdminError::new(ErrorCode::Unavailable, text))
            }
            KmsReply::Rewrapped(step) => Ok(KeyRotation {
                rewrapped: seen.rewrapped + step.rewrapped,
                left: Some(step.left),
                ..seen
            }),
            other => Err(unexpected(other)),
        }
    }

    /// The key for a backup of `disk`, wrapped under the current master key: `earlier`, or a new one.
    /// `earlier` needs the role admin; operators use [`AdminClient::open_disk_backup_key`].
    ///
    /// # Errors
    /// `Invalid` if the key service cannot unwrap `earlier`, `Unavailable`, or no answer.
    pub async fn wrap_backup_key(
        &self,
        disk: &str,
        earlier: Option<WrappedBackupKey>,
    ) -> Result<(BackupKey, WrappedBackupKey), AdminError> {
        let disk = disk.to_owned();
        match (self.call_kms(KmsRequest::WrapBackupKey { earlier, disk })).await? {
            KmsReply::BackupKey(key, wrapped) => Ok((key, wrapped)),
            other => Err(unexpected(other)),
        }
    }

    /// Unwraps the key of a disk's `backup`, whose manifest gives `proof`. With `rewrap` it comes back
    /// wrapped under the current master key.
    ///
    /// # Errors
    /// `Forbidden` if the key has not signed that manifest; otherwise as [`AdminClient::open_backup_key`].
    pub async fn open_disk_backup_key(
        &self,
        backup: &str,
        (key, proof): (WrappedBackupKey, ManifestProof),
        rewrap: bool,
    ) -> Result<(BackupKey, WrappedBackupKey), AdminError> {
        /// A larger proof, of a disk of many petabytes, does not fit a request.
        const PROOF_BYTES_MAX: usize = 4 << 20;
        let backup = backup.to_owned();
        let request = if proof.fields.len() <= PROOF_BYTES_MAX {
            KmsRequest::OpenDiskBackupKey {
                key,
                backup,
                proof,
                rewrap,
            }
        } else if rewrap {
            KmsRequest::WrapBackupKey {
                earlier: Some(key),
                disk: backup,
            }
        } else {
            KmsRequest::OpenBackupKey { key, backup }
        };
        match self.call_kms(request).await? {
            KmsReply::BackupKey(key, wrapped) => Ok((key, wrapped)),
            other => Err(unexpected(other)),
        }
    }

    /// Checks that the cluster can unwrap `key`, which `backup` carries.
    ///
    /// # Errors
    /// As [`AdminClient::open_backup_key`].
    pub async fn check_backup_key(
        &self,
        backup: &str,
        key: WrappedBackupKey,
    ) -> Result<(), AdminError> {
        let request = KmsRequest::CheckBackupKey {
            key,
            backup: backup.to_owned(),
        };
        self.call(AdminRequest::Kms(request)).await.map(drop)
    }

    /// Unwraps the key of `backup`, which may be of another cluster. It needs the role admin.
    ///
    /// # Errors
    /// `Invalid` if the key service lacks its master key, `Unavailable`, or no answer.
    pub async fn open_backup_key(
        &self,
        backup: &str,
        key: WrappedBackupKey,
    ) -> Result<BackupKey, AdminError> {
        let backup = backup.to_owned();
        match (self.call_kms(KmsRequest::OpenBackupKey { key, backup })).await? {
            KmsReply::BackupKey(key, _) => Ok(key),
            other => Err(unexpected(other)),
        }
    }
}
