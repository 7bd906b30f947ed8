//! Early replies: writes that were acknowledged at their data quorum, and whose commits are under way.
//!
//! Invariants: a write is listed before it is acknowledged, and stays listed until its commit is
//! applied, so for good if the attachment is lost first; whoever uses the map of a range first waits
//! for the writes that are listed by then.
//! Does not: make such a write survive its writer (`writer` does).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::select;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, Knob, MemoryShare, PlacementEpoch, StoreId, event};
use hedgerow_protocol::IoStage;
use tokio::sync::Notify;

use super::writer::StagedWrite;
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError, READ_TIMEOUT};
use crate::attachment::inflight::Operation;
use crate::dedup::NewBlob;
use crate::metrics::Trace;
use crate::write::contents::Named;
use crate::write::{Ended, Rounds};

/// Uncommitted blobs of one container: some 30 ms of the fastest writer. Each read searches them.
const UNCOMMITTED_MAX: usize = 128;
/// A commit that takes this long stops early replies, since reads of their ranges would stall.
const COMMIT_OVERDUE: Duration = Duration::from_millis(250);
/// A proxy keeps uncommitted blobs in this fraction of [`MemoryShare::Replication`].
const SHARE_DIVISOR: u64 = 4;

/// The blobs that were acknowledged and are not committed.
#[derive(Debug, Default)]
struct Uncommitted {
    next: u64,
    /// In order of acknowledgement: when that was, and the blob's ranges, ascending.
    blobs: BTreeMap<u64, (Instant, Vec<Range<u32>>)>,
}

impl Uncommitted {
    fn has_room(&self, now: Instant) -> bool {
        let oldest = self.blobs.values().next();
        let is_overdue = oldest.is_some_and(|(since, _)| now.since(*since) >= COMMIT_OVERDUE);
        self.blobs.len() < Knob::UncommittedBlobs.of(UNCOMMITTED_MAX) && !is_overdue
    }

    fn add(&mut self, now: Instant, ranges: Vec<Range<u32>>) -> u64 {
        let number = self.next;
        self.next += 1;
        self.blobs.insert(number, (now, ranges));
        number
    }

    /// The newest blob up to number `last` that overlaps `range`.
    fn newest_in(&self, range: &Range<u32>, last: u64) -> Option<u64> {
        let overlaps = |ranges: &[Range<u32>]| {
            let at = ranges.partition_point(|one| one.end <= range.start);
            ranges.get(at).is_some_and(|one| one.start < range.end)
        };
        let mut blobs = self.blobs.range(..=last);
        let found = blobs.rfind(|(_, (_, ranges))| overlaps(ranges));
        found.map(|(number, _)| *number)
    }
}

/// The early replies of one container.
#[derive(Default)]
pub(crate) struct EarlyReplies {
    uncommitted: Mutex<Uncommitted>,
    committed: Notify,
}

impl EarlyReplies {
    fn with<T>(&self, act: impl FnOnce(&mut Uncommitted) -> T) -> T {
        act(&mut self.uncommitted.lock().expect("no panic under this lock"))
    }

    /// Returns when no blob up to number `last` overlaps `range`.
    async fn committed(&self, range: &Range<u32>, last: u64) {
        loop {
            let committed = self.committed.notified();
            if self.with(|all| all.newest_in(range, last)).is_none() {
                return;
            }
            committed.await;
        }
    }
}

/// Bytes that count towards the proxy's limit until this is dropped.
struct HeldBytes<'a>(&'a AtomicU64, u64);

impl<'a> HeldBytes<'a> {
    fn within(total: &'a AtomicU64, bytes: u64, limit: u64) -> Option<Self> {
        let before = total.fetch_add(bytes, Ordering::Relaxed);
        let held = Self(total, bytes);
        (before + bytes <= limit).then_some(held)
    }
}

impl Drop for HeldBytes<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// A blob that may be acknowledged before its commit.
pub(crate) struct EarlyReply<'a> {
    attachment: &'a Attachment,
    container: &'a Container,
    number: u64,
    staged: StagedWrite,
    _bytes: HeldBytes<'a>,
}

impl EarlyReply<'_> {
    /// Commits the acknowledged write. Nobody can cancel it, and it waits for space for ever.
    pub(crate) async fn commit(
        self,
        named: Named<'_>,
        mut rounds: Rounds,
    ) -> Result<Ended, IoError> {
        let operation = Operation::default();
        operation.set_space_timeout(Duration::MAX);
        let mut named: Named<'_> = named;
        named.attempt.operation = &operation;
        named.blob.iter().for_each(NewBlob::acknowledged);
        rounds.commit_may_wait = true;
        let ended = self.attachment.finish(named, rounds).await;
        self.end(&ended);
        ended
    }

    /// Its attempt has ended. Unless it was applied the attachment is lost, and recovery commits it.
    fn end(self, ended: &Result<Ended, IoError>) {
        match ended {
            Ok(Ended::Applied) => {
                let replies = &self.container.early_replies;
                replies.with(|all| all.blobs.remove(&self.number));
                replies.committed.notify_waiters();
                self.staged.committed();
            }
            Ok(Ended::Void | Ended::NoSpace) => {
                let text = format!("{}: an acknowledged write is void", self.container.id);
                let env = &self.attachment.env;
                event!(env, Error, "proxy", "broken invariant: {text}");
                self.attachment.lose(&text);
            }
            Err(error) => self.attachment.lose(&error.to_string()),
        }
    }
}

impl Attachment {
    /// Lists a blob that has just got its quorum, if it may be acknowledged now.
    pub(crate) fn allow_early_reply<'a>(
        &'a self,
        Named {
            attempt, ranges, ..
        }: &Named<'a>,
        (epoch, acknowledged): (PlacementEpoch, &BTreeSet<StoreId>),
    ) -> Option<EarlyReply<'a>> {
        let (container, tuning, now) = (attempt.container, self.env.tuning(), self.env.now());
        let replies = &container.early_replies;
        // Another holder's reads would not wait for the commit.
        if self.is_clustered() || self.log.replaces_staging(self) {
            return None;
        }
        if !tuning.parallel_commits || !replies.with(|all| all.has_room(now)) {
            return None;
        }
        let bytes = attempt.frame.as_ref()?.header.payload_bytes();
        let limit =
            Knob::UncommittedBytes.of(tuning.share(MemoryShare::Replication) / SHARE_DIVISOR);
        let held = HeldBytes::within(&self.committers.uncommitted_bytes, bytes, limit)?;
        let staged = self.stage(container, attempt.sequence, epoch, acknowledged)?;
        Some(EarlyReply {
            attachment: self,
            container,
            number: replies.with(|all| all.add(now, ranges.clone())),
            staged,
            _bytes: held,
        })
    }

    /// Returns when the map of `range` has every write that was acknowledged before the call.
    pub(crate) async fn wait_for_commits(
        &self,
        container: &Container,
        range: &Range<u32>,
        trace: &Trace,
    ) -> Result<(), IoError> {
        let replies = &container.early_replies;
        let Some(last) = replies.with(|all| all.newest_in(range, u64::MAX)) else {
            return Ok(());
        };
        if active(Mutant::ReadPassesStagedWrite) {
            return Ok(());
        }
        // Boxed, so that the futures of all other reads stay small.
        Box::pin(async {
            let _waiter = self.inflight.waiter();
            let (lost, committed) = (
                pin!(self.state.wait_lost()),
                pin!(replies.committed(range, last)),
            );
            let over = pin!(self.env.timeout(READ_TIMEOUT, select(lost, committed)));
            match self.at_shard(trace, IoStage::Commit, container, over).await {
                _ if self.is_lost() => Err(IoError::Fenced),
                Ok(_) => Ok(()),
                Err(_) => Err(IoError::Unavailable(self.silent_shard(container))),
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanoseconds(0);

    #[test]
    fn a_reader_waits_for_overlapping_blobs_but_not_for_later_ones() {
        let mut all = Uncommitted::default();
        let first = all.add(START, vec![0..8, 32..40]);
        let second = all.add(START, vec![4..12, 64..72]);
        assert_eq!(all.newest_in(&(12..32), u64::MAX), None);
        assert_eq!(all.newest_in(&(39..64), u64::MAX), Some(first));
        assert_eq!(all.newest_in(&(0..8), u64::MAX), Some(second));
        all.add(START, vec![0..8, 16..24]);
        all.blobs.remove(&second);
        assert_eq!(all.newest_in(&(0..8), second), Some(first));
        all.blobs.remove(&first);
        assert_eq!(all.newest_in(&(0..8), second), None);
    }

    #[test]
    fn early_replies_stop_at_their_limits() {
        let mut all = Uncommitted::default();
        for _ in 0..UNCOMMITTED_MAX {
            assert!(all.has_room(START));
            all.add(START, Vec::new());
        }
        assert!(!all.has_room(START));
        all.blobs.pop_last();
        assert!(all.has_room(START + COMMIT_OVERDUE / 2));
        assert!(!all.has_room(START + COMMIT_OVERDUE));

        let total = AtomicU64::new(0);
        let held = HeldBytes::within(&total, 6, 10).unwrap();
        assert!(HeldBytes::within(&total, 6, 10).is_none());
        drop(held);
        assert!(HeldBytes::within(&total, 10, 10).is_some());
    }
}
