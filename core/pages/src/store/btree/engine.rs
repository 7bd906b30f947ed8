//! [`Engine`]: where a replica's committed rows are, in either format.

use std::sync::Arc;

use super::tree::BTree;
use crate::state::{Pair, StateError};
use crate::store::runs::Runs;
use crate::store::state_store::Applied;
use crate::store::views::Reading;

pub(crate) enum Engine {
    BTree(Box<BTree>),
    Runs(Arc<Runs>),
}

impl Engine {
    pub(crate) fn reading(&self) -> Result<Reading, StateError> {
        match self {
            Self::BTree(tree) => tree.reading(),
            Self::Runs(runs) => Ok(runs.reading()),
        }
    }

    /// What the committed rows reflect.
    pub(crate) fn applied(&self) -> Result<Applied, StateError> {
        match self {
            Self::BTree(tree) => tree.applied(),
            Self::Runs(runs) => runs.applied(),
        }
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        match self {
            Self::BTree(tree) => tree.file_bytes(),
            Self::Runs(runs) => runs.file.file_bytes(),
        }
    }

    /// The bytes of its file whose checksums it keeps in memory.
    pub(crate) fn checksummed_bytes(&self) -> u64 {
        match self {
            Self::BTree(tree) => tree.file_bytes(),
            Self::Runs(_) => 0,
        }
    }

    pub(crate) fn clear_incoming(&self) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.clear_incoming()?,
            Self::Runs(runs) => runs.clear_incoming(),
        }
        Ok(())
    }

    /// Adds ascending rows of a snapshot that is being received.
    pub(crate) fn add_incoming(&self, pairs: &[Pair]) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.add_incoming(pairs),
            Self::Runs(runs) => runs.add_incoming(pairs),
        }
    }

    pub(crate) fn incoming_length(&self) -> Result<u64, StateError> {
        match self {
            Self::BTree(tree) => tree.incoming()?.length(),
            Self::Runs(runs) => Ok(runs.incoming_length()),
        }
    }

    pub(crate) fn incoming(&self) -> Result<Reading, StateError> {
        match self {
            Self::BTree(tree) => tree.incoming(),
            Self::Runs(runs) => runs.incoming(),
        }
    }

    /// Replaces the rows by the incoming ones, durably.
    pub(crate) fn replace(&self, applied: &Applied) -> Result<(), StateError> {
        match self {
            Self::BTree(tree) => tree.replace(applied),
            Self::Runs(runs) => runs.replace(applied),
        }
    }
}
