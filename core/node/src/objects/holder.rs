//! [`Holder`]: the buckets that this node holds, and where the others are.
//!
//! Invariants: a bucket has one [`Holding`] here at most, and the next is attached only when that
//! has ended; a bucket is attached only by a proxy that may serve its tenant; requests that arrive
//! together share one question to the root; an attachment that was granted is released.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::{Account, Env, Instant, NodeId, TenantId, VirtualDiskId};
use hedgerow_namespace::HeadCaches;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    ConditionCause, DedicatedProxies, DiskEntry, DiskRecord, IoStage, Liveness, ObjectAction,
    ObjectError, ObjectReply, RATE_HISTORY_SECONDS, Roles, StageTime,
};
use hedgerow_proxy::{AttachError, Proxy, Traffic, VirtualDisk};
use tokio::sync::OwnedMutexGuard;

use super::events::{Destinations, EventQueue};
use super::holding::{Holding, IF_QUIET};
use super::timing::HolderTimes;
use super::{Outcome, Parts, ROOT_TIMEOUT, Target, root_unavailable, unavailable};
use crate::roles::Running;

/// Buckets that one node holds at once. Each has tasks, caches and a report every few seconds.
const HELD_MAX: usize = 1024;
/// How long a clean stop waits for buckets to settle. The root's leader has the others visited.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a request is not served here.
#[derive(Clone)]
enum Miss {
    HeldBy(NodeId),
    Failed(ObjectError),
}

impl From<ObjectError> for Miss {
    fn from(error: ObjectError) -> Self {
        Self::Failed(error)
    }
}

/// Held while a bucket is looked up and attached. It keeps the last miss, with when that was asked.
type Turn = tokio::sync::Mutex<Option<(Instant, Miss)>>;

#[derive(Default)]
struct State {
    held: BTreeMap<VirtualDiskId, Arc<Holding>>,
    turns: BTreeMap<VirtualDiskId, Weak<Turn>>,
    /// Outlives a holding, so that a bucket's figures and its QoS debt do.
    traffic: BTreeMap<VirtualDiskId, Weak<Traffic>>,
    is_stopping: bool,
}

pub(super) struct Holder {
    env: Env,
    groups: GroupClient,
    running: Arc<Running>,
    own: NodeId,
    caches: HeadCaches,
    destinations: Arc<Destinations>,
    state: Mutex<State>,
}

/// The bucket as the root has it now, and who may hold it.
pub(super) async fn look_up(
    groups: &GroupClient,
    target: &Target,
) -> Result<(DiskEntry, DedicatedProxies), ObjectError> {
    let listed = groups.disk_entries(Some(&target.name), ROOT_TIMEOUT).await;
    let mut listed = listed.map_err(|error| root_unavailable(&error))?;
    let is_it = |entry: &DiskEntry| entry.record.disk == target.disk && entry.options.is_bucket();
    let entry = listed.entries.pop().filter(is_it);
    let entry = entry.ok_or(ObjectError::NoSuchBucket)?;
    entry.options.check().map_err(unavailable)?;
    Ok((entry, listed.dedicated_proxies().map_err(unavailable)?))
}

/// A proxy that is up and `is_wanted`; at random, so that a retry avoids one that has just died.
pub(crate) fn any_proxy(
    env: &Env,
    groups: &GroupClient,
    is_wanted: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let view = groups.directory().view();
    let proxies = (view.topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PROXY));
    let up = proxies.filter(|node| view.liveness_of(node) == Liveness::Up && is_wanted(node.node));
    let up: Vec<NodeId> = up.map(|node| node.node).collect();
    (!up.is_empty()).then(|| up[env.random("bucket-proxy").index(up.len())])
}

/// The answer of a bucket that nobody holds, for an action that is no reason to attach it.
fn without_holder(action: &ObjectAction) -> Option<Outcome> {
    match action {
        ObjectAction::Release | ObjectAction::Close(_) => Some(done()),
        ObjectAction::Write { .. }
        | ObjectAction::Lend { .. }
        | ObjectAction::Stored { .. }
        | ObjectAction::Read { .. } => Some(ObjectError::Interrupted.into()),
        _ => None,
    }
}

fn done() -> Outcome {
    Outcome::Served(Ok((ObjectReply::Done, Bytes::new())))
}

impl Holder {
    pub(super) fn new(parts: &Parts<'_>, destinations: Destinations) -> Arc<Self> {
        Arc::new(Self {
            env: parts.env.clone(),
            groups: parts.groups.clone(),
            running: Arc::clone(parts.running),
            own: parts.node,
            caches: HeadCaches::new(parts.env),
            destinations: Arc::new(destinations),
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn holding(&self, disk: VirtualDiskId) -> Option<Arc<Holding>> {
        self.state().held.get(&disk).cloned()
    }

    /// Those of the held buckets that have undelivered events.
    pub(super) fn event_queues(&self) -> Vec<EventQueue> {
        let state = self.state();
        let queues = state.held.values().map(|holding| holding.event_queue());
        queues.filter(|queue| queue.status.queued > 0).collect()
    }

    /// Serves a request if the bucket is held here or can be attached. The future may be dropped.
    pub(super) async fn serve(
        self: &Arc<Self>,
        target: &Target,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
    ) -> (Outcome, Vec<StageTime>) {
        let mut times = HolderTimes::begin(&self.env, self.own);
        let outcome = self.answer(target, action, data, payer, &mut times).await;
        (outcome, times.end())
    }

    async fn answer(
        self: &Arc<Self>,
        target: &Target,
        action: ObjectAction,
        data: Bytes,
        payer: Option<&Account>,
        times: &mut HolderTimes<'_>,
    ) -> Outcome {
        let holding = match self.holding(target.disk) {
            Some(holding) => holding,
            None => {
                let otherwise = without_holder(&action);
                let acquired = Box::pin(self.acquire(target, otherwise.is_none())).await;
                times.note(IoStage::Attach);
                match acquired {
                    Ok(Some(holding)) => holding,
                    Ok(None) => return otherwise.expect("it would have been attached"),
                    Err(Miss::HeldBy(node)) => return Outcome::HeldBy(node),
                    Err(Miss::Failed(error)) => return error.into(),
                }
            }
        };
        if action != ObjectAction::Release {
            return Outcome::Served(holding.serve(action, data, payer, times).await);
        }
        if data == IF_QUIET && !holding.is_quiet() {
            return ObjectError::Conflict.into();
        }
        holding.close();
        match self.env.timeout(ROOT_TIMEOUT, holding.ended()).await {
            Ok(true) => done(),
            _ => unavailable("the bucket is still being released").into(),
        }
    }

    fn turn(&self, disk: VirtualDiskId) -> Arc<Turn> {
        let turns = &mut self.state().turns;
        turns.retain(|_, turn| turn.strong_count() > 0);
        turns.get(&disk).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::<Turn>::default();
            turns.insert(disk, Arc::downgrade(&turn));
            turn
        })
    }

    /// The bucket's holding here. `None` if it is detached and the request never `attaches`.
    async fn acquire(
        self: &Arc<Self>,
        target: &Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let began = self.env.now();
        let turn = (self.env).timeout(ROOT_TIMEOUT, self.turn(target.disk).lock_owned());
        let waited = |_| unavailable("the root is slow to say who holds the bucket");
        let turn = turn.await.map_err(waited)?;
        if let Some(holding) = self.holding(target.disk) {
            return Ok(Some(holding));
        }
        if let Some((_, miss)) = turn.as_ref().filter(|(asked, _)| *asked > began) {
            return Err(miss.clone());
        }
        let attempt = Arc::clone(self).take_turn(turn, target.clone(), attaches);
        self.env.to_the_end("bucket-attach", attempt).await
    }

    async fn take_turn(
        self: Arc<Self>,
        mut turn: OwnedMutexGuard<Option<(Instant, Miss)>>,
        target: Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let asked = self.env.now();
        let found = self.find_or_attach(&target, attaches).await;
        *turn = found.as_ref().err().map(|miss| (asked, miss.clone()));
        if attaches {
            self.note_attempt(&target, found.as_ref().err());
        }
        found
    }

    fn note_attempt(&self, target: &Target, miss: Option<&Miss>) {
        let Some(proxy) = self.running.proxy() else {
            return;
        };
        let (cause, detail) = match miss {
            Some(Miss::Failed(ObjectError::Key(error))) => (ConditionCause::KEY, error.to_string()),
            Some(Miss::Failed(ObjectError::Unavailable(text))) => {
                (ConditionCause::ATTACH, text.clone())
            }
            // Requests are passed on to another holder.
            _ => return proxy.note_attached(target.disk),
        };
        proxy.note_unattached((target.disk, &target.name), cause, detail);
    }

    async fn find_or_attach(
        self: &Arc<Self>,
        target: &Target,
        attaches: bool,
    ) -> Result<Option<Arc<Holding>>, Miss> {
        let (entry, proxies) = look_up(&self.groups, target).await?;
        let record = entry.record;
        // A round may have a standby attached, but it has no holder.
        match entry.options.standby() {
            Some(_) if !attaches => return Ok(None),
            Some(standby) => return Err(ObjectError::Denied(standby.refusal(&record.name)).into()),
            None => {}
        }
        let proxy = self.running.proxy();
        let proxy = proxy.filter(|_| !self.state().is_stopping);
        let proxy = proxy.filter(|_| proxies.serves(self.own, record.tenant));
        let session = record.attachments.first().map(|held| held.session);
        match (session, proxy) {
            (Some(session), _) if session.node != self.own => Err(Miss::HeldBy(session.node)),
            // For a snapshot, say, or by an attachment that was lost.
            (Some(session), Some(proxy)) if attaches && session == proxy.session() => {
                self.attach(proxy, &record).await.map(Some)
            }
            (Some(_), _) => Err(unavailable("an earlier attachment has not ended yet").into()),
            (None, _) if !attaches => Ok(None),
            (None, Some(proxy)) => self.attach(proxy, &record).await.map(Some),
            (None, None) => Err(self.another_proxy(&proxies, record.tenant)),
        }
    }

    fn another_proxy(&self, proxies: &DedicatedProxies, tenant: TenantId) -> Miss {
        let serves = |node| node != self.own && proxies.serves(node, tenant);
        match any_proxy(&self.env, &self.groups, serves) {
            Some(node) => Miss::HeldBy(node),
            None => unavailable("no proxy that may serve the bucket's tenant is up").into(),
        }
    }

    /// Fails while this node holds too many buckets, and releases the one that was used longest ago.
    fn check_room(&self) -> Result<(), ObjectError> {
        let state = self.state();
        if state.held.len() < HELD_MAX {
            return Ok(());
        }
        let idle = (state.held.values()).filter_map(|one| Some((one.idle_since()?, one)));
        let (_, oldest) = (idle.min_by_key(|(since, _)| *since)).ok_or(ObjectError::Busy)?;
        oldest.close();
        Err(unavailable(format!(
            "a node holds at most {HELD_MAX} buckets"
        )))
    }

    fn traffic(&self, proxy: &Proxy, record: &DiskRecord) -> Arc<Traffic> {
        let all = &mut self.state().traffic;
        all.retain(|_, traffic| traffic.strong_count() > 0);
        all.get(&record.disk)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let traffic = Arc::new(Traffic::new(proxy, record));
                all.insert(record.disk, Arc::downgrade(&traffic));
                traffic
            })
    }

    async fn attach(
        self: &Arc<Self>,
        proxy: Proxy,
        record: &DiskRecord,
    ) -> Result<Arc<Holding>, Miss> {
        self.check_room()?;
        let disk = match proxy.attach_by_id(&record.name, record.disk).await {
            Ok(disk) => disk,
            Err(AttachError::Held { holder }) if holder.node != self.own => {
                return Err(Miss::HeldBy(holder.node));
            }
            Err(AttachError::NoSuchDisk(_)) => return Err(ObjectError::NoSuchBucket.into()),
            Err(AttachError::Key(error)) => return Err(ObjectError::Key(error).into()),
            Err(error) => return Err(unavailable(error).into()),
        };
        let traffic = self.traffic(&proxy, record);
        let starting = Holding::start(
            &self.env,
            &self.groups,
            &disk,
            Arc::clone(&traffic),
            (&self.caches, &self.destinations),
        );
        let holding = starting.await.inspect_err(|_| {
            // Ended first, so that the next attempt gets a new generation.
            disk.detached();
            self.release_lost(proxy.clone(), disk.clone());
        })?;
        self.state().held.insert(record.disk, Arc::clone(&holding));
        let keeping = Arc::clone(self).keep(proxy, Arc::clone(&holding), traffic);
        self.env.spawn("bucket-holding", keeping);
        Ok(holding)
    }

    /// The root may still count an attachment that has ended here. A later one is not affected.
    fn release_lost(&self, proxy: Proxy, disk: VirtualDisk) {
        self.env.spawn("bucket-release", async move {
            let _released_or_left_in_doubt = proxy.detach(&disk).await;
        });
    }

    async fn keep(self: Arc<Self>, proxy: Proxy, holding: Arc<Holding>, traffic: Arc<Traffic>) {
        let is_released = holding.run(&proxy).await;
        let disk = holding.disk().clone();
        self.state().held.remove(&disk.id());
        holding.end(is_released);
        if !is_released {
            self.release_lost(proxy, disk);
        }
        let keeps_figures = holding.has_figures();
        drop(holding);
        if keeps_figures {
            let shown = Duration::from_secs(RATE_HISTORY_SECONDS.into());
            self.env.sleep(shown).await;
        }
        drop(traffic);
    }

    pub(super) async fn shutdown(&self) {
        let held: Vec<Arc<Holding>> = {
            let mut state = self.state();
            state.is_stopping = true;
            state.held.values().cloned().collect()
        };
        if held.is_empty() {
            return;
        }
        held.iter().for_each(|holding| holding.close());
        let ended = join_all(held.iter().map(|holding| holding.ended()));
        let _settled_or_left_to_a_visit = self.env.timeout(SHUTDOWN_TIMEOUT, ended).await;
    }
}
