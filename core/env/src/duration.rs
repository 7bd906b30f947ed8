//! Durations as people type them: `10s`, `5min`, `1.5h`, `90 s`, `1h30m`.
//!
//! Invariants: what [`text`] prints, every parser here reads back exactly. Other programs write
//! months as `M` or `m`, so `M` is never minutes, and [`parse_retention`] takes `m` for minutes only
//! beside hours or seconds.

use std::time::Duration;

/// Its length in milliseconds, and its spellings.
type Unit = (u64, &'static [&'static str]);

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const YEAR_MS: u64 = 365 * DAY_MS;

/// The largest first. The first spelling is printed.
const UNITS: [Unit; 5] = [
    (DAY_MS, &["d", "day", "days"]),
    (HOUR_MS, &["h", "hr", "hrs", "hour", "hours"]),
    (MINUTE_MS, &["min", "m", "mins", "minute", "minutes"]),
    (SECOND_MS, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms", "msec", "millisecond", "milliseconds"]),
];
/// Read, but never printed. A month is 30 days, and a year 365.
const LONG_UNITS: [Unit; 3] = [
    (YEAR_MS, &["y", "year", "years"]),
    (30 * DAY_MS, &["mo", "month", "months"]),
    (7 * DAY_MS, &["w", "week", "weeks"]),
];
/// Only [`parse_precise`] reads these.
const MICROSECOND: [&str; 5] = ["us", "µs", "μs", "microsecond", "microseconds"];
const NANOSECONDS_PER_MS: u64 = 1_000_000;
/// Finer than a nanosecond of a year, and keeps the arithmetic within 128 bits.
const DECIMALS_MAX: usize = 18;

/// One number with its unit.
struct Part<'a> {
    number: &'a str,
    /// As it was typed.
    unit: &'a str,
    unit_ms: u64,
    /// In the ticks that [`parts`] was asked for.
    ticks: u64,
}

/// What the units before and after an `m` say about it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    /// As in `1h30m` or `2m30s`.
    Minutes,
    /// As in `6m`.
    Ambiguous,
    /// As in restic's `1y6m` or `5m7d`.
    Months,
}

impl Reading {
    fn between(before_ms: Option<u64>, after_ms: Option<u64>) -> Self {
        match (before_ms, after_ms) {
            (_, Some(DAY_MS..)) => Self::Months,
            (_, Some(..=SECOND_MS)) | (Some(HOUR_MS), _) => Self::Minutes,
            (Some(YEAR_MS), _) => Self::Months,
            _ => Self::Ambiguous,
        }
    }
}

/// Parses one or more numbers with a unit each. A bare number is refused: it could be any unit.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration such as 30s, 5min, 1.5h or 2d");
    let parts = parts(text, 1).ok_or_else(wrong)?;
    sum(text, &parts, |reading| reading != Reading::Months).map(Duration::from_millis)
}

/// Parses a simulated time. As [`parse`], but to the nanosecond, with `us`, and `m` is always minutes.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse_precise(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a time such as \"250ms\", \"1.5s\" or \"2m30s\"");
    let parts = parts(text, NANOSECONDS_PER_MS).ok_or_else(wrong)?;
    sum(text, &parts, |_| true).map(Duration::from_nanos)
}

/// As [`parse`], in whole seconds from 1 up.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse_long(text: &str) -> Result<Duration, String> {
    whole_seconds(text, |reading| reading != Reading::Months)
}

/// Parses a time that decides what is deleted. As [`parse_long`], but refuses a lone `m`: in restic,
/// `--keep-within 6m` keeps six months.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse_retention(text: &str) -> Result<Duration, String> {
    whole_seconds(text, |reading| reading == Reading::Minutes)
}

fn whole_seconds(text: &str, is_minutes: fn(Reading) -> bool) -> Result<Duration, String> {
    let wrong =
        || format!("{text:?} is not a time with a unit, such as 30s, 15min, 12h, 7d or 6mo");
    let parts = parts(text, 1).ok_or_else(wrong)?;
    let time = Duration::from_millis(sum(text, &parts, is_minutes)?);
    if time.is_zero() || time.subsec_millis() != 0 {
        return Err(format!("{text:?}: use whole seconds, and at least 1s"));
    }
    Ok(time)
}

/// Refuses every `M`, and each `m` whose reading fails `is_minutes`.
fn sum(text: &str, parts: &[Part<'_>], is_minutes: fn(Reading) -> bool) -> Result<u64, String> {
    let unit_ms = |index: usize| parts.get(index).map(|part| part.unit_ms);
    let mut ticks = 0_u64;
    for (index, part) in parts.iter().enumerate() {
        let reading = Reading::between(index.checked_sub(1).and_then(unit_ms), unit_ms(index + 1));
        if part.unit == "M" || part.unit == "m" && !is_minutes(reading) {
            let number = part.number;
            return Err(format!(
                "{text:?} is ambiguous: write {number}mo for months, or {number}min for minutes"
            ));
        }
        ticks = ticks.saturating_add(part.ticks);
    }
    Ok(ticks)
}

fn parts(text: &str, ticks_per_ms: u64) -> Option<Vec<Part<'_>>> {
    let (mut rest, mut parts) = (text.trim(), Vec::new());
    loop {
        let (number, tail) = split(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, tail) = split(tail.trim_start(), char::is_alphabetic);
        let mut units = UNITS.into_iter().chain(LONG_UNITS);
        let is_named = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
        let (unit_ms, unit_ticks) = match units.find(|(_, names)| is_named(names)) {
            Some((unit_ms, _)) => (unit_ms, unit_ms * ticks_per_ms),
            None if ticks_per_ms >= 1_000 && is_named(&MICROSECOND) => (0, ticks_per_ms / 1_000),
            None => return None,
        };
        parts.push(Part {
            number,
            unit,
            unit_ms,
            ticks: scaled(number, unit_ticks)?,
        });
        rest = tail.trim_start();
        if rest.is_empty() {
            return Some(parts);
        }
    }
}

/// The longest prefix whose characters all `fit`, and the rest.
pub fn split(text: &str, fit: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !fit(c)).unwrap_or(text.len()))
}

/// A decimal `number` times `unit`, rounded down. It saturates, so that limits refuse a huge one.
#[must_use]
pub fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + decimals.len() == 0 || decimals.len() > DECIMALS_MAX {
        return None;
    }
    let mut value = 0_u128;
    for c in whole.chars().chain(decimals.chars()) {
        let digit = u128::from(c.to_digit(10)?);
        value = value.saturating_mul(10).saturating_add(digit);
    }
    let divisor = 10_u128.pow(u32::try_from(decimals.len()).ok()?);
    let value = value.saturating_mul(unit.into()) / divisor;
    Some(u64::try_from(value).unwrap_or(u64::MAX))
}

/// A duration in milliseconds, such as `5min` or `1h30m`.
#[must_use]
pub fn text(mut left_ms: u64) -> String {
    let mut counts = Vec::new();
    for (unit_ms, names) in UNITS {
        if left_ms >= unit_ms {
            counts.push((left_ms / unit_ms, unit_ms, names[0]));
            left_ms %= unit_ms;
        }
    }
    let unit_ms = |index: usize| counts.get(index).map(|count| count.1);
    let mut text = String::new();
    for (index, &(count, own_ms, name)) in counts.iter().enumerate() {
        let reading = Reading::between(index.checked_sub(1).and_then(unit_ms), unit_ms(index + 1));
        let is_short = own_ms == MINUTE_MS && reading == Reading::Minutes;
        text.push_str(&count.to_string());
        text.push_str(if is_short { "m" } else { name });
    }
    if text.is_empty() { "0s".into() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_typed_and_printed_exactly() {
        for (typed, ms, shown) in [
            ("10s", 10_000, "10s"),
            ("5m", 300_000, "5min"),
            (" 5 Min ", 300_000, "5min"),
            ("1.5h", 5_400_000, "1h30m"),
            ("1h 30m", 5_400_000, "1h30m"),
            ("90 s", 90_000, "1m30s"),
            (".5d", 43_200_000, "12h"),
            ("1500ms", 1_500, "1s500ms"),
            ("6mo", 15_552_000_000, "180d"),
            ("0s", 0, "0s"),
        ] {
            assert_eq!(parse(typed), Ok(Duration::from_millis(ms)), "{typed}");
            assert_eq!(text(ms), shown);
            assert_eq!(parse(shown), parse(typed));
        }
        let huge = format!("{}d", "9".repeat(60));
        assert_eq!(parse(&huge), Ok(Duration::from_millis(u64::MAX)));
    }

    #[test]
    fn months_of_other_programs_are_never_minutes() {
        for typed in ["6M", "6 M", "1h6M", "1y6m", "2y6m7d", "6m7d", "3h6m2w"] {
            for parser in [parse, parse_long, parse_retention] {
                let problem = parser(typed).unwrap_err();
                assert!(
                    problem.ends_with("6mo for months, or 6min for minutes"),
                    "{typed}"
                );
            }
        }
        assert_eq!(parse_retention("6MO"), parse("180d"));
    }

    #[test]
    fn a_retention_takes_m_for_minutes_only_beside_hours_or_seconds() {
        for typed in ["6m", " 6 m ", "0.5m", "1d6m", "2w6m", "6m3h"] {
            assert!(parse_long(typed).is_ok(), "{typed}");
            assert!(
                parse_retention(typed).unwrap_err().contains("ambiguous"),
                "{typed}"
            );
        }
        for typed in [
            "1h30m",
            "1h 30m",
            "90min",
            "89m60s",
            "0d1h30m",
            "90 Minutes",
        ] {
            assert_eq!(parse_retention(typed), parse("5400s"), "{typed}");
        }
    }

    #[test]
    fn every_printed_time_can_be_typed_as_a_retention() {
        // Each combination of days, hours, minutes and seconds.
        for present in 1..16_u64 {
            let units = [SECOND_MS, MINUTE_MS, HOUR_MS, DAY_MS]
                .into_iter()
                .enumerate();
            let ms = units
                .map(|(bit, unit_ms)| ((present >> bit) & 1) * 6 * unit_ms)
                .sum();
            assert_eq!(parse_retention(&text(ms)), Ok(Duration::from_millis(ms)));
        }
    }

    #[test]
    fn a_precise_time_keeps_its_nanoseconds() {
        for (typed, nanoseconds) in [
            ("1.5us", 1_500),
            ("0.25 msec", 250_000),
            ("1ms 2µs", 1_002_000),
            ("0.30000000000000004s", 300_000_000),
            ("1m1d", 86_460_000_000_000),
        ] {
            let time = Duration::from_nanos(nanoseconds);
            assert_eq!(parse_precise(typed), Ok(time), "{typed}");
        }
        assert!(parse_precise("6M").is_err());
    }

    #[test]
    fn anything_else_is_refused() {
        for typed in [
            "", "10", "s", "-5s", "1,5h", "1.2.3s", "5 ages", "1h30", ".s", "5µs",
        ] {
            assert!(parse(typed).unwrap_err().contains("such as 30s"), "{typed}");
        }
    }
}
