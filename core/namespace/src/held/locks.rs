//! The index of locks, which tells in three look-ups a partition whether any version is locked.
//!
//! Invariants: the root hears of a lock before it is stored; that there is none is recorded only
//! while no change is under way; the index may have stale rows, so each is checked against its
//! version.
//! Does not: keep a locked version from being changed or removed (`edit` does).

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Knob, WallTime};
use hedgerow_protocol::{BucketLocks, ObjectError, RowChange, Transaction};

use super::Holder;
use super::expiry::{PAGE_PAUSE, PAGE_ROWS};
use super::io::{holder_gone, run_all};
use super::life::BACKOFF;
use crate::format::keys::{self, FIRST_PARTITION, LockKind, Table};
use crate::format::records::{Expiring, Version, read, read_object_key};

/// Rows of the index that one look-up reads. The first is the answer, unless it is stale.
const LOOK_UP_ROWS: usize = 8;
/// Rows of the index that one transaction adds. With the longest keys they take 140 KiB.
const BATCH_ROWS: usize = 128;
/// A question waits this long for the index, which is enough for a small bucket.
const INDEX_TIMEOUT: Duration = Duration::from_secs(4);

/// How far the versions have been indexed that a release without the index may have written.
#[derive(Default)]
pub(super) struct LockIndex {
    partitions_done: u16,
}

impl Holder {
    /// Progress counts only under the stamp base that it was made under: a backup may have passed
    /// through a cluster that does not keep the index.
    fn lock_index_base(&self) -> [u8; 8] {
        self.geometry.stamp_base.unwrap_or(0).to_be_bytes()
    }

    /// The row that records the progress of the index.
    pub(super) fn lock_index_row(&self, partitions_done: u16) -> (Bytes, RowChange) {
        let value = [&self.lock_index_base()[..], &partitions_done.to_be_bytes()].concat();
        (Table::Lock.prefix(), RowChange::Put(value.into()))
    }

    pub(super) fn load_lock_index(&self, value: Option<&[u8]>) {
        let done = value.and_then(|value| value.strip_prefix(&self.lock_index_base()));
        let done = done.and_then(<[u8]>::first_chunk::<2>);
        self.note_locks_indexed(done.copied().map_or(0, u16::from_be_bytes));
    }

    pub(super) fn note_locks_indexed(&self, partitions_done: u16) {
        (self.lock_index).update(|index| index.partitions_done = partitions_done);
    }

    /// Only a bucket with object lock can have a locked version that is not in the index.
    fn is_lock_index_partial(&self) -> bool {
        let done = self.lock_index.with(|index| index.partitions_done);
        done < self.geometry.partitions && self.config().has_object_lock()
    }

    pub(super) fn has_locks_to_index(&self) -> bool {
        self.is_lock_index_partial() && !self.geometry.is_read_only
    }

    /// Tells the root of the locks that `transaction` is about to store.
    pub(super) async fn report_locks(&self, transaction: &Transaction) -> Result<(), ObjectError> {
        let mut changes = transaction.changes.iter();
        let locks =
            changes.any(|(row, change)| Table::Lock.holds(row) && *change != RowChange::Delete);
        if !locks || active(Mutant::LockNotReported) {
            return Ok(());
        }
        match self.ledger.set_unlocked(false).await {
            // Whatever became of the report, no object has changed.
            Err(ObjectError::Unknown(why)) => Err(ObjectError::Unavailable(why)),
            reported => reported,
        }
    }

    /// Serves `Locks`.
    pub(super) async fn locks(&self, record: bool) -> Result<BucketLocks, ObjectError> {
        let indexed = self.wait_until(|| !self.has_locks_to_index() || !self.is_serving());
        let _indexed_or_partial = self.env.timeout(INDEX_TIMEOUT, indexed).await;
        // A bucket with locks is answered without holding its changes back.
        let locks = self.find_locks().await?;
        if !record || locks.is_locked() != Some(false) {
            return Ok(locks);
        }
        let _alone = self.gate.write().await;
        let locks = self.find_locks().await?;
        if locks.is_locked() == Some(false) {
            self.ledger.set_unlocked(true).await?;
        }
        Ok(locks)
    }

    async fn find_locks(&self) -> Result<BucketLocks, ObjectError> {
        let mut locks = BucketLocks::default();
        // An unfinished restore has promised nothing, and must be deletable.
        if !self.is_restoring() {
            locks.is_partial = self.is_lock_index_partial();
            locks.legal_hold = self.last_lock(LockKind::LegalHold).await?.is_some();
            locks.compliance_until = self.last_lock(LockKind::Compliance).await?;
            locks.governance_until = self.last_lock(LockKind::Governance).await?;
        }
        Ok(locks)
    }

    /// When the last lock of this kind ends, if any is in force.
    async fn last_lock(&self, kind: LockKind) -> Result<Option<WallTime>, ObjectError> {
        let partitions = self.geometry.all_partitions();
        let look_ups = partitions.map(|partition| self.last_lock_in(partition, kind));
        let ends = run_all(look_ups.collect()).await?;
        Ok(ends.into_iter().flatten().max())
    }

    async fn last_lock_in(
        &self,
        partition: ContainerIndex,
        kind: LockKind,
    ) -> Result<Option<WallTime>, ObjectError> {
        let (prefix, mut next) = (keys::locks_of(kind), Some(Bytes::new()));
        while let Some(from) = next {
            let page = self.rows(partition, &prefix, from, LOOK_UP_ROWS).await?;
            for (row, value) in page.rows {
                let Some(until) =
                    keys::lock_end(&row).filter(|end| *end > self.env.cluster_time().earliest)
                else {
                    return Ok(None);
                };
                let entry: Expiring = read(&value)?;
                let named = keys::version(&entry.key, entry.version);
                let version: Option<Version> = self.record(partition, named).await?;
                if version.is_some_and(|version| version.lock_rows().any(|own| own == row)) {
                    return Ok(Some(until));
                }
            }
            next = page.next;
        }
        Ok(None)
    }

    pub(super) async fn keep_indexing_locks(&self) {
        let mut backoff = BACKOFF;
        loop {
            (self.wait_until(|| self.has_locks_to_index() || !self.is_serving())).await;
            if !self.is_serving() {
                return;
            }
            let indexing = self.index_next_partition();
            self.step("index its locks", &mut backoff, indexing).await;
        }
    }

    /// Takes no key's lock: a change indexes its own version, and at worst leaves a row stale.
    async fn index_next_partition(&self) -> Result<(), ObjectError> {
        let done = self.lock_index.with(|index| index.partitions_done);
        let (partition, prefix) = (ContainerIndex(done.into()), Table::Version.prefix());
        let mut from = Bytes::new();
        loop {
            let page = self.rows(partition, &prefix, from, PAGE_ROWS).await?;
            let mut changes = Vec::new();
            for (row, value) in page.rows {
                let (key, version): (_, Version) = (read_object_key(&row)?, read(&value)?);
                changes.extend((version.lock_rows()).map(|row| (row, version.index_entry(&key))));
            }
            for batch in changes.chunks(Knob::CleanerPage.of(BATCH_ROWS)) {
                let _entered = self.enter().await?;
                self.change_rows(partition, batch.to_vec()).await?;
            }
            let Some(next) = page.next else { break };
            from = next;
            self.pause(PAGE_PAUSE).await;
            if !self.is_serving() {
                return Err(holder_gone());
            }
        }
        let _entered = self.enter().await?;
        (self.change_rows(FIRST_PARTITION, vec![self.lock_index_row(done + 1)])).await?;
        self.note_locks_indexed(done + 1);
        Ok(())
    }
}
