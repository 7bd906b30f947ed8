//! Time. [`Instant`] is monotonic and never steps; [`WallTime`] may step.
//!
//! The rate of each process's monotonic clock is within 10 % of true time.

use std::ops::{Add, Sub};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::BoxFuture;

/// Nanoseconds of a process's monotonic clock (CLOCK_BOOTTIME in production). Instants of different
/// processes, or of two incarnations of one, cannot be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(u64);

impl Instant {
    /// The first multiple of `looks` at or after this instant; the instant itself where that is zero.
    #[must_use]
    pub(crate) fn next_look(self, looks: Duration) -> Self {
        match u64::try_from(looks.as_nanos()).unwrap_or(0) {
            0 => self,
            looks_ns => Self(self.0.next_multiple_of(looks_ns)),
        }
    }

    /// The instant that is `nanoseconds` after the clock's own zero.
    #[must_use]
    pub const fn from_nanoseconds(nanoseconds: u64) -> Self {
        Self(nanoseconds)
    }

    /// Nanoseconds since the clock's own zero.
    #[must_use]
    pub const fn as_nanoseconds(self) -> u64 {
        self.0
    }

    /// Time from `earlier` to `self`; zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanoseconds))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(nanoseconds))
    }
}

/// Milliseconds since the Unix epoch as the machine believes; may step. For labels:
/// decisions take theirs from [`crate::Env::cluster_time`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct WallTime(pub u64);

/// As RFC 3339 has it, in UTC: `2026-11-22T14:03:05.123Z`.
impl std::fmt::Display for WallTime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seconds, milliseconds) = (self.0 / 1000, self.0 % 1000);
        let (days, second) = (seconds / 86_400, seconds % 86_400);
        // Civil date from days since 1970-01-01 (Howard Hinnant's `civil_from_days`, years 0 to 9999).
        let shifted = days + 719_468;
        let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
        let year_of_era =
            (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let shifted_month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
        let month = if shifted_month < 10 {
            shifted_month + 3
        } else {
            shifted_month - 9
        };
        let year = year_of_era + era * 400 + u64::from(month <= 2);
        let (hour, minute) = (second / 3600, second / 60 % 60);
        let second = second % 60;
        write!(
            formatter,
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milliseconds:03}Z"
        )
    }
}

/// The clock seam.
pub trait Clock: Send + Sync {
    /// The present instant.
    fn now(&self) -> Instant;
    /// The wall time, as a label.
    fn wall(&self) -> WallTime;
    /// Completes at or after `deadline`.
    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()>;
    /// How far apart the moments are at which alarms that can wait go off together; zero: none can.
    fn looks(&self) -> Duration {
        Duration::ZERO
    }
}

/// A clock whose alarms can wait, as far as who sets them says so.
pub(crate) struct WithLooks {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) looks: Duration,
}

impl Clock for WithLooks {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn wall(&self) -> WallTime {
        self.clock.wall()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        self.clock.sleep_until(deadline)
    }

    fn looks(&self) -> Duration {
        self.looks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_that_can_wait_goes_off_at_the_next_look() {
        let at = Instant::from_nanoseconds;
        let looks = Duration::from_nanos(100);
        assert_eq!(at(201).next_look(looks), at(300));
        assert_eq!(at(300).next_look(looks), at(300));
        assert_eq!(at(201).next_look(Duration::ZERO), at(201));
    }

    #[test]
    fn wall_times_are_written_as_people_read_them() {
        assert_eq!(WallTime(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(
            WallTime(951_782_400_000).to_string(),
            "2000-02-29T00:00:00.000Z"
        );
        assert_eq!(
            WallTime(1_795_356_185_123).to_string(),
            "2026-11-22T14:03:05.123Z"
        );
    }
}
