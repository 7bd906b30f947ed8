//! Finds connections that hold memory while their client neither sends nor reads.
//!
//! Invariants: only time in which another connection waits for memory counts against a client, and
//! none in which the client waits for the node. The requests that wait do the checking, so a
//! connection needs no timer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;

use super::{Account, Shared, locked};
use crate::{Instant, NetworkError, StreamWriter};

/// Between two checks.
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// A client has to transfer as many bytes as it holds within this time,
const TURNOVER_MS: u64 = 60_000;
/// and may fall behind that rate by this much. Hosts give up on a command after 30 s.
const LAG_MAX: Duration = Duration::from_secs(10);
/// A client's progress shows only when a write ends, so a long one is cut into pieces of this share
/// of the budget,
const WRITES_PER_BUDGET: u64 = 128;
/// but no smaller than this.
const WRITE_BYTES_MIN: u64 = 1 << 20;

/// What a connection waits for its client to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// To send the rest of a request.
    Receive,
    /// To read a reply.
    Send,
}

/// What one connection holds and does.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) held: AtomicU64,
    /// Whether its last grant was for a request under a speed limit.
    pub(super) is_limited: AtomicBool,
    /// Since the last check.
    transferred: AtomicU64,
    is_awaited: [AtomicBool; 2],
    is_evicted: AtomicBool,
    waker: AtomicWaker,
}

/// Each connection, and how far it has fallen behind.
#[derive(Default)]
pub(super) struct Stalls {
    next: u64,
    next_check: Instant,
    connections: BTreeMap<u64, (Arc<Progress>, Duration)>,
}

impl Stalls {
    pub(super) fn watch(&mut self, progress: Arc<Progress>) -> u64 {
        self.next += 1;
        self.connections
            .insert(self.next, (progress, Duration::ZERO));
        self.next
    }

    pub(super) fn forget(&mut self, number: u64) {
        self.connections.remove(&number);
    }

    /// The connections that are too far behind, if a check is due.
    fn check(&mut self, now: Instant) -> Vec<Arc<Progress>> {
        let mut stalled = Vec::new();
        if now < self.next_check {
            return stalled;
        }
        self.next_check = now + CHECK_PERIOD;
        for (progress, lag) in self.connections.values_mut() {
            let held = progress.held.load(Relaxed);
            let transferred = progress.transferred.swap(0, Relaxed);
            let is_awaited = progress.is_awaited.iter().any(|flag| flag.load(Relaxed));
            if held == 0 || !is_awaited {
                *lag = Duration::ZERO;
                continue;
            }
            let earned = Duration::from_millis(transferred.saturating_mul(TURNOVER_MS) / held);
            *lag = (*lag + CHECK_PERIOD).saturating_sub(earned);
            if *lag >= LAG_MAX {
                stalled.push(Arc::clone(progress));
            }
        }
        stalled
    }
}

impl Shared {
    pub(super) fn evict_stalled(&self) {
        let stalled = locked(&self.stalls).check(self.clock.now());
        for progress in stalled {
            let is_in_the_way = locked(&self.queue).has_other_than(&progress, self.is_crowded());
            if is_in_the_way && !progress.is_evicted.swap(true, SeqCst) {
                self.evictions.fetch_add(1, Relaxed);
                progress.waker.wake();
            }
        }
    }
}

impl Account {
    /// Says whether the connection now waits for its client.
    pub fn set_awaited(&self, direction: Direction, is_awaited: bool) {
        self.0.progress.is_awaited[direction as usize].store(is_awaited, Relaxed);
    }

    /// Notes that the client has sent or read `bytes`.
    pub fn transferred(&self, bytes: usize) {
        self.0.progress.transferred.fetch_add(bytes as u64, Relaxed);
    }

    /// Writes `parts` to the client, and notes its progress.
    ///
    /// # Errors
    /// As [`StreamWriter::write`], which is not cancel-safe either.
    pub async fn send(
        &self,
        writer: &mut dyn StreamWriter,
        parts: Vec<Bytes>,
    ) -> Result<(), NetworkError> {
        let piece_bytes = (self.0.shared.limit_bytes / WRITES_PER_BUDGET).max(WRITE_BYTES_MIN);
        let piece_bytes = usize::try_from(piece_bytes).unwrap_or(usize::MAX);
        let mut left: usize = parts.iter().map(Bytes::len).sum();
        let mut parts = VecDeque::from(parts);
        self.set_awaited(Direction::Send, true);
        while left / 2 > piece_bytes {
            writer.write(split_front(&mut parts, piece_bytes)).await?;
            self.transferred(piece_bytes);
            left -= piece_bytes;
        }
        writer.write(parts.into()).await?;
        self.transferred(left);
        self.set_awaited(Direction::Send, false);
        Ok(())
    }

    /// Ready once the connection has to be closed, because it holds memory that others wait for and
    /// its client has stalled. One task may poll it.
    pub fn poll_evicted(&self, context: &mut Context<'_>) -> Poll<()> {
        let progress = &self.0.progress;
        progress.waker.register(context.waker());
        match progress.is_evicted.load(SeqCst) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    /// [`Account::poll_evicted`] as a future.
    pub fn evicted(&self) -> impl Future<Output = ()> + Unpin + '_ {
        std::future::poll_fn(|context| self.poll_evicted(context))
    }
}

/// Removes the first `bytes` of `parts`, which has more.
fn split_front(parts: &mut VecDeque<Bytes>, mut bytes: usize) -> Vec<Bytes> {
    let mut front = Vec::new();
    while bytes > 0 {
        let part = parts.pop_front_if(|part| part.len() <= bytes);
        let part = part.unwrap_or_else(|| parts[0].split_to(bytes));
        bytes -= part.len();
        front.push(part);
    }
    front
}
