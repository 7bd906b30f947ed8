//! [`Engine`]: where a replica's committed rows are, in either format.

use std::sync::Arc;

use super::btree::BTree;
use super::runs::Runs;
use super::store::Applied;
use super::views::Reading;
use crate::state::{Pair, StateError};

pub(super) enum Engine {
    BTree(Box<BTree>),
    Runs(Arc<Runs>),
}

impl Engine {
    pub(super) fn reading(&self) -> Result<Reading, StateError> {
        match self {
            Self::BTree(tree) => tree.reading(),
            Self::Runs(runs) => Ok(runs.reading()),
        }
    }

    /// What the committed rows reflect.
    pub(super) fn applied(&self) -> Result<Applied, StateError> {
        match self {
            Self::BTree(tree) => tree.applied(),
            Self::Runs(runs) => runs.applied(),
        }
    }

    pub(super) fn file_bytes(&self) -> u64 {
        match self {
            Self::BTree(tree) => tree.file_bytes(),
            Self::Runs(runs) => runs.file.file_bytes(),
        }
    }

    /// The bytes of its file whose checksums it keeps in memory.
    pub(super) fn checksummed_bytes(&self) -> u64 {
        match self {
            Self::BTree(tree) => tree.file_bytes(),
            Self::Runs(_) => 0,
        }
    }

    pub(super) fn clear_incoming(&self) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.clear_incoming()?,
            Self::Runs(runs) => runs.clear_incoming(),
        }
        Ok(())
    }

    /// Adds ascending rows of a snapshot that is being received.
    pub(super) fn add_incoming(&self, pairs: &[Pair]) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.add_incoming(pairs),
            Self::Runs(runs) => runs.add_incoming(pairs),
        }
    }

    pub(super) fn incoming_length(&self) -> Result<u64, StateError> {
        match self {
            Self::BTree(tree) => tree.incoming()?.length(),
            Self::Runs(runs) => Ok(runs.incoming_length()),
        }
    }

    pub(super) fn incoming(&self) -> Result<Reading, StateError> {
        match self {
            Self::BTree(tree) => tree.incoming(),
            Self::Runs(runs) => runs.incoming(),
        }
    }

    /// Replaces the rows by the incoming ones, durably.
    pub(super) fn replace(&self, applied: &Applied) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.replace(applied),
            Self::Runs(runs) => runs.replace(applied),
        }
    }
}
