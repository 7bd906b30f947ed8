//! Converts a replica's state from redb to sorted runs, while the replica serves.
//!
//! The rows are copied in key order, a step at a time. Each commit meanwhile also writes its changes of rows
//! that were copied. Then one durable manifest switches the replica over, and the old files are removed.
//!
//! Invariants: steps and commits exclude each other, so the copy equals the committed rows below its cursor;
//! until the switch, a failure or a crash only discards the copy.

use hedgerow_disk::VerifiedError;
use hedgerow_disk::sorted::{Direction, SortedFile};
use hedgerow_env::Knob;
use hedgerow_env::mutants::{Mutant, active};

use super::changes::Changes;
use crate::state::StateError;
use crate::store::views::Reading;

/// The keys and values that one step copies. Commits wait for it.
const STEP_BYTES: usize = 1 << 20;

/// The copy of one state.
pub(crate) struct Conversion {
    pub(crate) file: SortedFile,
    /// Rows from this key on are not copied yet. `None` once all are.
    cursor: Option<Vec<u8>>,
}

/// What a step of a conversion has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    Copying,
    /// The replica can switch.
    Complete,
    /// The copy was discarded, for this reason.
    Discarded(String),
}

impl Progress {
    pub(crate) fn interrupted() -> Self {
        Self::Discarded("a write failed, a snapshot arrived or the replica stopped".to_owned())
    }
}

impl Conversion {
    pub(crate) fn new(file: SortedFile) -> Self {
        let cursor = Some(Vec::new());
        Self { file, cursor }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Writes those of a commit's `changes` that concern rows which were copied.
    pub(crate) fn mirror(&self, changes: &Changes) -> Result<(), VerifiedError> {
        let is_copied = |key: &[u8]| self.cursor.as_deref().is_none_or(|cursor| key < cursor);
        let copied = changes.rows().take_while(|(key, _)| is_copied(key));
        match active(Mutant::ConversionMissesCommits) {
            true => Ok(()),
            false => self.file.commit(copied, Vec::new()),
        }
    }

    /// Copies the next rows of `committed`. Only an error of that is the replica's.
    pub(crate) fn step(&mut self, committed: &Reading) -> Result<Progress, StateError> {
        let Some(from) = self.cursor.take() else {
            return Ok(Progress::Complete);
        };
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        for pair in committed.rows(&from, None, Direction::Ascending)? {
            let (key, value) = pair?;
            if bytes >= Knob::RunTableBytes.of(STEP_BYTES) {
                self.cursor = Some(key);
                break;
            }
            bytes += key.len() + value.len();
            pairs.push((key, value));
        }
        let write = || -> Result<(), VerifiedError> {
            let rows = pairs.iter().map(|(key, it)| (&key[..], Some(&it[..])));
            self.file.commit(rows, Vec::new())?;
            while self.file.merge_step()? {}
            Ok(())
        };
        Ok(match write() {
            Err(error) => Progress::Discarded(error.to_string()),
            Ok(()) if self.is_complete() => Progress::Complete,
            Ok(()) => Progress::Copying,
        })
    }
}
