//! [`Holder`]: the shares that this node holds, and how it gets the others.
//!
//! Invariants: a share is attached again only when its last [`Holding`] has ended, and only by a
//! proxy that may serve its tenant; a share is evicted only if no such proxy has room, and a full node
//! takes none from another; requests that arrive together share one attempt.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use hedgerow_env::{Env, Instant, NodeId, VirtualDiskId, event};
use hedgerow_namespace::files::{
    FileCaches, FileCounters, FileError, FileSystem, ForwardedService, RemoteHolder, Route,
};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    ConditionCause, DedicatedProxies, DiskEntry, DiskRecord, DiskState, HeldKind, HolderReply,
    LEASE_WAIT_MS, NodeReply, NodeRequest, ShareAction, ShareCall,
};
use hedgerow_proxy::Proxy;

use super::holding::{Holding, YIELD_TIME};
use super::listing::Listed;
use super::relay::Relay;
use super::unavailable;
use crate::holding::{
    Holdings, ROOT_TIMEOUT, Turn, TurnGuard, Unattached, Vacancies, any_proxy, find_entry,
};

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

impl From<Unattached> for Miss {
    fn from(unattached: Unattached) -> Self {
        match unattached {
            Unattached::HeldBy(node) => Self::HeldBy(node),
            Unattached::Gone => Self::Gone,
            Unattached::Key { name, error } => {
                Self::Refused(format!("share {name} cannot be attached: {error}"))
            }
            Unattached::NotYet(text) => Self::NotYet(text),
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

#[derive(Default)]
struct State {
    /// Made for the first share, so that a node without any accounts no memory to them.
    caches: Option<FileCaches>,
    /// When the next warning may be logged.
    quiet_until: Instant,
    /// This node's NFS server, which has the locks.
    gateway: Option<Weak<dyn ForwardedService>>,
}

pub(super) struct Holder {
    env: Env,
    proxy: Proxy,
    pub(super) held: Arc<Holdings<Holding>>,
    vacancies: Vacancies,
    state: Mutex<State>,
}

/// The share as the root has it now, and who may hold it.
pub(super) async fn look_up(
    proxy: &Proxy,
    disk: VirtualDiskId,
    name: &str,
) -> Result<(DiskEntry, DedicatedProxies), FileError> {
    let is_it = |entry: &DiskEntry| entry.record.disk == disk && entry.options.is_share();
    let named = find_entry(proxy.groups(), Some(name), is_it).await;
    if let Some(found) = named.map_err(unavailable)? {
        return Ok(found);
    }
    // The caller's list may predate a rename, and file handles outlive that.
    let is_ready = |entry: &DiskEntry| is_it(entry) && entry.record.state == DiskState::Ready;
    let renamed = find_entry(proxy.groups(), None, is_ready).await;
    renamed.map_err(unavailable)?.ok_or(FileError::Stale)
}

impl Holder {
    pub(super) fn new(proxy: Proxy) -> Arc<Self> {
        Arc::new(Self {
            env: proxy.env().clone(),
            held: Holdings::new(proxy.env()),
            vacancies: Vacancies::new(proxy.env(), HeldKind::Shares),
            proxy,
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(super) fn set_gateway(&self, gateway: Weak<dyn ForwardedService>) {
        self.state().gateway = Some(gateway);
    }

    /// The file system of a share that clients are using here already.
    pub(super) fn held_for_client(&self, disk: VirtualDiskId) -> Option<FileSystem> {
        let holding = self.held.get(disk)?;
        holding.has_had_clients().then(|| holding.for_client())?
    }

    /// Applies changed settings, and releases what is deleted or is no longer this node's to serve.
    pub(super) fn follow(&self, listed: &Listed) {
        for holding in self.held.all() {
            match listed.get(holding.life.disk.id()) {
                Some(known) if known.is_served => holding.follow(known),
                Some(_) => holding.life.close(),
                // Any other may be newer than the list.
                None if holding.has_had_clients() => holding.note_deleted(),
                None => {}
            }
        }
    }

    pub(super) fn counters(&self) -> Vec<(String, FileCounters)> {
        let named =
            |one: &Arc<Holding>| Some((one.life.disk.record().name.clone(), one.counters()?));
        self.held.all().iter().filter_map(named).collect()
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
        let (began, turn) = (self.env.now(), self.held.turn(disk));
        let attempts = async {
            loop {
                match self.acquire(&turn, &wanted).await {
                    Ok(holding) => match holding.for_client() {
                        Some(files) => return Ok(Route::Here(files)),
                        // It is lost, or is that of a restore which has finished.
                        None => holding.life.close(),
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

    /// Serves a share to the clients of a node that has no room for it: if it is held here, or if it
    /// is detached and this node has room.
    pub(super) async fn take(
        self: &Arc<Self>,
        disk: VirtualDiskId,
        name: &str,
    ) -> Option<FileSystem> {
        if self.held.get(disk).is_none() && self.held.is_full() {
            return None;
        }
        let wanted = Wanted {
            disk,
            name: name.to_owned(),
            is_for_client: false,
            relay: None,
        };
        let holding = self.acquire(&self.held.turn(disk), &wanted).await;
        holding.ok()?.for_client()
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
        let holding = match self.acquire(&self.held.turn(disk), &wanted).await {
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
        let Some(holding) = self.held.get(disk) else {
            return HolderReply::TryAgain("it is not attached here for its files".into());
        };
        if !holding.close_if_unused() {
            return HolderReply::TryAgain("it is in use".into());
        }
        match self
            .env
            .timeout(RELEASE_TIMEOUT, holding.life.ended())
            .await
        {
            Ok(_is_confirmed) => HolderReply::Done,
            Err(_) => HolderReply::Unknown("it is still being released".into()),
        }
    }

    pub(super) async fn release(&self, disk: VirtualDiskId) -> bool {
        let Some(holding) = self.held.get(disk) else {
            return true;
        };
        holding.life.close();
        let ended = self.env.timeout(ROOT_TIMEOUT, holding.life.ended());
        ended.await.is_ok()
    }

    /// The share's holding here, after one attempt at most.
    async fn acquire(
        self: &Arc<Self>,
        turn: &Arc<Turn<Miss>>,
        wanted: &Wanted,
    ) -> Result<Arc<Holding>, Miss> {
        let turn = Arc::clone(turn).lock_owned().await;
        if let Some(holding) = self.held.get(wanted.disk) {
            if !holding.life.state().is_closed() {
                return Ok(holding);
            }
            holding.life.ended().await;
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
        mut turn: TurnGuard<Miss>,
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

    async fn find_or_attach(&self, wanted: &Wanted) -> Result<Arc<Holding>, Miss> {
        let (entry, proxies) = look_up(&self.proxy, wanted.disk, &wanted.name).await?;
        if let Some(standby) = entry.options.standby() {
            return Err(Miss::Standby(standby.refusal(&wanted.name)));
        }
        let (own, tenant) = (self.proxy.session(), entry.record.tenant);
        let may_hold = proxies.serves(own.node, tenant) && !self.held.is_stopping();
        match entry.record.attachments.first().map(|held| held.session) {
            Some(other) if other.node != own.node && wanted.is_for_client && may_hold => {
                if let Some(holder) = self.join(wanted, other.node).await {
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
            // Attached here for a snapshot, or by an attachment that was lost.
            Some(_) => return self.attach(&entry.record).await,
            None => {}
        }
        if self.held.is_full() {
            let may_hold = |node| node != own.node && proxies.serves(node, tenant);
            self.pass_on(wanted, may_hold).await?;
        }
        self.attach(&entry.record).await
    }

    /// The attachment at `holder` that this node's clients are to use, if any.
    async fn join(&self, wanted: &Wanted, holder: NodeId) -> Option<RemoteHolder> {
        let relay = wanted.relay.as_ref()?;
        if self.held.is_full()
            && let Some(remote) = relay.hand_to(holder, wanted.disk).await
        {
            return Some(remote);
        }
        relay.probe(holder, wanted.disk).await
    }

    /// Finds another node for a detached share, and returns that as a miss. `Ok` if none has room.
    async fn pass_on(
        &self,
        wanted: &Wanted,
        may_hold: impl Fn(NodeId) -> bool,
    ) -> Result<(), Miss> {
        // A node with room may not export the share.
        let mut refused = Vec::new();
        loop {
            let is_left = |node| may_hold(node) && !refused.contains(&node);
            let Some(node) = self
                .vacancies
                .take(self.proxy.groups(), wanted.disk, is_left)
                .await
            else {
                return Ok(());
            };
            match &wanted.relay {
                None if wanted.is_for_client => return Ok(()),
                None => return Err(Miss::HeldBy(node)),
                Some(relay) => match relay.hand_to(node, wanted.disk).await {
                    Some(holder) => return Err(Miss::ServedBy(holder)),
                    None => refused.push(node),
                },
            }
        }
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

    fn caches(&self) -> FileCaches {
        let caches = &mut self.state().caches;
        (caches.get_or_insert_with(|| FileCaches::new(&self.env))).clone()
    }

    async fn attach(&self, record: &DiskRecord) -> Result<Arc<Holding>, Miss> {
        let attaching = self.held.attach(&self.proxy, record, |life, traffic| {
            Holding::start(life, traffic, self.caches())
        });
        let attached = attaching.await;
        if let Err(Miss::Refused(text)) = &attached {
            self.warn(text);
        }
        attached
    }

    fn warn(&self, text: &str) {
        let (now, mut state) = (self.env.now(), self.state());
        if now >= state.quiet_until {
            state.quiet_until = now + WARNING_PERIOD;
            drop(state);
            event!(self.env, Warn, "shares", "{text}");
        }
    }
}
