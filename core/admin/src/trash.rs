//! Deleting disks, shares and buckets, and the trash that keeps them. The trash needs feature level 25.
//!
//! Invariant: a name that several entries have never stands for one of them.
//! Does not: decide what needs force, or what skips the trash. The node and the root do.

use hedgerow_env::{Generation, VirtualDiskId};
pub use hedgerow_protocol::BlockedCommand;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketRef, BucketRequest, DiskDeletion, Extensions, MemberKind,
    RefusalKind, TenancyRequest, TrashEntry, TrashFilter, TrashId, TrashReply, TrashRequest,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, Bucket, Disk, DiskKind, ErrorCode};

/// Entries that the refusal of an ambiguous name lists.
const CANDIDATES_NAMED_MAX: usize = 5;

/// How to delete. The default moves an idle disk to the trash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Also if it is in use, has a held snapshot, or is a bucket that is not empty.
    pub force: bool,
    /// Destroys it at once. Not for tenants.
    pub purge: bool,
    /// Only if its options still have this revision.
    pub revision: Option<u64>,
}

/// A deleted disk, share or bucket that can still be undeleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TrashedDisk {
    /// The id of its disk, which an undelete keeps.
    pub id: u64,
    /// The name that it had. Several entries may have the same.
    pub name: String,
    /// What it holds.
    pub kind: DiskKind,
    /// The tenant that owns it.
    pub tenant: Option<String>,
    /// The size of a disk or share, or the bytes of a bucket's objects.
    pub size_bytes: u64,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// Free text for people.
    pub description: String,
    /// When it was deleted (RFC 3339).
    pub deleted_at: String,
    /// When it is purged, unless a pool needs the space earlier (RFC 3339).
    pub expires_at: String,
    /// An undelete or a purge is conditional on this.
    #[serde(skip)]
    generation: Generation,
}

impl TrashedDisk {
    /// Names this stay of the disk in the trash.
    #[must_use]
    pub const fn trash_id(&self) -> TrashId {
        TrashId {
            disk: VirtualDiskId(self.id),
            generation: self.generation,
        }
    }
}

impl From<TrashEntry> for TrashedDisk {
    fn from(entry: TrashEntry) -> Self {
        Self {
            id: entry.record.id.disk.0,
            generation: entry.record.id.generation,
            deleted_at: entry.record.deleted.unwrap_or_default().to_string(),
            expires_at: entry.expires().unwrap_or_default().to_string(),
            name: entry.name,
            kind: match entry.kind {
                MemberKind::Disk => DiskKind::Block,
                MemberKind::Share => DiskKind::Share,
                MemberKind::Bucket(_) => DiskKind::Bucket,
            },
            tenant: entry.tenant,
            size_bytes: entry.size_bytes,
            snapshots: entry.snapshots,
            description: entry.description,
        }
    }
}

/// The result of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Deleted {
    /// Its last state; left out if it was gone already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    /// Its entry in the trash; `null` if it cannot be undeleted.
    pub trash: Option<TrashedDisk>,
    /// What the caller should know.
    pub warnings: Vec<String>,
}

/// The result of an undelete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Undeleted {
    /// The disk, share or bucket.
    pub disk: Disk,
    /// Barred hosts, and what became of a bucket's grants.
    pub warnings: Vec<String>,
}

fn unexpected(reply: TrashReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Trash(Box::new(reply)))
}

fn deletion(disk: &Disk, options: DeleteOptions) -> DiskDeletion {
    DiskDeletion {
        disk: VirtualDiskId(disk.id),
        name: disk.name.clone(),
        generation: disk.generation,
        revision: options.revision,
        force: options.force,
        purge: options.purge,
        extensions: Extensions::default(),
    }
}

/// The only one of `found`, which are the entries of `wanted`.
fn only_entry(mut found: Vec<TrashedDisk>, wanted: &str) -> Result<TrashedDisk, AdminError> {
    if found.len() > 1 {
        let describe = |one: &TrashedDisk| format!("{} (deleted at {})", one.id, one.deleted_at);
        let newest = found.iter().take(CANDIDATES_NAMED_MAX).map(describe);
        let message = format!(
            "the trash has {} entries {wanted}: choose one by its id (CLI: --id), such as {}",
            found.len(),
            Vec::from_iter(newest).join(", ")
        );
        return Err(AdminError::new(ErrorCode::Invalid, message));
    }
    found.pop().ok_or_else(|| {
        let message = format!(
            "the trash has no entry {wanted}; the audit log says what has expired or was purged \
             (CLI: `hedgerow trash list`, `hedgerow audit`)"
        );
        AdminError::new(ErrorCode::NotFound, message)
    })
}

impl AdminClient {
    async fn call_trash(&self, request: TrashRequest) -> Result<TrashReply, AdminError> {
        match self.call(AdminRequest::Trash(Box::new(request))).await? {
            AdminReply::Trash(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Deletes a disk, share or bucket. Succeeds if it is already gone.
    ///
    /// # Errors
    /// Without force, `InUse` if a host uses it or it is a bucket that is not empty, and `Held` for
    /// a held snapshot. `Protected`; `Forbidden` for a tenant's purge; `Changed` if it was renamed,
    /// undeleted or changed since `disk` was read; or no answer.
    pub async fn delete_disk_with(
        &self,
        disk: &Disk,
        options: DeleteOptions,
    ) -> Result<Deleted, AdminError> {
        let request = TrashRequest::Delete(deletion(disk, options));
        Box::pin(self.request_deletion(request, disk, options.force)).await
    }

    /// As [`AdminClient::delete_disk_with`]. An operator's force overrides locks where the cluster
    /// allows that: see [`AdminClient::deletion_warnings`].
    ///
    /// # Errors
    /// As [`AdminClient::delete_disk_with`].
    pub async fn delete_bucket_with(
        &self,
        seen: &Bucket,
        options: DeleteOptions,
    ) -> Result<Deleted, AdminError> {
        let disk = match self.find_disk(&seen.name).await {
            Ok(disk) if disk.id == seen.id => disk,
            Err(error) if error.code != ErrorCode::NotFound => return Err(error),
            // It is gone, or is another tenant's: the node knows which.
            _ => {
                let (name, disk) = (seen.name.clone(), VirtualDiskId(seen.id));
                let (bucket, force) = (BucketRef { name, disk }, false);
                let request = BucketRequest::Delete { bucket, force };
                let deleting = self.call(AdminRequest::Buckets(request));
                return deleting.await.map(|_| Deleted::default());
            }
        };
        let request = TrashRequest::DeleteBucket(deletion(&disk, options));
        Box::pin(self.request_deletion(request, &disk, options.force)).await
    }

    async fn request_deletion(
        &self,
        request: TrashRequest,
        seen: &Disk,
        force: bool,
    ) -> Result<Deleted, AdminError> {
        match self.call_trash(request).await {
            Ok(TrashReply::Deleted {
                disk,
                entry,
                warnings,
            }) => Ok(Deleted {
                disk: disk.map(|view| (*view).into()),
                trash: entry.map(|entry| (*entry).into()),
                warnings,
            }),
            Ok(other) => Err(unexpected(other)),
            Err(error) if error.code == ErrorCode::NeedsUpgrade => {
                self.delete_at_older_node(seen, force).await
            }
            Err(error) => Err(error),
        }
    }

    /// A node before RPC version 28 has no trash, and does not look at holds.
    async fn delete_at_older_node(&self, seen: &Disk, force: bool) -> Result<Deleted, AdminError> {
        let (name, disk) = (seen.name.clone(), VirtualDiskId(seen.id));
        if !force {
            self.refuse_held_snapshots(&name).await?;
        }
        let reply = if self.is_bucket(seen).await? {
            let bucket = BucketRef { name, disk };
            let request = BucketRequest::Delete { bucket, force };
            self.call(AdminRequest::Buckets(request)).await?
        } else if force {
            self.call(AdminRequest::DeleteDiskById { disk }).await?
        } else {
            let request = TenancyRequest::DeleteUnattachedDisk { name, disk };
            self.call(AdminRequest::Tenancy(request)).await?
        };
        let disk = match reply {
            AdminReply::Disk(view) => Some(view.into()),
            AdminReply::Tenancy(_) | AdminReply::Buckets(_) => Some(seen.clone()),
            AdminReply::Done => None,
            other => return Err(AdminError::unexpected(&other)),
        };
        Ok(Deleted {
            disk,
            trash: None,
            warnings: vec![hedgerow_protocol::no_trash_warning(&seen.name)],
        })
    }

    /// The entries of the trash that the caller may see, the latest deletion first.
    ///
    /// # Errors
    /// `NeedsUpgrade` below feature level 25, or no answer.
    pub async fn list_trash(&self) -> Result<Vec<TrashedDisk>, AdminError> {
        self.filter_trash(TrashFilter::All).await
    }

    async fn filter_trash(&self, filter: TrashFilter) -> Result<Vec<TrashedDisk>, AdminError> {
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            let filter = filter.clone();
            match self
                .call_trash(TrashRequest::List { filter, after })
                .await?
            {
                TrashReply::Page(page) => {
                    entries.extend(page.entries);
                    after = page.next;
                }
                other => return Err(unexpected(other)),
            }
            if after.is_none() {
                entries.sort_by_key(|entry| (entry.record.deleted, entry.record.id));
                return Ok(entries.into_iter().rev().map(Into::into).collect());
            }
        }
    }

    /// The one entry that has this name, this id, or both.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` if several have the name, or neither is given; or no answer.
    pub async fn find_in_trash(
        &self,
        name: Option<&str>,
        id: Option<u64>,
    ) -> Result<TrashedDisk, AdminError> {
        let (filter, wanted) = match (name, id) {
            (Some(name), None) => (TrashFilter::Named(name.into()), format!("called {name:?}")),
            (_, Some(id)) => {
                let called = name.map_or_else(String::new, |name| format!("called {name:?} "));
                let filter = TrashFilter::Disk(VirtualDiskId(id));
                (filter, format!("{called}with the id {id}"))
            }
            (None, None) => {
                let message = "give the name or the id of an entry of the trash";
                return Err(AdminError::new(ErrorCode::Invalid, message));
            }
        };
        let mut found = self.filter_trash(filter).await?;
        found.retain(|entry| name.is_none_or(|name| name == entry.name));
        only_entry(found, &wanted)
    }

    /// Brings a disk, share or bucket back, under `name` or else under the name that it had.
    ///
    /// # Errors
    /// `Exists` if the name is taken, `QuotaExceeded`, `NotFound` if it was purged, `Changed` if it
    /// was undeleted since `entry` was read, or no answer.
    pub async fn undelete(
        &self,
        entry: &TrashedDisk,
        name: Option<&str>,
    ) -> Result<Undeleted, AdminError> {
        let (id, name) = (entry.trash_id(), name.unwrap_or(&entry.name).to_owned());
        match self.call_trash(TrashRequest::Undelete { id, name }).await? {
            TrashReply::Undeleted { disk, warnings } => Ok(Undeleted {
                disk: (*disk).into(),
                warnings,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// Destroys an entry of the trash. Succeeds if it is already gone.
    ///
    /// # Errors
    /// `Forbidden` for a tenant, `Changed` if it was undeleted since `entry` was read, `Protected`
    /// while the cluster is held after a recovery, or no answer.
    pub async fn purge(&self, entry: &TrashedDisk) -> Result<(), AdminError> {
        let (id, name) = (entry.trash_id(), entry.name.clone());
        let purged = self.call_trash(TrashRequest::Purge { id, name }).await;
        purged.map(drop)
    }

    /// The entries of the trash that block `command`. None if the cluster has no trash yet.
    ///
    /// # Errors
    /// No answer.
    pub async fn trash_blocking(
        &self,
        command: BlockedCommand,
    ) -> Result<Vec<TrashedDisk>, AdminError> {
        match self.filter_trash(TrashFilter::Blocking(command)).await {
            Err(error) if error.code == ErrorCode::NeedsUpgrade => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Purges what blocks `command`, if that is why it has failed with `error`. Returns the purged
    /// entries; the caller then repeats the command.
    ///
    /// # Errors
    /// `error` if the trash is not its cause, or as [`AdminClient::purge`].
    pub async fn purge_blocking(
        &self,
        command: BlockedCommand,
        error: AdminError,
    ) -> Result<Vec<TrashedDisk>, AdminError> {
        // A refusal by the quota itself has the same code, but no purge would lift it.
        let is_quota = matches!(command, BlockedCommand::Provision(_))
            && error.case == Some(RefusalKind::TRASH_QUOTA);
        if error.code != ErrorCode::BlockedByTrash && !is_quota {
            return Err(error);
        }
        let entries = self.trash_blocking(command).await?;
        if entries.is_empty() && is_quota {
            return Err(error);
        }
        for entry in &entries {
            self.purge(entry).await?;
        }
        Ok(entries)
    }
}
