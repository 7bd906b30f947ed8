//! A new disk that an import or a restore is filling.
//!
//! Invariants: until it is complete its description says that it is not, so that it cannot be taken
//! for a good copy even after its writer was killed; that mark is removed only when no fill can take
//! effect any more.

use bytes::Bytes;
use hedgerow_env::VirtualDiskId;
pub use hedgerow_protocol::INCOMPLETE_PREFIX;
use hedgerow_protocol::{
    AdminReply, AdminRequest, FILLS_ENDED, PolicyChange, SnapshotReply, SnapshotRequest,
};

use crate::{
    AdminClient, AdminError, Disk, DiskChange, DiskDetails, DiskKind, DiskSpec, DiskType, ErrorCode,
};

/// The cluster's limit on a description. It is checked first here, and not after hours of copying.
const DESCRIPTION_BYTES_MAX: usize = 1024;

/// A disk that must be given to [`AdminClient::complete_disk`] or [`AdminClient::abandon_disk`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteDisk {
    /// The disk.
    pub disk: Disk,
    description: String,
    protected: bool,
}

fn check_length(description: &str) -> Result<(), AdminError> {
    if description.len() > DESCRIPTION_BYTES_MAX {
        let message = format!("a description has at most {DESCRIPTION_BYTES_MAX} bytes");
        return Err(AdminError::new(ErrorCode::Invalid, message));
    }
    Ok(())
}

impl AdminClient {
    /// Creates a disk that is marked as incomplete. `work` is a word such as `import`.
    ///
    /// # Errors
    /// As [`AdminClient::provision_disk`].
    pub async fn create_incomplete_disk(
        &self,
        spec: DiskSpec,
        work: &str,
    ) -> Result<IncompleteDisk, AdminError> {
        if spec.disk_type != DiskType::Block {
            let message = format!("the {work} of an image makes a block disk");
            return Err(AdminError::new(ErrorCode::Invalid, message));
        }
        self.create_incomplete(spec, work, None).await
    }

    /// Creates a bucket that serves nothing until [`AdminClient::restore_bucket`] has finished it.
    /// No stamp that it is given may have a writer id above `stamp_base`.
    ///
    /// # Errors
    /// As [`AdminClient::create_bucket`].
    pub async fn create_incomplete_bucket(
        &self,
        spec: DiskSpec,
        partitions: u16,
        stamp_base: u64,
    ) -> Result<IncompleteDisk, AdminError> {
        (self.create_incomplete(spec, "restore", Some((partitions, stamp_base)))).await
    }

    /// Creates a share that is not served until its restore has finished.
    ///
    /// # Errors
    /// As [`AdminClient::provision_disk`].
    pub async fn create_incomplete_share(
        &self,
        mut spec: DiskSpec,
    ) -> Result<IncompleteDisk, AdminError> {
        spec.disk_type = DiskType::Nfs;
        self.create_incomplete(spec, "restore", None).await
    }

    async fn create_incomplete(
        &self,
        mut spec: DiskSpec,
        work: &str,
        bucket: Option<(u16, u64)>,
    ) -> Result<IncompleteDisk, AdminError> {
        check_length(&spec.description)?;
        let mark = format!("{INCOMPLETE_PREFIX}: its {work} is running or was interrupted");
        let description = std::mem::replace(&mut spec.description, mark);
        let protected = std::mem::take(&mut spec.protected);
        let disk = match bucket {
            Some(bucket) => self.create_bucket_for_restore(spec, bucket).await?,
            None => self.provision(spec, None, true).await?.disk,
        };
        Ok(IncompleteDisk {
            disk,
            description,
            protected,
        })
    }

    /// As [`AdminClient::write_disk`], for a disk that is marked as incomplete. Even after a time-out
    /// it has no effect once that mark has been removed.
    ///
    /// # Errors
    /// The same, and `Changed` if the disk takes no more fills.
    pub async fn fill_disk(&self, disk: &Disk, offset: u64, data: Bytes) -> Result<(), AdminError> {
        let (name, disk) = (&disk.name, VirtualDiskId(disk.id));
        let fill = AdminRequest::Snapshots(SnapshotRequest::Fill {
            name: name.clone(),
            disk,
            offset,
            data,
        });
        match self.call(fill).await? {
            AdminReply::Snapshots(reply) if *reply == SnapshotReply::Done => Ok(()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// If `description` would complete the disk `seen`, ends its fills first, and returns the disk
    /// as it is then. The disk is still marked, so an attempt that fails is repeated in full.
    ///
    /// Shares and buckets need none of this: the last step of their restore ends the others.
    pub(crate) async fn end_fills(
        &self,
        seen: &DiskDetails,
        description: Option<&str>,
    ) -> Result<Option<DiskDetails>, AdminError> {
        let is_marked = |description: &str| description.starts_with(INCOMPLETE_PREFIX);
        let is_incomplete = seen.kind == DiskKind::Block && is_marked(&seen.disk.description);
        if !is_incomplete || description.is_none_or(is_marked) {
            return Ok(None);
        }
        check_length(description.unwrap_or_default())?;
        let change = PolicyChange {
            description: Some(FILLS_ENDED.into()),
            ..PolicyChange::default()
        };
        let ended = self.set_policy(seen, change).await?;
        let (name, disk) = (seen.disk.name.clone(), VirtualDiskId(seen.disk.id));
        let renew = AdminRequest::Snapshots(SnapshotRequest::RenewGrants { name, disk });
        self.call(renew).await?;
        Ok(Some(ended))
    }

    /// Ends the disk's fills, and gives it the description and the protection that were asked for.
    ///
    /// # Errors
    /// `NotFound` if it was deleted, or no answer for a minute.
    pub async fn complete_disk(&self, filled: &IncompleteDisk) -> Result<DiskDetails, AdminError> {
        let attempt = || async {
            let seen = self.show_disk(&filled.disk.name).await?;
            if seen.disk.id != filled.disk.id {
                let message = format!("{} was deleted meanwhile", filled.disk.name);
                return Err(AdminError::new(ErrorCode::NotFound, message));
            }
            let change = DiskChange {
                description: Some(filled.description.clone()),
                protected: filled.protected.then_some(true),
                ..DiskChange::default()
            };
            self.change_disk(&seen, change).await
        };
        self.with_retries(attempt).await
    }

    /// Deletes the disk. It asks each node once, since the cluster's failure may be the reason.
    ///
    /// # Errors
    /// No answer. The disk then stays, marked as incomplete. `Changed` if somebody has removed that
    /// mark, or holds one of its snapshots: the disk may be in use by now, and stays.
    pub async fn abandon_disk(&self, unfinished: &IncompleteDisk) -> Result<(), AdminError> {
        let disk = &unfinished.disk;
        let found = match self.find_disk(&disk.name).await {
            Err(error) if error.code == ErrorCode::NotFound => None,
            found => Some(found?).filter(|found| found.id == disk.id),
        };
        match found {
            // It was deleted, or it was renamed, which needs the mark removed.
            None => Ok(()),
            Some(found) if found.description.starts_with(INCOMPLETE_PREFIX) => {
                Box::pin(self.delete_leftover(disk)).await
            }
            Some(_) => {
                let name = &disk.name;
                let message = format!(
                    "the disk {name} is kept, since somebody has changed its description; it may \
                     lack data"
                );
                Err(AdminError::new(ErrorCode::Changed, message))
            }
        }
    }
}
