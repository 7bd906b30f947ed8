//! Checks the runs on the drive, and has a damaged one rebuilt from the footers.
//!
//! Invariants: no check reads the page cache or the index's own; a run that was replaced counts as sound.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hedgerow_env::BlobName;

use super::disk_index::DiskIndex;
use super::format::run_path;
use super::run::{Cursor, Damaged, Run};
use crate::blocking_file::Io;
use crate::codec::wide;
use crate::structures::Checked;

/// Records that are checked in one step. They are read page by page.
const STEP_BYTES: u64 = 256 << 10;

impl DiskIndex {
    /// Every run that exists now has a lower number.
    pub(crate) fn runs_end(&self) -> u64 {
        self.next_run.load(Ordering::Relaxed)
    }

    /// The lowest number of a run from `from` on.
    pub(crate) fn next_run_from(&self, from: u64) -> Option<u64> {
        let parts = self.parts();
        let numbers = parts.iter().map(|part| part.run.number);
        numbers.filter(|number| *number >= from).min()
    }

    pub(crate) fn run_path(&self, number: u64) -> String {
        run_path(self.extents.directory(), number)
    }

    fn find_run(&self, number: u64) -> Option<Arc<Run>> {
        let parts = self.parts();
        let part = parts.iter().find(|part| part.run.number == number)?;
        Some(Arc::clone(&part.run))
    }

    /// Checks the next pages of a run, from the name `from` on, and its tail after the last page.
    pub(crate) async fn check_run(&self, number: u64, from: BlobName) -> Checked<BlobName> {
        let Some(run) = self.find_run(number).map(|run| run.uncached()) else {
            return Checked::whole(0, true);
        };
        let (mut cursor, mut bytes) = (Cursor::new(&run, from, Io::Async, None), 0);
        loop {
            match cursor.peek().await {
                Ok(Some(head)) if bytes >= STEP_BYTES && head.name > from => {
                    return Checked {
                        bytes,
                        is_sound: true,
                        rest: Some(head.name),
                    };
                }
                Ok(Some(head)) => bytes += wide(cursor.take(head).len()),
                Ok(None) => return Checked::whole(bytes, run.has_tail(self.extents.store()).await),
                Err(Damaged) => return Checked::whole(bytes, false),
            }
        }
    }

    /// Rebuilds a run now, if there is room.
    pub(crate) async fn rebuild_run(&self, number: u64) {
        if let Some(run) = self.find_run(number) {
            self.found_damaged(&run);
            drop(self.rebuild_now().await);
        }
    }
}
