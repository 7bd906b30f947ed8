//! Rows: ordered, conditional, versioned keys and values of a disk. Feature level 6;
//! docs/protocol/rows.md has the protocol.

use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_env::{ContainerId, Generation, Sequence, WriterId};
use serde::{Deserialize, Serialize};

use crate::{Digest, LayerView, RowChanges};

/// Container indices below this are partitions in a disk that has rows.
pub const PARTITIONS_MAX: u32 = 1024;
/// Longest key of a row, in bytes.
pub const ROW_KEY_BYTES_MAX: usize = 2304;
/// Longest value of a row, in bytes.
pub const ROW_VALUE_BYTES_MAX: usize = 96 << 10;
/// Most conditions and changes of one transaction, and most keys of one look-up.
pub const TRANSACTION_ROWS_MAX: usize = 256;
/// Most bytes of one transaction's keys and values.
pub const TRANSACTION_BYTES_MAX: usize = 256 << 10;
/// Most rows of one page of a scan.
pub const SCAN_ROWS_MAX: u32 = 1024;
/// An answer ends with the row that takes it past this many bytes.
pub const ROW_PAGE_BYTES_MAX: usize = 1 << 20;
/// The `next` of [`crate::HistoryAnswer::Inherited`] after a partition's last block, if an ancestor
/// has rows there: go on with [`RowCommand::Flatten`].
pub const INHERITED_ROWS_FOLLOW: u32 = u32::MAX;

/// What must hold of one row for a transaction to apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCondition {
    /// The row's key.
    pub key: Bytes,
    /// The [`crate::digest`] of its value; `None` if there must be no such row.
    pub value: Option<Digest>,
}

/// What a transaction does to one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowChange {
    /// Gives it this value.
    Put(Bytes),
    /// Removes it, if it exists.
    Delete,
    /// Adds to its counters: big-endian 64-bit numbers, which are 0 where missing, and wrap.
    Add(Vec<i64>),
}

/// Changes to one partition that take effect together, if every condition holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions.
    pub conditions: Vec<RowCondition>,
    /// The changes, each with its key. No key occurs twice.
    pub changes: Vec<(Bytes, RowChange)>,
}

impl RowChange {
    /// The bytes of its value or its counters.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Put(value) => value.len(),
            Self::Delete => 0,
            Self::Add(amounts) => size_of_val(amounts.as_slice()),
        }
    }
}

impl Transaction {
    /// Its conditions and changes, which [`TRANSACTION_ROWS_MAX`] limits together.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.conditions.len() + self.changes.len()
    }

    /// The bytes of its keys and values, which [`TRANSACTION_BYTES_MAX`] limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let values = self.changes.iter().map(|(_, change)| change.bytes());
        self.keys().map(Bytes::len).chain(values).sum()
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let conditions = self.conditions.iter().map(|condition| &condition.key);
        conditions.chain(self.changes.iter().map(|(key, _)| key))
    }

    /// Checks the limits, and that no key is changed twice.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        let longest_key = self.keys().map(Bytes::len).max();
        let longest_value = self.changes.iter().map(|(_, change)| change.bytes()).max();
        for (what, found, limit) in [
            ("conditions and changes", self.rows(), TRANSACTION_ROWS_MAX),
            ("bytes", self.bytes(), TRANSACTION_BYTES_MAX),
            (
                "bytes in a key",
                longest_key.unwrap_or(0),
                ROW_KEY_BYTES_MAX,
            ),
            (
                "bytes in a value",
                longest_value.unwrap_or(0),
                ROW_VALUE_BYTES_MAX,
            ),
        ] {
            if found > limit {
                return Err(format!(
                    "a transaction has {found} {what}; the limit is {limit}"
                ));
            }
        }
        let mut changed = BTreeSet::new();
        if !self.changes.iter().all(|(key, _)| changed.insert(&key[..])) {
            return Err("a transaction changes a key twice".into());
        }
        Ok(())
    }
}

/// A [`Transaction`] as one attempt of a writer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transact {
    /// The partition.
    pub container: ContainerId,
    /// The disk's views as it is now. The first names the layer that is written.
    pub chain: Vec<LayerView>,
    /// The writer's generation.
    pub generation: Generation,
    /// The writer.
    pub writer: WriterId,
    /// Its sequence.
    pub sequence: Sequence,
    /// The lowest sequence that is neither applied nor void.
    pub low_water: Sequence,
    /// What is done.
    pub transaction: Transaction,
}

/// A command of a shard's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowCommand {
    /// Answered as a commit is. If a condition fails the sequence becomes void, which is answered
    /// [`crate::ShardOutcome::Ended`].
    Transact(Box<Transact>),
    /// One bounded step of copying the rows that a clone inherits; answered
    /// [`crate::HistoryOutcome::Step`]. It changes no view, so it needs no fence.
    Flatten {
        /// The partition.
        container: ContainerId,
        /// The clone's views as it is now.
        chain: Vec<LayerView>,
        /// The key at which the last step ended; empty at first.
        from: Vec<u8>,
    },
}

impl RowCommand {
    /// The partition that it concerns.
    #[must_use]
    pub fn container(&self) -> ContainerId {
        match self {
            Self::Transact(transact) => transact.container,
            Self::Flatten { container, .. } => *container,
        }
    }

    /// An upper bound on its encoded size, but for the fields that every command has.
    #[must_use]
    pub fn weight(&self) -> usize {
        let (chain, rest) = match self {
            Self::Transact(transact) => {
                let transaction = &transact.transaction;
                // A counter's varint takes up to ten bytes for its eight.
                let bytes = transaction.bytes() * 5 / 4 + 32 * transaction.rows();
                (&transact.chain, bytes)
            }
            Self::Flatten { chain, from, .. } => (chain, from.len()),
        };
        32 * chain.len() + rest
    }
}

/// One page of a partition's rows, in ascending order of their keys' bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowScan {
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only this key and later ones.
    pub from: Bytes,
    /// Unless empty: of the keys that are equal up to the end of its first occurrence after the
    /// prefix, only the first is returned.
    pub delimiter: Bytes,
    /// At most this many, from 1 up to [`SCAN_ROWS_MAX`].
    pub limit: u32,
}

/// The answer to a [`RowScan`]. Its work is bounded, so it may be short or empty before the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowPage {
    /// Keys and values.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The `from` of the next page; `None` after the last.
    pub next: Option<Bytes>,
}

/// A linearizable question about one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowQuery {
    /// The partition, of the first view's disk.
    pub container: ContainerId,
    /// The views, nearest first.
    pub chain: Vec<LayerView>,
    /// Refused if the partition is fenced under a later one; `None` for a reader without a lease.
    pub generation: Option<Generation>,
    /// What is asked.
    pub read: RowRead,
}

/// What a [`RowQuery`] asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowRead {
    /// The values of these keys, at one instant.
    Get(Vec<Bytes>),
    /// One page.
    Scan(RowScan),
    /// One page of the rows whose values differ from those in `base`.
    Diff {
        /// Other views of the same disk. Without any, every row differs.
        base: Vec<LayerView>,
        /// Only this key and later ones.
        from: Bytes,
        /// The page ends with the row that takes it past so many bytes, or [`ROW_PAGE_BYTES_MAX`].
        page_bytes: u32,
    },
}

/// A shard's answer to a [`RowQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowAnswer {
    /// One for each key; fewer if they exceed [`ROW_PAGE_BYTES_MAX`].
    Values(Vec<Option<Bytes>>),
    /// The page.
    Page(RowPage),
    /// To [`RowRead::Diff`].
    Changes(RowChanges),
}
