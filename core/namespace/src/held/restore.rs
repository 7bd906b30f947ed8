//! Fills a bucket that was created for a restore with the ranges and the rows of a backup. The
//! same steps give a clone its access configuration.
//!
//! Invariants: until the last step nothing is served, freed or expired, since the rows are not
//! whole; afterwards no step changes anything, so a delayed one cannot undo a client's change.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::ContainerIndex;
use hedgerow_protocol::{
    ObjectError, PARTITIONS_MAX, RESTORED_ROW, RestoreStep, RowChange, Transaction,
};

use super::Holder;
use super::io::run_all;
use crate::format::keys::FIRST_PARTITION;
use crate::format::records::Totals;

const RESTORED: Bytes = Bytes::from_static(RESTORED_ROW);

impl Holder {
    /// Whether the rows say that a restore has yet to finish.
    pub(super) async fn awaits_restore(&self) -> Result<bool, ObjectError> {
        if self.geometry.stamp_base.is_none() {
            return Ok(false);
        }
        let [row] = self.values(FIRST_PARTITION, [RESTORED]).await?;
        Ok(row.is_none())
    }

    pub(super) fn not_restored(&self) -> ObjectError {
        let work = self.geometry.guarded_clone.map_or("restore", |_| "cloning");
        ObjectError::Denied(format!(
            "bucket {} is incomplete: its {work} is running or was interrupted",
            self.name
        ))
    }

    fn check_restoring(&self) -> Result<(), ObjectError> {
        let text = || format!("bucket {} is not being restored", self.name);
        (self.is_restoring().then_some(())).ok_or_else(|| ObjectError::Invalid(text()))
    }

    pub(super) async fn restore(&self, step: RestoreStep, data: Bytes) -> Result<(), ObjectError> {
        match step {
            RestoreStep::Write(ranges) => self.restore_ranges(&ranges, data).await,
            RestoreStep::Rows { partition, rows } => self.restore_rows(partition, rows).await,
            RestoreStep::Finish => self.finish_restore().await,
        }
    }

    async fn restore_ranges(
        &self,
        ranges: &[Range<u64>],
        mut data: Bytes,
    ) -> Result<(), ObjectError> {
        let _entered = self.enter().await?;
        self.check_restoring()?;
        let first = u64::from(PARTITIONS_MAX) * self.geometry.container_bytes;
        let mut writes = Vec::new();
        for range in ranges {
            let is_sound = range.start >= first
                && range.end <= self.geometry.size_bytes
                && (range.start | range.end).is_multiple_of(self.geometry.block_bytes);
            let length = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(0);
            if !is_sound || !(1..=data.len()).contains(&length) {
                let text = format!("{range:?} is not a range of whole blocks with its bytes");
                return Err(ObjectError::Invalid(text));
            }
            let bytes = data.split_to(length);
            writes.push(async move {
                let written = self.disk.write(range.start, bytes).await;
                written.map_err(|error| self.failed(error))
            });
        }
        run_all(writes).await.map(drop)
    }

    async fn restore_rows(
        &self,
        partition: u16,
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<(), ObjectError> {
        let _entered = self.enter().await?;
        self.check_restoring()?;
        if partition >= self.geometry.partitions || rows.iter().any(|(key, _)| key == RESTORED_ROW)
        {
            return Err(ObjectError::Invalid("the bucket has no such rows".into()));
        }
        let put = |(key, value)| (key, RowChange::Put(value));
        let transaction = Transaction {
            conditions: Vec::new(),
            changes: rows.into_iter().map(put).collect(),
        };
        transaction.check().map_err(ObjectError::Invalid)?;
        let partition = ContainerIndex(partition.into());
        (self.transact(partition, transaction, Totals::default())).await
    }

    async fn finish_restore(&self) -> Result<(), ObjectError> {
        let _alone = self.gate.write().await;
        if !self.is_restoring() {
            return Ok(());
        }
        if self.geometry.guarded_clone.is_some() {
            // While it was incomplete it may have been recorded as unlocked.
            if !self.geometry.is_read_only {
                self.ledger.set_unlocked(false).await?;
            }
            return self.load().await;
        }
        let total_bytes = self.read_totals().await?.usage().total_bytes;
        self.ledger.reserve(total_bytes).await?;
        // The rows may have locks.
        self.ledger.set_unlocked(false).await?;
        let changes = vec![(RESTORED, RowChange::Put(Bytes::from_static(&[1])))];
        self.change_rows(FIRST_PARTITION, changes).await?;
        self.load().await
    }
}
