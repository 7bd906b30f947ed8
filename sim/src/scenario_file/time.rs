//! Lengths of time as people write them: `10s`, `1.5 s`, `250ms`, `2 minutes`, `1m30s`.

use std::fmt;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// Each unit in seconds, and its spellings.
const UNITS: [(f64, &[&str]); 6] = [
    (1e-6, &["us", "µs", "μs", "microsecond", "microseconds"]),
    (1e-3, &["ms", "msec", "millisecond", "milliseconds"]),
    (1.0, &["s", "sec", "secs", "second", "seconds"]),
    (60.0, &["m", "min", "mins", "minute", "minutes"]),
    (3_600.0, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400.0, &["d", "day", "days"]),
];
/// No key takes more, and its nanoseconds fit 64 bits.
const LENGTH_MAX: Duration = Duration::from_hours(30 * 24);

/// A length of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Time(pub(super) Duration);

impl Time {
    /// A bare number is refused, since it could have any unit.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a time such as \"250ms\", \"1.5s\" or \"2m30s\"");
        // Other programs read a capital M as months.
        if text
            .split(|it: char| !it.is_alphabetic())
            .any(|unit| unit == "M")
        {
            return Err(wrong());
        }
        let lower = text.to_lowercase();
        let (mut rest, mut seconds) = (lower.trim(), 0.0);
        loop {
            let (number, tail) = split(rest, |it| it.is_ascii_digit() || it == '.');
            let (unit, tail) = split(tail.trim_start(), char::is_alphabetic);
            let found = UNITS.iter().find(|(_, names)| names.contains(&unit));
            let (number, (unit_s, _)) = number.parse::<f64>().ok().zip(found).ok_or_else(wrong)?;
            seconds += number * unit_s;
            rest = tail.trim_start();
            if rest.is_empty() {
                break;
            }
        }
        let length = Duration::try_from_secs_f64(seconds).ok();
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

/// The longest prefix whose characters all `fit`, and the rest.
fn split(text: &str, fit: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|it| !fit(it)).unwrap_or(text.len()))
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
