//! Time. [`Instant`] is monotonic and never steps; [`WallTime`] may step.
//!
//! The rate of each process's monotonic clock is within 10 % of true time.

use std::ops::{Add, Sub};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Datelike as _, SecondsFormat, Utc};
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

impl WallTime {
    fn calendar(self) -> DateTime<Utc> {
        let time = i64::try_from(self.0).ok();
        (time.and_then(DateTime::from_timestamp_millis)).unwrap_or(DateTime::<Utc>::MAX_UTC)
    }

    /// The whole months since the start of the year 0, in UTC.
    #[must_use]
    pub fn months(self) -> u64 {
        let time = self.calendar();
        u64::from(time.year_ce().1) * 12 + u64::from(time.month0())
    }
}

/// As RFC 3339 has it, in UTC: `2026-11-22T14:03:05.123Z`. A time after the year 262142, where
/// the calendar ends, is written as that end.
impl std::fmt::Display for WallTime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.calendar().to_rfc3339_opts(SecondsFormat::Millis, true))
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
        assert_eq!(
            WallTime(u64::MAX).to_string(),
            "+262142-12-31T23:59:59.999Z"
        );
    }
}
