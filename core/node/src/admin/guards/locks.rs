//! Checks a deletion or a revert against a bucket's locked versions, and the operator's override.
//!
//! Invariants: only an operator overrides a lock, only where an admin has set `lock-override on`,
//! and only under an audit entry that says so.
//! Does not: close the race with a new lock. The root does.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_protocol::{
    BucketEntry, BucketLocks, BucketRef, DiskEntry, ObjectAction, ObjectReply, Principal,
    RefusalKind, Role, lock_override_warning,
};

use super::BucketGuards;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::holders::unexpected_object_reply;
use crate::control::AdminError;

/// Outlasts a dead holder's lease, and stays below the client's time-out of 20 s.
pub(in crate::admin) const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a bucket with `locks` is not deleted or reverted for a caller who cannot override them.
/// `chosen` is the setting `lock-override`.
fn refusal(
    caller: &Principal,
    (name, locks): (&str, &BucketLocks),
    chosen: Option<bool>,
) -> AdminError {
    let versions = locks.summary().unwrap_or_default();
    let cause = format!("bucket {name} has {versions}");
    let cure = match (locks.is_locked(), caller.tenant()) {
        (None, _) => {
            return AdminError::TryAgain(format!("{cause}: its locks are still being indexed"));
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
    /// The warning, for the requester and the audit log, that `action` overrides locks of the
    /// bucket; `None` if it overrides none. `action` is `deleting` or `reverting`.
    pub(in crate::admin) async fn check_locks(
        &self,
        caller: &Principal,
        bucket: &DiskEntry,
        action: &str,
    ) -> Result<Option<String>, AdminError> {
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
        if self.can_override(caller).await? {
            return Ok(Some(lock_override_warning(action, name, &versions)));
        }
        let chosen = self.chosen_override().await?;
        Err(match answer {
            Ok(_) => refusal(caller, (name, &locks), chosen),
            Err(error) => AdminError::TryAgain(format!(
                "bucket {name} may have locked versions, and its holder cannot tell: {}",
                error.text()
            )),
        })
    }

    /// The locks in force; `record` as in [`ObjectAction::Locks`].
    pub(in crate::admin) async fn ask_locks(
        &self,
        entry: &BucketEntry,
        record: bool,
    ) -> Result<BucketLocks, AdminError> {
        if entry.is_unlocked() {
            return Ok(BucketLocks::default());
        }
        let action = ObjectAction::Locks { record };
        match self
            .holders
            .serve_object(entry, action, Bytes::new())
            .await?
        {
            ObjectReply::Locks(locks) => Ok(locks),
            _ => Err(unexpected_object_reply()),
        }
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
}
