//! Posts a bucket's events to their destinations, each in a lane of its own.
//!
//! Invariants: an event's row goes only after its destination has accepted it, or has been deleted;
//! a key's next event is posted only after the row of the one before has gone, so a new holder
//! repeats at most one event of each key; nothing is posted without the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, ContainerIndex, event};
use hedgerow_protocol::{ObjectError, RowChange, Stamp, TRANSACTION_ROWS_MAX, Transaction};

use super::Holder;
use super::io::run_all;
use super::outbox::{Queued, Span, next_wave};
use crate::events::{Destination, message};
use crate::format::keys;
use crate::format::records::{Totals, damaged, read};

/// Events that a pass reads of a partition. One transaction removes them, and changes the totals.
const PAGE_ROWS: usize = TRANSACTION_ROWS_MAX / 2;
/// Requests that one bucket has in flight to one destination.
const POSTS_AT_ONCE: usize = 16;
/// Events collect for this long after a pass, so that many share a scan and a transaction.
const GATHER_PAUSE: Duration = Duration::from_millis(150);
/// Pauses after passes that delivered nothing. A destination that is back waits for the last.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// One look at the head of a destination's queue.
#[derive(Default)]
struct Pass {
    /// Read and not removed. Those of one key are in order.
    waiting: Vec<Queued>,
    /// The parts of its spans that were not read.
    unread: Vec<Span>,
    has_progressed: bool,
    failure: Option<String>,
}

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
        let mut retries = RETRIES;
        while self.is_serving() {
            let spans = self.outbox.with(|outbox| outbox.take(&name));
            if spans.is_empty() {
                return;
            }
            let mut pass = Pass::default();
            if let Err(error) = Box::pin(self.run_pass(&name, spans, &mut pass)).await {
                pass.failure = Some(error);
            }
            let is_done = pass.waiting.is_empty() && pass.failure.is_none();
            let has_backlog = is_done && !pass.unread.is_empty();
            if is_done || pass.has_progressed {
                retries.reset();
            }
            self.end_pass(&name, pass);
            match (is_done, has_backlog) {
                (true, true) => {}
                (true, false) => self.pause(GATHER_PAUSE).await,
                (false, _) => self.pause(retries.next_pause()).await,
            }
        }
    }

    fn end_pass(&self, name: &str, pass: Pass) {
        let left = pass.waiting.iter().map(|event| Span {
            partition: event.partition,
            first: event.stamp,
            last: event.stamp,
        });
        let failure = pass.failure.filter(|_| self.is_serving());
        let is_news = self.outbox.with(|outbox| {
            for span in left.chain(pass.unread) {
                outbox.note(name, span);
            }
            outbox.set_oldest(name, pass.waiting.iter().map(|it| it.record.time).min());
            outbox.set_failure(name, failure.clone())
        });
        if let Some(reason) = failure.filter(|_| is_news) {
            let bucket = &self.name;
            event!(
                self.env,
                Warn,
                "bucket",
                "{bucket}: events for {name} wait: {reason}"
            );
        }
    }

    async fn run_pass(&self, name: &str, spans: Vec<Span>, pass: &mut Pass) -> Result<(), String> {
        pass.unread.clone_from(&spans);
        let pages = spans.iter().map(|span| self.read_events(name, *span));
        let pages = run_all(pages.collect())
            .await
            .map_err(|it| it.to_string())?;
        pass.unread.clear();
        for (events, rest) in pages {
            pass.waiting.extend(events);
            pass.unread.extend(rest);
        }
        let oldest = pass.waiting.iter().map(|event| event.record.time).min();
        self.outbox.with(|outbox| outbox.set_oldest(name, oldest));
        let settings = self.outbox.with(|outbox| Arc::clone(&outbox.settings));
        let is_inherited = |event: &mut Queued| event.record.queue != settings.queue;
        let inherited = pass.waiting.extract_if(.., is_inherited).collect();
        self.remove_events(name, inherited, pass).await?;
        if pass.waiting.is_empty() {
            return Ok(());
        }
        let Some(destination) = self.unless_closing(self.ledger.destination(name)).await? else {
            return self.discard_events(name, pass).await;
        };
        let mut blocked = BTreeSet::new();
        while self.may_post() && blocked.len() < POSTS_AT_ONCE {
            let wave = next_wave(&mut pass.waiting, &blocked);
            if wave.is_empty() {
                break;
            }
            let to = (&*destination, settings.region.as_str());
            let (accepted, mut left) = self.post_wave(to, wave, &mut pass.failure).await;
            self.count_events(name, "delivered", accepted.len());
            blocked.extend(left.iter().map(|event| event.record.key.clone()));
            pass.waiting.append(&mut left);
            self.remove_events(name, accepted, pass).await?;
        }
        Ok(())
    }

    /// The first events in `span`, and what is left of it.
    async fn read_events(
        &self,
        name: &str,
        span: Span,
    ) -> Result<(Vec<Queued>, Option<Span>), ObjectError> {
        let (prefix, from) = (keys::events_of(name), keys::event(name, span.first));
        let page = self.rows(span.partition, &prefix, from, PAGE_ROWS).await?;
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

    /// Returns the events that were accepted, and the others. It gives up once as many requests in a
    /// row have failed as are in flight, so single events that are refused hold no others back.
    async fn post_wave(
        &self,
        (destination, region): (&dyn Destination, &str),
        wave: Vec<Queued>,
        failure: &mut Option<String>,
    ) -> (Vec<Queued>, Vec<Queued>) {
        let post = |event: Queued| async move {
            let of_bucket = (self.name.as_str(), destination.owner());
            let body = message((event.stamp, &event.record), of_bucket, region);
            (self.unless_closing(destination.post(body)).await, event)
        };
        let (mut unsent, mut posts) = (wave.into_iter(), FuturesUnordered::new());
        let (mut accepted, mut left, mut failures_in_a_row) = (Vec::new(), Vec::new(), 0);
        loop {
            if self.may_post() {
                let room = POSTS_AT_ONCE.saturating_sub(posts.len() + failures_in_a_row);
                posts.extend(unsent.by_ref().take(room).map(post));
            }
            match posts.next().await {
                Some((Err(reason), event)) if !active(Mutant::RefusedEventRemoved) => {
                    (*failure, failures_in_a_row) = (Some(reason), failures_in_a_row + 1);
                    left.push(event);
                }
                Some((_, event)) => {
                    failures_in_a_row = 0;
                    accepted.push(event);
                }
                None => break,
            }
        }
        left.extend(unsent);
        (accepted, left)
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
                "{bucket}: discarding events, because it has no destination called {name}"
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
            "Events that were delivered, or discarded because their destination does not exist.",
            &[("destination", destination), ("outcome", outcome)],
        );
        counter.add(count as u64);
    }
}
