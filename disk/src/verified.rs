//! [`VerifiedFile`]: reads the verified pages in which older releases kept a state of Pages.
//!
//! Such a file is its *pages*, two copies of a *table* of their checksums, and a *log* of the pages that were
//! synced after the newer table.
//!
//! Invariants: the contents are exactly those of the writer's last complete sync; every page is verified when
//! it is read; an invalid log frame is *torn* only if no later frame says that it was synced.
//! Does not: write. It keeps 16 bytes in memory for each page.
//! Layout: `docs/format/verified.md`.

pub(crate) mod format;

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlockingFile, DiskError, Env, OpenMode};

use self::format::{
    FRAME_ALIGNMENT, FRAME_PAGES_MAX, Frame, Table, UNCUT, decode_frame, decode_table,
    frame_header_bytes, page_checksum,
};
use crate::codec::{narrow, wide};
use crate::read_around::fill_around;
use crate::{FileError, PAGE_BYTES, descriptors};

/// The log is read this much at a time when it is searched for a later frame.
const SEARCH_BYTES: usize = 1 << 20;

/// The files of the verified file at `path`: its pages, the two copies of its table, and its log.
#[must_use]
pub fn file_paths(path: &str) -> [String; 4] {
    ["", ".table0", ".table1", ".log"].map(|suffix| format!("{path}{suffix}"))
}

/// See the module. All calls but [`VerifiedFile::open`] block.
#[derive(Debug)]
pub struct VerifiedFile {
    path: String,
    /// In the order of [`file_paths`]. A crash during their creation may have left some out.
    files: [Option<Arc<dyn BlockingFile>>; 4],
    /// The newer table, with the length and the cuts of the log's commits.
    table: Table,
    /// The committed pages of the log, each with its offset there and its checksum.
    logged: BTreeMap<u64, (u64, u64)>,
}

/// One of the four files.
#[derive(Clone, Copy)]
enum Part {
    Pages,
    FirstTable,
    SecondTable,
    Log,
}

impl VerifiedFile {
    /// Opens the file at `path` as of its last sync.
    ///
    /// # Errors
    /// The disk fails, or the table or a synced frame of the log is damaged.
    pub async fn open(env: &Env, path: &str) -> Result<Self, FileError> {
        let open_all = || {
            let (disk, names) = (env.disk_handle(), file_paths(path));
            env.blocking("verified-files", move || {
                let open = |at: usize| match disk.open_blocking(&names[at], OpenMode::Existing) {
                    Err(DiskError::NotFound { .. }) => Ok(None),
                    opened => opened.map(Some),
                };
                Ok([open(0)?, open(1)?, open(2)?, open(3)?])
            })
        };
        let mut file = Self {
            path: path.to_owned(),
            files: descriptors::retry(env, open_all, || {}).await?,
            table: Table::default(),
            logged: BTreeMap::new(),
        };
        let recover = move || -> Result<Self, FileError> {
            file.table = file.newer_table()?;
            if !active(Mutant::ImportSkipsPageLog) {
                file.replay_log()?;
            }
            Ok(file)
        };
        env.blocking("verified-open", recover).await
    }

    /// The length in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.table.length
    }

    /// The verified bytes of the page with this number. One that was never written has zeros.
    ///
    /// # Errors
    /// The disk fails, or the page is damaged.
    pub fn read_page(&self, page: u64) -> Result<Vec<u8>, FileError> {
        let checkpointed = self.table.checksums.get(narrow(page)).copied().flatten();
        let (part, offset, checksum) = match (self.logged.get(&page), checkpointed) {
            (Some((offset, checksum)), _) => (Part::Log, *offset, *checksum),
            (None, Some(checksum)) => (Part::Pages, page * wide(PAGE_BYTES), checksum),
            (None, None) => return Ok(vec![0; PAGE_BYTES]),
        };
        let bytes = self.read(part, offset, PAGE_BYTES)?;
        match page_checksum(page, &bytes) == checksum {
            true => Ok(bytes),
            false => Err(self.damaged("a page")),
        }
    }

    fn damaged(&self, what: &'static str) -> FileError {
        let path = self.path.clone();
        FileError::Damaged { path, what }
    }

    fn length_of(&self, part: Part) -> Result<u64, DiskError> {
        let file = self.files[part as usize].as_ref();
        file.map_or(Ok(0), |file| file.length())
    }

    /// Reads fewer than `length` bytes where the file ends. What the device has lost fits no checksum.
    fn read(&self, part: Part, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        let left = self.length_of(part)?.saturating_sub(offset);
        let mut bytes = vec![0; length.min(narrow(left))];
        if let Some(file) = self.files[part as usize].as_ref().filter(|_| left > 0) {
            let all = self.files.iter().flatten();
            let others = all.filter(|other| !Arc::ptr_eq(other, file));
            let others: Vec<&dyn BlockingFile> = others.map(|other| &**other).collect();
            fill_around(&**file, &others, offset, &mut bytes)?;
        }
        Ok(bytes)
    }

    fn newer_table(&self) -> Result<Table, FileError> {
        let read = |part| self.read(part, 0, usize::MAX).map(|it| decode_table(&it));
        let tables = [read(Part::FirstTable)?, read(Part::SecondTable)?];
        match tables.into_iter().flatten().max_by_key(|it| it.generation) {
            Some(table) => Ok(table),
            // Pages were written only after a table was durable once.
            None if self.length_of(Part::Pages)? == 0 => Ok(Table::default()),
            None => Err(self.damaged("the table of page checksums")),
        }
    }

    /// Applies every committed frame of the table's generation.
    fn replay_log(&mut self) -> Result<(), FileError> {
        let (mut at, mut sequence, mut uncommitted) = (0, 1, Vec::new());
        while let Some(frame) = self.read_frame(at, sequence)? {
            let pages_at = at + wide(frame_header_bytes(frame.pages.len()));
            at = pages_at + wide(frame.pages.len() * PAGE_BYTES);
            sequence += 1;
            let is_commit = frame.commit;
            uncommitted.push((frame, pages_at));
            if is_commit {
                for (frame, pages_at) in uncommitted.drain(..) {
                    self.apply(&frame, pages_at);
                }
            }
        }
        match self.is_contradicted(at, sequence)? {
            true => Err(self.damaged("the newest table or a synced frame of the page log")),
            false => Ok(()),
        }
    }

    /// The frame at `at`, if it has this `sequence` in the table's generation and all of its pages are intact.
    fn read_frame(&self, at: u64, sequence: u64) -> Result<Option<Frame>, DiskError> {
        let header = self.read(Part::Log, at, frame_header_bytes(FRAME_PAGES_MAX))?;
        let is_next =
            |it: &Frame| (it.generation, it.sequence) == (self.table.generation, sequence);
        let Some(frame) = decode_frame(&header).filter(is_next) else {
            return Ok(None);
        };
        let pages_at = at + wide(frame_header_bytes(frame.pages.len()));
        for (offset, (page, checksum)) in (pages_at..).step_by(PAGE_BYTES).zip(&frame.pages) {
            if page_checksum(*page, &self.read(Part::Log, offset, PAGE_BYTES)?) != *checksum {
                return Ok(None);
            }
        }
        Ok(Some(frame))
    }

    fn apply(&mut self, frame: &Frame, pages_at: u64) {
        if frame.cut != UNCUT {
            let first_gone = frame.cut.div_ceil(wide(PAGE_BYTES));
            self.table.checksums.truncate(narrow(first_gone));
            self.logged.split_off(&first_gone);
        }
        self.table.length = frame.length;
        for (offset, (page, checksum)) in (pages_at..).step_by(PAGE_BYTES).zip(&frame.pages) {
            self.logged.insert(*page, (offset, *checksum));
        }
    }

    /// Whether a frame from `at` on says that the frame numbered `sequence` was synced, or belongs to a
    /// generation whose table was not found.
    fn is_contradicted(&self, at: u64, sequence: u64) -> Result<bool, DiskError> {
        let (generation, overlap) = (self.table.generation, frame_header_bytes(FRAME_PAGES_MAX));
        for from in (at..self.length_of(Part::Log)?).step_by(SEARCH_BYTES) {
            let bytes = self.read(Part::Log, from, SEARCH_BYTES + overlap)?;
            let starts = (0..bytes.len().min(SEARCH_BYTES)).step_by(FRAME_ALIGNMENT);
            for frame in starts.filter_map(|start| decode_frame(&bytes[start..])) {
                // A newer generation began only after its table was durable, so that table is lost.
                let is_later = frame.generation == generation && frame.synced >= sequence;
                if is_later || frame.generation > generation {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests;
