//! Mending a damaged log: its lost entries are asked of the other members' log stores, by index,
//! term and checksum, until all are back; then the replica runs.
//!
//! This needs no leader: the stores asked may themselves wait for entries.
//!
//! Invariants: a log with a lost entry is never run; what comes back is what was lost, by its
//! checksum; a replica is given up only when nobody has what it lost, or when the group goes on
//! without it. Giving up is always safe, for a retired number never votes; waiting is what may make
//! it unnecessary.
//! Does not: take states of peers (`state_repair` does).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_disk::journal::StreamTag;
use hedgerow_env::{AbortOnDrop, GroupId, Instant, Knob, Phase, event};
use hedgerow_net::{CallError, CallOptions, Message, Peer, ServiceId};
use hedgerow_protocol::{
    CodecError, Envelope, GroupMember, LOG_FETCH_ENTRIES_MAX, LogEntryName, LogFetch, LogFetched,
    MemberId, SERVICE_LOG, decode, encode,
};

use super::state_repair::RepairProgress;
use super::supervisor::Supervisor;
use crate::log::copy_forward::copy_forward;
use crate::log::record::{Body, LostEntry};
use crate::log::storage::Log;
use crate::raft::host::check_reach;
use crate::raft::host_config::HostError;
use crate::raft_types::Membership;
use crate::state::StateError;

/// For one answer: the peer reads up to a megabyte from its journal.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two rounds over the peers.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How long the silent peers are waited for when one that runs lacks a lost entry: then this replica
/// rejoins instead. A restart of the silent ones is over by then.
const PATIENCE: Duration = Duration::from_secs(30);

/// A log that waits for entries, for a state, or for room for its state.
pub(crate) struct LogRepair {
    log: Arc<Log>,
    /// Set while its state is being replaced.
    pub(crate) state: Option<RepairProgress>,
    _copying: AbortOnDrop,
}

/// What a round over the peers brought.
enum Round {
    Filled,
    Later,
    Hopeless(String),
}

impl Supervisor {
    pub(crate) fn all_healing(&self) -> MutexGuard<'_, BTreeMap<GroupId, LogRepair>> {
        self.healing.lock().expect("no panic under this lock")
    }

    /// The log of `group` that waits for entries here.
    pub(crate) fn healing_log(&self, group: GroupId) -> Option<Arc<Log>> {
        let healing = self.all_healing();
        healing.get(&group).map(|healing| Arc::clone(&healing.log))
    }

    /// Keeps `log`, whose replica does not run, at the disposal of peers and of the journal.
    pub(crate) fn wait_with(&self, group: GroupId, log: Arc<Log>) {
        let requests = self
            .host
            .journal
            .copy_forward_requests(StreamTag::raft(group));
        let copying = copy_forward(self.env.clone(), requests, Arc::clone(&log), None);
        let copying = self.env.spawn("raft-copy-forward", copying);
        let healing = LogRepair {
            log,
            state: None,
            _copying: copying.abort_on_drop(),
        };
        self.all_healing().insert(group, healing);
    }

    /// Whether `log` still waits: its replica may have been retired, or the host be stopping.
    pub(crate) fn waits_with(&self, group: GroupId, log: &Arc<Log>) -> bool {
        let waiting = self.healing_log(group);
        waiting.is_some_and(|waiting| Arc::ptr_eq(&waiting, log))
    }

    /// Runs the replica of `log`, which has an open state, once it has all its entries. `memberships` are
    /// those among the entries.
    pub(super) async fn run_or_heal(
        self: &Arc<Self>,
        me: GroupMember,
        log: Arc<Log>,
        mut memberships: Vec<Membership>,
    ) -> Result<(), HostError> {
        if log.lost().is_empty() {
            return self.run_resumed(log.group(), me, log).await;
        }
        let state = log.state();
        // Such a state has no membership to go by, and its replacement may cover the lost entries.
        if let Err(error) = check_reach(&log, &state) {
            self.repair_state(me, (log, memberships), state.machine(), error.to_string());
            return Ok(());
        }
        let applied = state.store.applied();
        memberships.insert(0, applied.membership.membership().clone());
        self.heal(log.group(), me, log, &memberships);
        Ok(())
    }

    /// Begins to mend `log`, whose group had these memberships, the newest last.
    fn heal(
        self: &Arc<Self>,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
        memberships: &[Membership],
    ) {
        let count = log.lost().len();
        let member = me.member;
        event!(
            self.env,
            Warn,
            "raft",
            "{group} {member}: {count} entries are damaged; asking the other members"
        );
        let nodes = memberships.iter().flat_map(Membership::nodes);
        let mut peers = BTreeMap::from_iter(nodes.map(|(member, node)| (*member, node.clone())));
        if peers.is_empty()
            && let Some(voters) = self.voters.get()
        {
            peers.extend(voters(group).into_iter().map(|voter| (voter.member, voter)));
        }
        peers.remove(&member);
        let voters = memberships
            .last()
            .map(|newest| newest.voter_ids().collect());
        self.wait_with(group, Arc::clone(&log));
        let healer = LogRepairer {
            supervisor: Arc::downgrade(self),
            group,
            me,
            log,
            peers: peers.into_values().collect(),
            voters: voters.unwrap_or_default(),
            give_up: self.env.now() + PATIENCE,
        };
        self.env.spawn("raft-heal", healer.run());
    }

    /// Runs a replica that is registered; what it turns out to lack is reported.
    pub(crate) async fn run_resumed(
        self: &Arc<Self>,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
    ) -> Result<(), HostError> {
        let state = log.state();
        let store = Arc::clone(&state.store);
        let member = me.member;
        let error = match self.run(group, me.clone(), Arc::clone(&log)).await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        if store.waits() && !store.is_damaged() {
            // It found that out by reading what it had applied: nothing else is wrong with it.
            self.rest_with(group, me, log, state.machine());
            return Ok(());
        }
        if store.is_damaged() || matches!(error, HostError::State(StateError::Damaged(_))) {
            self.repair_state(me, (log, Vec::new()), state.machine(), error.to_string());
            return Ok(());
        }
        match error {
            HostError::State(error) => {
                self.report_damage(group, member, error.to_string(), false);
                Ok(())
            }
            HostError::Raft(error) => {
                // Log and state contradict each other, unless the journal failed underneath.
                let is_lost = self.host.journal.is_stopped().is_none();
                self.report_damage(group, member, error, is_lost);
                Ok(())
            }
            error => Err(error),
        }
    }
}

/// Mends one log.
struct LogRepairer {
    supervisor: Weak<Supervisor>,
    group: GroupId,
    me: GroupMember,
    log: Arc<Log>,
    peers: Vec<GroupMember>,
    voters: BTreeSet<MemberId>,
    give_up: Instant,
}

impl LogRepairer {
    async fn run(self) {
        loop {
            let Some(supervisor) = self.supervisor.upgrade() else {
                return;
            };
            if !supervisor.waits_with(self.group, &self.log) {
                return;
            }
            match self.round(&supervisor).await {
                Round::Later => {}
                Round::Filled => return self.finish(&supervisor, None).await,
                Round::Hopeless(reason) => return self.finish(&supervisor, Some(reason)).await,
            }
            let env = supervisor.env.clone();
            drop(supervisor);
            env.sleep(ROUND_PAUSE).await;
        }
    }

    /// Runs the replica, or gives it up for `hopeless`.
    async fn finish(self, supervisor: &Arc<Supervisor>, hopeless: Option<String>) {
        let _changing = supervisor.host.changing.lock().await;
        if !supervisor.waits_with(self.group, &self.log) {
            return;
        }
        supervisor.all_healing().remove(&self.group);
        let (group, me) = (self.group, self.me);
        let member = me.member;
        let done = match hopeless {
            None => {
                event!(
                    supervisor.env,
                    Info,
                    "raft",
                    "{group} {member}: the log is whole again"
                );
                supervisor.run_resumed(group, me, self.log).await
            }
            Some(reason) => supervisor.condemn(group, me, reason).await,
        };
        if let Err(error) = done {
            supervisor.fail_to_run(group, member, &error);
        }
    }

    /// Asks each peer for what is still lost.
    async fn round(&self, supervisor: &Supervisor) -> Round {
        let _phase = supervisor.env.phase(Phase::Refill);
        let mut lacking = BTreeMap::new();
        for peer in &self.peers {
            if let Some(runs) = self.ask_for_all(supervisor, peer).await {
                lacking.insert(peer.member, runs);
            }
            if self.log.lost().is_empty() {
                return Round::Filled;
            }
        }
        // Whatever is lost still is lacking at every peer that answered.
        let all_lack = lacking.len() == self.peers.len();
        let majority = self.voters.len() / 2 + 1;
        // Two that wait for the same entry must not give up on each other's word.
        let run = |voter: &&MemberId| lacking.get(*voter) == Some(&true);
        let quorum_lacks = self.voters.iter().filter(run).count() >= majority;
        let one_lacks = lacking.values().any(|runs| *runs);
        let is_late = one_lacks && supervisor.env.now() >= self.give_up;
        match self.log.lost().first() {
            Some(lost) if all_lack || quorum_lacks || is_late => Round::Hopeless(format!(
                "the entry at index {}, term {} is damaged, and {} of {} other members lack it",
                lost.index,
                lost.term,
                lacking.len(),
                self.peers.len()
            )),
            _ => Round::Later,
        }
    }

    /// Takes all that `peer` holds of what is lost. If it surely lacks some of it: whether its
    /// replica runs.
    async fn ask_for_all(&self, supervisor: &Supervisor, peer: &GroupMember) -> Option<bool> {
        let mut lost = self.log.lost();
        while !lost.is_empty() {
            lost.truncate(Knob::LogFetchEntries.of(LOG_FETCH_ENTRIES_MAX));
            let fetched = self.ask(supervisor, peer, &lost).await?;
            let lacks = fetched.complete.then_some(fetched.runs);
            let entries: Vec<_> = lost
                .iter()
                .filter_map(|lost| {
                    let name = name_of(lost);
                    let mut held = fetched.held.iter();
                    let (_, payload) = held.find(|(held, _)| *held == name)?;
                    Some((*lost, Body::refill(lost, payload)?))
                })
                .collect();
            let count = entries.len();
            if let Err(error) = self.log.fill(entries).await {
                let group = self.group;
                event!(supervisor.env, Warn, "raft", "{group}: refilling: {error}");
                return None;
            }
            if count == 0 || (fetched.complete && count < lost.len()) {
                return lacks;
            }
            lost = self.log.lost();
        }
        None
    }

    async fn ask(
        &self,
        supervisor: &Supervisor,
        peer: &GroupMember,
        lost: &[LostEntry],
    ) -> Option<LogFetched> {
        let request = LogFetch {
            group: self.group,
            wanted: lost.iter().map(name_of).collect(),
        };
        let options = CallOptions::within(FETCH_TIMEOUT);
        supervisor
            .ask_log_store(peer, encode(&request), options)
            .await
            .ok()
    }
}

/// Why a peer's log store gave no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("no answer in time")]
    TimedOut,
}

impl Supervisor {
    pub(super) async fn ask_log_store<T: Envelope>(
        &self,
        peer: &GroupMember,
        request: Bytes,
        options: CallOptions,
    ) -> Result<T, AskError> {
        let address = (self.host.addresses)(peer).unwrap_or_else(|| peer.address.clone());
        let (peer, timeout) = (Peer::new(address, peer.node), options.timeout);
        let request = Message::new(request, Bytes::new());
        let call = (self.host.rpc).call_with(&peer, ServiceId(SERVICE_LOG), request, options);
        // RPC keeps the deadline, too; this one holds even where it waits for a connection.
        let answered = self.env.timeout(timeout, call).await;
        Ok(decode(&answered.map_err(|_| AskError::TimedOut)??.head)?)
    }
}

fn name_of(lost: &LostEntry) -> LogEntryName {
    LogEntryName {
        index: lost.index,
        term: lost.term,
        checksum: lost.checksum,
    }
}
