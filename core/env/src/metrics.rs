//! Counters and histograms of one node, in Prometheus's data model.
//!
//! Looking a series up takes a lock; updating it takes one or two atomic additions. Code on a hot
//! path looks its series up once and keeps the handle.
//!
//! Invariants: recording reads no clock, draws no randomness and emits no event, so it never shows
//! in a simulator trace; a snapshot is ordered by name, then by labels; a metric has at most
//! [`SERIES_MAX`] label sets, plus one that collects the rest.
//! Does not: print. No decision may depend on a metric's value.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Label sets of one metric. Label values can come from users (disk names), so memory needs a
/// bound.
const SERIES_MAX: usize = 4096;
/// The only label of the series that collects everything beyond [`SERIES_MAX`].
const OVERFLOW_LABEL: (&str, &str) = ("overflow", "true");
/// Finite buckets of a histogram. Their bounds double, so they span 1 µs to 134 s or 1 B to 128
/// MiB.
const BUCKETS: usize = 28;
const REGISTRY_LOCK: &str = "nobody panics while holding the registry";

/// Label names with their values, sorted by name.
pub type Labels = Vec<(&'static str, String)>;

/// The registry of one node; see [`crate::Env::metrics`].
///
/// Names follow Prometheus: `hedgerow_*_total` for counters, `*_seconds` or `*_bytes` for
/// histograms.
#[derive(Default)]
pub struct Metrics {
    counters: Registry<Counter>,
    histograms: Registry<Histogram>,
}

impl Metrics {
    /// The counter with this name and these labels, created at zero on first use.
    #[must_use]
    pub fn counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Counter {
        self.counters.series(name, help, labels, Counter::default)
    }

    /// The histogram with this name and these labels, created empty on first use.
    #[must_use]
    pub fn histogram(
        &self,
        name: &'static str,
        help: &'static str,
        unit: Unit,
        labels: &[(&'static str, &str)],
    ) -> Histogram {
        let create = || Histogram::new(unit);
        self.histograms.series(name, help, labels, create)
    }

    /// The current value of every series.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            counters: self.counters.snapshot(Counter::value),
            histograms: self.histograms.snapshot(Histogram::distribution),
        }
    }
}

/// All metrics at one moment, each list ordered by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The counters.
    pub counters: Vec<Family<u64>>,
    /// The histograms.
    pub histograms: Vec<Family<Distribution>>,
}

/// One metric with all its label sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Family<T> {
    /// The metric's name.
    pub name: &'static str,
    /// What it measures, in one line.
    pub help: &'static str,
    /// A value for each label set.
    pub series: BTreeMap<Labels, T>,
}

struct Registry<T>(Mutex<BTreeMap<&'static str, Family<T>>>);

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Registry<T> {
    fn series(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        create: impl FnOnce() -> T,
    ) -> T {
        let owned = |&(label, value): &(&'static str, &str)| (label, value.to_owned());
        let mut labels: Labels = labels.iter().map(owned).collect();
        labels.sort();
        let mut families = self.0.lock().expect(REGISTRY_LOCK);
        let family = families.entry(name).or_insert_with(|| Family {
            name,
            help,
            series: BTreeMap::new(),
        });
        if family.series.len() >= SERIES_MAX && !family.series.contains_key(&labels) {
            labels = vec![owned(&OVERFLOW_LABEL)];
        }
        family.series.entry(labels).or_insert_with(create).clone()
    }

    fn snapshot<V>(&self, read: impl Fn(&T) -> V) -> Vec<Family<V>> {
        let families = self.0.lock().expect(REGISTRY_LOCK);
        let read = |(labels, series): (&Labels, &T)| (labels.clone(), read(series));
        let copy = |family: &Family<T>| Family {
            name: family.name,
            help: family.help,
            series: family.series.iter().map(read).collect(),
        };
        families.values().map(copy).collect()
    }
}

/// A count that only grows. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Adds one.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `amount`.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// What the integers of a histogram count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Durations. An exporter converts them to seconds.
    Microseconds,
    /// Sizes.
    Bytes,
}

/// Observations in buckets whose upper bounds are the powers of two. Clones share them.
#[derive(Debug, Clone)]
pub struct Histogram(Arc<Buckets>);

#[derive(Debug)]
struct Buckets {
    unit: Unit,
    /// Not cumulative; the last one has no upper bound.
    counts: [AtomicU64; BUCKETS + 1],
    sum: AtomicU64,
}

/// A histogram at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distribution {
    /// The unit of the bounds and of `sum`.
    pub unit: Unit,
    /// Each upper bound with the number of observations at or below it (Prometheus's `le`).
    pub buckets: Vec<(u64, u64)>,
    /// All observations, those above the last bound included.
    pub count: u64,
    /// Their sum.
    pub sum: u64,
}

impl Histogram {
    fn new(unit: Unit) -> Self {
        Self(Arc::new(Buckets {
            unit,
            counts: Default::default(),
            sum: AtomicU64::new(0),
        }))
    }

    /// Records a value in the histogram's unit.
    pub fn observe(&self, value: u64) {
        let bucket = (u64::BITS - value.saturating_sub(1).leading_zeros()) as usize;
        self.0.counts[bucket.min(BUCKETS)].fetch_add(1, Relaxed);
        self.0.sum.fetch_add(value, Relaxed);
    }

    /// Records a duration.
    ///
    /// # Panics
    /// When the unit is not [`Unit::Microseconds`].
    pub fn observe_duration(&self, duration: Duration) {
        assert_eq!(self.0.unit, Unit::Microseconds);
        self.observe(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX));
    }

    fn distribution(&self) -> Distribution {
        let mut count = 0;
        let mut buckets = Vec::with_capacity(BUCKETS);
        for (exponent, bucket) in self.0.counts.iter().enumerate() {
            count += bucket.load(Relaxed);
            if exponent < BUCKETS {
                buckets.push((1 << exponent, count));
            }
        }
        Distribution {
            unit: self.0.unit,
            buckets,
            count,
            sum: self.0.sum.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_ordered_whatever_the_order_of_registration() {
        let metrics = Metrics::default();
        let add = |name, labels: &[_], amount| metrics.counter(name, "", labels).add(amount);
        add("b_total", &[("op", "write"), ("disk", "x")], 1);
        add("b_total", &[("disk", "x"), ("op", "read")], 2);
        add("b_total", &[("disk", "x"), ("op", "write")], 4);
        add("a_total", &[], 8);
        let counters = metrics.snapshot().counters;
        let values =
            |family: &Family<u64>| (family.name, family.series.values().copied().collect());
        let found: Vec<(&str, Vec<u64>)> = counters.iter().map(values).collect();
        assert_eq!(found, [("a_total", vec![8]), ("b_total", vec![2, 5])]);
    }

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let metrics = Metrics::default();
        let sizes = metrics.histogram("size_bytes", "", Unit::Bytes, &[]);
        for value in [0, 1, 2, 3, 4, 5, 1 << 27, (1 << 27) + 1] {
            sizes.observe(value);
        }
        let snapshot = metrics.snapshot();
        let found = &snapshot.histograms[0].series[&Labels::new()];
        assert_eq!(found.buckets[..4], [(1, 2), (2, 3), (4, 5), (8, 6)]);
        assert_eq!(found.buckets.last(), Some(&(1 << 27, 7)));
        assert_eq!((found.count, found.sum), (8, (1 << 28) + 16));
    }

    #[test]
    fn label_sets_beyond_the_limit_share_one_series() {
        let metrics = Metrics::default();
        for disk in (0..SERIES_MAX + 3).chain([0]) {
            let labels = [("disk", &*disk.to_string())];
            metrics.counter("reads_total", "", &labels).increment();
        }
        let series = metrics.snapshot().counters.remove(0).series;
        assert_eq!(series.len(), SERIES_MAX + 1);
        assert_eq!(series[&vec![("overflow", "true".to_owned())]], 3);
        assert_eq!(series[&vec![("disk", "0".to_owned())]], 2);
    }
}
