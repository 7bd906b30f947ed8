//! [`PoolSpace`]: what takes the space of a pool.

use hedgerow_env::mutants::{Mutant, active};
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
    /// Live data and metadata. The journal has a fixed size, so it does not make a pool fuller.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        let journal_bytes = self.journal_bytes * u64::from(active(Mutant::JournalCountsAsUsed));
        self.live_bytes + self.metadata_bytes + journal_bytes
    }

    /// How full the pool is; see [`used_percent`].
    #[must_use]
    pub fn used_percent(&self) -> u8 {
        used_percent(self.used_bytes(), self.available_bytes)
    }
}

/// The fullness that status, alerts and placement share: `used / (used + available)`, rounded down.
/// It is 100 exactly when nothing is available.
#[must_use]
pub fn used_percent(used_bytes: u64, available_bytes: u64) -> u8 {
    let (used, available) = (u128::from(used_bytes), u128::from(available_bytes));
    let percent = (used * 100).checked_div(used + available).unwrap_or(100);
    u8::try_from(percent).unwrap_or(100)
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
