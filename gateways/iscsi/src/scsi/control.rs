//! [`Control`]: commands that change a unit's reservations or its active port.
//!
//! A change of the reservations is decided on a copy and stored by compare-and-set. If another
//! portal was faster, it is decided again.

use bytes::Bytes;

use super::execute::{Context, Reply, Step};
use super::job::{Job, Outcome};
use super::persist::{self, Failure, PersistOut};
use super::reservation::Nexus;
use super::sense::Sense;
use super::{CONTENTION_RETRIES_MAX, alua, record, status};
use crate::port::BlockError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Reserve,
    Release,
    PersistOut { action: u8, scope_and_kind: u8 },
    SetPortGroups,
}

/// One such command.
pub(super) struct Control {
    request: Request,
    list: Bytes,
    attempts: u32,
    /// Whom the attempt under way preempts and aborts.
    victims: Option<Vec<Nexus>>,
}

impl Control {
    pub(super) fn new(request: Request) -> Self {
        Self {
            request,
            list: Bytes::new(),
            attempts: 0,
            victims: None,
        }
    }

    /// After a PREEMPT AND ABORT that succeeded: those whose tasks must be aborted.
    pub(super) fn take_victims(&mut self) -> Option<Vec<Nexus>> {
        self.victims.take()
    }

    pub(super) fn start(&mut self, context: Context<'_>, list: Bytes) -> Step {
        self.list = list;
        self.attempt(context)
    }

    fn attempt(&mut self, context: Context<'_>) -> Step {
        self.attempts += 1;
        match self.decide(context) {
            Ok(Some(job)) => Step::Run(job),
            Ok(None) => Step::Reply(Reply::good()),
            Err(Failure::Conflict) => Step::Reply(Reply::conflict()),
            Err(Failure::Sense(sense)) => Step::Reply(sense.into()),
        }
    }

    fn decide(&mut self, context: Context<'_>) -> Result<Option<Job>, Failure> {
        let unit = context.existing_unit();
        let view = unit.view();
        let nexus = view.nexus(context.port);
        let mut state = unit.lock();
        state.observe(&view);
        let version = state.version;
        let mut next = state.reservations(&view).into_owned();
        // Another node may be releasing the abandoned RESERVE of this version. A new RESERVE of the
        // same nexus therefore needs a new version, although the bytes are the same.
        let renews = self.request == Request::Reserve && state.needs_repair(&view);
        match self.request {
            Request::SetPortGroups => {
                let activates = alua::activates(view.paths.as_deref(), &self.list)?;
                return Ok(activates.then_some(Job::Activate));
            }
            Request::Reserve => {
                next.reserve_classic(&nexus)?;
                if let Some(member) = state.members.get_mut(&context.session) {
                    member.has_reserved = true;
                }
            }
            Request::Release => next.release_classic(&nexus)?,
            Request::PersistOut {
                action,
                scope_and_kind,
            } => {
                let command = PersistOut {
                    nexus: &nexus,
                    action,
                    scope_and_kind,
                    list: &self.list,
                    view: &view,
                    version: version + 1,
                };
                let preempted = command.perform(&mut next)?;
                self.victims = (action == persist::PREEMPT_AND_ABORT).then_some(preempted);
            }
        }
        let bytes = match renews {
            true => Some(record::encode(&next)),
            false => state.propose(next, &view),
        };
        Ok(bytes.map(|bytes| Job::ChangeReservations { version, bytes }))
    }

    pub(super) fn complete(
        &mut self,
        context: Context<'_>,
        result: Result<Outcome, BlockError>,
    ) -> Step {
        if result != Ok(Outcome::Stored(true)) {
            self.victims = None;
        }
        Step::Reply(match (result, self.request) {
            (Ok(Outcome::Stored(false)), _) if self.attempts < CONTENTION_RETRIES_MAX => {
                return self.attempt(context);
            }
            (Err(BlockError::Gone), _) => Sense::NO_UNIT.into(),
            (Err(_), Request::SetPortGroups) => Sense::PORT_GROUPS_FAILED.into(),
            (Err(_) | Ok(Outcome::Stored(false)), _) => Reply::status(status::BUSY),
            (Ok(_), Request::SetPortGroups) => {
                context.existing_unit().lock().activated(context.session);
                Reply::good()
            }
            (Ok(_), _) => Reply::good(),
        })
    }
}
