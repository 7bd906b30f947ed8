//! [`Gate`]: what may stop a command before it has any effect: a unit attention, a standby port, a
//! reservation.
//!
//! A portal's copies of the port's state and of the reservations may lag by a second, so a command
//! is refused only after the device has confirmed them. One that passes does its I/O under a
//! [`Permit`], which the device checks against the reservations in force.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hedgerow_ports::{AccessState, ReservationRecord};

use super::cdb::Operation;
use super::execute::{Context, Reply};
use super::job::{Job, Outcome};
use super::record;
use super::reservation::Nexus;
use super::sense::{Sense, attention};
use super::table::Access;
use crate::port::{BlockDevice, BlockError};
use crate::target::{Unit, View};

/// The right to read or write for as long as the reservations allow it.
pub(super) struct Permit {
    nexus: Nexus,
    access: Access,
    /// The version of the reservations that allowed it.
    version: u64,
    /// The device has accepted it once, so a request may have had an effect.
    was_accepted: AtomicBool,
}

impl Permit {
    pub(super) fn new(nexus: Nexus, access: Access, version: u64) -> Arc<Self> {
        Arc::new(Self {
            nexus,
            access,
            version,
            was_accepted: AtomicBool::new(false),
        })
    }

    /// A handle of `device` whose requests run under this permit.
    pub(super) fn guard(self: &Arc<Self>, device: Arc<dyn BlockDevice>) -> Arc<dyn BlockDevice> {
        let permit = Arc::clone(self);
        let guarded = device.guarded(Arc::new(move |record| permit.holds(record)));
        guarded.unwrap_or(device)
    }

    /// A reset or a preemption since ends it, even if the command would be allowed anew.
    fn holds(&self, stored: &ReservationRecord) -> bool {
        let holds = stored.version <= self.version || {
            let state = record::decode(&stored.bytes);
            let is_preempted = (state.notices_since(self.version, &self.nexus))
                .any(|code| code == attention::REGISTRATIONS_PREEMPTED);
            let is_reset = state.reset_version > self.version;
            !(is_preempted || is_reset || state.conflicts(self.access, &self.nexus))
        };
        self.was_accepted.fetch_or(holds, Ordering::SeqCst);
        holds
    }
}

/// The checks of one command.
pub(super) struct Gate {
    access: Access,
    /// It neither reports nor clears a unit attention.
    is_quiet: bool,
    needs_active_port: bool,
    /// Questions for the device that are still open, in this order.
    asks_state: bool,
    asks_record: bool,
    /// At the last check.
    pub(super) conflicts: bool,
    permit: Option<Arc<Permit>>,
}

impl Gate {
    /// Checks a command against the portal's copies. The error is its reply.
    pub(super) fn new(
        context: Context<'_>,
        view: &View,
        access: Access,
        operation: Operation,
    ) -> Result<Self, Reply> {
        let needs_active_port = !operation.works_in_standby();
        let reports_state = matches!(operation, Operation::ReportPortGroups { .. });
        let mut gate = Self {
            // Letting the medium go is always allowed; keeping it is not (SPC-4 table 64).
            access: match operation {
                Operation::PreventAllow { prevent: true } => Access::Read,
                _ => access,
            },
            is_quiet: operation.is_quiet(),
            needs_active_port,
            asks_state: view.access_state() != AccessState::Active
                && (needs_active_port || reports_state),
            asks_record: false,
            conflicts: false,
            permit: None,
        };
        gate.check(context, view)?;
        gate.asks_record =
            view.record.is_some() && (gate.conflicts || access == Access::Reservation);
        if gate.conflicts && !gate.asks_record {
            return Err(Reply::conflict());
        }
        Ok(gate)
    }

    /// Reports a pending unit attention; otherwise notes whether a reservation conflicts.
    fn check(&mut self, context: Context<'_>, view: &View) -> Result<(), Reply> {
        let mut state = context.existing_unit().lock();
        state.notice(context.session, view);
        if !self.is_quiet
            && let Some(code) = state.take_attention(context.session)
        {
            return Err(Sense::attention(code).into());
        }
        let nexus = view.nexus(context.port);
        self.conflicts = state.reservations(view).conflicts(self.access, &nexus);
        let is_guarded = state.is_stored && matches!(self.access, Access::Read | Access::Write);
        self.permit = is_guarded.then(|| Permit::new(nexus, self.access, state.version));
        Ok(())
    }

    /// The next question for the device, before the command may start.
    pub(super) fn question(&self) -> Option<Job> {
        if self.asks_state {
            return Some(Job::AccessState);
        }
        self.asks_record.then_some(Job::ReadReservations)
    }

    /// Takes the device's answer to it. The error is the command's reply.
    pub(super) fn answered(
        &mut self,
        context: Context<'_>,
        answer: &Result<Outcome, BlockError>,
    ) -> Result<(), Reply> {
        match answer {
            Ok(Outcome::AccessState(state)) => {
                self.asks_state = false;
                let refusal = Sense::of_port(*state).filter(|_| self.needs_active_port);
                refusal.map_or(Ok(()), |sense| Err(sense.into()))
            }
            Ok(_) => {
                self.asks_record = false;
                self.recheck(context)
            }
            Err(BlockError::Gone) => Err(Sense::NO_UNIT.into()),
            Err(_) if self.conflicts => Err(Reply::conflict()),
            Err(_) => Err(Reply::status(super::status::BUSY)),
        }
    }

    fn recheck(&mut self, context: Context<'_>) -> Result<(), Reply> {
        self.check(context, &context.existing_unit().view())?;
        if self.conflicts {
            return Err(Reply::conflict());
        }
        Ok(())
    }

    /// The reply to a command that has changed nothing yet, if `error` stands for a standby port or
    /// for a permit that has ended.
    pub(super) fn explain(&mut self, context: Context<'_>, error: &BlockError) -> Option<Reply> {
        match error {
            BlockError::Unavailable if self.needs_active_port => {
                Sense::of_port(context.existing_unit().view().access_state()).map(Reply::from)
            }
            BlockError::Cancelled => {
                let was_accepted = self.permit.as_ref()?.was_accepted.load(Ordering::SeqCst);
                if was_accepted && self.access == Access::Write {
                    return None;
                }
                // Another command may have taken the unit attention.
                let refusal = self.recheck(context).err();
                Some(refusal.unwrap_or_else(|| Reply::status(super::status::BUSY)))
            }
            _ => None,
        }
    }

    /// Whether a change that this portal knows of has ended the command's permit.
    pub(super) fn has_lapsed(&self, unit: &Unit) -> bool {
        let stored = unit.device().reservations();
        (self.permit.as_ref().zip(stored)).is_some_and(|(permit, stored)| !permit.holds(&stored))
    }

    /// The device for the command's operations.
    pub(super) fn device(&self, unit: &Unit) -> Arc<dyn BlockDevice> {
        match &self.permit {
            Some(permit) if self.question().is_none() => permit.guard(unit.device()),
            _ => unit.device(),
        }
    }
}
