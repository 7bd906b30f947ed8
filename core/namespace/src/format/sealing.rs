//! Which rows of an encrypted bucket have sealed values, and how they get and lose their seals.
//!
//! Invariant: a table is sealed unless it is named here, so a new one is.

use bytes::Bytes;
use hedgerow_protocol::{RowChange, Transaction};
use hedgerow_proxy::{IoError, RowCipher};

use super::keys::Table;

/// Shards add to the totals, and a recovery writes the floor. An extent's length is in the block map anyway.
pub(crate) fn is_sealed(row: &[u8]) -> bool {
    ![Table::Totals, Table::Used, Table::AddressFloor]
        .iter()
        .any(|table| table.holds(row))
}

/// Seals the values that `transaction` puts.
pub(crate) fn seal_rows(cipher: &RowCipher, transaction: &mut Transaction) {
    for (row, change) in &mut transaction.changes {
        if let RowChange::Put(value) = change
            && is_sealed(row)
        {
            *value = cipher.seal(row, std::mem::take(value));
        }
    }
}

/// The value of a bucket's `row`, from what its shard stores.
///
/// # Errors
/// [`IoError::Damaged`].
pub fn open_row(cipher: &RowCipher, row: &[u8], stored: Bytes) -> Result<Bytes, IoError> {
    match is_sealed(row) {
        true => cipher.open(row, stored),
        false => Ok(stored),
    }
}
