//! Waiting for room: a replica whose state found no space on the disk stops alone, and starts again
//! on the same log when there is some. One whose state finds none when the node starts waits for it
//! in the same way, and so does one whose state the device fails to read: the same fault may strike all members
//! at once and pass, and whoever gave its state up for it would be lost to the group.
//!
//! Its log stays where it is, in the journal, whose room is taken when it is made: so every entry
//! and vote that it promised stands, and the state, opened anew at its last durable point, is
//! filled from there.
//!
//! Invariants: the new state is opened after nothing writes into the old one any more; the replica
//! runs again only when all of its log is durable; it is not retired for want of room, nor for reads that fail
//! before they have for a minute.
//!
//! So that this is rare, a file in the states' directory holds room in advance: it is
//! given up before any state is refused, and taken again when there is room.
//! Does not: make room (those who delete do).

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use hedgerow_disk::Reserve;
use hedgerow_disk::journal::{DamagedRange, RecoveredRecord};
use hedgerow_env::{AbortOnDrop, Backoff, DiskError, Env, GroupId, HaltReason, Instant, event};
use hedgerow_protocol::{GroupMember, MemberId};

use super::supervisor::Supervisor;
use crate::log::machine::StateHandle;
use crate::log::storage::Log;
use crate::raft::host::stop;
use crate::raft::host_config::{HostError, Machines};
use crate::raft::registry::ReplicaRecord;
use crate::state::{Machine, StateError};

/// First pause before a replica without room is tried again: room comes back by deletions.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Longest pause: an operator who made room waits for no more than that.
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// A replica that ran for so long was not started too early.
const SETTLED_AFTER: Duration = Duration::from_secs(60);

/// A state that could not be read for so long is lost: other members have it.
const UNREADABLE_FOR: Duration = Duration::from_secs(60);
/// ... unless its replica ran for so long meanwhile.
const READ_FOR: Duration = Duration::from_secs(10);

/// The reserve's name in the states' directory.
pub const RESERVE_NAME: &str = "reserve";
/// Pause between two looks whether the reserve is to be taken again.
const RESERVE_PAUSE: Duration = Duration::from_secs(5);

/// The reserve of the states in `directory`, not held yet.
pub(crate) fn new_reserve(env: &Env, directory: &str, bytes: u64) -> Reserve {
    Reserve::new(env, format!("{directory}/{RESERVE_NAME}"), bytes)
}

/// Takes the reserve again whenever it was given up, while the host lives.
pub(crate) async fn keep_reserve(env: Env, supervisor: Weak<Supervisor>) {
    loop {
        env.sleep(RESERVE_PAUSE).await;
        let Some(supervisor) = supervisor.upgrade() else {
            return;
        };
        supervisor.hold_reserve().await;
    }
}

/// How long to wait before the next start of a replica that found no room, or could not be read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    backoff: Backoff,
    started: Option<Instant>,
    unreadable_since: Option<Instant>,
}

impl Pace {
    const FIRST: Self = Self {
        backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
        started: None,
        unreadable_since: None,
    };

    /// The pace after room was wanting once more.
    fn next(mut self, now: Instant) -> Self {
        let ran = self.started.map(|started| now.since(started));
        if ran.is_some_and(|ran| ran >= SETTLED_AFTER) {
            return Self::FIRST;
        }
        self.backoff.next_pause();
        Self {
            started: None,
            ..self
        }
    }

    /// For how long the state could not be read by now.
    fn unreadable_for(&mut self, now: Instant) -> Duration {
        let ran = self
            .started
            .map_or(Duration::ZERO, |since| now.since(since));
        let since = self.unreadable_since.filter(|_| ran < READ_FOR);
        let since = *self.unreadable_since.insert(since.unwrap_or(now));
        now.since(since)
    }
}

/// A replica that waits for room, or for its disk.
struct Resting {
    supervisor: Weak<Supervisor>,
    group: GroupId,
    me: GroupMember,
    log: Arc<Log>,
    machine: Arc<dyn Machine>,
}

impl Supervisor {
    /// Takes the reserve, if there is room for it.
    pub(crate) async fn hold_reserve(&self) {
        if let Err(error) = self.host.reserve.hold().await {
            event!(self.env, Debug, "raft", "no reserve: {error}");
        }
    }

    /// Notes that the state of `group` cannot be read now. Why it is given up, if it could not be for too long.
    pub(crate) fn note_unreadable(&self, group: GroupId) -> Option<String> {
        let mut paces = self.paces.lock().expect("no panic under this lock");
        let pace = paces.entry(group).or_insert(Pace::FIRST);
        let lasted = pace.unreadable_for(self.env.now());
        (lasted >= UNREADABLE_FOR).then(|| format!("its state could not be read for {lasted:?}"))
    }

    /// Stops the replica `member` of `group`, whose state found no space or could not be read; starts it again later.
    pub(crate) async fn rest(self: &Arc<Self>, group: GroupId, member: MemberId) {
        let _changing = self.host.changing.lock().await;
        let found = self.host.running(group);
        let Some(replica) = found.filter(|replica| replica.me.member == member) else {
            return;
        };
        self.host.all_running().remove(&group);
        let (log, machine) = (Arc::clone(&replica.log), replica.state.machine());
        // It starts again only when nobody is changing anything: after the stop.
        self.rest_with(group, replica.me.clone(), log, machine);
        stop(replica).await;
    }

    /// Has the replica `me` of `group`, which does not run, wait with `log` until its state can be opened.
    pub(crate) fn rest_with(
        self: &Arc<Self>,
        group: GroupId,
        me: GroupMember,
        log: Arc<Log>,
        machine: Arc<dyn Machine>,
    ) {
        let reason = "its state found no space, or could not be read".to_owned();
        self.report_damage(group, me.member, reason, false);
        self.wait_with(group, Arc::clone(&log));
        self.slow_down(group);
        let resting = Resting {
            supervisor: Arc::downgrade(self),
            group,
            me,
            log,
            machine,
        };
        self.env.spawn("raft-rest", resting.run());
    }

    /// A replica that was to run again does not, for `error`. Over a disk that fails a call the node stops,
    /// as it does where that comes at its start: a life that goes on would never try this replica again.
    pub(crate) fn fail_to_run(&self, group: GroupId, member: MemberId, error: &HostError) {
        self.report_damage(group, member, error.to_string(), false);
        if matches!(error, HostError::Disk(DiskError::Device { .. })) {
            self.env.halt(HaltReason::DiskFailed(error.to_string()));
        }
    }

    pub(super) fn slow_down(&self, group: GroupId) {
        let mut paces = self.paces.lock().expect("no panic under this lock");
        let now = self.env.now();
        let next = paces.get(&group).map_or(Pace::FIRST, |pace| pace.next(now));
        paces.insert(group, next);
    }

    pub(super) fn pause(&self, group: GroupId) -> Duration {
        let paces = self.paces.lock().expect("no panic under this lock");
        paces
            .get(&group)
            .map_or(PAUSE_MIN, |pace| pace.backoff.peek())
    }

    pub(super) fn note_start(&self, group: GroupId) {
        let mut paces = self.paces.lock().expect("no panic under this lock");
        if let Some(pace) = paces.get_mut(&group) {
            pace.started = Some(self.env.now());
        }
    }
}

/// A damaged log that nobody can judge before the state beside it can be opened. What is left of it
/// stays where it is: nothing of it may be freed before.
struct Unjudged {
    supervisor: Weak<Supervisor>,
    record: ReplicaRecord,
    found: Vec<RecoveredRecord>,
    damaged: Vec<DamagedRange>,
    machines: Machines,
}

impl Supervisor {
    pub(crate) fn all_unjudged(&self) -> MutexGuard<'_, BTreeMap<GroupId, AbortOnDrop>> {
        self.unjudged.lock().expect("no panic under this lock")
    }

    /// Resumes the replica of `record` when there is room for its state.
    pub(crate) fn judge_later(
        self: &Arc<Self>,
        record: ReplicaRecord,
        found: Vec<RecoveredRecord>,
        damaged: &[DamagedRange],
        machines: &Machines,
    ) {
        let group = record.group;
        let reason = "its log is damaged, and its state cannot be opened yet".to_owned();
        self.report_damage(group, record.member.member, reason, false);
        self.slow_down(group);
        let unjudged = Unjudged {
            supervisor: Arc::downgrade(self),
            record,
            found,
            damaged: damaged.to_vec(),
            machines: Arc::clone(machines),
        };
        let waiting = self.env.spawn("raft-unjudged", unjudged.run());
        self.all_unjudged().insert(group, waiting.abort_on_drop());
    }
}

impl Unjudged {
    async fn run(self) {
        let group = self.record.group;
        loop {
            let Some(supervisor) = self.supervisor.upgrade() else {
                return;
            };
            let (env, pause) = (supervisor.env.clone(), supervisor.pause(group));
            drop(supervisor);
            env.sleep(pause).await;
            let Some(supervisor) = self.supervisor.upgrade() else {
                return;
            };
            // Whoever retires the replica or stops the host ends this task.
            let _changing = supervisor.host.changing.lock().await;
            // Room for the reserve is room enough to go on for a while.
            if supervisor.host.reserve.hold().await.is_ok() {
                return self.resume(&supervisor).await;
            }
            supervisor.slow_down(group);
        }
    }

    async fn resume(self, supervisor: &Arc<Supervisor>) {
        let (group, member) = (self.record.group, self.record.member.member);
        supervisor.all_damaged().remove(&group);
        let resumed = supervisor.resume(self.record, self.found, &self.damaged, &self.machines);
        if let Err(error) = resumed.await {
            supervisor.fail_to_run(group, member, &error);
        }
    }
}

impl Resting {
    async fn run(self) {
        loop {
            let Some(supervisor) = self.supervisor.upgrade() else {
                return;
            };
            let (env, pause) = (supervisor.env.clone(), supervisor.pause(self.group));
            drop(supervisor);
            env.sleep(pause).await;
            let Some(supervisor) = self.supervisor.upgrade() else {
                return;
            };
            let _changing = supervisor.host.changing.lock().await;
            if !supervisor.waits_with(self.group, &self.log) {
                return;
            }
            match self.reopen(&supervisor).await {
                Ok(()) => return self.start(&supervisor).await,
                Err(error) if error.may_pass() => {
                    let member = self.me.member;
                    if error.is_unreadable()
                        && let Some(reason) = supervisor.note_unreadable(self.group)
                    {
                        return supervisor.retire_waiting(self.group, self.me, reason).await;
                    }
                    event!(env, Debug, "raft", "{} {member}: {error}", self.group);
                    supervisor.slow_down(self.group);
                }
                Err(error @ HostError::State(StateError::Damaged(_))) => {
                    let log = (self.log, Vec::new());
                    return supervisor.repair_state(self.me, log, self.machine, error.to_string());
                }
                Err(error) => return supervisor.fail_to_run(self.group, self.me.member, &error),
            }
        }
    }

    /// Puts the state as it is durable beside the log.
    async fn reopen(&self, supervisor: &Supervisor) -> Result<(), HostError> {
        // Room for the reserve is room enough to go on for a while.
        supervisor.host.reserve.hold().await?;
        let store = supervisor
            .host
            .open_state(self.group, self.me.member.replica)
            .await?;
        let settled = self.log.settled().await;
        settled.map_err(|error| HostError::Journal(error.to_string()))?;
        let machine = Arc::clone(&self.machine);
        let state = StateHandle::new(supervisor.env.clone(), self.group, store, machine);
        let old = self.log.replace_state(state);
        // Closed away from the async threads, as any.
        supervisor
            .env
            .blocking("pages-close", move || drop(old))
            .await;
        Ok(())
    }

    async fn start(self, supervisor: &Arc<Supervisor>) {
        let (group, me) = (self.group, self.me);
        let member = me.member;
        supervisor.all_healing().remove(&group);
        supervisor.all_damaged().remove(&group);
        supervisor.note_start(group);
        event!(
            supervisor.env,
            Info,
            "raft",
            "{group} {member}: its state is open again"
        );
        if let Err(error) = supervisor.run_resumed(group, me, self.log).await {
            supervisor.fail_to_run(group, member, &error);
        }
    }
}
