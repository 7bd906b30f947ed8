//! The public methods of a [`VirtualDisk`] that holds a bucket or a share.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex};
use hedgerow_protocol::{RowPage, RowScan, Transaction};

use super::VirtualDisk;
use crate::cipher::RowCipher;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::read::Holes;
use crate::rows::Transacted;

impl VirtualDisk {
    /// Runs a transaction in a task of its own, until its outcome is known or the attachment is
    /// lost. A pause waits for it as for a write.
    ///
    /// # Errors
    /// After [`IoError::Fenced`] the outcome is unknown. It had no effect after
    /// [`IoError::OutOfRange`] (no such partition, or [`Transaction::check`] fails) and after
    /// [`IoError::Unavailable`] (the disk is read-only).
    pub async fn transact(
        &self,
        partition: ContainerIndex,
        transaction: Transaction,
    ) -> Result<Transacted, IoError> {
        self.transact_boxed(partition, transaction).await
    }

    #[inline(never)]
    fn transact_boxed(
        &self,
        partition: ContainerIndex,
        transaction: Transaction,
    ) -> BoxFuture<'_, Result<Transacted, IoError>> {
        Box::pin(self.0.rows.transact(partition, transaction))
    }

    /// Makes this attachment refuse transactions, as the disk's options say: a grant has none.
    pub fn set_read_only(&self) {
        self.0.lease.state().learn_read_only(true);
    }

    /// The values of `keys`; at one instant unless they exceed one answer.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn get_rows(
        &self,
        partition: ContainerIndex,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Bytes>>, IoError> {
        self.get_rows_boxed(partition, keys).await
    }

    #[inline(never)]
    fn get_rows_boxed(
        &self,
        partition: ContainerIndex,
        keys: Vec<Bytes>,
    ) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, IoError>> {
        Box::pin(self.0.rows.get_rows(partition, keys))
    }

    /// One page of rows.
    ///
    /// # Errors
    /// [`IoError`]; [`IoError::OutOfRange`] for a limit of 0.
    pub async fn scan_rows(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> Result<RowPage, IoError> {
        self.scan_rows_boxed(partition, scan).await
    }

    #[inline(never)]
    fn scan_rows_boxed(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> BoxFuture<'_, Result<RowPage, IoError>> {
        Box::pin(self.0.rows.scan_rows(partition, scan))
    }

    /// As [`VirtualDisk::read`], for a range that was written: a hole is [`IoError::Damaged`].
    /// Zeros that were written are data.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn read_data(&self, offset: u64, length: u64) -> Result<Bytes, IoError> {
        self.read_data_boxed(offset, length).await
    }

    #[inline(never)]
    fn read_data_boxed(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<Bytes, IoError>> {
        Box::pin(async move {
            let trace = Trace::default();
            self.0
                .io
                .read_range(offset, length, Holes::Fail, &trace)
                .await
        })
    }

    /// Whether nobody else can have changed the disk by now. Ask it after a look into a cache.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.0.lease.holds() && !self.is_lost()
    }

    /// The cipher of this disk's rows.
    #[must_use]
    pub fn row_cipher(&self) -> RowCipher {
        RowCipher::new(Arc::clone(&self.0.keys), self.record().family)
    }
}
