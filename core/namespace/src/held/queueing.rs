//! Puts the events of a change into its transaction, and finds those that an earlier holder left.
//!
//! Invariants: an event is stored exactly if its change is; no event is dropped to make room, so a
//! full queue refuses the change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::ContainerIndex;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    EventOrigin, EventQueueStatus, Extensions, ObjectError, RowChange, Stamp, Transaction,
    Versioning,
};

use super::Holder;
use super::io::run_all;
use super::objects::KeyLock;
use super::outbox::{Outbox, Span};
use super::shared::Shared;
use crate::events::EventName;
use crate::format::keys::{self, Table};
use crate::format::records::{EventRecord, Totals, Version, damaged, put};

/// How long the deletion of a bucket waits for the events of its last objects.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it looks.
const DRAIN_PAUSE: Duration = Duration::from_millis(50);

/// What a change did, for its events.
pub(super) struct Announcement {
    name: EventName,
    stamp: Stamp,
    is_null: bool,
    size: u64,
    etag: String,
    origin: EventOrigin,
}

impl Announcement {
    /// `version` is the one that was written or removed.
    pub(super) fn new(name: EventName, version: &Version, origin: EventOrigin) -> Self {
        Self {
            name,
            stamp: version.stamp,
            is_null: version.is_null,
            size: version.size,
            etag: version.etag.clone(),
            origin,
        }
    }
}

/// The events of one change. They have room in the queue until this is dropped.
pub(super) struct NewEvents {
    outbox: Shared<Outbox>,
    stamp: Stamp,
    /// With their destinations.
    records: Vec<(String, EventRecord)>,
}

impl Drop for NewEvents {
    fn drop(&mut self) {
        let count = self.records.len() as u64;
        self.outbox.with(|outbox| outbox.reserved -= count);
    }
}

impl NewEvents {
    pub(super) fn add_to(&self, transaction: &mut Transaction, totals: &mut Totals) {
        for (destination, record) in &self.records {
            let row: (Bytes, RowChange) = (keys::event(destination, self.stamp), put(record));
            transaction.changes.push(row);
            totals.events += 1;
        }
    }

    /// Has them delivered, once they are stored.
    pub(super) fn note(&self, partition: ContainerIndex) {
        let span = Span {
            partition,
            first: self.stamp,
            last: self.stamp,
        };
        for (destination, _) in &self.records {
            self.outbox.signal(|outbox| outbox.note(destination, span));
        }
    }
}

impl Holder {
    /// The events that the bucket's rules make of a change; `None` if there are none.
    pub(super) fn new_events(
        &self,
        lock: &KeyLock<'_>,
        announcement: Option<Announcement>,
    ) -> Result<Option<NewEvents>, ObjectError> {
        let settings = self.outbox.with(|outbox| Arc::clone(&outbox.settings));
        let Some(change) = announcement.filter(|_| !settings.rules.is_empty()) else {
            return Ok(None);
        };
        let rules = settings.matching(change.name, lock.key());
        if rules.is_empty() {
            return Ok(None);
        }
        let version = match change.is_null {
            false => Some(change.stamp.to_string()),
            true => (self.config().versioning != Versioning::Off).then(|| "null".into()),
        };
        let record = |rule: &str| EventRecord {
            queue: settings.queue,
            name: change.name,
            rule: rule.into(),
            time: self.env.cluster_time().estimate,
            key: lock.key().into(),
            version: version.clone(),
            size: change.size,
            etag: change.etag.clone(),
            origin: change.origin.clone(),
            extensions: Extensions::default(),
        };
        let stored = self.queued_events();
        self.outbox.with(|outbox| {
            if stored + outbox.reserved >= u64::from(settings.queue_limit) {
                return Err(ObjectError::EventQueueFull(stored + outbox.reserved));
            }
            outbox.reserved += rules.len() as u64;
            Ok(())
        })?;
        let records = rules
            .iter()
            .map(|it| (it.destination.clone(), record(&it.id)));
        Ok(Some(NewEvents {
            outbox: self.outbox.clone(),
            stamp: self.stamp(),
            records: records.collect(),
        }))
    }

    /// How many are stored. A read-only bucket delivers none, so it counts none.
    pub(super) fn queued_events(&self) -> u64 {
        match self.geometry.is_read_only {
            true => 0,
            false => (self.account).with(|account| account.totals.events.max(0).cast_unsigned()),
        }
    }

    pub(super) fn event_queue(&self) -> EventQueueStatus {
        let queued = self.queued_events();
        self.outbox.with(|outbox| outbox.status(queued))
    }

    /// Notes the events that are stored. It must end before the first change is served.
    pub(super) async fn load_outbox(&self) -> Result<(), ObjectError> {
        if self.queued_events() == 0 || active(Mutant::QueuedEventsForgotten) {
            return Ok(());
        }
        let partitions = self.geometry.all_partitions();
        let loads = partitions.map(|partition| self.load_events_of(partition));
        run_all(loads.collect()).await.map(drop)
    }

    /// Reads the first row of each destination.
    async fn load_events_of(&self, partition: ContainerIndex) -> Result<(), ObjectError> {
        let (prefix, mut from) = (Table::Event.prefix(), Bytes::new());
        while let Some((row, _)) = self.rows(partition, &prefix, from, 1).await?.rows.pop() {
            let parsed = keys::parse_event(&row);
            let (destination, first) = parsed.ok_or_else(|| damaged("an event's key"))?;
            let span = Span {
                partition,
                first,
                last: self.stamp().max(first),
            };
            self.outbox
                .update(|outbox| _ = outbox.note(destination, span));
            from = keys::followed_by(&keys::event(destination, Stamp(u64::MAX, u64::MAX)), 0);
        }
        Ok(())
    }

    /// Refuses while events are undelivered, after a short wait for them.
    pub(super) async fn check_delivered(&self) -> Result<(), ObjectError> {
        let give_up = self.env.now() + DRAIN_TIMEOUT;
        while self.queued_events() > 0 && self.is_serving() && self.env.now() < give_up {
            self.pause(DRAIN_PAUSE).await;
        }
        match self.queued_events() {
            0 => Ok(()),
            count => Err(ObjectError::NotEmpty(format!(
                "undelivered event notifications: {count}"
            ))),
        }
    }
}
