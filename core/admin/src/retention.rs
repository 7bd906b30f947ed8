//! [`RetentionTiers`]: the JSON form of the tiers that keep snapshots and backups.

use hedgerow_protocol::KeepTiers;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// Keeps the last snapshot or backup of each of so many hours, days, weeks, months and years that
/// have one, in UTC. -1 is unlimited. While a tier has room, it also keeps the oldest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionTiers {
    /// Hours.
    #[serde(deserialize_with = "count")]
    #[schema(minimum = -1)]
    pub hourly: i32,
    /// Days.
    #[serde(deserialize_with = "count")]
    #[schema(minimum = -1, example = 7)]
    pub daily: i32,
    /// Weeks, from Monday.
    #[serde(deserialize_with = "count")]
    #[schema(minimum = -1)]
    pub weekly: i32,
    /// Months.
    #[serde(deserialize_with = "count")]
    #[schema(minimum = -1, example = 12)]
    pub monthly: i32,
    /// Years.
    #[serde(deserialize_with = "count")]
    #[schema(minimum = -1)]
    pub yearly: i32,
}

fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    match i32::deserialize(deserializer)? {
        count @ -1.. => Ok(count),
        _ => Err(serde::de::Error::custom(
            "give a count, or -1 for unlimited",
        )),
    }
}

impl RetentionTiers {
    /// Whether it keeps nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Such as `7 daily` and `12 monthly`.
    pub fn phrases(self) -> impl Iterator<Item = String> {
        (KeepTiers::from(self).shown()).map(|(name, count)| format!("{count} {name}"))
    }

    /// Such as `--keep-daily 7`.
    pub fn flags(self) -> impl Iterator<Item = String> {
        (KeepTiers::from(self).shown()).map(|(name, count)| format!("--keep-{name} {count}"))
    }
}

impl From<RetentionTiers> for KeepTiers {
    fn from(it: RetentionTiers) -> Self {
        Self([it.hourly, it.daily, it.weekly, it.monthly, it.yearly].map(i32::cast_unsigned))
    }
}

impl From<KeepTiers> for RetentionTiers {
    fn from(tiers: KeepTiers) -> Self {
        let [hourly, daily, weekly, monthly, yearly] = tiers.0.map(u32::cast_signed);
        Self {
            hourly,
            daily,
            weekly,
            monthly,
            yearly,
        }
    }
}
