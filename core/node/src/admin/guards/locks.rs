//! Checks a deletion or a revert against a bucket's locked versions, and the operator's override.
//!
//! Invariants: only an operator overrides a lock, only where an admin has set `lock-override on`,
//! and only under an audit entry that says so.
//! Does not: close the race with a new lock. The root does, from feature level 11 on.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_protocol::{
    BucketEntry, BucketLocks, BucketRef, DiskEntry, LEVEL_GUARDS, ListRange, ObjectAction,
    ObjectReply, Principal, RefusalKind, Role, lock_override_warning,
};

use super::BucketGuards;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::holders::unexpected_object_reply;
use crate::control::AdminError;

/// Outlasts a dead holder's lease, and stays below the client's time-out of 20 s.
pub(in crate::admin) const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);

/// An operator's permission to destroy locked versions.
pub(in crate::admin) struct LockOverride {
    /// What is overridden, for the requester and the audit log.
    pub(in crate::admin) warning: String,
    /// The root guards locks, and takes only the commands that override them.
    pub(in crate::admin) is_guarded: bool,
}

/// Why a bucket with `locks` is not deleted or reverted for a caller who cannot override them.
/// `chosen` is the setting `lock-override`.
fn refusal(
    caller: &Principal,
    (name, locks): (&str, &BucketLocks),
    is_guarded: bool,
    chosen: Option<bool>,
) -> AdminError {
    let versions = locks.summary().unwrap_or_default();
    let cause = format!("bucket {name} has {versions}");
    let cure = match (locks.is_locked(), caller.tenant()) {
        (None, _) if is_guarded => {
            return AdminError::TryAgain(format!("{cause}: its locks are still being indexed"));
        }
        (None, _) => {
            "delete its versions first, or have an operator run `hedgerow cluster upgrade`"
        }
        (Some(_), Some(_)) => "it can be deleted or reverted when its locks have ended",
        (Some(_), None) if chosen.is_none() => {
            "it can be deleted or reverted when its locks have ended, or after an admin has run \
             `hedgerow cluster set lock-override on`"
        }
        (Some(_), None) => {
            "the cluster's setting lock-override is off, so it can be deleted or reverted only \
             when its locks have ended"
        }
    };
    AdminError::Refused(RefusalKind::PROTECTED, format!("{cause}: {cure}"))
}

impl BucketGuards {
    /// `None` if `action`, which is `deleting` or `reverting`, overrides no lock of the bucket.
    pub(in crate::admin) async fn check_locks(
        &self,
        caller: &Principal,
        bucket: &DiskEntry,
        action: &str,
    ) -> Result<Option<LockOverride>, AdminError> {
        // The root refuses the first. The second is only a view of a snapshot.
        if bucket.options.protected || bucket.options.is_read_only() {
            return Ok(None);
        }
        let (name, disk) = (&bucket.record.name, bucket.record.disk);
        let seen = BucketRef {
            name: name.clone(),
            disk,
        };
        let entry = self.lookup.bucket_seen(caller.tenant(), &seen).await?;
        let asked = self.ask_locks(&entry, true).boxed();
        let answer = self.env.timeout(HOLDER_TIMEOUT, asked).await;
        let answer = answer.unwrap_or_else(|_| Err(AdminError::TryAgain("timed out".into())));
        let locks = answer.clone().unwrap_or_else(|_| BucketLocks::unknown());
        let Some(versions) = locks.summary() else {
            return Ok(None);
        };
        let is_guarded = self.guards_locks().await?;
        if self.can_override(caller).await? {
            return Ok(Some(LockOverride {
                warning: lock_override_warning(action, name, &versions),
                is_guarded,
            }));
        }
        let chosen = self.chosen_override().await?;
        Err(match answer {
            Ok(_) => refusal(caller, (name, &locks), is_guarded, chosen),
            Err(error) => AdminError::TryAgain(format!(
                "bucket {name} may have locked versions, and its holder cannot tell: {}",
                error.text()
            )),
        })
    }

    /// The locks in force; `record` as in [`ObjectAction::Locks`]. Below feature level 11 there is
    /// no index, so any version of a bucket with object lock may be locked.
    pub(in crate::admin) async fn ask_locks(
        &self,
        entry: &BucketEntry,
        record: bool,
    ) -> Result<BucketLocks, AdminError> {
        if entry.is_unlocked() {
            return Ok(BucketLocks::default());
        }
        if self.guards_locks().await? {
            let action = ObjectAction::Locks { record };
            return match self
                .holders
                .serve_object(entry, action, Bytes::new())
                .await?
            {
                ObjectReply::Locks(locks) => Ok(locks),
                _ => Err(unexpected_object_reply()),
            };
        }
        let bucket = self
            .holders
            .objects()?
            .describe(Arc::new(entry.clone()))
            .await?;
        let first = ListRange {
            limit: 1,
            ..ListRange::default()
        };
        if bucket.config().has_object_lock() && !bucket.versions(first).await?.entries.is_empty() {
            return Ok(BucketLocks::unknown());
        }
        Ok(BucketLocks::default())
    }

    pub(in crate::admin) async fn can_override(
        &self,
        caller: &Principal,
    ) -> Result<bool, AdminError> {
        if !matches!(caller.role, Role::Admin | Role::Operator) {
            return Ok(false);
        }
        Ok(self.chosen_override().await? == Some(true))
    }

    async fn chosen_override(&self) -> Result<Option<bool>, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        Ok(view.state.settings.settings.chosen_lock_override())
    }

    async fn guards_locks(&self) -> Result<bool, AdminError> {
        match self.cluster.check_level(LEVEL_GUARDS).await {
            Ok(()) => Ok(true),
            Err(AdminError::Refused(RefusalKind::NEEDS_UPGRADE, _)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
