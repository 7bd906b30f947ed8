//! Buckets as text for people.

use hedgerow_admin::{
    Bucket, BucketDetails, BucketSettings, BucketTotals, EVENT_GROUPS, EventQueue,
    NotificationRule, ObjectLock,
};
use hedgerow_env::ByteCount;

use crate::limit::qos_text;
use crate::render::Column::{Left, Right};
use crate::render::{self, count, word};

fn or_none(text: Option<impl ToString>) -> String {
    text.map_or_else(|| "none".into(), |text| text.to_string())
}

/// One row for each bucket.
pub(super) fn table<'a>(buckets: impl IntoIterator<Item = &'a Bucket>) -> String {
    let columns = [
        Left("NAME", 20),
        Right("OBJECTS", 9),
        Right("SIZE", 10),
        Right("RF", 3),
        Left("TENANT", 10),
        Left("CLASS", 8),
        Left("CREATED", 7),
        Left("PROTECTED", 0),
    ];
    let row = |bucket: &Bucket| {
        [
            bucket.name.clone(),
            bucket.totals.objects.to_string(),
            ByteCount(bucket.totals.bytes).to_string(),
            bucket.policy.replication_factor.to_string(),
            or_none(bucket.tenant.as_ref()),
            or_none(bucket.class.as_ref()),
            bucket.created_at.clone(),
            render::protection(bucket.protected, bucket.protected_by_tenant),
        ]
    };
    render::table(columns, buckets.into_iter().map(row))
}

/// Whether a bucket has object lock, and the retention of its new versions.
fn lock_setting(lock: Option<&ObjectLock>) -> String {
    let Some(lock) = lock else {
        return "off".into();
    };
    let days = lock.default_days.map(|days| count(u64::from(days), "day"));
    let years = (lock.default_years).map(|years| count(u64::from(years), "year"));
    match lock.default_mode.zip(days.or(years)) {
        Some((mode, length)) => format!("enabled, by default {} for {length}", word(mode)),
        None => "enabled, without a default retention".into(),
    }
}

/// Everything that is known of a bucket.
pub(super) fn details(details: &BucketDetails, settings: Option<&BucketSettings>) -> String {
    let (bucket, policy) = (&details.bucket, &details.bucket.policy);
    let yes_no = |flag: bool| String::from(if flag { "yes" } else { "no" });
    let exact = |bytes| format!("{} ({bytes} bytes)", ByteCount(bytes));
    let if_known = |text: String| details.versioning.map_or("unknown".into(), |_| text);
    let lock = details.object_lock.as_ref();
    let (copies, quorum) = (policy.replication_factor, policy.write_quorum());
    let health = crate::disk::health(
        details.health,
        details.condition.as_ref(),
        details.replication.as_ref(),
        &details.faulty_sources,
    );
    let mut fields = vec![
        ("name", bucket.name.clone()),
        ("objects", bucket.totals.objects.to_string()),
        ("size", exact(bucket.totals.bytes)),
        ("with all versions", exact(bucket.totals.total_bytes)),
        (
            "quota",
            if_known(or_none(details.quota_bytes.map(ByteCount))),
        ),
        ("object quota", if_known(or_none(details.quota_objects))),
        (
            "versioning",
            details.versioning.map_or("unknown".into(), word),
        ),
        ("object lock", if_known(lock_setting(lock))),
        ("tenant", or_none(bucket.tenant.as_ref())),
        ("class", or_none(bucket.class.as_ref())),
        ("limits", qos_text(&bucket.qos)),
        ("health", health),
        ("copies", format!("{copies} (write quorum {quorum})")),
        ("placement", word(policy.placement)),
        ("residence", word(policy.residence)),
        ("block size", policy.block_size.to_string()),
        (
            "compression",
            crate::disk::services::compression_text(policy, bucket.codec),
        ),
        ("encryption", word(policy.encryption)),
        ("deduplication", yes_no(policy.deduplication)),
        ("client cache", yes_no(policy.client_cache)),
        ("partitions", bucket.partitions.to_string()),
        (
            "protected",
            crate::render::protection(bucket.protected, bucket.protected_by_tenant),
        ),
        ("snapshots", bucket.snapshots.to_string()),
        ("served by", or_none(details.holder.as_ref())),
        ("created", bucket.created_at.clone()),
    ];
    let erasure = bucket.erasure.zip(bucket.erasure_after_seconds);
    fields.extend(crate::disk::erasure::fields(
        erasure,
        details.coding.as_ref(),
    ));
    fields.extend(optional_fields(bucket, lock));
    fields.extend(bucket.mirror.as_ref().map(crate::mirror::text::field));
    let mut warnings = details.warnings.clone();
    if let Some(settings) = settings {
        fields.extend(setting_fields(settings));
        warnings.retain(|warning| !settings.warnings.contains(warning));
        warnings.extend_from_slice(&settings.warnings);
    }
    render::fields(fields) + &render::warnings(&warnings)
}

fn setting_fields(settings: &BucketSettings) -> Vec<(&'static str, String)> {
    let endpoints = settings.endpoints.iter();
    let mut fields = Vec::from_iter(
        endpoints.map(|one| ("endpoint", format!("{} ({})", one.url, one.protocol))),
    );
    if fields.is_empty() {
        fields.push((
            "endpoint",
            "none: no node that is up has [s3] or [swift]".into(),
        ));
    }
    let policy = settings.policy.as_ref().map(|_| "set; --json prints it");
    fields.push(("bucket policy", or_none(policy)));
    let lifecycle = match (
        settings.lifecycle.len() as u64,
        settings.disabled_lifecycle_rules,
    ) {
        (0, 0) => "none".into(),
        (enabled, 0) => count(enabled, "rule"),
        (enabled, disabled) => format!("{}, and {disabled} disabled", count(enabled, "rule")),
    };
    fields.push(("lifecycle", lifecycle));
    for rule in &settings.notifications {
        let [id, destination, events, prefix, suffix] = rule_row(rule);
        let text = format!("{events} of {prefix}*{suffix} to {destination} (rule {id})");
        fields.push(("notification", text));
    }
    if settings.notifications.is_empty() {
        fields.push(("notification", "none".into()));
    }
    fields.extend(queue_fields(&settings.event_queue));
    fields
}

/// How many events wait, and why.
pub(super) fn queue_fields(queue: &EventQueue) -> Vec<(&'static str, String)> {
    let mut text = format!("{} of at most {}", queue.queued, queue.limit);
    text.extend(
        queue
            .oldest
            .iter()
            .map(|time| format!(", the oldest from {time}")),
    );
    let failures = (queue.failures.iter()).map(|one| {
        (
            "delivery fails",
            format!("{}: {}", one.destination, one.reason),
        )
    });
    [("queued events", text)]
        .into_iter()
        .chain(failures)
        .collect()
}

fn rule_row(rule: &NotificationRule) -> [String; 5] {
    let events = rule.events.iter().map(|event| {
        let group = EVENT_GROUPS.iter().find(|(_, full)| full == event);
        group.map_or(event.as_str(), |(short, _)| short)
    });
    [
        rule.id.clone().unwrap_or_default(),
        rule.destination.clone(),
        Vec::from_iter(events).join(","),
        rule.prefix.clone().unwrap_or_default(),
        rule.suffix.clone().unwrap_or_default(),
    ]
}

/// One row for each notification rule.
pub(super) fn rule_table(rules: &[NotificationRule]) -> String {
    let columns = [
        Left("ID", 16),
        Left("DESTINATION", 12),
        Left("EVENTS", 16),
        Left("PREFIX", 10),
        Left("SUFFIX", 0),
    ];
    render::table(columns, rules.iter().map(rule_row))
}

/// The lines that only some buckets have.
fn optional_fields(bucket: &Bucket, lock: Option<&ObjectLock>) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        (
            "locked",
            (lock.map(|lock| or_none(lock.protects.as_ref()))).unwrap_or_default(),
        ),
        ("data centres", bucket.data_centres.join(", ")),
        (
            "read-only",
            if bucket.read_only { "yes" } else { "" }.into(),
        ),
        (
            "Swift container",
            bucket.container.clone().unwrap_or_default(),
        ),
        ("description", bucket.description.clone()),
    ];
    fields.retain(|(_, text)| !text.is_empty());
    fields
}

/// What a deletion by force takes, such as `photos with its 2 objects (1 MiB)`.
pub(super) fn delete_subject(bucket: &Bucket) -> String {
    let snapshots = match bucket.snapshots {
        0 => String::new(),
        number => format!(" and {}", count(number, "snapshot")),
    };
    let contents = contents(bucket.totals);
    format!("{} with its {contents}{snapshots}", bucket.name)
}

fn contents(totals: BucketTotals) -> String {
    let objects = count(totals.objects, "object");
    let current = format!("{objects} ({})", ByteCount(totals.bytes));
    match totals.total_bytes.saturating_sub(totals.bytes) {
        0 => current,
        old => format!(
            "{current} and {} of old versions and unfinished uploads",
            ByteCount(old)
        ),
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::BucketUsage;

    use super::*;

    #[test]
    fn a_deletion_names_the_size_of_old_versions() {
        let usage = BucketUsage {
            objects: 0,
            bytes: 0,
            total_bytes: 3 << 20,
        };
        let text = contents(usage.into());
        assert!(
            text.ends_with("and 3 MiB of old versions and unfinished uploads"),
            "{text}"
        );
    }
}
