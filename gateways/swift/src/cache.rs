//! [`Cache`]: a bounded map whose entries expire.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::Instant;

/// Entries of one cache: more than the tokens or containers that one node sees in a minute.
const ENTRIES_MAX: usize = 4096;

pub(crate) struct Cache<K, V>(Mutex<BTreeMap<K, (V, Instant)>>);

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Clone> Cache<K, V> {
    pub(crate) fn get(&self, key: &K, now: Instant) -> Option<V> {
        let entries = self.entries();
        let (value, until) = entries.get(key)?;
        (now < *until).then(|| value.clone())
    }

    /// When the cache is full, the entries that would expire first make room.
    pub(crate) fn insert(&self, key: K, value: V, until: Instant) {
        let mut entries = self.entries();
        if entries.len() >= ENTRIES_MAX {
            let mut ends: Vec<Instant> = entries.values().map(|(_, until)| *until).collect();
            let median = *ends.select_nth_unstable(ENTRIES_MAX / 2).1;
            entries.retain(|_, (_, until)| *until > median);
        }
        entries.insert(key, (value, until));
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<K, (V, Instant)>> {
        self.0.lock().expect("no panic under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_expire_and_the_oldest_make_room() {
        let (cache, at) = (Cache::default(), Instant::from_nanoseconds);
        for key in 1..=10_000 {
            cache.insert(key, (), at(key));
            assert!(cache.entries().len() <= ENTRIES_MAX);
        }
        assert_eq!(cache.get(&1, at(0)), None);
        assert_eq!(cache.get(&9000, at(8999)), Some(()));
        assert_eq!(cache.get(&9000, at(9000)), None);
    }
}
