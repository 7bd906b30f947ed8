//! [`OldState`]: the rows and the applied log id in a database of redb.
//!
//! Invariant: the rows are those of the table `state` with the pieces of the table `redo` over them. `redo` has
//! the rest of one large commit, whose keys ascend from piece to piece, so the two are merged as they are read.
//! Does not: read the table `incoming`, a snapshot that was not installed.
//! Layout: `docs/format/verified.md`.

use hedgerow_disk::sorted::Change;
use hedgerow_disk::verified::VerifiedFile;
use hedgerow_env::mutants::{Mutant, active};
use redb::{
    AccessGuard, Database, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    StorageError, TableDefinition, TableError,
};

use super::Failure;
use super::overlay::Overlay;
use crate::store::changes::take_row;

type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;
type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;
type Field<'a> = AccessGuard<'a, &'static [u8]>;
type Row<'a> = Result<(Field<'a>, Field<'a>), StorageError>;

pub(super) const STATE: Definition = Definition::new("state");
pub(super) const REDO: Definition = Definition::new("redo");
pub(super) const META: Definition = Definition::new("meta");
/// The key in [`META`].
pub(super) const APPLIED: &[u8] = b"applied";

/// Each page is read once, so the cache only has to hold a path through the tree.
const CACHE_BYTES: usize = 4 << 20;

/// A table is `None` if the database has none of that name. All calls block.
pub(super) struct OldState {
    state: Option<Table>,
    redo: Option<Table>,
    meta: Option<Table>,
    /// Closed after its tables.
    _database: Database,
}

fn rows_of(table: Option<&Table>) -> Result<impl Iterator<Item = Row<'_>>, Failure> {
    let rows = table.map(ReadableTable::iter).transpose();
    Ok(rows.map_err(Failure::of_source)?.into_iter().flatten())
}

impl OldState {
    /// A database that was not closed is repaired, in memory.
    pub(super) fn open(file: VerifiedFile) -> Result<Self, Failure> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(Overlay::new(file))
            .map_err(Failure::of_source)?;
        let reading = database.begin_read().map_err(Failure::of_source)?;
        let open = |table: Definition| match reading.open_table(table) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            opened => opened.map(Some).map_err(Failure::of_source),
        };
        let (state, redo, meta) = (open(STATE)?, open(REDO)?, open(META)?);
        // One transaction has created both.
        if state.is_some() != meta.is_some() {
            return Err(Failure::of_source("one of its tables is missing"));
        }
        Ok(Self {
            state,
            redo: redo.filter(|_| !active(Mutant::ImportSkipsRedo)),
            meta,
            _database: database,
        })
    }

    /// The last applied log id and membership, encoded as in the note of a sorted file.
    pub(super) fn applied(&self) -> Result<Vec<u8>, Failure> {
        let found = self.meta.as_ref().map(|meta| meta.get(APPLIED)).transpose();
        let found = found.map_err(Failure::of_source)?.flatten();
        Ok(found.map(|it| it.value().to_vec()).unwrap_or_default())
    }

    /// The number of rows, without those of `redo`.
    pub(super) fn estimated_rows(&self) -> Result<u64, Failure> {
        let rows = self.state.as_ref().map_or(Ok(0), |state| state.len());
        rows.map_err(Failure::of_source)
    }

    /// Calls `visit` with the key and value of each row, in key order.
    pub(super) fn for_each_row(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut rows = rows_of(self.state.as_ref())?.peekable();
        // Visits the rows up to `change`, which replaces the row of its key. `None` visits all that are left.
        let mut visit_through = |change: Option<Change<'_>>| -> Result<(), Failure> {
            let changed = change.map(|(key, _)| key);
            let is_due = |row: &Row<'_>| match (row, changed) {
                (Ok((key, _)), Some(changed)) => key.value() <= changed,
                _ => true,
            };
            while let Some(row) = rows.next_if(is_due) {
                let (key, value) = row.map_err(Failure::of_source)?;
                if Some(key.value()) != changed {
                    visit(key.value(), value.value())?;
                }
            }
            match change {
                Some((key, Some(value))) => visit(key, value),
                _ => Ok(()),
            }
        };
        for piece in rows_of(self.redo.as_ref())? {
            let (_, piece) = piece.map_err(Failure::of_source)?;
            let mut rest = piece.value();
            while !rest.is_empty() {
                let cut_off = || Failure::of_source("a piece of its table `redo` is cut off");
                visit_through(Some(take_row(&mut rest).ok_or_else(cut_off)?))?;
            }
        }
        visit_through(None)
    }
}
