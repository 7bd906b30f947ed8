//! [`Changes`]: the rows that one commit writes, and the *redo table* by which a large commit goes in steps.
//!
//! redb copies each page that a transaction touches, and the page log takes it once more. Scattered rows
//! touch every page, so one transaction would triple the state's room. A large commit therefore first stores
//! its rows in the redo table, with the applied log id, and then writes them to the state piece by piece.
//!
//! Invariant: the state is its table with the pieces of the redo table over it; a piece leaves that in the
//! transaction that writes it.

use hedgerow_disk::sorted::Change;
use hedgerow_env::Knob;
use hedgerow_env::mutants::{Mutant, active};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableError, WriteTransaction};

use super::tree::STATE;
use crate::store::views::Definition;

const REDO: Definition = Definition::new("redo");
/// At a page for each, 16 MiB.
const PIECE_ROWS: usize = 4096;
/// A larger state has pieces of one part in so many of its rows, since each costs a checkpoint.
const PIECE_SHARE: u64 = 256;
/// In the place of a value's length.
const DELETED: u32 = u32::MAX;

/// Rows in the order of their keys: each has the lengths of its key and value, and then those.
#[derive(Default)]
pub(crate) struct Changes {
    bytes: Vec<u8>,
    /// Where each row ends.
    ends: Vec<usize>,
}

impl Changes {
    /// Adds a row whose key `append_key` appends. One without a value is deleted.
    pub(crate) fn push(
        &mut self,
        append_key: impl FnOnce(&mut Vec<u8>) -> usize,
        value: Option<&[u8]>,
    ) {
        let length = |bytes: usize| u32::try_from(bytes).expect("a row is short");
        let start = self.bytes.len();
        self.bytes.extend([0; 4]);
        (self.bytes).extend(
            value
                .map_or(DELETED, |value| length(value.len()))
                .to_be_bytes(),
        );
        let key_bytes = length(append_key(&mut self.bytes));
        self.bytes[start..start + 4].copy_from_slice(&key_bytes.to_be_bytes());
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.ends.push(self.bytes.len());
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Change<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take_row(&mut rest))
    }

    /// The rows of one piece, if a state of `state_rows` needs more than one.
    pub(crate) fn piece_rows(&self, state_rows: u64) -> Option<usize> {
        let share = usize::try_from(state_rows / PIECE_SHARE).unwrap_or(usize::MAX);
        let rows = Knob::PieceRows.of(PIECE_ROWS).max(share);
        (self.ends.len() > rows).then_some(rows)
    }

    /// Writes them to the state's table.
    pub(crate) fn write(&self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        write_rows(&self.bytes, transaction)
    }

    /// Writes them to the redo table, in pieces of `rows`.
    pub(super) fn defer(
        &self,
        rows: usize,
        transaction: &WriteTransaction,
    ) -> Result<(), redb::Error> {
        let (mut redo, mut start) = (transaction.open_table(REDO)?, 0);
        let ends = self.ends.chunks(rows).filter_map(<[_]>::last);
        for (number, end) in (0_u32..).zip(ends) {
            redo.insert(&number.to_be_bytes()[..], &self.bytes[start..*end])?;
            start = *end;
        }
        Ok(())
    }
}

/// Takes one row off `rows`.
fn take_row<'a>(rows: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let mut length = || Some(u32::from_be_bytes(rows.split_off(..4)?.try_into().ok()?));
    let (key_bytes, value_bytes) = (length()?, length()?);
    let mut bytes = |length: u32| rows.split_off(..usize::try_from(length).ok()?);
    let key = bytes(key_bytes)?;
    match value_bytes {
        DELETED => Some((key, None)),
        _ => Some((key, Some(bytes(value_bytes)?))),
    }
}

fn write_rows(mut rows: &[u8], transaction: &WriteTransaction) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(STATE)?;
    while !rows.is_empty() {
        let cut_off = || redb::Error::Corrupted("a piece of the redo table is cut off".into());
        match take_row(&mut rows).ok_or_else(cut_off)? {
            (key, Some(value)) => drop(table.insert(key, value)?),
            (_, None) if active(Mutant::DeletedRowReturns) => {}
            (key, None) => drop(table.remove(key)?),
        }
    }
    Ok(())
}

/// Moves the first piece of the redo table to the state, durably. False if there is none.
pub(super) fn redo_piece(database: &Database) -> Result<bool, redb::Error> {
    match database.begin_read()?.open_table(REDO) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(false),
        opened => drop(opened?),
    }
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    transaction.set_durability(Durability::Immediate)?;
    let mut redo = transaction.open_table(REDO)?;
    if let Some((_, rows)) = redo.pop_first()? {
        write_rows(rows.value(), &transaction)?;
    }
    let is_done = redo.first()?.is_none();
    drop(redo);
    if is_done {
        transaction.delete_table(REDO)?;
    }
    transaction.commit()?;
    Ok(true)
}
