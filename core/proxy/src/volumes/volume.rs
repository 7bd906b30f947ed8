//! [`Volume`]: one disk of the registry, its sessions and its attachment.
//!
//! The disk is attached at the first command that needs it, so several nodes may list it and the
//! one that is used gets it. A lost attachment is replaced at the next command. A disk without
//! sessions is released, so that another node gets it without waiting for a lease to expire.
//! Invariant: a volume never touches another disk that has taken its name.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Generation, Instant, NodeId, VirtualDiskId, event};
use hedgerow_ports::{BlockError, Geometry, OpenError, Peer};
use hedgerow_protocol::{AccessRules, ClientReport, DiskEntry, DiskRecord};
use tokio::sync::{Notify, oneshot};

use super::LIST_TIMEOUT;
use super::access::{self, Access, Client, Unserved};
use super::access_state::Ports;
use super::bars::Bars;
use super::clients::Clients;
use super::cut_off::Progress;
use super::exclusion::ExclusionReader;
use super::idle_sharer::IdleSharer;
use super::proof::Holders;
use super::reports::Reporter;
use super::reservations::Reservations;
use super::tags::Tags;
use super::takeover::Takeover;
use super::threshold::Threshold;
use crate::attachment::VirtualDisk;
use crate::error::AttachError;
use crate::gate::Gate;
use crate::metrics::DiskMeter;
use crate::proxy::{Ownership, Proxy};
use crate::qos::Throttle;

/// How long a command waits for an attachment held elsewhere: the lease of a dead proxy ends
/// within it.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(12);
/// Pause between attempts to attach.
pub(super) const ATTACH_PAUSE: Duration = Duration::from_millis(250);
/// A disk is released when so many sweeps in a row, a second apart, find no session.
const IDLE_SWEEPS: u32 = 2;
/// A full cluster is logged this often for each disk, not for each write.
const FULL_WARNING_PERIOD: Duration = Duration::from_secs(60);

struct VolumeState {
    record: DiskRecord,
    access: Access,
    /// A node whose CHAP the disk relies on. `access` follows that only from feature level 25 on.
    chap_node: Option<NodeId>,
    attached: Option<VirtualDisk>,
    clients: Clients,
    bars: Bars,
    idle_sweeps: u32,
    withdrawn: bool,
    warned_full: Option<Instant>,
    /// When the newest attachment was taken into use, or the newest session began.
    changed_hands_at: Instant,
    /// Hosts were let go since the root last answered.
    refuses_sessions: bool,
}

/// One disk.
pub(super) struct Volume {
    pub(super) proxy: Proxy,
    pub(super) tags: Tags,
    pub(super) throttle: Throttle,
    pub(super) ports: Ports,
    pub(super) reservations: Reservations,
    pub(super) threshold: Threshold,
    pub(super) takeover: Takeover,
    pub(super) holders: Holders,
    pub(super) idle_sharer: IdleSharer,
    /// Of all iSCSI sessions, which share one device.
    pub(super) port_progress: Arc<Progress>,
    pub(super) meter: Arc<DiskMeter>,
    reporter: Arc<Reporter>,
    id: VirtualDiskId,
    name: String,
    identity: [u8; 16],
    /// Set at the disk's creation only.
    pub(super) is_read_only: bool,
    state: Mutex<VolumeState>,
    pub(super) attaching: tokio::sync::Mutex<()>,
    /// The disk was withdrawn, or its access rules have changed.
    withdrawal: Notify,
}

/// Counts as a session of its client until it is dropped.
pub(super) struct SessionGuard {
    volume: Arc<Volume>,
    client: String,
    is_lost: AtomicBool,
}

impl SessionGuard {
    /// The client has not left, so it stays a client after this session.
    pub(super) fn lose(&self) {
        self.is_lost.store(true, Ordering::Relaxed);
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let now = self.volume.env().now();
        self.volume.with(|state| {
            state.clients.leave(&self.client);
            if *self.is_lost.get_mut() {
                state.clients.lost(&self.client, now);
            }
            state.bars.left(&self.client, &state.clients);
        });
        self.volume.reporter.changed.notify_one();
    }
}

impl Volume {
    pub(super) fn new(
        proxy: Proxy,
        reporter: Arc<Reporter>,
        entry: &DiskEntry,
        reader: Option<ExclusionReader>,
    ) -> Arc<Self> {
        let reported = entry.clients.iter();
        let own = reported.filter(|(node, _)| *node == reporter.session.node);
        let inherited = own.map(|(_, client)| client.clone()).collect();
        let clients = Clients::new(inherited, proxy.env().now());
        let DiskRecord { disk, name, .. } = &entry.record;
        Arc::new(Self {
            meter: DiskMeter::new(Arc::clone(proxy.metrics()), *disk, name.clone()),
            proxy,
            tags: Tags::default(),
            throttle: Throttle::default(),
            ports: Ports::default(),
            reservations: Reservations::new(reader),
            threshold: Threshold::default(),
            takeover: Takeover::default(),
            holders: Holders::new(reporter.session.node, &entry.record),
            idle_sharer: IdleSharer::default(),
            port_progress: Arc::default(),
            reporter,
            id: entry.record.disk,
            name: entry.record.name.clone(),
            identity: identity_of(entry),
            is_read_only: entry.options.is_read_only(),
            state: Mutex::new(VolumeState {
                record: entry.record.clone(),
                access: Err(Unserved::Unreadable),
                chap_node: None,
                attached: None,
                clients,
                bars: Bars::new(entry.record.generation),
                idle_sweeps: 0,
                withdrawn: false,
                warned_full: None,
                changed_hands_at: Instant::default(),
                refuses_sessions: false,
            }),
            attaching: tokio::sync::Mutex::new(()),
            withdrawal: Notify::new(),
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut VolumeState) -> T) -> T {
        let mut state = self.state.lock().expect("no panic under this lock");
        // A change of mode has put another attachment in its place.
        if let Some(next) = state.attached.as_ref().and_then(VirtualDisk::replacement) {
            let next = next.latest().clone();
            // The disk may have grown since that was granted.
            next.set_size_bytes(next.size_bytes().max(state.record.size_bytes));
            state.attached = Some(next);
        }
        act(&mut state)
    }

    pub(super) fn env(&self) -> &Env {
        self.proxy.env()
    }

    pub(super) fn id(&self) -> VirtualDiskId {
        self.id
    }

    pub(super) fn node(&self) -> NodeId {
        self.reporter.session.node
    }

    pub(super) fn is_clustered(&self) -> bool {
        self.with(|state| state.record.policy.clustered)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn record(&self) -> DiskRecord {
        self.with(|state| state.record.clone())
    }

    pub(super) fn identity(&self) -> [u8; 16] {
        self.identity
    }

    pub(super) fn geometry(&self) -> Geometry {
        self.with(|state| {
            let block_size = state.record.policy.block_size;
            Geometry {
                read_only: self.is_read_only,
                ..Geometry::new(block_size, state.record.size_bytes / u64::from(block_size))
            }
        })
    }

    pub(super) fn clients(&self) -> Vec<String> {
        self.with(|state| state.clients.with_sessions().cloned().collect())
    }

    /// Those, and the clients that may reconnect.
    pub(super) fn connected_clients(&self) -> Vec<String> {
        self.with(|state| state.clients.connected())
    }

    pub(super) fn chap_node(&self) -> Option<NodeId> {
        self.with(|state| state.chap_node)
    }

    /// Why this node exports the disk to nobody, if that is so.
    pub(super) fn unserved(&self) -> Option<Unserved> {
        self.with(|state| state.access.as_ref().err().copied())
    }

    pub(super) fn rules(&self) -> Option<AccessRules> {
        self.with(|state| state.access.clone().ok().map(|(rules, _)| rules))
    }

    pub(super) fn allows(&self, peer: &Peer, security: &hedgerow_env::HostSecurity) -> bool {
        self.with(|state| access::allows(&state.access, peer, security))
    }

    /// Takes in the disk's rules from a list. Until the first call it is not served.
    pub(super) fn set_access(&self, access: Access, chap_node: Option<NodeId>) {
        self.with(|state| state.chap_node = chap_node);
        if let Ok((rules, _)) = &access {
            (self.threshold).set_percent(rules.scsi().space_threshold_percent);
        }
        if self.with(|state| std::mem::replace(&mut state.access, access) != state.access) {
            self.withdrawal.notify_waiters();
        }
    }

    /// Opens a session of `client`, whose name is in lower case.
    pub(super) fn enter(self: &Arc<Self>, client: &str) -> Result<SessionGuard, OpenError> {
        self.with(|state| {
            if state.withdrawn {
                return Err(OpenError::NotFound);
            }
            if state.bars.is_barred(client) {
                return Err(OpenError::NotAdmitted);
            }
            let is_first = state.clients.with_sessions().next().is_none();
            self.takeover.opened(self.env().now(), is_first);
            state.clients.enter(client);
            state.changed_hands_at = self.env().now();
            state.idle_sweeps = 0;
            Ok(())
        })?;
        self.ports.entered();
        self.reporter.changed.notify_one();
        Ok(SessionGuard {
            volume: Arc::clone(self),
            client: client.to_owned(),
            is_lost: AtomicBool::new(false),
        })
    }

    /// Notes a failed command. One that may mean a deletion makes clients disconnect and come back.
    pub(super) fn note_failure(&self, error: &BlockError) {
        if matches!(error, BlockError::Gone | BlockError::OutcomeUnknown) {
            self.with(|state| state.clients.cut_off());
        }
    }

    pub(super) fn needs_report(&self) -> bool {
        self.with(|state| state.clients.needs_report())
    }

    /// Whether nothing periodic has anything to do for it, unless it is used or changed.
    pub(super) fn is_quiet(&self) -> bool {
        let is_unused = self.with(|state| {
            state.attached.is_none() && state.clients.is_quiet() && !state.refuses_sessions
        });
        let is_quiet = is_unused && self.has_settled_reservations();
        if is_quiet {
            self.idle_sharer.set_keys(None);
        }
        is_quiet
    }

    /// The report of its clients that is due; none follows the last one.
    pub(super) fn begin_report(&self) -> Option<ClientReport> {
        self.with(|state| {
            let clients = state.clients.begin_report().filter(|_| !state.withdrawn)?;
            Some(self.reporter.next(self.id, &self.name, clients))
        })
    }

    pub(super) fn confirm_report(&self, clients: Vec<String>) {
        self.with(|state| state.clients.confirm(clients));
    }

    /// Takes in the disk's entry from a list.
    pub(super) fn update(&self, entry: DiskEntry) {
        let (now, record) = (self.env().now(), entry.record);
        let elsewhere = (entry.clients.into_iter()).filter(|(node, _)| *node != self.node());
        self.update_bars(record.generation, entry.barred);
        self.holders.listed(&record);
        self.with(|state| {
            state.refuses_sessions = false;
            state.clients.seen_elsewhere(elsewhere.collect());
            state.clients.listed(now);
            // A list from before the attachment may still have the size from before a shrink.
            if record.generation < state.record.generation {
                return;
            }
            if let Some(disk) = &state.attached {
                disk.set_size_bytes(record.size_bytes);
            }
            state.record = record;
        });
    }

    fn update_bars(&self, generation: Generation, barred: Vec<String>) {
        let has_ousted = self.with(|state| {
            if state.bars.is_current(generation) {
                state.clients.barred(&barred);
            }
            state.bars.update(generation, barred, &state.clients)
        });
        if has_ousted {
            self.withdrawal.notify_waiters();
        }
    }

    /// Reads the bars anew if the disk may have been reverted between the last list and the attach
    /// of `disk`. False if the root does not answer.
    async fn follow_reverts(&self, disk: &VirtualDisk) -> bool {
        if !self.with(|state| state.bars.may_lack_revert(disk.generation())) {
            return true;
        }
        let listing = (self.proxy.groups()).disk_entries(Some(&self.name), LIST_TIMEOUT);
        let Ok(mut listed) = Box::pin(listing).await else {
            return false;
        };
        if let Some(entry) = listed.entries.pop_if(|entry| entry.record.disk == self.id) {
            self.update_bars(entry.record.generation, entry.barred);
        }
        true
    }

    /// The list still has the entry that [`Volume::update`] took in last.
    pub(super) fn listed(&self) {
        let now = self.env().now();
        self.with(|state| {
            state.refuses_sessions = false;
            state.clients.listed(now);
        });
        self.confirm_ports();
    }

    pub(super) fn generation(&self) -> Generation {
        self.with(|state| state.record.generation)
    }

    /// The disk was deleted: ends its attachment and tells its sessions. Returns its last report.
    pub(super) fn withdraw(&self) -> Option<ClientReport> {
        let (attached, report) = self.with(|state| {
            state.withdrawn = true;
            let clients = state.clients.last_report();
            let report = clients.map(|clients| self.reporter.next(self.id, &self.name, clients));
            (state.attached.take(), report)
        });
        if let Some(disk) = attached {
            disk.latest().lose("the disk was deleted");
        }
        self.withdrawal.notify_waiters();
        report
    }

    /// Resolves once the disk is withdrawn, no longer served here, masked from `peer`, or reverted
    /// under a session of `client`. A session of a SCSI port has no `peer`, and ends only at a revert:
    /// its gateway follows the disk list itself, and tells the host of a deletion before it closes.
    pub(super) async fn withdrawn(&self, client: &str, peer: Option<Client>) {
        loop {
            let changed = self.withdrawal.notified();
            let is_masked = peer.as_ref().is_some_and(|it| !self.allows(&it.0, &it.1));
            let is_ousted = self.with(|state| state.bars.is_ousted(client));
            let is_unserved = self.with(|state| state.withdrawn || state.access.is_err());
            if is_masked || is_ousted || (is_unserved && peer.is_some()) {
                return;
            }
            changed.await;
        }
    }

    /// Resolves when the disk has a login for another protocol, and none for iSCSI.
    pub(super) async fn closed_to_iscsi(&self) {
        loop {
            let changed = self.withdrawal.notified();
            if self.rules().is_some_and(|rules| !rules.serves_iscsi()) {
                return;
            }
            changed.await;
        }
    }

    /// The present attachment, unless it is lost.
    pub(super) fn attached(&self) -> Option<VirtualDisk> {
        self.with(|state| state.attached.clone())?.live()
    }

    /// Whether `disk` is the present attachment, and is neither lost nor being released.
    pub(super) fn holds(&self, disk: &VirtualDisk) -> bool {
        let is_same = |own: &VirtualDisk| own.is_same(disk);
        self.with(|state| state.attached.as_ref().is_some_and(is_same)) && !disk.is_lost()
    }

    /// Whether there is an attachment that was not released, even a lost one.
    pub(super) fn is_used(&self) -> bool {
        self.with(|state| state.attached.is_some())
    }

    /// The present attachment; the disk is attached when there is none.
    pub(super) async fn attach(&self) -> Result<VirtualDisk, BlockError> {
        self.attach_for(false).await
    }

    /// As [`Volume::attach`]. For a SCSI port it fails at once while the disk is in use at another,
    /// since the host can be told to use that.
    pub(super) async fn attach_for(&self, is_port: bool) -> Result<VirtualDisk, BlockError> {
        if let Some(disk) = self.attached() {
            return Ok(disk);
        }
        // A command that waits here through a failover is older than what its client has written
        // through the other proxy since.
        let attaching = Gate::guard(self.proxy.gate(), Box::pin(self.attach_anew(is_port)));
        attaching.await.unwrap_or(Err(BlockError::Unavailable))
    }

    async fn attach_anew(&self, is_port: bool) -> Result<VirtualDisk, BlockError> {
        if is_port && self.is_standby().await {
            return Err(BlockError::Unavailable);
        }
        // Set before queueing, so that the wait behind other commands counts too.
        let give_up = self.env().now() + ATTACH_TIMEOUT;
        let _one = self.attaching.lock().await;
        let (name, mut was_released) = (&self.name, false);
        loop {
            if let Some(disk) = self.attached() {
                return Ok(disk);
            }
            if self.with(|state| state.withdrawn) {
                return Err(BlockError::Gone);
            }
            if self.unserved() == Some(Unserved::Standby) {
                self.proxy.note_attached(self.id);
                return Err(BlockError::Unavailable);
            }
            let attached = self
                .proxy
                .attach_exactly(name, self.id, Ownership::Owned)
                .await;
            match &attached {
                Ok(_) => self.proxy.note_attached(self.id),
                Err(error) => self.proxy.hosts().note_attach_error((self.id, name), error),
            }
            match attached {
                Ok(disk) => {
                    if self.adopt_successor(disk.clone()).await {
                        return Ok(disk);
                    }
                }
                Err(AttachError::NoSuchDisk(_)) => {
                    self.note_failure(&BlockError::Gone);
                    return Err(BlockError::Gone);
                }
                Err(AttachError::Key(error)) => return Err(BlockError::Key(error)),
                // The holder has been asked to share it.
                Err(AttachError::Held { .. }) if self.is_clustered() => {}
                Err(AttachError::Held { holder }) if is_port => {
                    if self.is_in_use_at(holder.node).await {
                        self.proxy.note_attached(self.id);
                        return Err(BlockError::Unavailable);
                    }
                }
                Err(error) => {
                    let env = self.env();
                    if let AttachError::Held { holder } = error
                        && env.now() < give_up
                        && self.take_if_idle(holder.node).await
                        && !std::mem::replace(&mut was_released, true)
                    {
                        continue;
                    }
                    event!(env, Info, "volumes", "{name}: not attached yet: {error}");
                }
            }
            if self.env().now() >= give_up {
                return Err(BlockError::Unavailable);
            }
            self.env().sleep(ATTACH_PAUSE).await;
        }
    }

    /// Refuses a new session whose first command would fail for lack of keys.
    pub(super) async fn check_keys(&self) -> Result<(), OpenError> {
        let keys = self.proxy.held_keys().keys_for(&self.record()).await;
        if let Err(error @ AttachError::Key(_)) = &keys {
            self.proxy
                .hosts()
                .note_attach_error((self.id, &self.name), error);
        }
        match keys {
            Err(AttachError::Key(error)) => Err(OpenError::Key(error)),
            _ => Ok(()),
        }
    }

    /// Whether a session that a revert has outdated is still open. Writes are refused until it ends.
    pub(super) fn has_ousted_session(&self) -> bool {
        self.with(|state| state.bars.has_ousted())
    }

    /// When a successor may last have appeared: at another node before the newest attachment, or here
    /// with the newest session. The bars of a revert are known by then.
    pub(super) fn changed_hands_at(&self) -> Instant {
        self.with(|state| state.changed_hands_at)
    }

    /// Refuses new sessions of iSCSI and NBD until the next list.
    pub(super) fn refuse_sessions(&self) {
        self.with(|state| state.refuses_sessions = true);
    }

    pub(super) fn refuses_sessions(&self) -> bool {
        self.with(|state| state.refuses_sessions)
    }

    /// Makes `disk` the attachment that this volume uses and releases, once it is known whom a revert
    /// since the last one has barred. Otherwise it releases `disk`, and returns false.
    pub(super) async fn adopt_successor(&self, disk: VirtualDisk) -> bool {
        if self.holds(disk.latest()) {
            return true;
        }
        // A disk is looked up by name and then granted by id, and may be renamed in between.
        let is_known = disk.record().name == self.name
            && (self.follow_reverts(&disk).await || self.holds(disk.latest()));
        match is_known {
            true => self.adopt(&disk),
            false => self.proxy.release(disk),
        }
        is_known
    }

    fn adopt(&self, disk: &VirtualDisk) {
        self.with(|state| {
            if state.withdrawn {
                return disk.latest().lose("the disk was deleted");
            }
            // An attachment that this proxy had before may predate a resize.
            let granted = disk.record();
            if granted.generation > state.record.generation {
                state.record = granted.clone();
            } else {
                disk.set_size_bytes(state.record.size_bytes);
            }
            disk.own();
            // Before any write can find the attachment.
            self.holders.attached(disk);
            (state.attached, state.changed_hands_at) = (Some(disk.clone()), self.env().now());
        });
        (self.ports).attached(self.node(), self.is_clustered());
    }

    /// Called once a second: releases the attachment when no session has used it for a while.
    pub(super) fn release_if_idle(self: &Arc<Self>) {
        let released = self.with(|state| {
            if state.clients.with_sessions().next().is_some() {
                return None;
            }
            state.idle_sweeps = state.idle_sweeps.saturating_add(1);
            let is_due = state.idle_sweeps >= IDLE_SWEEPS;
            // A lost attachment needs no release, and stays as a sign that there is work to settle.
            state.attached.take_if(|disk| is_due && !disk.is_lost())
        });
        let Some(disk) = released else { return };
        let (env, name) = (self.env(), &self.name);
        event!(env, Info, "volumes", "{name}: no sessions, releasing it");
        drop(self.detach(disk));
    }

    /// Stops using the attachment, whatever sessions there are. The caller must end it.
    pub(super) fn take_attachment(&self) -> Option<VirtualDisk> {
        self.take_attachment_if(|_| true)
    }

    /// The same, if `is_unused`. No request can find the attachment while that runs.
    pub(super) fn take_attachment_if(
        &self,
        is_unused: impl FnOnce(&VirtualDisk) -> bool,
    ) -> Option<VirtualDisk> {
        self.with(|state| (state.attached).take_if(|disk| !disk.is_lost() && is_unused(disk)))
    }

    /// Releases the attachment now, whatever sessions there are.
    pub(super) async fn release(self: &Arc<Self>) {
        if let Some(disk) = self.take_attachment() {
            let _ended = self.detach(disk).await;
        }
    }

    /// Detaches in a task of its own. The receiver resolves when that ends.
    pub(super) fn detach(self: &Arc<Self>, disk: VirtualDisk) -> oneshot::Receiver<()> {
        let (this, (running, ended)) = (Arc::clone(self), oneshot::channel());
        self.env().spawn("volume-release", async move {
            let _running = running;
            let Err(error) = this.proxy.detach(&disk).await else {
                return;
            };
            event!(this.env(), Warn, "volumes", "{}: {error}", this.name);
            // A later sweep retries; otherwise no other node would ever get the disk.
            this.with(|state| {
                if !disk.latest().is_lost() && state.attached.is_none() {
                    state.attached = Some(disk);
                }
            });
        });
        ended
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

/// What hosts know a disk by. One from feature level 1 keeps the identity that they have seen,
/// which is unique only within its cluster.
fn identity_of(entry: &DiskEntry) -> [u8; 16] {
    let (family, disk) = (entry.record.family.0, entry.record.disk.0);
    let legacy = (u128::from(family) << 64 | u128::from(disk)).to_be_bytes();
    let assigned = entry.options.identity;
    assigned
        .filter(|_| !active(Mutant::IdentityWithoutCluster))
        .unwrap_or(legacy)
}
