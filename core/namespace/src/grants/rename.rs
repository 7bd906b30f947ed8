//! What a bucket loses when it is undeleted under another name: as much as a restore under that name.
//!
//! Invariant: it loses that once for each new name, so what its owner sets afterwards stays.

use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_protocol::BucketConfig;

use super::policy;
use crate::events::Notifications;

/// The document that names the bucket and the last of its renames that was applied.
const RENAMED: &str = "renamed";

/// Removes each `Allow` that names the bucket's new `name`, since it was meant for another bucket,
/// and the notification rules, whose receivers expect the former name. `rename` is the bucket's id
/// and the generation at which it got that name. Returns false if this was done before.
pub fn apply_rename(
    config: &mut BucketConfig,
    name: &str,
    (bucket, generation): (VirtualDiskId, Generation),
) -> bool {
    let mark = format!("{} {}", bucket.0, generation.0);
    if config.documents.get(RENAMED) == Some(&mark) {
        return false;
    }
    config.documents.insert(RENAMED.into(), mark);
    policy::drop_allows_for(&mut config.documents, name);
    super::handover::drop_notification_rules(config);
    true
}

/// What [`apply_rename`] takes from `config`, for whoever has renamed `former` to `name`.
#[must_use]
pub fn rename_warnings(config: &BucketConfig, former: &str, name: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if Notifications::of(config).is_ok_and(|it| !it.rules.is_empty()) {
        warnings.push(format!(
            "{name} has none of the notification rules of {former}"
        ));
    }
    let mut documents = config.documents.clone();
    policy::drop_allows_for(&mut documents, name);
    if documents != config.documents {
        warnings.push(format!(
            "the policy of {name} has lost the Allow statements that name {name}: they were meant \
             for another bucket"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowing(bucket: &str) -> String {
        let statement = serde_json::json!({
            "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": format!("arn:aws:s3:::{bucket}/*"),
        });
        serde_json::json!({ "Statement": [statement] }).to_string()
    }

    #[test]
    fn a_new_name_revives_no_grant_and_takes_none_that_is_set_later() {
        let (mut config, rename) = (BucketConfig::default(), (VirtualDiskId(7), Generation(5)));
        (config.documents).insert(policy::POLICY.into(), allowing("site"));
        assert_eq!(rename_warnings(&config, "copy", "site").len(), 1);
        assert!(apply_rename(&mut config, "site", rename));
        assert!(!config.documents.contains_key(policy::POLICY));

        (config.documents).insert(policy::POLICY.into(), allowing("site"));
        assert!(!apply_rename(&mut config, "site", rename));
        assert!(config.documents.contains_key(policy::POLICY));
    }
}
