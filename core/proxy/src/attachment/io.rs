//! The public reads and changes of a [`VirtualDisk`]. Each only passes its request to a layer.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::BoxFuture;
use hedgerow_ports::{AllocationExtent, OperationTag};

use super::VirtualDisk;
use crate::error::IoError;
use crate::io::WriteRequest;
use crate::metrics::Trace;
use crate::read::{CacheAudit, Holes};
use crate::write::Borrower;

impl VirtualDisk {
    /// Reads `length` bytes at `offset`, both multiples of the block size.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn read(&self, offset: u64, length: u64) -> Result<Bytes, IoError> {
        self.read_boxed(offset, length).await
    }

    #[inline(never)]
    fn read_boxed(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<Bytes, IoError>> {
        Box::pin(async move {
            self.0
                .io
                .read_range(offset, length, Holes::Zeros, &Trace::default())
                .await
        })
    }

    /// Writes `data` at `offset`; durable and visible when it returns.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn write(&self, offset: u64, data: Bytes, tag: OperationTag) -> Result<(), IoError> {
        self.write_boxed(offset, data, tag).await
    }

    #[inline(never)]
    fn write_boxed(
        &self,
        offset: u64,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.0.io.once(WriteRequest::write(offset, data), tag))
    }

    /// Makes `[offset, offset + length)` read as zeros and gives its space back.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn zero(&self, offset: u64, length: u64, tag: OperationTag) -> Result<(), IoError> {
        self.zero_boxed(offset, length, tag).await
    }

    #[inline(never)]
    fn zero_boxed(
        &self,
        offset: u64,
        length: u64,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.0.io.once(WriteRequest::zero(offset, length), tag))
    }

    /// Makes everything in `range` (bytes, whole blocks; also beyond the end) read as zeros, should
    /// the disk ever reach there. Only containers that exist in it or in an ancestor are touched, a
    /// few at a time, so cutting a sparse disk is cheap.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn clear(&self, range: Range<u64>, tag: OperationTag) -> Result<(), IoError> {
        self.clear_boxed(range, tag).await
    }

    #[inline(never)]
    fn clear_boxed(
        &self,
        range: Range<u64>,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.0.io.clear(range, tag))
    }

    /// Asks for the end of an operation, whichever attachment it was begun under, and returns when
    /// its outcome is settled: from then on it changes nothing.
    pub async fn cancel(&self, tag: OperationTag) {
        self.cancel_boxed(tag).await;
    }

    #[inline(never)]
    fn cancel_boxed(&self, tag: OperationTag) -> BoxFuture<'_, ()> {
        Box::pin(self.0.inflight.cancel(tag))
    }

    /// The runs of data and holes from `offset` on. They cover at least one block of a range that
    /// is not empty, and may end before the range does.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn allocation(
        &self,
        offset: u64,
        length: u64,
    ) -> Result<Vec<AllocationExtent>, IoError> {
        self.allocation_boxed(offset, length).await
    }

    #[inline(never)]
    fn allocation_boxed(
        &self,
        offset: u64,
        length: u64,
    ) -> BoxFuture<'_, Result<Vec<AllocationExtent>, IoError>> {
        Box::pin(async move {
            self.0
                .io
                .allocation(offset, length, &Trace::default())
                .await
        })
    }

    /// Writes `length` bytes at `offset` that `borrower` stores. False: nothing was written and
    /// nothing will be, so the data has to come here.
    ///
    /// # Errors
    /// As [`VirtualDisk::write`].
    pub async fn write_lent(
        &self,
        (offset, length): (u64, u64),
        borrower: Borrower,
        tag: OperationTag,
    ) -> Result<bool, IoError> {
        self.write_lent_boxed((offset, length), borrower, tag).await
    }

    #[inline(never)]
    fn write_lent_boxed(
        &self,
        range: (u64, u64),
        borrower: Borrower,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<bool, IoError>> {
        Box::pin(self.0.io.write_lent(range, borrower, tag))
    }

    /// Compares each saved page of the map with its shard's, and its cached units with their
    /// members'.
    pub async fn audit_cache(&self) -> CacheAudit {
        self.audit_cache_boxed().await
    }

    #[inline(never)]
    fn audit_cache_boxed(&self) -> BoxFuture<'_, CacheAudit> {
        Box::pin(self.0.reader.audit_cache())
    }
}
