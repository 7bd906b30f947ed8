//! The commands `hedgerow cluster get` and `hedgerow cluster set`.
//!
//! Invariant: a wrong key or value is refused before the cluster is asked.

use std::time::Duration;

use hedgerow_admin::{AdminError, ClusterSettings, ErrorCode, SettingValues};
use hedgerow_env::{ByteCount, parse_byte_count};
use hedgerow_protocol::{Settings, TRASH_TIME_MAX};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::Left;
use crate::{confirm, duration, render};

/// A setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    RebuildAfter,
    RebuildFillLimit,
    BackgroundRate,
    Rebalance,
    SplitAfter,
    TierWindow,
    TierHotRequests,
    TierColdAfter,
    TierFlashLimit,
    NewDisks,
    TrashTime,
    LockOverride,
}

impl Key {
    const ALL: [Self; 12] = [
        Self::RebuildAfter,
        Self::RebuildFillLimit,
        Self::BackgroundRate,
        Self::Rebalance,
        Self::SplitAfter,
        Self::TierWindow,
        Self::TierHotRequests,
        Self::TierColdAfter,
        Self::TierFlashLimit,
        Self::NewDisks,
        Self::TrashTime,
        Self::LockOverride,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::RebuildAfter => "rebuild-after",
            Self::RebuildFillLimit => "rebuild-fill-limit",
            Self::BackgroundRate => "background-rate",
            Self::Rebalance => "rebalance",
            Self::SplitAfter => "split-after",
            Self::TierWindow => "tier-window",
            Self::TierHotRequests => "tier-hot-requests",
            Self::TierColdAfter => "tier-cold-after",
            Self::TierFlashLimit => "tier-flash-limit",
            Self::NewDisks => "new-disks",
            Self::TrashTime => "trash-time",
            Self::LockOverride => "lock-override",
        }
    }

    fn meaning(self) -> &'static str {
        match self {
            Self::RebuildAfter => "how long a node is down before it is rebuilt elsewhere",
            Self::RebuildFillLimit => "how far a rebuild, a drain or a policy change fills a pool",
            Self::BackgroundRate => "the limit on each node's background work",
            Self::Rebalance => "whether data moves to even out the pools",
            Self::SplitAfter => "how many rows of metadata a shard holds before it is split",
            Self::TierWindow => "the period over which a container's requests are counted",
            Self::TierHotRequests => "the requests in a window that move a container to flash",
            Self::TierColdAfter => "how long a container is hardly used before it moves to hdd",
            Self::TierFlashLimit => "how far the residence auto fills a flash pool",
            Self::NewDisks => "whether a new disk or share that names no hosts is open or closed",
            Self::TrashTime => "how long a deleted disk, share or bucket can be undeleted",
            Self::LockOverride => "whether an operator can destroy locked versions; off is final",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let name = text.to_ascii_lowercase().replace('_', "-");
        let found = Self::ALL.into_iter().find(|key| key.name() == name);
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("there is no setting {text:?}; the settings are {names}")
        })
    }

    /// Its value, in a form that `cluster set` takes.
    fn show(self, values: &SettingValues) -> String {
        let rate = |bytes| format!("{}/s", ByteCount(bytes));
        match self {
            Self::RebuildAfter => duration::text(values.rebuild_after_ms),
            Self::RebuildFillLimit => format!("{}%", values.rebuild_fill_limit_percent),
            Self::BackgroundRate => {
                let limit = values.background_bytes_per_second;
                limit.map_or_else(|| "unlimited".into(), rate)
            }
            Self::Rebalance => if values.rebalance { "on" } else { "off" }.into(),
            Self::SplitAfter => {
                let blobs = values.split_after_blobs;
                blobs.map_or_else(|| "never".into(), |blobs| blobs.to_string())
            }
            Self::TierWindow => duration::text(values.tier_window_ms),
            Self::TierHotRequests => values.tier_hot_requests.to_string(),
            Self::TierColdAfter => duration::text(values.tier_cold_after_ms),
            Self::TierFlashLimit => format!("{}%", values.tier_flash_limit_percent),
            Self::NewDisks if values.new_disks_closed => "closed".into(),
            Self::NewDisks => "open".into(),
            Self::TrashTime => duration::text(values.trash_time_ms),
            Self::LockOverride => match values.lock_override {
                Some(true) => "on".into(),
                Some(false) => "off".into(),
                None => "unset".into(),
            },
        }
    }

    /// The default settings, with this one set to `value`.
    fn read(self, value: &str) -> Result<Settings, String> {
        let mut settings = Settings::default();
        let mut tiers = settings.tiers();
        let word = value.trim().to_ascii_lowercase();
        match (self, word.as_str()) {
            (_, "default") | (Self::LockOverride, "unset") => {}
            (Self::RebuildAfter, _) => settings.rebuild_after_ms = milliseconds(value)?,
            (Self::RebuildFillLimit, _) => settings.set_fill_limit(percent(value)?),
            (Self::BackgroundRate, "unlimited" | "none") => {
                settings.background_bytes_per_second = None;
            }
            (Self::BackgroundRate, _) => settings.background_bytes_per_second = Some(rate(value)?),
            (Self::Rebalance, "on" | "true" | "yes") => settings.rebalance = true,
            (Self::Rebalance, "off" | "false" | "no") => settings.rebalance = false,
            (Self::LockOverride, "on" | "true" | "yes") => settings.set_lock_override(Some(true)),
            (Self::LockOverride, "off" | "false" | "no") => settings.set_lock_override(Some(false)),
            (Self::Rebalance, _) => return Err(format!("{value:?} is neither `on` nor `off`")),
            (Self::LockOverride, _) => {
                return Err(format!("{value:?} is not `on`, `unset` or `off`"));
            }
            (Self::SplitAfter, "never" | "off") => settings.split_after_blobs = None,
            (Self::SplitAfter, _) => settings.split_after_blobs = Some(count(value)?),
            (Self::TierWindow, _) => tiers.window_ms = milliseconds(value)?,
            (Self::TierHotRequests, _) => {
                let wrong = |_| format!("{value:?} is not a number of requests such as 6000");
                tiers.hot_requests = count(value).map_err(wrong)?;
            }
            (Self::TierColdAfter, _) => tiers.cold_after_ms = milliseconds(value)?,
            (Self::TierFlashLimit, _) => tiers.flash_limit_percent = percent(value)?,
            (Self::NewDisks, "open" | "closed") => settings.set_closes_new_disks(word == "closed"),
            (Self::NewDisks, _) => return Err(format!("{value:?} is neither `open` nor `closed`")),
            (Self::TrashTime, _) => settings.set_trash_time(trash_time(value)?),
        }
        tiers.check()?;
        settings.set_tiers(tiers);
        settings.check()?;
        settings.checked_fill_limit()?;
        Ok(settings)
    }

    fn copy(self, from: &Settings, to: &mut Settings) {
        let (wanted, mut tiers) = (from.tiers(), to.tiers());
        match self {
            Self::RebuildAfter => to.rebuild_after_ms = from.rebuild_after_ms,
            Self::RebuildFillLimit => to.set_fill_limit(from.fill_limit_percent()),
            Self::BackgroundRate => {
                to.background_bytes_per_second = from.background_bytes_per_second;
            }
            Self::Rebalance => to.rebalance = from.rebalance,
            Self::SplitAfter => to.split_after_blobs = from.split_after_blobs,
            Self::TierWindow => tiers.window_ms = wanted.window_ms,
            Self::TierHotRequests => tiers.hot_requests = wanted.hot_requests,
            Self::TierColdAfter => tiers.cold_after_ms = wanted.cold_after_ms,
            Self::TierFlashLimit => tiers.flash_limit_percent = wanted.flash_limit_percent,
            Self::NewDisks => to.set_closes_new_disks(from.chosen_closing()),
            Self::TrashTime => to.set_trash_time(from.trash_time()),
            Self::LockOverride => to.set_lock_override(from.chosen_lock_override()),
        }
        if tiers != to.tiers() {
            to.set_tiers(tiers);
        }
    }
}

fn milliseconds(text: &str) -> Result<u64, String> {
    Ok(u64::try_from(duration::parse(text)?.as_millis()).unwrap_or(u64::MAX))
}

fn percent(text: &str) -> Result<u8, String> {
    let number = text.trim().strip_suffix('%').unwrap_or(text);
    (number.trim().parse()).map_err(|_| format!("{text:?} is not a percentage such as 85%"))
}

fn trash_time(text: &str) -> Result<Duration, String> {
    if matches!(text.trim(), "0" | "0s" | "off") {
        return Ok(Duration::ZERO);
    }
    // A huge time saturates at a fraction of a second, for which `parse_retention` would refuse it.
    match duration::parse(text).or_else(|_| duration::parse_retention(text))? {
        time if time > TRASH_TIME_MAX => Err(format!(
            "{text:?} is too long: the trash time is at most 366 days"
        )),
        _ => duration::parse_retention(text),
    }
}

/// Bytes a second. Units are binary, as for sizes.
pub(crate) fn rate(text: &str) -> Result<u64, String> {
    let (size, per) = text.split_once('/').unwrap_or((text, "s"));
    let is_per_second = matches!(per.trim(), "s" | "S" | "sec" | "second");
    match parse_byte_count(size) {
        Ok(bytes) if is_per_second => Ok(bytes.0),
        _ => Err(format!(
            "{text:?} is not a rate such as 100MiB/s, or `unlimited`"
        )),
    }
}

/// A number of rows; `k` and `M` are decimal.
fn count(text: &str) -> Result<u64, String> {
    let plain = text.trim().replace('_', "");
    let (number, unit) = duration::split(&plain, |c| c.is_ascii_digit() || c == '.');
    let unit = match unit.trim() {
        "" | "rows" | "blobs" if !number.contains('.') => Some(1),
        "k" | "K" => Some(1_000),
        "m" | "M" => Some(1_000_000),
        _ => None,
    };
    let count = unit.and_then(|unit| duration::scaled(number, unit));
    count
        .filter(|count| *count < u64::MAX)
        .ok_or_else(|| format!("{text:?} is not a number of rows such as 4M, or `never`"))
}

fn invalid(message: String) -> AdminError {
    AdminError::new(ErrorCode::Invalid, message)
}

/// All settings; with a key, also that setting as text.
fn document(all: &ClusterSettings, key: Option<Key>) -> String {
    let mut document = json!(all);
    if let Some(key) = key {
        document["key"] = key.name().into();
        document["value"] = key.show(&all.settings).into();
    }
    render::json(&document)
}

/// Runs `hedgerow cluster get`.
pub(crate) async fn get(session: &Session, key: Option<&str>) -> anyhow::Result<()> {
    let key = key.map(Key::parse).transpose().map_err(invalid)?;
    let reading = session.client.settings();
    let all = session.wait("reading the settings", reading).await?;
    match key {
        _ if session.options.json => say!("{}", document(&all, key)),
        Some(key) => say!("{}", key.show(&all.settings)),
        None => say!("{}", table(&all)),
    }
    Ok(())
}

/// A script must confirm too: nothing can take this back.
async fn confirm_no_lock_override(session: &Session) -> anyhow::Result<()> {
    const CONSEQUENCE: &str = "With lock-override off, nobody can delete or revert a bucket until \
        all its retentions and legal holds have ended, even if the cluster fills up. This cannot \
        be undone.";
    let reading = session.client.settings();
    let all = session.wait("reading the settings", reading).await?;
    if all.settings.lock_override == Some(false) {
        return Ok(());
    }
    confirm::require(CONSEQUENCE, "Turn lock-override off for good?")
}

/// Runs `hedgerow cluster set`.
pub(crate) async fn set(
    session: &Session,
    key: &str,
    value: &str,
    yes: bool,
) -> anyhow::Result<()> {
    let key = Key::parse(key).map_err(invalid)?;
    let wanted = key.read(value).map_err(invalid)?;
    if wanted.chosen_lock_override() == Some(false) && !yes {
        confirm_no_lock_override(session).await?;
    }
    let changing = session.client.change_settings(|all| key.copy(&wanted, all));
    let all = session.wait("changing the setting", changing).await?;
    if session.options.json {
        say!("{}", document(&all, Some(key)));
    } else {
        say!("{} is {}", key.name(), key.show(&all.settings));
    }
    Ok(())
}

fn table(all: &ClusterSettings) -> String {
    let columns = [
        Left("SETTING", 17),
        Left("VALUE", 12),
        Left("DEFAULT", 12),
        Left("MEANING", 0),
    ];
    let row = |key: Key| {
        let (value, default) = (key.show(&all.settings), key.show(&all.defaults));
        [key.name().into(), value, default, key.meaning().into()]
    };
    render::table(columns, Key::ALL.map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value that is shown after `cluster set key value`, or the refusal.
    fn check(key: &str, value: &str) -> Result<String, String> {
        let key = Key::parse(key)?;
        let mut settings = Settings {
            rebuild_after_ms: 7_000,
            ..Settings::default()
        };
        key.copy(&key.read(value)?, &mut settings);
        assert!(key == Key::RebuildAfter || settings.rebuild_after_ms == 7_000);
        Ok(key.show(&SettingValues::at_level(
            &settings,
            hedgerow_protocol::FEATURE_LEVEL,
        )))
    }

    #[test]
    fn values_are_read_as_typed_and_shown_as_they_can_be_typed() {
        for (key, value, shown) in [
            ("rebuild-after", "90 s", "1m30s"),
            ("rebuild_after", "default", "5min"),
            ("background-rate", "100MiB", "100 MiB/s"),
            ("background-rate", "1.5GB/s", "1.5 GiB/s"),
            ("background-rate", "Unlimited", "unlimited"),
            ("rebalance", "false", "off"),
            ("rebalance", "ON", "on"),
            ("split-after", "1.5M", "1500000"),
            ("split-after", "4_000", "4000"),
            ("split-after", "never", "never"),
            ("tier-window", "90s", "1m30s"),
            ("tier-hot-requests", "2k", "2000"),
            ("tier-cold-after", "2h", "2h"),
            ("tier-flash-limit", "60", "60%"),
            ("rebuild-fill-limit", " 95 % ", "95%"),
            ("rebuild-fill-limit", "default", "90%"),
            ("trash-time", "36h", "1d12h"),
            ("trash-time", "off", "0s"),
            ("trash-time", "default", "1d"),
            ("new-disks", "Open", "open"),
            ("new-disks", "default", "closed"),
            ("lock-override", "no", "off"),
            ("lock-override", "yes", "on"),
            ("lock-override", "default", "unset"),
        ] {
            assert_eq!(check(key, value).as_deref(), Ok(shown), "{key} {value}");
            assert_eq!(check(key, shown).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn a_refusal_says_what_is_allowed() {
        for (key, value, text) in [
            ("rebuild", "1s", "rebuild-after, rebuild-fill-limit"),
            ("rebuild-after", "0s", "between 1 second and 30 days"),
            ("rebuild-after", "31d", "between 1 second and 30 days"),
            ("rebuild-after", "10", "such as 30s"),
            ("background-rate", "0", "at least 1 MiB/s"),
            ("background-rate", "1G/h", "such as 100MiB/s"),
            ("tier-window", "1s", "between 2 seconds and 1 day"),
            ("tier-hot-requests", "many", "number of requests"),
            ("rebuild-fill-limit", "80%", "between 85% and 100%"),
            ("rebuild-fill-limit", "0.95", "not a percentage"),
            ("tier-flash-limit", "99%", "between 1% and 85%"),
            ("trash-time", "6m", "6mo for months"),
            ("trash-time", "2y", "at most 366 days"),
            ("trash-time", "99999999999y", "is too long"),
            ("rebalance", "maybe", "neither"),
            ("split-after", "0", "at least 8"),
            ("split-after", "10.5", "such as 4M"),
            ("split-after", "99999999999999999999", "such as 4M"),
        ] {
            let refusal = check(key, value).unwrap_err();
            assert!(refusal.contains(text), "{key} {value}: {refusal}");
        }
    }
}
