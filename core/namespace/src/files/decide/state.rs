//! [`State`]: what a holder knows of its share, ahead of what is durable.
//!
//! Invariants: changes become durable in the order in which they were decided, each within one
//! transaction. Batches are numbered from 1, and whoever has seen a change waits for its batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::Instant;
use hedgerow_protocol::{TRANSACTION_BYTES_MAX, TRANSACTION_ROWS_MAX};

use super::replies::Replies;
use crate::files::cache::{FileCaches, RowCache, Value};
use crate::files::format::keys::{ChunkId, Key};
use crate::files::format::rows::{Counters, Format, Orphan, Row};
use crate::files::{FileCounters, Timestamp};

/// What a deleted row takes of a transaction: the longest key.
const DELETION_BYTES: usize = 17;
/// Transactions in flight: one applies while the others travel.
const IN_FLIGHT_MAX: usize = 4;

/// The exact times of a file that is being overwritten. Its row has the `ceiling` in their place,
/// so an overwrite needs no transaction, and after a crash the file still looks changed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Overwriting {
    pub(crate) mtime: Timestamp,
    pub(crate) ctime: u64,
    pub(crate) ceiling: u64,
    pub(crate) mark: Mark,
}

/// A row that must be durable before data is written, and that is removed once it is left unused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark {
    /// The batch that makes it durable; `None` until its decision is applied.
    pub(crate) batch: Option<u64>,
    pub(crate) used: Instant,
}

/// What one decision changes. `None` removes.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) rows: BTreeMap<Key, Value>,
    pub(crate) counters: Counters,
    pub(crate) overwriting: BTreeMap<u64, Option<Overwriting>>,
    pub(crate) open: BTreeMap<ChunkId, Option<Mark>>,
    pub(crate) unswept: Vec<ChunkId>,
    /// A claim's ticket, and the bytes that its write may add.
    pub(crate) reservation: Option<(u64, u64)>,
    /// The stamp that the clock gave.
    pub(crate) clock: Option<u64>,
    /// The latest batch that it has seen.
    pub(crate) seen: u64,
    /// Its caller does not wait for it to be durable.
    pub(crate) is_lazy: bool,
    /// It repeats the result of an earlier decision.
    pub(crate) is_repeated: bool,
}

/// The rows of one transaction.
#[derive(Default)]
struct Batch {
    rows: BTreeMap<Key, Value>,
    /// What those rows were before it; `None` if that was not known.
    before: BTreeMap<Key, Option<Value>>,
    bytes: usize,
}

/// A transaction that leaves the queue.
pub(crate) struct Outgoing {
    pub(crate) batch: u64,
    pub(crate) rows: BTreeMap<Key, Value>,
    /// A row as it is only once the batch before has been applied, unless that is durable.
    pub(crate) after: Option<(Key, Arc<Row>)>,
}

pub(crate) struct State {
    /// The disk and its epoch, as replies and records name them.
    pub(crate) share: u64,
    pub(crate) format: Format,
    /// Where chunks may be.
    pub(crate) addresses: Range<u64>,
    pub(crate) counters: Counters,
    pub(crate) cache: RowCache,
    pub(crate) overwriting: BTreeMap<u64, Overwriting>,
    pub(crate) open: BTreeMap<ChunkId, Mark>,
    /// The open chunks that may have written blocks that no write under way will add to the file.
    pub(crate) unswept: BTreeSet<ChunkId>,
    pub(crate) orphans: BTreeMap<u64, Orphan>,
    /// How often each file is kept open.
    pub(crate) holds: BTreeMap<u64, usize>,
    /// The files that an earlier holder kept open. Each has one of the `holds`.
    pub(crate) inherited_holds: Vec<u64>,
    pub(crate) reservations: BTreeMap<u64, u64>,
    pub(crate) replies: Replies,
    pub(crate) records: BTreeMap<[u8; 16], (Bytes, Bytes)>,
    /// The latest stamp that the clock gave.
    pub(crate) clock: u64,
    pub(crate) metrics: FileCounters,
    queue: VecDeque<Batch>,
    /// Those that have left the queue and are not known to be durable.
    in_flight: VecDeque<Batch>,
    pub(crate) durable: u64,
    /// The last batch whose condition failed. A later one would fail too until this one is durable.
    refused: u64,
}

impl State {
    pub(crate) fn new(share: u64, addresses: Range<u64>, caches: &FileCaches) -> Self {
        Self {
            share,
            format: Format::default(),
            addresses,
            counters: Counters::default(),
            cache: RowCache::new(caches),
            overwriting: BTreeMap::new(),
            open: BTreeMap::new(),
            unswept: BTreeSet::new(),
            orphans: BTreeMap::new(),
            holds: BTreeMap::new(),
            inherited_holds: Vec::new(),
            reservations: BTreeMap::new(),
            replies: Replies::new(caches),
            records: BTreeMap::new(),
            clock: 0,
            metrics: FileCounters::default(),
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            refused: 0,
            durable: 0,
        }
    }

    /// Takes over a row that an earlier holder has left.
    pub(crate) fn inherit(&mut self, key: Key, row: Row, now: Instant) {
        match (key, row) {
            (_, Row::Format(format)) => self.format = format,
            (_, Row::Counters(counters)) => self.counters = counters,
            (Key::Open(id), _) => {
                let batch = Some(0);
                self.open.insert(id, Mark { batch, used: now });
                self.unswept.insert(id);
            }
            (Key::Orphan(number), Row::Orphan(orphan)) => {
                self.orphans.insert(number, orphan);
            }
            (Key::Record(hash), Row::Record(record)) if record.share == self.share => {
                self.records.insert(hash, (record.key, record.value));
            }
            (Key::Reply(_), row) => self.replies.inherit(&row, self.share, now),
            _ => {}
        }
    }

    /// The batch of the latest change.
    pub(crate) fn latest(&self) -> u64 {
        self.durable + (self.in_flight.len() + self.queue.len()) as u64
    }

    /// What counts against the share's size, with the writes under way.
    pub(crate) fn committed_bytes(&self) -> u64 {
        self.counters.usage().used_bytes + self.reservations.values().sum::<u64>()
    }

    /// The orphans that can be worked on.
    pub(crate) fn due_orphans(&self) -> impl Iterator<Item = u64> {
        let is_due = |(number, orphan): &(&u64, &Orphan)| {
            orphan.trim_from.is_some() || !self.holds.contains_key(*number)
        };
        self.orphans
            .iter()
            .filter(is_due)
            .map(|(number, _)| *number)
    }

    /// Ends one hold on a file. Returns whether that makes an orphan due.
    pub(crate) fn release(&mut self, number: u64) -> bool {
        let holds = self.holds.get_mut(&number).expect("it is held");
        *holds -= 1;
        *holds == 0 && self.holds.remove(&number).is_some() && self.orphans.contains_key(&number)
    }

    /// Makes a decision take effect. Returns the batch of its rows, if it has any.
    pub(crate) fn apply(&mut self, mut changes: Changes, now: Instant) -> Option<u64> {
        if changes.counters != self.counters {
            self.counters = changes.counters;
            let row = Arc::new(Row::Counters(self.counters));
            changes.rows.insert(Key::Counters, Some(row));
        }
        let batch = (!changes.rows.is_empty()).then(|| self.enqueue(changes.rows, now));
        for (number, mut overwriting) in changes.overwriting {
            if let Some(Overwriting { mark, .. }) = &mut overwriting {
                mark.batch = mark.batch.or(batch);
            }
            set(&mut self.overwriting, number, overwriting);
        }
        for (id, mut mark) in changes.open {
            match &mut mark {
                Some(mark) => mark.batch = mark.batch.or(batch),
                None => _ = self.unswept.remove(&id),
            }
            set(&mut self.open, id, mark);
        }
        self.unswept.extend(changes.unswept);
        if let Some((ticket, bytes)) = changes.reservation {
            set(&mut self.reservations, ticket, (bytes > 0).then_some(bytes));
        }
        self.clock = changes.clock.unwrap_or(self.clock);
        self.metrics.repeated_requests += u64::from(changes.is_repeated);
        batch
    }

    fn enqueue(&mut self, rows: BTreeMap<Key, Value>, now: Instant) -> u64 {
        let weight = |value: &Value| value.as_ref().map_or(DELETION_BYTES, |row| row.bytes());
        let bytes: usize = rows.values().map(weight).sum();
        let fits = |batch: &Batch| {
            batch.rows.len() + rows.len() <= TRANSACTION_ROWS_MAX
                && batch.bytes + bytes <= TRANSACTION_BYTES_MAX
        };
        assert!(fits(&Batch::default()), "a decision fits a transaction");
        if !self.queue.back().is_some_and(fits) {
            self.queue.push_back(Batch::default());
        }
        let number = self.latest();
        // All before any changes: what the cache says of one row can depend on others.
        for key in rows.keys() {
            let before = self.cache.get((0, *key)).map(|(value, _)| value.clone());
            let batch = self.queue.back_mut().expect("one that fits");
            batch.before.entry(*key).or_insert(before);
        }
        for (key, value) in &rows {
            self.remember(*key, value, number, now);
        }
        let batch = self.queue.back_mut().expect("one that fits");
        batch.bytes += bytes;
        for (key, value) in rows {
            batch.bytes -= batch.rows.insert(key, value).as_ref().map_or(0, weight);
        }
        self.metrics.changes += 1;
        self.cache.evict(self.durable);
        number
    }

    fn remember(&mut self, key: Key, value: &Value, batch: u64, now: Instant) {
        match (key, value.as_deref()) {
            _ if key.is_cached() => self.cache.put(key, value.clone(), batch),
            (Key::Orphan(number), Some(Row::Orphan(orphan))) => {
                self.orphans.insert(number, *orphan);
            }
            (Key::Orphan(number), None) => set(&mut self.orphans, number, None),
            (Key::Record(hash), Some(Row::Record(record))) => {
                (self.records).insert(hash, (record.key.clone(), record.value.clone()));
            }
            (Key::Record(hash), None) => set(&mut self.records, hash, None),
            (Key::Reply(_), Some(row)) => self.replies.add(row, batch, now),
            _ => {}
        }
    }

    /// The next transaction, if it may go now.
    pub(crate) fn next_batch(&mut self) -> Option<Outgoing> {
        let (next, mut after) = (self.queue.front()?, None);
        if !self.in_flight.is_empty() {
            let fits_condition = next.rows.len() < TRANSACTION_ROWS_MAX
                && next.bytes + 2 * DELETION_BYTES <= TRANSACTION_BYTES_MAX;
            let would_fail = self.durable < self.refused;
            if self.in_flight.len() >= IN_FLIGHT_MAX || !fits_condition || would_fail {
                return None;
            }
            after = Some(self.witness()?);
        }
        let next = self.queue.pop_front()?;
        let rows = next.rows.clone();
        self.in_flight.push_back(next);
        let batch = self.durable + self.in_flight.len() as u64;
        Some(Outgoing { batch, rows, after })
    }

    /// A row to which the last batch in flight gives a value that it has not had since the last durable one.
    fn witness(&self) -> Option<(Key, Arc<Row>)> {
        let is_new = |(key, value): &(&Key, &Value)| {
            let mut earlier = self.in_flight.iter().filter_map(|one| one.before.get(key));
            value.is_some() && earlier.all(|it| it.as_ref().is_some_and(|it| it != *value))
        };
        let (key, value) = self.in_flight.back()?.rows.iter().find(is_new)?;
        Some((*key, value.clone()?))
    }

    /// `batch` arrived before its predecessor, and is sent again.
    pub(crate) fn batch_refused(&mut self, batch: u64) {
        self.refused = self.refused.max(batch);
    }

    /// `batch` has been applied, and so have those before it.
    pub(crate) fn batch_applied(&mut self, batch: u64) {
        while self.durable < batch {
            self.in_flight.pop_front();
            self.durable += 1;
            self.metrics.transactions += 1;
        }
        self.cache.evict(self.durable);
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
