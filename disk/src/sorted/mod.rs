//! [`SortedFile`]: an ordered key-value store in one file, as a log-structured merge tree.
//!
//! A commit writes its rows as a new *run* of immutable tables. Runs are merged in the background, so a
//! changed row costs a few hundred written bytes instead of a page. The owner keeps the memtable and the log.
//!
//! Invariants: after a crash the file has exactly the rows and the note of one commit, and at least those
//! of the last [`SortedFile::persist`]; pages that the durable manifest or a [`Snapshot`] refers to never
//! change; every block is verified when it is read; a call that finds no space changes no row.
//! Does not: spawn tasks. All calls but the two that open it block.
//! Layout: `docs/format/sorted.md`.

mod block;
mod cursor;
mod device;
mod manifest;
mod merge;
mod scrub;
mod snapshot;
mod space;
mod table;
mod writer;

use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, Env, OpenMode};

pub use self::block::Change;
pub use self::cursor::Direction;
use self::device::{Device, locked};
use self::manifest::Durable;
pub use self::scrub::ScrubCursor;
use self::snapshot::Run;
pub use self::snapshot::{Scan, Snapshot};
use self::table::Table;
use self::writer::{RunWriter, Sizes};
use crate::{FileError, Reserve, descriptors};

/// Beyond so many runs, a commit merges before it returns.
const RUNS_MAX: usize = 12;

/// The sizes of a sorted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SortedConfig {
    /// A table ends at about this size. A merge needs memory for a few decoded tables.
    pub table_bytes: usize,
    /// The limit of the block cache.
    pub cache_bytes: usize,
}

impl Default for SortedConfig {
    fn default() -> Self {
        Self {
            table_bytes: 1 << 20,
            cache_bytes: 8 << 20,
        }
    }
}

/// See the module. Its locks are taken in the order of its fields.
pub struct SortedFile {
    device: Arc<Device>,
    sizes: Sizes,
    /// Held while existing runs are replaced. A commit only adds a newer one.
    merging: Mutex<()>,
    /// `None` until the first [`SortedFile::persist`].
    durable: Mutex<Option<Durable>>,
    current: Mutex<Snapshot>,
}

/// Rows that are written in key order, and then replace all others.
pub struct BulkLoad(RunWriter);

impl BulkLoad {
    /// Adds a row whose key is above all earlier ones.
    ///
    /// # Errors
    /// A write failed. The load is then incomplete.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), FileError> {
        Ok(self.0.add((key, Some(value)))?)
    }

    /// The rows that were added so far.
    ///
    /// # Errors
    /// As [`BulkLoad::add`].
    pub fn snapshot(&mut self) -> Result<Snapshot, FileError> {
        Ok(Snapshot::new(vec![self.0.flush()?.to_vec()], Vec::new()))
    }
}

impl SortedFile {
    /// Opens the file at `path`. `None` if it has no valid root: it was never persisted, or is damaged.
    ///
    /// # Errors
    /// It does not exist, the disk fails, or its manifest is damaged.
    pub async fn open(
        env: &Env,
        path: &str,
        config: SortedConfig,
    ) -> Result<Option<Self>, FileError> {
        let file = Self::open_empty(env, path, config).await?;
        let read = move || -> Result<Option<Self>, FileError> {
            let Some(durable) = Durable::read(&file.device)? else {
                return Ok(None);
            };
            *locked(&file.current) = durable.snapshot.clone();
            *locked(&file.durable) = Some(durable);
            Ok(Some(file))
        };
        env.blocking("sorted-open", read).await
    }

    /// Creates a file without rows, in place of any at `path`. It can be opened once it was persisted.
    ///
    /// # Errors
    /// The disk fails, or is full.
    pub async fn create(env: &Env, path: &str, config: SortedConfig) -> Result<Self, DiskError> {
        match env.disk().remove(path).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        descriptors::open(env, path, OpenMode::Create).await?;
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        descriptors::sync_directory(env, directory).await?;
        Self::open_empty(env, path, config).await
    }

    async fn open_empty(env: &Env, path: &str, config: SortedConfig) -> Result<Self, DiskError> {
        let open = || {
            let (disk, path) = (env.disk_handle(), path.to_owned());
            env.blocking("sorted-file", move || {
                let file = disk.open_blocking(&path, OpenMode::Existing)?;
                Device::new(path, file, config.cache_bytes)
            })
        };
        let table_bytes = config.table_bytes;
        Ok(Self {
            device: descriptors::retry(env, open, || {}).await?,
            sizes: Sizes { table_bytes },
            merging: Mutex::default(),
            durable: Mutex::default(),
            current: Mutex::new(Snapshot::new(Vec::new(), Vec::new())),
        })
    }

    /// From now on, a write that finds no space releases `reserve` and tries again.
    pub fn use_reserve(&self, reserve: Reserve) {
        self.device.reserve.get_or_init(|| reserve);
    }

    /// The length of the file.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.device.length()
    }

    /// The rows as of the last commit.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        locked(&self.current).clone()
    }

    /// Applies `changes`, whose keys ascend, and replaces the note. For one caller at a time.
    ///
    /// # Errors
    /// The disk fails or is full, or a block is damaged.
    pub fn commit<'a>(
        &self,
        changes: impl Iterator<Item = Change<'a>>,
        note: Vec<u8>,
    ) -> Result<(), FileError> {
        while self.snapshot().runs().len() >= RUNS_MAX && self.merge_step()? {}
        let (before, mut writer) = (self.snapshot(), self.writer(false));
        let mut has_row = before.prober();
        for change in changes {
            // Most rows of a queue come and go between two commits, and need no tombstone.
            if change.1.is_some() || has_row(change.0)? && !active(Mutant::DeletedRowReturns) {
                writer.add(change)?;
            }
        }
        let run = writer.flush()?.to_vec();
        let mut current = locked(&self.current);
        *current = Snapshot::new([current.runs(), &[run]].concat(), note);
        Ok(())
    }

    /// Makes the last commit durable.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn persist(&self) -> Result<(), FileError> {
        self.persist_unless(|durable, current| durable.snapshot.is(current))
            .map(drop)
    }

    /// Returns whether it has written a manifest.
    fn persist_unless(
        &self,
        is_needless: impl FnOnce(&Durable, &Snapshot) -> bool,
    ) -> Result<bool, FileError> {
        let mut durable = locked(&self.durable);
        let current = self.snapshot();
        if durable.as_ref().is_some_and(|it| is_needless(it, &current)) {
            return Ok(false);
        }
        *durable = Some(Durable::write(&self.device, current, durable.as_ref())?);
        Ok(true)
    }

    fn is_persisted(&self) -> bool {
        locked(&self.durable).is_some()
    }

    fn writer(&self, is_oldest: bool) -> RunWriter {
        RunWriter::new(&self.device, self.sizes, is_oldest)
    }

    /// Begins to write rows for [`SortedFile::replace`]. Dropping the result frees their pages.
    #[must_use]
    pub fn bulk_load(&self) -> BulkLoad {
        BulkLoad(self.writer(true))
    }

    /// Replaces all rows by those of a bulk load of this file, durably. Not beside a commit.
    ///
    /// # Errors
    /// As [`SortedFile::persist`].
    pub fn replace(&self, loaded: &Snapshot, note: Vec<u8>) -> Result<(), FileError> {
        let _merging = locked(&self.merging);
        *locked(&self.current) = Snapshot::new(loaded.runs().to_vec(), note);
        self.persist()
    }

    /// Changes runs that were read under `_merging`. They are still in their places.
    fn edit(&self, _merging: &MutexGuard<'_, ()>, change: impl FnOnce(&mut [Run])) {
        let mut current = locked(&self.current);
        let mut runs = current.runs().to_vec();
        change(&mut runs);
        *current = Snapshot::new(runs, current.note().to_vec());
    }

    /// Does one bounded step of merging. False if none was due.
    ///
    /// # Errors
    /// As [`SortedFile::commit`].
    pub fn merge_step(&self) -> Result<bool, FileError> {
        let merging = locked(&self.merging);
        let before = self.snapshot();
        let Some(job) = merge::choose(before.runs()) else {
            return Ok(false);
        };
        let merged = merge::step(&self.device, self.sizes, before.runs(), job)?;
        self.edit(&merging, |runs| {
            runs[job.run - 1..=job.run].clone_from_slice(&merged);
        });
        // The tables that were replaced stay allocated while the durable manifest lists them.
        let live_bytes = self.snapshot().bytes();
        let kept_bytes = self.device.allocated_bytes().saturating_sub(live_bytes);
        if kept_bytes > self.sizes.step_bytes().max(live_bytes / 8) && self.is_persisted() {
            self.persist()?;
        }
        Ok(true)
    }

    /// Whether [`SortedFile::merge_step`] has work. It does not block.
    #[must_use]
    pub fn is_merge_due(&self) -> bool {
        merge::choose(self.snapshot().runs()).is_some()
    }

    /// The free space that the file may keep. One that `is_busy` keeps more, for its next merges.
    fn slack_bytes(&self, live_bytes: u64, is_busy: bool) -> u64 {
        match is_busy {
            true => live_bytes + 2 * self.sizes.step_bytes(),
            false => live_bytes / 4 + self.sizes.step_bytes() / 4 + device::GROWTH_BYTES,
        }
    }

    /// Whether [`SortedFile::shrink_step`] may have work.
    #[must_use]
    pub fn is_oversized(&self, is_busy: bool) -> bool {
        let live_bytes = self.snapshot().bytes();
        self.file_bytes() > live_bytes + self.slack_bytes(live_bytes, is_busy)
    }

    /// Does one bounded step towards a shorter file, if much of it is free. False if there is nothing to do.
    ///
    /// # Errors
    /// As [`SortedFile::commit`].
    pub fn shrink_step(&self, is_busy: bool) -> Result<bool, FileError> {
        let merging = locked(&self.merging);
        if !self.is_oversized(is_busy) || !self.is_persisted() {
            return Ok(false);
        }
        self.device.truncate()?;
        if !self.is_oversized(is_busy) {
            return Ok(false);
        }
        let (live_bytes, step_bytes) = (self.snapshot().bytes(), self.sizes.step_bytes());
        let slack_bytes = self.slack_bytes(live_bytes, is_busy);
        let (wanted_bytes, mut moved_bytes) = (live_bytes + slack_bytes / 4, 0);
        while moved_bytes < step_bytes
            && let Some(bytes) = self.move_last_table(&merging, wanted_bytes)?
        {
            moved_bytes += bytes;
        }
        let manifest_end = || {
            locked(&self.durable)
                .as_ref()
                .map(|it| it.manifest.end_bytes())
        };
        let before = manifest_end();
        let is_changed = self.persist_unless(|durable, current| durable.snapshot.is(current))?;
        // The manifest itself may be what keeps the file long.
        if !is_changed && before > Some(wanted_bytes) {
            self.persist_unless(|_, _| false)?;
        }
        Ok(is_changed || manifest_end() < before)
    }

    /// Copies the table that ends last to lower pages, if it ends beyond `wanted_bytes`. Returns its size.
    fn move_last_table(
        &self,
        merging: &MutexGuard<'_, ()>,
        wanted_bytes: u64,
    ) -> Result<Option<u64>, FileError> {
        let before = self.snapshot();
        let tables = before.runs().iter().flatten();
        let last = tables.max_by_key(|table| table.pages.end_bytes());
        let Some(last) = last.filter(|last| last.pages.end_bytes() > wanted_bytes) else {
            return Ok(None);
        };
        let pages = self.device.store(last.verified_bytes()?)?;
        if pages.end_bytes() > last.pages.end_bytes() {
            return Ok(None);
        }
        let summary = last.summary.clone();
        let copy = Arc::new(Table { summary, pages });
        self.edit(merging, |runs| {
            let mut tables = runs.iter_mut().flatten();
            *(tables.find(|table| Arc::ptr_eq(table, last))).expect("only a merge removes it") =
                copy;
        });
        Ok(Some(last.bytes()))
    }
}

#[cfg(test)]
mod tests;
