//! [`Crowding`]: how full a disk's stores are, and so how much garbage compaction tolerates.
//!
//! Random overwrites leave blobs about half live on average if those that are a quarter live are
//! relocated, and five sixths live at a threshold of 70 %. The price is 2.3 bytes moved for each byte
//! written, instead of a third. The blobs of a disk that was filled in sequence all decay together, so
//! until they have been moved once the threshold has to be as high as the share of space that is live.

use hedgerow_protocol::{ClusterState, Placement, rewritten_live_percent};

/// The state of the fullest store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Crowding {
    #[default]
    Roomy,
    /// From 75 % on.
    Crowded,
    /// From 85 % on.
    Tight,
    /// From 89 % on.
    Scarce,
    /// From 93 % on.
    Critical,
    /// Clients are refused. Moves are kept small, since they have only a part of the reserve.
    Full,
}

impl Crowding {
    pub(crate) fn of(state: &ClusterState, placement: &Placement) -> Self {
        let members = placement.writable();
        let rows = members.filter_map(|member| state.store(member.store));
        match rows.map(|row| row.used_percent).max().unwrap_or(0) {
            0..75 => Self::Roomy,
            75..85 => Self::Crowded,
            85..89 => Self::Tight,
            89..93 => Self::Scarce,
            93..100 => Self::Critical,
            100.. => Self::Full,
        }
    }

    /// Blobs of which this much or less is live are relocated.
    pub(crate) fn live_percent(self) -> u8 {
        rewritten_live_percent(match self {
            Self::Roomy => 0,
            Self::Crowded => 75,
            Self::Tight => 85,
            Self::Scarce => 89,
            Self::Critical | Self::Full => 93,
        })
    }

    /// What moving `moved_bytes` out of such blobs frees at least.
    pub(crate) fn freed_bytes(self, moved_bytes: u64) -> u64 {
        let live_percent = u64::from(self.live_percent());
        moved_bytes * (100 - live_percent) / live_percent
    }

    /// The debt that `live_bytes` allow. Compaction is brisk from half of it on.
    pub(crate) fn allowance(self, live_bytes: u64) -> u64 {
        match self {
            Self::Roomy => live_bytes,
            Self::Crowded => live_bytes / 4,
            Self::Tight => live_bytes / 8,
            Self::Scarce => live_bytes / 32,
            Self::Critical | Self::Full => live_bytes / 128,
        }
    }
}
