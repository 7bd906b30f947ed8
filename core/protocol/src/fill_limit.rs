//! The fill limit: how far moves of containers may fill a pool, and what waits because of it
//! (docs/protocol/healing.md).
//!
//! Invariant: the root stores the setting without reading it, so a reader checks it again.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{DiskReplication, Settings};

/// The field of [`Settings`] that holds the fill limit.
const TAG_FILL_LIMIT: u16 = 550;
/// The field of a [`DiskReplication`] that counts the bytes which wait for room.
const TAG_WAITING_FOR_ROOM: u16 = 551;

/// Leaves hosts a tenth of each pool. Overwritten data is freed only some seconds later.
const FILL_LIMIT_PERCENT_DEFAULT: u8 = 90;
/// Rebalancing and tiering stop at 85 % or below, and a rebuild must not stop before them.
const FILL_LIMIT_PERCENT: RangeInclusive<u8> = 85..=100;

/// A shard's leader repeats its claims this often, while it has any.
pub const CLAIM_RENEWAL: Duration = Duration::from_secs(2);

impl Settings {
    /// How far a rebuild, a drain or a change of policy may fill a pool, in percent.
    #[must_use]
    pub fn fill_limit_percent(&self) -> u8 {
        self.checked_fill_limit()
            .unwrap_or(FILL_LIMIT_PERCENT_DEFAULT)
    }

    /// As [`Settings::fill_limit_percent`], for whoever accepts new settings.
    ///
    /// # Errors
    /// A sentence that names the setting and its limits.
    pub fn checked_fill_limit(&self) -> Result<u8, String> {
        let chosen = self.extensions.number(TAG_FILL_LIMIT);
        let percent = u8::try_from(chosen.unwrap_or(FILL_LIMIT_PERCENT_DEFAULT.into())).ok();
        (percent.filter(|percent| FILL_LIMIT_PERCENT.contains(percent)))
            .ok_or_else(|| "rebuild-fill-limit must be between 85% and 100%".into())
    }

    /// Sets [`Settings::fill_limit_percent`].
    pub fn set_fill_limit(&mut self, percent: u8) {
        match percent == FILL_LIMIT_PERCENT_DEFAULT {
            true => self.extensions.remove(TAG_FILL_LIMIT),
            false => self.extensions.set_number(TAG_FILL_LIMIT, percent.into()),
        }
    }
}

/// A store's answer to a shard's claim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolFill {
    /// The pool's used and available bytes together: 100 % of it.
    pub size_bytes: u64,
    /// Its used bytes, and those that the other shards have claimed.
    pub taken_bytes: u64,
}

impl PoolFill {
    /// Whether the pool stays within `limit_percent` with `bytes` more.
    #[must_use]
    pub fn has_room(self, bytes: u64, limit_percent: u8) -> bool {
        let wanted = u128::from(self.taken_bytes) + u128::from(bytes);
        bytes == 0 || wanted * 100 <= u128::from(self.size_bytes) * u128::from(limit_percent)
    }
}

impl DiskReplication {
    /// Bytes of the copies that are to be made, and for which no pool has room.
    #[must_use]
    pub fn waiting_for_room_bytes(&self) -> u64 {
        self.extensions.number(TAG_WAITING_FOR_ROOM).unwrap_or(0)
    }

    /// Adds to [`DiskReplication::waiting_for_room_bytes`].
    pub fn add_waiting_for_room(&mut self, bytes: u64) {
        if bytes > 0 {
            let sum = self.waiting_for_room_bytes().saturating_add(bytes);
            self.extensions.set_number(TAG_WAITING_FOR_ROOM, sum);
        }
    }
}
