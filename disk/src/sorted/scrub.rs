//! The scrub of a sorted file: verifies on the drive all that an open would need.
//!
//! Invariants: a pass covers every table that existed at its start and still does, also those that only the
//! durable manifest lists; it reads through no cache unless it has found damage.

use std::sync::{Arc, Weak};

use hedgerow_env::DiskError;

use super::SortedFile;
use super::device::locked;
use super::table::Table;
use crate::{Checked, FileError, Finding};

/// How far a pass over one file has come. It keeps no page allocated.
#[derive(Default)]
pub struct ScrubCursor(Option<Vec<Weak<Table>>>);

/// A repair that finds no space leaves the damage, and the file goes on working.
fn unless_full(outcome: Result<Finding, FileError>) -> Result<Finding, FileError> {
    match outcome {
        Err(FileError::Disk(DiskError::NoSpace { .. })) => Ok(Finding::Damaged),
        outcome => outcome,
    }
}

impl SortedFile {
    /// Verifies the roots and the manifest, or the next table, and repairs what memory or the page cache
    /// still has. `None` at the end of the pass.
    ///
    /// # Errors
    /// The disk fails.
    pub fn scrub_next(&self, cursor: &mut ScrubCursor) -> Result<Option<Checked>, FileError> {
        let Some(tables) = &mut cursor.0 else {
            let (tables, bytes) = self.tables_to_scrub();
            cursor.0 = Some(tables);
            let finding = unless_full(self.scrub_manifest())?;
            return Ok(Some(Checked { bytes, finding }));
        };
        let Some(table) = std::iter::from_fn(|| tables.pop()).find_map(|it| it.upgrade()) else {
            return Ok(None);
        };
        let (bytes, finding) = (table.bytes(), unless_full(self.scrub_table(&table))?);
        Ok(Some(Checked { bytes, finding }))
    }

    /// Verifies the table at `position` among all, and returns its size; `None` beyond the last. At position 0 it
    /// also verifies the roots and the manifest. It repairs what [`SortedFile::scrub_next`] does.
    ///
    /// # Errors
    /// As [`SortedFile::commit`].
    pub fn scrub_step(&self, position: usize) -> Result<Option<u64>, FileError> {
        if position == 0 {
            self.scrub_manifest()?;
        }
        let snapshot = self.snapshot();
        let Some(table) = snapshot.runs().iter().flatten().nth(position) else {
            return Ok(None);
        };
        table.sound((table.scrub()? != Finding::Damaged).then(|| Some(table.bytes())))
    }

    /// The current and the durable tables, each once, and the size of the manifest.
    fn tables_to_scrub(&self) -> (Vec<Weak<Table>>, u64) {
        let durable = locked(&self.durable);
        let current = self.snapshot();
        let snapshots = durable.iter().map(|it| &it.snapshot).chain([&current]);
        let mut tables = Vec::from_iter(snapshots.flat_map(|it| it.runs().iter().flatten()));
        // No two tables share a page.
        tables.sort_by_key(|table| std::cmp::Reverse(table.pages.end_bytes()));
        tables.dedup_by_key(|table| table.pages.end_bytes());
        let bytes = durable.as_ref().map_or(0, |it| it.manifest.bytes());
        (tables.into_iter().map(Arc::downgrade).collect(), bytes)
    }

    fn scrub_manifest(&self) -> Result<Finding, FileError> {
        let is_intact = || {
            let durable = locked(&self.durable);
            durable
                .as_ref()
                .map_or(Ok(true), |it| it.is_intact(&self.device))
        };
        if is_intact()? {
            return Ok(Finding::Intact);
        }
        self.persist_unless(|_, _| false)?;
        Ok(match is_intact()? {
            true => Finding::Rewritten,
            false => Finding::Damaged,
        })
    }

    fn scrub_table(&self, table: &Arc<Table>) -> Result<Finding, FileError> {
        let (finding, current) = (table.scrub()?, self.snapshot());
        let is_current = || (current.runs().iter().flatten()).any(|it| Arc::ptr_eq(it, table));
        if finding != Finding::Damaged || is_current() {
            return Ok(finding);
        }
        // A merge has replaced it, so a new manifest does without it.
        self.persist()?;
        Ok(Finding::Rewritten)
    }
}
