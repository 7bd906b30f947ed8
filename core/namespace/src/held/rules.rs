//! What the rules of expiry say about a version or an upload, with the meaning of S3's lifecycle.

use hedgerow_env::WallTime;
use hedgerow_protocol::ExpiryRule;

use crate::format::records::Version;

const DAY_MS: u64 = 86_400_000;

/// Whether `days` have passed since `time`, and then a midnight (UTC).
fn has_aged(time: WallTime, days: Option<u32>, now: WallTime) -> bool {
    days.is_some_and(|days| (time.0 + u64::from(days) * DAY_MS).next_multiple_of(DAY_MS) <= now.0)
}

fn applies(rule: &ExpiryRule, key: &str, version: &Version) -> bool {
    let tags = &version.attributes.tags;
    key.starts_with(&rule.prefix)
        && (rule.tags.iter()).all(|(name, value)| tags.get(name) == Some(value))
        && rule.larger_than.is_none_or(|size| version.size > size)
        && rule.smaller_than.is_none_or(|size| version.size < size)
}

/// Whether a version is to be deleted. `newer` noncurrent versions precede it. A current delete
/// marker goes only if it has no older version, which the caller checks.
pub(super) fn is_due(
    rules: &[ExpiryRule],
    (key, version): (&str, &Version),
    newer: u32,
    now: WallTime,
) -> bool {
    let mut rules = rules.iter().filter(|rule| applies(rule, key, version));
    rules.any(|rule| match version.superseded {
        Some(since) => newer >= rule.noncurrent_kept && has_aged(since, rule.noncurrent_days, now),
        None => {
            has_aged(version.modified, rule.days, now)
                || rule.date.is_some_and(|date| date <= now)
                || rule.lone_markers && version.is_marker()
        }
    })
}

pub(super) fn is_upload_due(
    rules: &[ExpiryRule],
    key: &str,
    begun: WallTime,
    now: WallTime,
) -> bool {
    let mut rules = rules.iter().filter(|rule| key.starts_with(&rule.prefix));
    rules.any(|rule| has_aged(begun, rule.upload_days, now))
}

pub(super) fn concerns_versions(rule: &ExpiryRule) -> bool {
    rule.days.is_some()
        || rule.date.is_some()
        || rule.noncurrent_days.is_some()
        || rule.lone_markers
}

/// What the prefixes of all `rules` begin with; `None` if there is no rule.
pub(super) fn shared_prefix<'a>(rules: impl Iterator<Item = &'a ExpiryRule>) -> Option<String> {
    let prefixes = rules.map(|rule| rule.prefix.clone());
    prefixes.reduce(|one, other| {
        let equal = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
        equal.map(|(character, _)| character).collect()
    })
}

/// When the rules can next find something that a scan at `last` did not.
pub(super) fn next_scan(rules: &[ExpiryRule], last: WallTime) -> WallTime {
    let midnight = WallTime((last.0 + 1).next_multiple_of(DAY_MS));
    let dates = rules.iter().filter_map(|rule| rule.date);
    dates.filter(|date| *date > last).fold(midnight, Ord::min)
}
