//! [`HostState`]: the replicas that run on one node, and what they share.
//!
//! Does not: know replicas that do not run (`repair` does), or decide which replicas start (`host` does).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_disk::journal::{Journal, StreamTag};
use hedgerow_disk::{Reserve, descriptors};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    AbortOnDrop, DiskError, Env, GroupId, NodeId, ReplicaNumber, StoreId, event, with_current_env,
};
use hedgerow_net::Rpc;
use hedgerow_protocol::GroupMember;
use openraft::Raft;

use super::failover::{Failover, drop_lease};
use super::host_config::{HostConfig, HostError};
use super::network::{Addresses, Network};
use super::quiesce::Quiescence;
use super::registry::Registry;
use super::replica::Replica;
use super::timing::RaftTiming;
use crate::log::copy_forward::copy_forward;
use crate::log::core::LogCore;
use crate::log::counters;
use crate::log::durability_audit::ReplicaLife;
use crate::log::machine::StateHandle;
use crate::log::storage::{Log, LogHandle};
use crate::state::{Machine, StateError};
use crate::store::health::Health;
use crate::store::memory::{Grant, Memory};
use crate::store::merging::merge_runs;
use crate::store::state_names::{STATE_SUFFIX, state_name};
use crate::store::state_store::StateStore;

/// The running replicas of one node, with its journal, registry and state files.
pub(crate) struct HostState {
    pub(crate) env: Env,
    pub(crate) rpc: Rpc,
    pub(crate) store: StoreId,
    pub(crate) node: NodeId,
    pub(crate) journal: Journal,
    pub(crate) directory: String,
    pub(crate) timing: RaftTiming,
    pub(crate) memory: Arc<Memory>,
    pub(crate) reserve: Reserve,
    pub(crate) addresses: Addresses,
    pub(crate) registry: Registry,
    running: Mutex<BTreeMap<GroupId, Arc<Replica>>>,
    /// One start or retirement at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
}

impl HostState {
    /// A host on which no replica runs yet.
    pub(crate) fn new(config: &HostConfig, registry: Registry, reserve: Reserve) -> Self {
        Self {
            env: config.env.clone(),
            rpc: config.rpc.clone(),
            store: config.store,
            node: config.node,
            journal: config.journal.clone(),
            directory: config.directory.clone(),
            timing: config.timing.clone(),
            memory: Memory::new(config.env.tuning()),
            reserve,
            addresses: Arc::clone(&config.addresses),
            registry,
            running: Mutex::default(),
            changing: tokio::sync::Mutex::new(()),
        }
    }

    /// The replica of `group` that runs here.
    pub(crate) fn running(&self, group: GroupId) -> Option<Arc<Replica>> {
        self.all_running().get(&group).cloned()
    }

    pub(crate) fn all_running(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Replica>>> {
        self.running.lock().expect("no panic under this lock")
    }

    pub(crate) fn state_path(&self, group: GroupId, replica: ReplicaNumber) -> String {
        format!("{}/{}", self.directory, state_name(group, replica))
    }

    /// Runs the replica `me` of `group` on its log and the state beside it. `watch` starts the task that
    /// reacts when the state fails.
    pub(crate) async fn run(
        &self,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
        watch: impl FnOnce(Arc<Health>) -> AbortOnDrop + Send,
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
        let (id, config, machine) = (me.member, Arc::new(config), state.applying(&log));
        let (clients, vote) = (network.clone(), log.core().vote());
        let starting = async move {
            let raft = Raft::new(id, config, clients, storage, machine).await;
            let raft = raft.map_err(|error| HostError::Raft(error.to_string()))?;
            // openraft restores the leader's lease for reads that rely on it. No read here does, and it
            // would delay the first election after all nodes have restarted.
            if let Some(vote) = vote.filter(|it| it.committed && it.leader_id.voted_for != id) {
                drop_lease(&raft, vote).await;
            }
            Ok::<_, HostError>(raft)
        };
        // openraft finds its node in the task; whoever polls this may be no task of the node.
        let env = self.env.with_looks(self.timing.looks());
        let raft = with_current_env(env, Box::pin(starting)).await?;
        let requests = self.journal.copy_forward_requests(StreamTag::raft(group));
        let copying = copy_forward(
            self.env.clone(),
            requests,
            Arc::clone(&log),
            Some(raft.clone()),
        );
        let copying = self.env.spawn("raft-copy-forward", copying);
        let watching = watch(Arc::clone(state.store.health()));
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
            proposals: counters::proposals(&self.env, group),
            _tasks: [copying.abort_on_drop(), watching, merging],
        });
        let owner = Arc::downgrade(&replica);
        replica.state.archive.attach(owner);
        self.all_running().insert(group, Arc::clone(&replica));
        // Exported from zero, so that the first election shows as an increase.
        counters::elections(&self.env, group).add(0);
        let member = replica.me.member;
        event!(self.env, Info, "raft", "{group} runs as {member}");
        Ok(replica)
    }

    /// The log `core` of `me`, with the state `store` beside it, if there was room to open that.
    pub(crate) fn start_log(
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

    pub(crate) fn log_cache_bytes(&self, store: Option<&StateStore>) -> usize {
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
}

/// Whether the log goes on where the state ends. A file whose writes went astray may look like an older one, or
/// like one that was never written; a whole log fills it again, and one that begins later cannot.
pub(crate) fn check_reach(log: &Log, state: &StateHandle) -> Result<(), StateError> {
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
