//! Tiering: the settings by which containers of [`Residence::Auto`](crate::Residence) move, and
//! the reports of where data and journals are (docs/protocol/tiers.md).
//!
//! Invariant: the root stores the settings without reading them, so a reader checks them again.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskReplication, PoolReport, Settings, decode, encode};

/// The field of [`Settings`] that holds [`TierSettings`].
pub const TAG_TIER_SETTINGS: u16 = 55;
/// The field of a [`DiskReplication`] that holds [`TierUsage`].
pub const TAG_TIER_USAGE: u16 = 56;
/// The field of a [`PoolReport`] that holds [`PoolFlashReport`].
pub const TAG_POOL_FLASH: u16 = 57;

/// Most containers in one heat report: about 20 KiB.
pub const HEAT_REPORT_CONTAINERS_MAX: usize = 1024;

const DAY_MS: u64 = 86_400_000;
/// Proxies report at most once a second, and a window has to hold several reports.
const WINDOW_MS: RangeInclusive<u64> = 2_000..=DAY_MS;
const COLD_AFTER_MS: RangeInclusive<u64> = 2_000..=365 * DAY_MS;
const HOT_REQUESTS: RangeInclusive<u64> = 1..=1_000_000_000;
/// A pool that is 90 % full is avoided by every placement, and demotion begins 5 points above the limit.
const FLASH_LIMIT_PERCENT: RangeInclusive<u8> = 1..=85;

/// When containers move between flash and HDD.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierSettings {
    /// The period over which requests are counted.
    pub window_ms: u64,
    /// A container with this many reads and writes in a window is hot.
    pub hot_requests: u64,
    /// A container that stayed below an eighth of that for so long, and for a window, is cold.
    pub cold_after_ms: u64,
    /// No promotion and no new container fills a flash pool beyond this.
    pub flash_limit_percent: u8,
}

impl Default for TierSettings {
    fn default() -> Self {
        Self {
            window_ms: 600_000,
            // Ten a second: a tenth of what an HDD serves, and more than one pass over a container
            // in requests of 256 KiB.
            hot_requests: 6_000,
            // What is used every day stays on flash overnight.
            cold_after_ms: DAY_MS,
            flash_limit_percent: 80,
        }
    }
}

impl TierSettings {
    /// Checks that every setting is within its limits.
    ///
    /// # Errors
    /// A sentence that names the setting and its limits.
    pub fn check(&self) -> Result<(), String> {
        let problem = if !WINDOW_MS.contains(&self.window_ms) {
            "tier-window must be between 2 seconds and 1 day"
        } else if !HOT_REQUESTS.contains(&self.hot_requests) {
            "tier-hot-requests must be between 1 and 1000000000"
        } else if !COLD_AFTER_MS.contains(&self.cold_after_ms) {
            "tier-cold-after must be between 2 seconds and 365 days"
        } else if !FLASH_LIMIT_PERCENT.contains(&self.flash_limit_percent) {
            "tier-flash-limit must be between 1% and 85%"
        } else {
            return Ok(());
        };
        Err(problem.into())
    }

    /// How often proxies report and shards decide: several times in a window.
    #[must_use]
    pub fn period(&self) -> Duration {
        Duration::from_millis((self.window_ms / 8).clamp(500, 30_000))
    }
}

impl Settings {
    /// The settings of tiering; the defaults unless valid ones are set.
    #[must_use]
    pub fn tiers(&self) -> TierSettings {
        self.checked_tiers().unwrap_or_default()
    }

    /// As [`Settings::tiers`], for whoever accepts new settings.
    ///
    /// # Errors
    /// A sentence that names the setting and its limits.
    pub fn checked_tiers(&self) -> Result<TierSettings, String> {
        let Some(field) = self.extensions.get(TAG_TIER_SETTINGS) else {
            return Ok(TierSettings::default());
        };
        let tiers: TierSettings = decode(field).map_err(|error| format!("settings: {error}"))?;
        tiers.check().map(|()| tiers)
    }

    /// Sets [`Settings::tiers`].
    pub fn set_tiers(&mut self, tiers: TierSettings) {
        let field = encode(&tiers).to_vec();
        self.extensions.set(TAG_TIER_SETTINGS, field);
    }
}

/// Where a disk's data is, in stored bytes of one copy. A container counts where most of its
/// copies are, and while it moves, where it came from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierUsage {
    /// On flash.
    pub flash_bytes: u64,
    /// On HDD.
    pub hdd_bytes: u64,
    /// Of the bytes on HDD, those that are moving to flash.
    pub moving_to_flash_bytes: u64,
    /// Of the bytes on flash, those that are moving to HDD.
    pub moving_to_hdd_bytes: u64,
    /// Containers that are moving either way.
    pub moving_containers: u64,
}

impl std::ops::AddAssign for TierUsage {
    fn add_assign(&mut self, other: Self) {
        self.flash_bytes += other.flash_bytes;
        self.hdd_bytes += other.hdd_bytes;
        self.moving_to_flash_bytes += other.moving_to_flash_bytes;
        self.moving_to_hdd_bytes += other.moving_to_hdd_bytes;
        self.moving_containers += other.moving_containers;
    }
}

impl crate::HealthReport {
    const TAG_DEMOTABLE: u16 = 58;

    /// The bytes on flash pools, in all copies, that move to HDD pools when flash fills up.
    #[must_use]
    pub fn demotable_bytes(&self) -> u64 {
        let field = self.extensions.get(Self::TAG_DEMOTABLE);
        field
            .and_then(|field| field.try_into().ok())
            .map_or(0, u64::from_le_bytes)
    }

    /// Sets [`crate::HealthReport::demotable_bytes`].
    pub fn set_demotable_bytes(&mut self, bytes: u64) {
        if bytes > 0 {
            (self.extensions).set(Self::TAG_DEMOTABLE, bytes.to_le_bytes().to_vec());
        }
    }
}

impl DiskReplication {
    /// Where the data is. Known for a disk that is tiered, or in a cluster with both kinds of pool.
    #[must_use]
    pub fn tiers(&self) -> Option<TierUsage> {
        decode(self.extensions.get(TAG_TIER_USAGE)?).ok()
    }

    /// Adds to [`DiskReplication::tiers`].
    pub fn add_tiers(&mut self, mut usage: TierUsage) {
        usage += self.tiers().unwrap_or_default();
        self.extensions.set(TAG_TIER_USAGE, encode(&usage).to_vec());
    }
}

/// What an HDD pool keeps on flash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolFlashReport {
    /// Where its journal is, if not in the pool.
    pub journal_directory: Option<String>,
    /// The bytes that the journal takes there.
    pub journal_bytes: u64,
    /// Where its read cache is.
    pub read_cache_directory: Option<String>,
    /// The size of the read cache.
    pub read_cache_bytes: u64,
    /// Units that the read cache has answered since the node started.
    pub read_cache_hits: u64,
    /// Units that were read from the pool instead.
    pub read_cache_misses: u64,
    /// Why the journal did not move, or what is wrong with the read cache.
    pub problem: Option<String>,
}

impl PoolReport {
    /// What the pool keeps on flash, if anything.
    #[must_use]
    pub fn flash(&self) -> Option<PoolFlashReport> {
        decode(self.extensions.get(TAG_POOL_FLASH)?).ok()
    }

    /// Sets [`PoolReport::flash`].
    pub fn set_flash(&mut self, flash: &PoolFlashReport) {
        self.extensions.set(TAG_POOL_FLASH, encode(flash).to_vec());
    }
}

envelope! { TierSettings = 175 v 1, TierUsage = 176 v 1, PoolFlashReport = 177 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_settings_beyond_their_limits_are_read_as_the_defaults() {
        let mut settings = Settings::default();
        let mut tiers = TierSettings {
            hot_requests: 5,
            ..TierSettings::default()
        };
        settings.set_tiers(tiers);
        assert_eq!(settings.tiers(), tiers);
        tiers.window_ms = 0;
        settings.set_tiers(tiers);
        assert_eq!(settings.tiers(), TierSettings::default());
        assert!(settings.checked_tiers().unwrap_err().contains("window"));
        assert_eq!(settings.check(), Ok(()), "every build applies it alike");
    }
}
