//! [`Holder`]: the shares that this node holds, and how it gets the others.
//!
//! Invariants: a share has one [`Holding`] here at most, and the next is attached only when that has
//! ended; a share is attached only by a proxy that may serve its tenant; requests that arrive
//! together share one attempt; an attachment that was granted is released.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Env, Instant, NodeId, VirtualDiskId, event};
use hedgerow_namespace::files::{
    FileCaches, FileCounters, FileError, FileSystem, ForwardedService, RemoteHolder, Route,
};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    ConditionCause, DedicatedProxies, DiskEntry, DiskRecord, HolderReply, LEASE_WAIT_MS, NodeReply,
    NodeRequest, RATE_HISTORY_SECONDS, ShareAction, ShareCall,
};
use hedgerow_proxy::{AttachError, Proxy, Traffic, VirtualDisk};
use tokio::sync::OwnedMutexGuard;

use super::holding::{Holding, YIELD_TIME};
use super::listing::Listed;
use super::relay::Relay;
use super::{ROOT_TIMEOUT, root_unavailable, unavailable};
use crate::objects::any_proxy;

/// Shares that one node holds at once. Each has tasks, a cache and a report every few seconds.
const HELD_MAX: usize = 1024;
/// How long a client's request waits for its share. A dead holder's lease ends within it.
const OPEN_TIMEOUT: Duration = Duration::from_millis(LEASE_WAIT_MS + 5_000);
/// How long it waits for a holder that has clients of its own: they may just have left.
const HANDOVER_TIMEOUT: Duration = YIELD_TIME.saturating_add(Duration::from_secs(1));
/// Pause between two attempts to get one share.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);
/// How long a holder is given to answer that it has released a share.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Clients ask again and again, so a share that cannot be attached is logged once in this period.
const WARNING_PERIOD: Duration = Duration::from_secs(10);
/// How long a clean stop waits for shares to settle. The root's leader has the others visited.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a share is not held here.
#[derive(Clone)]
pub(super) enum Miss {
    /// That node holds it, or may attach it.
    HeldBy(NodeId),
    /// That node serves it to clients, and takes this one's requests.
    ServedBy(RemoteHolder),
    Gone,
    /// Another attempt may succeed.
    NotYet(String),
    /// None will until an operator has acted.
    Refused(String),
    /// It is a mirror's standby, as the text says.
    Standby(String),
}

impl From<FileError> for Miss {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Stale => Self::Gone,
            FileError::Unavailable(text) => Self::NotYet(text),
            other => Self::NotYet(other.to_string()),
        }
    }
}

impl From<Miss> for HolderReply {
    fn from(miss: Miss) -> Self {
        match miss {
            Miss::HeldBy(node) | Miss::ServedBy(RemoteHolder { node, .. }) => Self::HeldBy(node),
            Miss::Gone => Self::Gone,
            Miss::NotYet(text) => Self::TryAgain(text),
            Miss::Refused(text) | Miss::Standby(text) => Self::Refused(text),
        }
    }
}

/// A share that is wanted here.
#[derive(Clone)]
struct Wanted {
    disk: VirtualDiskId,
    name: String,
    /// For a client, so another holder is asked to give it up.
    is_for_client: bool,
    /// But not if that serves it to clients, whom this one's can join.
    relay: Option<Arc<Relay>>,
}

/// Held for one attempt to get a share. It keeps the last miss, with when that was known.
type Turn = tokio::sync::Mutex<Option<(Instant, Miss)>>;

#[derive(Default)]
struct State {
    held: BTreeMap<VirtualDiskId, Arc<Holding>>,
    turns: BTreeMap<VirtualDiskId, Weak<Turn>>,
    /// Outlives a holding, so that a share's figures and its QoS debt do.
    traffic: BTreeMap<VirtualDiskId, Weak<Traffic>>,
    /// Made for the first share, so that a node without any accounts no memory to them.
    caches: Option<FileCaches>,
    /// When the next warning may be logged.
    quiet_until: Instant,
    is_stopping: bool,
    /// This node's NFS server, which has the locks.
    gateway: Option<Weak<dyn ForwardedService>>,
}

pub(super) struct Holder {
    env: Env,
    proxy: Proxy,
    /// Requests only read it.
    state: RwLock<State>,
}

/// The share as the root has it now, and who may hold it.
pub(super) async fn look_up(
    proxy: &Proxy,
    disk: VirtualDiskId,
    name: &str,
) -> Result<(DiskEntry, DedicatedProxies), FileError> {
    let listed = proxy.groups().disk_entries(Some(name), ROOT_TIMEOUT).await;
    let mut listed = listed.map_err(|error| root_unavailable(&error))?;
    let is_it = |entry: &DiskEntry| entry.record.disk == disk && entry.options.is_share();
    if !listed.entries.iter().any(is_it) {
        // The caller's list may predate a rename, and file handles outlive that.
        let all = proxy.groups().disk_entries(None, ROOT_TIMEOUT).await;
        listed = all.map_err(|error| root_unavailable(&error))?;
        listed.entries.retain(|entry| {
            is_it(entry) && entry.record.state == hedgerow_protocol::DiskState::Ready
        });
    }
    let entry = listed.entries.pop();
    let entry = entry.ok_or(FileError::Stale)?;
    entry.options.check().map_err(unavailable)?;
    Ok((entry, listed.dedicated_proxies().map_err(unavailable)?))
}

impl Holder {
    pub(super) fn new(proxy: Proxy) -> Arc<Self> {
        Arc::new(Self {
            env: proxy.env().clone(),
            proxy,
            state: RwLock::default(),
        })
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("no panic under this lock")
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("no panic under this lock")
    }

    pub(super) fn holding(&self, disk: VirtualDiskId) -> Option<Arc<Holding>> {
        self.state().held.get(&disk).cloned()
    }

    pub(super) fn set_gateway(&self, gateway: Weak<dyn ForwardedService>) {
        self.state_mut().gateway = Some(gateway);
    }

    fn holdings(&self) -> Vec<Arc<Holding>> {
        self.state().held.values().cloned().collect()
    }

    /// The file system of a share that clients are using here already.
    pub(super) fn held_for_client(&self, disk: VirtualDiskId) -> Option<FileSystem> {
        let state = self.state();
        let holding = state.held.get(&disk)?;
        holding.has_had_clients().then(|| holding.for_client())?
    }

    /// Applies changed settings, and releases what is deleted or is no longer this node's to serve.
    pub(super) fn follow(&self, listed: &Listed) {
        for holding in self.holdings() {
            match listed.get(holding.disk().id()) {
                Some(known) if known.is_served => holding.follow(known),
                Some(_) => holding.close(),
                // Any other may be newer than the list.
                None if holding.has_had_clients() => holding.note_deleted(),
                None => {}
            }
        }
    }

    pub(super) fn counters(&self) -> Vec<(String, FileCounters)> {
        let named = |one: &Arc<Holding>| Some((one.disk().record().name.clone(), one.counters()?));
        self.holdings().iter().filter_map(named).collect()
    }

    /// Where a client's requests go: here, unless there is a `relay`. The future may be dropped.
    pub(super) async fn open(
        self: &Arc<Self>,
        disk: VirtualDiskId,
        name: &str,
        relay: Option<Arc<Relay>>,
    ) -> Result<Route, FileError> {
        let wanted = Wanted {
            disk,
            name: name.to_owned(),
            is_for_client: true,
            relay,
        };
        let (began, turn) = (self.env.now(), self.turn(disk));
        let attempts = async {
            loop {
                match self.acquire(&turn, &wanted).await {
                    Ok(holding) => match holding.for_client() {
                        Some(files) => return Ok(Route::Here(files)),
                        // It is lost, or is that of a restore which has finished.
                        None => holding.close(),
                    },
                    Err(Miss::ServedBy(holder)) if wanted.relay.is_some() => {
                        return Ok(Route::Away(holder));
                    }
                    Err(Miss::Gone) => return Err(FileError::Stale),
                    Err(Miss::Standby(_)) => return Err(FileError::AccessDenied),
                    Err(Miss::Refused(text)) => return Err(unavailable(text)),
                    Err(Miss::HeldBy(node)) if self.env.now().since(began) >= HANDOVER_TIMEOUT => {
                        let node = self.proxy.groups().directory().node_name(node);
                        return Err(unavailable(format!("share {name} is in use at {node}")));
                    }
                    Err(_) => self.env.sleep(ATTEMPT_PAUSE).await,
                }
            }
        };
        let opened = self.env.timeout(OPEN_TIMEOUT, Box::pin(attempts)).await;
        opened.map_err(|_| unavailable(format!("share {name} is not attached yet")))?
    }

    pub(super) async fn answer(self: &Arc<Self>, call: ShareCall) -> HolderReply {
        let ShareCall { disk, name, action } = call;
        if action == ShareAction::Release {
            return self.hand_over(disk).await;
        }
        let wanted = Wanted {
            disk,
            name,
            is_for_client: false,
            relay: None,
        };
        let holding = match self.acquire(&self.turn(disk), &wanted).await {
            Ok(holding) => holding,
            Err(miss) => return miss.into(),
        };
        match action {
            ShareAction::Restore { step, data } => holding.restore(step, data).await,
            ShareAction::Locks => {
                let gateway = self.state().gateway.as_ref().and_then(Weak::upgrade);
                holding.locks(gateway).await
            }
            ShareAction::Visit | ShareAction::Release => holding.visit().await,
        }
    }

    async fn hand_over(&self, disk: VirtualDiskId) -> HolderReply {
        let Some(holding) = self.holding(disk) else {
            return HolderReply::TryAgain("it is not attached here for its files".into());
        };
        if !holding.close_if_unused() {
            return HolderReply::TryAgain("it is in use".into());
        }
        match self.env.timeout(RELEASE_TIMEOUT, holding.ended()).await {
            Ok(()) => HolderReply::Done,
            Err(_) => HolderReply::Unknown("it is still being released".into()),
        }
    }

    pub(super) async fn release(&self, disk: VirtualDiskId) -> bool {
        let Some(holding) = self.holding(disk) else {
            return true;
        };
        holding.close();
        (self.env.timeout(ROOT_TIMEOUT, holding.ended()).await).is_ok()
    }

    fn turn(&self, disk: VirtualDiskId) -> Arc<Turn> {
        let turns = &mut self.state_mut().turns;
        turns.retain(|_, turn| turn.strong_count() > 0);
        turns.get(&disk).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::<Turn>::default();
            turns.insert(disk, Arc::downgrade(&turn));
            turn
        })
    }

    /// The share's holding here, after one attempt at most.
    async fn acquire(
        self: &Arc<Self>,
        turn: &Arc<Turn>,
        wanted: &Wanted,
    ) -> Result<Arc<Holding>, Miss> {
        let turn = Arc::clone(turn).lock_owned().await;
        if let Some(holding) = self.holding(wanted.disk) {
            if !holding.is_closed() {
                return Ok(holding);
            }
            holding.ended().await;
        }
        let is_recent = |(known, _): &&(Instant, Miss)| self.env.now() < *known + ATTEMPT_PAUSE;
        if let Some((_, miss)) = turn.as_ref().filter(is_recent) {
            return Err(miss.clone());
        }
        let attempt = Arc::clone(self).take_turn(turn, wanted.clone());
        self.env.to_the_end("share-attach", attempt).await
    }

    async fn take_turn(
        self: Arc<Self>,
        mut turn: OwnedMutexGuard<Option<(Instant, Miss)>>,
        wanted: Wanted,
    ) -> Result<Arc<Holding>, Miss> {
        let found = Box::pin(self.find_or_attach(&wanted)).await;
        *turn = (found.as_ref().err()).map(|miss| (self.env.now(), miss.clone()));
        if wanted.is_for_client {
            self.note_attempt(&wanted, found.as_ref().err());
        }
        found
    }

    fn note_attempt(&self, wanted: &Wanted, miss: Option<&Miss>) {
        let share = (wanted.disk, wanted.name.as_str());
        let (cause, detail) = match miss {
            None | Some(Miss::Gone | Miss::ServedBy(_) | Miss::Standby(_)) => {
                return self.proxy.note_attached(wanted.disk);
            }
            Some(Miss::HeldBy(node)) => return self.proxy.note_held(share, *node),
            Some(Miss::NotYet(text)) => (ConditionCause::ATTACH, text),
            Some(Miss::Refused(text)) => (ConditionCause::KEY, text),
        };
        self.proxy.note_unattached(share, cause, detail.clone());
    }

    async fn find_or_attach(self: &Arc<Self>, wanted: &Wanted) -> Result<Arc<Holding>, Miss> {
        let (entry, proxies) = look_up(&self.proxy, wanted.disk, &wanted.name).await?;
        if let Some(standby) = entry.options.standby() {
            return Err(Miss::Standby(standby.refusal(&wanted.name)));
        }
        let (own, tenant) = (self.proxy.session(), entry.record.tenant);
        let may_hold = proxies.serves(own.node, tenant) && !self.state().is_stopping;
        match entry.record.attachments.first().map(|held| held.session) {
            Some(other) if other.node != own.node && wanted.is_for_client && may_hold => {
                if let Some(relay) = &wanted.relay
                    && let Some(holder) = relay.probe(other.node, wanted.disk).await
                {
                    return Err(Miss::ServedBy(holder));
                }
                self.ask_for(wanted, other.node).await?;
            }
            Some(other) if other.node != own.node => return Err(Miss::HeldBy(other.node)),
            Some(earlier) if earlier != own => {
                let text = "an earlier attachment has not ended yet";
                return Err(Miss::NotYet(text.into()));
            }
            _ if !may_hold => {
                let serves = |node| node != own.node && proxies.serves(node, tenant);
                let none = || Miss::NotYet("no proxy that may serve its tenant is up".into());
                let other = any_proxy(&self.env, self.proxy.groups(), serves);
                return Err(other.map_or_else(none, Miss::HeldBy));
            }
            // Detached; or attached here for a snapshot, or by an attachment that was lost.
            _ => {}
        }
        self.attach(entry).await
    }

    /// Asks the share's holder to release it.
    async fn ask_for(&self, wanted: &Wanted, node: NodeId) -> Result<(), Miss> {
        let groups = self.proxy.groups();
        let silent = || {
            let node = groups.directory().node_name(node);
            Miss::NotYet(format!("its holder, {node}, does not answer"))
        };
        let address = groups.directory().address_of(node).ok_or_else(silent)?;
        let request = NodeRequest::Share(Box::new(ShareCall {
            disk: wanted.disk,
            name: wanted.name.clone(),
            action: ShareAction::Release,
        }));
        let peer = Peer::new(address, node);
        match groups.node_request(&peer, &request, RELEASE_TIMEOUT).await {
            Some(NodeReply::Holder(HolderReply::Done)) => Ok(()),
            Some(NodeReply::Holder(HolderReply::TryAgain(_))) => Err(Miss::HeldBy(node)),
            _ => Err(silent()),
        }
    }

    /// Fails while this node holds too many shares, and releases one that is not in use.
    fn check_room(&self) -> Result<(), Miss> {
        if self.state().held.len() < HELD_MAX {
            return Ok(());
        }
        let mut held = self.holdings();
        held.sort_by_key(|holding| holding.used());
        let _one_or_none = held.iter().any(|holding| holding.close_if_unused());
        let text = format!("a node holds at most {HELD_MAX} shares");
        Err(Miss::NotYet(text))
    }

    fn traffic(&self, record: &DiskRecord) -> Arc<Traffic> {
        let all = &mut self.state_mut().traffic;
        all.retain(|_, traffic| traffic.strong_count() > 0);
        let known = all.get(&record.disk).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let traffic = Arc::new(Traffic::new(&self.proxy, record));
            all.insert(record.disk, Arc::downgrade(&traffic));
            traffic
        })
    }

    fn caches(&self) -> FileCaches {
        let caches = &mut self.state_mut().caches;
        (caches.get_or_insert_with(|| FileCaches::new(&self.env))).clone()
    }

    async fn attach(self: &Arc<Self>, entry: DiskEntry) -> Result<Arc<Holding>, Miss> {
        self.check_room()?;
        let (record, own) = (&entry.record, self.proxy.session().node);
        let disk = match self.proxy.attach_by_id(&record.name, record.disk).await {
            Ok(disk) => disk,
            Err(AttachError::Held { holder }) if holder.node != own => {
                return Err(Miss::HeldBy(holder.node));
            }
            Err(AttachError::NoSuchDisk(_)) => return Err(Miss::Gone),
            Err(AttachError::Key(error)) => {
                let text = format!("share {} cannot be attached: {error}", record.name);
                self.warn(&text);
                return Err(Miss::Refused(text));
            }
            Err(error) => return Err(Miss::NotYet(error.to_string())),
        };
        let (traffic, caches) = (self.traffic(record), self.caches());
        let starting = Holding::start(&self.proxy, &disk, Arc::clone(&traffic), &caches);
        let holding = starting.await.inspect_err(|_| {
            // Ended first, so that the next attempt gets a new generation.
            disk.detached();
            self.release_lost(disk.clone());
        })?;
        let mut state = self.state_mut();
        state.held.insert(record.disk, Arc::clone(&holding));
        if state.is_stopping {
            holding.close();
        }
        drop(state);
        let keeping = Arc::clone(self).keep(Arc::clone(&holding), traffic);
        self.env.spawn("share-holding", keeping);
        Ok(holding)
    }

    fn warn(&self, text: &str) {
        let (now, mut state) = (self.env.now(), self.state_mut());
        if now >= state.quiet_until {
            state.quiet_until = now + WARNING_PERIOD;
            drop(state);
            event!(self.env, Warn, "shares", "{text}");
        }
    }

    /// The root may still count an attachment that has ended here. A later one is not affected.
    fn release_lost(&self, disk: VirtualDisk) {
        let proxy = self.proxy.clone();
        self.env.spawn("share-release", async move {
            let _released_or_left_in_doubt = proxy.detach(&disk).await;
        });
    }

    async fn keep(self: Arc<Self>, holding: Arc<Holding>, traffic: Arc<Traffic>) {
        let is_released = holding.run().await;
        let disk = holding.disk().clone();
        self.state_mut().held.remove(&disk.id());
        holding.end();
        if !is_released {
            self.release_lost(disk);
        }
        let keeps_figures = holding.has_figures();
        drop(holding);
        if keeps_figures {
            let shown = Duration::from_secs(RATE_HISTORY_SECONDS.into());
            self.env.sleep(shown).await;
        }
        drop(traffic);
    }

    pub(super) async fn release_all(&self) {
        let held = self.holdings();
        held.iter().for_each(|holding| holding.close());
        join_all(held.iter().map(|holding| holding.ended())).await;
    }

    pub(super) async fn shutdown(&self) {
        self.state_mut().is_stopping = true;
        let held = self.holdings();
        if held.is_empty() {
            return;
        }
        held.iter().for_each(|holding| holding.close());
        let ended = join_all(held.iter().map(|holding| holding.ended()));
        let _settled_or_left_to_a_visit = self.env.timeout(SHUTDOWN_TIMEOUT, ended).await;
    }
}
