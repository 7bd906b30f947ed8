//! One iSCSI session as a sans-I/O core: events in, effects out, time as an argument.
//!
//! A session has one connection (MaxConnections 1) and ErrorRecoveryLevel 0, so a connection that
//! breaks ends it. `login` negotiates, `full` runs the full feature phase, `task` gathers the data
//! of one command, `text` answers discovery.
//!
//! Invariants: effects are in the order in which they must be performed; after [`Effect::Close`]
//! nothing more is sent; [`Effect::Ended`] comes last, when no operation of the session can change
//! a disk any more, and only then does the session leave its target.
//! Does not: read clocks or bytes, or wait.

mod answers;
pub(crate) mod chap;
mod echo;
mod full;
mod login;
mod management;
mod memory;
mod parameters;
mod sequence;
mod task;
mod text;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Account, Grant, Instant};
use hedgerow_ports::AccessState;
use thiserror::Error;
use tokio::sync::Notify;

use crate::codec::{CodecError, Digests, RawPdu, Response};
use crate::port::{BlockDevice, BlockError, OperationTag, Peer, TargetCatalog};
pub use crate::scsi::execute::MediumOperation;
use crate::scsi::job::{self, Job};
use crate::target::{CloseCause, Repair, SessionId, Target, Targets, Unit};
use full::FullFeature;
use login::{Login, Outcome};
pub(crate) use memory::SessionMemory;
pub(crate) use parameters::Offers;

/// Login must be over by then: an initiator on a live network needs a few round trips.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// After so much silence the target asks whether the initiator is there.
pub const PING_AFTER: Duration = Duration::from_secs(15);

/// A ping that stays unanswered so long ends the session.
pub const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// A deleted disk's sessions stay so long, and answer LOGICAL UNIT NOT SUPPORTED. Path checkers
/// poll at least every 20 s, so each sees that the disk is gone and not just unreachable.
const DELETED_LINGER: Duration = Duration::from_secs(30);

/// What the world tells a session.
#[derive(Debug)]
pub enum Event {
    /// A PDU arrived.
    Received(RawPdu),
    /// The bytes that arrived are no PDU.
    Malformed(CodecError),
    /// An operation of [`Effect::Operate`] ended.
    Completed {
        /// As in the effect.
        operation: OperationId,
        /// Its outcome; bytes only for reads.
        result: Result<Bytes, BlockError>,
    },
    /// What an [`Effect::Await`] waited for has come.
    Settled {
        /// As in the effect.
        ticket: u64,
        /// False: it is not known whether what was begun earlier can still take effect.
        settled: bool,
    },
    /// Another session changed shared state that concerns this one.
    Woken,
    /// [`Session::deadline`] passed.
    Tick,
    /// The connection is gone: nothing can be sent or received any more.
    Disconnected,
}

/// Names an operation of one session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(pub(crate) u64);

/// What a session wants done.
#[derive(Debug)]
pub enum Effect {
    /// Send a PDU.
    Send(Response),
    /// Start an operation and answer with [`Event::Completed`].
    Operate(Operate),
    /// Wait for others' ends and answer with [`Event::Settled`].
    Await {
        /// To be returned.
        ticket: u64,
        /// What to wait for.
        settlement: Settlement,
    },
    /// From the next PDU on, in both directions, use these digests and accept data segments of this
    /// length.
    Framing {
        /// Digests in force.
        digests: Digests,
        /// Our MaxRecvDataSegmentLength.
        data_limit: usize,
    },
    /// Send what is queued, then close the connection and report [`Event::Disconnected`].
    Close(CloseReason),
    /// The session is over; forget it.
    Ended,
}

/// An operation on a block device.
pub struct Operate {
    /// To be returned with the completion.
    pub operation: OperationId,
    /// Where.
    pub device: Arc<dyn BlockDevice>,
    /// What.
    pub medium: MediumOperation,
    /// For operations which change the medium.
    pub tag: OperationTag,
}

impl std::fmt::Debug for Operate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?} {:?}", self.operation, self.medium)
    }
}

/// As [`Operate`], for a [`Job`]. Its result goes to [`Session::complete`].
pub(crate) struct Errand {
    pub(crate) operation: OperationId,
    pub(crate) device: Arc<dyn BlockDevice>,
    pub(crate) job: Job,
    pub(crate) tag: OperationTag,
}

/// Things that must end before a session may go on.
#[derive(Default)]
pub struct Settlement {
    operations: Vec<(Arc<Unit>, Vec<OperationTag>)>,
    sessions: Option<(Arc<Target>, Vec<SessionId>)>,
    /// Units whose devices must then be settled ([`BlockDevice::settle`]).
    units: Vec<Arc<Unit>>,
    /// Whether those devices are taken into use for it.
    take: bool,
    /// Whether those units were reset, which their other portals must learn.
    is_reset: bool,
    repair: Option<Repair>,
    /// A catalog that must be refreshed, for a peer's login to this target or for discovery.
    catalog: Option<(Arc<dyn TargetCatalog>, Option<String>, Peer)>,
}

impl std::fmt::Debug for Settlement {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.catalog.is_some() {
            return formatter.write_str("the catalog");
        }
        let count: usize = self.operations.iter().map(|(_, tags)| tags.len()).sum();
        write!(formatter, "{count} operations")?;
        if let Some((_, sessions)) = &self.sessions {
            write!(formatter, ", {} sessions", sessions.len())?;
        }
        if !self.units.is_empty() {
            write!(formatter, ", {} units", self.units.len())?;
        }
        Ok(())
    }
}

impl Settlement {
    fn is_empty(&self) -> bool {
        self.operations.iter().all(|(_, tags)| tags.is_empty())
            && self.sessions.is_none()
            && self.units.is_empty()
            && self.catalog.is_none()
            && self.repair.is_none()
    }

    /// Cancels the operations and resolves when all of them, and the sessions, have ended, and the
    /// units' devices are settled. False when a device or the catalog could not tell.
    pub async fn wait(self) -> bool {
        if let Some((catalog, target, peer)) = &self.catalog
            && catalog.refresh_for(target.as_deref(), peer).await.is_err()
        {
            return false;
        }
        for (unit, tags) in &self.operations {
            unit.settle(tags).await;
        }
        if let Some((target, sessions)) = &self.sessions {
            target.sessions_ended(sessions).await;
        }
        for unit in &self.units {
            if self.is_reset && unit.store(true).await.is_err() {
                return false;
            }
            // The disk's holder fenced its predecessors, and the stored record has fenced its own
            // commands: nothing is left for a standby port to do.
            let is_settled = unit.device().settle(self.take).await.is_ok();
            let view = unit.view();
            let is_standby = view.record.is_some() && view.access_state() == AccessState::Standby;
            if !(is_settled || (self.take && is_standby)) {
                return false;
            }
        }
        if let Some(repair) = self.repair {
            repair.run().await;
        }
        true
    }
}

/// Why a session closes its connection.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CloseReason {
    /// The initiator logged out.
    #[error("the initiator logged out")]
    Logout,
    /// Login was refused with this status class and detail.
    #[error("login refused with status {status:#06x}: {detail}")]
    LoginRefused {
        /// Status-Class and Status-Detail.
        status: u16,
        /// What was wrong.
        detail: &'static str,
    },
    /// Bytes that are no PDU.
    #[error("malformed PDU: {0}")]
    Malformed(#[from] CodecError),
    /// A PDU that breaks the protocol.
    #[error("protocol error: {0}")]
    Protocol(&'static str),
    /// Login did not end in time.
    #[error("login did not end in {} s", LOGIN_TIMEOUT.as_secs())]
    LoginTimeout,
    /// The initiator did not answer a ping.
    #[error("the initiator was silent and did not answer a ping")]
    PeerSilent,
    /// The same initiator port logged in again.
    #[error("the initiator logged in anew")]
    Reinstated,
    /// TARGET COLD RESET.
    #[error("target cold reset")]
    ColdReset,
    /// The target is no longer exported here.
    #[error("the target was withdrawn")]
    Withdrawn,
    /// A command changes the disk, or not: nobody here can know any more.
    #[error("the outcome of a command is unknown")]
    OutcomeUnknown,
    /// The peer closed the connection or it broke.
    #[error("the connection ended")]
    Disconnected,
    /// The target's masking or CHAP account has changed, or its catalog has withdrawn the admission.
    #[error("the node no longer admits this session")]
    Revoked,
}

impl From<CloseCause> for CloseReason {
    fn from(cause: CloseCause) -> Self {
        match cause {
            CloseCause::Reinstated => Self::Reinstated,
            CloseCause::ColdReset => Self::ColdReset,
            CloseCause::Withdrawn => Self::Withdrawn,
            CloseCause::Revoked => Self::Revoked,
        }
    }
}

/// What a new session is made of.
pub(crate) struct Seed {
    pub(crate) targets: Arc<Targets>,
    /// Signalled when another session concerns this one.
    pub(crate) wake: Arc<Notify>,
    /// Our address of the connection, for SendTargets.
    pub(crate) local_address: String,
    /// The other end of the connection, which has no name yet.
    pub(crate) source: Peer,
    /// Unpredictable bytes for the CHAP challenge.
    pub(crate) challenge: [u8; 16],
    /// The connection's.
    pub(crate) account: Account,
    /// Proven by a login to a disk.
    pub(crate) slot: Option<hedgerow_env::Slot>,
    pub(crate) offers: Offers,
}

enum Phase {
    Login(Box<Login>),
    Full(Box<FullFeature>),
    Closed,
}

/// One session.
pub struct Session {
    phase: Phase,
    closing: bool,
    ended: bool,
    /// The target that it has left.
    left: Option<Arc<Target>>,
}

impl Session {
    pub(crate) fn new(seed: Seed, now: Instant) -> Self {
        let phase = Phase::Login(Box::new(Login::new(seed, now)));
        Self {
            phase,
            closing: false,
            ended: false,
            left: None,
        }
    }

    /// What the session is called in logs.
    #[must_use]
    pub fn label(&self) -> String {
        match &self.phase {
            Phase::Login(login) => login.label(),
            Phase::Full(full) => full.label(),
            Phase::Closed => "ended".to_owned(),
        }
    }

    /// When [`Event::Tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.closing {
            return None;
        }
        match &self.phase {
            Phase::Login(login) => Some(login.deadline()),
            Phase::Full(full) => Some(full.deadline()),
            Phase::Closed => None,
        }
    }

    /// Its memory, once it has logged in. After [`SessionMemory::granted`] it needs an [`Event::Woken`].
    pub(crate) fn memory(&mut self) -> Option<&mut SessionMemory> {
        match &mut self.phase {
            Phase::Full(full) => Some(&mut full.memory),
            _ => None,
        }
    }

    /// The session ends although its initiator has not left.
    pub(crate) fn lose_initiator(&self) {
        if let Phase::Full(full) = &self.phase {
            full.lose_initiator();
        }
    }

    /// The memory of the task that `operation` belongs to.
    pub(crate) fn memory_of(&self, operation: OperationId) -> Option<Arc<Grant>> {
        match &self.phase {
            Phase::Full(full) => full.tasks.get(&operation.0)?.memory.clone(),
            _ => None,
        }
    }

    /// The connection is not being read, so the initiator's silence means nothing.
    pub(crate) fn excuse_silence(&mut self, now: Instant) {
        if let Phase::Full(full) = &mut self.phase {
            full.heard_at(now);
        }
    }

    /// Pings the initiator, unless a ping from `since` on is answered or under way.
    pub(crate) fn request_echo(&mut self, since: Instant, now: Instant, effects: &mut Vec<Effect>) {
        if let Phase::Full(full) = &mut self.phase
            && !self.closing
        {
            full.request_echo(since, now, effects);
        }
    }

    /// The newest time at which the initiator is proven to have used the session, if that is later
    /// than `known`.
    pub(crate) fn echo_after(&self, known: Option<Instant>) -> Option<Instant> {
        match &self.phase {
            Phase::Full(full) if !self.closing => full.echo_after(known),
            _ => None,
        }
    }

    /// Takes one event; what is to be done is added to `effects`.
    pub fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        if self.ended {
            return;
        }
        let (first, was_closing) = (effects.len(), self.closing);
        match event {
            Event::Disconnected => self.disconnected(effects),
            // Once closing, only the ends of operations still matter.
            Event::Received(_) | Event::Malformed(_) | Event::Tick | Event::Woken
                if was_closing => {}
            Event::Malformed(error) => effects.push(Effect::Close(error.into())),
            event => self.step(now, event, effects),
        }
        self.conclude(first, was_closing, effects);
    }

    /// The errands that the last events have caused.
    pub(crate) fn take_errands(&mut self) -> Vec<Errand> {
        match &mut self.phase {
            Phase::Full(full) => std::mem::take(&mut full.errands),
            _ => Vec::new(),
        }
    }

    /// As [`Event::Completed`], for errands too.
    pub(crate) fn complete(
        &mut self,
        operation: OperationId,
        result: Result<job::Outcome, BlockError>,
        effects: &mut Vec<Effect>,
    ) {
        let (first, was_closing) = (effects.len(), self.closing);
        if let Phase::Full(full) = &mut self.phase {
            full.completed(operation, result, effects);
        }
        self.conclude(first, was_closing, effects);
    }

    /// After its end: releases the RESERVE (6) that it held, for the other portals.
    pub(crate) async fn depart(&mut self) {
        for unit in self
            .left
            .take()
            .map(|target| target.units())
            .unwrap_or_default()
        {
            if let Some(repair) = Repair::of(&unit) {
                repair.run().await;
            }
        }
    }

    /// Applies what the effects from index `first` on mean for the session itself.
    fn conclude(&mut self, first: usize, was_closing: bool, effects: &mut Vec<Effect>) {
        // Nothing is sent after the first reason to close.
        let mut closing = was_closing;
        let mut index = 0;
        effects.retain(|effect| {
            let own = index >= first;
            index += 1;
            let keep = !(own && closing && matches!(effect, Effect::Send(_) | Effect::Close(_)));
            closing |= own && matches!(effect, Effect::Close(_));
            keep
        });
        self.closing |= closing;
        let loses_initiator = |effect: &Effect| {
            use CloseReason::{OutcomeUnknown, PeerSilent};
            matches!(effect, Effect::Close(PeerSilent | OutcomeUnknown))
        };
        if effects[first..].iter().any(loses_initiator) {
            self.lose_initiator();
        }
        if effects[first..]
            .iter()
            .any(|effect| matches!(effect, Effect::Ended))
        {
            self.ended = true;
            if let Phase::Full(full) = std::mem::replace(&mut self.phase, Phase::Closed) {
                self.left = full.start.session.map(|(target, _)| target);
            }
        }
    }

    fn step(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match &mut self.phase {
            Phase::Login(login) => {
                if let Outcome::Done(full) = login.handle(now, event, effects) {
                    self.phase = Phase::Full(full);
                }
            }
            Phase::Full(full) => full.handle(now, event, effects),
            Phase::Closed => {}
        }
    }

    fn disconnected(&mut self, effects: &mut Vec<Effect>) {
        self.closing = true;
        match &mut self.phase {
            Phase::Login(login) => {
                login.abandon();
                effects.push(Effect::Ended);
            }
            Phase::Full(full) => full.disconnected(effects),
            Phase::Closed => {}
        }
    }
}

#[cfg(test)]
mod transcripts;
