//! Creates clones, of a snapshot or of a disk as it is now.
//!
//! Invariants: a retry returns the disk that its nonce made; the temporary snapshot of a live disk
//! is consumed by the clone, deleted after a refusal, and expires if neither is known to have happened.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::try_join3;
use hedgerow_admin::{DiskDetails, DiskSettings};
use hedgerow_env::{TenantId, WriterId, event};
use hedgerow_protocol::{
    DiskEntry, DiskRecord, DiskReport, DiskTenancy, NewClone, NewDisk, RootCommand, RootRefusal,
    SettingOperation, ShareShape, SnapshotCommand, SnapshotId, SnapshotRecord, SnapshotRef,
    SnapshotReply, TAG_CLOSED, check_disk_name,
};

use super::create::SnapshotSpec;
use super::{Snapshots, shown_size};
use crate::admin::cluster::check_extensions;
use crate::admin::disks::new_disk;
use crate::admin::lookup::{
    no_such_disk, no_such_snapshot, owns, refuse_unfinished, shown_disk_size,
};
use crate::admin::survey::Measuring;
use crate::control::AdminError;

/// Far longer than any client retries.
const TEMPORARY_KEEP_MS: u64 = 3_600_000;
/// Keeps the nonce of a temporary snapshot apart from that of the request.
const TEMPORARY_NONCE_MASK: u64 = u64::from_be_bytes(*b"clone-of");

/// A clone that the root has committed.
struct CreatedClone {
    record: DiskRecord,
    /// It is a bucket that has yet to be given its access configuration.
    awaits_access: bool,
    warnings: Vec<String>,
}

/// The name and nonce of the snapshot that all attempts at cloning a live disk share.
fn temporary(request: &NewClone) -> (String, u64) {
    let nonce = request.nonce ^ TEMPORARY_NONCE_MASK;
    (format!("clone-{nonce:016x}"), nonce)
}

/// The size of a clone of something that has `parent_bytes`.
fn size_of(request: &NewClone, parent_bytes: u64) -> Result<u64, AdminError> {
    match request.size_bytes.unwrap_or(parent_bytes) {
        size_bytes if size_bytes >= parent_bytes => Ok(size_bytes),
        size_bytes => Err(AdminError::invalid(format!(
            "size: {size_bytes} bytes is less than the {parent_bytes} bytes of what is cloned"
        ))),
    }
}

fn command(
    owner: Option<TenantId>,
    id: SnapshotId,
    (disk, tenancy): (NewDisk, DiskTenancy),
    consumes_snapshot: bool,
) -> RootCommand {
    RootCommand::Snapshots(SnapshotCommand::Clone {
        id,
        owner,
        disk: Box::new(disk),
        tenancy: Box::new(tenancy),
        consumes_snapshot,
    })
}

/// Names the settings of the parent that the `clone` does not have.
fn settings_warning(
    request: &NewClone,
    parent: &DiskSettings,
    clone: &DiskReport,
) -> Option<String> {
    let clone = DiskSettings::from(&DiskDetails::from(clone.clone()));
    parent.warning(
        SettingOperation::Clone,
        &request.disk,
        (&request.name, &clone),
    )
}

impl Snapshots {
    pub(super) async fn clone_disk(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        request: &NewClone,
    ) -> Result<SnapshotReply, AdminError> {
        let mut others = request.extensions.clone();
        others.remove(TAG_CLOSED);
        check_extensions(&others)?;
        check_disk_name(&request.name).map_err(AdminError::invalid)?;
        let snapshot = async {
            match &request.snapshot {
                Some(name) => self.lookup.snapshot_named(owner, &request.disk, name).await,
                None => Ok(None),
            }
        };
        let (existing, parent) = (&request.name, &request.disk);
        let (existing, parent, snapshot) = try_join3(
            self.lookup.entry_named(existing),
            self.lookup.entry_named(parent),
            snapshot,
        )
        .await?;
        let parent = parent.filter(|parent| owns(owner, &parent.record));
        let original = match &parent {
            Some(parent) => Box::pin(self.lookup.settings_of(parent)).await?,
            None => DiskSettings::default(),
        };
        let made = match (existing, parent, &request.snapshot) {
            (Some(existing), ..) => CreatedClone {
                awaits_access: existing.options.awaits_access(),
                record: self.repeat_clone(owner, request, existing.record).await?,
                warnings: Vec::new(),
            },
            (None, None, _) => return Err(no_such_disk(&request.disk)),
            (None, Some(parent), None) => self.clone_live(owner, request, &parent).await?,
            (None, Some(parent), Some(name)) => {
                let snapshot = snapshot.filter(|one| one.id.disk == parent.record.disk);
                let label = format!("{}@{name}", request.disk);
                let snapshot = snapshot.ok_or_else(|| no_such_snapshot(&label))?;
                refuse_unfinished(&parent.record, Some(&snapshot))?;
                let size_bytes = size_of(request, shown_size(&snapshot))?;
                let planning = self.disks.plan_clone(owner, request, &parent, size_bytes);
                let mut new = planning.await?;
                let source = SnapshotRef {
                    id: snapshot.id,
                    label,
                };
                let former = request.edit.former_access();
                let guarding = (self.guards).guard_clone(&parent, Some(&source), former, &mut new);
                CreatedClone {
                    warnings: guarding.boxed().await?,
                    awaits_access: new.0.options.awaits_access(),
                    record: self
                        .cluster
                        .disk_command(command(owner, source.id, new, false))
                        .await?,
                }
            }
        };
        if made.awaits_access {
            let completing = (self.guards).complete_clone(&made.record, request);
            completing.boxed().await?;
        }
        let protected = request.edit.protected.unwrap_or(false);
        // Measuring what a large clone inherits takes far longer than making it.
        let report = (self.disks).report_measuring(made.record, protected, Measuring::Skip);
        let mut report = report.await;
        report.warnings.extend(made.warnings);
        let lacking = settings_warning(request, &original, &report);
        report.warnings.extend(lacking);
        Ok(SnapshotReply::Disk(Box::new(report)))
    }

    /// Only the root knows whether `existing` was made with this nonce. It is asked for a clone of
    /// a snapshot that never exists, so that nothing can be created.
    async fn repeat_clone(
        &self,
        owner: Option<TenantId>,
        request: &NewClone,
        existing: DiskRecord,
    ) -> Result<DiskRecord, AdminError> {
        let name = request.name.clone();
        let taken = RootRefusal::NameTaken { name: name.clone() };
        if !owns(owner, &existing) {
            return Err(taken.into());
        }
        let id = SnapshotId {
            disk: existing.disk,
            watermark: WriterId(0),
        };
        let (size_bytes, policy) = (existing.size_bytes, existing.policy);
        let disk = new_disk(request.nonce, name, size_bytes, policy, String::new());
        let tenancy = DiskTenancy {
            tenant: existing.tenant,
            ..DiskTenancy::default()
        };
        let repeat = command(owner, id, (disk, tenancy), false);
        let made = match self.cluster.disk_command(repeat).await {
            Ok(made) if made.disk == existing.disk => made,
            Ok(_) | Err(AdminError::Refused(..)) => return Err(taken.into()),
            Err(error) => return Err(error),
        };
        if request.snapshot.is_none() {
            self.remove_temporary(owner, request).await;
        }
        Ok(made)
    }

    async fn clone_live(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        request: &NewClone,
        parent: &DiskEntry,
    ) -> Result<CreatedClone, AdminError> {
        refuse_unfinished(&parent.record, None)?;
        let size_bytes = size_of(request, shown_disk_size(parent))?;
        let mut new = self
            .disks
            .plan_clone(owner, request, parent, size_bytes)
            .await?;
        let warnings = self
            .guards
            .guard_clone(parent, None, request.edit.former_access(), &mut new)
            .boxed()
            .await?;
        let (mut disk, tenancy) = new;
        let awaits_access = disk.options.awaits_access();
        let snapshot = self.take_temporary(owner, request, &parent.record).await?;
        // The parent may have been resized meanwhile.
        let size_bytes = request.size_bytes.unwrap_or(snapshot.size_bytes);
        match disk.options.share() {
            Some(shape) => disk.options.set_share(&ShareShape {
                size_bytes,
                ..shape
            }),
            None => disk.size_bytes = size_bytes,
        }
        let clone = command(owner, snapshot.id, (disk, tenancy), true);
        let result = self.cluster.disk_command(clone).await;
        if let Err(AdminError::Refused(..)) = result {
            self.remove_temporary(owner, request).await;
        }
        Ok(CreatedClone {
            record: result?,
            awaits_access,
            warnings,
        })
    }

    async fn take_temporary(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        request: &NewClone,
        parent: &DiskRecord,
    ) -> Result<SnapshotRecord, AdminError> {
        let (name, nonce) = temporary(request);
        let wanted = SnapshotSpec {
            nonce,
            disks: vec![(parent.name.clone(), Some(parent.disk))],
            name,
            owner,
            keep_ms: Some(TEMPORARY_KEEP_MS),
            is_scheduled: false,
            point: None,
            description: format!("for the clone {}", request.name),
        };
        let taken = self.take_snapshots(wanted).await?.pop();
        let text = "the snapshot for this clone was deleted or used at the same time";
        (taken.map(|taken| taken.record)).ok_or_else(|| AdminError::TryAgain(text.into()))
    }

    /// Deletes the request's temporary snapshot, if it is there.
    async fn remove_temporary(&self, owner: Option<TenantId>, request: &NewClone) {
        let (name, nonce) = temporary(request);
        let removed = async {
            match self
                .lookup
                .snapshot_named(owner, &request.disk, &name)
                .await?
            {
                Some(left) if left.nonce == nonce => {
                    self.delete_snapshot(owner, left.id, false).await
                }
                _ => Ok(()),
            }
        };
        if let Err(error) = removed.await {
            event!(
                self.env,
                Info,
                "snapshots",
                { disk = request.disk },
                "the temporary snapshot {name} may be left until it expires: {}",
                error.text()
            );
        }
    }
}
