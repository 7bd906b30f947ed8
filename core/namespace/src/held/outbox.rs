//! [`Outbox`]: where in a bucket's rows each destination has events, and how its delivery fares.
//!
//! The rows are the queue. This only remembers ranges of stamps, so that a scan passes no deleted
//! rows and an idle bucket needs none. A key whose event was refused is *blocked*: its events are
//! *parked* until a retry, so that the lane reads on past them.
//!
//! Invariants: an event is noted before its key's lock is released, so a range that was taken and
//! covers an event also covers every earlier event of that key which is not parked; a key that has
//! parked events is blocked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, ContainerIndex, Instant, WallTime};
use hedgerow_protocol::{EventQueueStatus, Stamp};

use crate::events::Notifications;
use crate::format::records::EventRecord;

/// Partitions that one pass reads, which bounds its memory.
const PARTITIONS_AT_ONCE: usize = 32;
/// Pauses before events are tried again. A destination that is back waits for the last.
pub(super) const RETRIES: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// With this many blocked keys a lane begins at its oldest event again, which bounds its memory.
const BLOCKED_MAX: usize = 4096;
/// So few blocked keys are retried also during a backlog, since that costs little.
const BLOCKED_FEW: usize = 16;
/// How long after their retry was due.
const BACKLOG_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The stamps of a partition's events for one destination; both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) partition: ContainerIndex,
    pub(super) first: Stamp,
    pub(super) last: Stamp,
}

#[derive(Default)]
struct Spans(BTreeMap<ContainerIndex, Span>);

impl Spans {
    fn add(&mut self, span: Span) {
        let known = self.0.entry(span.partition).or_insert(span);
        (known.first, known.last) = (known.first.min(span.first), known.last.max(span.last));
    }
}

/// An event that has been read.
pub(super) struct Queued {
    pub(super) partition: ContainerIndex,
    pub(super) stamp: Stamp,
    pub(super) record: EventRecord,
}

/// One look at a destination's queue.
#[derive(Default)]
pub(super) struct Pass {
    /// The spans, or their parts, that it has not read.
    pub(super) unread: Vec<Span>,
    /// Some span has more than it read.
    pub(super) has_backlog: bool,
    /// Read and not removed. Those of a key that is not blocked are in order.
    pub(super) waiting: Vec<Queued>,
    pub(super) blocked: BTreeSet<String>,
    pub(super) has_progressed: bool,
    pub(super) failure: Option<String>,
}

impl Pass {
    /// Takes the first event of each key that is not blocked. They may be posted in any order.
    pub(super) fn next_wave(&mut self) -> Vec<Queued> {
        let (blocked, mut seen) = (&self.blocked, BTreeSet::new());
        let is_first = |event: &mut Queued| {
            let key = &event.record.key;
            !blocked.contains(key)
                && (seen.insert(key.clone()) || active(Mutant::EventsOfKeyOvertake))
        };
        self.waiting.extract_if(.., is_first).collect()
    }

    /// Whether it achieved nothing, and leaves more to do than to wait for a retry.
    pub(super) fn is_stalled(&self) -> bool {
        let is_open = |event: &Queued| !self.blocked.contains(&event.record.key);
        let has_failed = self.failure.is_some() && !self.unread.is_empty();
        !self.has_progressed && (has_failed || self.waiting.iter().any(is_open))
    }

    pub(super) fn oldest(&self) -> Option<WallTime> {
        self.waiting.iter().map(|event| event.record.time).min()
    }
}

/// The events that wait for a retry.
struct Parked {
    spans: Spans,
    oldest: WallTime,
    due: Instant,
}

/// The delivery to one destination.
#[derive(Default)]
struct Lane {
    spans: Spans,
    /// Passes take turns, so that busy partitions do not starve the others.
    next: ContainerIndex,
    is_running: bool,
    /// The last pass has left events that are not parked.
    is_behind: bool,
    blocked: BTreeSet<String>,
    parked: Option<Parked>,
    /// Retries since it last had nothing parked.
    retries: u32,
    /// Of the events that are not parked.
    oldest: Option<WallTime>,
    /// Why its passes fail, and since when.
    failure: Option<(String, WallTime)>,
}

impl Lane {
    fn retry_if_due(&mut self, now: Instant) {
        let (is_behind, blocked) = (self.is_behind, self.blocked.len());
        let is_due = |parked: &mut Parked| match is_behind {
            false => now >= parked.due,
            true if blocked < BLOCKED_FEW => now >= parked.due + BACKLOG_RETRY_DELAY,
            true => blocked >= BLOCKED_MAX,
        };
        if let Some(parked) = self.parked.take_if(is_due) {
            (parked.spans.0.into_values()).for_each(|span| self.spans.add(span));
            self.oldest = self.oldest.into_iter().chain([parked.oldest]).min();
            self.blocked.clear();
            self.retries = self.retries.saturating_add(1);
        }
    }

    fn take_spans(&mut self) -> Vec<Span> {
        let spans = &mut self.spans.0;
        let in_turn = spans.range(self.next..).chain(spans.range(..self.next));
        let taken: Vec<Span> = (in_turn.map(|(_, span)| *span).take(PARTITIONS_AT_ONCE)).collect();
        for span in &taken {
            spans.remove(&span.partition);
        }
        // With few partitions, each comes first in turn.
        let last = match taken.len() {
            PARTITIONS_AT_ONCE => taken.last(),
            _ => taken.first(),
        };
        self.next = last.map_or(self.next, |span| ContainerIndex(span.partition.0 + 1));
        taken
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) settings: Arc<Notifications>,
    /// Events whose transactions are under way.
    pub(super) reserved: u64,
    lanes: BTreeMap<String, Lane>,
    /// The missing destinations that have been logged.
    missing: BTreeSet<String>,
}

impl Outbox {
    /// Notes that `destination` may have events in `span`. Returns whether its lane must be started.
    pub(super) fn note(&mut self, destination: &str, span: Span) -> bool {
        let lane = self.lanes.entry(destination.into()).or_default();
        lane.spans.add(span);
        !lane.is_running
    }

    /// The destinations whose lanes are to be started now.
    pub(super) fn start_lanes(&mut self) -> Vec<String> {
        let lanes = self.lanes.iter_mut();
        let idle = lanes.filter_map(|(name, lane)| {
            (!std::mem::replace(&mut lane.is_running, true)).then(|| name.clone())
        });
        idle.collect()
    }

    /// The next pass, which has no span if only a retry is awaited. `None` ends the lane.
    pub(super) fn begin_pass(&mut self, destination: &str, now: Instant) -> Option<Pass> {
        let lane = self.lanes.get_mut(destination)?;
        lane.retry_if_due(now);
        if lane.spans.0.is_empty() && lane.parked.is_none() {
            self.lanes.remove(destination);
            return None;
        }
        Some(Pass {
            unread: lane.take_spans(),
            blocked: std::mem::take(&mut lane.blocked),
            ..Pass::default()
        })
    }

    /// Records the time of the oldest event that a pass has read.
    pub(super) fn set_oldest(&mut self, destination: &str, oldest: Option<WallTime>) {
        if let Some(lane) = self.lanes.get_mut(destination) {
            lane.oldest = oldest;
        }
    }

    /// Takes back what a pass has left. Returns its failure if the lane has just begun to fail.
    pub(super) fn end_pass(
        &mut self,
        destination: &str,
        pass: Pass,
        (now, time): (Instant, WallTime),
    ) -> Option<String> {
        let lane = self.lanes.get_mut(destination)?;
        (lane.is_behind, lane.oldest) = (pass.has_backlog, None);
        pass.unread
            .into_iter()
            .for_each(|span| lane.spans.add(span));
        for Queued {
            partition,
            stamp,
            record,
        } in pass.waiting
        {
            let (first, last) = (stamp, stamp);
            let span = Span {
                partition,
                first,
                last,
            };
            if pass.blocked.contains(&record.key) {
                let parked = lane.parked.get_or_insert_with(|| Parked {
                    spans: Spans::default(),
                    oldest: record.time,
                    due: now + RETRIES.pause_after(lane.retries),
                });
                parked.spans.add(span);
                parked.oldest = parked.oldest.min(record.time);
            } else {
                lane.spans.add(span);
                lane.oldest = lane.oldest.into_iter().chain([record.time]).min();
                lane.is_behind = true;
            }
        }
        if lane.parked.is_some() {
            lane.blocked = pass.blocked;
        }
        let Some(reason) = pass.failure else {
            if lane.parked.is_none() && !lane.is_behind {
                (lane.failure, lane.retries) = (None, 0);
            }
            return None;
        };
        let since = lane.failure.take().map(|(_, since)| since);
        lane.failure = Some((reason.clone(), since.unwrap_or(time)));
        since.is_none().then_some(reason)
    }

    /// Notes that `destination` does not exist. Returns whether that is news.
    pub(super) fn is_first_discard(&mut self, destination: &str) -> bool {
        self.missing.insert(destination.into())
    }

    pub(super) fn status(&self, queued: u64) -> EventQueueStatus {
        let mut status = EventQueueStatus::default();
        (status.queued, status.limit) = (queued, self.settings.queue_limit);
        for (name, lane) in &self.lanes {
            let parked = lane.parked.as_ref().map(|parked| parked.oldest);
            let known = lane.oldest.into_iter().chain(parked).min();
            // Events that cannot be read are at least as old as that failure.
            let oldest = known.or(lane.failure.as_ref().map(|(_, since)| *since));
            status.oldest = status.oldest.into_iter().chain(oldest).min();
            let failure = lane
                .failure
                .iter()
                .map(|(reason, _)| (name.clone(), reason.clone()));
            status.failures.extend(failure);
        }
        status
    }
}
