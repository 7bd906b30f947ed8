//! [`PagesHost`]: every replica of one node.
//!
//! Invariants: a replica is in the registry, durably, before it runs, and its state file exists,
//! durably, before that; a retired number never runs again; a replica whose log or state is damaged
//! does not run until it is mended, or is retired, durably, before this start shows anything, while
//! the others go on; a journal that stops halts the node.
//! Does not: decide where replicas belong (the root does), repair (`log_repair`, `state_repair`), wait for room (`reserve`), or
//! leave (`retire`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use hedgerow_disk::journal::{
    CLOSED, DamagedRange, HeaderCopy, Journal, RecoveredRecord, StreamTag,
};
use hedgerow_disk::{Reserve, Store, VerifiedConfig, descriptors};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    AbortOnDrop, BoxFuture, DiskError, Env, GroupId, HaltReason, NodeId, ReplicaNumber, StoreId,
    event, with_current_env,
};
use hedgerow_net::{Rpc, ServiceId};
use hedgerow_protocol::{GroupMember, MemberId, SERVICE_LOG, SERVICE_QUIET, SERVICE_RAFT};
use openraft::Raft;

use super::backend::{Health, Trouble};
use super::compaction::{compact_states, merge_runs};
use super::copy_forward::copy_forward;
use super::durability_audit::ReplicaLife;
use super::failover::Failover;
use super::host_config::{DamagedReplica, HostConfig, HostError, Machines};
use super::log::{Log, LogHandle};
use super::log_core::LogCore;
use super::log_record::Header;
use super::log_repair::LogRepair;
use super::machine::StateHandle;
use super::memory::{Grant, Memory};
use super::network::{Addresses, Network};
use super::quiesce::{QuiesceService, Quiescence, rounds};
use super::recovery::{Judged, LogDamage, recover_log};
use super::registry::{Key, REGISTRY_STREAM, Registry, ReplicaRecord};
use super::replica::{Replica, ReplicaHandle};
use super::reserve::{Pace, keep_reserve, new_reserve};
use super::retire::Departing;
use super::scrub::ScrubJob;
use super::serve::{LogService, RaftService};
use super::state_names::{STATE_SUFFIX, state_name, state_owner};
use super::state_repair::Voters;
use super::state_source::OpenViews;
use super::store::StateStore;
use super::timing::RaftTiming;
use crate::replica::GroupReplica;
use crate::state::{Machine, StateError};

pub(crate) struct HostState {
    pub(crate) env: Env,
    pub(crate) rpc: Rpc,
    pub(crate) store: StoreId,
    pub(crate) node: NodeId,
    pub(crate) journal: Journal,
    pub(crate) directory: String,
    pub(super) timing: RaftTiming,
    pub(super) verified: VerifiedConfig,
    pub(super) memory: Arc<Memory>,
    /// Whether states may have the format of feature level 18.
    pub(super) allows_runs: AtomicBool,
    pub(crate) reserve: Reserve,
    pub(crate) addresses: Addresses,
    pub(crate) registry: Registry,
    running: Mutex<BTreeMap<GroupId, Arc<Replica>>>,
    damaged: Mutex<BTreeMap<GroupId, DamagedReplica>>,
    /// Logs that wait for entries of their peers, or for a state.
    pub(crate) healing: Mutex<BTreeMap<GroupId, LogRepair>>,
    /// Retired replicas that their groups may still count as members.
    pub(crate) departing: Mutex<BTreeMap<GroupId, Departing>>,
    /// Replicas that are registered since this start and whose states could not be opened for the first
    /// time: nothing of them has run, and another attempt begins anew.
    unopened: Mutex<BTreeSet<GroupId>>,
    /// Replicas whose damaged logs wait to be judged until their states can be opened.
    pub(crate) unjudged: Mutex<BTreeMap<GroupId, AbortOnDrop>>,
    /// How long to wait before replicas are started again that found no room.
    pub(crate) paces: Mutex<BTreeMap<GroupId, Pace>>,
    /// Where replicas with damaged states look for their peers.
    pub(super) voters: OnceLock<Voters>,
    /// The states that such peers are copying from here.
    pub(super) views: OpenViews,
    /// The pool, if nobody else scrubs its journal.
    pub(super) scrubbed_pool: OnceLock<Store>,
    /// The operator's newest scrub.
    pub(super) scrub: Mutex<ScrubJob>,
    /// One start or retirement at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
}

impl HostState {
    /// The replica of `group` that runs here.
    pub(crate) fn running(&self, group: GroupId) -> Option<Arc<Replica>> {
        self.all_running().get(&group).cloned()
    }

    /// The log of `group` here, of a replica that runs or waits for entries.
    pub(crate) fn log(&self, group: GroupId) -> Option<Arc<Log>> {
        let running = self.running(group).map(|replica| Arc::clone(&replica.log));
        running.or_else(|| self.healing_log(group))
    }

    pub(crate) fn all_running(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Replica>>> {
        self.running.lock().expect("no panic under this lock")
    }

    pub(crate) fn all_damaged(&self) -> MutexGuard<'_, BTreeMap<GroupId, DamagedReplica>> {
        self.damaged.lock().expect("no panic under this lock")
    }

    fn all_unopened(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.unopened.lock().expect("no panic under this lock")
    }

    pub(super) fn state_path(&self, group: GroupId, replica: ReplicaNumber) -> String {
        format!("{}/{}", self.directory, state_name(group, replica))
    }

    /// Runs the replica `me` of `group` on its log and the state beside it.
    pub(crate) async fn run(
        self: &Arc<Self>,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
    ) -> Result<Arc<Replica>, HostError> {
        let state = log.state();
        state.store.reopen();
        check_reach(&log, &state).map_err(HostError::State)?;
        state.check_level().await.map_err(HostError::State)?;
        let config = self
            .timing
            .config(group.to_string())
            .map_err(HostError::Configuration)?;
        let network = Network {
            env: self.env.clone(),
            rpc: self.rpc.clone(),
            addresses: Arc::clone(&self.addresses),
            append_timeout: self.timing.append,
            group,
            member: me.member,
            archive: Arc::clone(&state.archive),
            directory: self.directory.clone(),
        };
        ReplicaLife::leave(&self.env, group, me.member, log.promises());
        let storage = LogHandle(Arc::clone(&log));
        let (id, config, machine) = (me.member, Arc::new(config), state.clone());
        let clients = network.clone();
        let starting = async move { Raft::new(id, config, clients, storage, machine).await };
        // openraft finds its node in the task; whoever polls this may be no task of the node.
        let env = self.env.with_looks(self.timing.looks());
        let raft = with_current_env(env, Box::pin(starting))
            .await
            .map_err(|fatal| HostError::Raft(fatal.to_string()))?;
        let requests = self.journal.copy_forward_requests(StreamTag::raft(group));
        let copying = copy_forward(
            self.env.clone(),
            requests,
            Arc::clone(&log),
            Some(raft.clone()),
        );
        let copying = self.env.spawn("raft-copy-forward", copying);
        let watching = self.watch_state(group, me.member, Arc::clone(state.store.health()));
        let merging = merge_runs(&self.env, &state.store);
        let replica = Arc::new(Replica {
            env: self.env.clone(),
            group,
            me,
            raft,
            state,
            log,
            network,
            failover: Failover::new(self.timing.election_min, self.env.now()),
            quiet: Quiescence::default(),
            proposals: super::counters::proposals(&self.env, group),
            _tasks: [copying.abort_on_drop(), watching, merging],
        });
        replica.state.archive.attach(&replica);
        self.all_running().insert(group, Arc::clone(&replica));
        // Exported from zero, so that the first election shows as an increase.
        super::counters::elections(&self.env, group).add(0);
        let member = replica.me.member;
        event!(self.env, Info, "raft", "{group} runs as {member}");
        Ok(replica)
    }

    /// Stops the replica until its state is repaired, has room again, or can be read again.
    fn watch_state(
        self: &Arc<Self>,
        group: GroupId,
        member: MemberId,
        health: Arc<Health>,
    ) -> AbortOnDrop {
        let host = Arc::downgrade(self);
        let watching = async move {
            let trouble = health.trouble().await;
            let Some(shared) = host.upgrade() else { return };
            let given_up = match health.is_unreadable() {
                true => shared.note_unreadable(group),
                false => None,
            };
            // A task of its own: this one ends with the replica.
            let env = shared.env.clone();
            match trouble {
                Trouble::Damage => env.spawn("raft-damaged", async move {
                    shared.repair_running(group, member).await;
                }),
                Trouble::Waits => env.spawn("raft-room", async move {
                    match given_up {
                        Some(reason) => shared.condemn_running(group, member, reason).await,
                        None => shared.rest(group, member).await,
                    }
                }),
            };
        };
        self.env.spawn("raft-state-watch", watching).abort_on_drop()
    }

    /// The log `core` of `me`, with the state `store` beside it, if there was room to open that.
    fn start_log(
        &self,
        group: GroupId,
        me: &GroupMember,
        core: LogCore,
        store: Option<StateStore>,
        machine: Arc<dyn Machine>,
    ) -> Arc<Log> {
        let state = store.map(|store| StateHandle::new(self.env.clone(), group, store, machine));
        let journal = self.journal.clone();
        let kept_entries = self.timing.kept_entries;
        let replica = me.member.replica;
        Log::start(
            &self.env,
            journal,
            group,
            replica,
            core,
            state,
            kept_entries,
        )
    }

    /// Starts a replica that was there at the last start.
    pub(crate) async fn resume(
        self: &Arc<Self>,
        record: ReplicaRecord,
        found: Vec<RecoveredRecord>,
        damaged: &[DamagedRange],
        machines: &Machines,
    ) -> Result<(), HostError> {
        let (group, me) = (record.group, record.member.clone());
        if record.retired {
            self.depart(group, me.member);
            return Ok(());
        }
        let (store, damage) = match self.open_state(group, me.member.replica).await {
            Ok(store) => (Some(store), None),
            Err(error) if error.may_pass() => (None, None),
            Err(HostError::State(error @ StateError::Damaged(_))) => {
                (None, Some(error.to_string()))
            }
            Err(HostError::State(error)) => {
                let reason = error.to_string();
                self.report_damage(group, me.member, reason, false);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let applied = store.as_ref().map(StateStore::applied).unwrap_or_default();
        let cache = self.log_cache_bytes(store.as_ref());
        let replica = me.member.replica;
        // Kept for later where the state, which is to tell what it covers, cannot be opened.
        let is_known = store.is_some() || damage.is_some();
        let kept = (!is_known).then(|| found.clone());
        let judged = recover_log(group, replica, found, damaged, cache, applied.log_id);
        let Judged {
            core,
            dead,
            rewrites,
            memberships,
        } = match judged {
            Ok(judged) if is_known || judged.core.lost().is_empty() => judged,
            Err(LogDamage(reason)) if is_known => {
                return self.condemn(group, me, reason).await;
            }
            // What the state covers is no loss, and nobody can tell yet what that is.
            Ok(_) | Err(_) => {
                let found = kept.unwrap_or_default();
                self.judge_later(record, found, damaged, machines);
                return Ok(());
            }
        };
        let (is_open, machine) = (store.is_some(), machines(group));
        let log = self.start_log(group, &me, core, store, Arc::clone(&machine));
        let settled = log.settle(rewrites).await;
        settled.map_err(|error| HostError::Journal(error.to_string()))?;
        self.journal.release_all(dead);
        match damage {
            Some(reason) => self.repair_state(me, (log, memberships), machine, reason),
            None if is_open => return self.run_or_heal(me, log, memberships).await,
            None => self.rest_with(group, me, log, machine),
        }
        Ok(())
    }

    fn log_cache_bytes(&self, store: Option<&StateStore>) -> usize {
        let granted = store
            .and_then(StateStore::grant)
            .map(Grant::log_cache_bytes);
        self.timing
            .log_cache_bytes
            .min(granted.unwrap_or(usize::MAX))
    }

    /// Removes the state files of a replica, or of all that are not `owned`.
    pub(crate) async fn remove_states(
        &self,
        is_removed: impl Fn(&str) -> bool,
    ) -> Result<(), DiskError> {
        let disk = self.env.disk_handle();
        for name in descriptors::list(&self.env, &self.directory).await? {
            if name.contains(STATE_SUFFIX) && is_removed(&name) {
                disk.remove(&format!("{}/{name}", self.directory)).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn report_damage(
        &self,
        group: GroupId,
        member: MemberId,
        reason: String,
        is_lost: bool,
    ) {
        let what = if is_lost { "is lost" } else { "does not run" };
        event!(self.env, Error, "raft", "{group} {member} {what}: {reason}");
        let damaged = DamagedReplica {
            group,
            member,
            reason,
            is_lost,
        };
        self.all_damaged().insert(group, damaged);
    }
}

/// Whether records of the registry may be lost there of which nothing is known.
fn may_hide_registrations(range: &DamagedRange) -> bool {
    let is_nameless =
        |copy: &HeaderCopy| copy.stream == REGISTRY_STREAM && Key::decode(&copy.header).is_none();
    !range.complete || range.records.iter().any(is_nameless)
}

/// Whether the log goes on where the state ends. A file whose writes went astray may look like an older one, or
/// like one that was never written; a whole log fills it again, and one that begins later cannot.
pub(super) fn check_reach(log: &Log, state: &StateHandle) -> Result<(), StateError> {
    if active(Mutant::ReachUnchecked) {
        return Ok(());
    }
    let applied = state.store.applied().log_id;
    match log.core().purged() {
        Some(purged) if applied.is_none_or(|applied| applied.index < purged.index) => {
            let ends = applied.map_or_else(
                || "is empty".into(),
                |applied| format!("ends at {}", applied.index),
            );
            let begins = purged.index + 1;
            Err(StateError::Damaged(format!(
                "it {ends}, and the log begins at {begins}"
            )))
        }
        _ => Ok(()),
    }
}

/// The newest replica that has written to a stream, if that is the log of a group.
fn last_writer(
    (stream, records): (&StreamTag, &Vec<RecoveredRecord>),
) -> Option<(GroupId, ReplicaNumber)> {
    let group = u32::try_from(stream.id).ok();
    let group = group.filter(|_| stream.kind == StreamTag::RAFT_KIND)?;
    let headers = records
        .iter()
        .filter_map(|found| Header::decode(&found.record.header));
    Some((GroupId(group), headers.map(|header| header.replica).max()?))
}

/// Every replica of one node.
pub struct PagesHost(pub(super) Arc<HostState>);

impl PagesHost {
    /// Starts every replica that the store has, and serves Raft messages.
    ///
    /// Damaged replicas do not run: see [`PagesHost::damaged`].
    ///
    /// # Errors
    /// [`HostError`]: the node cannot serve Pages.
    pub async fn start(config: HostConfig) -> Result<Self, HostError> {
        Self::start_boxed(config).await
    }

    #[inline(never)]
    fn start_boxed(mut config: HostConfig) -> BoxFuture<'static, Result<Self, HostError>> {
        Box::pin(async move {
            let records = config
                .recovered
                .remove(&REGISTRY_STREAM)
                .unwrap_or_default();
            let (registry, lost) =
                Registry::recover(config.journal.clone(), records, &config.damaged);
            config
                .timing
                .config(String::new())
                .map_err(HostError::Configuration)?;
            let reserve = new_reserve(&config.env, &config.directory, &config.verified);
            let shared = Arc::new(HostState {
                memory: Memory::new(config.env.tuning()),
                env: config.env,
                rpc: config.rpc,
                store: config.store,
                node: config.node,
                journal: config.journal,
                directory: config.directory,
                timing: config.timing,
                verified: config.verified,
                allows_runs: AtomicBool::new(false),
                reserve,
                addresses: config.addresses,
                registry,
                running: Mutex::default(),
                damaged: Mutex::default(),
                healing: Mutex::default(),
                departing: Mutex::default(),
                unjudged: Mutex::default(),
                unopened: Mutex::default(),
                paces: Mutex::default(),
                voters: OnceLock::new(),
                views: OpenViews::default(),
                scrubbed_pool: OnceLock::new(),
                scrub: Mutex::default(),
                changing: tokio::sync::Mutex::new(()),
            });
            let host = Self(shared);
            if config.damaged.iter().any(may_hide_registrations) {
                host.0.registry.doubt().await?;
            }
            host.0.register_again(lost).await?;
            host.judge_orphans(&config.recovered).await?;
            host.remove_strangers().await?;
            host.0.hold_reserve().await;
            host.spawn_watchers();
            for record in host.0.registry.records() {
                let found = config.recovered.remove(&StreamTag::raft(record.group));
                let found = found.unwrap_or_default();
                let (damaged, machines) = (&config.damaged, &config.machines);
                host.0.resume(record, found, damaged, machines).await?;
            }
            let service = RaftService(Arc::downgrade(&host.0));
            host.0.rpc.serve(ServiceId(SERVICE_RAFT), Arc::new(service));
            let quiet = QuiesceService(Arc::downgrade(&host.0));
            host.0.rpc.serve(ServiceId(SERVICE_QUIET), Arc::new(quiet));
            let logs = LogService(Arc::downgrade(&host.0));
            host.0.rpc.serve(ServiceId(SERVICE_LOG), Arc::new(logs));
            Ok(host)
        })
    }

    /// Logs without a registration: it is lost, for a replica is registered before it writes. Where registrations may be
    /// lost without a trace, so may the whole of a young log, and its state alone tells of it. None of their numbers may
    /// run again as if it were new.
    async fn judge_orphans(
        &self,
        recovered: &BTreeMap<StreamTag, Vec<RecoveredRecord>>,
    ) -> Result<(), HostError> {
        let mut traces: BTreeSet<_> = recovered.iter().filter_map(last_writer).collect();
        if self.0.registry.is_in_doubt() && !active(Mutant::UnregisteredStateIgnored) {
            let names = descriptors::list(&self.0.env, &self.0.directory).await?;
            traces.extend(names.iter().filter_map(|name| state_owner(name)));
        }
        // In ascending order, so that the newest of a group stands in the end.
        for (group, replica) in traces {
            let known = self.0.registry.record(group);
            if known.is_some_and(|known| known.member.member.replica >= replica) {
                continue;
            }
            let me = self.0.own_member(replica);
            let reason = "its registration is lost".to_owned();
            self.0.condemn(group, me, reason).await?;
        }
        Ok(())
    }

    /// Removes state files that no registered replica owns: of starts that broke off. Those of a
    /// retired one stay until its group has let it go.
    async fn remove_strangers(&self) -> Result<(), HostError> {
        let records = self.0.registry.records();
        let owned: BTreeSet<String> = records
            .iter()
            .map(|record| state_name(record.group, record.member.member.replica))
            .collect();
        let is_stranger = |name: &str| !owned.iter().any(|owned| name.starts_with(owned.as_str()));
        Ok(self.0.remove_states(is_stranger).await?)
    }

    fn spawn_watchers(&self) {
        let (env, journal) = (self.0.env.clone(), self.0.journal.clone());
        self.0.env.spawn("raft-journal", async move {
            let stopped = journal.stopped().await;
            if stopped.reason != CLOSED {
                env.halt(HaltReason::DiskFailed(stopped.to_string()));
            }
        });
        let reserve = keep_reserve(self.0.env.clone(), Arc::downgrade(&self.0));
        self.0.env.spawn("raft-reserve", reserve);
        let (env, host) = (self.0.env.clone(), Arc::downgrade(&self.0));
        let quiet = rounds(env, host, self.0.timing.election_min / 2);
        self.0.env.spawn("raft-quiet", quiet);
        let compacting = compact_states(self.0.env.clone(), Arc::downgrade(&self.0));
        self.0.env.spawn("raft-compact", compacting);
        let host = Arc::downgrade(&self.0);
        let mut requests = self.0.journal.copy_forward_requests(REGISTRY_STREAM);
        self.0.env.spawn("raft-registry", async move {
            while let Some(request) = requests.recv().await {
                let Some(host) = host.upgrade() else { return };
                if let Err(error) = host.registry.free_segment(request).await {
                    event!(
                        host.env,
                        Warn,
                        "raft",
                        "copying the registry forward: {error}"
                    );
                }
            }
        });
    }

    /// Starts a new replica `me` of `group`. With `initialise` it makes these members the voters of
    /// a group that has none. Starting one that runs already changes nothing.
    ///
    /// Once begun it goes on to its end, though its caller may have given up meanwhile: a replica that
    /// is registered and was left there would neither run nor be started by anyone until the node
    /// starts anew.
    ///
    /// # Errors
    /// [`HostError`].
    pub async fn start_replica(
        &self,
        group: GroupId,
        me: GroupMember,
        machine: Arc<dyn Machine>,
        initialise: Option<Vec<GroupMember>>,
    ) -> Result<Arc<dyn GroupReplica>, HostError> {
        self.start_replica_boxed(group, me, machine, initialise)
            .await
    }

    #[inline(never)]
    fn start_replica_boxed(
        &self,
        group: GroupId,
        me: GroupMember,
        machine: Arc<dyn Machine>,
        initialise: Option<Vec<GroupMember>>,
    ) -> BoxFuture<'_, Result<Arc<dyn GroupReplica>, HostError>> {
        Box::pin(async move {
            let host = Self(Arc::clone(&self.0));
            let starting = async move { host.started(group, me, machine, initialise).await };
            self.0.env.to_the_end("raft-start", starting).await
        })
    }

    async fn started(
        &self,
        group: GroupId,
        me: GroupMember,
        machine: Arc<dyn Machine>,
        initialise: Option<Vec<GroupMember>>,
    ) -> Result<Arc<dyn GroupReplica>, HostError> {
        let _changing = self.0.changing.lock().await;
        let member = me.member;
        if member.store != self.0.store {
            let store = self.0.store;
            return Err(HostError::WrongStore { member, store });
        }
        let mut replica = match self.0.running(group) {
            Some(running) if running.me.member == member => running,
            Some(running) => {
                let running = running.me.member;
                return Err(HostError::Exists { group, running });
            }
            None => self.create(group, me, machine).await?,
        };
        if let Some(members) = initialise {
            let members = members.into_iter().map(|member| (member.member, member));
            let members: BTreeMap<MemberId, GroupMember> = members.collect();
            let (env, starting, first) =
                (self.0.env.clone(), Arc::clone(&replica), members.clone());
            let initialise = async move { starting.initialise(first).await };
            if !with_current_env(env, Box::pin(initialise)).await? {
                replica = self.0.begin_beside_vote(replica, members).await?;
            }
        }
        Ok(Arc::new(ReplicaHandle(replica)))
    }

    async fn create(
        &self,
        group: GroupId,
        me: GroupMember,
        machine: Arc<dyn Machine>,
    ) -> Result<Arc<Replica>, HostError> {
        let member = me.member;
        let is_made = match self.0.registry.record(group) {
            Some(known) => {
                let number = known.member.member.replica;
                let retired =
                    member.replica < number || (known.retired && member.replica == number);
                if retired && !active(Mutant::RetiredReplicaRuns) {
                    return Err(HostError::Retired { group, member });
                }
                if known.retired {
                    self.0.forget(group, known.member.member).await?;
                } else if known.member.member != member || !self.0.all_unopened().contains(&group) {
                    // It waits for entries, or is damaged.
                    let running = known.member.member;
                    return Err(HostError::Exists { group, running });
                }
                !known.retired
            }
            None if self.0.registry.is_in_doubt() => {
                // It may have run here, and what it promised is lost with its registration.
                let reason = "it may have run here before the damage".to_owned();
                self.0.condemn(group, me, reason).await?;
                return Err(HostError::Retired { group, member });
            }
            None => false,
        };
        // What is registered exists durably, and is not made again when it could not be opened before: a
        // registration without a state would not outlive a crash meanwhile.
        if !is_made {
            self.register(group, &me).await?;
        }
        let opened = self.0.open_state(group, member.replica).await;
        let core = LogCore::new(self.0.log_cache_bytes(opened.as_ref().ok()));
        let store = match opened {
            Ok(store) => store,
            Err(error) if error.may_pass() => {
                let log = self
                    .0
                    .start_log(group, &me, core, None, Arc::clone(&machine));
                self.0.all_unopened().remove(&group);
                self.0.rest_with(group, me, log, machine);
                return Err(error);
            }
            Err(HostError::State(error @ StateError::Damaged(_))) => {
                self.0.condemn(group, me, error.to_string()).await?;
                self.0.all_unopened().remove(&group);
                return Err(HostError::Retired { group, member });
            }
            Err(error) => return Err(error),
        };
        self.0.all_unopened().remove(&group);
        let log = self.0.start_log(group, &me, core, Some(store), machine);
        // It is registered, so nobody starts it again: it runs, rests or is given up, as after a restart.
        self.0.run_resumed(group, me, log).await?;
        let stopped = || HostError::Raft(format!("{group}: {member} could not read its state"));
        self.0.running(group).ok_or_else(stopped)
    }

    /// Makes the state of a replica, closes it, and registers the replica. What a start that broke off has
    /// left is no state of it.
    async fn register(&self, group: GroupId, me: &GroupMember) -> Result<(), HostError> {
        let replica = me.member.replica;
        let name = state_name(group, replica);
        self.0
            .remove_states(|found| found.starts_with(&name))
            .await?;
        let created = self.0.open_state(group, replica).await?;
        let closing = move || drop(created);
        self.0.env.blocking("pages-create", closing).await;
        descriptors::sync_directory(&self.0.env, &self.0.directory).await?;
        let record = ReplicaRecord {
            group,
            member: me.clone(),
            retired: false,
        };
        self.0.registry.write(record).await?;
        self.0.all_unopened().insert(group);
        Ok(())
    }

    /// The replica of `group` that runs here.
    #[must_use]
    pub fn replica(&self, group: GroupId) -> Option<Arc<dyn GroupReplica>> {
        let replica = self.0.running(group)?;
        Some(Arc::new(ReplicaHandle(replica)))
    }

    /// The groups with a running replica here.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.0.all_running().keys().copied().collect()
    }

    /// The store whose replicas these are.
    #[must_use]
    pub fn store(&self) -> StoreId {
        self.0.store
    }

    /// Replicas that do not run because their log or state is damaged or failed.
    #[must_use]
    pub fn damaged(&self) -> Vec<DamagedReplica> {
        let mut damaged: Vec<DamagedReplica> = self.0.all_damaged().values().cloned().collect();
        for replica in self.0.all_running().values() {
            damaged.extend(replica.stopped().map(|reason| DamagedReplica {
                group: replica.group,
                member: replica.me.member,
                reason,
                is_lost: false,
            }));
        }
        damaged
    }

    /// Stops every replica; their logs and states stay.
    pub async fn shutdown(&self) {
        let _changing = self.0.changing.lock().await;
        self.0.all_healing().clear();
        self.0.all_departing().clear();
        self.0.all_unjudged().clear();
        self.0.views.all().clear();
        *self.0.scrub_job() = ScrubJob::default();
        let running = std::mem::take(&mut *self.0.all_running());
        for replica in running.into_values() {
            stop(replica).await;
        }
    }
}

/// Stops a replica and closes its state away from the async threads.
pub(crate) async fn stop(replica: Arc<Replica>) {
    let env = replica.env.clone();
    let raft = replica.raft.clone();
    let shutdown = async move { raft.shutdown().await };
    // It has stopped either way.
    let _ = with_current_env(env.clone(), Box::pin(shutdown)).await;
    env.blocking("pages-close", move || replica.state.store.close())
        .await;
}
