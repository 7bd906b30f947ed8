//! Audits the reads and writes of disks' contents. A transfer is thousands of them, all alike.
//!
//! Invariants: a principal's first read of a disk in some minutes is audited as a change is, and so
//! is its first write; no other begins before that entry is stored; if that one failed, the first
//! that succeeds gets an entry too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Instant, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketRequest, BucketTransfer, Expectation, Principal,
    SnapshotRequest, VersionChoice, VersionRequest,
};

use super::AdminService;
use crate::admin::access::{Description, PendingAudit, Subjects};
use crate::control::AdminError;

/// One entry stands for the calls of this long.
const WINDOW: Duration = Duration::from_secs(600);
/// Beyond this many the oldest is forgotten, which costs a further entry at worst.
const WINDOWS_MAX: usize = 4096;
const LOCK: &str = "no panic under this lock";

/// The principal, the action, the disk, and the version of an object that is read.
type TransferKey = (
    String,
    &'static str,
    VirtualDiskId,
    Option<(String, VersionChoice)>,
);

/// The transfers that this node has audited of late.
#[derive(Debug, Default)]
pub(super) struct AuditedTransfers(Mutex<BTreeMap<TransferKey, Arc<AuditWindow>>>);

#[derive(Debug, Default)]
struct AuditWindow {
    ends: Instant,
    /// Locked while the entry is being stored.
    is_recorded: tokio::sync::Mutex<bool>,
    /// Whether the recorded call failed, and whether any succeeded.
    outcomes: Mutex<(bool, bool)>,
}

impl AuditedTransfers {
    fn window(&self, key: TransferKey, now: Instant) -> Arc<AuditWindow> {
        let mut windows = self.0.lock().expect(LOCK);
        if let Some(open) = windows.get(&key).filter(|window| now < window.ends) {
            return Arc::clone(open);
        }
        windows.retain(|_, window| now < window.ends);
        if windows.len() >= WINDOWS_MAX {
            let oldest = windows.values().map(|window| window.ends).min();
            windows.retain(|_, window| Some(window.ends) != oldest);
        }
        let window = Arc::new(AuditWindow {
            ends: now + WINDOW,
            ..AuditWindow::default()
        });
        windows.insert(key, Arc::clone(&window));
        window
    }
}

impl AuditWindow {
    /// Notes a call's outcome. True once: when the log shows only a failure, and one has succeeded.
    fn lacks_success(&self, is_recorded: bool, is_ok: bool) -> bool {
        let mut outcomes = self.outcomes.lock().expect(LOCK);
        let before = *outcomes;
        *outcomes = (before.0 || (is_recorded && !is_ok), before.1 || is_ok);
        *outcomes == (true, true) && before != (true, true)
    }
}

/// The disk whose contents `request` reads or writes.
pub(super) fn transferred_disk(request: &AdminRequest) -> Option<VirtualDiskId> {
    match request {
        AdminRequest::Snapshots(SnapshotRequest::Read { snapshot, .. }) => Some(snapshot.id.disk),
        AdminRequest::Snapshots(
            SnapshotRequest::Write { disk, .. } | SnapshotRequest::Fill { disk, .. },
        ) => Some(*disk),
        AdminRequest::Buckets(BucketRequest::Import { bucket, .. }) => Some(bucket.disk),
        AdminRequest::Buckets(BucketRequest::Versions(request)) => match &**request {
            VersionRequest::Read { bucket, .. } => Some(bucket.disk),
            _ => None,
        },
        AdminRequest::Buckets(BucketRequest::Transfer(transfer)) => match &**transfer {
            BucketTransfer::Read { snapshot, .. } | BucketTransfer::ReadRows { snapshot, .. } => {
                Some(snapshot.id.disk)
            }
            BucketTransfer::Restore { bucket, .. } => Some(bucket.disk),
            BucketTransfer::Diff { .. } | BucketTransfer::Create { .. } => None,
        },
        _ => None,
    }
}

fn object_of(request: &AdminRequest) -> Option<(String, VersionChoice)> {
    let AdminRequest::Buckets(BucketRequest::Versions(request)) = request else {
        return None;
    };
    match &**request {
        VersionRequest::Read { key, version, .. } => Some((key.clone(), *version)),
        _ => None,
    }
}

impl AdminService {
    /// Answers a read or write of `disk`. `allowed` is the result of the role check.
    pub(super) async fn answer_transfer(
        &self,
        principal: &Principal,
        request: AdminRequest,
        (disk, description, subjects): (VirtualDiskId, Description, Subjects),
        allowed: Result<(), AdminError>,
    ) -> Result<AdminReply, AdminError> {
        let key = (
            principal.name.clone(),
            description.action,
            disk,
            object_of(&request),
        );
        let window = self.audited_transfers.window(key, self.env.now());
        let (mut is_recorded, mut recorded) = (window.is_recorded.lock().await, None);
        if !*is_recorded {
            let mut entry = self.transfer_entry(principal, &description).await;
            if allowed.is_ok() {
                self.add_details(&mut entry, &request, &subjects, None)
                    .await?;
                self.access.audit_intent(&mut entry, &request).await?;
            }
            (*is_recorded, recorded) = (true, Some(entry));
        }
        drop(is_recorded);
        let result = match allowed {
            Ok(()) => {
                let expected = Expectation::default();
                self.answer_confined(principal, request, &expected).await
            }
            Err(forbidden) => Err(forbidden),
        };
        let lacks_success = window.lacks_success(recorded.is_some(), result.is_ok());
        if let Some(entry) = recorded {
            self.access.audit_outcome(entry, &result).await;
        }
        if lacks_success {
            let mut entry = self.transfer_entry(principal, &description).await;
            // The transfer has happened, so it is recorded even if its owner cannot be looked up.
            if let Ok(owners) = self.access.owners(&subjects, None).await {
                entry.show_to(&owners);
            }
            self.access
                .audit_outcome(entry, &Ok(AdminReply::Done))
                .await;
        }
        result
    }

    async fn transfer_entry(
        &self,
        principal: &Principal,
        description: &Description,
    ) -> PendingAudit {
        let (target, _) = self.resolve(principal, &description.target).await;
        self.access
            .audit_entry(principal, description.clone(), &target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_first_call_does_not_hide_a_transfer() {
        let check = |calls: &[(bool, bool)]| -> Vec<bool> {
            let window = AuditWindow::default();
            let note = |call: &(bool, bool)| window.lacks_success(call.0, call.1);
            calls.iter().map(note).collect()
        };
        let (first_fails, first_succeeds) = ((true, false), (true, true));
        let (fails, succeeds) = ((false, false), (false, true));
        assert_eq!(check(&[first_succeeds, fails, succeeds]), [false; 3]);
        let found = check(&[first_fails, fails, succeeds, succeeds]);
        assert_eq!(found, [false, false, true, false]);
        assert_eq!(check(&[succeeds, first_fails]), [false, true]);
    }

    #[test]
    fn a_window_ends_and_is_for_one_principal_action_and_disk() {
        let (audited, start) = (AuditedTransfers::default(), Instant::default());
        let window = |name: &str, action, disk, after: Duration| {
            let key = (name.into(), action, VirtualDiskId(disk), None);
            audited.window(key, start + after)
        };
        let (first, soon) = (window("ana", "read", 1, Duration::ZERO), WINDOW / 2);
        assert!(Arc::ptr_eq(&first, &window("ana", "read", 1, soon)));
        for other in [
            window("bo", "read", 1, soon),
            window("ana", "write", 1, soon),
            window("ana", "read", 2, soon),
            window("ana", "read", 1, WINDOW),
        ] {
            assert!(!Arc::ptr_eq(&first, &other));
        }
    }
}
