//! Changes that run under one attachment alone. If it is lost meanwhile, their outcome is unknown.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_env::{ContainerIndex, Knob, StoreId};
use hedgerow_ports::OperationTag;
use hedgerow_protocol::BLOB_BYTES_MAX;

use super::DiskIo;
use super::request::{WriteRequest, ZEROING_BYTES_MAX};
use crate::error::IoError;
use crate::metrics::Trace;
use crate::operation::{Operation, Sharing};
use crate::pieces::{Piece, pieces};
use crate::write::Borrower;

/// Containers cleared at once beyond the end of a disk.
const CLEARED_AT_ONCE: usize = 16;

impl DiskIo {
    /// Runs a change under this attachment alone.
    pub(crate) async fn once(
        self: &Arc<Self>,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<(), IoError> {
        let (offset, length) = change.offset_and_length();
        self.lease.check(offset, length)?;
        self.run_locked(tag, (change.range(), self.sharing()), |operation| {
            let shared = Arc::clone(self);
            async move { shared.attempt(&change, &operation).await }
        })
        .await
    }

    /// Zeroes `range` wherever the disk or an ancestor has a container.
    pub(crate) async fn clear(
        self: &Arc<Self>,
        range: Range<u64>,
        tag: OperationTag,
    ) -> Result<(), IoError> {
        self.lease.check_alignment(range.start | range.end)?;
        // Every container that existed is known from then on; an older one cannot be filled.
        self.lease.state().wait_settled().await?;
        let container_bytes = self.lease.record().container_bytes;
        let mut existing = self.containers.inherited().clone();
        let own = self.containers.known();
        existing.extend(own.iter().map(|container| container.id.index));
        let cut: Vec<Piece> = existing
            .into_iter()
            .filter_map(|index| Piece::within(index, &range, container_bytes))
            .flat_map(|piece| {
                let (offset, largest) = (
                    range.start + piece.offset_bytes,
                    container_bytes.min(ZEROING_BYTES_MAX),
                );
                pieces(offset, piece.length_bytes(), container_bytes, largest)
            })
            .collect();
        self.run_locked(tag, (range, self.sharing()), |operation| {
            let shared = Arc::clone(self);
            async move {
                let _in_flight = shared.lease.begin();
                for some in cut.chunks(Knob::ClearedContainers.of(CLEARED_AT_ONCE)) {
                    let parts = some
                        .iter()
                        .map(|piece| shared.write_piece(piece, None, &operation));
                    let parts: Result<(), IoError> = join_all(parts).await.into_iter().collect();
                    parts?;
                }
                Ok(())
            }
        })
        .await
    }

    /// Writes `length` bytes at `offset` that `borrower` stores. False: nothing was written.
    pub(crate) async fn write_lent(
        self: &Arc<Self>,
        (offset, length): (u64, u64),
        borrower: Borrower,
        tag: OperationTag,
    ) -> Result<bool, IoError> {
        self.lease.check(offset, length)?;
        let container_bytes = self.lease.record().container_bytes;
        let mut cut = pieces(offset, length, container_bytes, container_bytes);
        let is_one_blob = cut.len() == 1 && length <= u64::from(BLOB_BYTES_MAX);
        // Duplicates are found in the data, before a name is taken.
        if !is_one_blob || self.writer.is_deduplicating() {
            return Ok(false);
        }
        let (shared, piece) = (Arc::clone(self), cut.remove(0));
        let lend = |operation: Arc<Operation>| async move {
            let (_in_flight, container) =
                (shared.lease.begin(), shared.containers.get(piece.index));
            shared.pacing.wait_for_compaction(&operation).await;
            shared.log.before_bypass(&piece, &operation).await?;
            shared
                .writer
                .lend((&container, &piece), borrower, &operation)
                .await
        };
        let lock = (offset..offset + length, self.sharing());
        let done = self
            .inflight
            .run(&self.env, tag, lock, Trace::default(), lend);
        done.await.unwrap_or(Err(IoError::Fenced))
    }

    /// The stores that writes to the containers at `indices` go to. It places them as a write would,
    /// and leaves out a container that cannot be placed now.
    pub(crate) async fn stores_for(&self, indices: BTreeSet<u32>) -> Result<Vec<StoreId>, IoError> {
        let mut stores = BTreeSet::new();
        for index in indices {
            let container = self.containers.get(ContainerIndex(index));
            self.fences.ensure_fenced(&container).await?;
            let copies = self.placer.ensure_placed(&container).await?;
            let fragments = match self.placer.ingest_target(&container, u64::MAX) {
                Some(id) => self.placer.ingest_placement(&container, id).await,
                None => None,
            };
            for placement in copies.iter().chain(&fragments) {
                stores.extend(placement.writable().map(|member| member.store));
            }
        }
        Ok(Vec::from_iter(stores))
    }

    /// How a change that is never done anew locks its range. A logged write and one that bypasses the
    /// log must not overlap.
    fn sharing(&self) -> Sharing {
        match self.log.is_enabled() {
            true => Sharing::Exclusive,
            false => Sharing::Shared,
        }
    }

    /// Locks a range, and then runs `work` under this attachment, in a task of its own.
    async fn run_locked<F, W>(
        &self,
        tag: OperationTag,
        lock: (Range<u64>, Sharing),
        work: F,
    ) -> Result<(), IoError>
    where
        F: FnOnce(Arc<Operation>) -> W,
        W: Future<Output = Result<(), IoError>> + Send + 'static,
    {
        if self.lease.is_lost() {
            return Err(IoError::Fenced);
        }
        let done = self
            .inflight
            .run(&self.env, tag, lock, Trace::default(), work)
            .await;
        done.unwrap_or(Err(IoError::Fenced))
    }
}
