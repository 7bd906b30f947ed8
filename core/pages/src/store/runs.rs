//! [`Runs`]: a replica's rows in a sorted file.
//!
//! Invariants: the last applied log id is the note of each commit; a write or sync that the device fails halts
//! the node; damage, a failed read and a lack of space stop this replica alone; a merge that finds no space leaves
//! the replica running.
//! Does not: keep changes in memory (`state_store` does), or decide when to merge (`merging` does).

use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_disk::FileError;
use hedgerow_disk::sorted::{BulkLoad, Snapshot, SortedConfig, SortedFile};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, Env, HaltReason, Knob, Phase};

use super::changes::Changes;
use super::health::Health;
use super::state_store::Applied;
use super::views::Reading;
use crate::state::{Pair, StateError};

pub(crate) fn sorted_config(cache_bytes: usize) -> SortedConfig {
    let mut config = SortedConfig::default();
    config.table_bytes = Knob::RunTableBytes.of(config.table_bytes);
    config.cache_bytes = cache_bytes;
    config
}

/// Whether a commit must survive a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    None,
    Immediate,
}

/// Records the failures of one file in its replica's health.
pub(crate) struct Failures {
    env: Env,
    health: Arc<Health>,
}

impl Failures {
    pub(crate) fn new(env: &Env, health: Arc<Health>) -> Self {
        let env = env.clone();
        Self { env, health }
    }

    pub(crate) fn check<T>(&self, result: Result<T, FileError>) -> Result<T, StateError> {
        result.map_err(|error| {
            let text = error.to_string();
            match error {
                FileError::Disk(DiskError::NoSpace { .. }) => self.health.set_full(),
                FileError::Disk(DiskError::Device {
                    operation: "read", ..
                }) => self.health.set_unreadable(),
                FileError::Disk(_) => {
                    (self.env).halt(HaltReason::DiskFailed(format!("Pages state: {text}")));
                }
                FileError::Damaged { .. } => self.health.set_damaged(),
            }
            self.health.error(text)
        })
    }

    /// A replica that waits may have opened the file again, so its former state must not touch it.
    pub(super) fn check_running(&self) -> Result<(), StateError> {
        match self.health.waits() {
            true => Err(self.health.error("an earlier call has failed".to_owned())),
            false => Ok(()),
        }
    }
}

pub(crate) struct Runs {
    pub(crate) file: SortedFile,
    failures: Arc<Failures>,
    /// The snapshot that is being received, and how many rows it has.
    incoming: Mutex<Option<(BulkLoad, u64)>>,
}

impl Runs {
    pub(crate) fn new(env: &Env, file: SortedFile, health: Arc<Health>) -> Self {
        Self {
            file,
            failures: Arc::new(Failures::new(env, health)),
            incoming: Mutex::default(),
        }
    }

    fn run<T>(&self, call: impl FnOnce() -> Result<T, FileError>) -> Result<T, StateError> {
        self.failures.check_running()?;
        self.failures.check(call())
    }

    fn reading_of(&self, snapshot: Snapshot) -> Reading {
        let failures = Arc::clone(&self.failures);
        Reading { snapshot, failures }
    }

    pub(crate) fn reading(&self) -> Reading {
        self.reading_of(self.file.snapshot())
    }

    pub(crate) fn applied(&self) -> Result<Applied, StateError> {
        Applied::decode(self.file.snapshot().note())
    }

    pub(super) fn write(
        &self,
        changes: &Changes,
        applied: &Applied,
        durability: Durability,
    ) -> Result<(), StateError> {
        self.run(|| {
            let note = match active(Mutant::AppliedIndexApart) {
                true => self.file.snapshot().note().to_vec(),
                false => applied.encode(),
            };
            self.file.commit(changes.rows(), note)?;
            if matches!(durability, Durability::Immediate) {
                let _phase = self.failures.env.phase(Phase::WriteBack);
                self.file.persist()?;
            }
            if active(Mutant::AppliedIndexApart) {
                self.file.commit(std::iter::empty(), applied.encode())?;
            }
            Ok(())
        })
    }

    /// Runs a step of merging or shrinking. False if there is nothing to do, or no space to do it.
    pub(crate) fn maintain(
        &self,
        step: impl FnOnce(&SortedFile) -> Result<bool, FileError>,
    ) -> Result<bool, StateError> {
        self.run(|| match step(&self.file) {
            Err(FileError::Disk(DiskError::NoSpace { .. })) => Ok(false),
            outcome => outcome,
        })
    }

    fn load(&self) -> MutexGuard<'_, Option<(BulkLoad, u64)>> {
        self.incoming.lock().expect("no panic under this lock")
    }

    pub(super) fn clear_incoming(&self) {
        *self.load() = None;
    }

    pub(super) fn add_incoming(&self, pairs: &[Pair]) -> Result<(), StateError> {
        let mut load = self.load();
        let (load, rows) = load.get_or_insert_with(|| (self.file.bulk_load(), 0));
        *rows += pairs.len() as u64;
        self.run(|| pairs.iter().try_for_each(|(key, it)| load.add(key, it)))
    }

    pub(super) fn incoming_length(&self) -> u64 {
        self.load().as_ref().map_or(0, |(_, rows)| *rows)
    }

    fn incoming_snapshot(&self) -> Result<Snapshot, StateError> {
        let mut load = self.load();
        let (load, _) = load.get_or_insert_with(|| (self.file.bulk_load(), 0));
        self.run(|| load.snapshot())
    }

    pub(super) fn incoming(&self) -> Result<Reading, StateError> {
        Ok(self.reading_of(self.incoming_snapshot()?))
    }

    /// Replaces the rows by the incoming ones, durably.
    pub(crate) fn replace(&self, applied: &Applied) -> Result<(), StateError> {
        let loaded = self.incoming_snapshot()?;
        self.clear_incoming();
        self.run(|| self.file.replace(&loaded, applied.encode()))
    }
}
