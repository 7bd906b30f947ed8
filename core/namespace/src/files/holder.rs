//! [`Holder`]: drives decisions. It reads the rows that they lack, commits what they change, and
//! holds their results back until all that they have seen is durable.
//!
//! Invariants: transactions apply in order: one that is sent before the last is durable has a condition
//! that only the last makes true. If one fails the attachment is lost, since later decisions were built on
//! it. A result that comes from the cache alone is returned only if the lease still holds afterwards.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, VirtualDiskId};
use hedgerow_protocol::{RowChange, RowScan, encode};
use tokio::sync::Notify;

use super::cache::Value;
use super::claims::Claims;
use super::decide::edit::{Decided, Edit, Moment, Stop};
use super::decide::state::{Outgoing, State};
use super::disk::{ShareDisk, holder_gone};
use super::format::keys::Key;
use super::format::rows::Row;
use super::life::Life;
use super::{FileError, FileHandle, ShareHost, ShareReader};

/// How long a request waits for background work or for the lease; well below Linux's 60 s time-out.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// How often it looks again meanwhile.
const WAIT_STEP: Duration = Duration::from_millis(20);
/// How long a transaction in flight holds the next one back, so that a near shard gets few and large ones.
const HOLD: Duration = Duration::from_millis(4);

/// What is fixed about a share for the length of an attachment.
pub(super) struct Setup {
    pub(super) share: VirtualDiskId,
    /// The share's reverts.
    pub(super) epoch: u64,
    pub(super) name: String,
    /// The disk's.
    pub(super) block_bytes: u64,
    /// Where chunks may be.
    pub(super) addresses: std::ops::Range<u64>,
    pub(super) is_read_only: bool,
}

impl Setup {
    /// Marks replies and records, so that a clone or a reverted share ignores its snapshot's. It is
    /// the disk's id until the first revert, and has the epoch in its high bits as a handle does.
    pub(super) fn owner(&self) -> u64 {
        self.share.0 | FileHandle::root_in(self.share, self.epoch).generation
    }
}

/// What the driver files share.
pub(super) struct Holder {
    pub(super) env: Env,
    pub(super) setup: Setup,
    pub(super) disk: Box<dyn ShareDisk>,
    pub(super) host: Arc<dyn ShareHost>,
    /// The writer id at the start.
    pub(super) first_writer: u64,
    /// That of files, once the share has been read.
    pub(super) block_bytes: OnceLock<u64>,
    pub(super) state: Mutex<State>,
    pub(super) life: Life,
    pub(super) claims: Claims,
    /// Of the snapshots that were used last.
    pub(super) readers: Mutex<BTreeMap<u64, Arc<dyn ShareReader>>>,
    /// A batch waits.
    pub(super) queued: Notify,
    /// A batch has become durable, or the holder has stopped.
    pub(super) committed: Notify,
    /// There may be background work, or the life cycle has moved on.
    pub(super) changed: Notify,
}

/// The share as it is, or one of its snapshots.
#[derive(Clone, Default)]
pub(super) struct View {
    pub(super) id: u64,
    pub(super) snapshot: Option<Arc<dyn ShareReader>>,
}

/// The share as it is.
pub(super) const LIVE: &View = &View {
    id: 0,
    snapshot: None,
};

/// Keeps the rows that were read for a decision in the cache until it is made.
struct Pins<'a> {
    holder: &'a Holder,
    view: u64,
    keys: Vec<Key>,
}

impl Drop for Pins<'_> {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            let state = &mut *self.holder.state();
            (self.keys.iter()).for_each(|key| state.cache.unpin((self.view, *key)));
            state.cache.evict(state.durable);
        }
    }
}

/// A decision, and what must happen before its result is told.
struct Made<T> {
    result: Decided<T>,
    /// The batch to wait for, unless it is durable.
    batch: Option<u64>,
    /// It has changed rows, or tells of an earlier change.
    is_change: bool,
}

impl Holder {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(super) fn reader<'a>(&'a self, view: &'a View) -> &'a dyn ShareReader {
        view.snapshot.as_deref().unwrap_or(&*self.disk)
    }

    /// Makes a decision. Its caller holds no claim, since it may wait for background work.
    pub(super) async fn decide<T>(
        &self,
        view: &View,
        decision: impl Fn(&mut Edit) -> Decided<T>,
    ) -> Result<T, FileError> {
        self.patiently(|| self.try_decide(view, &decision)).await
    }

    /// Repeats `attempt` while it is blocked.
    pub(super) async fn patiently<T, F: Future<Output = Decided<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, FileError> {
        let give_up = self.env.now() + WAIT_MAX;
        loop {
            let reason = match attempt().await {
                Ok(value) => return Ok(value),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Blocked(reason)) => reason,
                Err(Stop::Missing(_)) => unreachable!("try_decide reads what is missing"),
            };
            if self.env.now() >= give_up || !self.is_serving() {
                return Err(FileError::Unavailable(reason.into()));
            }
            self.env.sleep(WAIT_STEP).await;
        }
    }

    /// Makes a decision, unless it is blocked. It takes effect at once, so the future may be
    /// dropped.
    pub(super) async fn try_decide<T>(
        &self,
        view: &View,
        decision: impl Fn(&mut Edit) -> Decided<T>,
    ) -> Decided<T> {
        let mut pins = Pins {
            holder: self,
            view: view.id,
            keys: Vec::new(),
        };
        let made = loop {
            if self.has_ended() {
                return Err(holder_gone().into());
            }
            let missing = match self.make(&mut pins, &decision) {
                Ok(made) => break made,
                Err(missing) => missing,
            };
            self.fetch(view, missing).await?;
        };
        drop(pins);
        if let Some(batch) = made.batch {
            let unknown = |error| {
                if made.is_change {
                    FileError::Unknown
                } else {
                    error
                }
            };
            self.durable(batch).await.map_err(unknown)?;
        }
        if !made.is_change && view.id == 0 {
            self.confirm_lease().await?;
        }
        made.result
    }

    /// Makes the decision on what is known, or pins and returns the keys that it lacks.
    fn make<T>(
        &self,
        pins: &mut Pins,
        decision: &impl Fn(&mut Edit) -> Decided<T>,
    ) -> Result<Made<T>, Vec<Key>> {
        let moment = Moment {
            now: self.env.now(),
            wall: self.env.wall(),
            writer: self.disk.writer(),
        };
        let mut state = self.state();
        let mut edit = Edit::new(&state, pins.view, moment);
        let result = decision(&mut edit);
        let changes = edit.changes;
        if let Err(Stop::Missing(keys)) = result {
            state.metrics.cache_misses += 1;
            (keys.iter()).for_each(|key| state.cache.pin((pins.view, *key)));
            pins.keys.extend(&keys);
            return Err(keys);
        }
        state.metrics.cache_hits += u64::from(pins.keys.is_empty());
        let (mut batch, mut is_change, mut own) = (changes.seen, false, None);
        let is_lazy = changes.is_lazy && result.is_ok();
        if result.is_ok() {
            let is_repeated = changes.is_repeated;
            own = state.apply(changes, moment.now);
            (batch, is_change) = (own.unwrap_or(batch), own.is_some() || is_repeated);
        }
        let batch = Some(batch).filter(|batch| !is_lazy && *batch > state.durable);
        drop(state);
        if own.is_some() {
            self.changed.notify_waiters();
        }
        if batch.is_some() || own.is_some() && !active(Mutant::FileSizeNotCommitted) {
            self.queued.notify_one();
        }
        Ok(Made {
            result,
            batch,
            is_change,
        })
    }

    #[inline(never)]
    fn fetch<'a>(&'a self, view: &'a View, keys: Vec<Key>) -> BoxFuture<'a, Result<(), FileError>> {
        Box::pin(async move {
            let rows = self.get(view, &keys).await?;
            let mut state = self.state();
            for (key, row) in keys.into_iter().zip(rows) {
                state.cache.fill((view.id, key), row.map(Arc::new));
            }
            Ok(())
        })
    }

    /// The durable rows of `keys`.
    pub(super) async fn get(
        &self,
        view: &View,
        keys: &[Key],
    ) -> Result<Vec<Option<Row>>, FileError> {
        let keys: Vec<Bytes> = keys.iter().map(|key| key.encode()).collect();
        let values = self.reader(view).get_rows(keys.clone()).await?;
        assert_eq!(values.len(), keys.len(), "one value for each key");
        let mut rows = Vec::with_capacity(keys.len());
        for (key, value) in keys.iter().zip(values) {
            let row = value.map(|value| Row::read(key, &value)).transpose()?;
            rows.push(row.map(|(_, row)| row));
        }
        Ok(rows)
    }

    /// Up to `limit` durable rows with `prefix`, from the key `from` on; fewer only at the end.
    pub(super) async fn scan(
        &self,
        view: &View,
        (prefix, from): (Bytes, Bytes),
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, FileError> {
        let (mut rows, mut next) = (Vec::new(), Some(from));
        while let Some(from) = next.filter(|_| rows.len() < limit) {
            let wanted = u32::try_from(limit - rows.len()).unwrap_or(u32::MAX);
            let scan = RowScan {
                prefix: prefix.clone(),
                from,
                delimiter: Bytes::new(),
                limit: wanted.min(hedgerow_protocol::SCAN_ROWS_MAX),
            };
            let page = self.reader(view).scan_rows(scan).await?;
            for (key, value) in &page.rows {
                rows.push(Row::read(key, value)?);
            }
            next = page.next;
        }
        Ok(rows)
    }

    /// As [`Holder::scan`], for the rows of one inode in the table of `from`.
    pub(super) async fn scan_inode(
        &self,
        view: &View,
        from: Key,
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, FileError> {
        let from = from.encode();
        let prefix = from.slice(..Key::INODE_PREFIX_BYTES);
        self.scan(view, (prefix, from), limit).await
    }

    /// Waits until `batch` is durable.
    pub(super) async fn durable(&self, batch: u64) -> Result<(), FileError> {
        loop {
            let committed = self.committed.notified();
            if self.state().durable >= batch {
                return Ok(());
            }
            if self.has_ended() {
                return Err(holder_gone());
            }
            committed.await;
        }
    }

    async fn confirm_lease(&self) -> Result<(), FileError> {
        let mut waited = Duration::ZERO;
        while !self.disk.is_exclusive() {
            if waited >= WAIT_MAX || self.has_ended() {
                return Err(holder_gone());
            }
            self.env.sleep(WAIT_STEP).await;
            waited += WAIT_STEP;
        }
        Ok(())
    }

    /// Commits batch after batch. Returns when one has failed.
    pub(super) async fn keep_committing(&self) {
        let (mut in_flight, mut held_until) = (FuturesUnordered::new(), self.env.now());
        loop {
            let now = self.env.now();
            let is_held = !in_flight.is_empty() && now < held_until;
            if let Some(next) = (!is_held).then(|| self.state().next_batch()).flatten() {
                in_flight.push(self.commit_in_order(next));
                held_until = now + HOLD;
                continue;
            }
            let may_send = pin!(async {
                match is_held {
                    true => self.env.sleep_until(held_until).await,
                    false => self.queued.notified().await,
                }
            });
            if in_flight.is_empty() {
                may_send.await;
            } else if let Either::Left((Some(Err(error)), _)) =
                select(in_flight.next(), may_send).await
            {
                let reason = format!("a transaction of the share failed: {error}");
                return self.disk.lose(&reason);
            }
        }
    }

    async fn commit_in_order(&self, next: Outgoing) -> Result<(), FileError> {
        let changes = changes_of(next.rows);
        let after = next.after.map(|(key, row)| (key.encode(), encode(&*row)));
        let after = after.filter(|_| !active(Mutant::ShareTransactionOvertakes));
        if !self.disk.transact(changes.clone(), after).await? {
            self.state().batch_refused(next.batch);
            self.durable(next.batch - 1).await?;
            self.transact(changes).await?;
        }
        self.state().batch_applied(next.batch);
        self.committed.notify_waiters();
        Ok(())
    }

    /// Commits rows while no batch is in flight.
    pub(super) async fn commit(&self, rows: BTreeMap<Key, Value>) -> Result<(), FileError> {
        self.transact(changes_of(rows)).await
    }

    async fn transact(&self, changes: Vec<(Bytes, RowChange)>) -> Result<(), FileError> {
        match self.disk.transact(changes, None).await? {
            true => Ok(()),
            false => Err(FileError::Unavailable(
                "a transaction was not applied".into(),
            )),
        }
    }
}

fn changes_of(rows: BTreeMap<Key, Value>) -> Vec<(Bytes, RowChange)> {
    let change = |(key, value): (Key, Value)| match value {
        Some(row) => (key.encode(), RowChange::Put(encode(&*row))),
        None => (key.encode(), RowChange::Delete),
    };
    rows.into_iter().map(change).collect()
}
