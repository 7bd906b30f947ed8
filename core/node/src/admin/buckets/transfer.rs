//! Reads the snapshot of a bucket or a share for a backup, and passes the steps of a restore on to
//! its holder.
//!
//! Invariant: rows are returned only if the snapshot still exists after the shard has answered,
//! since a pruned one would seem to lack some.

use bytes::Bytes;
use hedgerow_env::{ContainerId, ContainerIndex};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    BucketReply, BucketTransfer, CHANGES_PAGE_MAX, DiskRecord, LEVEL_SERVICES, ObjectAction,
    PARTITIONS_MAX, ReadSource, RefusalKind, RestoreStep, RowAnswer, RowPage, RowQuery, RowRead,
    RowScan, SCAN_ROWS_MAX, STAMP_BASE_MAX, ShardReply, ShardRequest, SnapshotRef,
};
use hedgerow_proxy::AttachError;

use crate::admin::snapshots::Reading;
use crate::admin::{AdminError, AdminService, GROUP_TIMEOUT, unexpected_answer};

impl AdminService {
    /// Only for operators, who reach every bucket.
    pub(super) async fn transfer_bucket(
        &self,
        transfer: BucketTransfer,
    ) -> Result<BucketReply, AdminError> {
        self.check_level(LEVEL_SERVICES).await?;
        let contents = |reply| BucketReply::Contents(Box::new(reply));
        Ok(match transfer {
            BucketTransfer::Diff {
                snapshot,
                base,
                offset,
            } => {
                let (snapshots, page) = ((&snapshot, base.as_ref()), (offset, CHANGES_PAGE_MAX));
                contents(self.diff(None, snapshots, page, Reading::Bucket).await?)
            }
            BucketTransfer::Read {
                snapshot,
                offset,
                length,
            } => {
                let read = self.read_snapshot(None, &snapshot, (offset, length), Reading::Bucket);
                contents(read.await?)
            }
            BucketTransfer::ReadRows {
                snapshot,
                partition,
                from,
            } => BucketReply::Rows(self.read_rows(&snapshot, partition.into(), from).await?),
            BucketTransfer::Create { stamp_base, .. } if stamp_base > STAMP_BASE_MAX => {
                return Err(AdminError::invalid("the backup's stamps are out of range"));
            }
            BucketTransfer::Create { new, stamp_base } => {
                let created = self.create_bucket(None, *new, Some(stamp_base)).await?;
                BucketReply::Bucket(Box::new(created))
            }
            BucketTransfer::Restore {
                bucket,
                mut step,
                data,
            } => {
                let entry = match self.bucket_seen(None, &bucket).await {
                    Err(AdminError::Refused(RefusalKind::NOT_FOUND, _)) => {
                        Box::pin(self.restore_share(&bucket, step, data)).await?;
                        return Ok(BucketReply::Done);
                    }
                    found => found?,
                };
                self.proxy_for_contents(&entry.disk.record)?;
                if let RestoreStep::Rows { rows, .. } = &mut step {
                    Box::pin(self.import_bucket_key(rows)).await?;
                }
                (self.serve_object(&entry, ObjectAction::Restore(step), data)).await?;
                BucketReply::Done
            }
        })
    }

    async fn read_rows(
        &self,
        snapshot: &SnapshotRef,
        partition: u32,
        from: Bytes,
    ) -> Result<RowPage, AdminError> {
        if partition >= PARTITIONS_MAX {
            return Err(AdminError::invalid(format!(
                "there is no partition {partition}"
            )));
        }
        let source = self.snapshot_source(None, snapshot).await?;
        let scan = RowRead::Scan(RowScan {
            from,
            limit: SCAN_ROWS_MAX,
            ..RowScan::default()
        });
        let answer = self.ask_partition(&source, partition, scan).await;
        self.snapshot_source(None, snapshot).await?;
        let RowAnswer::Page(page) = answer? else {
            return Err(unexpected_answer());
        };
        let is_share = source.snapshot.is_some_and(|one| one.share().is_some());
        let mut page = self.opened((&source.disk, is_share), page).await?;
        if !is_share {
            Box::pin(self.export_bucket_key(&mut page.rows)).await?;
        }
        Ok(page)
    }

    /// Reads rows as they are stored, without an attachment.
    pub(in crate::admin) async fn ask_partition(
        &self,
        source: &ReadSource,
        partition: u32,
        read: RowRead,
    ) -> Result<RowAnswer, AdminError> {
        let container = ContainerId {
            family: source.disk.family,
            disk: source.disk.disk,
            index: ContainerIndex(partition),
        };
        let request = ShardRequest::Rows(Box::new(RowQuery {
            container,
            chain: source.chain.clone(),
            generation: None,
            read,
        }));
        let group = self.groups.directory().shard_of(container);
        let group = group.ok_or_else(|| AdminError::TryAgain("no shard is known".into()))?;
        let cause = match self.groups.shard(group, request, GROUP_TIMEOUT).await? {
            ShardReply::Rows(answer) => return Ok(answer),
            ShardReply::Refused(refusal) => refusal.to_string(),
            _ => "unexpected answer".into(),
        };
        // The partition may have moved to another shard.
        self.newest_table().await?;
        Err(AdminError::TryAgain(format!(
            "{}: {cause}",
            GroupName(group)
        )))
    }

    /// A restored disk has other keys, so a backup gets the values of rows unsealed.
    pub(in crate::admin) async fn opened(
        &self,
        (disk, is_share): (&DiskRecord, bool),
        mut page: RowPage,
    ) -> Result<RowPage, AdminError> {
        let Some(proxy) = self.proxy_for_contents(disk)? else {
            return Ok(page);
        };
        let failed = |cause: String| format!("the rows of {} cannot be read: {cause}", disk.name);
        let cipher = proxy.row_cipher(disk).await.map_err(|error| match error {
            AttachError::Key(error) => error.into(),
            other => AdminError::TryAgain(failed(other.to_string())),
        })?;
        let open_row = match is_share {
            true => hedgerow_namespace::files::open_row,
            false => hedgerow_namespace::open_row,
        };
        for (key, value) in &mut page.rows {
            let opened = open_row(&cipher, key, std::mem::take(value));
            *value = opened.map_err(|error| {
                AdminError::Refused(RefusalKind::OTHER, failed(error.to_string()))
            })?;
        }
        Ok(page)
    }
}
