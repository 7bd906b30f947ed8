//! [`Supervisor`]: the replicas of one node that do not run, and the way of each back to running or to retirement.
//!
//! Invariant: a replica runs only with a task that watches its state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use hedgerow_disk::Store;
use hedgerow_disk::journal::{DamagedRange, RecoveredRecord};
use hedgerow_env::{AbortOnDrop, Env, GroupId, event};
use hedgerow_protocol::{GroupMember, MemberId};

use super::log_repair::LogRepair;
use super::reserve::Pace;
use super::retire::Departing;
use super::scrub::ScrubJob;
use super::state_repair::Voters;
use super::state_source::OpenViews;
use crate::log::recovery::{Judged, LogDamage, recover_log};
use crate::log::storage::Log;
use crate::raft::host::HostState;
use crate::raft::host_config::{DamagedReplica, HostError, Machines};
use crate::raft::registry::ReplicaRecord;
use crate::raft::replica::Replica;
use crate::state::StateError;
use crate::store::health::{Health, Trouble};
use crate::store::state_store::StateStore;

/// Runs registered replicas, and repairs, rests or retires those that cannot run.
pub(crate) struct Supervisor {
    pub(super) host: Arc<HostState>,
    pub(super) env: Env,
    damaged: Mutex<BTreeMap<GroupId, DamagedReplica>>,
    /// Logs that wait for entries of their peers, or for a state.
    pub(super) healing: Mutex<BTreeMap<GroupId, LogRepair>>,
    /// Retired replicas that their groups may still count as members.
    pub(super) departing: Mutex<BTreeMap<GroupId, Departing>>,
    /// Replicas whose damaged logs wait to be judged until their states can be opened.
    pub(super) unjudged: Mutex<BTreeMap<GroupId, AbortOnDrop>>,
    /// How long to wait before replicas are started again that found no room.
    pub(super) paces: Mutex<BTreeMap<GroupId, Pace>>,
    /// Where replicas with damaged states look for their peers.
    pub(super) voters: OnceLock<Voters>,
    /// The states that such peers are copying from here.
    pub(super) views: OpenViews,
    /// The pool, if nobody else scrubs its journal.
    pub(super) scrubbed_pool: OnceLock<Store>,
    /// The operator's newest scrub.
    pub(super) scrub: Mutex<ScrubJob>,
}

impl Supervisor {
    pub(crate) fn new(host: Arc<HostState>) -> Self {
        Self {
            env: host.env.clone(),
            host,
            damaged: Mutex::default(),
            healing: Mutex::default(),
            departing: Mutex::default(),
            unjudged: Mutex::default(),
            paces: Mutex::default(),
            voters: OnceLock::new(),
            views: OpenViews::default(),
            scrubbed_pool: OnceLock::new(),
            scrub: Mutex::default(),
        }
    }

    /// The log of `group` here, of a replica that runs or waits for entries.
    pub(crate) fn log(&self, group: GroupId) -> Option<Arc<Log>> {
        let running = self
            .host
            .running(group)
            .map(|replica| Arc::clone(&replica.log));
        running.or_else(|| self.healing_log(group))
    }

    pub(crate) fn all_damaged(&self) -> MutexGuard<'_, BTreeMap<GroupId, DamagedReplica>> {
        self.damaged.lock().expect("no panic under this lock")
    }

    /// Runs the replica `me` of `group` on its log, and watches its state.
    pub(super) async fn run(
        self: &Arc<Self>,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
    ) -> Result<Arc<Replica>, HostError> {
        let member = me.member;
        let watch = move |health| self.watch_state(group, member, health);
        self.host.run(group, me, log, watch).await
    }

    /// Stops the replica until its state is repaired, has room again, or can be read again.
    fn watch_state(
        self: &Arc<Self>,
        group: GroupId,
        member: MemberId,
        health: Arc<Health>,
    ) -> AbortOnDrop {
        let supervisor = Arc::downgrade(self);
        let watching = async move {
            let trouble = health.trouble().await;
            let Some(shared) = supervisor.upgrade() else {
                return;
            };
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
        let (store, damage) = match self.host.open_state(group, me.member.replica).await {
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
        let cache = self.host.log_cache_bytes(store.as_ref());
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
        let log = self
            .host
            .start_log(group, &me, core, store, Arc::clone(&machine));
        let settled = log.settle(rewrites).await;
        settled.map_err(|error| HostError::Journal(error.to_string()))?;
        self.host.journal.release_all(dead);
        match damage {
            Some(reason) => self.repair_state(me, (log, memberships), machine, reason),
            None if is_open => return self.run_or_heal(me, log, memberships).await,
            None => self.rest_with(group, me, log, machine),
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

    /// Cancels every repair and scrub, since the host stops.
    pub(crate) fn cancel_all(&self) {
        self.all_healing().clear();
        self.all_departing().clear();
        self.all_unjudged().clear();
        self.views.all().clear();
        *self.scrub_job() = ScrubJob::default();
    }
}
