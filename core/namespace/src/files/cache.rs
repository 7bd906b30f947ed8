//! [`RowCache`]: the decoded rows of one share and of its snapshots, with the changes that are not
//! durable yet.
//!
//! Invariants: a row that is not durable, or that a request waits for, is never evicted. What a
//! look-up returns is kept only if the row has not become known meanwhile, so it is never stale.
//! Does not: know whether the lease holds, which a user of a row must check afterwards.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Knob, MemoryShare};

use super::format::keys::Key;
use super::format::rows::Row;

/// What an entry costs beside its row.
const ENTRY_BYTES: usize = 128;
/// About what a stored reply costs.
const REPLY_BYTES: usize = 384;
/// A node affords so many whatever its memory: the own and the inherited ones of one share.
const REPLIES_MIN: usize = 8192;
/// Entries that one call of [`RowCache::evict`] looks at, so that no request waits for long.
const EVICTION_STEPS_MAX: usize = 4096;

/// The memory that the row caches of a node's shares have together. Clones share it.
#[derive(Clone)]
pub struct FileCaches(Arc<Totals>);

struct Totals {
    bytes_max: usize,
    bytes: AtomicUsize,
    caches: AtomicUsize,
    /// The stored replies of all shares.
    replies: AtomicUsize,
}

impl FileCaches {
    /// A third as much as the node's metacaches have.
    #[must_use]
    pub fn new(env: &Env) -> Self {
        let bytes = env.tuning().share(MemoryShare::Metacache) / 3;
        Self::within(usize::try_from(Knob::FileCacheBytes.of(bytes)).unwrap_or(usize::MAX))
    }

    pub(super) fn within(bytes_max: usize) -> Self {
        Self(Arc::new(Totals {
            bytes_max,
            bytes: AtomicUsize::new(0),
            caches: AtomicUsize::new(0),
            replies: AtomicUsize::new(0),
        }))
    }

    /// Notes that a share had `before` replies and has `after` now. Returns how many it may keep if
    /// the shares' replies take more than half as much as their rows may.
    pub(super) fn count_replies(&self, before: usize, after: usize) -> Option<usize> {
        let totals = &self.0;
        totals.replies.fetch_add(after, Relaxed);
        let all = totals.replies.fetch_sub(before, Relaxed) - before;
        let affordable = (totals.bytes_max / 2 / REPLY_BYTES).max(REPLIES_MIN);
        (all > affordable).then(|| affordable / totals.caches.load(Relaxed).max(1))
    }
}

/// A row, or that there is none.
pub(super) type Value = Option<Arc<Row>>;

/// A view, which is 0 or a snapshot's id, and a key.
type Place = (u64, Key);

#[derive(Default)]
struct Entry {
    /// `None` while it is being looked up.
    value: Option<Value>,
    /// The batch that makes it durable.
    batch: u64,
    pins: usize,
    /// Since the hand last passed.
    was_used: Cell<bool>,
}

impl Entry {
    /// How many names of a directory it holds.
    fn names(&self) -> u64 {
        match self.value.as_ref().and_then(Option::as_deref) {
            Some(Row::Names(names)) => names.len() as u64,
            _ => 0,
        }
    }

    fn bytes(&self) -> usize {
        let row = self.value.as_ref().and_then(Option::as_ref);
        ENTRY_BYTES + row.map_or(0, |row| row.bytes())
    }
}

pub(super) struct RowCache {
    totals: Arc<Totals>,
    entries: BTreeMap<Place, Entry>,
    /// How many names of each directory of the live share are among them, unless none is.
    names: BTreeMap<u64, u64>,
    bytes: usize,
    /// Of the CLOCK.
    hand: Place,
}

impl Drop for RowCache {
    fn drop(&mut self) {
        self.totals.bytes.fetch_sub(self.bytes, Relaxed);
        self.totals.caches.fetch_sub(1, Relaxed);
    }
}

impl RowCache {
    pub(super) fn new(caches: &FileCaches) -> Self {
        caches.0.caches.fetch_add(1, Relaxed);
        Self {
            totals: Arc::clone(&caches.0),
            entries: BTreeMap::new(),
            names: BTreeMap::new(),
            bytes: 0,
            hand: (0, Key::Format),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A known row, and the batch that makes it durable.
    pub(super) fn get(&self, place: Place) -> Option<(&Value, u64)> {
        self.cached(place).or_else(|| match place {
            // A change keeps its row here until it is durable, so this one is durably absent.
            (0, Key::Names(directory, _)) if self.has_all_names(directory) => Some((&None, 0)),
            _ => None,
        })
    }

    fn cached(&self, place: Place) -> Option<(&Value, u64)> {
        let entry = self.entries.get(&place)?;
        entry.was_used.set(true);
        Some((entry.value.as_ref()?, entry.batch))
    }

    /// A directory's size is the number of its names.
    fn has_all_names(&self, directory: u64) -> bool {
        let row = self.cached((0, Key::Inode(directory)));
        let Some(Row::Inode(inode)) = row.and_then(|(value, _)| value.as_deref()) else {
            return false;
        };
        let names = self.names.get(&directory).copied().unwrap_or(0);
        inode.is_directory() && (inode.size == names || active(Mutant::UncachedNameIsAbsent))
    }

    /// Records a change.
    pub(super) fn put(&mut self, key: Key, value: Value, batch: u64) {
        self.change((0, key), |entry| {
            (entry.value, entry.batch) = (Some(value), batch);
            entry.was_used.set(true);
        });
    }

    /// Announces a look-up, and keeps the entry until [`RowCache::unpin`].
    pub(super) fn pin(&mut self, place: Place) {
        self.change(place, |entry| entry.pins += 1);
    }

    /// Records what the look-up of a pinned row has returned.
    pub(super) fn fill(&mut self, place: Place, value: Value) {
        self.change(place, |entry| {
            entry.value.get_or_insert(value);
        });
    }

    pub(super) fn unpin(&mut self, place: Place) {
        self.change(place, |entry| entry.pins -= 1);
    }

    /// Evicts while the node's caches are too large and this one has more than an equal part.
    pub(super) fn evict(&mut self, durable: u64) {
        for _ in 0..EVICTION_STEPS_MAX.min(2 * self.entries.len()) {
            let totals = &*self.totals;
            if totals.bytes.load(Relaxed) <= totals.bytes_max
                || self.bytes <= totals.bytes_max / totals.caches.load(Relaxed)
            {
                return;
            }
            let mut later = (self.entries).range((Bound::Excluded(self.hand), Bound::Unbounded));
            let Some((&place, entry)) = later.next().or_else(|| self.entries.first_key_value())
            else {
                return;
            };
            self.hand = place;
            if !entry.was_used.replace(false) && entry.pins == 0 && entry.batch <= durable {
                let (bytes, names) = (entry.bytes(), entry.names());
                self.entries.remove(&place);
                self.count_names(place, names, 0);
                self.account(bytes, 0);
            }
        }
    }

    fn change(&mut self, place: Place, change: impl FnOnce(&mut Entry)) {
        let mut is_new = false;
        let entry = self.entries.entry(place).or_insert_with(|| {
            is_new = true;
            Entry::default()
        });
        let before = if is_new { 0 } else { entry.bytes() };
        let names_before = entry.names();
        change(entry);
        let (after, names) = (entry.bytes(), entry.names());
        self.count_names(place, names_before, names);
        self.account(before, after);
    }

    fn count_names(&mut self, place: Place, before: u64, after: u64) {
        if let (0, Key::Names(directory, _)) = place
            && before != after
        {
            let count = self.names.entry(directory).or_default();
            *count = *count + after - before;
            if *count == 0 {
                self.names.remove(&directory);
            }
        }
    }

    fn account(&mut self, before: usize, after: usize) {
        if before != after {
            self.bytes = self.bytes + after - before;
            // The sum wraps to the difference.
            (self.totals.bytes).fetch_add(after.wrapping_sub(before), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_look_up_loses_and_only_durable_unpinned_rows_are_evicted() {
        let mut cache = RowCache::new(&FileCaches::within(0));
        let (key, stale) = (Key::Target(20), Some(Arc::new(Row::Target("old".into()))));
        cache.pin((0, key));
        cache.put(key, None, 1);
        cache.evict(1);
        cache.fill((0, key), stale);
        assert_eq!(cache.get((0, key)), Some((&None, 1)));
        cache.unpin((0, key));
        cache.evict(0);
        assert!(cache.get((0, key)).is_some());
        cache.evict(1);
        assert_eq!((cache.get((0, key)), cache.bytes()), (None, 0));
    }
}
