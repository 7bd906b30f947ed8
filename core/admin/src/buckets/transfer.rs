//! Reads a bucket's snapshot for a backup, and fills a bucket from one.
//! A share is read and filled in the same way, as a bucket with one partition.

use bytes::Bytes;
use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    BucketRef, BucketReply, BucketRequest, BucketShape, BucketTransfer, RestoreStep, RowPage,
    SnapshotReply,
};

use super::unexpected;
use crate::{
    AdminClient, AdminError, BucketSpec, ChangePage, Disk, DiskAccessChange, DiskSpec, ErrorCode,
    HasPolicy as _, Snapshot,
};

fn reference(bucket: &Disk) -> BucketRef {
    BucketRef {
        name: bucket.name.clone(),
        disk: VirtualDiskId(bucket.id),
    }
}

/// The bucket that `spec` describes. Its size is that of every bucket.
fn bucket_spec(spec: DiskSpec, partitions: u16) -> Result<BucketSpec, AdminError> {
    if spec.access != DiskAccessChange::default() {
        let text = "a bucket cannot have initiators, IP ranges, CHAP or exports, or another login";
        return Err(AdminError::new(ErrorCode::Invalid, text));
    }
    let policy = spec.policy();
    Ok(BucketSpec {
        name: spec.name,
        description: spec.description,
        tenant: spec.tenant,
        class: spec.class,
        data_centres: spec.data_centres,
        protected: spec.protected,
        partitions: Some(partitions),
        qos: spec.qos,
        ..BucketSpec::from_policy(policy)
    })
}

impl AdminClient {
    async fn transfer(&self, transfer: BucketTransfer) -> Result<BucketReply, AdminError> {
        (self.call_buckets(BucketRequest::Transfer(Box::new(transfer)))).await
    }

    async fn contents(&self, transfer: BucketTransfer) -> Result<SnapshotReply, AdminError> {
        match self.transfer(transfer).await? {
            BucketReply::Contents(reply) => Ok(*reply),
            other => Err(unexpected(other)),
        }
    }

    /// The shape of `disk`, if it is a bucket.
    ///
    /// # Errors
    /// A refusal, or no answer.
    pub async fn shape_for_backup(&self, disk: &Disk) -> Result<Option<BucketShape>, AdminError> {
        if !self.is_bucket(disk).await? {
            return Ok(None);
        }
        self.bucket_shape(&disk.name).await.map(Some)
    }

    /// The present shape of the bucket `name`.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn bucket_shape(&self, name: &str) -> Result<BucketShape, AdminError> {
        let name = name.to_owned();
        Ok(self.one_bucket(BucketRequest::Find { name }).await?.shape)
    }

    /// As [`AdminClient::page_changes`], of a bucket's ranges.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, or no answer.
    pub async fn page_bucket_changes(
        &self,
        snapshot: &Snapshot,
        base: Option<&Snapshot>,
        offset: u64,
    ) -> Result<ChangePage, AdminError> {
        let request = BucketTransfer::Diff {
            snapshot: snapshot.reference(),
            base: base.map(Snapshot::reference),
            offset,
        };
        ChangePage::of(self.contents(request).await?, offset)
    }

    /// As [`AdminClient::read_snapshot`], of a bucket's ranges.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, or no answer.
    pub async fn read_bucket_snapshot(
        &self,
        snapshot: &Snapshot,
        offset: u64,
        length: u32,
    ) -> Result<Bytes, AdminError> {
        let request = BucketTransfer::Read {
            snapshot: snapshot.reference(),
            offset,
            length,
        };
        match self.contents(request).await? {
            SnapshotReply::Data(data) if data.len() == length as usize => Ok(data),
            _ => Err(AdminError::new(ErrorCode::Unavailable, "unexpected answer")),
        }
    }

    /// One page of the rows of a partition of a bucket's snapshot, from the key `from` on.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, or no answer.
    pub async fn read_bucket_rows(
        &self,
        snapshot: &Snapshot,
        partition: u16,
        from: Bytes,
    ) -> Result<RowPage, AdminError> {
        let request = BucketTransfer::ReadRows {
            snapshot: snapshot.reference(),
            partition,
            from,
        };
        match self.transfer(request).await? {
            BucketReply::Rows(page) => Ok(page),
            other => Err(unexpected(other)),
        }
    }

    pub(crate) async fn create_bucket_for_restore(
        &self,
        spec: DiskSpec,
        (partitions, stamp_base): (u16, u64),
    ) -> Result<Disk, AdminError> {
        let new = Box::new(self.new_bucket(bucket_spec(spec, partitions)?, None)?);
        let name = new.name.clone();
        let created = match self
            .transfer(BucketTransfer::Create { new, stamp_base })
            .await?
        {
            BucketReply::Bucket(entry) => entry.disk.record.disk,
            other => return Err(unexpected(other)),
        };
        let found = self.with_retries(|| self.find_disk(&name)).await?;
        // The bucket of that name may belong to another restore by now.
        if VirtualDiskId(found.id) != created {
            let message = format!("{name} was deleted meanwhile");
            return Err(AdminError::new(ErrorCode::NotFound, message));
        }
        Ok(found)
    }

    /// One idempotent step of filling a bucket of [`AdminClient::create_incomplete_bucket`].
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `QuotaExceeded`, or no answer.
    pub async fn restore_bucket(
        &self,
        bucket: &Disk,
        step: RestoreStep,
        data: Bytes,
    ) -> Result<(), AdminError> {
        let bucket = reference(bucket);
        let request = BucketTransfer::Restore { bucket, step, data };
        self.transfer(request).await.map(drop)
    }
}
