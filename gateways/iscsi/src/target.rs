//! What the sessions of one target share: its logical units, their reservations, unit attentions
//! and tasks, and the table of sessions.
//!
//! Locks are held briefly, and never while waiting. Invariants: a state-changing operation
//! stands in its unit's task table from before it starts until its outcome is known, so that resets
//! and session reinstatement can wait for it; an aborted task starts nothing more; a session leaves
//! the table only when none of its operations is running.

mod repair;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tokio::sync::Notify;

pub(crate) use self::repair::Repair;
pub(crate) use self::state::{UnitState, View};
use crate::access::Credentials;
use crate::login_limit::LoginLimit;
use crate::port::{
    Admission, BlockDevice, LogicalUnit, OperationTag, Peer, TargetCatalog, TargetDescription,
};
use crate::scsi::reservation::Nexus;

/// Most sessions of one target: a cluster's nodes times their paths, with room.
pub(crate) const SESSIONS_MAX: usize = 256;

/// Names a session for the life of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "session-{}", self.0)
    }
}

/// Names a task for the life of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId(u64);

/// An initiator port: iSCSI name and ISID (RFC 7143 4.4.1).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InitiatorPort {
    /// InitiatorName.
    pub name: String,
    /// ISID.
    pub isid: [u8; 6],
}

impl fmt::Display for InitiatorPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{},i,0x{}", self.name, hex::encode(self.isid))
    }
}

/// Numbers that a portal gives once: what is withdrawn and exported again shares none with what it
/// was. They count by portal, so that two runs in one process tell of the same sessions.
#[derive(Debug, Clone, Default)]
struct Numbers(Arc<AtomicU64>);

impl Numbers {
    fn fresh(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }
}

#[derive(Debug)]
struct TaskEntry {
    session: SessionId,
    aborted: bool,
    running: Option<OperationTag>,
}

/// Operations that must end before an abort may be answered, and whose sessions must look.
#[derive(Debug, Default)]
pub(crate) struct Aborted {
    pub(crate) operations: Vec<OperationTag>,
    pub(crate) sessions: BTreeSet<SessionId>,
}

/// One logical unit.
pub(crate) struct Unit {
    pub(crate) number: u16,
    numbers: Numbers,
    description: Mutex<LogicalUnit>,
    state: Mutex<UnitState>,
    /// Signalled whenever an operation of the task table ended.
    ended: Notify,
}

impl Unit {
    fn new(number: u16, description: LogicalUnit, numbers: Numbers) -> Self {
        Self {
            number,
            numbers,
            description: Mutex::new(description),
            state: Mutex::default(),
            ended: Notify::new(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, UnitState> {
        self.state
            .lock()
            .expect("no holder of a unit's lock panics")
    }

    pub(crate) fn description(&self) -> LogicalUnit {
        self.description
            .lock()
            .expect("no holder of this lock panics")
            .clone()
    }

    pub(crate) fn device(&self) -> Arc<dyn BlockDevice> {
        Arc::clone(
            &self
                .description
                .lock()
                .expect("no holder of this lock panics")
                .device,
        )
    }

    pub(crate) fn view(&self) -> View {
        View::of(&*self.device())
    }

    fn attach(&self, session: SessionId, port: &InitiatorPort) {
        let view = self.view();
        let mut state = self.lock();
        state.enter(session, port, &view);
        self.device().sessions_changed(state.members.len());
    }

    fn detach(&self, session: SessionId) {
        let mut state = self.lock();
        state.members.remove(&session);
        let leftover = state
            .tasks
            .values()
            .any(|task| task.session == session && task.running.is_some());
        assert!(!leftover, "a session ends after all of its operations");
        state.tasks.retain(|_, task| task.session != session);
        self.device().sessions_changed(state.members.len());
    }

    /// Enters a task.
    pub(crate) fn admit(&self, session: SessionId) -> TaskId {
        let id = TaskId(self.numbers.fresh());
        self.lock().tasks.insert(
            id,
            TaskEntry {
                session,
                aborted: false,
                running: None,
            },
        );
        id
    }

    /// Names the task's next state-changing operation; none when the task was aborted.
    pub(crate) fn begin_operation(&self, task: TaskId) -> Option<OperationTag> {
        let mut state = self.lock();
        let entry = state
            .tasks
            .get_mut(&task)
            .expect("a task is in the table until it finishes");
        assert!(
            entry.running.is_none(),
            "a task runs one operation at a time"
        );
        if entry.aborted {
            return None;
        }
        let tag = OperationTag(self.numbers.fresh());
        entry.running = Some(tag);
        Some(tag)
    }

    /// The task's operation ended, whatever its outcome.
    pub(crate) fn end_operation(&self, task: TaskId) {
        if let Some(entry) = self.lock().tasks.get_mut(&task) {
            entry.running = None;
        }
        self.ended.notify_waiters();
    }

    pub(crate) fn is_aborted(&self, task: TaskId) -> bool {
        self.lock()
            .tasks
            .get(&task)
            .is_none_or(|entry| entry.aborted)
    }

    /// Removes a task that runs nothing.
    pub(crate) fn finish(&self, task: TaskId) {
        let entry = self.lock().tasks.remove(&task);
        assert!(
            entry.is_none_or(|entry| entry.running.is_none()),
            "a task finishes after its operation"
        );
    }

    /// Aborts one task.
    pub(crate) fn abort_task(&self, task: TaskId) -> Aborted {
        self.abort(|id, _| id == task)
    }

    /// Aborts every task of a session.
    pub(crate) fn abort_session(&self, session: SessionId) -> Aborted {
        self.abort(|_, entry| entry.session == session)
    }

    /// Aborts the tasks of registrants (PREEMPT AND ABORT), except those of one session.
    pub(crate) fn abort_registrants(&self, victims: &[Nexus], except: SessionId) -> Aborted {
        let view = self.view();
        let mut sessions = self.lock().sessions_of(victims, &view);
        sessions.remove(&except);
        self.abort(|_, entry| sessions.contains(&entry.session))
    }

    /// LOGICAL UNIT RESET (SAM-5 6.3.3): aborts everything and undoes what a reset undoes.
    /// The other portals learn of it through [`Unit::store`].
    pub(crate) fn reset(&self) -> Aborted {
        self.lock().reset();
        self.abort(|_, _| true)
    }

    fn abort(&self, wanted: impl Fn(TaskId, &TaskEntry) -> bool) -> Aborted {
        let mut aborted = Aborted::default();
        for (id, entry) in &mut self.lock().tasks {
            if wanted(*id, entry) {
                entry.aborted = true;
                aborted.operations.extend(entry.running);
                aborted.sessions.insert(entry.session);
            }
        }
        aborted
    }

    /// Cancels operations and resolves when none of them is running any more.
    pub(crate) async fn settle(&self, operations: &[OperationTag]) {
        for tag in operations {
            loop {
                let ended = self.ended.notified();
                let mut ended = std::pin::pin!(ended);
                // Registered before the check: an end in between is not missed.
                ended.as_mut().enable();
                if !self
                    .lock()
                    .tasks
                    .values()
                    .any(|task| task.running == Some(*tag))
                {
                    break;
                }
                // An operation that is about to be issued is not known to the device yet; its end
                // is awaited all the same, for it is in the table.
                self.device().cancel(*tag).await;
                ended.await;
            }
        }
    }
}

/// One session as its target knows it.
#[derive(Debug)]
struct SessionEntry {
    port: InitiatorPort,
    tsih: u16,
    closing: Option<CloseCause>,
    wake: Arc<Notify>,
    /// Notifies `wake`.
    waker: std::task::Waker,
    credentials: Credentials,
    admission: Admission,
}

/// Has a session look at the shared state.
struct Wakes(Arc<Notify>);

impl std::task::Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Why a target asks a session to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseCause {
    /// The same initiator port logged in again (RFC 7143 6.3.5).
    Reinstated,
    /// TARGET COLD RESET.
    ColdReset,
    /// The target is no longer exported here.
    Withdrawn,
    /// The target's masking or CHAP account has changed and no longer allows this session, or the
    /// catalog has withdrawn its admission.
    Revoked,
}

/// A new session.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) session: SessionId,
    pub(crate) tsih: u16,
    /// Sessions that must end before this one may go on.
    pub(crate) displaced: Vec<SessionId>,
}

#[derive(Debug, Default)]
struct Sessions {
    entries: BTreeMap<SessionId, SessionEntry>,
    last_tsih: u16,
}

/// One target.
pub(crate) struct Target {
    pub(crate) name: String,
    numbers: Numbers,
    units: Mutex<BTreeMap<u16, Arc<Unit>>>,
    sessions: Mutex<Sessions>,
    /// Signalled whenever a session left the table.
    session_ended: Notify,
    is_deleted: AtomicBool,
}

impl Target {
    fn new(description: TargetDescription, numbers: Numbers) -> Self {
        let target = Self {
            name: description.name.clone(),
            numbers,
            units: Mutex::default(),
            sessions: Mutex::default(),
            session_ended: Notify::new(),
            is_deleted: AtomicBool::new(false),
        };
        target.refresh(description);
        target
    }

    /// Takes over what the catalog says now; shared state of units that stay is kept.
    fn refresh(&self, description: TargetDescription) {
        let mut units = self.units.lock().expect("no holder of this lock panics");
        units.retain(|number, _| description.units.contains_key(number));
        for (number, unit) in description.units {
            match units.get(&number) {
                Some(known) => {
                    *known
                        .description
                        .lock()
                        .expect("no holder of this lock panics") = unit;
                }
                None => {
                    units.insert(
                        number,
                        Arc::new(Unit::new(number, unit, self.numbers.clone())),
                    );
                }
            }
        }
    }

    /// Whether `description` shows the same disks, and not others that have taken the name.
    fn is(&self, description: &TargetDescription) -> bool {
        self.units().iter().all(|unit| {
            let described = description.units.get(&unit.number);
            described.is_none_or(|described| described.identity == unit.description().identity)
        })
    }

    pub(crate) fn unit(&self, number: u16) -> Option<Arc<Unit>> {
        self.units
            .lock()
            .expect("no holder of this lock panics")
            .get(&number)
            .filter(|_| !self.is_deleted())
            .cloned()
    }

    /// Whether its disks are gone. Its sessions then stay for a while, to say so.
    pub(crate) fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Relaxed)
    }

    pub(crate) fn units(&self) -> Vec<Arc<Unit>> {
        self.units
            .lock()
            .expect("no holder of this lock panics")
            .values()
            .cloned()
            .collect()
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().expect("no holder of this lock panics")
    }

    /// Enters a session; older ones of the same initiator port are asked to end. None when the
    /// table is full.
    pub(crate) fn open_session(
        &self,
        port: &InitiatorPort,
        wake: Arc<Notify>,
        credentials: Credentials,
        admission: Admission,
    ) -> Option<Opened> {
        let mut sessions = self.sessions();
        if sessions.entries.len() >= SESSIONS_MAX {
            return None;
        }
        let mut displaced = Vec::new();
        for (id, entry) in &mut sessions.entries {
            if entry.port == *port {
                entry.closing.get_or_insert(CloseCause::Reinstated);
                entry.wake.notify_one();
                displaced.push(*id);
            }
        }
        let tsih = loop {
            sessions.last_tsih = sessions.last_tsih.checked_add(1).unwrap_or(1);
            let candidate = sessions.last_tsih;
            if sessions
                .entries
                .values()
                .all(|entry| entry.tsih != candidate)
            {
                break candidate;
            }
        };
        let session = SessionId(self.numbers.fresh());
        let mut entry = SessionEntry {
            port: port.clone(),
            tsih,
            closing: None,
            waker: Arc::new(Wakes(Arc::clone(&wake))).into(),
            wake,
            credentials,
            admission,
        };
        if entry.admission.poll_withdrawn(&entry.waker) {
            entry.closing = Some(CloseCause::Revoked);
            entry.wake.notify_one();
        }
        sessions.entries.insert(session, entry);
        drop(sessions);
        for unit in self.units() {
            unit.attach(session, port);
        }
        Some(Opened {
            session,
            tsih,
            displaced,
        })
    }

    /// Whether a session with this TSIH and initiator port exists.
    pub(crate) fn has_session(&self, port: &InitiatorPort, tsih: u16) -> bool {
        self.sessions()
            .entries
            .values()
            .any(|entry| entry.tsih == tsih && entry.port == *port)
    }

    /// A session ends although its initiator has not left.
    pub(crate) fn lose_initiator(&self, session: SessionId) {
        if let Some(entry) = self.sessions().entries.get(&session) {
            entry.admission.initiator_lost();
        }
    }

    /// A session and all of its operations ended.
    pub(crate) fn close_session(&self, session: SessionId) {
        for unit in self.units() {
            unit.detach(session);
        }
        self.sessions().entries.remove(&session);
        self.session_ended.notify_waiters();
    }

    /// Why this session is asked to end, if it is.
    pub(crate) fn closing(&self, session: SessionId) -> Option<CloseCause> {
        let mut sessions = self.sessions();
        let entry = sessions.entries.get_mut(&session)?;
        if entry.admission.poll_withdrawn(&entry.waker) {
            entry.closing.get_or_insert(CloseCause::Revoked);
        }
        entry.closing
    }

    /// Asks all sessions to end.
    pub(crate) fn close_all(&self, cause: CloseCause) {
        for entry in self.sessions().entries.values_mut() {
            entry.closing.get_or_insert(cause);
            entry.wake.notify_one();
        }
    }

    /// Asks the sessions to end that `description` no longer allows.
    fn close_revoked(&self, catalog: &dyn TargetCatalog, description: &TargetDescription) {
        for entry in self.sessions().entries.values_mut() {
            if !entry.credentials.keep_session(catalog, description) {
                entry.closing.get_or_insert(CloseCause::Revoked);
                entry.wake.notify_one();
            }
        }
    }

    /// Makes sessions look at the shared state.
    pub(crate) fn wake(&self, wanted: &BTreeSet<SessionId>) {
        for (id, entry) in &self.sessions().entries {
            if wanted.contains(id) {
                entry.wake.notify_one();
            }
        }
    }

    /// Resolves when none of these sessions is in the table any more.
    pub(crate) async fn sessions_ended(&self, displaced: &[SessionId]) {
        loop {
            let ended = self.session_ended.notified();
            let mut ended = std::pin::pin!(ended);
            ended.as_mut().enable();
            if !displaced
                .iter()
                .any(|id| self.sessions().entries.contains_key(id))
            {
                return;
            }
            ended.await;
        }
    }
}

/// All targets of a portal that somebody logged in to, over the catalog.
pub(crate) struct Targets {
    catalog: Arc<dyn TargetCatalog>,
    live: Mutex<BTreeMap<String, Arc<Target>>>,
    /// Deleted targets, which their sessions keep alive.
    deleted: Mutex<Vec<Weak<Target>>>,
    login_limit: Mutex<LoginLimit>,
    numbers: Numbers,
}

impl Targets {
    pub(crate) fn new(catalog: Arc<dyn TargetCatalog>) -> Self {
        Self {
            catalog,
            live: Mutex::default(),
            deleted: Mutex::default(),
            login_limit: Mutex::default(),
            numbers: Numbers::default(),
        }
    }

    /// The targets that `peer` may discover.
    pub(crate) fn names(&self, peer: &Peer) -> Vec<String> {
        let mut names = self.catalog.target_names();
        names.retain(|name| self.catalog.is_visible(name, peer));
        names
    }

    pub(crate) fn login_limit(&self) -> MutexGuard<'_, LoginLimit> {
        self.login_limit
            .lock()
            .expect("no holder of this lock panics")
    }

    pub(crate) fn catalog(&self) -> &Arc<dyn TargetCatalog> {
        &self.catalog
    }

    /// The target of that name. iSCSI names compare without case (RFC 3722).
    pub(crate) fn describe(&self, name: &str) -> Option<TargetDescription> {
        let exact = self.catalog.find(name);
        exact.or_else(|| self.catalog.find(&name.to_ascii_lowercase()))
    }

    /// The target of that name, unless it is masked from `peer`.
    pub(crate) fn describe_for(&self, name: &str, peer: &Peer) -> Option<TargetDescription> {
        let found = self.describe(name);
        found.filter(|target| self.catalog.is_visible(&target.name, peer))
    }

    /// The shared state of a described target.
    pub(crate) fn open(&self, description: TargetDescription) -> Arc<Target> {
        let mut live = self.live.lock().expect("no holder of this lock panics");
        if let Some(known) = live.get(&description.name) {
            if known.is(&description) {
                known.refresh(description);
                return Arc::clone(known);
            }
            // The sessions and reservations of a deleted disk must not pass to its successor.
            self.retire(known);
        }
        let target = Arc::new(Target::new(description, self.numbers.clone()));
        live.insert(target.name.clone(), Arc::clone(&target));
        target
    }

    /// Marks a target as deleted, and has its sessions look.
    fn retire(&self, target: &Arc<Target>) {
        target.is_deleted.store(true, Ordering::Relaxed);
        for entry in target.sessions().entries.values() {
            entry.wake.notify_one();
        }
        let mut deleted = self.deleted.lock().expect("no holder of this lock panics");
        deleted.retain(|target| target.strong_count() > 0);
        deleted.push(Arc::downgrade(target));
    }

    /// The unit that `is_named`, if what `session` proved at its login to `own` would also let it
    /// log in there.
    pub(crate) fn reachable(
        &self,
        own: &Target,
        session: SessionId,
        is_named: impl Fn(&Unit) -> bool,
    ) -> Option<Arc<Unit>> {
        let find = |target: &Target| target.units().into_iter().find(|unit| is_named(unit));
        if let Some(unit) = find(own) {
            return Some(unit);
        }
        let credentials = own.sessions().entries.get(&session)?.credentials.clone();
        let live = self.live.lock().expect("no holder of this lock panics");
        let (target, unit) = (live.values()).find_map(|target| Some((target, find(target)?)))?;
        let described = self
            .catalog
            .find(&target.name)
            .filter(|now| target.is(now))?;
        (credentials.are_valid(&*self.catalog, &described)).then_some(unit)
    }

    /// Ends the sessions of a target that is not exported here any more and forgets its state.
    pub(crate) fn withdraw(&self, name: &str) {
        let target = self
            .live
            .lock()
            .expect("no holder of this lock panics")
            .remove(name);
        if let Some(target) = target {
            target.close_all(CloseCause::Withdrawn);
        }
    }

    /// Retires every target that the catalog no longer lists, or lists with other disks, and ends
    /// the sessions that the others no longer allow.
    pub(crate) fn withdraw_missing(&self) {
        let mut live = self.live.lock().expect("no holder of this lock panics");
        live.retain(|name, target| {
            let described = self.catalog.find(name).filter(|now| target.is(now));
            match &described {
                Some(described) => target.close_revoked(&*self.catalog, described),
                None => self.retire(target),
            }
            described.is_some()
        });
    }

    /// Ends all sessions.
    pub(crate) fn close_all(&self) {
        let live = self.live.lock().expect("no holder of this lock panics");
        let deleted = self.deleted.lock().expect("no holder of this lock panics");
        let deleted = deleted.iter().filter_map(Weak::upgrade);
        for target in live.values().cloned().chain(deleted) {
            target.close_all(CloseCause::Withdrawn);
        }
    }
}
