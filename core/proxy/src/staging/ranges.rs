//! [`Ranges`]: when one container's writer opens a range, stages a write, and closes the range.
//!
//! Invariants: a write is staged only while the shard is known to have its range open; a range is
//! closed only after the commit of every write that it staged; one range ends before the next begins.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::{Instant, PlacementEpoch, Sequence, StoreId, WriterId};
use hedgerow_protocol::Quorum;

/// A disk is busy from so many writes within [`DISK_IDLE`] on: fewer do not pay for a range's two commands.
const BUSY_WRITES: u32 = 4;
/// A disk without a write for this long closes its ranges, so that a crash needs no recovery there.
const DISK_IDLE: Duration = Duration::from_secs(1);
/// A container of a busy disk has a range while it gets a write this often.
const CONTAINER_IDLE: Duration = Duration::from_secs(10);
/// A range is closed after this long: its members cannot leave, and one that has lost records stays unsure.
const LIFETIME: Duration = Duration::from_secs(20);

/// The recent writes to all containers of a disk.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Activity {
    last_write: Instant,
    /// When the counting began, and the writes since.
    counted: (Instant, u32),
    was_busy: bool,
}

impl Activity {
    pub(super) fn note_write(&mut self, now: Instant) {
        if now.since(self.counted.0) >= DISK_IDLE {
            self.was_busy = self.counted.1 >= BUSY_WRITES && now.since(self.last_write) < DISK_IDLE;
            self.counted = (now, 0);
        }
        self.last_write = now;
        self.counted.1 = self.counted.1.saturating_add(1);
    }

    fn is_busy(self) -> bool {
        self.was_busy || self.counted.1 >= BUSY_WRITES
    }
}

/// What an open range covers.
#[derive(Debug)]
pub(super) struct Cover {
    pub(super) writer: WriterId,
    pub(super) epoch: PlacementEpoch,
    pub(super) quorum: Quorum,
    /// Lower sequences may have been stored before the range was opened, and a member that has lost
    /// records since would not know to doubt them.
    pub(super) first: Sequence,
}

/// A client's write whose blob has its quorum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) writer: WriterId,
    pub(super) sequence: Sequence,
    pub(super) epoch: PlacementEpoch,
    pub(super) acknowledged: &'a BTreeSet<StoreId>,
}

/// What becomes of a [`Stored`] write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    /// It may be acknowledged; [`Ranges::ended`] has to follow.
    Staged,
    /// It waits for its commit.
    Unstaged,
    /// The same, and a range is worth opening.
    WorthOpening,
}

/// What the task that keeps a range does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Ask again then, or after a change.
    WaitUntil(Instant),
    /// Ask again after a change.
    WaitForCommits,
    Close,
    /// A staged write was not committed: only a recovery may close the range.
    Abandon,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Closed,
    Opening,
    Open(Cover, Instant),
    Closing,
    Abandoned,
}

/// The ranges of one container under one attachment.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    state: State,
    number: u64,
    uncommitted: usize,
    last_write: Option<Instant>,
}

impl Ranges {
    /// `write` is the last one that `disk` has noted.
    pub(super) fn offer(&mut self, disk: Activity, write: Stored<'_>) -> Offer {
        let before = self.last_write.replace(disk.last_write);
        let is_in_use = before.is_some_and(|at| disk.last_write.since(at) < CONTAINER_IDLE);
        match &self.state {
            State::Closed if disk.is_busy() && is_in_use => Offer::WorthOpening,
            State::Open(cover, _)
                if cover.writer == write.writer
                    && cover.epoch == write.epoch
                    && cover.first <= write.sequence
                    && (cover.quorum).is_met(|store| write.acknowledged.contains(&store)) =>
            {
                self.uncommitted += 1;
                Offer::Staged
            }
            State::Open(cover, _) if cover.epoch < write.epoch => {
                self.stop();
                Offer::Unstaged
            }
            _ => Offer::Unstaged,
        }
    }

    /// The number of a new range, unless there is one.
    pub(super) fn begin(&mut self) -> Option<u64> {
        matches!(self.state, State::Closed).then(|| {
            self.state = State::Opening;
            self.number += 1;
            self.number
        })
    }

    /// The shard has opened the range.
    pub(super) fn opened(&mut self, now: Instant, cover: Cover) {
        if matches!(self.state, State::Opening) {
            self.state = State::Open(cover, now + LIFETIME);
        }
    }

    /// A staged write was committed, or else given up.
    pub(super) fn ended(&mut self, is_committed: bool) {
        self.uncommitted -= 1;
        if !is_committed {
            self.state = State::Abandoned;
        }
    }

    /// Stages no more writes under the present range.
    pub(super) fn stop(&mut self) {
        if matches!(self.state, State::Opening | State::Open(..)) {
            self.state = State::Closing;
        }
    }

    pub(super) fn next(&mut self, now: Instant, disk: Activity) -> Next {
        if let State::Open(_, end) = self.state {
            let unused = self.last_write.map_or(end, |at| at + CONTAINER_IDLE);
            let end = end.min(unused).min(disk.last_write + DISK_IDLE);
            if now < end {
                return Next::WaitUntil(end);
            }
        }
        self.stop();
        match self.state {
            State::Abandoned => Next::Abandon,
            _ if self.uncommitted > 0 => Next::WaitForCommits,
            _ => Next::Close,
        }
    }

    /// The shard has closed the range.
    pub(super) fn closed(&mut self) {
        assert_eq!(self.uncommitted, 0, "a range outlasts its staged writes");
        self.state = State::Closed;
    }

    pub(super) fn is_closing(&self) -> bool {
        matches!(self.state, State::Closing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Instant {
        Instant::default() + Duration::from_millis(milliseconds)
    }

    /// A disk whose only write was then.
    fn written(now: u64) -> Activity {
        let mut disk = Activity::default();
        disk.note_write(at(now));
        disk
    }

    /// Offers a write of writer 1.
    fn offer(ranges: &mut Ranges, now: u64, sequence: u64, epoch: u64, held: &[u64]) -> Offer {
        offer_on(ranges, written(now), sequence, epoch, held)
    }

    fn offer_on(
        ranges: &mut Ranges,
        disk: Activity,
        sequence: u64,
        epoch: u64,
        held: &[u64],
    ) -> Offer {
        let write = Stored {
            writer: WriterId(1),
            sequence: Sequence(sequence),
            epoch: PlacementEpoch(epoch),
            acknowledged: &held.iter().copied().map(StoreId).collect(),
        };
        ranges.offer(disk, write)
    }

    /// Stores 1 and 2 in epoch 2, from sequence 10 on.
    fn cover(writer: u64) -> Cover {
        Cover {
            writer: WriterId(writer),
            epoch: PlacementEpoch(2),
            quorum: Quorum::new(&[StoreId(1), StoreId(2)], &[], 2).unwrap(),
            first: Sequence(10),
        }
    }

    fn open(writer: u64) -> Ranges {
        let mut ranges = Ranges::default();
        assert_eq!((ranges.begin(), ranges.begin()), (Some(1), None));
        ranges.opened(at(0), cover(writer));
        ranges
    }

    #[test]
    fn only_frequent_writes_are_worth_a_range() {
        let opens = |pause: u64, containers: usize| {
            let mut all = Vec::from_iter((0..containers).map(|_| Ranges::default()));
            let mut disk = Activity::default();
            (1..3000).zip((0..containers).cycle()).any(|(n, index)| {
                disk.note_write(at(n * pause));
                offer_on(&mut all[index], disk, n, 2, &[1, 2]) == Offer::WorthOpening
            })
        };
        assert!(opens(200, 1) && !opens(400, 1));
        assert!(opens(5, 1024), "each is written every five seconds");
        assert!(!opens(20, 1024));
    }

    #[test]
    fn a_write_is_staged_only_within_its_range() {
        let ranges = &mut open(1);
        assert_eq!(offer(ranges, 1, 9, 2, &[1, 2]), Offer::Unstaged);
        assert_eq!(offer(ranges, 1, 10, 1, &[1, 2]), Offer::Unstaged);
        assert_eq!(offer(ranges, 1, 10, 2, &[1, 3]), Offer::Unstaged);
        assert_eq!(offer(ranges, 1, 10, 2, &[1, 2]), Offer::Staged);
        assert_eq!(offer(ranges, 1, 11, 3, &[1, 2]), Offer::Unstaged);
        assert_eq!(offer(ranges, 1, 12, 2, &[1, 2]), Offer::Unstaged, "closing");
        assert_eq!(offer(&mut open(7), 1, 10, 2, &[1, 2]), Offer::Unstaged);
    }

    #[test]
    fn an_idle_or_old_range_closes_after_its_commits() {
        let ranges = &mut open(1);
        offer(ranges, 500, 10, 2, &[1, 2]);
        let next = |ranges: &mut Ranges, now, write| ranges.next(at(now), written(write));
        assert_eq!(next(ranges, 600, 500), Next::WaitUntil(at(1500)));
        assert_eq!(next(ranges, 10_000, 9900), Next::WaitUntil(at(10_500)));
        offer(ranges, 19_900, 11, 2, &[1, 2]);
        ranges.ended(true);
        assert_eq!(next(ranges, 20_000, 19_900), Next::WaitForCommits);
        ranges.ended(true);
        assert_eq!(next(ranges, 20_001, 19_900), Next::Close);
        ranges.closed();
        assert_eq!(ranges.begin(), Some(2));
    }

    #[test]
    fn a_range_that_is_stopped_while_it_opens_stages_nothing() {
        let mut ranges = Ranges::default();
        ranges.begin();
        ranges.stop();
        ranges.opened(at(0), cover(1));
        assert_eq!(offer(&mut ranges, 1, 10, 2, &[1, 2]), Offer::Unstaged);
        assert_eq!(ranges.next(at(1), written(1)), Next::Close);
    }

    #[test]
    fn a_range_with_an_uncommitted_write_is_left_to_recovery() {
        let ranges = &mut open(1);
        offer(ranges, 1, 10, 2, &[1, 2]);
        ranges.ended(false);
        assert_eq!(ranges.next(at(9000), written(1)), Next::Abandon);
        assert_eq!(ranges.begin(), None);
    }
}
