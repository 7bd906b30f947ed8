//! [`PagesHost`]: every replica of one node.
//!
//! Invariants: a replica is in the registry, durably, before it runs, and its state file exists,
//! durably, before that; a retired number never runs again; a replica whose log or state is damaged
//! does not run until it is mended, or is retired, durably, before this start shows anything, while
//! the others go on; a journal that stops halts the node.
//! Does not: decide where replicas belong (the root does), or repair, rest and retire them (`repair` does).

mod compaction;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_disk::descriptors;
use hedgerow_disk::journal::{DamagedRange, HeaderCopy, RecoveredRecord, StreamTag};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    BoxFuture, GroupId, HaltReason, ReplicaNumber, StoreId, event, with_current_env,
};
use hedgerow_net::ServiceId;
use hedgerow_protocol::{GroupMember, MemberId, SERVICE_LOG, SERVICE_QUIET, SERVICE_RAFT};

use self::compaction::compact_states;
use crate::log::core::LogCore;
use crate::log::record::Header;
use crate::raft::host::{HostState, stop};
use crate::raft::host_config::{DamagedReplica, HostConfig, HostError};
use crate::raft::quiesce::{QuiesceService, rounds};
use crate::raft::registry::{Key, REGISTRY_STREAM, Registry, ReplicaRecord};
use crate::raft::replica::{Replica, ReplicaHandle};
use crate::raft::serve::RaftService;
use crate::repair::log_service::LogService;
use crate::repair::reserve::{keep_reserve, new_reserve};
use crate::repair::supervisor::Supervisor;
use crate::replica::GroupReplica;
use crate::state::{Machine, StateError};
use crate::store::state_names::{state_name, state_owner};

/// Whether records of the registry may be lost there of which nothing is known.
fn may_hide_registrations(range: &DamagedRange) -> bool {
    let is_nameless =
        |copy: &HeaderCopy| copy.stream == REGISTRY_STREAM && Key::decode(&copy.header).is_none();
    !range.complete || range.records.iter().any(is_nameless)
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
pub struct PagesHost {
    state: Arc<HostState>,
    supervisor: Arc<Supervisor>,
    /// Replicas that are registered since this start and whose states could not be opened for the first
    /// time: nothing of them has run, and another attempt begins anew.
    unopened: Arc<Mutex<BTreeSet<GroupId>>>,
}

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
            let reserve = new_reserve(&config.env, &config.directory, config.reserve_bytes);
            let state = Arc::new(HostState::new(&config, registry, reserve));
            let host = Self {
                supervisor: Arc::new(Supervisor::new(Arc::clone(&state))),
                state,
                unopened: Arc::default(),
            };
            if config.damaged.iter().any(may_hide_registrations) {
                host.state.registry.doubt().await?;
            }
            host.supervisor.register_again(lost).await?;
            host.judge_orphans(&config.recovered).await?;
            host.remove_strangers().await?;
            host.supervisor.hold_reserve().await;
            host.spawn_watchers();
            for record in host.state.registry.records() {
                let found = config.recovered.remove(&StreamTag::raft(record.group));
                let found = found.unwrap_or_default();
                let (damaged, machines) = (&config.damaged, &config.machines);
                host.supervisor
                    .resume(record, found, damaged, machines)
                    .await?;
            }
            let service = RaftService(Arc::downgrade(&host.state));
            host.state
                .rpc
                .serve(ServiceId(SERVICE_RAFT), Arc::new(service));
            let quiet = QuiesceService(Arc::downgrade(&host.state));
            host.state
                .rpc
                .serve(ServiceId(SERVICE_QUIET), Arc::new(quiet));
            let logs = LogService(Arc::downgrade(&host.supervisor));
            host.state.rpc.serve(ServiceId(SERVICE_LOG), Arc::new(logs));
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
        if self.state.registry.is_in_doubt() && !active(Mutant::UnregisteredStateIgnored) {
            let names = descriptors::list(&self.state.env, &self.state.directory).await?;
            traces.extend(names.iter().filter_map(|name| state_owner(name)));
        }
        // In ascending order, so that the newest of a group stands in the end.
        for (group, replica) in traces {
            let known = self.state.registry.record(group);
            if known.is_some_and(|known| known.member.member.replica >= replica) {
                continue;
            }
            let me = self.supervisor.own_member(replica);
            let reason = "its registration is lost".to_owned();
            self.supervisor.condemn(group, me, reason).await?;
        }
        Ok(())
    }

    /// Removes state files that no registered replica owns: of starts that broke off. Those of a
    /// retired one stay until its group has let it go.
    async fn remove_strangers(&self) -> Result<(), HostError> {
        let records = self.state.registry.records();
        let owned: BTreeSet<String> = records
            .iter()
            .map(|record| state_name(record.group, record.member.member.replica))
            .collect();
        let is_stranger = |name: &str| !owned.iter().any(|owned| name.starts_with(owned.as_str()));
        Ok(self.state.remove_states(is_stranger).await?)
    }

    fn spawn_watchers(&self) {
        let (env, journal) = (self.state.env.clone(), self.state.journal.clone());
        self.state.env.spawn("raft-journal", async move {
            let stopped = journal.stopped().await;
            if !stopped.is_clean {
                env.halt(HaltReason::DiskFailed(stopped.to_string()));
            }
        });
        let reserve = keep_reserve(self.state.env.clone(), Arc::downgrade(&self.supervisor));
        self.state.env.spawn("raft-reserve", reserve);
        let (env, host) = (self.state.env.clone(), Arc::downgrade(&self.state));
        let quiet = rounds(env, host, self.state.timing.election_min / 2);
        self.state.env.spawn("raft-quiet", quiet);
        let (host, supervisor) = (
            Arc::downgrade(&self.state),
            Arc::downgrade(&self.supervisor),
        );
        let compacting = compact_states(self.state.env.clone(), host, supervisor);
        self.state.env.spawn("raft-compact", compacting);
        let host = Arc::downgrade(&self.state);
        let mut requests = self.state.journal.copy_forward_requests(REGISTRY_STREAM);
        self.state.env.spawn("raft-registry", async move {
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
            let host = Self {
                state: Arc::clone(&self.state),
                supervisor: Arc::clone(&self.supervisor),
                unopened: Arc::clone(&self.unopened),
            };
            let starting = async move { host.started(group, me, machine, initialise).await };
            self.state.env.to_the_end("raft-start", starting).await
        })
    }

    fn all_unopened(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.unopened.lock().expect("no panic under this lock")
    }

    async fn started(
        &self,
        group: GroupId,
        me: GroupMember,
        machine: Arc<dyn Machine>,
        initialise: Option<Vec<GroupMember>>,
    ) -> Result<Arc<dyn GroupReplica>, HostError> {
        let _changing = self.state.changing.lock().await;
        let member = me.member;
        if member.store != self.state.store {
            let store = self.state.store;
            return Err(HostError::WrongStore { member, store });
        }
        let mut replica = match self.state.running(group) {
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
            let (env, starting, first) = (
                self.state.env.clone(),
                Arc::clone(&replica),
                members.clone(),
            );
            let initialise = async move { starting.initialise(first).await };
            if !with_current_env(env, Box::pin(initialise)).await? {
                replica = self.supervisor.begin_beside_vote(replica, members).await?;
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
        let is_made = match self.state.registry.record(group) {
            Some(known) => {
                let number = known.member.member.replica;
                let retired =
                    member.replica < number || (known.retired && member.replica == number);
                if retired && !active(Mutant::RetiredReplicaRuns) {
                    return Err(HostError::Retired { group, member });
                }
                if known.retired {
                    self.supervisor.forget(group, known.member.member).await?;
                } else if known.member.member != member || !self.all_unopened().contains(&group) {
                    // It waits for entries, or is damaged.
                    let running = known.member.member;
                    return Err(HostError::Exists { group, running });
                }
                !known.retired
            }
            None if self.state.registry.is_in_doubt() => {
                // It may have run here, and what it promised is lost with its registration.
                let reason = "it may have run here before the damage".to_owned();
                self.supervisor.condemn(group, me, reason).await?;
                return Err(HostError::Retired { group, member });
            }
            None => false,
        };
        // What is registered exists durably, and is not made again when it could not be opened before: a
        // registration without a state would not outlive a crash meanwhile.
        if !is_made {
            self.register(group, &me).await?;
        }
        let opened = self.state.open_state(group, member.replica).await;
        let core = LogCore::new(self.state.log_cache_bytes(opened.as_ref().ok()));
        let store = match opened {
            Ok(store) => store,
            Err(error) if error.may_pass() => {
                let log = self
                    .state
                    .start_log(group, &me, core, None, Arc::clone(&machine));
                self.all_unopened().remove(&group);
                self.supervisor.rest_with(group, me, log, machine);
                return Err(error);
            }
            Err(HostError::State(error @ StateError::Damaged(_))) => {
                self.supervisor
                    .condemn(group, me, error.to_string())
                    .await?;
                self.all_unopened().remove(&group);
                return Err(HostError::Retired { group, member });
            }
            Err(error) => return Err(error),
        };
        self.all_unopened().remove(&group);
        let log = self.state.start_log(group, &me, core, Some(store), machine);
        // It is registered, so nobody starts it again: it runs, rests or is given up, as after a restart.
        self.supervisor.run_resumed(group, me, log).await?;
        let stopped = || HostError::Raft(format!("{group}: {member} could not read its state"));
        self.state.running(group).ok_or_else(stopped)
    }

    /// Makes the state of a replica, closes it, and registers the replica. What a start that broke off has
    /// left is no state of it.
    async fn register(&self, group: GroupId, me: &GroupMember) -> Result<(), HostError> {
        let replica = me.member.replica;
        let name = state_name(group, replica);
        self.state
            .remove_states(|found| found.starts_with(&name))
            .await?;
        let created = self.state.open_state(group, replica).await?;
        let closing = move || drop(created);
        self.state.env.blocking("pages-create", closing).await;
        descriptors::sync_directory(&self.state.env, &self.state.directory).await?;
        let record = ReplicaRecord {
            group,
            member: me.clone(),
            retired: false,
        };
        self.state.registry.write(record).await?;
        self.all_unopened().insert(group);
        Ok(())
    }

    /// The replica of `group` that runs here.
    #[must_use]
    pub fn replica(&self, group: GroupId) -> Option<Arc<dyn GroupReplica>> {
        let replica = self.state.running(group)?;
        Some(Arc::new(ReplicaHandle(replica)))
    }

    /// The groups with a running replica here.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.state.all_running().keys().copied().collect()
    }

    /// The store whose replicas these are.
    #[must_use]
    pub fn store(&self) -> StoreId {
        self.state.store
    }

    /// Replicas that do not run because their log or state is damaged or failed.
    #[must_use]
    pub fn damaged(&self) -> Vec<DamagedReplica> {
        let mut damaged: Vec<DamagedReplica> =
            self.supervisor.all_damaged().values().cloned().collect();
        for replica in self.state.all_running().values() {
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
        let _changing = self.state.changing.lock().await;
        self.supervisor.cancel_all();
        let running = std::mem::take(&mut *self.state.all_running());
        for replica in running.into_values() {
            stop(replica).await;
        }
    }
}

#[cfg(test)]
mod tests;
