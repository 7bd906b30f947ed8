//! [`Volume`]: one disk of the registry, its sessions and its attachment.
//!
//! The disk is attached at the first command that needs it, so several nodes may list it and the one
//! that is used gets it. A lost attachment is replaced at the next command. A disk without sessions is
//! released, so that another node gets it without waiting for a lease to expire.
//! Invariant: a volume never touches another disk that has taken its name.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Env, Instant, VirtualDiskId, event};
use hedgerow_ports::{BlockError, Geometry, OpenError};
use hedgerow_protocol::DiskRecord;
use tokio::sync::Notify;

use super::device::Tags;
use crate::{AttachError, Proxy, VirtualDisk};

/// How long a command waits for an attachment held elsewhere: the lease of a dead proxy ends
/// within it.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(12);
/// Pause between attempts to attach.
pub(super) const ATTACH_PAUSE: Duration = Duration::from_millis(250);
/// A disk is released when so many sweeps in a row, a second apart, find no session.
const IDLE_SWEEPS: u32 = 2;
/// A full cluster is logged this often for each disk, not for each write.
const FULL_WARNING_PERIOD: Duration = Duration::from_secs(60);

struct State {
    record: DiskRecord,
    attached: Option<VirtualDisk>,
    /// Open sessions, counted by client.
    sessions: BTreeMap<String, usize>,
    idle_sweeps: u32,
    withdrawn: bool,
    warned_full: Option<Instant>,
}

/// One disk.
pub(super) struct Volume {
    pub(super) proxy: Proxy,
    pub(super) tags: Tags,
    id: VirtualDiskId,
    name: String,
    state: Mutex<State>,
    attaching: tokio::sync::Mutex<()>,
    withdrawal: Notify,
}

/// Counts as a session of its client until it is dropped.
pub(super) struct SessionGuard {
    volume: Arc<Volume>,
    client: String,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.volume.with(|state| {
            let count = state.sessions.get_mut(&self.client);
            let count = count.expect("a session is counted until its guard is dropped");
            *count -= 1;
            if *count == 0 {
                state.sessions.remove(&self.client);
            }
        });
    }
}

impl Volume {
    pub(super) fn new(proxy: Proxy, record: DiskRecord) -> Arc<Self> {
        Arc::new(Self {
            proxy,
            tags: Tags::default(),
            id: record.disk,
            name: record.name.clone(),
            state: Mutex::new(State {
                record,
                attached: None,
                sessions: BTreeMap::new(),
                idle_sweeps: 0,
                withdrawn: false,
                warned_full: None,
            }),
            attaching: tokio::sync::Mutex::new(()),
            withdrawal: Notify::new(),
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    pub(super) fn env(&self) -> &Env {
        self.proxy.env()
    }

    pub(super) fn id(&self) -> VirtualDiskId {
        self.id
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn record(&self) -> DiskRecord {
        self.with(|state| state.record.clone())
    }

    pub(super) fn identity(&self) -> [u8; 16] {
        let family = self.with(|state| state.record.family);
        (u128::from(family.0) << 64 | u128::from(self.id.0)).to_be_bytes()
    }

    pub(super) fn geometry(&self) -> Geometry {
        self.with(|state| {
            let block_size = state.record.policy.block_size;
            Geometry::new(block_size, state.record.size_bytes / u64::from(block_size))
        })
    }

    pub(super) fn clients(&self) -> Vec<String> {
        self.with(|state| state.sessions.keys().cloned().collect())
    }

    /// Opens a session of `client`.
    pub(super) fn enter(self: &Arc<Self>, client: &str) -> Result<SessionGuard, OpenError> {
        self.with(|state| {
            if state.withdrawn {
                return Err(OpenError::NotFound);
            }
            *state.sessions.entry(client.to_owned()).or_default() += 1;
            state.idle_sweeps = 0;
            Ok(())
        })?;
        Ok(SessionGuard {
            volume: Arc::clone(self),
            client: client.to_owned(),
        })
    }

    /// Takes in the disk's record from a list.
    pub(super) fn update(&self, record: &DiskRecord) {
        self.with(|state| {
            // A list from before the attachment may still have the size from before a shrink.
            if record.generation < state.record.generation {
                return;
            }
            if let Some(disk) = &state.attached {
                disk.set_size_bytes(record.size_bytes);
            }
            state.record = record.clone();
        });
    }

    /// The disk was deleted: ends its attachment and tells its sessions.
    pub(super) fn withdraw(&self) {
        let attached = self.with(|state| {
            state.withdrawn = true;
            state.attached.take()
        });
        if let Some(disk) = attached {
            disk.lose("the disk was deleted");
        }
        self.withdrawal.notify_waiters();
    }

    /// Resolves once the disk is withdrawn.
    pub(super) async fn withdrawn(&self) {
        let withdrawal = self.withdrawal.notified();
        if !self.with(|state| state.withdrawn) {
            withdrawal.await;
        }
    }

    /// The present attachment, unless it is lost.
    pub(super) fn attached(&self) -> Option<VirtualDisk> {
        let attached = self.with(|state| state.attached.clone());
        attached.filter(|disk| !disk.is_lost())
    }

    /// Whether there is an attachment that was not released, even a lost one.
    pub(super) fn is_used(&self) -> bool {
        self.with(|state| state.attached.is_some())
    }

    /// The present attachment; the disk is attached when there is none.
    pub(super) async fn attach(&self) -> Result<VirtualDisk, BlockError> {
        if let Some(disk) = self.attached() {
            return Ok(disk);
        }
        // Set before queueing, so that the wait behind other commands counts too.
        let give_up = self.env().now() + ATTACH_TIMEOUT;
        let _one = self.attaching.lock().await;
        let name = &self.name;
        loop {
            if let Some(disk) = self.attached() {
                return Ok(disk);
            }
            if self.with(|state| state.withdrawn) {
                return Err(BlockError::Gone);
            }
            match self.proxy.attach_exactly(name, self.id).await {
                Ok(disk) => {
                    self.adopt(&disk);
                    return Ok(disk);
                }
                Err(AttachError::NoSuchDisk(_)) => return Err(BlockError::Gone),
                Err(error) => {
                    let env = self.env();
                    event!(env, Info, "volumes", "{name}: not attached yet: {error}");
                }
            }
            if self.env().now() >= give_up {
                return Err(BlockError::Unavailable);
            }
            self.env().sleep(ATTACH_PAUSE).await;
        }
    }

    /// Makes `disk` the attachment that this volume uses and releases.
    pub(super) fn adopt(&self, disk: &VirtualDisk) {
        self.with(|state| {
            if state.withdrawn {
                return disk.lose("the disk was deleted");
            }
            // An attachment that this proxy had before may predate a resize.
            let granted = disk.record();
            if granted.generation > state.record.generation {
                state.record = granted.clone();
            } else {
                disk.set_size_bytes(state.record.size_bytes);
            }
            state.attached = Some(disk.clone());
        });
    }

    /// Called once a second: releases the attachment when no session has used it for a while.
    pub(super) fn release_if_idle(self: &Arc<Self>) {
        let released = self.with(|state| {
            if !state.sessions.is_empty() {
                return None;
            }
            state.idle_sweeps = state.idle_sweeps.saturating_add(1);
            let is_due = state.idle_sweeps >= IDLE_SWEEPS;
            // A lost attachment needs no release, and stays as a sign that there is work to settle.
            state.attached.take_if(|disk| is_due && !disk.is_lost())
        });
        let Some(disk) = released else { return };
        let this = Arc::clone(self);
        self.env().spawn("volume-release", async move {
            let (env, name) = (this.env(), &this.name);
            event!(env, Info, "volumes", "{name}: no sessions, releasing it");
            let Err(error) = this.proxy.detach(&disk).await else {
                return;
            };
            event!(env, Warn, "volumes", "{name}: {error}");
            // A later sweep retries; otherwise no other node would ever get the disk.
            this.with(|state| {
                if !disk.is_lost() && state.attached.is_none() {
                    state.attached = Some(disk);
                }
            });
        });
    }

    /// Logs that a write was refused for lack of space.
    pub(super) fn warn_full(&self) {
        let now = self.env().now();
        let is_due = self.with(|state| {
            let is_recent = |warned| now.since(warned) < FULL_WARNING_PERIOD;
            let is_due = !state.warned_full.is_some_and(is_recent);
            if is_due {
                state.warned_full = Some(now);
            }
            is_due
        });
        if is_due {
            let (env, name) = (self.env(), &self.name);
            let advice = "trim or delete disks, or add capacity; see `hedgerow status`";
            event!(
                env,
                Warn,
                "volumes",
                "{name}: out of space, writes fail: {advice}"
            );
        }
    }
}
