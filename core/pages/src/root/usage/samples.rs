//! Turns the samples of tenants' storage into byte-hours: each holds until the next.

use std::time::Duration;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    Amounts, Day, LEVEL_SAFE_DEFAULTS, USAGE_SAMPLE_DISTANCE_MAX, Uncounted, UsageGap,
    UsageSamples, encode,
};

use super::{SAMPLES, months};
use crate::root::tenancy::all_tenants;
use crate::root::{keys, tables};
use crate::state::{StateError, Update, View};

/// Gaps that are kept apart. Beyond that the two oldest are joined.
const GAPS_MAX: usize = 256;
/// A sample that is this much older than the newest shows that the clock had run ahead.
const CLOCK_STEP_MIN: Duration = Duration::from_hours(24);
const HOUR_MS: u128 = 3_600_000;

pub(super) fn read(view: &dyn View) -> Result<Option<UsageSamples>, StateError> {
    tables::read(view, &keys::kind(SAMPLES))
}

/// If there are tenants when counting begins, all time before the first sample is a gap.
pub(in crate::root) fn finalise(
    state: &mut dyn Update,
    from_level: u16,
    to_level: u16,
) -> Result<(), StateError> {
    let begins = from_level < LEVEL_SAFE_DEFAULTS && to_level >= LEVEL_SAFE_DEFAULTS;
    if begins && !all_tenants(state)?.is_empty() {
        state.put(&keys::kind(SAMPLES), &encode(&UsageSamples::default()))?;
    }
    Ok(())
}

fn between(earlier: WallTime, later: WallTime) -> Duration {
    Duration::from_millis(later.0.saturating_sub(earlier.0))
}

/// The byte-hours of `held` from `from` to `to`, by day.
fn byte_hours(
    held: &[(TenantId, Amounts)],
    mut from: WallTime,
    to: WallTime,
) -> Vec<(TenantId, Day, Amounts)> {
    let mut counted = Vec::new();
    while from < to {
        let day = Day::of(from);
        let end = day.end().min(to);
        if end <= from {
            break;
        }
        let hours = |bytes: u64| {
            let byte_hours = u128::from(bytes) * u128::from(end.0 - from.0) / HOUR_MS;
            u64::try_from(byte_hours).unwrap_or(u64::MAX)
        };
        let of_day = held.iter();
        counted.extend(of_day.map(|(tenant, bytes)| (*tenant, day, Amounts(bytes.0.map(hours)))));
        from = end;
    }
    counted
}

/// False if a sample of this time or a later one has been added.
pub(super) fn add(
    state: &mut dyn Update,
    time: WallTime,
    held: &[(TenantId, Amounts)],
) -> Result<bool, StateError> {
    let mut samples = match read(state)? {
        Some(it) if time <= it.newest && between(time, it.newest) < CLOCK_STEP_MIN => {
            return Ok(false);
        }
        Some(samples) => samples,
        None => UsageSamples {
            first: time,
            newest: time,
            ..UsageSamples::default()
        },
    };
    if samples.first == WallTime(0) {
        samples.first = time;
    }
    if between(samples.newest, time) <= USAGE_SAMPLE_DISTANCE_MAX {
        months::add_pending(state, None, byte_hours(&samples.held, samples.newest, time))?;
    } else if !samples.held.is_empty() || !held.is_empty() {
        samples.gaps.push((samples.newest, time));
    }
    samples.gaps.retain_mut(|(from, to)| {
        *to = time.min(*to);
        *from < time && !months::has_expired(*to, time)
    });
    if samples.gaps.len() > GAPS_MAX {
        let (from, _) = samples.gaps.remove(0);
        samples.gaps[0].0 = from;
    }
    (samples.newest, samples.held) = (time, held.to_vec());
    state.put(&keys::kind(SAMPLES), &encode(&samples))?;
    Ok(true)
}

/// The gaps of `samples`, with the one that is open `now`.
pub(super) fn gaps(samples: &UsageSamples, now: WallTime) -> impl Iterator<Item = UsageGap> {
    let is_overdue = between(samples.newest, now) > USAGE_SAMPLE_DISTANCE_MAX;
    let open = is_overdue.then_some((samples.newest, now));
    (samples.gaps.iter().copied().chain(open)).map(|(from, to)| UsageGap {
        uncounted: Uncounted::Storage,
        from,
        to,
    })
}
