//! Changes of the stored reservations that no command asks for: a reset, the end of a session that
//! held RESERVE (6), and the first store after an upgrade.

use std::sync::Arc;

use hedgerow_ports::ReservationChange;

use super::{Unit, View};
use crate::port::BlockError;
use crate::scsi::CONTENTION_RETRIES_MAX;

/// The right to bring a unit's record up to date. A unit has one at a time.
pub(crate) struct Repair(Arc<Unit>);

impl Repair {
    /// Claims it if there is anything to repair.
    pub(crate) fn of(unit: &Arc<Unit>) -> Option<Self> {
        let view = unit.view();
        let mut state = unit.lock();
        state.observe(&view);
        let is_due = !state.is_repairing && state.needs_repair(&view);
        state.is_repairing |= is_due;
        is_due.then(|| Self(Arc::clone(unit)))
    }

    pub(crate) async fn run(self) {
        let _the_next_command_retries = self.0.store(false).await;
    }
}

impl Drop for Repair {
    fn drop(&mut self) {
        self.0.lock().is_repairing = false;
    }
}

impl Unit {
    /// Stores the reservations in force. With `is_reset` it also announces a logical unit reset to
    /// the other portals, and fences the commands that they have under way.
    pub(crate) async fn store(&self, is_reset: bool) -> Result<(), BlockError> {
        let device = self.device();
        if device.reservations().is_none() {
            return Ok(());
        }
        device.read_reservations().await?;
        for _ in 0..CONTENTION_RETRIES_MAX {
            let Some((version, bytes)) = self.next_record(&View::of(&*device), is_reset) else {
                return Ok(());
            };
            if let ReservationChange::Stored(_) = device.change_reservations(version, bytes).await?
            {
                return Ok(());
            }
        }
        Err(BlockError::Busy)
    }

    fn next_record(&self, view: &View, is_reset: bool) -> Option<(u64, bytes::Bytes)> {
        let mut state = self.lock();
        state.observe(view);
        let mut next = state.reservations(view).into_owned();
        if is_reset && !next.is_unreadable {
            (next.classic, next.reset_version) = (None, state.version + 1);
        }
        Some((state.version, state.propose(next, view)?))
    }
}
