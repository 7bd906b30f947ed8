//! [`Outbox`]: where in a bucket's rows each destination has events, and how its delivery fares.
//!
//! The rows are the queue. This only remembers ranges of stamps, so that a scan passes no deleted
//! rows and an idle bucket needs none.
//!
//! Invariant: an event is noted before its key's lock is released. So if a range that was taken
//! covers an event, it also covers every earlier undelivered event of the same key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, WallTime};
use hedgerow_protocol::{EventQueueStatus, Stamp};

use crate::events::Notifications;
use crate::format::records::EventRecord;

/// Partitions that one pass reads, which bounds its memory.
const PARTITIONS_AT_ONCE: usize = 32;

/// The stamps of a partition's events for one destination; both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) partition: ContainerIndex,
    pub(super) first: Stamp,
    pub(super) last: Stamp,
}

/// An event that has been read.
pub(super) struct Queued {
    pub(super) partition: ContainerIndex,
    pub(super) stamp: Stamp,
    pub(super) record: EventRecord,
}

/// The delivery to one destination.
#[derive(Default)]
struct Lane {
    spans: BTreeMap<ContainerIndex, Span>,
    /// Passes take turns, so that busy partitions do not starve the others.
    next: ContainerIndex,
    is_running: bool,
    oldest: Option<WallTime>,
    failure: Option<String>,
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
        let known = lane.spans.entry(span.partition).or_insert(span);
        (known.first, known.last) = (known.first.min(span.first), known.last.max(span.last));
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

    /// The spans of the next pass, which notes what it leaves again. Without any, the lane ends.
    pub(super) fn take(&mut self, destination: &str) -> Vec<Span> {
        let Some(lane) = self.lanes.get_mut(destination) else {
            return Vec::new();
        };
        let in_turn = (lane.spans.range(lane.next..)).chain(lane.spans.range(..lane.next));
        let taken: Vec<Span> = (in_turn.map(|(_, span)| *span).take(PARTITIONS_AT_ONCE)).collect();
        for span in &taken {
            lane.spans.remove(&span.partition);
        }
        // With few partitions, each comes first in turn.
        let last = match taken.len() {
            PARTITIONS_AT_ONCE => taken.last(),
            _ => taken.first(),
        };
        match last {
            Some(span) => lane.next = ContainerIndex(span.partition.0 + 1),
            None => _ = self.lanes.remove(destination),
        }
        taken
    }

    /// Records the time of the oldest event that a pass has read and not removed.
    pub(super) fn set_oldest(&mut self, destination: &str, oldest: Option<WallTime>) {
        if let Some(lane) = self.lanes.get_mut(destination) {
            lane.oldest = oldest;
        }
    }

    /// Records how a pass ended. Returns whether the lane has just begun to fail.
    pub(super) fn set_failure(&mut self, destination: &str, failure: Option<String>) -> bool {
        self.lanes.get_mut(destination).is_some_and(|lane| {
            let before = std::mem::replace(&mut lane.failure, failure);
            before.is_none() && lane.failure.is_some()
        })
    }

    /// Notes that `destination` does not exist. Returns whether that is news.
    pub(super) fn is_first_discard(&mut self, destination: &str) -> bool {
        self.missing.insert(destination.into())
    }

    pub(super) fn status(&self, queued: u64) -> EventQueueStatus {
        let mut status = EventQueueStatus::default();
        (status.queued, status.limit) = (queued, self.settings.queue_limit);
        status.oldest = self.lanes.values().filter_map(|lane| lane.oldest).min();
        let failures = (self.lanes.iter())
            .filter_map(|(name, lane)| Some((name.clone(), lane.failure.clone()?)));
        status.failures = failures.collect();
        status
    }
}

/// Takes the first event of each key that is not `blocked`. They may be posted in any order.
pub(super) fn next_wave(waiting: &mut Vec<Queued>, blocked: &BTreeSet<String>) -> Vec<Queued> {
    let mut seen = blocked.clone();
    let is_first = |event: &mut Queued| {
        let key = &event.record.key;
        seen.insert(key.clone()) || active(Mutant::EventsOfKeyOvertake) && !blocked.contains(key)
    };
    waiting.extract_if(.., is_first).collect()
}
