//! [`Replies`]: the results of the latest changes, by request.
//!
//! Invariant: what an earlier holder stored is kept for [`INHERITED_FOR`], however many changes
//! follow, so one client's new work does not displace the reply that another still waits for. Only
//! when all shares of the node have too many does each keep fewer: the newest, and all that are
//! younger than [`KEPT_FOR`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_protocol::{decode, encode};

use crate::files::format::keys::Key;
use crate::files::format::rows::{Outcome, Row};
use crate::files::{FileCaches, RequestId};

/// Slots of the ring: many times what all clients have in flight, in about 1.5 MiB.
const SLOTS: u16 = 4096;
/// A share keeps so many of each kind however crowded its node is: what one client has in flight.
const KEPT_MIN: usize = 128;
/// Twice the time after which Linux repeats a call over TCP.
const KEPT_FOR: Duration = Duration::from_mins(2);
/// Outlasts Linux's longest pause between retransmissions.
const INHERITED_FOR: Duration = Duration::from_mins(10);

type Request = [u8; 16];

pub(crate) struct Replies {
    caches: FileCaches,
    /// How many of them `caches` counts.
    counted: usize,
    pub(crate) next_sequence: u64,
    /// Rows, encoded to save memory, and the batches that make them durable.
    own: BTreeMap<Request, (Bytes, u64)>,
    order: VecDeque<(Request, Instant)>,
    inherited: BTreeMap<Request, Bytes>,
    /// By their sequence numbers.
    inherited_order: BTreeMap<u64, Request>,
    inherited_until: Option<Instant>,
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.caches.count_replies(self.counted, 0);
    }
}

impl Replies {
    pub(crate) fn new(caches: &FileCaches) -> Self {
        Self {
            caches: caches.clone(),
            counted: 0,
            next_sequence: 0,
            own: BTreeMap::new(),
            order: VecDeque::new(),
            inherited: BTreeMap::new(),
            inherited_order: BTreeMap::new(),
            inherited_until: None,
        }
    }

    fn count(&mut self) -> Option<usize> {
        let count = self.own.len() + self.inherited.len();
        let before = std::mem::replace(&mut self.counted, count);
        self.caches.count_replies(before, count)
    }

    /// Drops the oldest beyond the ring, or beyond this share's part of a crowded node.
    pub(crate) fn trim(&mut self, now: Instant) {
        if self.inherited_until.take_if(|end| *end <= now).is_some() {
            self.inherited.clear();
            self.inherited_order.clear();
        }
        let kept = self
            .count()
            .map_or(usize::MAX, |part| (part / 2).max(KEPT_MIN));
        while let count = self.order.len()
            && let Some((oldest, _)) = (self.order).pop_front_if(|(_, at)| {
                count > SLOTS.into() || count > kept && now.since(*at) >= KEPT_FOR
            })
        {
            self.own.remove(&oldest);
        }
        let is_old =
            (self.inherited_until).is_some_and(|end| end.since(now) <= INHERITED_FOR - KEPT_FOR);
        while is_old
            && self.inherited_order.len() > kept
            && let Some((_, oldest)) = self.inherited_order.pop_first()
        {
            self.inherited.remove(&oldest);
        }
        self.order.shrink_to(2 * self.order.len().max(KEPT_MIN));
        self.count();
    }

    pub(crate) fn next_key(&self) -> Key {
        let slot = self.next_sequence % u64::from(SLOTS);
        Key::Reply(u32::try_from(slot).expect("below SLOTS"))
    }

    pub(crate) fn has(&self, request: Option<RequestId>) -> bool {
        request.is_some_and(|it| self.own.contains_key(&it.0) || self.inherited.contains_key(&it.0))
    }

    /// The first result of `request`, and the batch that makes it durable.
    pub(crate) fn get(&self, request: &Request) -> Option<(Outcome, u64)> {
        let own = self.own.get(request).map(|(row, batch)| (row, *batch));
        let (row, batch) = own.or_else(|| Some((self.inherited.get(request)?, 0)))?;
        match decode(row) {
            Ok(Row::Reply(reply)) => Some((reply.outcome, batch)),
            _ => unreachable!("it was encoded here"),
        }
    }

    pub(crate) fn inherit(&mut self, row: &Row, share: u64, now: Instant) {
        let Row::Reply(reply) = row else { return };
        self.next_sequence = self.next_sequence.max(reply.sequence + 1);
        if reply.share == share {
            self.inherited.insert(reply.request, encode(row));
            self.inherited_order.insert(reply.sequence, reply.request);
            self.inherited_until = Some(now + INHERITED_FOR);
            self.trim(now);
        }
    }

    pub(crate) fn add(&mut self, row: &Row, batch: u64, now: Instant) {
        let Row::Reply(reply) = row else { return };
        self.next_sequence = reply.sequence + 1;
        self.own.insert(reply.request, (encode(row), batch));
        self.order.push_back((reply.request, now));
        self.trim(now);
    }
}
