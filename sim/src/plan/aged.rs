//! [`Aged`]: how small and how full the pools of an aged cluster are.

use serde::{Deserialize, Serialize};

/// How full the pools get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Aged {
    /// The capacity of every pool.
    pub pool_bytes: u64,
    /// Live data, in percent of the room that a pool has for blobs.
    pub live_percent: u8,
    /// Whether snapshots come and go.
    pub snapshots: bool,
    /// How many more snapshots are taken between two rotations, which delete them all.
    #[serde(default)]
    pub extra_snapshots: u8,
    /// Whether writers also discard blocks, and overwrite several units at once.
    #[serde(default)]
    pub mixed_changes: bool,
}

impl Aged {
    /// In words, for whoever reads a tape.
    pub(crate) fn text(self) -> String {
        let (mib, percent) = (self.pool_bytes >> 20, self.live_percent);
        let snapshots = ["", ", with snapshots that rotate"][usize::from(self.snapshots)];
        format!("pools of {mib} MiB are {percent} % live and overwritten{snapshots}\n")
    }
}
