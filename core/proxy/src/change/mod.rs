//! [`WriteRequest`]: a write or zeroing, under one attachment ([`VirtualDisk::write`]) or seen through
//! beyond the loss of it ([`Proxy::change`]).
//!
//! A change that was under way when its attachment was lost has an unknown outcome: its COMMIT may
//! still lie in a shard's queue. It is done anew under the next attachment, after every container is
//! fenced there, so that the first attempt has taken effect by then or never will.
//! Invariants: between two attempts nobody else changed the range, neither through this proxy
//! (claims) nor through another (generations); where that is not certain the outcome is *unknown*
//! and never an error that says "did not happen".
//!
//! A change claims its range (`range_locks`), reads its block if it depends on it (`rewrite`), and is cut
//! into pieces. `piece` sends each to the write log or to a `batch`. `loan` lets another proxy store the data.
//! A `fill` is the write of an import or a restore.

pub(crate) mod batch;
pub(crate) mod batcher;
pub(crate) mod fill;
pub(crate) mod loan;
pub(crate) mod piece;
pub(crate) mod range_locks;
pub(crate) mod rewrite;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, BoxFuture};
use hedgerow_protocol::{BLOB_BYTES_MAX, IoKind, IoStage};

use crate::attachment::disk::{Attachment, BACKOFF_FIRST, IoError, VirtualDisk};
use crate::attachment::inflight::{Operation, OperationTag};
use crate::attachment::succession::is_direct_succession;
use crate::change::piece::write_piece;
use crate::change::range_locks::Sharing;
use crate::change::rewrite::{Comparison, Rewrite};
use crate::dedup::Original;
use crate::metrics::Trace;
use crate::pieces::{Piece, pieces};
use crate::proxy::{AttachError, Proxy, Use};
use crate::volumes::ReservationGate;
use crate::write::NO_SPACE_TIMEOUT;

/// How long another attachment is tried for a change whose outcome is unknown. A root that elects
/// a leader answers within it, and initiators wait for 30 s or longer.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(12);
/// Pause between these attempts.
const SUCCESSOR_PAUSE: Duration = Duration::from_millis(250);

/// The longest zeroing in one commit. Its shard deletes every entry that it covers in one step.
pub(crate) const ZEROING_BYTES_MAX: u64 = 1 << 30;

/// What is to be done to a range of a disk.
#[derive(Debug, Clone)]
pub struct WriteRequest {
    offset: u64,
    length: u64,
    /// None: zeros.
    data: Option<Bytes>,
    /// Set if it depends on what its blocks hold.
    rewrite: Option<Rewrite>,
    /// Set for a copy by reference, which has no data.
    original: Option<Arc<Original>>,
    space_timeout: Duration,
    trace: Trace,
    /// Asked before it is done anew.
    gate: Option<ReservationGate>,
    /// It is never done anew: the loss of its attachment makes its outcome unknown.
    is_bound: bool,
}

impl WriteRequest {
    /// Writes `data` at `offset`.
    ///
    /// # Panics
    /// Never: lengths fit 64 bits.
    #[must_use]
    pub fn write(offset: u64, data: Bytes) -> Self {
        Self {
            offset,
            length: u64::try_from(data.len()).expect("usize fits 64 bits"),
            data: Some(data),
            rewrite: None,
            original: None,
            space_timeout: NO_SPACE_TIMEOUT,
            trace: Trace::default(),
            gate: None,
            is_bound: false,
        }
    }

    /// Writes `data` at `offset` within one block: an atomic read-modify-write.
    #[must_use]
    pub fn partial(offset: u64, data: Bytes) -> Self {
        Self {
            rewrite: Some(Rewrite::Partial),
            ..Self::write(offset, data)
        }
    }

    /// Writes `data`, which is one piece, at `offset`, if that holds what `comparison` expects.
    pub(crate) fn compared(offset: u64, data: Bytes, comparison: Arc<Comparison>) -> Self {
        Self {
            rewrite: Some(Rewrite::Compare(comparison)),
            ..Self::write(offset, data)
        }
    }

    /// Makes `length` bytes from `offset` on refer to the blobs of `original`, unless it declines.
    pub(crate) fn copy(offset: u64, length: u64, original: Arc<Original>) -> Self {
        Self {
            original: Some(original),
            ..Self::zero(offset, length)
        }
    }

    /// Makes `length` bytes from `offset` on read as zeros.
    #[must_use]
    pub fn zero(offset: u64, length: u64) -> Self {
        Self {
            offset,
            length,
            data: None,
            rewrite: None,
            original: None,
            space_timeout: NO_SPACE_TIMEOUT,
            trace: Trace::default(),
            gate: None,
            is_bound: false,
        }
    }

    /// Waits for space this long instead of [`NO_SPACE_TIMEOUT`].
    pub(crate) fn waiting_for_space(self, space_timeout: Duration) -> Self {
        Self {
            space_timeout,
            ..self
        }
    }

    /// Times its stages in `trace`.
    pub(crate) fn traced(self, trace: Trace) -> Self {
        Self { trace, ..self }
    }

    /// Does it anew under another attachment only if `gate` still admits it.
    pub(crate) fn gated(self, gate: Option<ReservationGate>) -> Self {
        Self { gate, ..self }
    }

    /// With `is_bound`, the disk is not attached again for it.
    pub(crate) fn bound(self, is_bound: bool) -> Self {
        Self { is_bound, ..self }
    }

    /// The class that it is counted in.
    pub(crate) fn kind(&self) -> IoKind {
        self.data.as_ref().map_or(IoKind::Other, |_| IoKind::Write)
    }

    pub(crate) fn offset_and_length(&self) -> (u64, u64) {
        (self.offset, self.length)
    }

    /// The bytes that it carries: none for a zeroing.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data.as_ref().map_or(0, |_| self.length)
    }

    /// Its bytes of the disk.
    pub(crate) fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.length)
    }

    /// The whole blocks of `disk` that it rewrites.
    fn blocks(&self, disk: &VirtualDisk) -> Result<Range<u64>, IoError> {
        if !matches!(self.rewrite, Some(Rewrite::Partial)) {
            disk.check(self.offset, self.length)?;
            return Ok(self.range());
        }
        let block_size = disk.record().policy.block_size;
        let block_bytes = u64::from(block_size);
        let start = self.offset - self.offset % block_bytes;
        disk.check(start, block_bytes)?;
        if self.range().end > start + block_bytes {
            return Err(IoError::Misaligned { block_size });
        }
        Ok(start..start + block_bytes)
    }

    /// What a rewrite makes of its `block`, which holds `before`. `None`: nothing is to be written.
    fn rewritten(&self, block: &Range<u64>, before: Bytes) -> Option<Bytes> {
        let within = usize::try_from(self.offset - block.start).expect("within a block");
        (self.rewrite.as_ref()?).apply(before, within, self.data.as_ref()?)
    }

    /// Turns a rewrite into a write of its whole `block`, which the caller has locked. `None` if
    /// nothing is to be written.
    async fn merged(
        self,
        disk: &VirtualDisk,
        block: Range<u64>,
        operation: &Operation,
    ) -> Result<Option<Self>, IoError> {
        if self.rewrite.is_none() {
            return Ok(Some(self));
        }
        let (before, _) = disk.0.read_before(&block, operation).await?;
        let after = self.rewritten(&block, before);
        Ok(after.map(|after| Self {
            offset: block.start,
            length: block.end - block.start,
            data: Some(after),
            rewrite: None,
            ..self
        }))
    }

    fn pieces(&self, container_bytes: u64) -> Vec<Piece> {
        let largest = match self.data {
            Some(_) if active(Mutant::BlobLimitIgnored) => container_bytes,
            Some(_) => container_bytes.min(u64::from(BLOB_BYTES_MAX)),
            // A commit has room for the references of one blob's length.
            None if self.original.is_some() => container_bytes.min(u64::from(BLOB_BYTES_MAX)),
            None => container_bytes.min(ZEROING_BYTES_MAX),
        };
        pieces(self.offset, self.length, container_bytes, largest)
    }
}

/// Why a change that is seen through did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// As it says; not [`IoError::Fenced`].
    #[error(transparent)]
    Io(#[from] IoError),
    /// It was begun, and whether it took effect cannot be known here: say neither.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
}

/// The pieces' results as one: *unknown* if one is, whatever the others say; else the first error,
/// which says whether others were done.
fn together(results: Vec<Result<(), IoError>>) -> Result<(), IoError> {
    if results.contains(&Err(IoError::Fenced)) {
        return Err(IoError::Fenced);
    }
    let in_part = results.iter().any(Result::is_ok);
    let all: Result<(), IoError> = results.into_iter().collect();
    all.map_err(|error| match error {
        IoError::NoRoom { .. } => IoError::NoRoom { in_part },
        error => error,
    })
}

impl Attachment {
    /// One attempt of a change. Pieces are joined, never raced: each must settle its name before
    /// the operation ends.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        change: &WriteRequest,
        operation: &Arc<Operation>,
    ) -> Result<(), IoError> {
        let _under_way = self.begin();
        self.state.mark_written();
        operation.set_space_timeout(change.space_timeout);
        let cut = change.pieces(self.record.container_bytes);
        if let Some(original) = &change.original {
            let parts = (cut.iter()).map(|piece| self.copy_piece(piece, original, operation));
            return together(Box::pin(join_all(parts)).await);
        }
        let data = |piece: &Piece| change.data.as_ref().map(|data| piece.slice(data));
        if let [piece] = &cut[..] {
            return write_piece(self, piece, data(piece), operation).await;
        }
        let parts = cut
            .iter()
            .map(|piece| write_piece(self, piece, data(piece), operation));
        together(join_all(parts).await)
    }
}

impl Proxy {
    /// Does what `change` says, beginning under `disk`: durable and visible when it returns. When
    /// the attachment is lost meanwhile it is attached again, and the change done anew under it.
    /// Overlapping changes wait for each other, in the order of their calls.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change(
        &self,
        disk: &VirtualDisk,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<(), ChangeError> {
        self.change_boxed(disk, change, tag).await
    }

    #[inline(never)]
    fn change_boxed<'a>(
        &'a self,
        disk: &'a VirtualDisk,
        change: WriteRequest,
        tag: OperationTag,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let blocks = change.blocks(disk)?;
            let claim = (blocks.clone(), Sharing::Exclusive);
            let (proxy, first) = (self.clone(), disk.clone());
            let (inflight, trace) = (&disk.0.inflight, change.trace.clone());
            let done = inflight.run(self.env(), tag, claim, trace, |operation| async move {
                proxy.see_through(first, change, blocks, &operation).await
            });
            done.await.unwrap_or(Err(ChangeError::OutcomeUnknown))
        })
    }

    /// As [`Proxy::change`], for a caller that has a task of its own and polls this to its end.
    pub(crate) async fn change_in_task(
        &self,
        disk: &VirtualDisk,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<(), ChangeError> {
        if !self.env().tuning().batch_writes {
            return self.change_boxed(disk, change, tag).await;
        }
        let blocks = change.blocks(disk)?;
        let claim = (blocks.clone(), Sharing::Exclusive);
        let entered = disk.0.inflight.enter(tag, claim, change.trace.clone());
        let operation = Arc::clone(&entered.operation);
        let work = std::pin::pin!(self.see_through(disk.clone(), change, blocks, &operation));
        entered.run(work).await
    }

    async fn see_through(
        &self,
        mut disk: VirtualDisk,
        change: WriteRequest,
        blocks: Range<u64>,
        operation: &Arc<Operation>,
    ) -> Result<(), ChangeError> {
        if disk.0.is_clustered() {
            return Box::pin(self.change_shared(disk, change, blocks, operation)).await;
        }
        let Some(change) = &change.merged(&disk, blocks, operation).await? else {
            return Ok(());
        };
        match disk.0.attempt(change, operation).await {
            Err(IoError::Fenced) if active(Mutant::FencedWriteAnsweredAsFailed) => {
                return Err(IoError::Unavailable("fenced".into()).into());
            }
            Err(IoError::Fenced) if change.is_bound => return Err(ChangeError::OutcomeUnknown),
            Err(IoError::Fenced) => {}
            known => return Ok(known?),
        }
        loop {
            let wait = operation.trace.wait(IoStage::Attach, || None);
            let next = crate::Gate::guard(self.gate(), Box::pin(self.successor(disk)));
            disk = next.await.unwrap_or(Err(ChangeError::OutcomeUnknown))?;
            drop(wait);
            // Its host may have been preempted while this node had no attachment.
            if let Some(gate) = &change.gate {
                (gate.pass(&disk).await).map_err(|_| ChangeError::OutcomeUnknown)?;
            }
            match disk.0.attempt(change, operation).await {
                Ok(()) => return Ok(()),
                Err(IoError::Fenced) => {}
                // What the attempt before has done is settled since the fence.
                Err(IoError::Cancelled) => return Err(IoError::Cancelled.into()),
                // The range has left the disk, perhaps with what the attempt before did to it.
                Err(_) => return Err(ChangeError::OutcomeUnknown),
            }
        }
    }

    /// A change of a clustered disk is never done anew: another holder may have seen the first
    /// attempt, and overwritten it.
    async fn change_shared(
        &self,
        disk: VirtualDisk,
        change: WriteRequest,
        blocks: Range<u64>,
        operation: &Arc<Operation>,
    ) -> Result<(), ChangeError> {
        operation.set_space_timeout(change.space_timeout);
        let result = if change.rewrite.is_some() {
            let rewrite = |before| change.rewritten(&blocks, before);
            disk.0.rewrite_shared(&blocks, rewrite, operation).await
        } else {
            disk.0.attempt(&change, operation).await
        };
        if result != Err(IoError::Fenced) {
            return Ok(result?);
        }
        // The client will retry, perhaps through another holder. Its commit must not follow that.
        let fencing = async {
            loop {
                match (self.attach_exactly(&disk.record().name, disk.id(), Use::Borrowed)).await {
                    Ok(next) if next.fence_former_writers().await.is_ok() => return,
                    Err(AttachError::NoSuchDisk(_)) => return,
                    Ok(_) | Err(_) => self.env().sleep(SUCCESSOR_PAUSE).await,
                }
            }
        };
        let _wait = operation.trace.wait(IoStage::Attach, || None);
        let _fenced_or_overdue = self.env().timeout(SUCCESSOR_TIMEOUT, fencing).await;
        Err(ChangeError::OutcomeUnknown)
    }

    /// The attachment after `lost`, once nothing that was begun under `lost` can take effect any
    /// more, provided that nobody else can have changed the disk in between.
    async fn successor(&self, mut lost: VirtualDisk) -> Result<VirtualDisk, ChangeError> {
        let give_up = self.env().now() + SUCCESSOR_TIMEOUT;
        let mut backoff = Backoff::new(BACKOFF_FIRST, SUCCESSOR_PAUSE);
        loop {
            let left = give_up.since(self.env().now());
            let attach = self.attach_exactly(&lost.record().name, lost.id(), Use::Borrowed);
            let next = self.env().timeout(left, attach).await;
            match next.map_err(|_| ChangeError::OutcomeUnknown)? {
                Ok(next) if !next.follows(&lost) => return Err(ChangeError::OutcomeUnknown),
                Ok(next) => {
                    let left = give_up.since(self.env().now());
                    let settled = self.env().timeout(left, next.settled()).await;
                    if settled.map_err(|_| ChangeError::OutcomeUnknown)?.is_ok() {
                        return Ok(next);
                    }
                    lost = next;
                }
                Err(AttachError::TryAgain(_) | AttachError::Key(_)) => {}
                Err(AttachError::Held { .. } | AttachError::NoSuchDisk(_)) => {
                    return Err(ChangeError::OutcomeUnknown);
                }
            }
            self.env().sleep(backoff.next_pause()).await;
        }
    }
}

impl VirtualDisk {
    /// Whether nobody else can have had the disk between `former` and this attachment, both of
    /// the same proxy. Snapshots during either do not count: the gap is from the last generation of
    /// `former` to the first of this one.
    pub(crate) fn follows(&self, former: &Self) -> bool {
        let (earlier, later) = (former.generation(), self.record().generation);
        self.id() == former.id()
            && earlier <= later
            && is_direct_succession((earlier, true), (later, true))
    }

    /// Runs a change under this attachment alone.
    pub(crate) async fn once(
        &self,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<(), IoError> {
        let (offset, length) = change.offset_and_length();
        self.check(offset, length)?;
        let claim = (change.range(), self.0.sharing());
        self.operation(tag, claim, |operation| {
            let shared = Arc::clone(&self.0);
            async move { shared.attempt(&change, &operation).await }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zeroing_of_a_large_container_is_cut_into_gibibytes() {
        let cut = WriteRequest::zero(512, 3 << 30).pieces(16 << 30);
        let lengths = Vec::from_iter(cut.iter().map(Piece::length_bytes));
        assert_eq!(lengths, [(1 << 30) - 512, 1 << 30, 1 << 30, 512]);
    }

    #[test]
    fn a_change_of_several_pieces_is_unknown_when_one_of_them_is() {
        let no_room = |in_part| Err(IoError::NoRoom { in_part });
        let fenced = || Err(IoError::Fenced);
        let cancelled = || Err(IoError::Cancelled);
        for (pieces, told) in [
            (vec![Ok(()), Ok(())], Ok(())),
            (vec![no_room(false), fenced()], fenced()),
            (vec![fenced(), no_room(false)], fenced()),
            (vec![cancelled(), fenced()], fenced()),
            (vec![no_room(false), Ok(())], no_room(true)),
            (vec![no_room(false), no_room(false)], no_room(false)),
            (vec![Ok(()), cancelled()], cancelled()),
        ] {
            assert_eq!(together(pieces.clone()), told, "{pieces:?}");
        }
    }
}
