//! [`Cache`]: a map with a limit in bytes that drops what was not used lately.
//!
//! It has two generations. A hit moves to the young one, and when that has half of the limit the old
//! one is dropped, which approximates LRU without bookkeeping for each hit.
//!
//! Invariant: it holds no more than its limit, or than two values if those are larger.

use std::collections::BTreeMap;

/// Heap bytes of a slot and of its value's allocation.
const SLOT_BYTES: u64 = 192;

/// A map with a limit in bytes, which drops what was not used lately.
pub struct Cache<K, V> {
    limit_bytes: u64,
    young: BTreeMap<K, (V, u64)>,
    young_bytes: u64,
    old: BTreeMap<K, (V, u64)>,
    old_bytes: u64,
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    /// An empty one.
    #[must_use]
    pub fn new(limit_bytes: u64) -> Self {
        Self {
            limit_bytes,
            young: BTreeMap::new(),
            young_bytes: 0,
            old: BTreeMap::new(),
            old_bytes: 0,
        }
    }

    /// The value of `key`, which counts as a use.
    pub fn get(&mut self, key: K) -> Option<V> {
        if let Some((value, _)) = self.young.get(&key) {
            return Some(value.clone());
        }
        let (value, bytes) = self.old.remove(&key)?;
        self.old_bytes -= bytes;
        self.insert(key, value.clone(), bytes - SLOT_BYTES);
        Some(value)
    }

    /// Keeps `value`, which has `bytes` on the heap.
    pub fn insert(&mut self, key: K, value: V, bytes: u64) {
        let bytes = bytes + SLOT_BYTES;
        if self.young_bytes + bytes > self.limit_bytes / 2 {
            self.old = std::mem::take(&mut self.young);
            self.old_bytes = std::mem::take(&mut self.young_bytes);
        }
        let replaced = self.young.insert(key, (value, bytes));
        self.young_bytes += bytes;
        self.young_bytes -= replaced.map_or(0, |(_, bytes)| bytes);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.limit_bytes);
    }

    /// Takes effect within two generations.
    pub(super) fn set_limit(&mut self, limit_bytes: u64) {
        self.limit_bytes = limit_bytes;
    }

    pub(super) fn bytes(&self) -> u64 {
        self.young_bytes + self.old_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_to_its_limit_and_keeps_what_is_used() {
        let mut cache = Cache::new(10_000);
        cache.insert(0, 0, 808);
        for key in 1..100 {
            cache.insert(key, key, 808);
            assert_eq!(cache.get(0), Some(0));
            assert!(cache.bytes() <= 10_000);
        }
        assert_eq!((cache.get(1), cache.get(99)), (None, Some(99)));
    }
}
