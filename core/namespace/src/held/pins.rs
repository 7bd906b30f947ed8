//! [`Pins`]: the versions that are being read, and the partitions that have garbage.
//!
//! Invariant: a read takes its pin before it looks its version up. Whoever has seen that version's
//! garbage row waits for the look-ups that had begun by then, and so sees every pin of it.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::ContainerIndex;
use hedgerow_protocol::Stamp;

use super::shared::Shared;

#[derive(Default)]
pub(super) struct Pins {
    next_ticket: u64,
    /// The tickets of the pins whose version is not known yet.
    looking_up: BTreeSet<u64>,
    /// The cleaner waits for the tickets below this.
    awaited: u64,
    pinned: BTreeMap<Stamp, Pinned>,
    /// The partitions that may have garbage which can be freed.
    pub(super) dirty: BTreeSet<ContainerIndex>,
    /// The partition whose turn it is.
    pub(super) next_dirty: ContainerIndex,
}

#[derive(Default)]
struct Pinned {
    readers: usize,
    /// Where its garbage waits for them.
    garbage: Option<ContainerIndex>,
}

impl Pins {
    /// Returns a mark of the look-ups that have begun.
    pub(super) fn await_look_ups(&mut self) -> u64 {
        self.awaited = self.next_ticket;
        self.awaited
    }

    pub(super) fn have_look_ups_ended(&self, mark: u64) -> bool {
        self.looking_up.range(..mark).next().is_none()
    }

    /// Whether the garbage of `version` has to wait. Its partition is dirty again afterwards.
    pub(super) fn holds_back(&mut self, version: Stamp, partition: ContainerIndex) -> bool {
        let pinned = self.pinned.get_mut(&version);
        pinned.map(|one| one.garbage = Some(partition)).is_some()
    }

    /// Returns whether the cleaner waited for it.
    fn end_look_up(&mut self, ticket: u64) -> bool {
        self.looking_up.remove(&ticket);
        ticket < self.awaited
    }

    /// Returns whether garbage waited for it.
    fn unpin(&mut self, version: Stamp) -> bool {
        let pinned = self.pinned.get_mut(&version).expect("kept by its pin");
        pinned.readers -= 1;
        if pinned.readers > 0 {
            return false;
        }
        let garbage = self.pinned.remove(&version).and_then(|one| one.garbage);
        garbage.is_some_and(|partition| self.dirty.insert(partition))
    }
}

/// Keeps a version's ranges, parts and manifest until it is dropped.
pub(super) struct Pin {
    pins: Shared<Pins>,
    ticket: u64,
    version: Option<Stamp>,
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.pins.signal(|pins| match self.version {
            Some(version) => pins.unpin(version),
            None => pins.end_look_up(self.ticket),
        });
    }
}

impl Pin {
    /// For the version that is about to be looked up.
    pub(super) fn new(pins: &Shared<Pins>) -> Self {
        let ticket = pins.with(|pins| {
            pins.looking_up.insert(pins.next_ticket);
            pins.next_ticket += 1;
            pins.next_ticket - 1
        });
        Self {
            pins: pins.clone(),
            ticket,
            version: None,
        }
    }

    pub(super) fn found(&mut self, version: Stamp) {
        assert!(self.version.replace(version).is_none(), "one version");
        self.pins.signal(|pins| {
            pins.pinned.entry(version).or_default().readers += 1;
            pins.end_look_up(self.ticket)
        });
    }
}
