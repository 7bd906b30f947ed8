//! A node's wall clock: in its heartbeats, and beside the cluster's time in its first [`PoolReport`].

use hedgerow_env::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, PoolReport, Vitals, decode, encode};

/// The field of [`Vitals`] that holds the node's own wall clock: milliseconds, 8 bytes,
/// little-endian.
pub const TAG_WALL_CLOCK: u16 = 130;
/// The field of a node's first [`PoolReport`] that holds its [`ClockReport`].
pub const TAG_CLOCK_REPORT: u16 = 131;
/// The field of a renewal's signing request that holds the time, in the form of
/// [`TAG_WALL_CLOCK`], before which the new certificate must not expire.
pub const TAG_VALID_UNTIL: u16 = 132;

/// A clock that is further off than this is wrong. Any time service keeps it far closer.
pub const CLOCK_SKEW_MS_MAX: u64 = 60_000;

impl Extensions {
    /// The time in the field `tag`.
    #[must_use]
    pub fn time(&self, tag: u16) -> Option<WallTime> {
        let bytes = self.get(tag)?.try_into().ok()?;
        Some(WallTime(u64::from_le_bytes(bytes)))
    }

    /// Puts `time` into the field `tag`.
    pub fn set_time(&mut self, tag: u16, time: WallTime) {
        self.set(tag, time.0.to_le_bytes().to_vec());
    }
}

impl Vitals {
    /// What the node's own clock showed; `None` from an older release.
    #[must_use]
    pub fn wall(&self) -> Option<WallTime> {
        self.extensions.time(TAG_WALL_CLOCK)
    }
}

/// A node's clock and the cluster's time, as the node has them at one instant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// Its own clock.
    pub own: WallTime,
    /// [`ClusterTime::earliest`]; 0 while it has read no other clock.
    pub earliest: WallTime,
    /// [`ClusterTime::latest`].
    pub latest: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl ClockReport {
    /// The report of a node whose clock shows `own` at the cluster's `time`.
    #[must_use]
    pub fn new(own: WallTime, time: ClusterTime) -> Self {
        Self {
            own,
            earliest: time.earliest,
            latest: time.latest,
            extensions: Extensions::default(),
        }
    }

    /// How far its clock is ahead of the farther bound of the cluster's time, or behind if
    /// negative. `None` while it has read no other clock.
    #[must_use]
    pub fn offset_ms(&self) -> Option<i64> {
        if self.earliest == WallTime(0) {
            return None;
        }
        let ahead = i64::try_from(self.own.0.saturating_sub(self.earliest.0)).ok()?;
        let behind = i64::try_from(self.latest.0.saturating_sub(self.own.0)).ok()?;
        Some(if ahead >= behind { ahead } else { -behind })
    }

    /// Adds the report to a node's `pools`.
    pub fn attach_to(&self, pools: &mut [PoolReport]) {
        if let Some(first) = pools.first_mut() {
            let report = encode(self).to_vec();
            first.extensions.set(TAG_CLOCK_REPORT, report);
        }
    }

    /// The report in a node's `pools`, if there is one.
    #[must_use]
    pub fn attached_to(pools: &[PoolReport]) -> Option<Self> {
        decode(pools.first()?.extensions.get(TAG_CLOCK_REPORT)?).ok()
    }
}

envelope! { ClockReport = 300 v 1 }
