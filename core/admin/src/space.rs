//! What takes the space of a pool, as `status` shows it.

use serde::Serialize;
use utoipa::ToSchema;

/// Where the bytes of a pool are. With its `available_bytes` the first four add up to its capacity, or to
/// what its file system can give it if that is less.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct PoolSpace {
    /// Stored bytes that disks, shares, buckets or their snapshots refer to.
    pub live_bytes: u64,
    /// Headers of blobs, their index, and the cluster's maps.
    pub metadata_bytes: u64,
    /// The journal, if it is in the pool.
    pub journal_bytes: u64,
    /// What clients' writes leave to cleaning, recovery and the growth of metadata.
    pub reserve_bytes: u64,
    /// Dead data. It is part of the available bytes and the reserve, and is freed when they are needed.
    pub reclaimable_bytes: u64,
}

impl From<hedgerow_protocol::PoolSpace> for PoolSpace {
    fn from(space: hedgerow_protocol::PoolSpace) -> Self {
        Self {
            live_bytes: space.live_bytes,
            metadata_bytes: space.metadata_bytes,
            journal_bytes: space.journal_bytes,
            reserve_bytes: space.reserve_bytes,
            reclaimable_bytes: space.reclaimable_bytes,
        }
    }
}
