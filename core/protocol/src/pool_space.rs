//! [`PoolSpace`]: what takes the space of a pool.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{PoolReport, decode, encode};

/// The field of a [`PoolReport`] that holds the envelope [`PoolSpace`].
pub const TAG_POOL_SPACE: u16 = 160;

/// The space of a pool, in bytes. The first five add up to its capacity, or to what its file system
/// can give it if that is less.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSpace {
    /// Stored bytes that disks, shares, buckets or their snapshots refer to.
    pub live_bytes: u64,
    /// Headers of blobs, their index, and the state of Pages.
    pub metadata_bytes: u64,
    /// The journal, if it is in the pool.
    pub journal_bytes: u64,
    /// What clients' writes leave to cleaning, recovery and the growth of metadata.
    pub reserve_bytes: u64,
    /// What clients' writes can still take.
    pub available_bytes: u64,
    /// The part of the last two that dead data takes until the cleaner needs it.
    pub reclaimable_bytes: u64,
}

impl PoolSpace {
    /// What neither deleted data nor a reserve takes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.live_bytes + self.metadata_bytes + self.journal_bytes
    }
}

impl PoolReport {
    /// What takes the pool's space; `None` from a node of an earlier release.
    #[must_use]
    pub fn space(&self) -> Option<PoolSpace> {
        decode(self.extensions.get(TAG_POOL_SPACE)?).ok()
    }

    /// Sets [`PoolReport::space`].
    pub fn set_space(&mut self, space: &PoolSpace) {
        self.extensions.set(TAG_POOL_SPACE, encode(space).to_vec());
    }
}

envelope! { PoolSpace = 330 v 1 }
