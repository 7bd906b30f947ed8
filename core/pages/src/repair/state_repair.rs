//! Replaces a damaged state by that of a peer. The replica keeps its number, its vote and its log.
//!
//! A state holds only committed changes, so any peer's will do if the own log continues it. This needs no
//! leader and no majority. A log that was never purged needs no peer either.
//!
//! Invariants: the new state reaches the own purge mark, so no acknowledged entry is lost; the damaged files
//! are removed only when a replacement has been read to its end; a crash leaves a state that is complete, or one that ends
//! before the purge mark and is repaired again.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_disk::descriptors;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, Phase, event};
use hedgerow_net::CallOptions;
use hedgerow_protocol::{GroupMember, MemberId, encode};
use openraft::storage::RaftLogStorage as _;

use super::log_repair::AskError;
use super::supervisor::Supervisor;
use crate::log::machine::StateHandle;
use crate::log::storage::{Log, LogHandle};
use crate::raft::host::stop;
use crate::raft::host_config::HostError;
use crate::raft_types::{
    FetchStep, LogId, Membership, SnapshotMeta, StateFetch, StateFetched, Vote, term_of,
};
use crate::state::{Machine, StateError};
use crate::store::staging::StagingError;
use crate::store::state_names::state_name;
use crate::store::state_store::StateStore;
/// For one answer: the peer may commit its changed rows first.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The voters of a group as the node knows them, from outside the group's own state.
pub type Voters = Arc<dyn Fn(GroupId) -> Vec<GroupMember> + Send + Sync>;

/// How far the repair of a state is.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RepairProgress {
    /// No peer has offered a state in the last round.
    pub(super) is_stuck: bool,
    /// Answers with rows or entries in this attempt.
    chunks: u64,
    /// The most of any attempt, so that attempts which keep failing do not pass for progress.
    pub(super) most_chunks: u64,
}

/// Why an attempt has failed. The next round makes another.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error(transparent)]
    Host(#[from] HostError),
    #[error(transparent)]
    Log(#[from] std::io::Error),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Staging(#[from] StagingError),
    #[error("the peer no longer has the state or the entries that it offered")]
    Withdrawn,
    #[error("the replica was retired, or its node stops")]
    Cancelled,
}

/// What a round over the peers brought.
enum Round {
    Repaired(StateHandle),
    Later,
    /// Only a mutant retires the replica instead of repairing it.
    Rejoin,
}

impl Supervisor {
    pub(crate) fn find_voters_with(&self, voters: Voters) {
        self.voters.get_or_init(|| voters);
    }

    /// Whether the state of a running replica could be replaced now: from its own log, or by that of one of `peers`.
    pub(super) async fn has_replacement(
        &self,
        log: &Log,
        me: MemberId,
        peers: &[GroupMember],
    ) -> bool {
        let Some(purged) = log.core().purged() else {
            return true;
        };
        for peer in peers {
            let asked = self.ask_for_state(peer, (log.group(), me), FetchStep::Probe { purged });
            if matches!(asked.await, Ok(StateFetched::Intact)) {
                return true;
            }
        }
        false
    }

    async fn ask_for_state(
        &self,
        peer: &GroupMember,
        (group, from): (GroupId, MemberId),
        step: FetchStep,
    ) -> Result<StateFetched, AskError> {
        let request = encode(&StateFetch { group, from, step });
        let options = CallOptions::within(FETCH_TIMEOUT);
        self.ask_log_store(peer, request, options).await
    }

    /// Stops the replica `member` of `group`, whose state is damaged, and repairs it.
    pub(super) async fn repair_running(self: &Arc<Self>, group: GroupId, member: MemberId) {
        let _changing = self.host.changing.lock().await;
        let found = self.host.running(group);
        let Some(replica) = found.filter(|replica| replica.me.member == member) else {
            return;
        };
        self.host.all_running().remove(&group);
        let (log, machine) = (Arc::clone(&replica.log), replica.state.machine());
        let reason = "its state is damaged".to_owned();
        // The repair touches nothing before it has the lock, which is after the stop.
        self.repair_state(replica.me.clone(), (log, Vec::new()), machine, reason);
        stop(replica).await;
    }

    /// Begins to replace the state beside `log`. `memberships` are those among its entries, if it lacks some.
    pub(super) fn repair_state(
        self: &Arc<Self>,
        me: GroupMember,
        (log, memberships): (Arc<Log>, Vec<Membership>),
        machine: Arc<dyn Machine>,
        reason: String,
    ) {
        let group = log.group();
        self.report_damage(group, me.member, reason.clone(), false);
        self.wait_with(group, Arc::clone(&log));
        self.slow_down(group);
        let repairer = StateRepairer {
            group,
            me,
            log,
            machine,
            memberships,
            former: None,
            reason,
        };
        repairer.note(self, |_| {});
        let repairing = repairer.run(Arc::downgrade(self));
        self.env.spawn("raft-state-repair", repairing);
    }
}

/// Repairs one state.
struct StateRepairer {
    group: GroupId,
    me: GroupMember,
    log: Arc<Log>,
    machine: Arc<dyn Machine>,
    memberships: Vec<Membership>,
    /// The membership of the damaged state, if that was open.
    former: Option<Membership>,
    reason: String,
}

impl StateRepairer {
    async fn run(mut self, supervisor: Weak<Supervisor>) {
        loop {
            let Some(shared) = supervisor.upgrade() else {
                return;
            };
            let (env, pause) = (shared.env.clone(), shared.pause(self.group));
            drop(shared);
            env.sleep(pause).await;
            let Some(supervisor) = supervisor.upgrade() else {
                return;
            };
            if !self.close_damaged(&supervisor).await {
                return;
            }
            match self.round(&supervisor).await {
                Round::Later => supervisor.slow_down(self.group),
                Round::Repaired(state) => return self.finish(&supervisor, Some(state)).await,
                Round::Rejoin => return self.finish(&supervisor, None).await,
            }
        }
    }

    /// Closes the damaged state, so that removing its files frees their space. False if the repair is cancelled.
    async fn close_damaged(&mut self, supervisor: &Supervisor) -> bool {
        let _changing = supervisor.host.changing.lock().await;
        if let Some(state) = self.log.take_state() {
            self.former = Some(state.store.applied().membership.membership().clone());
            let close = move || state.store.close();
            supervisor.env.blocking("pages-close", close).await;
        }
        supervisor.waits_with(self.group, &self.log)
    }

    fn note(&self, supervisor: &Supervisor, change: impl FnOnce(&mut RepairProgress)) {
        if supervisor.waits_with(self.group, &self.log)
            && let Some(waiting) = supervisor.all_healing().get_mut(&self.group)
        {
            change(waiting.state.get_or_insert_default());
        }
    }

    /// Everybody who may have the state.
    fn peers(&self, supervisor: &Supervisor) -> Vec<GroupMember> {
        let listed = supervisor.voters.get().map(|voters| voters(self.group));
        let listed = listed.unwrap_or_default();
        let memberships = self.former.iter().chain(&self.memberships);
        let known = memberships
            .flat_map(Membership::nodes)
            .map(|it| it.1.clone());
        let others = known
            .chain(listed)
            .filter(|it| it.node != supervisor.host.node);
        let by_node = BTreeMap::from_iter(others.map(|peer| (peer.node, peer)));
        by_node.into_values().collect()
    }

    async fn round(&self, supervisor: &Supervisor) -> Round {
        let _phase = supervisor.env.phase(Phase::Refill);
        let group = self.group;
        let outcome = |attempt: Result<StateHandle, Failure>| match attempt {
            Ok(state) => Round::Repaired(state),
            Err(error) => {
                event!(
                    supervisor.env,
                    Warn,
                    "raft",
                    "{group}: repairing its state: {error}"
                );
                Round::Later
            }
        };
        if active(Mutant::DamagedStateRetires) {
            return Round::Rejoin;
        }
        let Some(purged) = self.log.core().purged() else {
            return outcome(self.empty_state(supervisor).await);
        };
        let mut is_stuck = true;
        for peer in &self.peers(supervisor) {
            let opened = self.ask(supervisor, peer, FetchStep::Open { purged }).await;
            let Ok(StateFetched::Opened(meta, _)) = opened else {
                continue;
            };
            is_stuck = false;
            self.note(supervisor, |progress| {
                (progress.is_stuck, progress.chunks) = (false, 0)
            });
            let copied = outcome(self.replace(supervisor, peer, &meta, purged).await);
            if matches!(copied, Round::Repaired(_)) {
                return copied;
            }
        }
        self.note(supervisor, |progress| progress.is_stuck = is_stuck);
        Round::Later
    }

    async fn ask(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        step: FetchStep,
    ) -> Result<StateFetched, AskError> {
        supervisor
            .ask_for_state(peer, (self.group, self.me.member), step)
            .await
    }

    /// Asks for the next rows or entries.
    async fn fetch(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        step: FetchStep,
    ) -> Result<StateFetched, Failure> {
        let fetched = self.ask(supervisor, peer, step).await?;
        self.note(supervisor, |progress| {
            progress.chunks += 1;
            progress.most_chunks = progress.most_chunks.max(progress.chunks);
        });
        match supervisor.waits_with(self.group, &self.log) {
            true => Ok(fetched),
            false => Err(Failure::Cancelled),
        }
    }

    async fn remove_files(&self, supervisor: &Supervisor) -> Result<(), Failure> {
        if !supervisor.waits_with(self.group, &self.log) {
            return Err(Failure::Cancelled);
        }
        let name = state_name(self.group, self.me.member.replica);
        let removed = supervisor
            .host
            .remove_states(|found| found.starts_with(&name))
            .await;
        removed.map_err(HostError::from)?;
        // Or a crash could mix files of the old state with those of the new one.
        let synced = descriptors::sync_directory(&supervisor.env, &supervisor.host.directory).await;
        Ok(synced.map_err(HostError::from)?)
    }

    /// Removes the replica's files, and creates a state without rows.
    async fn empty_state(&self, supervisor: &Supervisor) -> Result<StateHandle, Failure> {
        let _changing = supervisor.host.changing.lock().await;
        self.remove_files(supervisor).await?;
        let store = supervisor
            .host
            .open_state(self.group, self.me.member.replica)
            .await?;
        let machine = Arc::clone(&self.machine);
        Ok(StateHandle::new(
            supervisor.env.clone(),
            self.group,
            store,
            machine,
        ))
    }

    /// Reads the rows that `peer` has `offered` without keeping them, since they may be damaged too. Only then
    /// does it give up the own files, and copy the peer's state.
    async fn replace(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        offered: &SnapshotMeta,
        purged: LogId,
    ) -> Result<StateHandle, Failure> {
        let mut after = None;
        while let Some(snapshot) = offered.last_log_id {
            let fetched = self.fetch(supervisor, peer, FetchStep::Rows { snapshot, after });
            let StateFetched::Rows(mut pairs) = fetched.await? else {
                return Err(Failure::Withdrawn);
            };
            let Some((last, _)) = pairs.pop() else { break };
            after = Some(last);
        }
        let opened = self.ask(supervisor, peer, FetchStep::Open { purged });
        let StateFetched::Opened(meta, vote) = opened.await? else {
            return Err(Failure::Withdrawn);
        };
        let state = self.empty_state(supervisor).await?;
        let copied = self
            .copy(supervisor, peer, &state, (*meta, vote), purged)
            .await;
        if let Err(error) = copied {
            // A part of a state only takes space from the other replicas.
            let _changing = supervisor.host.changing.lock().await;
            let close = move || state.store.close();
            supervisor.env.blocking("pages-close", close).await;
            self.remove_files(supervisor).await?;
            return Err(error);
        }
        Ok(state)
    }

    /// Copies the state that `peer` has offered, and its entries from there up to the `purged` one.
    async fn copy(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        state: &StateHandle,
        (meta, vote): (SnapshotMeta, Option<Vote>),
        purged: LogId,
    ) -> Result<(), Failure> {
        if let Some(snapshot) = meta.last_log_id {
            let length = self.stage_rows(supervisor, peer, state, snapshot).await?;
            self.prepare_log(supervisor, snapshot, vote).await?;
            let (staging, machine) = (Arc::clone(&state.staging), state.machine());
            let install = move |store: &StateStore| -> Result<(), StagingError> {
                let staged = staging.seal(store, snapshot, length)?;
                Ok(staged.install(store, &meta, &*machine)?)
            };
            state.blocking(install).await?;
        }
        if active(Mutant::StaleStateTaken) && state.store.applied().log_id < Some(purged) {
            let mut applied = state.store.applied();
            applied.log_id = Some(purged);
            state.blocking(|store| store.seal(applied)).await?;
        }
        while state.store.applied().log_id < Some(purged) {
            let from = state.store.applied().log_id.map_or(0, |id| id.index + 1);
            let to = purged.index + 1;
            let fetched = self.fetch(supervisor, peer, FetchStep::Entries { from, to });
            let entries = match fetched.await? {
                StateFetched::Entries(all)
                    if all.first().is_some_and(|it| it.log_id.index == from) =>
                {
                    all
                }
                _ => return Err(Failure::Withdrawn),
            };
            let machine = state.machine();
            let apply = move |store: &StateStore| store.apply(&entries, &*machine);
            state.blocking(apply).await?;
        }
        state.blocking(StateStore::make_durable).await?;
        Ok(())
    }

    /// Returns how many rows there are.
    async fn stage_rows(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        state: &StateHandle,
        snapshot: LogId,
    ) -> Result<u64, Failure> {
        let staging = Arc::clone(&state.staging);
        let begin = move |store: &StateStore| staging.begin(store, snapshot);
        let (mut held, mut length) = (state.blocking(begin).await?, 0);
        loop {
            let after = held.clone();
            let fetched = self.fetch(supervisor, peer, FetchStep::Rows { snapshot, after });
            let StateFetched::Rows(pairs) = fetched.await? else {
                return Err(Failure::Withdrawn);
            };
            if pairs.is_empty() {
                return Ok(length);
            }
            length += pairs.len() as u64;
            let staging = Arc::clone(&state.staging);
            let add =
                move |store: &StateStore| staging.add(store, snapshot, held.as_deref(), &pairs);
            held = state.blocking(add).await?;
        }
    }

    /// Does what Raft does before it installs a `snapshot` that may be ahead of the log: it takes on the
    /// sender's later term, and drops the entries that conflict.
    async fn prepare_log(
        &self,
        supervisor: &Supervisor,
        snapshot: LogId,
        vote: Option<Vote>,
    ) -> Result<(), Failure> {
        let _changing = supervisor.host.changing.lock().await;
        if !supervisor.waits_with(self.group, &self.log) {
            return Err(Failure::Cancelled);
        }
        let mut storage = LogHandle(Arc::clone(&self.log));
        let own_term = self.log.core().vote().map_or(0, |own| own.leader_id.term);
        if let Some(leader) = vote.map(|vote| vote.leader_id)
            && own_term < term_of(&snapshot).min(leader.term)
        {
            storage
                .save_vote(&Vote::new(leader.term, leader.voted_for))
                .await?;
        }
        let kept = self.log.core().last_compatible(snapshot);
        let conflicts = kept != self.log.core().last();
        if conflicts && !active(Mutant::RepairKeepsConflicts) {
            storage.truncate_after(kept).await?;
        }
        Ok(())
    }

    /// Runs the replica on `state`, or retires it.
    async fn finish(self, supervisor: &Arc<Supervisor>, state: Option<StateHandle>) {
        let _changing = supervisor.host.changing.lock().await;
        let (group, member) = (self.group, self.me.member);
        if !supervisor.waits_with(group, &self.log) {
            return;
        }
        let Some(state) = state else {
            return supervisor.retire_waiting(group, self.me, self.reason).await;
        };
        let adopted = self.adopt(state).await;
        supervisor.all_healing().remove(&group);
        supervisor.all_damaged().remove(&group);
        supervisor.note_start(group);
        let started = match adopted {
            Ok(()) => {
                event!(
                    supervisor.env,
                    Info,
                    "raft",
                    "{group} {member}: its state is repaired"
                );
                supervisor
                    .run_or_heal(self.me, self.log, self.memberships)
                    .await
            }
            Err(error) => Err(HostError::Journal(error.to_string())),
        };
        if let Err(error) = started {
            supervisor.fail_to_run(group, member, &error);
        }
    }

    /// Puts `state` beside the log, and purges the lost entries that it covers.
    async fn adopt(&self, state: StateHandle) -> std::io::Result<()> {
        let applied = state.store.applied().log_id;
        self.log.replace_state(state);
        let first_lost = self.log.lost().first().map(|lost| lost.index);
        if let Some(applied) = applied.filter(|it| first_lost.is_some_and(|lost| lost <= it.index))
        {
            LogHandle(Arc::clone(&self.log)).purge(applied).await?;
        }
        // What a replica begins with counts as durable.
        self.log.settled().await
    }
}
