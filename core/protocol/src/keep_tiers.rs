//! [`KeepTiers`]: which snapshots or backups stay as the last of an hour, a day, a week, a month or
//! a year, in UTC. The rule is that of restic's `forget`. Feature level 25.
//!
//! Invariant: pure, and the root applies it, so no release may change its verdicts.
//! Does not: know of holds, ages or makers. Its callers keep more.

use std::cmp::Reverse;

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    BackupScheduleRecord, CRITICAL_TAG, DiskAncestry, Extensions, Schedule, SnapshotRecord, decode,
    encode,
};

/// The field of a [`DiskAncestry`] that holds the envelope [`KeepTiers`] of its schedule.
const TAG_SNAPSHOT_TIERS: u16 = 560;
/// The field of a [`SnapshotRecord`] that holds its [`KeptBy`], unless that is empty.
const TAG_KEPT_BY: u16 = 561;
/// The field of a [`BackupScheduleRecord`] that holds the envelope [`KeepTiers`].
pub const TAG_BACKUP_TIERS: u16 = CRITICAL_TAG | 562;

/// The root reads all scheduled snapshots of a disk with tiers whenever it adds one.
pub const TIERED_SNAPSHOTS_MAX: u64 = 5000;
const HOUR_MS: u64 = 3_600_000;

/// For each of [`KeepTiers::NAMES`], of how many such periods the last stays. 0 is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepTiers(pub [u32; 5]);

/// The tiers that keep one snapshot or backup. Bit `i` is tier `i`; bit `8 + i` is set if that tier
/// keeps it only because it is the oldest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeptBy(u16);

impl KeepTiers {
    /// The tiers, as flags and JSON keys name them.
    pub const NAMES: [&str; 5] = ["hourly", "daily", "weekly", "monthly", "yearly"];
    /// The count of a tier that keeps one of every period.
    pub const UNLIMITED: u32 = u32::MAX;

    /// Whether it keeps nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The names and counts of the tiers that keep something, such as `("daily", "7")`.
    pub fn shown(self) -> impl Iterator<Item = (&'static str, String)> {
        let tiers = Self::NAMES.into_iter().zip(self.0);
        tiers.filter_map(|(name, count)| match count {
            0 => None,
            Self::UNLIMITED => Some((name, "unlimited".to_owned())),
            _ => Some((name, count.to_string())),
        })
    }

    /// The verdict on each of `times`, which are given from the last that was made to the first.
    /// Clocks can be wrong, so it keeps what either that order or the order of the times selects.
    #[must_use]
    pub fn select(&self, times: &[WallTime]) -> Vec<KeptBy> {
        let made = Vec::from_iter(0..times.len());
        let mut dated = made.clone();
        dated.sort_by_key(|index| Reverse(times[*index]));
        let mut verdicts = vec![KeptBy::default(); times.len()];
        for order in [made, dated] {
            for (tier, count) in self.0.into_iter().enumerate() {
                let (mut left, mut newer) = (count, None);
                for (position, &index) in order.iter().enumerate() {
                    let period = Some(period(tier, times[index]));
                    let is_last_of_period = std::mem::replace(&mut newer, period) != period;
                    if left > 0 && (is_last_of_period || position + 1 == order.len()) {
                        verdicts[index].0 |= if is_last_of_period { 1 } else { 1 << 8 } << tier;
                        left -= 1;
                    }
                }
            }
        }
        verdicts
    }

    /// Checks that a disk with `schedule` and these tiers has a bounded number of snapshots.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check_for_snapshots(&self, schedule: &Schedule) -> Result<(), String> {
        let [hourly, daily, weekly, slower @ ..] = self.0;
        // Months and years add too few to matter.
        let slower = slower.into_iter().filter(|it| *it != Self::UNLIMITED);
        let counts = [hourly, daily, weekly].into_iter().chain(slower);
        let young = schedule.keep_ms / schedule.every_ms.max(1);
        let count = young.saturating_add(counts.map(u64::from).sum());
        match self.is_empty() || count <= TIERED_SNAPSHOTS_MAX {
            true => Ok(()),
            false => Err(format!(
                "a schedule with tiers may keep {TIERED_SNAPSHOTS_MAX} snapshots at most, and only \
                 its monthly and yearly ones may be unlimited"
            )),
        }
    }

    fn in_field(extensions: &Extensions, tag: u16) -> Self {
        let field = extensions.get(tag);
        field.and_then(|it| decode(it).ok()).unwrap_or_default()
    }

    fn set_field(self, extensions: &mut Extensions, tag: u16) {
        match self.is_empty() {
            true => extensions.remove(tag),
            false => extensions.set(tag, encode(&self).to_vec()),
        }
    }
}

/// Numbers the hour, day, week, month or year of `time`.
fn period(tier: usize, time: WallTime) -> u64 {
    let hours = time.0 / HOUR_MS;
    match tier {
        0 => hours,
        1 => hours / 24,
        // An ISO week begins on Monday, and the first day of 1970 was a Thursday.
        2 => (hours / 24 + 3) / 7,
        3 => time.months(),
        _ => time.months() / 12,
    }
}

impl KeptBy {
    /// Whether some tier keeps it.
    #[must_use]
    pub fn is_kept(self) -> bool {
        self.0 != 0
    }

    /// Such as `daily` and `oldest monthly`.
    #[must_use]
    pub fn reasons(self) -> Vec<String> {
        let reason = |(tier, name): (usize, &str)| match (self.0 >> tier) & 0x101 {
            0 => None,
            0x100 => Some(format!("oldest {name}")),
            _ => Some(name.to_owned()),
        };
        let tiers = KeepTiers::NAMES.into_iter().enumerate();
        tiers.filter_map(reason).collect()
    }
}

impl DiskAncestry {
    /// The tiers of its schedule.
    #[must_use]
    pub fn keep_tiers(&self) -> KeepTiers {
        KeepTiers::in_field(&self.extensions, TAG_SNAPSHOT_TIERS)
    }

    /// Sets [`Self::keep_tiers`].
    pub fn set_keep_tiers(&mut self, tiers: KeepTiers) {
        tiers.set_field(&mut self.extensions, TAG_SNAPSHOT_TIERS);
    }
}

impl BackupScheduleRecord {
    /// The tiers that keep its backups.
    #[must_use]
    pub fn keep_tiers(&self) -> KeepTiers {
        KeepTiers::in_field(&self.extensions, TAG_BACKUP_TIERS)
    }

    /// Sets [`Self::keep_tiers`].
    pub fn set_keep_tiers(&mut self, tiers: KeepTiers) {
        tiers.set_field(&mut self.extensions, TAG_BACKUP_TIERS);
    }
}

impl SnapshotRecord {
    /// The tiers that keep it from expiring.
    #[must_use]
    pub fn kept_by(&self) -> KeptBy {
        let bits = self.extensions.number(TAG_KEPT_BY).unwrap_or(0);
        KeptBy(u16::try_from(bits).unwrap_or(u16::MAX))
    }

    /// Sets [`Self::kept_by`].
    pub fn set_kept_by(&mut self, kept_by: KeptBy) {
        match kept_by.0 {
            0 => self.extensions.remove(TAG_KEPT_BY),
            bits => self.extensions.set_number(TAG_KEPT_BY, bits.into()),
        }
    }
}

envelope! { KeepTiers = 560 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * HOUR_MS;
    /// Thursday, 2026-01-01.
    const NEW_YEAR: u64 = 20_454;

    /// The verdicts on snapshots at noon of these days of 2026, counted from 0 and newest first.
    fn check(tiers: [u32; 5], days: &[i64]) -> Vec<String> {
        let noon = |day: &i64| NEW_YEAR.strict_add_signed(*day) * DAY_MS + 12 * HOUR_MS;
        let times = Vec::from_iter(days.iter().map(noon).map(WallTime));
        let verdicts = KeepTiers(tiers).select(&times).into_iter();
        verdicts.map(|it| it.reasons().join("+")).collect()
    }

    #[test]
    fn the_last_of_each_period_that_has_one_stays() {
        let daily = check([0, 2, 0, 0, 0], &[40, 40, 9, 9, 8]);
        assert_eq!(daily, ["daily", "", "daily", "", ""]);
        // Monday the 5th, Sunday the 4th, and the week that spans New Year.
        let weekly = check([0, 0, 3, 0, 0], &[5, 4, 3, -3, -4, -5]);
        assert_eq!(weekly, ["weekly", "", "weekly", "", "weekly", ""]);
        let both = check([0, 0, 0, 2, 2], &[31, 30, 0, -1, -2]);
        assert_eq!(both, ["monthly+yearly", "monthly", "", "yearly", ""]);
    }

    #[test]
    fn the_oldest_stays_while_a_tier_has_room() {
        let kept = check([0, 1, 0, KeepTiers::UNLIMITED, 0], &[2, 1, 0]);
        assert_eq!(kept, ["daily+monthly", "", "oldest monthly"]);
    }

    #[test]
    fn times_from_the_future_push_out_no_later_one() {
        let kept = check([0, 2, 0, 0, 0], &[3, 2, 901, 900, 1]);
        assert_eq!(kept, ["daily", "daily", "daily", "daily", ""]);
    }

    #[test]
    fn a_year_of_nightly_runs_leaves_seven_days_and_twelve_months() {
        let (tiers, mut left) = (KeepTiers([0, 7, 0, 12, 0]), Vec::new());
        for day in NEW_YEAR - 100..NEW_YEAR + 365 {
            left.insert(0, WallTime(day * DAY_MS));
            let mut verdicts = tiers.select(&left).into_iter();
            left.retain(|_| verdicts.next().unwrap().is_kept());
        }
        let dates = Vec::from_iter(left.iter().map(|it| it.to_string()[5..10].to_owned()));
        assert_eq!(dates.len(), 7 + 11);
        assert_eq!(dates[6..9], ["12-25", "11-30", "10-31"]);
        assert_eq!(dates[16..], ["02-28", "01-31"]);
    }
}
