//! Changes the mode of clustered disks: shares one that another node wants, and takes it back when
//! this node is alone. docs/protocol/clustered.md has the protocol.
//!
//! Invariants: the root is asked only while the disk's writes are paused and no write log is open; an
//! exclusive attachment answers nothing from memory from then on; writes go on only when the root
//! has answered, or the attachment is lost.
//! Does not: depend on a gateway. A node that holds a disk only for an import shares it too.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::{Phase, VirtualDiskId, event};
use hedgerow_protocol::{AttachMode, DiskEntry};

use super::Proxy;
use super::mode_policy::{Listing, ModePolicy};
use crate::attachment::VirtualDisk;

/// How often a holder of clustered disks asks whether they are wanted. A joining node waits that long.
const LIST_PERIOD: Duration = Duration::from_millis(500);
/// A list that takes longer is requested again.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the write log may take to drain, while clients go on without it.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long sharing waits for the writes under way, while later ones queue behind it. In a full
/// cluster they wait for space for 15 s, and the other node's host may be about to free some.
const SHARING_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for taking a disk back, for which nobody waits.
const TAKING_BACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The policies of the clustered disks that a proxy holds.
pub(super) struct Modes {
    policies: Mutex<BTreeMap<VirtualDiskId, ModePolicy>>,
    /// The task begins with the first such disk.
    started: Once,
}

impl Default for Modes {
    fn default() -> Self {
        Self {
            policies: Mutex::default(),
            started: Once::new(),
        }
    }
}

impl Modes {
    fn policies(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, ModePolicy>> {
        self.policies.lock().expect("no panic under this lock")
    }
}

/// What `entry` says of `disk`, unless it is about another attachment.
fn listing_of(disk: &VirtualDisk, entry: &DiskEntry) -> Option<Listing> {
    let holders = &entry.record.attachments;
    holders.iter().find(|held| held.writer == disk.writer())?;
    Some(match entry.mode()? {
        AttachMode::Exclusive => Listing::Exclusive {
            is_wanted: entry.is_wanted(),
        },
        AttachMode::Shared => Listing::Shared {
            is_alone: holders.len() == 1,
        },
    })
}

impl Proxy {
    /// Has the mode of `disk` follow the demand for it, if the disk is clustered.
    pub(super) fn follow_mode_of(&self, disk: &VirtualDisk) {
        if disk.lease().policy().clustered {
            let start = || drop(self.env().spawn("proxy-modes", self.clone().follow_modes()));
            self.0.modes.started.call_once(start);
        }
    }

    async fn follow_modes(self) {
        // The clustered disks of the list with this revision.
        let (mut revision, mut clustered) = (None, BTreeMap::new());
        while !self.0.session.is_stopping() {
            self.env().sleep(LIST_PERIOD).await;
            let mut disks = self.attached();
            disks.retain(|disk| disk.lease().policy().clustered);
            let held = |id: &VirtualDiskId| self.0.session.unreleased(*id).is_some();
            self.0.modes.policies().retain(|id, _| held(id));
            if disks.is_empty() {
                (revision, clustered) = (None, BTreeMap::new());
                continue;
            }
            let Ok(update) = self.groups().disk_list_since(revision, LIST_TIMEOUT).await else {
                continue;
            };
            if let Some(update) = update {
                update.take_outdated(&mut clustered);
                revision = update.list.revision();
                let entries = update.list.entries.into_iter();
                let entries = entries.filter(|entry| entry.record.policy.clustered);
                clustered.extend(entries.map(|entry| (entry.record.name.clone(), entry)));
            }
            for entry in clustered.values() {
                self.follow_entry(entry);
            }
        }
    }

    /// Begins the change of mode that is due for the disk of `entry`, if any.
    fn follow_entry(&self, entry: &DiskEntry) {
        let id = entry.record.disk;
        let Some(disk) = self.0.session.unreleased(id) else {
            return;
        };
        let Some(listing) = listing_of(&disk, entry) else {
            return;
        };
        if disk.is_lost() {
            // The root still counts it, and would keep the other node waiting for as long as the lease is
            // renewed.
            if entry.is_wanted() && disk.replacement().is_none() {
                let proxy = self.clone();
                let abandoning = async move { proxy.0.session.abandon_disk(&disk).await };
                self.env().spawn("proxy-abandon", abandoning);
            }
            return;
        }
        let now = self.env().now();
        let Some(mode) = (self.0.modes.policies().entry(id).or_default()).listed(listing, now)
        else {
            return;
        };
        let proxy = self.clone();
        self.env().spawn("proxy-mode-change", async move {
            let changed = proxy.change_mode(&disk, mode).await;
            let (env, name, wanted) = (proxy.env(), &disk.record().name, mode.name());
            match &changed {
                Ok(()) => event!(env, Info, "proxy", "{name}: now {wanted}"),
                Err(why) => event!(env, Info, "proxy", "{name}: not {wanted} yet: {why}"),
            }
            if let Some(policy) = proxy.0.modes.policies().get_mut(&id) {
                policy.ended(changed.ok().map(|()| mode), env.now());
            }
        });
    }

    /// Replaces `disk` by an attachment of `mode`. The error says why that has not happened.
    pub(crate) async fn change_mode(
        &self,
        disk: &VirtualDisk,
        mode: AttachMode,
    ) -> Result<(), String> {
        let env = self.env();
        let _phase = env.phase(Phase::Attach);
        let prepared = env
            .timeout(PREPARE_TIMEOUT, disk.prepare_replacement())
            .await;
        let prepared = prepared.map_err(|_| "its write log is not drained")?;
        prepared.map_err(|error| error.to_string())?;
        let timeout = match mode {
            AttachMode::Shared => SHARING_TIMEOUT,
            AttachMode::Exclusive => TAKING_BACK_TIMEOUT,
        };
        let paused = env.timeout(timeout, disk.pause_for_replacement()).await;
        let paused = paused.map_err(|_| "writes are still under way")?;
        let _paused = paused.map_err(|error| error.to_string())?;

        let _one = disk.inflight().attaching.lock().await;
        let (session, lease) = self.0.session.current();
        if disk.is_lost() || !Arc::ptr_eq(&lease, disk.lease().session_lease()) {
            return Err("its attachment has ended".into());
        }
        // A shared attachment stays valid, in case the root refuses.
        let is_exclusive = !disk.lease().is_shared();
        if is_exclusive {
            disk.lease().surrender();
        }
        let asking = pin!(self.0.session.grant_as(disk, session, mode));
        let Either::Right((granted, _)) = select(pin!(disk.lost()), asking).await else {
            // The root may grant it all the same.
            self.0.session.doubt_next_term(disk.id(), session);
            return Err("its attachment has ended".into());
        };
        if let Some(refusal) = granted.as_ref().err().filter(|_| is_exclusive) {
            disk.lose(refusal);
        }
        let (grant, inflight) = (granted?, Arc::clone(disk.inflight()));
        self.collect_heat(disk);
        let keys = Arc::clone(disk.keys());
        self.keep(session, (lease, inflight), (grant, keys), Some(disk));
        Ok(())
    }
}
