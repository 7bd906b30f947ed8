//! The damaged copies of one store: which are known, which is to be repaired next.
//!
//! Invariants: a copy that is listed here is not acknowledged or confirmed; it leaves the list only
//! when it was found sound, written anew, or deleted. The list is bounded: what finds no room is
//! found again by a reader or by the scrub.
//! Does not: read, fetch or write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{BlobName, Instant};
use hedgerow_protocol::CorruptBlob;

/// Most damaged copies known at a time. A store with more has lost a disk's worth, which is a
/// matter of replacing it.
pub const QUEUED_REPAIRS_MAX: usize = 16 << 10;

/// First pause after a repair that found no sound copy; doubles with each further one.
const RETRY_FIRST: Duration = Duration::from_millis(500);
/// Longest such pause.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Counters of damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RepairCounters {
    /// Copies known to be damaged now.
    pub damaged: u64,
    /// Copies found damaged since the start.
    pub found: u64,
    /// Copies written anew since the start.
    pub repaired: u64,
}

/// The damaged copies of one store.
#[derive(Debug, Default)]
pub struct RepairQueue {
    listed: BTreeMap<BlobName, (Instant, u32)>,
    due: BTreeSet<(Instant, BlobName)>,
    /// Those of `listed` whose repair finds no intact source, with the bytes of their corrupt units.
    unrepairable: BTreeMap<BlobName, (CorruptBlob, u64)>,
    found: u64,
    repaired: u64,
    revision: u64,
}

impl RepairQueue {
    /// The copy of `name` was found damaged. True when it is news and a repair is wanted.
    pub fn found(&mut self, now: Instant, name: BlobName) -> bool {
        if self.listed.contains_key(&name) || self.listed.len() >= QUEUED_REPAIRS_MAX {
            return false;
        }
        self.found += 1;
        self.revision += 1;
        self.listed.insert(name, (now, 0));
        self.due.insert((now, name));
        true
    }

    /// Whether the copy of `name` is known to be damaged.
    #[must_use]
    pub fn contains(&self, name: BlobName) -> bool {
        self.listed.contains_key(&name)
    }

    /// The copy to repair now; it stays listed, and comes up again later unless settled.
    pub fn next(&mut self, now: Instant) -> Option<BlobName> {
        let (due, name) = *self.due.first()?;
        if due > now {
            return None;
        }
        self.due.pop_first();
        let (at, failures) = self.listed.get_mut(&name).expect("what is due is listed");
        let pause = RETRY_FIRST * 2_u32.pow((*failures).min(16));
        *failures = failures.saturating_add(1);
        *at = now + pause.min(BACKOFF_MAX);
        self.due.insert((*at, name));
        Some(name)
    }

    /// The copies that are known to be damaged.
    pub(crate) fn names(&self) -> Vec<BlobName> {
        self.listed.keys().copied().collect()
    }

    /// How many repairs of `name` have begun; `None` if it is not listed.
    pub(crate) fn attempts(&self, name: BlobName) -> Option<u32> {
        self.listed.get(&name).map(|(_, attempts)| *attempts)
    }

    /// The last repair of `name` did not get an answer from every source, and is not a failure.
    pub(crate) fn discount_attempt(&mut self, name: BlobName) {
        if let Some((_, attempts)) = self.listed.get_mut(&name) {
            *attempts = attempts.saturating_sub(1);
        }
    }

    /// A repair of a live blob found no intact source for `bytes` of it. One such failure may be a lost message.
    pub(crate) fn found_no_source(&mut self, blob: CorruptBlob, bytes: u64) {
        if self.attempts(blob.name) > Some(1) {
            self.set_unrepairable(blob, bytes);
        }
    }

    /// `bytes` of `blob` have no intact source. Ignored unless its copy is listed.
    pub(crate) fn set_unrepairable(&mut self, blob: CorruptBlob, bytes: u64) {
        let (name, verdict) = (blob.name, (blob, bytes));
        if self.contains(name) && self.unrepairable.get(&name) != Some(&verdict) {
            self.unrepairable.insert(name, verdict);
            self.revision += 1;
        }
    }

    /// The units of `name` that have no intact source, and their bytes, if it is beyond repair.
    pub(crate) fn corrupt_units(&self, name: BlobName) -> Option<(&[u16], u64)> {
        let (blob, bytes) = self.unrepairable.get(&name)?;
        Some((blob.units.as_slice(), *bytes))
    }

    /// Rises whenever the listed copies, or those beyond repair, change.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// A repair of `name` found an intact source, though it may yet fail to write, or needs none.
    pub(crate) fn found_source(&mut self, name: BlobName) {
        self.revision += u64::from(self.unrepairable.remove(&name).is_some());
    }

    /// The blobs whose repair finds no intact source, with the bytes of their corrupt units.
    pub(crate) fn unrepairable(&self) -> Vec<(CorruptBlob, u64)> {
        self.unrepairable.values().cloned().collect()
    }

    /// Resets the backoff of `name`, if it is listed.
    pub(crate) fn retry_now(&mut self, now: Instant, name: BlobName) {
        if let Some((at, attempts)) = self.listed.get_mut(&name) {
            self.due.remove(&(*at, name));
            (*at, *attempts) = (now, 0);
            self.due.insert((now, name));
        }
    }

    /// When [`RepairQueue::next`] will answer again; `None` when nothing is listed.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    /// The copy of `name` was written anew.
    pub fn repaired(&mut self, name: BlobName) {
        self.repaired += 1;
        self.settled(name);
    }

    /// The copy of `name` is sound after all, or gone.
    pub fn settled(&mut self, name: BlobName) {
        self.unrepairable.remove(&name);
        if let Some((at, _)) = self.listed.remove(&name) {
            self.due.remove(&(at, name));
            self.revision += 1;
        }
    }

    /// The counters.
    #[must_use]
    pub fn counters(&self) -> RepairCounters {
        RepairCounters {
            damaged: u64::try_from(self.listed.len()).expect("bounded"),
            found: self.found,
            repaired: self.repaired,
        }
    }
}
