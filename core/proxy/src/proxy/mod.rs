//! [`Proxy`]: the session of one process; attaches disks, keeps the lease, detaches.

mod abandon;
mod attach;
pub(crate) mod gate;
pub(crate) mod in_doubt;
mod paired;
pub(crate) mod reclaim;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    BoxFuture, Env, KeyError, Knob, MemoryShare, NodeId, Phase, Random, VirtualDiskId, event,
};
use hedgerow_net::{GroupClient, GroupError, Rpc};
use hedgerow_protocol::{
    ConditionCause, DiskRecord, Grant, LEASE_RENEW_MS, Lineage, ProxySession, RootAnswer,
    RootCommand, RootOutcome, RootQuery, RootRefusal,
};

use crate::attachment::disk::{BACKOFF, VirtualDisk};
use crate::attachment::holder::Holds;
use crate::attachment::inflight::InflightOperations;
use crate::attachment::lease::Lease;
use crate::attachment::pause::Pauses;
use crate::attachment::term::{Term, grant_of};
use crate::cache::{ClientCache, ClientCacheConfig};
use crate::cipher::{HeldKeys, Keys, SecretKeys};
use crate::compaction::budget::Budget;
use crate::compaction::compactor::Compactor;
use crate::dedup::DedupPool;
use crate::metacache::CachePool;
use crate::metrics::IoMetrics;
use crate::metrics::heat::UnreportedHeat;
use crate::proxy::in_doubt::InDoubt;
use crate::stalls::{Stalls, Step};
use crate::write::commit::Committers;

/// How long a clean stop tries to settle and release each disk. The root and a quorum answer in
/// milliseconds when they answer at all, and the lease ends five seconds after the last renewal.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a release waits for the write log, which leaves time for the rest of it.
const LOG_CLOSE_TIMEOUT: Duration = Duration::from_millis(600);

/// Times of a proxy.
#[derive(Debug, Clone)]
pub struct ProxyConfig {
    /// How long an attach or detach is tried.
    pub attach_limit: Duration,
    /// How long one renewal is tried; the next begins when it ends.
    pub renew_limit: Duration,
}

impl Default for ProxyConfig {
    fn default() -> Self {
        Self {
            attach_limit: Duration::from_secs(10),
            renew_limit: Duration::from_secs(2),
        }
    }
}

/// Why a disk was not attached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// Check the name.
    #[error("no virtual disk is called {0:?}")]
    NoSuchDisk(String),
    /// Another proxy has it: wait for its release, or for the end of its lease (5 s).
    #[error("the disk is attached at node {}", holder.node)]
    Held {
        /// Who has it.
        holder: ProxySession,
    },
    /// Try again: the root did not answer in time, or this session has just ended.
    #[error("{0}")]
    TryAgain(String),
    /// See to the key service: the disk is encrypted, and its keys are not available.
    #[error(transparent)]
    Key(#[from] KeyError),
}

fn try_again(error: GroupError) -> AttachError {
    AttachError::TryAgain(error.to_string())
}

/// Whether whoever asks for an attachment will release it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// It will, so a holder request never does.
    Owned,
    /// It leaves that to others.
    Borrowed,
    /// As `Borrowed`, for a holder request. Nobody else gets a standby copy.
    Held,
}

struct Inner {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    committers: Arc<Committers>,
    budget: Arc<Budget>,
    cache_pool: Arc<CachePool>,
    client_cache: OnceLock<Arc<ClientCache>>,
    /// Set when the first deduplicating disk is attached.
    dedup_pool: OnceLock<Arc<DedupPool>>,
    metrics: Arc<IoMetrics>,
    config: ProxyConfig,
    heat: UnreportedHeat,
    gate: OnceLock<crate::Gate>,
    holds: Holds,
    held_keys: HeldKeys,
    secret_keys: SecretKeys,
    pauses: Pauses,
    stalls: Arc<Stalls>,
    state: Mutex<State>,
}

struct State {
    session: ProxySession,
    lease: Arc<Mutex<Lease>>,
    disks: BTreeMap<VirtualDiskId, VirtualDisk>,
    inflight: BTreeMap<VirtualDiskId, Weak<InflightOperations>>,
    in_doubt: BTreeMap<VirtualDiskId, InDoubt>,
    random: Random,
    /// Attaches asked for so far, under whichever session.
    attaches: u64,
    stopping: bool,
}

/// The proxy of one process.
#[derive(Clone)]
pub struct Proxy(Arc<Inner>);

impl Proxy {
    /// Starts the proxy of `node`; its session is drawn anew.
    #[must_use]
    pub fn start(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        node: NodeId,
        config: ProxyConfig,
    ) -> Self {
        let mut random = env.random("proxy-session");
        let session = ProxySession {
            node,
            incarnation: random.bits(),
        };
        let committers = Arc::new(Committers::new(env.clone(), rpc.clone(), groups.clone()));
        let proxy = Self(Arc::new(Inner {
            budget: Budget::new(env.clone(), Arc::clone(groups.directory())),
            cache_pool: CachePool::new(
                Knob::MetacacheBytes.of(env.tuning().share(MemoryShare::Metacache)),
            ),
            client_cache: OnceLock::new(),
            dedup_pool: OnceLock::new(),
            metrics: IoMetrics::new(env.clone(), node),
            secret_keys: SecretKeys::new(env.clone(), groups.clone()),
            env: env.clone(),
            rpc,
            groups,
            committers,
            config,
            heat: UnreportedHeat::default(),
            gate: OnceLock::new(),
            holds: Holds::default(),
            held_keys: HeldKeys::default(),
            pauses: Pauses::default(),
            stalls: Arc::default(),
            state: Mutex::new(State {
                session,
                lease: Arc::default(),
                disks: BTreeMap::new(),
                inflight: BTreeMap::new(),
                in_doubt: BTreeMap::new(),
                random,
                attaches: 0,
                stopping: false,
            }),
        }));
        let renewing = proxy.clone();
        env.spawn("proxy-lease", async move { renewing.keep_lease().await });
        let telling = proxy.clone();
        env.spawn("proxy-marks", async move { telling.tell_marks().await });
        proxy
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.state.lock().expect("no panic under this lock"))
    }

    /// Its node's seams.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// Its client of the groups.
    #[must_use]
    pub fn groups(&self) -> &GroupClient {
        &self.0.groups
    }

    /// The keys with which its node unwraps the secrets in the root's metadata.
    #[must_use]
    pub fn secret_keys(&self) -> &SecretKeys {
        &self.0.secret_keys
    }

    pub(crate) fn heat(&self) -> &UnreportedHeat {
        &self.0.heat
    }

    /// Starts the client cache, for the disks that are attached from now on. Only the first call has
    /// an effect, and none before the node is in a cluster.
    pub fn start_cache(&self, config: ClientCacheConfig) {
        let Some(cluster) = self.0.rpc.identity().cluster else {
            return;
        };
        self.0.client_cache.get_or_init(|| {
            let metacaches = Arc::clone(&self.0.cache_pool);
            Arc::new(ClientCache::start(&self.0.env, cluster, config, metacaches))
        });
    }

    pub(crate) fn client_cache(&self) -> Option<&Arc<ClientCache>> {
        self.0.client_cache.get()
    }

    fn dedup_pool(&self, disk: &VirtualDisk) -> Arc<DedupPool> {
        let pool = self.0.dedup_pool.get_or_init(|| {
            let limit_bytes = DedupPool::limit_bytes(self.env());
            self.0.cache_pool.set_aside(limit_bytes as u64);
            Arc::new(DedupPool::new(self.env(), disk.0.flash_cache().cloned()))
        });
        Arc::clone(pool)
    }

    /// The memory that the dedupe cache takes; `None` until a deduplicating disk is attached.
    #[must_use]
    pub fn dedup_cache_bytes(&self) -> Option<u64> {
        let pool = self.0.dedup_pool.get();
        pool.map(|pool| pool.cached_bytes() as u64)
    }

    pub(crate) fn holds(&self) -> &Holds {
        &self.0.holds
    }

    pub(crate) fn held_keys(&self) -> &HeldKeys {
        &self.0.held_keys
    }

    pub(crate) fn pauses(&self) -> &Pauses {
        &self.0.pauses
    }

    pub(crate) fn stalls(&self) -> &Stalls {
        &self.0.stalls
    }

    /// What outlasts attachments of this disk; forgotten when nobody has one or changes anything.
    pub(crate) fn inflight(&self, disk: VirtualDiskId) -> Arc<InflightOperations> {
        self.with(|state| {
            state.inflight.retain(|_, known| known.strong_count() > 0);
            let known = state.inflight.get(&disk).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let fresh = Arc::<InflightOperations>::default();
                state.inflight.insert(disk, Arc::downgrade(&fresh));
                fresh
            })
        })
    }

    /// A compactor for detached disks, under one limit with the compaction of attached ones.
    #[must_use]
    pub fn compactor(&self) -> Compactor {
        let (env, rpc, groups) = (
            self.env().clone(),
            self.0.rpc.clone(),
            self.groups().clone(),
        );
        let mut compactor = Compactor::with_budget(env, rpc, groups, Arc::clone(&self.0.budget));
        compactor.proxy = Some(self.clone());
        compactor.stalls = Arc::new(self.stalls().sibling());
        compactor
    }

    pub(crate) fn committers(&self) -> &Arc<Committers> {
        &self.0.committers
    }

    pub(crate) fn rpc(&self) -> &Rpc {
        &self.0.rpc
    }

    /// The counts and times of the requests that its gateways pass on.
    #[must_use]
    pub fn metrics(&self) -> &Arc<IoMetrics> {
        &self.0.metrics
    }

    /// The present session.
    #[must_use]
    pub fn session(&self) -> ProxySession {
        self.with(|state| state.session)
    }

    /// The disks attached here now.
    #[must_use]
    pub fn attached(&self) -> Vec<VirtualDisk> {
        self.with(|state| state.disks.values().cloned().collect())
    }

    /// The record of a disk, as the root has it now.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn find(&self, name: &str) -> Result<Option<DiskRecord>, GroupError> {
        self.find_boxed(name).await
    }

    #[inline(never)]
    fn find_boxed<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<DiskRecord>, GroupError>> {
        Box::pin(async move {
            let query = RootQuery::DiskByName(name.to_owned());
            match self
                .0
                .groups
                .root_query(query, self.0.config.attach_limit)
                .await?
            {
                RootAnswer::Disk(record) => Ok(record),
                _ => Err(GroupError::Unexpected {
                    group: hedgerow_protocol::ROOT_GROUP,
                }),
            }
        })
    }

    /// Attaches a paused disk again, so that it goes on as a writer above the snapshot's watermark.
    /// Returns when the attachment has its next term, or is lost.
    pub(crate) async fn renew_term(&self, disk: &VirtualDisk) {
        let _phase = self.0.env.phase(Phase::Attach);
        let _one = disk.0.inflight.attaching.lock().await;
        let (session, lease) = self.with(|state| (state.session, Arc::clone(&state.lease)));
        if disk.is_lost() || !Arc::ptr_eq(&lease, &disk.0.lease) {
            return disk.lose("its session has ended");
        }
        disk.0.state.expect_next_term();
        let (lost, asking) = (pin!(disk.lost()), pin!(self.next_grant(disk, session)));
        let Either::Right((granted, _)) = select(lost, asking).await else {
            // The root may grant it all the same.
            return self.with(|state| {
                if state.session == session {
                    state
                        .in_doubt
                        .insert(disk.id(), InDoubt::Grant(state.attaches));
                }
            });
        };
        let Some((grant, lineage)) = granted else {
            return;
        };
        // The holders of a clustered disk expect others in between, and cache no map.
        let is_next = disk.0.is_clustered() || grant.disk.generation.0 == disk.generation().0 + 1;
        if is_next && lineage.as_ref().and_then(Lineage::standby) == disk.standby() {
            disk.0.begin_term(Term::new(&grant, lineage));
        } else {
            // Something came between, so nothing that the attachment knows can be trusted.
            disk.lose("attached anew");
            let inflight = Arc::clone(&disk.0.inflight);
            let keys = Arc::clone(&disk.0.keys);
            self.keep(session, (lease, inflight), ((grant, lineage), keys));
        }
    }

    /// Asks until the root grants `disk` again. `None`: it never will, and the attachment is lost.
    async fn next_grant(
        &self,
        disk: &VirtualDisk,
        session: ProxySession,
    ) -> Option<(Grant, Option<Lineage>)> {
        let mut backoff = BACKOFF;
        let mut attach = self.attach_command(disk.id(), session);
        loop {
            let sent = self.0.env.now();
            let detail = match self.root(attach.clone()).await {
                Ok(outcome) if let Some(grant) = grant_of(&outcome) => {
                    disk.0.note_success(Step::Resume);
                    let mut lease = disk.0.lease.lock().expect("no panic under this lock");
                    lease.renewed(sent, self.0.env.now());
                    return Some(grant);
                }
                Ok(RootOutcome::Refused(
                    refusal @ (RootRefusal::LeaseEnded
                    | RootRefusal::Held { .. }
                    | RootRefusal::NoSuchDisk { .. }),
                )) => {
                    if refusal == RootRefusal::LeaseEnded {
                        self.end_session(session);
                    }
                    disk.lose(&refusal.to_string());
                    return None;
                }
                // A refused nonce is used up.
                Ok(outcome) => {
                    attach = self.attach_command(disk.id(), session);
                    format!("the root answered {outcome:?}")
                }
                // The same nonce again raises the generation only once.
                Err(error) => error.to_string(),
            };
            let detail = format!("writes stay paused after a snapshot: {detail}");
            (disk.0).note_failure(Step::Resume, ConditionCause::ATTACH, detail);
            disk.0.pause(&mut backoff, None).await;
        }
    }

    /// Asks the root for a disk, under a nonce of its own.
    pub(crate) async fn grant(&self, disk: VirtualDiskId) -> Result<RootOutcome, GroupError> {
        self.root(self.attach_command(disk, self.session())).await
    }

    fn attach_command(&self, disk: VirtualDiskId, session: ProxySession) -> RootCommand {
        let nonce = self.with(|state| {
            state.attaches += 1;
            state.attaches
        });
        RootCommand::Attach {
            disk,
            session,
            nonce,
        }
    }

    pub(crate) async fn root(&self, command: RootCommand) -> Result<RootOutcome, GroupError> {
        let limit = self.0.config.attach_limit;
        self.0.groups.root_command(command, limit).await
    }

    /// What the root did not answer yet.
    pub(crate) fn in_doubt(&self) -> Vec<(VirtualDiskId, InDoubt)> {
        self.with(|state| {
            state
                .in_doubt
                .iter()
                .map(|(disk, end)| (*disk, *end))
                .collect()
        })
    }

    /// Notes what the root is about to be asked.
    fn mark_in_doubt(&self, disk: VirtualDiskId, end: InDoubt) {
        self.with(|state| {
            let in_doubt = state.in_doubt.entry(disk).or_insert(end);
            *in_doubt = end.max(*in_doubt);
        });
    }

    /// The grant of this disk that is in doubt, if one is.
    pub(crate) fn grant_in_doubt(&self, disk: VirtualDiskId) -> Option<InDoubt> {
        let end = self.with(|state| state.in_doubt.get(&disk).copied());
        end.filter(|end| matches!(end, InDoubt::Grant(_)))
    }

    /// The root has answered, unless something else of the disk is in doubt by now.
    pub(crate) fn resolved(&self, disk: VirtualDiskId, end: InDoubt) {
        self.with(|state| {
            if state.in_doubt.get(&disk) == Some(&end) {
                state.in_doubt.remove(&disk);
            }
        });
    }

    fn keep(
        &self,
        session: ProxySession,
        (lease, inflight): (Arc<Mutex<Lease>>, Arc<InflightOperations>),
        (grant, keys): ((Grant, Option<Lineage>), Arc<Keys>),
    ) -> VirtualDisk {
        let id = grant.0.disk.disk;
        let disk = VirtualDisk::new(
            self.0.env.clone(),
            self.0.rpc.clone(),
            self.0.groups.clone(),
            Arc::clone(&self.0.committers),
            lease,
            inflight,
            (grant, keys),
        );
        disk.0.stalls.get_or_init(|| Arc::clone(&self.0.stalls));
        disk.0.use_cache(self.client_cache());
        disk.0.start_dedup(|| self.dedup_pool(&disk));
        disk.start(Arc::clone(&self.0.budget), &self.0.cache_pool);
        let (replaced, current) = self.with(|state| {
            (
                state.disks.insert(id, disk.clone()),
                state.session == session,
            )
        });
        if let Some(replaced) = replaced {
            replaced.lose("attached anew");
        }
        if !current {
            disk.lose("its session has ended");
        }
        disk
    }

    /// Releases a disk: waits for what is under way, and until nothing of an earlier holder can
    /// take effect any more, then lets others attach it.
    ///
    /// # Errors
    /// [`AttachError::TryAgain`]: a shard or the root did not answer. The root is asked again until it
    /// answers, or the lease ends. Where a shard did not, the disk is still attached, for the caller to use
    /// or to release again ([`Proxy::release`]): nobody else gets it before.
    pub async fn detach(&self, disk: &VirtualDisk) -> Result<(), AttachError> {
        self.detach_boxed(disk).await
    }

    #[inline(never)]
    fn detach_boxed<'a>(&'a self, disk: &'a VirtualDisk) -> BoxFuture<'a, Result<(), AttachError>> {
        Box::pin(async move {
            disk.idle().await;
            let settled = self
                .0
                .env
                .timeout(self.0.config.attach_limit, disk.settled());
            match settled.await {
                // Fenced: it is somebody else's by now, and the release below changes nothing.
                Ok(Ok(()) | Err(_)) => {}
                Err(elapsed) => {
                    let text = format!("its containers are not all fenced yet: {elapsed}");
                    return Err(AttachError::TryAgain(text));
                }
            }
            let _unpaused = disk.0.unpaused().await;
            self.detach_settled(disk).await
        })
    }

    /// The rest of a detach. The caller keeps the term from changing.
    pub(crate) async fn detach_settled(&self, disk: &VirtualDisk) -> Result<(), AttachError> {
        self.0.heat.collect(&disk.0);
        // A log that does not drain in time is left to the next holder.
        let closing = disk.0.log.close(&disk.0);
        let _closed_or_overdue = self.0.env.timeout(LOG_CLOSE_TIMEOUT, closing).await;
        disk.0.stop_compaction().await;
        disk.0.close_staged().await;
        disk.0.flush_manifests().await;
        disk.0.save_maps_at_detach().await;
        // What was overwritten under marks that no commit carried could not be freed before somebody
        // attaches the disk again, if anybody does. A shard that gives no answer is not waited for.
        let told = disk.tell_low_water(None);
        let told = self.0.env.timeout(self.0.config.attach_limit, told).await;
        if let Err(elapsed) = told {
            let name = &disk.record().name;
            event!(self.0.env, Warn, "proxy", "{name}: its marks: {elapsed}");
        }
        if !disk.is_lost() {
            self.held_keys().forget(disk.id());
        }
        disk.detached();
        self.with(|state| {
            if state
                .disks
                .get(&disk.id())
                .is_some_and(|kept| kept.writer() == disk.writer())
            {
                state.disks.remove(&disk.id());
            }
        });
        let (disk, writer) = (disk.id(), disk.writer());
        let end = InDoubt::Release(writer);
        self.mark_in_doubt(disk, end);
        self.root(RootCommand::Detach { disk, writer })
            .await
            .map_err(try_again)?;
        self.resolved(disk, end);
        Ok(())
    }

    /// Releases a disk in the background, however long that takes: for whoever does not wait for it.
    pub fn release(&self, disk: VirtualDisk) {
        let proxy = self.clone();
        self.0.env.spawn("proxy-release", async move {
            // Each time it waits for what was lacking.
            while !disk.is_lost() && proxy.detach(&disk).await.is_err() {}
        });
    }

    /// Releases everything, within [`RELEASE_TIMEOUT`]; for a clean stop. What cannot be released by
    /// then (a write without a quorum, a root without a leader) is left to the end of the lease.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await;
    }

    #[inline(never)]
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.with(|state| state.stopping = true);
            self.pauses().resume_all();
            let releasing = self.attached().into_iter().map(|disk| async move {
                let release = self.0.env.timeout(RELEASE_TIMEOUT, self.detach(&disk));
                let text = match release.await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => error.to_string(),
                    Err(elapsed) => elapsed.to_string(),
                };
                disk.lose("the node is stopping");
                let name = &disk.record().name;
                event!(self.0.env, Warn, "proxy", "{name}: not released: {text}");
            });
            join_all(releasing).await;
            if let Some(cache) = self.client_cache() {
                cache.flash().close().await;
            }
        })
    }

    fn end_session(&self, session: ProxySession) {
        let ended = self.with(|state| {
            if state.session != session {
                return Vec::new();
            }
            let mut lease = state.lease.lock().expect("no panic under this lock");
            lease.ended();
            let next = *lease;
            drop(lease);
            state.session.incarnation = state.random.bits();
            state.lease = Arc::new(Mutex::new(next));
            // Whatever the root had of it is gone.
            state.in_doubt.clear();
            std::mem::take(&mut state.disks).into_values().collect()
        });
        if active(Mutant::EndedLeaseKeepsDisks) {
            return;
        }
        for disk in ended {
            disk.lose("the lease was ended");
        }
    }

    async fn keep_lease(&self) {
        let period = Duration::from_millis(LEASE_RENEW_MS);
        loop {
            let began = self.0.env.now();
            let (session, lease, wanted) = self.with(|state| {
                let wanted = !state.disks.is_empty();
                (state.session, Arc::clone(&state.lease), wanted)
            });
            if self.with(|state| state.stopping && state.disks.is_empty()) {
                return;
            }
            if wanted {
                self.renew(session, &lease).await;
            }
            self.0.env.sleep_until(began + period).await;
        }
    }

    /// Tells shards the low-water marks of idle containers and follows policy changes, apart from
    /// the lease: a silent shard must not delay a renewal.
    async fn tell_marks(&self) {
        for round in (0..).take_while(|_| !self.with(|state| state.stopping)) {
            self.0
                .env
                .sleep(Duration::from_millis(LEASE_RENEW_MS))
                .await;
            let live = self.attached().into_iter().filter(|disk| !disk.is_lost());
            (self.held_keys()).sweep(self.0.env.now(), live.map(|disk| disk.id()));
            self.refresh_policies().await;
            self.report_heat();
            self.0.stalls.expire(self.0.env.now());
            for disk in self.attached() {
                disk.0.maintain_cache();
                disk.tell_low_water(Some(round)).await;
            }
            self.resolve_in_doubt().await;
        }
    }

    async fn renew(&self, session: ProxySession, lease: &Mutex<Lease>) {
        let _phase = self.0.env.phase(Phase::Renewal);
        let sent = self.0.env.now();
        let renewed = self
            .0
            .groups
            .root_command(RootCommand::Renew(session), self.0.config.renew_limit);
        match renewed.await {
            Ok(RootOutcome::Renewed { .. }) => {
                let received = self.0.env.now();
                lease
                    .lock()
                    .expect("no panic under this lock")
                    .renewed(sent, received);
            }
            Ok(RootOutcome::Refused(RootRefusal::LeaseEnded)) => {
                // It ended between the sending and now: by then it must have run out.
                let now = self.0.env.now();
                let stood = lease.lock().expect("no panic under this lock").holds(now);
                if stood {
                    let text = "the lease was ended while it stood";
                    event!(self.0.env, Error, "proxy", "{session:?}: {text}");
                }
                self.end_session(session);
            }
            Ok(other) => event!(self.0.env, Warn, "proxy", "renewal: {other:?}"),
            Err(error) => event!(self.0.env, Warn, "proxy", "renewal: {error}"),
        }
    }
}
