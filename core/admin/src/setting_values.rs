//! [`DiskSettings`]: the settings that one disk has, and those that a copy of it lacks.
//!
//! Invariants: everything here follows from [`DISK_SETTINGS`], and names no single setting; the
//! values hold no secret.

mod standby;

use std::collections::BTreeMap;

use hedgerow_protocol::{
    DISK_SETTINGS, DiskEntry, DiskReport, DiskSetting, DiskView, Fate, SettingOperation,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::standby::StandbySettings;
use crate::{DiskDetails, HasPolicy as _, PolicyFields};

/// A longer value, or one with white space, is not quoted in a warning.
const QUOTED_BYTES_MAX: usize = 48;

/// The settings of a disk that differ from their defaults, by key, with their values as
/// `disk show --json` has them. A bucket's configuration is not among them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiskSettings(BTreeMap<String, Value>);

fn is_default(setting: &DiskSetting, value: &Value) -> bool {
    let empty = [Value::Null, json!(false), json!(""), json!([])];
    empty.contains(value)
        || serde_json::from_str(setting.default).is_ok_and(|it: Value| it == *value)
}

/// Such as `--max-iops 5000`, or the flag or key alone if the value is not a short word.
fn describe(setting: &DiskSetting, value: &Value) -> String {
    let Some(flag) = setting.flag() else {
        return format!("the {}", setting.key.replace('_', " "));
    };
    let word = match value {
        Value::Number(number) if setting.key.ends_with("_seconds") => format!("{number}s"),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().filter_map(Value::as_str)).join(","),
        _ => String::new(),
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+,-./:_".contains(&byte);
    match (1..=QUOTED_BYTES_MAX).contains(&word.len()) && word.bytes().all(is_plain) {
        true => format!("{flag} {word}"),
        false => flag.to_owned(),
    }
}

impl DiskSettings {
    /// The values in `shown`, which has the shape of a [`DiskDetails`] in JSON, or parts of it.
    #[must_use]
    pub fn from_shown(shown: &Value) -> Self {
        let value = |setting: &DiskSetting| {
            let value = (setting.shown.split('.')).try_fold(shown, |part, key| part.get(key))?;
            (!is_default(setting, value)).then(|| (setting.key.to_owned(), value.clone()))
        };
        Self(DISK_SETTINGS.iter().filter_map(value).collect())
    }

    /// Whether every setting has its default.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records whether the disk has a backup schedule of its own, which its details do not show.
    #[must_use]
    pub fn with_backup_schedule(mut self, has_one: bool) -> Self {
        (self.0).extend(has_one.then(|| ("backup_schedule".to_owned(), true.into())));
        self
    }

    /// These values, with each of `others` in place of its own.
    #[must_use]
    pub fn overridden_by(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self
    }

    /// These values, less that of `key`.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.0.remove(key);
        self
    }

    /// The values of the settings that `operation` keeps.
    #[must_use]
    pub fn kept_by(&self, operation: SettingOperation) -> Self {
        let kept = self
            .rows()
            .filter(|(row, _)| row.fate(operation) == Fate::Kept);
        Self(kept.map(|(row, it)| (row.key.into(), it.clone())).collect())
    }

    /// The value of `key`; `None` if it is the default, or if this release cannot read it.
    #[must_use]
    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        T::deserialize(self.0.get(key)?).ok()
    }

    /// The policy fields among them. A value of a later release is left out.
    #[must_use]
    pub fn policy(&self) -> PolicyFields {
        let field =
            |(key, value): (&String, &Value)| serde_json::from_value(json!({ key: value })).ok();
        let fields = self.0.iter().filter_map(field);
        fields.fold(PolicyFields::default(), PolicyFields::or)
    }

    /// The settings that `operation` does not carry over and that `copy` does not have, each as a
    /// flag with its value. One that the request has given another value is not listed.
    #[must_use]
    pub fn left_behind(&self, operation: SettingOperation, copy: &Self) -> Vec<String> {
        let is_left = |(row, value): &(&DiskSetting, &Value)| match row.fate(operation) {
            Fate::Dropped => !copy.0.contains_key(row.key),
            Fate::FromPeer => copy.0.get(row.key) != Some(*value),
            _ => false,
        };
        let left = self.rows().filter(is_left);
        left.map(|(row, value)| describe(row, value)).collect()
    }

    /// The warning about [`Self::left_behind`] for the disk `original`, which has these values.
    #[must_use]
    pub fn warning(
        &self,
        operation: SettingOperation,
        original: &str,
        (name, copy): (&str, &Self),
    ) -> Option<String> {
        let left = self.left_behind(operation, copy);
        let list = (!left.is_empty()).then(|| left.join(", "))?;
        Some(format!(
            "{name} does not have these settings of {original}: {list}"
        ))
    }

    /// Each value with its row, in the table's order. Keys of a later release have none.
    fn rows(&self) -> impl Iterator<Item = (&'static DiskSetting, &Value)> {
        (DISK_SETTINGS.iter()).filter_map(|row| Some((row, self.0.get(row.key)?)))
    }
}

impl From<&DiskDetails> for DiskSettings {
    fn from(details: &DiskDetails) -> Self {
        let mut shown = json!(details);
        if details.access.is_implied {
            shown["access"] = json!(details.access.named());
        }
        Self::from_shown(&shown)
    }
}

impl From<&DiskEntry> for DiskSettings {
    /// From the root's entry alone, without asking any shard. It has no `type`.
    fn from(entry: &DiskEntry) -> Self {
        let mut details = DiskDetails::from(DiskReport {
            view: DiskView {
                record: entry.record.clone(),
                urls: Vec::new(),
            },
            protected: entry.options.protected,
            revision: entry.revision,
            used_bytes: None,
            stored_bytes: None,
            attached_to: Vec::new(),
            clients: Vec::new(),
            refused_clients: Vec::new(),
            warnings: Vec::new(),
            extensions: entry.reported_settings(),
        });
        details.access = details.access.named();
        let exports = entry.access_rules().ok().and_then(|it| it.exports().ok());
        let exports = exports.into_iter().flat_map(|rules| rules.0);
        details.access.exports = exports.map(Into::into).collect();
        Self::from(&details)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::Codec;

    use super::*;

    #[test]
    fn a_copy_is_told_what_it_lacks_and_not_what_it_keeps_or_was_given() {
        let original = DiskSettings::from_shown(&json!({
            "description": "two\nlines", "protected": true, "rdm": false, "codec": "zstd",
            "qos": { "max_iops": 5000 }, "schedule": { "every_seconds": 3600 },
        }));
        let original = original.with_backup_schedule(true);
        let bare = DiskSettings::default();
        assert_eq!(
            original
                .warning(SettingOperation::Clone, "db", ("test", &bare))
                .unwrap(),
            "test does not have these settings of db: --description, --protect, --snapshot-every \
             3600s, the backup schedule"
        );
        let given = DiskSettings::from_shown(&json!({
            "protected": true, "qos": { "max_iops": 50 }, "schedule": { "every_seconds": 60 },
        }));
        let left = original.left_behind(SettingOperation::Restore, &given);
        assert_eq!(left, ["the backup schedule"]);
        assert!(
            original
                .left_behind(SettingOperation::Rename, &bare)
                .is_empty()
        );
    }

    #[test]
    fn the_policy_leaves_out_defaults_and_what_a_later_release_wrote() {
        let stored = json!({ "codec": "zstd", "erasure": "17+3", "later": 1, "protected": true });
        let policy = serde_json::from_value::<DiskSettings>(stored)
            .unwrap()
            .policy();
        assert_eq!((policy.codec, policy.erasure), (Some(Codec::Zstd), None));
        let defaults = json!({ "codec": "snappy", "policy": { "encryption": "none" } });
        assert_eq!(DiskSettings::from_shown(&defaults), DiskSettings::default());
    }
}
