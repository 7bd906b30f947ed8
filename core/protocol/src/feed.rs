//! What a shard tells a store about its blobs.

use hedgerow_env::{BlobName, ContainerId, PlacementEpoch, Sequence, StoreId, WriterId};
use serde::{Deserialize, Serialize};

use crate::{BlobGrains, Placement};

/// News for a store, from its shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The store is a member of this placement.
    Placed {
        /// The container.
        container: ContainerId,
        /// The placement.
        placement: Placement,
    },
    /// The store is expected to hold this blob and has not confirmed it.
    Incomplete {
        /// The blob.
        blob: BlobName,
        /// The epoch to confirm it under.
        epoch: PlacementEpoch,
        /// Members that have it.
        sources: Vec<StoreId>,
    },
    /// These names were collected: delete them, refuse them later.
    Collected {
        /// The container.
        container: ContainerId,
        /// The writer.
        writer: WriterId,
        /// The sequences.
        sequences: Vec<Sequence>,
    },
    /// The store left the container in `epoch`: delete what it has of it, unless its own epoch of the
    /// container is higher.
    Retire {
        /// The container.
        container: ContainerId,
        /// The epoch in which it left.
        epoch: PlacementEpoch,
    },
    /// Of these blobs only these grains are live: the others may be dropped. Since feature level 12.
    Trimmed(Vec<BlobGrains>),
}

/// What a shard knows about a name that an HBlock holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameState {
    /// Entries refer to it.
    Live,
    /// It may yet be committed.
    Pending,
    /// It is free: nothing refers to it and it can no longer be committed.
    Collected,
    /// Not known here at all: quarantine it, do not delete it.
    Unknown,
}
