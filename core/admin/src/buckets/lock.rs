//! A bucket's object lock: its JSON form, and the warning of an override.

use hedgerow_protocol::{BucketLocks, BucketRequest, LockStatus, lock_override_warning};
use serde::Serialize;
use utoipa::ToSchema;

use crate::AdminClient;

/// Who can end a retention early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RetentionMode {
    /// An S3 client that has the permission to bypass it.
    Governance,
    /// No client.
    Compliance,
}

/// A bucket's object lock, and the locks that are in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ObjectLock {
    /// The mode of the retention that new versions get; `null` if they get none.
    pub default_mode: Option<RetentionMode>,
    /// Its length, if that was given in days.
    pub default_days: Option<u32>,
    /// Its length, if that was given in years.
    pub default_years: Option<u32>,
    /// Whether some version is locked now. `null` if that is not known, which counts as locked.
    pub locked: Option<bool>,
    /// Whether some version is known to have a legal hold.
    pub legal_hold: bool,
    /// When the last known retention for compliance ends (RFC 3339).
    pub compliance_until: Option<String>,
    /// When the last known retention for governance ends (RFC 3339).
    pub governance_until: Option<String>,
    /// The locked versions, for people; `null` if there are none.
    pub protects: Option<String>,
    /// Whether the caller may delete or revert the bucket despite its locks.
    pub can_override: bool,
}

impl From<LockStatus> for ObjectLock {
    fn from(status: LockStatus) -> Self {
        let (default, locks) = (status.default_retention, status.locks);
        Self {
            default_mode: default.map(|default| match default.is_compliance {
                true => RetentionMode::Compliance,
                false => RetentionMode::Governance,
            }),
            default_days: default.and_then(|default| default.days),
            default_years: default.and_then(|default| default.years),
            locked: locks.is_locked(),
            legal_hold: locks.legal_hold,
            compliance_until: locks.compliance_until.map(|until| until.to_string()),
            governance_until: locks.governance_until.map(|until| until.to_string()),
            protects: locks.summary(),
            can_override: status.can_override,
        }
    }
}

impl AdminClient {
    /// The warning that `action` overrides a lock. `None` unless `name` is a bucket that may have
    /// locked versions, and `None` if the node is certain to refuse.
    pub(crate) async fn lock_warning(&self, name: &str, action: &str) -> Option<String> {
        let entry = self.one_bucket(BucketRequest::Find { name: name.into() });
        let entry = entry.await.ok()?;
        if entry.is_unlocked() || entry.disk.options.is_read_only() {
            return None;
        }
        let versions = match self.show_bucket(name).await {
            Ok(details) if details.versioning.is_some() => {
                let lock = details.object_lock.filter(|lock| lock.can_override);
                lock?.protects?
            }
            _ => BucketLocks::unknown().summary()?,
        };
        Some(lock_override_warning(action, name, &versions))
    }
}
