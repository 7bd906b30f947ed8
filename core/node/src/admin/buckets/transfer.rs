//! Reads the snapshot of a bucket or a share for a backup, and passes the steps of a restore on to
//! its holder.
//!
//! Invariant: rows are returned only if the snapshot still exists after the shard has answered,
//! since a pruned one would seem to lack some.

use bytes::Bytes;
use hedgerow_protocol::{
    BucketReply, BucketTransfer, CHANGES_PAGE_MAX, ObjectAction, PARTITIONS_MAX, RefusalKind,
    RestoreStep, RowAnswer, RowPage, RowRead, RowScan, SCAN_ROWS_MAX, STAMP_BASE_MAX, SnapshotRef,
};

use super::Buckets;
use crate::admin::snapshots::Reading;
use crate::control::{AdminError, unexpected_answer};

impl Buckets {
    /// Only for operators, who reach every bucket.
    pub(super) async fn transfer_bucket(
        &self,
        transfer: BucketTransfer,
    ) -> Result<BucketReply, AdminError> {
        let contents = |reply| BucketReply::Contents(Box::new(reply));
        Ok(match transfer {
            BucketTransfer::Diff {
                snapshot,
                base,
                offset,
            } => {
                let (snapshots, page) = ((&snapshot, base.as_ref()), (offset, CHANGES_PAGE_MAX));
                contents(
                    self.snapshots
                        .diff(None, snapshots, page, Reading::Bucket)
                        .await?,
                )
            }
            BucketTransfer::Read {
                snapshot,
                offset,
                length,
            } => {
                let read = self.snapshots.read_snapshot(
                    None,
                    &snapshot,
                    (offset, length),
                    Reading::Bucket,
                );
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
                let entry = match self.lookup.bucket_seen(None, &bucket).await {
                    Err(AdminError::Refused(RefusalKind::NOT_FOUND, _)) => {
                        Box::pin(self.holders.restore_share(&bucket, step, data)).await?;
                        return Ok(BucketReply::Done);
                    }
                    found => found?,
                };
                self.holders.proxy_for_contents(&entry.disk.record)?;
                if let RestoreStep::Rows { rows, .. } = &mut step {
                    Box::pin(self.kms.import_bucket_key(rows)).await?;
                }
                self.holders
                    .serve_object(&entry, ObjectAction::Restore(step), data)
                    .await?;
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
        let source = self.lookup.snapshot_source(None, snapshot).await?;
        let scan = RowRead::Scan(RowScan {
            from,
            limit: SCAN_ROWS_MAX,
            ..RowScan::default()
        });
        let answer = self.holders.ask_partition(&source, partition, scan).await;
        self.lookup.snapshot_source(None, snapshot).await?;
        let RowAnswer::Page(page) = answer? else {
            return Err(unexpected_answer());
        };
        let is_share = source.snapshot.is_some_and(|one| one.share().is_some());
        let mut page = self.holders.opened((&source.disk, is_share), page).await?;
        if !is_share {
            Box::pin(self.kms.export_bucket_key(&mut page.rows)).await?;
        }
        Ok(page)
    }
}
