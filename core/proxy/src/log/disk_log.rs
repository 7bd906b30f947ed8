//! An attachment's write log, as its reads, writes and pauses see it.
//!
//! Invariants: nothing is read or changed before the former holder's log is replayed; the overlay
//! answers only while the lease holds; a change that bypasses the log begins only when the overlay has
//! nothing of its blocks.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select, try_join_all};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Sequence};
use hedgerow_protocol::IoStage;
use tokio::sync::oneshot;

use super::DiskLog;
use super::driver;
use super::record::{BLOCK_BYTES, Write};
use super::write_log::{LogOutcome, Offered, WriteLog};
use crate::container::Container;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::operation::Operation;
use crate::pacing::Crowding;
use crate::pieces::Piece;
use crate::read::Holes;
use crate::timeouts::READ_TIMEOUT;

/// How long a log that was closed for a snapshot or a release stays closed, unless it is resumed.
const SUSPENSION: Duration = Duration::from_secs(10);

pub(super) type LogWaiter = oneshot::Sender<LogOutcome>;

/// Keeps the writes to one container out of the log.
pub(crate) struct Zeroing<'a>(&'a DiskLog, ContainerIndex);

impl Drop for Zeroing<'_> {
    fn drop(&mut self) {
        self.0.with(|core| core.end_zeroing(self.1));
    }
}

impl DiskLog {
    /// Whether it may log writes, and replays a former holder's log.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut WriteLog<LogWaiter>) -> T) -> T {
        act(&mut self.core.lock().expect("no panic under this lock"))
    }

    /// Returns when `holds`, which only the replay and the driver can make true.
    async fn until(&self, holds: impl Fn() -> bool) -> Result<(), IoError> {
        loop {
            let changed = pin!(self.changed.notified());
            if self.lease.is_lost() {
                return Err(IoError::Fenced);
            }
            if holds() {
                return Ok(());
            }
            select(changed, pin!(self.lease.wait_lost())).await;
        }
    }

    pub(super) fn is_replayed(&self) -> bool {
        self.is_replayed.load(Ordering::SeqCst) || active(Mutant::ServedBeforeReplay)
    }

    /// Whether the map alone knows the contents of `blocks`.
    fn is_flushed(&self, index: ContainerIndex, blocks: &Range<u32>) -> bool {
        let is_absent = || self.with(|core| core.overlay().newest_in(index, blocks).is_none());
        !self.is_enabled || (self.is_replayed() && is_absent())
    }

    /// Returns when the map of `blocks` has every write that was acknowledged before the call, and no
    /// replay would write one of them again.
    pub(super) async fn flush(
        &self,
        index: ContainerIndex,
        blocks: &Range<u32>,
    ) -> Result<(), IoError> {
        self.until(|| self.is_replayed()).await?;
        let Some(newest) = self.with(|core| core.flush(index, blocks)) else {
            return Ok(());
        };
        let _waiter = self.inflight.waiter();
        self.work.notify_one();
        let is_evicted = || self.with(|core| core.overlay().is_evicted(index, newest));
        self.until(is_evicted).await
    }

    /// Call this before a change of `piece` that bypasses the log.
    pub(crate) async fn before_bypass(
        &self,
        piece: &Piece,
        operation: &Operation,
    ) -> Result<(), IoError> {
        let blocks = piece.block_range();
        if self.is_flushed(piece.index, &blocks) {
            return Ok(());
        }
        // Boxed, like the other rare paths, so that the future of a plain write stays small.
        Box::pin(unless_cancelled(
            operation,
            self.flush(piece.index, &blocks),
        ))
        .await
    }

    /// Also call this before a change that may leave holes in the container, and keep the result until
    /// the change has ended. Holes vanish from the map, and the shard keeps only the version of the
    /// newest. So a hole must have a version below the floor of every pending write in its container.
    pub(crate) async fn before_zeroing(
        &self,
        index: ContainerIndex,
        operation: &Operation,
    ) -> Result<Option<Zeroing<'_>>, IoError> {
        if !self.is_enabled {
            return Ok(None);
        }
        self.with(|core| core.begin_zeroing(index));
        let zeroing = Zeroing(self, index);
        let is_drained = || self.is_replayed() && self.with(|core| core.is_drained(index));
        if !is_drained() {
            let _waiter = self.inflight.waiter();
            self.work.notify_one();
            Box::pin(unless_cancelled(operation, self.until(is_drained))).await?;
        }
        Ok(Some(zeroing))
    }

    /// Call this before the map of `piece` is used without the overlay.
    pub(crate) async fn before_look_up(&self, piece: &Piece, trace: &Trace) -> Result<(), IoError> {
        let blocks = piece.block_range();
        if self.is_flushed(piece.index, &blocks) {
            return Ok(());
        }
        let _wait = trace.wait(IoStage::Commit, || None);
        let flushing = self.flush(piece.index, &blocks);
        let flushed = Box::pin(self.env.timeout(READ_TIMEOUT, flushing)).await;
        let cause = || "the disk's write log is not drained".to_owned();
        flushed.unwrap_or_else(|_| Err(IoError::Unavailable(cause())))
    }

    /// Tries to log a write of `piece`. After `false` it has had no effect.
    pub(crate) async fn write(
        self: &Arc<Self>,
        (container, piece): (&Container, &Piece),
        data: &Bytes,
        trace: &Trace,
    ) -> Result<bool, IoError> {
        let is_wanted = self.env.tuning().parallel_commits && self.is_enabled;
        if !is_wanted || data.len() > self.write_bytes_max || !self.is_replayed() {
            return Ok(false);
        }
        let (is_ready, now) = (self.is_ready(container), self.env.now());
        assert_eq!(
            data.len() as u64,
            piece.length_bytes(),
            "a logged write fills its blocks"
        );
        let (writer, outcome) = oneshot::channel();
        let write = || Write {
            index: piece.index,
            first_block: piece.first_block,
            // The client's buffer may be a part of a larger one, and counts against its budget.
            data: Bytes::copy_from_slice(data),
            floor: Sequence::default(),
            is_lost: false,
        };
        match self.with(|core| core.offer(now, is_ready, || (write(), writer))) {
            Offered::Queued => self.work.notify_one(),
            Offered::Bypass => return Ok(false),
            Offered::BypassAndOpen => {
                self.env.spawn("proxy-log", driver::run(Arc::clone(self)));
                return Ok(false);
            }
        }
        self.pacing.heat().note_write(self.containers.log().id);
        let _wait = trace.wait(IoStage::Replication, || None);
        let outcome = outcome.await.map_err(|_| IoError::Fenced)?;
        if outcome == LogOutcome::Declined && !self.lease.holds() {
            // A successor may have read the log before the close, and would still replay this write.
            // It has then fenced the container.
            container.with(|state| state.fence = None);
            self.fences.ensure_fenced(container).await?;
        }
        Ok(outcome == LogOutcome::Logged)
    }

    /// Reads `piece` if the overlay has some of it. After `None` the map alone has it.
    pub(crate) async fn read(
        &self,
        piece: &Piece,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Option<Bytes>, IoError> {
        if !self.is_enabled {
            return Ok(None);
        }
        let is_replayed = self.is_replayed();
        let mut logged = self.with(|core| core.overlay().read(piece.index, &piece.block_range()));
        if is_replayed && logged.is_empty() {
            return Ok(None);
        }
        if !is_replayed || !self.lease.holds() || self.lease.is_lost() {
            return self.before_look_up(piece, trace).await.map(|()| None);
        }
        if logged[0].blocks() == piece.block_range() {
            return Ok(Some(logged.swap_remove(0).data));
        }
        Box::pin(self.read_between(piece, logged, holes, trace))
            .await
            .map(Some)
    }

    /// Drains and closes the log, and keeps it closed for a while.
    pub(crate) async fn close(&self) -> Result<(), IoError> {
        if !self.is_enabled {
            return Ok(());
        }
        let until = self.env.now() + SUSPENSION;
        self.with(|core| core.suspend(until));
        self.work.notify_one();
        self.until(|| self.with(|core| core.is_closed())).await
    }

    /// Returns when a former holder's log is replayed, if this attachment has a log.
    pub(crate) async fn replayed(&self) -> Result<(), IoError> {
        self.until(|| self.is_replayed()).await
    }

    /// Lets the log open again.
    pub(crate) fn resume(&self) {
        self.with(WriteLog::resume);
    }

    /// Whether a write to `container` may be logged. A former holder could still use a container that
    /// is not fenced, and the drain needs a placement with room.
    fn is_ready(&self, container: &Container) -> bool {
        let (generation, view) = (self.lease.generation(), self.groups.directory().view());
        container.with(|state| {
            let placement = state.placements.get(&container.id);
            state.fence == Some(generation)
                && placement.is_some_and(|placement| {
                    placement.write_quorum > 1
                        && Crowding::of(&view.state, placement) < Crowding::Scarce
                })
        })
    }

    /// Joins the logged `parts` of `piece` with what the map has between them.
    async fn read_between(
        &self,
        piece: &Piece,
        mut parts: Vec<Write>,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        let (mut gaps, all) = (Vec::new(), piece.block_range());
        let mut next = all.start;
        let last = all.end..all.end;
        for blocks in parts.iter().map(Write::blocks).chain([last]) {
            gaps.extend((next < blocks.start).then_some(next..blocks.start));
            next = blocks.end;
        }
        let read = |gap: Range<u32>| async move {
            let (index, first_block, blocks) = (piece.index, gap.start, gap.end - gap.start);
            let gap = Piece {
                first_block,
                blocks,
                ..*piece
            };
            let (data, _) = self.reader.read_mapped(&gap, holes, trace).await?;
            Ok::<_, IoError>(Write {
                index,
                first_block,
                data,
                floor: Sequence::default(),
                is_lost: false,
            })
        };
        parts.extend(try_join_all(gaps.into_iter().map(read)).await?);
        parts.sort_by_key(|part| part.first_block);
        let mut bytes = BytesMut::with_capacity(all.len() * BLOCK_BYTES);
        parts
            .iter()
            .for_each(|part| bytes.extend_from_slice(&part.data));
        Ok(bytes.freeze())
    }
}

/// Has `operation` wait for a drain.
async fn unless_cancelled(
    operation: &Operation,
    draining: impl Future<Output = Result<(), IoError>>,
) -> Result<(), IoError> {
    let _wait = operation.trace.wait(IoStage::Commit, || None);
    match select(pin!(operation.cancelled()), pin!(draining)).await {
        Either::Left(_) => Err(IoError::Cancelled),
        Either::Right((drained, _)) => drained,
    }
}
