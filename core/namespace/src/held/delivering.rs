//! Posts a bucket's events to their destinations, each in a lane of its own.
//!
//! Invariants: an event's row goes only after its destination has accepted it, or when neither the
//! destination nor a rule for it exists any more;
//! a key's next event is posted only after the row of the one before has gone, so a new holder
//! repeats at most one event of each key; nothing is posted without the lease.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, event};
use hedgerow_protocol::{ObjectError, RowChange, Stamp, TRANSACTION_ROWS_MAX, Transaction};

use super::Holder;
use super::io::run_all;
use super::outbox::{Pass, Queued, RETRIES, Span};
use crate::events::{Destination, message};
use crate::format::keys;
use crate::format::records::{Totals, damaged, read};

/// Events that a pass reads of a partition. One transaction removes them, and changes the totals.
const PAGE_ROWS: usize = TRANSACTION_ROWS_MAX / 2;
/// About what those events take, with their keys.
const PAGE_BYTES: u64 = 96 << 10;
/// The same while the node is short of memory.
const SHORT_PAGE_ROWS: usize = 4;
/// Requests that one bucket has in flight to one destination.
const POSTS_AT_ONCE: usize = 16;
/// Events collect for this long after a pass, so that many share a scan and a transaction.
const GATHER_PAUSE: Duration = Duration::from_millis(150);

impl Holder {
    pub(super) async fn keep_delivering(&self) {
        let mut lanes = FuturesUnordered::new();
        loop {
            let changed = pin!(self.changed.notified());
            if !self.is_serving() {
                return lanes.for_each(std::future::ready).await;
            }
            let started = self.outbox.with(|outbox| outbox.start_lanes());
            lanes.extend(started.into_iter().map(|name| self.run_lane(name)));
            match lanes.is_empty() {
                true => changed.await,
                false => _ = select(changed, lanes.next()).await,
            }
        }
    }

    async fn run_lane(&self, name: String) {
        let mut stalls = RETRIES;
        while self.is_serving() {
            let begun = (self.outbox).with(|outbox| outbox.begin_pass(&name, self.env.now()));
            let Some(mut pass) = begun else {
                return;
            };
            if let Err(error) = Box::pin(self.run_pass(&name, &mut pass)).await {
                pass.failure = Some(error);
            }
            let (is_stalled, has_backlog) = (pass.is_stalled(), pass.has_backlog);
            let now = (self.env.now(), self.env.cluster_time().estimate);
            let news = self.outbox.with(|outbox| outbox.end_pass(&name, pass, now));
            if let Some(reason) = news.filter(|_| self.is_serving()) {
                let bucket = &self.name;
                event!(
                    self.env,
                    Warn,
                    "bucket",
                    "{bucket}: events for {name} wait: {reason}"
                );
            }
            if is_stalled {
                self.pause(stalls.next_pause()).await;
                continue;
            }
            stalls.reset();
            if !has_backlog {
                self.pause(GATHER_PAUSE).await;
            }
        }
    }

    async fn run_pass(&self, name: &str, pass: &mut Pass) -> Result<(), String> {
        // Posts take long, so a pass holds no round. Without memory to spare it is short instead.
        let partitions = pass.unread.len() as u64;
        let spare = self.env.client_memory().spare(partitions * PAGE_BYTES);
        let rows = if spare.is_some() {
            PAGE_ROWS
        } else {
            SHORT_PAGE_ROWS
        };
        self.read_spans((name, rows), pass).await;
        self.outbox
            .with(|outbox| outbox.set_oldest(name, pass.oldest()));
        let settings = self.outbox.with(|outbox| Arc::clone(&outbox.settings));
        let is_inherited = |event: &mut Queued| event.record.queue != settings.queue;
        let inherited = pass.waiting.extract_if(.., is_inherited).collect();
        self.remove_events(name, inherited, pass).await?;
        if pass.waiting.is_empty() {
            return Ok(());
        }
        let Some(destination) = self.unless_closing(self.ledger.destination(name)).await? else {
            if settings.destinations().contains(name) {
                return Err("the destination does not exist, or is another tenant's".into());
            }
            return self.discard_events(name, pass).await;
        };
        loop {
            let wave = pass.next_wave();
            if wave.is_empty() {
                return Ok(());
            }
            let to = (&*destination, settings.region.as_str());
            let (accepted, mut unsent) = self.post_wave(to, wave, pass).await;
            self.count_events(name, "delivered", accepted.len());
            let has_given_up = !unsent.is_empty();
            pass.waiting.append(&mut unsent);
            self.remove_events(name, accepted, pass).await?;
            if has_given_up {
                return Ok(());
            }
        }
    }

    /// Reads a page of each span. A partition that cannot be read holds no other back.
    async fn read_spans(&self, (name, rows): (&str, usize), pass: &mut Pass) {
        let mut reads = Vec::new();
        for span in std::mem::take(&mut pass.unread) {
            reads.push(async move { Ok((span, self.read_events(name, (span, rows)).await)) });
        }
        for (span, page) in run_all(reads).await.unwrap_or_default() {
            match page {
                Ok((events, rest)) => {
                    pass.waiting.extend(events);
                    pass.has_backlog |= rest.is_some();
                    pass.unread.extend(rest);
                }
                Err(error) => {
                    pass.failure = Some(format!("they cannot be read: {error}"));
                    pass.unread.push(span);
                }
            }
        }
    }

    /// The first events in `span`, and what is left of it.
    async fn read_events(
        &self,
        name: &str,
        (span, rows): (Span, usize),
    ) -> Result<(Vec<Queued>, Option<Span>), ObjectError> {
        let (prefix, from) = (keys::events_of(name), keys::event(name, span.first));
        let page = self.rows(span.partition, &prefix, from, rows).await?;
        let mut events = Vec::new();
        for (row, value) in page.rows {
            let (_, stamp) = keys::parse_event(&row).ok_or_else(|| damaged("an event's key"))?;
            if stamp > span.last {
                return Ok((events, None));
            }
            events.push(Queued {
                partition: span.partition,
                stamp,
                record: read(&value)?,
            });
        }
        let after = events
            .last()
            .map(|last| Stamp(last.stamp.0, last.stamp.1 + 1));
        let first = after.filter(|first| page.next.is_some() && *first <= span.last);
        Ok((events, first.map(|first| Span { first, ..span })))
    }

    fn may_post(&self) -> bool {
        self.is_serving() && self.disk.is_exclusive()
    }

    /// A destination must not hold the bucket's release back.
    async fn unless_closing<T>(
        &self,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        match select(pin!(work), pin!(self.wait_until(|| !self.is_serving()))).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => Err("the bucket is being released".into()),
        }
    }

    /// Returns the events that were accepted, and those that were not sent. The others go back to
    /// the pass and block their keys. It gives up after [`POSTS_AT_ONCE`] failures in a row.
    async fn post_wave(
        &self,
        (destination, region): (&dyn Destination, &str),
        wave: Vec<Queued>,
        pass: &mut Pass,
    ) -> (Vec<Queued>, Vec<Queued>) {
        let post = |event: Queued| async move {
            let of_bucket = (self.name.as_str(), destination.owner());
            let body = message((event.stamp, &event.record), of_bucket, region);
            (self.unless_closing(destination.post(body)).await, event)
        };
        let (mut unsent, mut posts) = (wave.into_iter(), FuturesUnordered::new());
        let (mut accepted, mut failures_in_a_row) = (Vec::new(), 0);
        loop {
            if self.may_post() {
                let room = POSTS_AT_ONCE.saturating_sub(posts.len() + failures_in_a_row);
                posts.extend(unsent.by_ref().take(room).map(post));
            }
            match posts.next().await {
                Some((Err(reason), event)) if !active(Mutant::RefusedEventRemoved) => {
                    (pass.failure, failures_in_a_row) = (Some(reason), failures_in_a_row + 1);
                    pass.blocked.insert(event.record.key.clone());
                    pass.waiting.push(event);
                }
                Some((_, event)) => {
                    failures_in_a_row = 0;
                    accepted.push(event);
                }
                None => break,
            }
        }
        (accepted, unsent.collect())
    }

    async fn discard_events(&self, name: &str, pass: &mut Pass) -> Result<(), String> {
        let (events, bucket) = (std::mem::take(&mut pass.waiting), &self.name);
        let count = events.len();
        self.remove_events(name, events, pass).await?;
        self.count_events(name, "discarded", count);
        if self.outbox.with(|outbox| outbox.is_first_discard(name)) {
            event!(
                self.env,
                Warn,
                "bucket",
                "{bucket}: discarding events, because it has no destination {name} and no rule for it"
            );
        }
        Ok(())
    }

    /// Deletes the rows of `events`. Those that stay go back to the pass.
    async fn remove_events(
        &self,
        name: &str,
        events: Vec<Queued>,
        pass: &mut Pass,
    ) -> Result<(), String> {
        let mut batches = BTreeMap::<ContainerIndex, Vec<Queued>>::new();
        for event in events {
            batches.entry(event.partition).or_default().push(event);
        }
        let mut removals = Vec::new();
        for (partition, events) in batches {
            let rows = events.iter().map(|event| keys::event(name, event.stamp));
            let transaction = Transaction {
                conditions: Vec::new(),
                changes: rows.map(|row| (row, RowChange::Delete)).collect(),
            };
            let totals = Totals {
                events: -(events.len() as u64).cast_signed(),
                ..Totals::default()
            };
            removals.push(async move {
                Ok((self.transact(partition, transaction, totals).await, events))
            });
        }
        let mut outcome = Ok(());
        for (removed, events) in run_all(removals).await.unwrap_or_default() {
            match removed {
                Ok(()) => pass.has_progressed = true,
                Err(error) => {
                    pass.waiting.extend(events);
                    outcome = Err(format!("delivered events cannot be removed: {error}"));
                }
            }
        }
        outcome
    }

    fn count_events(&self, destination: &str, outcome: &str, count: usize) {
        let counter = self.env.metrics().counter(
            "hedgerow_events_total",
            "Events that were delivered, or discarded because their destination and rules are gone.",
            &[("destination", destination), ("outcome", outcome)],
        );
        counter.add(count as u64);
    }
}
