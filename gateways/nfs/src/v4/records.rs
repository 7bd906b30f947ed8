//! [`Records`]: the records of a share as they are stored, and the changes that are not stored yet.
//!
//! Invariant: nothing is granted while a change is *urgent*: a later holder that found the old record
//! would give somebody else a conflicting lock.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hedgerow_namespace::files::RECORDS_MAX;

#[derive(Debug)]
pub(super) struct Records {
    stored: BTreeMap<Bytes, Bytes>,
    /// `None` removes.
    unsaved: BTreeMap<Bytes, Option<Bytes>>,
    urgent: BTreeSet<Bytes>,
}

impl Records {
    pub(super) fn new(stored: Vec<(Bytes, Bytes)>) -> Self {
        Self {
            stored: stored.into_iter().collect(),
            unsaved: BTreeMap::new(),
            urgent: BTreeSet::new(),
        }
    }

    /// The stored records whose keys begin with `prefix`, without it.
    pub(super) fn stored<'a>(&'a self, prefix: &[u8]) -> Vec<(&'a [u8], &'a Bytes)> {
        let strip = |(key, value): (&'a Bytes, _)| Some((key.strip_prefix(prefix)?, value));
        self.stored.iter().filter_map(strip).collect()
    }

    pub(super) fn has_room_for(&self, key: &[u8]) -> bool {
        self.stored.contains_key(key)
            || self.unsaved.contains_key(key)
            || self.stored.len() + self.unsaved.len() < RECORDS_MAX
    }

    pub(super) fn set(&mut self, key: Bytes, value: Option<Bytes>, is_urgent: bool) {
        if self.unsaved.contains_key(&key) || self.stored.get(&key) != value.as_ref() {
            self.urgent.extend(is_urgent.then(|| key.clone()));
            self.unsaved.insert(key, value);
        }
    }

    pub(super) fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
    }

    /// Whether no change is urgent, and the record `own` is stored as it should be.
    pub(super) fn allow_grant(&self, own: impl FnOnce() -> Option<Bytes>) -> bool {
        let is_unsaved = |key: Bytes| self.unsaved.contains_key(&key);
        self.is_saved() || (self.urgent.is_empty() && !own().is_some_and(is_unsaved))
    }

    /// Removals come first, to make room.
    pub(super) fn unsaved(&self) -> Vec<(Bytes, Option<Bytes>)> {
        let mut changes: Vec<_> = self.unsaved.clone().into_iter().collect();
        changes.sort_by_key(|(_, value)| value.is_some());
        changes
    }

    /// A change is durable. The caller never has two changes of one record in flight.
    pub(super) fn saved(&mut self, key: Bytes, value: Option<Bytes>) {
        if self.unsaved.get(&key) == Some(&value) {
            self.unsaved.remove(&key);
            self.urgent.remove(&key);
        }
        match value {
            Some(value) => self.stored.insert(key, value),
            None => self.stored.remove(&key),
        };
    }
}
