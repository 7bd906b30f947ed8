//! [`Volumes`]: the disks that a node serves, shared by all of its gateways.
//!
//! A node has one registry, so a disk has one attachment however many gateways use it, and it is
//! released only when no gateway has a session on it. `volume` attaches and releases one disk,
//! `device` is a client's handle on it, and `catalog` is one gateway's view of the registry.
//! `clients` and `reports` keep the clients of a deleted disk away from a new disk of its name.
//! `access` applies LUN masking, dedicated proxies and a tenant's suspension. A bucket is no volume;
//! `traffic` gives its holder the same speed limits and metrics.
//! `portals`, `access_state`, `reservations` and `threshold` hold what a disk's portals share.
//! `exclusion` holds NBD and NVMe hosts to the reservations, and `refused_hosts` names the hosts
//! that an upgrade would refuse.
//! `claim` is a handle that ends with its attachment, for NVMe. `hand_over` moves a disk between
//! ports, and `idle_sharer` releases a shared one that no host uses here.
//! `proof` keeps outdated NBD connections from writing, and `cut_off` lets hosts go while the root is
//! unreachable.
//!
//! Invariants: disk lists are fetched one at a time, so an older list never replaces a newer one; a
//! disk is reported as missing only by a list that was requested after the question; a disk
//! and its access rules come from the same list; a volume that anything refers to is *active*, and
//! nothing periodic looks at the others.
//! Does not: speak a client protocol, or authenticate.

mod access;
mod access_state;
mod bars;
mod catalog;
mod claim;
mod clients;
mod cut_off;
mod device;
mod exclusion;
mod hand_over;
mod idle_sharer;
pub(crate) mod path_client;
mod portals;
mod proof;
mod refused_hosts;
mod reports;
mod reservations;
mod tags;
mod takeover;
mod threshold;
mod traffic;
mod volume;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, VirtualDiskId, event};
use hedgerow_net::DiskListUpdate;
use hedgerow_protocol::{DiskChap, DiskEntry, DiskState, LEVEL_SAFE_DEFAULTS, Portal};
use reports::{LastReport, Reporter};
use tokio::sync::Notify;
use volume::Volume;

use crate::attachment::VirtualDisk;
use crate::cipher::SecretKeys;
use crate::proxy::Proxy;
use crate::qos::DiskTerms;
pub use access::NOBODY;
pub use catalog::{Listed, VolumeCatalog};
pub use exclusion::ExclusionReader;

pub use traffic::{MeteredRequest, Traffic};

/// The disk list is fetched at least this often: a resize or a deletion is noticed within it.
const LIST_PERIOD: Duration = Duration::from_secs(1);
/// A node that serves no disk skips one period for every so many nodes of the cluster, so that all
/// idle nodes together ask the root at most this often a second. A login fetches the list anyway.
const IDLE_LISTS_PER_SECOND: usize = 16;
/// The pause between two lists, however many clients ask for one. It bounds the load that a flood
/// of logins puts on the root.
const LIST_GAP: Duration = Duration::from_millis(25);
/// A list that takes longer is requested again.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// The disks that a node serves. Clones share the registry.
#[derive(Clone)]
pub struct Volumes(Arc<Registry>);

struct Registry {
    proxy: Proxy,
    reporter: Arc<Reporter>,
    state: Mutex<RegistryState>,
    /// Somebody waits for a fresh list.
    list_wanted: Notify,
    /// A request for the list has ended, with or without an answer.
    list_ended: Notify,
    /// A request for the list has ended without an answer.
    list_failed: Notify,
    scopes: AtomicU64,
}

#[derive(Default)]
struct RegistryState {
    volumes: BTreeMap<String, Arc<Volume>>,
    /// Those that have been looked up or changed since they were last found to be quiet.
    active: BTreeMap<VirtualDiskId, Arc<Volume>>,
    /// Requests for the list are numbered from 1: the newest that was begun, that has ended, and
    /// that was answered.
    begun: u64,
    ended: u64,
    answered: u64,
    /// The revision of the last list. Below feature level 25 only a long one has it.
    revision: Option<u64>,
    last_reports: BTreeMap<VirtualDiskId, LastReport>,
    /// Disks with options that this release does not know.
    unsupported: BTreeSet<VirtualDiskId>,
    /// This node's iSCSI portal.
    portal: Option<Portal>,
    /// What that portal demands for the disks that have no login of their own.
    chap: Option<DiskChap>,
    exclusion_reader: Option<ExclusionReader>,
    /// Known once the root has recorded it.
    portals: Option<Arc<portals::Portals>>,
    stopped: bool,
}

impl RegistryState {
    fn activate(&mut self, volume: &Arc<Volume>) {
        self.active.entry(volume.id()).or_insert_with(|| {
            volume.confirm_ports();
            Arc::clone(volume)
        });
    }
}

impl Volumes {
    /// A registry over `proxy` that knows no disks until [`Volumes::start`].
    #[must_use]
    pub fn new(proxy: Proxy) -> Self {
        Self(Arc::new(Registry {
            reporter: Arc::new(Reporter::new(proxy.session())),
            proxy,
            state: Mutex::default(),
            list_wanted: Notify::new(),
            list_ended: Notify::new(),
            list_failed: Notify::new(),
            scopes: AtomicU64::new(0),
        }))
    }

    /// Follows the cluster's disk list until [`Volumes::stop`]. Call it once.
    pub fn start(&self) {
        self.env().spawn("volume-list", self.clone().follow());
        self.env()
            .spawn("volume-reports", self.clone().report_clients());
    }

    /// Holds NBD and NVMe hosts to the reservations that `reader` finds, from feature level 25 on.
    /// Call it before [`Volumes::start`], on a node that has a portal.
    pub fn set_exclusion_reader(&self, reader: ExclusionReader) {
        self.state().exclusion_reader = Some(reader);
    }

    /// Stops following the list and reporting clients; call it before gateways end their sessions.
    /// Attached disks are released by [`Proxy::shutdown`].
    pub fn stop(&self) {
        self.state().stopped = true;
    }

    /// One gateway's view: the disks whose names `is_exported` accepts.
    #[must_use]
    pub fn catalog(
        &self,
        is_exported: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> VolumeCatalog {
        VolumeCatalog::new(self.clone(), Arc::new(is_exported))
    }

    /// The keys that unwrap the CHAP secrets in [`VolumeCatalog::rules`].
    #[must_use]
    pub fn secret_keys(&self) -> &SecretKeys {
        self.0.proxy.secret_keys()
    }

    /// Whether the disk list has been loaded at least once.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.state().answered > 0
    }

    /// Waits up to `timeout` for a list that is at least as new as this call; false without one.
    /// Concurrent callers share a request.
    pub async fn refresh(&self, timeout: Duration) -> bool {
        self.refresh_boxed(timeout).await
    }

    #[inline(never)]
    fn refresh_boxed(&self, timeout: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let stale = self.state().begun;
            let fresh = async {
                loop {
                    let ended = self.0.list_ended.notified();
                    if self.state().answered > stale {
                        return;
                    }
                    self.0.list_wanted.notify_one();
                    ended.await;
                }
            };
            self.env().timeout(timeout, fresh).await.is_ok()
        })
    }

    /// Resolves when the next request for the list has ended: about once a second.
    pub async fn listed(&self) {
        self.0.list_ended.notified().await;
    }

    /// Whether clients' commands go through this attachment.
    #[must_use]
    pub fn uses(&self, attachment: &VirtualDisk) -> bool {
        let volumes = self.active();
        let mut attached = volumes.iter().filter_map(|volume| volume.attached());
        attached.any(|used| used.is_same(attachment.latest()))
    }

    /// The clients that have a session at any gateway, by disk.
    #[must_use]
    pub fn clients(&self) -> Vec<(VirtualDiskId, String)> {
        let mut all = Vec::new();
        // An iSCSI session lingers on a disk that is no longer served, only to refuse its commands.
        for volume in self.active().iter().filter(|it| it.unserved().is_none()) {
            all.extend(volume.clients().into_iter().map(|name| (volume.id(), name)));
        }
        all
    }

    fn env(&self) -> &Env {
        self.0.proxy.env()
    }

    fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.0.state.lock().expect("no panic under this lock")
    }

    /// Every volume.
    fn volumes(&self) -> Vec<Arc<Volume>> {
        let mut state = self.state();
        let all = Vec::from_iter(state.volumes.values().cloned());
        all.iter().for_each(|volume| state.activate(volume));
        all
    }

    /// The volumes that may have an attachment, a client, or anything else to do.
    fn active(&self) -> Vec<Arc<Volume>> {
        self.state().active.values().cloned().collect()
    }

    fn find(&self, name: &str) -> Option<Arc<Volume>> {
        let mut state = self.state();
        let volume = state.volumes.get(name).cloned()?;
        state.activate(&volume);
        Some(volume)
    }

    /// Called once a second.
    fn sweep(&self) {
        for volume in self.active() {
            volume.release_if_idle();
            volume.release_if_idle_sharer();
            volume.measure_if_due();
        }
        // New references are made only under this lock, or from one that is counted here.
        let is_referred_to = |volume: &Arc<Volume>| Arc::strong_count(volume) > 2;
        (self.state().active).retain(|_, volume| is_referred_to(volume) || !volume.is_quiet());
    }

    /// Whether the newest request for the list went unanswered.
    fn is_cut_off(&self) -> bool {
        let state = self.state();
        state.answered < state.ended
    }

    /// A namespace for operation tags that no other handle has.
    fn new_scope(&self) -> u64 {
        self.0.scopes.fetch_add(1, Ordering::Relaxed)
    }

    async fn follow(self) {
        let env = self.env().clone();
        let mut next_sweep = env.now();
        while !self.state().stopped {
            let answered = self.fetch_list().await;
            if env.now() >= next_sweep {
                next_sweep = env.now() + LIST_PERIOD;
                if answered {
                    self.sweep();
                }
            }
            env.sleep(LIST_GAP).await;
            let wanted = || self.0.list_wanted.notified();
            let mut skipped = 0;
            while env.deadline(next_sweep, wanted()).await.is_err() && self.may_skip(skipped) {
                skipped += 1;
                next_sweep = env.now() + LIST_PERIOD;
            }
        }
    }

    /// Whether the list may stay as it is for another period, after `skipped` such periods.
    fn may_skip(&self, skipped: usize) -> bool {
        let nodes = self.0.proxy.groups().directory().topology().nodes.len();
        let is_idle = |volume: &Arc<Volume>| !volume.is_used() && volume.clients().is_empty();
        skipped < nodes / IDLE_LISTS_PER_SECOND
            && !self.is_cut_off()
            && self.active().iter().all(is_idle)
            && self.state().last_reports.is_empty()
    }

    /// Brings the list up to date for those who wait; false when the root did not answer.
    async fn fetch_list(&self) -> bool {
        self.state().begun += 1;
        let answered = self.request_list().await;
        // A last report corrects who is barred, so waiting clients get a list from after it.
        if answered && self.send_last_reports().await {
            self.request_list().await;
        }
        {
            let mut state = self.state();
            state.ended = state.begun;
            if answered {
                state.answered = state.begun;
            }
        }
        self.0.list_ended.notify_waiters();
        if !answered {
            self.0.list_failed.notify_waiters();
        }
        answered
    }

    async fn request_list(&self) -> bool {
        let (groups, revision) = (self.0.proxy.groups(), self.state().revision);
        match groups.disk_list_since(revision, LIST_TIMEOUT).await {
            Ok(Some(update)) => {
                if !Box::pin(self.follow_portals(&update.list)).await {
                    return false;
                }
                self.apply(update);
            }
            Ok(None) => self.confirm(),
            Err(_) => return false,
        }
        Box::pin(self.follow_reservations()).await;
        true
    }

    /// Takes in the answer that the list has not changed.
    fn confirm(&self) {
        let mut state = self.state();
        state.last_reports.retain(|_, last| !last.is_confirmed);
        state.active.values().for_each(|volume| volume.listed());
    }

    /// Takes in a list or its changes. A disk that is gone, or whose name another disk has taken, is
    /// withdrawn.
    fn apply(&self, update: DiskListUpdate) {
        let mut state = self.state();
        let mut former = update.take_outdated(&mut state.volumes);
        former
            .values()
            .for_each(|it| drop(state.active.remove(&it.id())));
        state.active.values().for_each(|volume| volume.listed());
        let listed = update.list;
        state.revision = listed.revision();
        let (proxies, node) = (
            listed.dedicated_proxies().ok(),
            self.0.reporter.session.node,
        );
        let is_strict = listed.feature_level >= LEVEL_SAFE_DEFAULTS;
        let portals_with_chap = OnceCell::new();
        for entry in listed.entries {
            let is_volume = entry.record.state == DiskState::Ready && entry.options.is_block();
            if !is_volume || !self.supports(&mut state, &entry) {
                continue;
            }
            let name = entry.record.name.clone();
            let is_known = former
                .get(&name)
                .is_some_and(|v| v.id() == entry.record.disk);
            let known = is_known.then(|| former.remove(&name)).flatten();
            let mut access = access::of(&entry, proxies.as_ref(), node);
            let chap_node = state.chap_node(&entry, &access, node);
            let mut portals = state.portals.clone();
            if is_strict && chap_node.is_some() {
                access = access::with_node_chap(access, state.chap.as_ref());
                let with_chap = || portals.map(|all| Arc::new(all.with_chap()));
                portals = portals_with_chap.get_or_init(with_chap).clone();
            }
            if is_strict && hedgerow_protocol::is_unfinished(&entry.record.description) {
                access = Err(access::Unserved::Unfinished);
            }
            self.log_change(&name, known.as_deref(), &access);
            let volume = known.unwrap_or_else(|| {
                let (proxy, reporter) = (self.0.proxy.clone(), Arc::clone(&self.0.reporter));
                Volume::new(proxy, reporter, &entry, state.exclusion_reader)
            });
            let tenants = self.0.proxy.tenants();
            (volume.throttle).follow(&DiskTerms::of(&entry), tenants, &volume.meter);
            volume.set_access(access, chap_node);
            if let Some(portals) = portals {
                volume.update_ports(&entry, portals);
                volume.reservations.listed(entry.reservations(), is_strict);
            }
            volume.update(entry);
            state.activate(&volume);
            state.volumes.insert(name, volume);
        }
        state.last_reports.retain(|_, last| !last.is_confirmed);
        self.withdraw(&mut state, former);
    }

    fn withdraw(&self, state: &mut RegistryState, gone: BTreeMap<String, Arc<Volume>>) {
        for (name, volume) in gone {
            event!(self.env(), Info, "volumes", "no longer serving disk {name}");
            if let Some(report) = volume.withdraw() {
                let is_confirmed = false;
                let last = LastReport {
                    report,
                    is_confirmed,
                };
                state.last_reports.insert(volume.id(), last);
            }
        }
    }

    /// Logs that the disk is served from now on, or why it is not.
    fn log_change(&self, name: &str, known: Option<&Volume>, access: &access::Access) {
        if known.map(Volume::unserved) == Some(access.as_ref().err().copied()) {
            return;
        }
        let env = self.env();
        match access {
            Ok(_) => event!(env, Info, "volumes", "serving disk {name}"),
            Err(why @ access::Unserved::NoChap) => {
                event!(env, Warn, "volumes", "not serving disk {name}: {why}");
            }
            Err(why) => event!(env, Info, "volumes", "not serving disk {name}: {why}"),
        }
    }

    /// Whether this release may serve the disk; logs once why not.
    fn supports(&self, state: &mut RegistryState, entry: &DiskEntry) -> bool {
        let Err(error) = entry.options.check() else {
            return true;
        };
        if state.unsupported.insert(entry.record.disk) {
            let name = &entry.record.name;
            event!(
                self.env(),
                Warn,
                "volumes",
                "cannot serve disk {name}: {error}"
            );
        }
        false
    }
}
