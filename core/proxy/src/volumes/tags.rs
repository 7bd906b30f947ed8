//! [`Tags`]: the writes under way on one volume, so that they can be cancelled.
//!
//! Invariant: the tags that a handle is given are translated, so handles of different scopes never
//! cancel each other's writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_ports::{OperationTag, ReservationGuard};
use tokio::sync::Notify;

use super::reservations::ReservationGate;
use super::volume::Volume;

/// A cancellation that overtook its write on another thread is repeated after this pause.
const CANCEL_PAUSE: Duration = Duration::from_millis(10);
/// A write that new reservations reject may still end by itself for so long. It then has an outcome
/// from before the change, and is not left half done.
const REJECTED_WRITE_GRACE: Duration = Duration::from_secs(1);
/// The first tag handed to the proxy; those below are left to its other users.
const FIRST_TAG: u64 = 1 << 62;

/// A handle's scope, and a tag within it.
pub(super) type ScopedTag = (u64, OperationTag);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It waits for the attachment, the QoS limits or a proof.
    Waiting,
    /// It waits for its host to answer, and does not keep another node from taking the disk.
    HostSilent,
    /// It was cancelled while it waited, and never reaches the proxy.
    Cancelled,
    /// The proxy has it under this tag.
    Begun(OperationTag),
}

#[derive(Default)]
struct TagTable {
    writes: BTreeMap<ScopedTag, Phase>,
    /// Of the writes that have begun.
    guards: BTreeMap<ScopedTag, ReservationGuard>,
    issued: u64,
}

/// The writes under way on one volume, from all handles.
#[derive(Default)]
pub(super) struct Tags {
    table: Mutex<TagTable>,
    ended: Notify,
    cancelled: Notify,
}

impl Tags {
    fn table(&self) -> MutexGuard<'_, TagTable> {
        self.table.lock().expect("no panic under this lock")
    }

    pub(super) fn has_writes(&self) -> bool {
        (self.table().writes.values()).any(|phase| *phase != Phase::HostSilent)
    }

    /// Enters a write, which waits.
    pub(super) fn enter(&self, key: ScopedTag) {
        self.table().writes.insert(key, Phase::Waiting);
    }

    /// Removes a write that has ended.
    pub(super) fn remove(&self, key: ScopedTag) {
        {
            let mut table = self.table();
            table.writes.remove(&key);
            table.guards.remove(&key);
        }
        self.ended.notify_waiters();
    }

    /// False if the write was cancelled.
    pub(super) fn mark_host_silent(&self, key: ScopedTag) -> bool {
        let mut table = self.table();
        let is_wanted = table.writes.get(&key) != Some(&Phase::Cancelled);
        if is_wanted {
            table.writes.insert(key, Phase::HostSilent);
        }
        is_wanted
    }

    /// The proxy's tag for a write that begins now; none when it was cancelled.
    pub(super) fn begin(
        &self,
        key: ScopedTag,
        gate: Option<&ReservationGate>,
    ) -> Option<OperationTag> {
        let mut table = self.table();
        if table.writes.get(&key) == Some(&Phase::Cancelled) {
            return None;
        }
        table.issued += 1;
        let tag = OperationTag(FIRST_TAG + table.issued);
        table.writes.insert(key, Phase::Begun(tag));
        (table.guards).extend(gate.map(|gate| (key, Arc::clone(&gate.guard))));
        Some(tag)
    }

    /// Keeps a write from beginning; returns the proxy's tag if it has begun already.
    pub(super) fn cancel(&self, key: ScopedTag) -> Option<OperationTag> {
        let mut table = self.table();
        let phase = table.writes.get_mut(&key)?;
        if let Phase::Begun(tag) = *phase {
            return Some(tag);
        }
        *phase = Phase::Cancelled;
        self.cancelled.notify_waiters();
        None
    }

    /// Resolves when a write that has not begun is cancelled.
    pub(super) async fn cancellation(&self, key: ScopedTag) {
        loop {
            let cancelled = self.cancelled.notified();
            if self.table().writes.get(&key) == Some(&Phase::Cancelled) {
                return;
            }
            cancelled.await;
        }
    }
}

impl Volume {
    /// Resolves when the write that has begun under `tag` has ended.
    async fn write_ended(&self, key: ScopedTag, tag: OperationTag) {
        loop {
            let ended = self.tags.ended.notified();
            if self.tags.table().writes.get(&key) != Some(&Phase::Begun(tag)) {
                return;
            }
            ended.await;
        }
    }

    pub(super) async fn cancel_write(&self, key: ScopedTag, tag: OperationTag) {
        loop {
            self.proxy
                .current_session()
                .inflight(self.id())
                .cancel(tag)
                .await;
            let ended = self.env().timeout(CANCEL_PAUSE, self.write_ended(key, tag));
            if ended.await.is_ok() {
                return;
            }
        }
    }

    /// Resolves when no write is left whose guard rejects the present reservations.
    pub(super) async fn end_rejected_writes(&self) {
        let mut begun = Vec::new();
        {
            let table = self.tags.table();
            for (key, guard) in &table.guards {
                if let Some(Phase::Begun(tag)) = table.writes.get(key) {
                    begun.push((*key, *tag, Arc::clone(guard)));
                }
            }
        }
        begun.retain(|(_, _, guard)| !self.reservations.admit(guard));
        let ending = begun.into_iter().map(|(key, tag, _)| async move {
            let ended = (self.env()).timeout(REJECTED_WRITE_GRACE, self.write_ended(key, tag));
            if ended.await.is_err() {
                self.cancel_write(key, tag).await;
            }
        });
        join_all(ending.collect::<Vec<_>>()).await;
    }
}
