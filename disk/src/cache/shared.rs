//! [`Shared`]: what a cache's callers and its writer have in common, and the read path.
//!
//! Invariants: a queued value stays readable until its record is in the index; queued values never
//! take more than the queue's bytes; look-ups and inserts lock one stripe only.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::metrics::Counter;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, DiskError, Env, File, Instant, event};
use tokio::sync::{Notify, oneshot};

use super::format::{Location, split_record};
use super::geometry::{Geometry, STRIPES};
use super::index::{Index, word};
use super::{CacheConfig, CacheKey, CacheStatus};

/// A call that takes this long is given up.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a problem stays in the status after it last occurred.
pub(super) const PROBLEM_LIFETIME: Duration = Duration::from_secs(600);
/// A read that is late by this much is a problem of the device, and not of a busy machine.
const HUNG_READ: Duration = Duration::from_secs(2);
/// Damage comes in thousands of records.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// What a queued value takes in a half-full B-tree node and in the writer's list.
const QUEUED_OVERHEAD_BYTES: u64 = 256;

/// Who reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Client,
    Background,
}

/// A value that waits to be written.
#[derive(Clone)]
pub(super) struct Queued {
    /// Rises with each insert.
    pub(super) number: u64,
    pub(super) value: Bytes,
}

pub(super) struct Stripe {
    pub(super) index: Index<Arc<dyn File>>,
    pub(super) queued: BTreeMap<CacheKey, Queued>,
}

#[derive(Default)]
struct Health {
    /// Why the device is not in use.
    outage: Option<String>,
    /// The last problem that it went on after.
    problem: Option<(Instant, String)>,
    logged: Option<Instant>,
    /// Each is answered by being dropped.
    flushes: Vec<oneshot::Sender<()>>,
}

pub(super) struct Counters {
    hits: Counter,
    misses: Counter,
    errors: Counter,
    pub(super) dropped: Counter,
    pub(super) written_bytes: Counter,
    pub(super) evicted_bytes: Counter,
}

impl Counters {
    fn new(env: &Env, cache: &str) -> Self {
        let counter = |name, help| env.metrics().counter(name, help, &[("cache", cache)]);
        Self {
            hits: counter("hedgerow_cache_hits_total", "Values found in a cache."),
            misses: counter("hedgerow_cache_misses_total", "Values that a cache lacked."),
            errors: counter(
                "hedgerow_cache_errors_total",
                "Damaged records, failed or hung calls, and lack of space on a cache's device.",
            ),
            dropped: counter(
                "hedgerow_cache_dropped_total",
                "Values that a cache did not store because its device was busy, full or down.",
            ),
            written_bytes: counter(
                "hedgerow_cache_written_bytes_total",
                "Bytes written to a cache's device.",
            ),
            evicted_bytes: counter(
                "hedgerow_cache_evicted_bytes_total",
                "Bytes of the files that a cache has evicted.",
            ),
        }
    }
}

pub(super) struct Shared {
    pub(super) env: Env,
    pub(super) config: CacheConfig,
    pub(super) geometry: Geometry,
    pub(super) counters: Counters,
    /// Wakes the writer.
    pub(super) work: Notify,
    pub(super) used_bytes: AtomicU64,
    stripes: [Mutex<Stripe>; STRIPES],
    queued_bytes: AtomicU64,
    inserts: AtomicU64,
    /// Reads that have timed out and not ended.
    late_reads: AtomicU64,
    is_up: AtomicBool,
    /// Neither is set while the files are loaded for the first time.
    is_down: AtomicBool,
    health: Mutex<Health>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

fn charge(value_bytes: usize) -> u64 {
    value_bytes as u64 + QUEUED_OVERHEAD_BYTES
}

impl Shared {
    pub(super) fn new(env: Env, config: CacheConfig) -> Self {
        let geometry = Geometry::new(config.size_bytes, config.memory_bytes);
        let stripe = |_| {
            Mutex::new(Stripe {
                index: Index::new(geometry.buckets_per_stripe),
                queued: BTreeMap::new(),
            })
        };
        Self {
            counters: Counters::new(&env, &config.name),
            env,
            config,
            geometry,
            work: Notify::new(),
            used_bytes: AtomicU64::new(0),
            stripes: std::array::from_fn(stripe),
            queued_bytes: AtomicU64::new(0),
            inserts: AtomicU64::new(0),
            late_reads: AtomicU64::new(0),
            is_up: AtomicBool::new(false),
            is_down: AtomicBool::new(false),
            health: Mutex::default(),
        }
    }

    pub(super) fn stripe(&self, key: CacheKey) -> MutexGuard<'_, Stripe> {
        lock(&self.stripes[word(key, 0) as usize % STRIPES])
    }

    /// Visits the stripes, one lock at a time.
    pub(super) fn each_stripe(&self, mut visit: impl FnMut(&mut Stripe)) {
        for stripe in &self.stripes {
            visit(&mut lock(stripe));
        }
    }

    #[inline(never)]
    pub(super) fn get(
        self: &Arc<Self>,
        key: CacheKey,
        access: Access,
    ) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let (queued, stored) = {
                let mut stripe = self.stripe(key);
                let queued = stripe.queued.get(&key).map(|queued| queued.value.clone());
                let stored = stripe.index.find(key);
                let stored = stored.map(|(file, location)| (Arc::clone(file), location));
                if access == Access::Client {
                    stripe.index.touch(key, self.env.now());
                }
                (queued, stored)
            };
            let value = match (queued, stored) {
                (None, Some((file, location))) => match self.read(&*file, location).await {
                    Ok(record) => record.filter(|(found, _)| *found == key).map(|one| one.1),
                    Err(problem) => {
                        self.stripe(key).index.remove(key, Some(location));
                        self.note_problem(problem);
                        None
                    }
                },
                (queued, _) => queued,
            };
            match (access, &value) {
                (Access::Client, Some(_)) => self.counters.hits.increment(),
                (Access::Client, None) => self.counters.misses.increment(),
                (Access::Background, _) => {}
            }
            value
        })
    }

    /// The key and value at `location`; `None` if the device is too slow. The error says what is
    /// wrong.
    pub(super) async fn read(
        self: &Arc<Self>,
        file: &dyn File,
        location: Location,
    ) -> Result<Option<(CacheKey, Bytes)>, String> {
        if self.late_reads.load(SeqCst) > 0 {
            return Ok(None);
        }
        let mut read = file.read_at(location.offset, location.bytes as usize);
        let Ok(record) = self.env.timeout(self.config.read_timeout, &mut read).await else {
            self.watch_late(read);
            return Ok(None);
        };
        match split_record(record.map_err(|error| error.to_string())?) {
            Some((key, value, is_intact)) if is_intact || active(Mutant::CacheHitUnchecked) => {
                Ok(Some((key, value)))
            }
            _ => Err("it had damaged records, which were dropped".to_owned()),
        }
    }

    /// Keeps reads away from the device until `read` ends.
    fn watch_late(self: &Arc<Self>, mut read: BoxFuture<'static, Result<Bytes, DiskError>>) {
        self.late_reads.fetch_add(1, SeqCst);
        let shared = Arc::clone(self);
        self.env.spawn("cache-late-read", async move {
            if shared.env.timeout(HUNG_READ, &mut read).await.is_err() {
                shared.note_problem("reads hung, and bypassed it meanwhile".to_owned());
                drop(shared.env.timeout(CALL_TIMEOUT, read).await);
            }
            shared.late_reads.fetch_sub(1, SeqCst);
        });
    }

    pub(super) fn contains(&self, key: CacheKey) -> bool {
        let stripe = self.stripe(key);
        stripe.queued.contains_key(&key) || stripe.index.find(key).is_some()
    }

    pub(super) fn put(&self, key: CacheKey, parts: &[&[u8]]) -> bool {
        let value_bytes = parts.iter().map(|part| part.len()).sum();
        let (bytes, geometry) = (charge(value_bytes), &self.geometry);
        let add = |queued: u64| Some(queued + bytes).filter(|sum| *sum <= geometry.queue_bytes);
        let is_wanted = !self.is_down.load(SeqCst) && geometry.takes(value_bytes);
        let reserved = is_wanted.then(|| self.queued_bytes.try_update(SeqCst, SeqCst, add));
        let Some(Ok(before)) = reserved else {
            self.counters.dropped.increment();
            return false;
        };
        // A copy, because a slice would keep the caller's whole buffer alive.
        let value = Bytes::from(parts.concat());
        let number = self.inserts.fetch_add(1, SeqCst);
        let replaced = self
            .stripe(key)
            .queued
            .insert(key, Queued { number, value });
        self.release(replaced);
        if before == 0 || (before..before + bytes).contains(&geometry.write_bytes) {
            self.work.notify_one();
        }
        true
    }

    pub(super) fn remove(&self, key: CacheKey) {
        let mut stripe = self.stripe(key);
        stripe.index.remove(key, None);
        self.release(stripe.queued.remove(&key));
    }

    fn release(&self, queued: Option<Queued>) {
        if let Some(queued) = queued {
            let bytes = charge(queued.value.len());
            self.queued_bytes.fetch_sub(bytes, SeqCst);
        }
    }

    /// Moves a value from the queue to the index, unless it was replaced or removed meanwhile.
    pub(super) fn written(&self, key: CacheKey, number: u64, location: Location) {
        let mut stripe = self.stripe(key);
        let queued = stripe.queued.get(&key);
        if queued.is_some_and(|queued| queued.number == number) {
            stripe.index.insert(key, location);
            self.release(stripe.queued.remove(&key));
        }
    }

    pub(super) fn drop_queued(&self) {
        self.each_stripe(|stripe| {
            for queued in std::mem::take(&mut stripe.queued).into_values() {
                self.counters.dropped.increment();
                self.release(Some(queued));
            }
        });
    }

    pub(super) fn has_queued(&self) -> bool {
        self.queued_bytes.load(SeqCst) > 0
    }

    /// Whether the writer should not wait for more values.
    pub(super) fn is_urgent(&self) -> bool {
        self.queued_bytes.load(SeqCst) > self.geometry.write_bytes
            || !lock(&self.health).flushes.is_empty()
    }

    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        {
            let mut health = lock(&self.health);
            if health.outage.is_some() {
                return;
            }
            health.flushes.push(done);
        }
        self.work.notify_one();
        let _dropped = flushed.await;
    }

    pub(super) fn take_flushes(&self) -> Vec<oneshot::Sender<()>> {
        std::mem::take(&mut lock(&self.health).flushes)
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(SeqCst)
    }

    pub(super) fn come_up(&self) {
        let mut health = lock(&self.health);
        if let Some(outage) = health.outage.take() {
            health.problem = Some((self.env.now(), format!("it was not in use: {outage}")));
        }
        self.is_down.store(false, SeqCst);
        self.is_up.store(true, SeqCst);
    }

    /// Stops using the device and closes its files. True if `reason` is news.
    pub(super) fn go_down(&self, reason: String) -> bool {
        self.is_up.store(false, SeqCst);
        self.is_down.store(true, SeqCst);
        self.drop_queued();
        self.each_stripe(|stripe| stripe.index.clear());
        let mut health = lock(&self.health);
        health.flushes.clear();
        let is_news = health.outage.as_ref() != Some(&reason);
        health.outage = Some(reason);
        is_news
    }

    /// As [`Shared::go_down`], over a failure.
    pub(super) fn fail(&self, reason: &str) {
        self.counters.errors.increment();
        if self.go_down(reason.to_owned()) {
            let cache = &self.config.name;
            event!(
                self.env,
                Warn,
                "cache",
                { cache = cache },
                "the cache is not in use: {reason}"
            );
        }
    }

    /// Notes something that went wrong while the cache goes on.
    pub(super) fn note_problem(&self, problem: String) {
        self.counters.errors.increment();
        let (now, cache) = (self.env.now(), &self.config.name);
        let mut health = lock(&self.health);
        if health.logged.is_none_or(|at| now.since(at) >= LOG_PAUSE) {
            health.logged = Some(now);
            event!(
                self.env,
                Warn,
                "cache",
                { cache = cache },
                "the cache is degraded: {problem}"
            );
        }
        health.problem = Some((now, problem));
    }

    pub(super) fn status(&self) -> CacheStatus {
        let (health, now) = (lock(&self.health), self.env.now());
        let recent = health.problem.as_ref();
        let recent = recent.filter(|(at, _)| now.since(*at) < PROBLEM_LIFETIME);
        let recent = recent.map(|(_, problem)| problem.clone());
        CacheStatus {
            is_up: self.is_up(),
            size_bytes: self.config.size_bytes,
            used_bytes: self.used_bytes.load(SeqCst),
            memory_bytes: self.geometry.memory_bytes(),
            problem: health.outage.clone().or(recent),
        }
    }
}
