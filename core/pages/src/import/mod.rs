//! [`Import`]: converts the states that older releases kept in redb to sorted files, before any replica opens.
//!
//! `tree` reads the rows of a database, which `overlay` lets redb repair in memory.
//!
//! Invariants: the old files are never written; the first root of the sorted file makes that the state, and only
//! then are the old files removed, so a start that is killed at any point is finished or repeated by the next;
//! an old state that cannot be read stays without a sorted file, which makes its replica ask for a repair.
//! Does not: keep older builds out of the pool (the node does, between the plan and its run).

mod overlay;
mod tree;

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_disk::sorted::SortedFile;
use hedgerow_disk::verified::{VerifiedFile, file_paths};
use hedgerow_disk::{FileError, descriptors};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ByteCount, DiskError, Env, event};

use self::tree::OldState;
use crate::raft::state_files::length_of;
use crate::store::runs::sorted_config;
use crate::store::state_names::{STATE_SUFFIX, runs_path, state_owner};

/// A row takes less room in a sorted file than in redb. This much is added for each state's roots and manifest,
/// and for the steps in which its file grows.
const OVERHEAD_BYTES: u64 = 128 << 10;
/// What opening the pool may take before the import begins: the footer of its open segment, and its index.
const OPENING_BYTES: u64 = 8 << 20;
/// A device may fail a read or return wrong bytes once, so a state is given up only after so many attempts.
const ATTEMPTS: u32 = 3;
/// An import that ends sooner logs only its beginning and its end.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The clock is read once in so many rows.
const PROGRESS_ROWS: u64 = 1024;

/// Why the states cannot be imported. The node must not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// Make room, or run the former release again.
    #[error(
        "{directory}: not enough space to convert the metadata of an older release: {} free, {} needed. \
         Nothing was changed: make room there and start the node again",
        ByteCount(*.free_bytes),
        ByteCount(*.needed_bytes)
    )]
    NoRoom {
        /// Where the states are.
        directory: String,
        /// What its file system has free.
        free_bytes: u64,
        /// What it must have free.
        needed_bytes: u64,
    },
    /// The disk failed, or has filled up meanwhile. The next start goes on.
    #[error("converting the metadata of an older release: {0}")]
    Disk(#[from] DiskError),
}

/// Why one attempt at one state has failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The old files are damaged or unreadable.
    #[error("{0}")]
    Source(String),
    /// The sorted file could not be written.
    #[error(transparent)]
    Target(#[from] FileError),
}

impl Failure {
    fn of_source(error: impl std::fmt::Display) -> Self {
        Self::Source(error.to_string())
    }
}

/// The imports of one node, for which there is room.
pub struct Import {
    env: Env,
    directory: String,
    /// The paths of the states to import.
    due: Vec<String>,
    /// The paths of the states whose old files only remain to be removed.
    finished: Vec<String>,
}

impl Import {
    /// Checks that there is room to open the pool, and then to import the old states in `directory`. It only
    /// reads the lengths of files, so it can run before the pool is opened.
    ///
    /// # Errors
    /// [`ImportError`].
    pub async fn check_room(env: &Env, directory: &str) -> Result<(), ImportError> {
        let states = Vec::from_iter(old_states(env, directory).await?);
        check_room_for(env, directory, &states, OPENING_BYTES).await
    }

    /// Finds the old states in `directory`, and checks that there is still room for all of them. It changes none.
    ///
    /// # Errors
    /// [`ImportError`].
    pub async fn plan(env: &Env, directory: &str) -> Result<Self, ImportError> {
        let (mut due, mut finished) = (Vec::new(), Vec::new());
        for path in old_states(env, directory).await? {
            let runs = runs_path(&path);
            let has_root = match length_of(env, &runs).await? {
                None => false,
                Some(_) => match has_root(env, &runs).await {
                    Some(has_root) => has_root,
                    // The replica meets this error too, and waits or is repaired.
                    None => continue,
                },
            };
            // The other files outlive the pages only if their removal was interrupted.
            match has_root || length_of(env, &path).await?.is_none() {
                true => finished.push(path),
                false => due.push(path),
            }
        }
        check_room_for(env, directory, &due, 0).await?;
        Ok(Self {
            env: env.clone(),
            directory: directory.to_owned(),
            due,
            finished,
        })
    }

    /// Imports the states one after the other. One that is damaged is logged, and left for its replica's repair.
    ///
    /// # Errors
    /// [`ImportError::Disk`].
    pub async fn run(self) -> Result<(), ImportError> {
        for path in &self.finished {
            self.remove(&file_paths(path)).await?;
        }
        for (number, path) in (1..).zip(&self.due) {
            let text = format!("converting to sorted runs, {number} of {}", self.due.len());
            event!(self.env, Info, "raft", "{path}: {text}");
            self.import(path).await?;
        }
        Ok(())
    }

    async fn import(&self, path: &str) -> Result<(), DiskError> {
        for attempt in 1..=ATTEMPTS {
            let failure = match self.copy(path).await {
                Ok(bytes) => {
                    self.remove(&file_paths(path)).await?;
                    let text = format!("state converted to sorted runs of {}", ByteCount(bytes));
                    event!(self.env, Info, "raft", "{path}: {text}");
                    break;
                }
                Err(failure) => failure,
            };
            // Whether a root was written or not, the old files are complete.
            self.remove(&[runs_path(path)]).await?;
            if let Failure::Target(FileError::Disk(error)) = failure {
                return Err(error);
            }
            let text = format!("attempt {attempt} of {ATTEMPTS} to convert it has failed");
            event!(self.env, Warn, "raft", "{path}: {text}: {failure}");
        }
        Ok(())
    }

    /// Writes the sorted file, durably, and returns its length.
    async fn copy(&self, path: &str) -> Result<u64, Failure> {
        let source = VerifiedFile::open(&self.env, path).await;
        let source = source.map_err(Failure::of_source)?;
        if active(Mutant::ImportRemovesEarly) {
            let removed = self.remove(&file_paths(path)).await;
            removed.map_err(FileError::Disk)?;
        }
        let target = SortedFile::create(&self.env, &runs_path(path), sorted_config(0)).await;
        let target = target.map_err(FileError::Disk)?;
        let (env, path) = (self.env.clone(), path.to_owned());
        let copy = move || copy_rows(&env, &path, source, &target);
        self.env.blocking("pages-import", copy).await
    }

    /// Removes those of `paths` that exist, durably.
    async fn remove(&self, paths: &[String]) -> Result<(), DiskError> {
        for path in paths {
            match self.env.disk().remove(path).await {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        descriptors::sync_directory(&self.env, &self.directory).await
    }
}

/// Whether the sorted file `runs` has a root; `None` if it cannot be opened.
async fn has_root(env: &Env, runs: &str) -> Option<bool> {
    for _ in 0..ATTEMPTS {
        if let Ok(file) = SortedFile::open(env, runs, sorted_config(0)).await {
            return Some(file.is_some());
        }
    }
    None
}

/// Refuses unless `directory` has room for copies of `states` and, if they need any, for `more_bytes`.
async fn check_room_for(
    env: &Env,
    directory: &str,
    states: &[String],
    more_bytes: u64,
) -> Result<(), ImportError> {
    let mut copies_bytes = 0;
    for path in states {
        if length_of(env, path).await?.is_none() {
            continue;
        }
        let mut bytes = OVERHEAD_BYTES;
        for file in file_paths(path) {
            bytes += length_of(env, &file).await?.unwrap_or(0);
        }
        // The new copy takes the place of an unfinished one.
        let copied_bytes = length_of(env, &runs_path(path)).await?;
        copies_bytes += bytes.saturating_sub(copied_bytes.unwrap_or(0));
    }
    if copies_bytes == 0 {
        return Ok(());
    }
    let needed_bytes = copies_bytes + more_bytes;
    match env.disk().free_bytes(directory).await? {
        free_bytes if free_bytes < needed_bytes => Err(ImportError::NoRoom {
            directory: directory.to_owned(),
            free_bytes,
            needed_bytes,
        }),
        _ => Ok(()),
    }
}

/// The paths of the states of which `directory` has a file in the old format.
async fn old_states(env: &Env, directory: &str) -> Result<BTreeSet<String>, DiskError> {
    let names = descriptors::list(env, directory).await?;
    let states = names.iter().filter_map(|name| {
        let state = format!("{}{STATE_SUFFIX}", name.split_once(STATE_SUFFIX)?.0);
        let is_old = state_owner(&state).is_some() && file_paths(&state).contains(name);
        is_old.then(|| format!("{directory}/{state}"))
    });
    Ok(states.collect())
}

/// Fills `target` durably, and returns its length. Blocks.
fn copy_rows(
    env: &Env,
    path: &str,
    source: VerifiedFile,
    target: &SortedFile,
) -> Result<u64, Failure> {
    let state = OldState::open(source)?;
    let (mut load, expected) = (target.bulk_load(), state.estimated_rows()?);
    let (mut rows, mut last_key, mut logged) = (0_u64, Vec::new(), env.now());
    state.for_each_row(|key, value| {
        if rows > 0 && key <= last_key.as_slice() {
            return Err(Failure::of_source("its keys do not ascend"));
        }
        key.clone_into(&mut last_key);
        rows += 1;
        if rows.is_multiple_of(PROGRESS_ROWS) && env.now().since(logged) >= PROGRESS_INTERVAL {
            logged = env.now();
            event!(
                env,
                Info,
                "raft",
                "{path}: converted {rows} of about {expected} rows"
            );
        }
        Ok(load.add(key, value)?)
    })?;
    target.replace(&load.snapshot()?, state.applied()?)?;
    Ok(target.file_bytes())
}

#[cfg(test)]
mod tests;
