//! One step of the scrub of a state.
//!
//! Invariant: no step touches the file of a closed store, which may be open anew by then.
//! Does not: stop the replica for damage that it finds (`state_scrub` does).

use std::sync::Arc;

use hedgerow_disk::sorted::ScrubCursor;
use hedgerow_disk::{Checked, Finding};

use super::StateStore;
use crate::state::StateError;
use crate::store::chunks::pairs_after;
use crate::store::rows::Present;
use crate::store::runs::Failures;

impl StateStore {
    /// Verifies the next part of its file on the drive, and repairs it from memory if it can. `None` at the end.
    pub(crate) fn scrub_next(
        &self,
        cursor: &mut ScrubCursor,
    ) -> Result<Option<Checked>, StateError> {
        let _maintaining = self.maintaining.lock().expect("no panic under this lock");
        if self.is_closed() || self.is_damaged() {
            return Err(StateError::Stopped("the replica has stopped".into()));
        }
        let failures = Failures::new(&self.env, Arc::clone(&self.health));
        failures.check_running()?;
        let mut checked = failures.check(self.runs.file.scrub_next(cursor))?;
        if let Some(checked) = checked.as_mut().filter(|it| it.finding == Finding::Damaged)
            && self.rewrite_from_memory()?
        {
            checked.finding = Finding::Rewritten;
        }
        Ok(checked)
    }

    /// Replaces the file's rows, durably. False if some are not in memory, or there is no space.
    fn rewrite_from_memory(&self) -> Result<bool, StateError> {
        let _committing = self.committing();
        self.write(|now| {
            if !now.rows.is_whole() {
                return Ok(false);
            }
            let (rows, table) = (&now.rows, &now.table);
            let mut pairs: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
            loop {
                let after = pairs.last().map(|(key, _)| key.clone());
                match pairs_after(&Present { rows, table }, after)? {
                    more if more.is_empty() => break,
                    more => pairs.extend(more),
                }
            }
            // The changed rows stay marked as such. Committing them once more changes nothing.
            let is_written = self.runs.maintain(|file| {
                let mut load = file.bulk_load();
                (pairs.iter()).try_for_each(|(key, value)| load.add(key, value))?;
                file.replace(&load.snapshot()?, self.applied().encode())?;
                Ok(true)
            })?;
            now.table = self.runs.reading();
            Ok(is_written)
        })
    }
}
