//! The scrub of a verified file: verifies on the drive its table, its log and its pages.
//!
//! Invariants: a step excludes writes, so what it compares does not change; it reads through the page
//! cache only after it has found damage.

use hedgerow_env::BlockingFile;

use super::{Log, LogWriter, UNPOISONED, VerifiedFile, read_best_table, replay_log};
use crate::codec::{narrow, wide};
use crate::file_check::FromDrive;
use crate::read_around::fill_around;
use crate::verified::format::{page_checksum, table_bytes};
use crate::verified::state::State;
use crate::{Checked, Finding, PAGE_BYTES, VerifiedError};

/// Pages that one step verifies. Writes wait for it.
const STEP_PAGES: u64 = 256;
/// A device may return wrong bytes once, so a page is damaged only after this many bad reads.
const READ_ATTEMPTS: usize = 3;

/// How far a pass over one file has come.
#[derive(Debug, Default)]
pub struct ScrubCursor(Option<u64>);

impl VerifiedFile {
    /// Verifies the table and the log, or the next pages, and repairs what memory or the page cache still
    /// has. `None` at the end of the pass.
    ///
    /// # Errors
    /// See [`VerifiedError`].
    ///
    /// # Panics
    /// Never: nobody panics while holding the locks.
    pub fn scrub_next(&self, cursor: &mut ScrubCursor) -> Result<Option<Checked>, VerifiedError> {
        self.check_running()?;
        let mut writer = self.writer.lock().expect(UNPOISONED);
        let Some(first) = cursor.0 else {
            cursor.0 = Some(0);
            let bytes = table_bytes(self.len()) + self.log.length()?;
            let finding = self.scrub_log(&mut writer)?;
            return Ok(Some(Checked { bytes, finding }));
        };
        let state = self.state.read().expect(UNPOISONED);
        let end = wide(state.table.entries.len()).min(first + STEP_PAGES);
        if first >= end {
            return Ok(None);
        }
        cursor.0 = Some(end);
        let mut stored = vec![0; narrow(end - first) * PAGE_BYTES];
        self.fill_from_drive(first, &mut stored)?;
        let mut finding = Finding::Intact;
        for (page, bytes) in (first..).zip(stored.chunks_mut(PAGE_BYTES)) {
            if let Some(checksum) = state.checkpointed_checksum(page)
                && page_checksum(page, bytes) != checksum
            {
                finding = finding.max(self.repair_page(page, checksum, bytes)?);
            }
        }
        let bytes = wide(stored.len());
        Ok(Some(Checked { bytes, finding }))
    }

    fn fill_from_drive(&self, page: u64, target: &mut [u8]) -> Result<(), VerifiedError> {
        let others = self.tables.each_ref().map(|table| FromDrive(&**table));
        let (pages, offset) = (FromDrive(&*self.pages), page * wide(PAGE_BYTES));
        Ok(fill_around(
            &pages,
            &[&others[0], &others[1]],
            offset,
            target,
        )?)
    }

    fn repair_page(
        &self,
        page: u64,
        checksum: u64,
        bytes: &mut [u8],
    ) -> Result<Finding, VerifiedError> {
        let is_intact = |bytes: &mut [u8]| -> Result<bool, VerifiedError> {
            for _ in 0..READ_ATTEMPTS {
                self.fill_from_drive(page, bytes)?;
                if page_checksum(page, bytes) == checksum {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        if is_intact(bytes)? {
            return Ok(Finding::Intact);
        }
        let offset = page * wide(PAGE_BYTES);
        self.fill(&*self.pages, offset, bytes)?;
        if page_checksum(page, bytes) != checksum {
            return Ok(Finding::Damaged);
        }
        let written = self.with_room(|| self.pages.write_at(offset, bytes));
        self.stop_on_error(written.and_then(|()| self.pages.sync()).map_err(Into::into))?;
        Ok(match is_intact(bytes)? {
            true => Finding::Rewritten,
            false => Finding::Damaged,
        })
    }

    /// A checkpoint writes a new table and ends the log, so it repairs both.
    fn scrub_log(&self, writer: &mut LogWriter) -> Result<Finding, VerifiedError> {
        if self.would_open()? {
            return Ok(Finding::Intact);
        }
        if !self.state.read().expect(UNPOISONED).is_clean() {
            self.spill(writer, true)?;
        }
        self.checkpoint(writer)?;
        Ok(match self.would_open()? {
            true => Finding::Rewritten,
            false => Finding::Damaged,
        })
    }

    /// Whether an open would find the last sync in the table and the log on the drive.
    fn would_open(&self) -> Result<bool, VerifiedError> {
        let [first, second] = self.tables.each_ref().map(|table| FromDrive(&**table));
        let (pages, log) = (FromDrive(&*self.pages), FromDrive(&*self.log));
        let table = read_best_table([&first, &second], &pages)?;
        let state = self.state.read().expect(UNPOISONED);
        let Some(table) = table.filter(|table| *table == state.table) else {
            return Ok(false);
        };
        let others: [&dyn BlockingFile; 3] = [&pages, &first, &second];
        let (file, others, mut found) = (&log, &others, State::new(table));
        match replay_log(&self.path, &Log { file, others }, &mut found) {
            Ok(()) => Ok(found.next_table() == state.next_table()),
            Err(VerifiedError::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
