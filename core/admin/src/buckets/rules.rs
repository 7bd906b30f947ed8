//! A bucket's lifecycle and notification rules, in their JSON forms.
//!
//! Does not: check a rule beyond the form of its date (the node does).

use std::collections::BTreeMap;

use hedgerow_protocol::{self as protocol, ExpiryRule};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::parse_time;
use crate::AdminError;

/// Short names for whole groups of events, each with S3's name.
pub const EVENT_GROUPS: [(&str, &str); 3] = [
    ("created", "s3:ObjectCreated:*"),
    ("removed", "s3:ObjectRemoved:*"),
    ("expired", "s3:LifecycleExpiration:*"),
];

/// An enabled lifecycle rule. It needs something to delete, and at most one of `days`, `date` and
/// `lone_markers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LifecycleRule {
    /// Unique in the bucket. One is generated if it is left out.
    pub id: Option<String>,
    /// Only keys that begin with this.
    pub prefix: Option<String>,
    /// Only objects with all these tags.
    pub tags: Option<BTreeMap<String, String>>,
    /// Only objects of more bytes than this.
    pub larger_than: Option<u64>,
    /// Only objects of fewer bytes than this.
    pub smaller_than: Option<u64>,
    /// A current version is deleted at the first midnight (UTC) when it is this many days old.
    pub days: Option<u32>,
    /// Current versions are deleted from this midnight (UTC) on: RFC 3339, or `YYYY-MM-DD`.
    pub date: Option<String>,
    /// Another version is removed when it has not been current for this many days.
    pub noncurrent_days: Option<u32>,
    /// How many of the newest noncurrent versions stay, whatever their age.
    pub noncurrent_kept: Option<u32>,
    /// Whether a delete marker without older versions is removed.
    pub lone_markers: Option<bool>,
    /// A multipart upload is aborted when it is this many days old.
    pub upload_days: Option<u32>,
}

impl From<ExpiryRule> for LifecycleRule {
    fn from(rule: ExpiryRule) -> Self {
        Self {
            id: Some(rule.id),
            prefix: Some(rule.prefix),
            tags: Some(rule.tags.into_iter().collect()),
            larger_than: rule.larger_than,
            smaller_than: rule.smaller_than,
            days: rule.days,
            date: rule.date.map(|date| date.to_string()),
            noncurrent_days: rule.noncurrent_days,
            noncurrent_kept: Some(rule.noncurrent_kept).filter(|kept| *kept > 0),
            lone_markers: Some(rule.lone_markers),
            upload_days: rule.upload_days,
        }
    }
}

impl LifecycleRule {
    pub(super) fn stored(self) -> Result<ExpiryRule, AdminError> {
        let date = self.date.map(|date| parse_time("date", &date));
        Ok(ExpiryRule {
            id: self.id.unwrap_or_default(),
            prefix: self.prefix.unwrap_or_default(),
            tags: self.tags.into_iter().flatten().collect(),
            larger_than: self.larger_than,
            smaller_than: self.smaller_than,
            days: self.days,
            date: date.transpose()?,
            noncurrent_days: self.noncurrent_days,
            noncurrent_kept: self.noncurrent_kept.unwrap_or_default(),
            lone_markers: self.lone_markers.unwrap_or_default(),
            upload_days: self.upload_days,
        })
    }
}

/// Sends the events of some objects to one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NotificationRule {
    /// Unique in the bucket; events carry it as `configurationId`. One is generated if it is left out.
    pub id: Option<String>,
    /// The destination's name.
    pub destination: String,
    /// S3's names, such as `s3:ObjectCreated:*`. A request may say `created`, `removed` or `expired`.
    pub events: Vec<String>,
    /// Only keys that begin with this.
    pub prefix: Option<String>,
    /// Only keys that end with this.
    pub suffix: Option<String>,
}

impl From<protocol::NotificationRule> for NotificationRule {
    fn from(rule: protocol::NotificationRule) -> Self {
        Self {
            id: Some(rule.id),
            destination: rule.destination,
            events: rule.events,
            prefix: Some(rule.prefix),
            suffix: Some(rule.suffix),
        }
    }
}

impl NotificationRule {
    /// A rule that is among `present` with the same destination keeps the form that an S3 client
    /// gave it, so that a tool such as Terraform sees no difference.
    pub(super) fn stored(
        self,
        present: &[protocol::NotificationRule],
    ) -> protocol::NotificationRule {
        let id = self.id.unwrap_or_default();
        let same = (present.iter()).find(|it| it.id == id && it.destination == self.destination);
        let mut rule = same.cloned().unwrap_or_default();
        let in_full = |event: String| {
            let group = EVENT_GROUPS.iter().find(|(short, _)| *short == event);
            group.map_or(event, |(_, full)| (*full).to_owned())
        };
        (rule.id, rule.destination) = (id, self.destination);
        rule.events = self.events.into_iter().map(in_full).collect();
        rule.prefix = self.prefix.unwrap_or_default();
        rule.suffix = self.suffix.unwrap_or_default();
        rule
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_rule_keeps_its_arn_while_it_keeps_its_destination() {
        let mut present = protocol::NotificationRule::default();
        (present.id, present.destination) = ("a".into(), "hook".into());
        (present.arn, present.is_queue) = (Some("arn:minio:sqs::hook:webhook".into()), true);
        for (id, destination, is_kept) in
            [("a", "hook", true), ("a", "b", false), ("b", "hook", false)]
        {
            let rule = json!({ "id": id, "destination": destination, "events": ["created"] });
            let rule: NotificationRule = from_value(rule).unwrap();
            let stored = rule.stored(std::slice::from_ref(&present));
            assert_eq!((stored.arn.is_some(), stored.is_queue), (is_kept, is_kept));
            assert_eq!(stored.events, ["s3:ObjectCreated:*"]);
        }
    }

    #[test]
    fn a_lifecycle_rule_is_stored_as_it_is_shown() {
        let read = |rule| from_value::<LifecycleRule>(rule).unwrap().stored();
        let stored =
            read(json!({ "date": "1970-01-03", "tags": { "a": "b" }, "id": null })).unwrap();
        assert_eq!(stored.date, Some(WallTime(2 * 86_400_000)));
        assert_eq!(read(json!(LifecycleRule::from(stored.clone()))), Ok(stored));
        for date in ["03.01.1970", "1969-12-31", "2030-01-01T00:00:00"] {
            assert!(read(json!({ "date": date })).is_err(), "{date}");
        }
    }
}
