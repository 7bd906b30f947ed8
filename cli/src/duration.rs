//! Durations as people type them: `10s`, `5min`, `1.5h`, `90 s`, `1h30m`.
//!
//! Invariant: what [`text`] prints, [`parse`] reads back exactly.

use std::time::Duration;

/// Its length in milliseconds, and its spellings.
type Unit = (u64, &'static [&'static str]);

/// The largest first. The first spelling is printed.
const UNITS: [Unit; 5] = [
    (86_400_000, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hrs", "hour", "hours"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1_000, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms"]),
];
/// Read, but never printed. A month is 30 days, and a year 365.
const LONG_UNITS: [Unit; 3] = [
    (365 * 86_400_000, &["y", "year", "years"]),
    (30 * 86_400_000, &["mo", "month", "months"]),
    (7 * 86_400_000, &["w", "week", "weeks"]),
];
/// Finer than a millisecond of a day, and keeps the arithmetic within 128 bits.
const DECIMALS_MAX: usize = 9;

/// Parses one or more numbers with a unit each. A bare number is refused: it could be any unit.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    sum_of_parts(text)
        .ok_or_else(|| format!("{text:?} is not a duration such as 30s, 5m, 1.5h or 2d"))
}

/// As [`parse`], in whole seconds from 1 up, and without the ambiguous `M`.
pub(crate) fn parse_long(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a time such as 30s, 15m, 12h, 7d, 2w, 6mo or 1y");
    let time = sum_of_parts(text).ok_or_else(wrong)?;
    // Other programs read a capital M as months, and the difference would expire backups.
    let mut units = text.split(|c: char| !c.is_ascii_alphabetic());
    if units.any(|unit| unit == "M") {
        return Err(format!(
            "{text:?}: write `mo` for months, or `min` for minutes"
        ));
    }
    if time.is_zero() || time.subsec_millis() != 0 {
        return Err(format!("{text:?}: use whole seconds, and at least 1s"));
    }
    Ok(time)
}

fn sum_of_parts(text: &str) -> Option<Duration> {
    let lower = text.to_ascii_lowercase();
    let (mut rest, mut total_ms) = (lower.trim(), 0_u64);
    loop {
        let (number, tail) = split(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, tail) = split(tail.trim_start(), |c| c.is_ascii_alphabetic());
        let found = UNITS
            .iter()
            .chain(&LONG_UNITS)
            .find(|(_, names)| names.contains(&unit));
        let part_ms = found.and_then(|(unit_ms, _)| scaled(number, *unit_ms));
        total_ms = total_ms.saturating_add(part_ms?);
        rest = tail.trim_start();
        if rest.is_empty() {
            return Some(Duration::from_millis(total_ms));
        }
    }
}

/// The longest prefix whose characters all `fit`, and the rest.
pub(crate) fn split(text: &str, fit: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !fit(c)).unwrap_or(text.len()))
}

/// A decimal `number` times `unit`, rounded down. It saturates, so that limits refuse a huge one.
pub(crate) fn scaled(number: &str, unit: u64) -> Option<u64> {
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

/// A duration in milliseconds, such as `5m` or `1h30m`.
pub(crate) fn text(mut left_ms: u64) -> String {
    let mut text = String::new();
    for (unit_ms, names) in UNITS {
        if left_ms >= unit_ms {
            text.push_str(&format!("{}{}", left_ms / unit_ms, names[0]));
            left_ms %= unit_ms;
        }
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
            ("5m", 300_000, "5m"),
            (" 5 Min ", 300_000, "5m"),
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
    fn a_capital_m_is_neither_months_nor_minutes_for_a_long_time() {
        assert!(parse_long("6M").unwrap_err().contains("`mo` for months"));
        assert_eq!(parse_long("6MO"), parse_long("180d"));
        assert_eq!(parse_long("6m"), parse_long("360s"));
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
