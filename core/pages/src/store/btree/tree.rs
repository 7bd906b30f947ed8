//! [`BTree`]: a replica's rows in redb, which is their format below feature level 18.
//!
//! Invariant: the rows and the last applied log id change in one transaction (`changes` says how a large
//! one does).
//! Does not: keep changes in memory (`state_store` does).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hedgerow_disk::VerifiedFile;
use hedgerow_env::Env;
use hedgerow_env::mutants::{Mutant, active};
use redb::{
    CompactionError, Database, DatabaseError, Durability, ReadableDatabase, StorageError,
    TableHandle, WriteTransaction,
};

use super::backend::Backend;
use super::changes::{Changes, redo_piece};
use crate::state::{Pair, StateError, View};
use crate::store::health::Health;
use crate::store::state_store::Applied;
use crate::store::views::{Definition, Reading, state_error};

pub(super) const STATE: Definition = Definition::new("state");
const INCOMING: Definition = Definition::new("incoming");
const META: Definition = Definition::new("meta");
const APPLIED: &[u8] = b"applied";

pub(crate) struct BTree {
    database: Database,
    /// The file below the database, for the scrub.
    pub(crate) file: Arc<VerifiedFile>,
    health: Arc<Health>,
    file_bytes: Arc<AtomicU64>,
    is_abandoned: Arc<AtomicBool>,
}

impl BTree {
    /// An empty file becomes an empty, durable state.
    pub(crate) fn open(
        env: &Env,
        file: VerifiedFile,
        cache_bytes: usize,
        health: Arc<Health>,
    ) -> Result<Self, StateError> {
        let backend = Backend::new(env.clone(), file, Arc::clone(&health));
        let (file_bytes, is_abandoned) = (backend.length(), backend.abandonment());
        let file = Arc::clone(&backend.file);
        let database = Database::builder()
            .set_cache_size(cache_bytes)
            .create_with_backend(backend)
            .inspect_err(|error| {
                if lacks_header(error) {
                    health.set_damaged();
                }
            })
            .map_err(|error| state_error(&health, error))?;
        prepare(&database).map_err(|error| state_error(&health, error))?;
        Ok(Self {
            database,
            file,
            health,
            file_bytes,
            is_abandoned,
        })
    }

    /// Closes it without another write, since its files are about to be removed.
    pub(crate) fn abandon(self) {
        self.is_abandoned.store(true, Ordering::Release);
    }

    fn check<T, E: Into<redb::Error>>(&self, result: Result<T, E>) -> Result<T, StateError> {
        result.map_err(|error| state_error(&self.health, error))
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    fn read_table(&self, table: Definition) -> Result<Reading, StateError> {
        let open =
            || -> Result<_, redb::Error> { Ok(self.database.begin_read()?.open_table(table)?) };
        Ok(Reading::BTree {
            table: self.check(open())?,
            health: Arc::clone(&self.health),
        })
    }

    pub(crate) fn reading(&self) -> Result<Reading, StateError> {
        self.read_table(STATE)
    }

    pub(crate) fn applied(&self) -> Result<Applied, StateError> {
        Applied::decode(&self.read_table(META)?.get(APPLIED)?.unwrap_or_default())
    }

    fn begin(&self, durability: Durability) -> Result<WriteTransaction, StateError> {
        let mut transaction = self.check(self.database.begin_write())?;
        // A durable commit also records which pages are free: opening after a crash then need not
        // walk the file.
        transaction.set_quick_repair(matches!(durability, Durability::Immediate));
        self.check(transaction.set_durability(durability))?;
        Ok(transaction)
    }

    /// Writes `changes` in one transaction.
    pub(crate) fn write(
        &self,
        changes: &Changes,
        applied: &Applied,
        durability: Durability,
    ) -> Result<(), StateError> {
        let transaction = self.begin(durability)?;
        self.check(changes.write(&transaction))?;
        self.commit_applied(transaction, applied)
    }

    /// Writes `changes` durably, in pieces of `rows`, and calls `after_piece` with the table after each.
    pub(crate) fn write_in_pieces(
        &self,
        (changes, rows): (&Changes, usize),
        applied: &Applied,
        after_piece: impl Fn(Reading) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let transaction = self.begin(Durability::None)?;
        self.check(changes.defer(rows, &transaction))?;
        self.commit_applied(transaction, applied)?;
        while self.check(redo_piece(&self.database))? {
            after_piece(self.reading()?)?;
        }
        Ok(())
    }

    fn commit_applied(
        &self,
        mut transaction: WriteTransaction,
        applied: &Applied,
    ) -> Result<(), StateError> {
        if active(Mutant::AppliedIndexApart) {
            self.check(transaction.commit())?;
            transaction = self.begin(Durability::None)?;
        }
        let mut table = self.check(transaction.open_table(META))?;
        self.check(table.insert(APPLIED, &applied.encode()[..]))?;
        drop(table);
        self.check(transaction.commit())
    }

    /// Moves its pages to the front of the file, and cuts the rest off. False if a view of it is open.
    pub(crate) fn compact(&mut self) -> Result<bool, StateError> {
        let outcome = self.database.compact();
        if matches!(outcome, Err(CompactionError::TransactionInProgress)) {
            return Ok(false);
        }
        self.check(outcome)?;
        // Records the free pages again, for a quick start.
        self.check(self.begin(Durability::Immediate)?.commit())?;
        Ok(true)
    }

    pub(crate) fn clear_incoming(&self) -> Result<(), StateError> {
        let transaction = self.begin(Durability::None)?;
        self.check(transaction.delete_table(INCOMING))?;
        self.check(transaction.open_table(INCOMING))?;
        self.check(transaction.commit())
    }

    pub(crate) fn add_incoming(&self, pairs: &[Pair]) -> Result<(), StateError> {
        let transaction = self.begin(Durability::None)?;
        let mut table = self.check(transaction.open_table(INCOMING))?;
        for (key, value) in pairs {
            self.check(table.insert(key.as_slice(), value.as_slice()))?;
        }
        drop(table);
        self.check(transaction.commit())
    }

    pub(crate) fn incoming(&self) -> Result<Reading, StateError> {
        self.read_table(INCOMING)
    }

    /// Replaces the rows by the incoming ones, durably.
    pub(crate) fn replace(&self, applied: &Applied) -> Result<(), StateError> {
        let transaction = self.begin(Durability::Immediate)?;
        self.check(transaction.delete_table(STATE))?;
        self.check(transaction.rename_table(INCOMING, STATE))?;
        self.commit_applied(transaction, applied)
    }
}

/// redb writes its magic number last, so a crash while a repair creates the file leaves one without it.
fn lacks_header(error: &DatabaseError) -> bool {
    matches!(error, DatabaseError::Storage(StorageError::Io(cause)) if cause.kind() == ErrorKind::InvalidData)
}

/// Makes the tables, finishes a commit in steps, and forgets a snapshot that was not installed.
fn prepare(database: &Database) -> Result<(), redb::Error> {
    while !active(Mutant::RedoTableIgnored) && redo_piece(database)? {}
    if is_prepared(database)? {
        return Ok(());
    }
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    transaction.set_durability(Durability::Immediate)?;
    transaction.open_table(STATE)?;
    transaction.open_table(META)?;
    transaction.delete_table(INCOMING)?;
    Ok(transaction.commit()?)
}

fn is_prepared(database: &Database) -> Result<bool, redb::Error> {
    let reading = database.begin_read()?;
    let tables: BTreeSet<_> = reading
        .list_tables()?
        .map(|table| table.name().to_owned())
        .collect();
    Ok(tables == [META.name(), STATE.name()].map(str::to_owned).into())
}
