//! [`Local`]: what the clients of a foreign server arrange among themselves, inside the tester.
//!
//! NFS does not promise that a read is atomic or durable while a write of the same bytes runs, so
//! such a read is discarded. If the server has no locks, they are kept here, as `nolock` does.
//!
//! Invariant: a dropped client leaves neither a lock nor a running write behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use super::record::Record;

#[derive(Clone, Default)]
pub(super) struct Local(Arc<Mutex<BTreeMap<Record, Uses>>>);

#[derive(Default)]
struct Uses {
    writes_begun: u64,
    writes_ended: u64,
    holders: u32,
    is_exclusive: bool,
}

/// A write that runs until this is dropped.
pub(super) struct Writing(Local, Record);

/// A lock that is held until this is dropped.
pub(super) struct LocalLock(Local, Record);

impl Local {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Record, Uses>> {
        self.0.lock().expect("no panic under this lock")
    }

    pub(super) fn begin_write(&self, record: Record) -> Writing {
        self.all().entry(record).or_default().writes_begun += 1;
        Writing(self.clone(), record)
    }

    pub(super) fn writes_ended(&self, record: Record) -> u64 {
        self.all().entry(record).or_default().writes_ended
    }

    /// Whether a write has run at any time since [`Local::writes_ended`] returned `ended`.
    pub(super) fn was_written_since(&self, record: Record, ended: u64) -> bool {
        self.all().entry(record).or_default().writes_begun > ended
    }

    /// `None` if a conflicting lock is held.
    pub(super) fn lock(&self, record: Record, is_exclusive: bool) -> Option<LocalLock> {
        let mut all = self.all();
        let uses = all.entry(record).or_default();
        if uses.holders > 0 && (is_exclusive || uses.is_exclusive) {
            return None;
        }
        uses.holders += 1;
        uses.is_exclusive = is_exclusive;
        Some(LocalLock(self.clone(), record))
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.all().entry(self.1).or_default().writes_ended += 1;
    }
}

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.0.all().entry(self.1).or_default().holders -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: Record = Record { file: 0, offset: 0 };

    #[test]
    fn a_read_overlaps_a_write_that_ran_at_its_start_or_began_later() {
        let local = Local::default();
        let before = local.writes_ended(RECORD);
        assert!(!local.was_written_since(RECORD, before));
        let writing = local.begin_write(RECORD);
        let during = local.writes_ended(RECORD);
        drop(writing);
        assert!(local.was_written_since(RECORD, before) && local.was_written_since(RECORD, during));
        assert!(!local.was_written_since(RECORD, local.writes_ended(RECORD)));
    }

    #[test]
    fn local_locks_conflict_unless_both_are_shared() {
        let local = Local::default();
        let shared = [local.lock(RECORD, false), local.lock(RECORD, false)].map(Option::unwrap);
        assert!(local.lock(RECORD, true).is_none());
        drop(shared);
        let _exclusive = local.lock(RECORD, true).unwrap();
        assert!(local.lock(RECORD, false).is_none());
    }
}
