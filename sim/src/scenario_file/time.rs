//! Lengths of time as people write them: `10s`, `1.5 s`, `250ms`, `2 minutes`, `1m30s`.

use std::fmt;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// No key takes more, and its nanoseconds fit 64 bits.
const LENGTH_MAX: Duration = Duration::from_hours(30 * 24);

/// A length of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Time(pub(super) Duration);

impl Time {
    /// A bare number is refused, since it could have any unit.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let length = Some(hedgerow_env::duration::parse_precise(text)?);
        let length = length.filter(|length| *length <= LENGTH_MAX).map(Self);
        length.ok_or_else(|| format!("{text:?} is longer than 30 days"))
    }

    pub(super) fn nanoseconds(self) -> u64 {
        u64::try_from(self.0.as_nanos()).expect("it is at most LENGTH_MAX")
    }

    pub(super) fn milliseconds(self) -> u64 {
        self.nanoseconds() / 1_000_000
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TimeVisitor)
    }
}

struct TimeVisitor;

impl Visitor<'_> for TimeVisitor {
    type Value = Time;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a time with its unit, in quotes, such as \"10s\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Time, E> {
        Time::parse(text).map_err(E::custom)
    }
}
