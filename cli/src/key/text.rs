//! Access keys as text for people.

use hedgerow_admin::AccessKey;
use hedgerow_env::WallTime;

use crate::render::Column::Left;
use crate::render::{self, printable};

/// Begins with `verb`, and says what the key reaches.
pub(super) fn announcement(verb: &str, key: &AccessKey) -> String {
    let may = if key.read_only { "reads" } else { "opens" };
    let buckets = match &key.tenant {
        _ if !key.buckets.is_empty() => key.buckets.join(", "),
        Some(tenant) => format!("the buckets of the tenant {tenant}"),
        None => "the buckets that have no tenant".to_owned(),
    };
    let mut text = format!("{verb} the access key {}, which {may} {buckets}", key.name);
    if key.policy.is_some() {
        text.push_str(" as far as its policy allows");
    }
    text.extend(key.expires.iter().map(|time| format!(" until {time}")));
    text
}

fn access(key: &AccessKey) -> String {
    let is_limited = !key.buckets.is_empty() || key.policy.is_some();
    String::from(match (key.read_only, is_limited) {
        _ if key.suspended => "suspended",
        (true, _) => "read-only",
        (false, true) => "limited",
        (false, false) => "full",
    })
}

fn expiry(key: &AccessKey, now: WallTime) -> String {
    match &key.expires {
        // Times of one format sort as text.
        Some(time) if *time <= now.to_string() => format!("{time} (expired)"),
        Some(time) => time.clone(),
        None => "never".into(),
    }
}

fn or_none(text: Option<&str>) -> String {
    text.unwrap_or("none").to_owned()
}

/// One row for each key.
pub(super) fn table(keys: &[AccessKey], now: WallTime) -> String {
    let columns = [
        Left("NAME", 12),
        Left("ID", 20),
        Left("TENANT", 9),
        Left("CLASS", 8),
        Left("ACCESS", 10),
        Left("CREATED", 24),
        Left("CREATED BY", 10),
        Left("LAST USED", 9),
        Left("EXPIRES", 7),
        Left("LIMITS", 0),
    ];
    let row = |key: &AccessKey| {
        let mut limits = key.buckets.clone();
        limits.extend(key.policy.as_ref().map(|_| "a policy".into()));
        limits.extend(key.issuer.as_ref().map(|url| format!("role for {url}")));
        let limits = limits.join(", ");
        [
            key.name.clone(),
            key.id.clone(),
            or_none(key.tenant.as_deref()),
            or_none(key.class.as_deref()),
            access(key),
            key.created_at.clone(),
            key.created_by.clone(),
            render::last_use(key.last_used_at.as_deref()),
            expiry(key, now),
            or_none(Some(&*limits).filter(|text| !text.is_empty())),
        ]
    };
    render::table(columns, keys.iter().map(row))
}

/// Everything that is known of a key.
pub(super) fn details(key: &AccessKey, now: WallTime) -> String {
    let mut fields = vec![
        ("name", key.name.clone()),
        ("id", key.id.clone()),
        ("tenant", or_none(key.tenant.as_deref())),
        ("class", or_none(key.class.as_deref())),
        ("access", access(key)),
    ];
    fields.extend(
        key.buckets
            .iter()
            .map(|scope| ("limited to", scope.clone())),
    );
    fields.push(("expires", expiry(key, now)));
    fields.extend(key.issuer.clone().map(|url| ("issuer", url)));
    fields.extend(key.subjects.iter().map(|one| ("subject", one.clone())));
    fields.extend(key.role_arn.clone().map(|arn| ("role", arn)));
    fields.push((
        "created",
        format!("{} by {}", key.created_at, key.created_by),
    ));
    fields.push(("last used", render::last_use(key.last_used_at.as_deref())));
    let Some(policy) = &key.policy else {
        fields.push(("policy", "none".into()));
        return render::fields(fields);
    };
    let document = serde_json::from_str::<serde_json::Value>(policy);
    let policy = document.map_or_else(|_| policy.clone(), |document| format!("{document:#}"));
    let lines = policy
        .lines()
        .map(|line| format!("\n  {}", printable(line)));
    format!(
        "{}\npolicy{}",
        render::fields(fields),
        String::from_iter(lines)
    )
}
