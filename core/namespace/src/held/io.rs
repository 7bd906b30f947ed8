//! A holder's reads and transactions, with the disk's errors as a client should see them.
//!
//! Invariant: after any unknown outcome the attachment is lost, so nothing is freed or cached on a
//! guess.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hedgerow_env::ContainerIndex;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    Envelope, ObjectError, RowChange, RowPage, RowScan, SCAN_ROWS_MAX, Transaction,
};
use hedgerow_proxy::{IoError, Transacted};

use super::Holder;
use crate::format::records::{Totals, read};

/// Reads, zeroings or transactions that one job has in flight.
const AT_ONCE: usize = 32;

/// Runs all of `jobs` to their ends, also after an error, so that none is left with an open outcome.
pub(super) async fn run_all<T>(
    jobs: Vec<impl Future<Output = Result<T, ObjectError>>>,
) -> Result<Vec<T>, ObjectError> {
    let results: Vec<_> = stream::iter(jobs).buffered(AT_ONCE).collect().await;
    results.into_iter().collect()
}

pub(super) fn holder_gone() -> ObjectError {
    ObjectError::Unavailable("the bucket's holder is changing".into())
}

impl Holder {
    /// Waits until the node has the memory for one more round of background work. A round waits for no
    /// other round, and does not pause.
    pub(super) async fn round(&self) -> tokio::sync::SemaphorePermit<'_> {
        self.rounds.acquire().await.expect("it is never closed")
    }

    /// The error of an operation that changed nothing that clients see.
    pub(super) fn failed(&self, error: IoError) -> ObjectError {
        match error {
            IoError::Fenced => {
                self.disk.lose("an operation of the bucket was fenced");
                holder_gone()
            }
            IoError::NoRoom { .. } => ObjectError::NoSpace,
            // The next holder may have freed it.
            IoError::Damaged(_) if !self.disk.is_exclusive() => holder_gone(),
            IoError::Damaged(what) => ObjectError::Damaged(what),
            IoError::Unavailable(why) => ObjectError::Unavailable(why),
            other => ObjectError::Unavailable(other.to_string()),
        }
    }

    /// Applies a transaction, with a change of the partition's totals.
    pub(super) async fn transact(
        &self,
        partition: ContainerIndex,
        mut transaction: Transaction,
        totals: Totals,
    ) -> Result<(), ObjectError> {
        if self.disk.is_lost() {
            return Err(holder_gone());
        }
        transaction.changes.extend(totals.row());
        match self.disk.transact(partition, transaction).await {
            Ok(Transacted::Applied) => {
                self.account.with(|account| account.totals.add(totals));
                Ok(())
            }
            Ok(Transacted::ConditionFailed) => Err(ObjectError::Unavailable(
                "the object's row changed unexpectedly".into(),
            )),
            Err(error @ IoError::Fenced) => {
                self.disk.lose("the outcome of a transaction is unknown");
                if active(Mutant::UnknownPutAnsweredAsFailed) {
                    return Err(holder_gone());
                }
                Err(ObjectError::Unknown(error.to_string()))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Applies changes that have no condition and leave the totals alone.
    pub(super) async fn change_rows(
        &self,
        partition: ContainerIndex,
        changes: Vec<(Bytes, RowChange)>,
    ) -> Result<(), ObjectError> {
        let transaction = Transaction {
            conditions: Vec::new(),
            changes,
        };
        (self.transact(partition, transaction, Totals::default())).await
    }

    /// The values of a few rows at one instant.
    pub(super) async fn values<const N: usize>(
        &self,
        partition: ContainerIndex,
        rows: [Bytes; N],
    ) -> Result<[Option<Bytes>; N], ObjectError> {
        let values = self.disk.get_rows(partition, rows.into()).await;
        let values = values.map_err(|error| self.failed(error))?.try_into();
        values.map_err(|_| ObjectError::Unavailable("a look-up was answered in part".into()))
    }

    pub(super) async fn record<T: Envelope>(
        &self,
        partition: ContainerIndex,
        row: Bytes,
    ) -> Result<Option<T>, ObjectError> {
        let [value] = self.values(partition, [row]).await?;
        value.as_deref().map(read).transpose()
    }

    pub(super) async fn scan(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> Result<RowPage, ObjectError> {
        let page = self.disk.scan_rows(partition, scan).await;
        page.map_err(|error| self.failed(error))
    }

    /// The next `limit` rows with `prefix` from `from` on, or all that are left.
    pub(super) async fn rows(
        &self,
        partition: ContainerIndex,
        prefix: &Bytes,
        from: Bytes,
        limit: usize,
    ) -> Result<RowPage, ObjectError> {
        let mut rows = Vec::new();
        let mut next = Some(from.max(prefix.clone()));
        while let Some(from) = next.take_if(|_| rows.len() < limit) {
            let missing = u32::try_from(limit - rows.len()).unwrap_or(u32::MAX);
            let scan = RowScan {
                prefix: prefix.clone(),
                from,
                delimiter: Bytes::new(),
                limit: missing.min(SCAN_ROWS_MAX),
            };
            let page = self.scan(partition, scan).await?;
            rows.extend(page.rows);
            next = page.next;
        }
        Ok(RowPage { rows, next })
    }
}
