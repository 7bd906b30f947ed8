//! The settings of a bucket that both S3 clients and operators change, with their checks.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_iam::{BucketPolicy, POLICY_BYTES_MAX, PolicyError, key_path};
use hedgerow_protocol::{
    BucketConfig, ExpiryRule, NotificationRule, OBJECT_KEY_BYTES_MAX, ObjectError, Versioning,
    check_label,
};
use serde_json::json;

use crate::Bucket;
use crate::events::Notifications;
use crate::grants::{POLICY, POLICY_KEYS, POLICY_TENANTS, blocks_public_policies};

/// The document that has all lifecycle rules as an S3 client sent them, the disabled ones too.
pub const LIFECYCLE: &str = "s3.lifecycle";
/// As in S3.
const LIFECYCLE_RULES_MAX: usize = 1000;
const RULE_ID_BYTES_MAX: usize = 255;
const DAY_MS: u64 = 86_400_000;
/// 9999-12-31, the last date that S3's documents can state.
const DATE_MAX_MS: u64 = 253_402_214_400_000;

/// Why a policy was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetPolicyError {
    /// The document is refused.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The bucket does not take it.
    #[error(transparent)]
    Bucket(#[from] ObjectError),
}

impl Bucket {
    /// Enables or suspends versioning.
    ///
    /// # Errors
    /// [`ObjectError::Locked`] if the bucket's object lock needs versioning.
    pub async fn set_versioning(&self, is_enabled: bool) -> Result<(), ObjectError> {
        let edit = |config: &mut BucketConfig| {
            config.versioning = match is_enabled {
                true => Versioning::Enabled,
                false if config.has_object_lock() => return Err(ObjectError::Locked),
                false => Versioning::Suspended,
            };
            Ok(())
        };
        self.configure(edit).await
    }

    /// Stores a policy, with the ids that its tenants and keys have now. A missing tenant or key is
    /// refused unless the present policy names it too; it then gets no id, and is granted nothing.
    ///
    /// # Errors
    /// [`SetPolicyError`].
    pub async fn set_policy(&self, text: &str) -> Result<(), SetPolicyError> {
        if text.len() > POLICY_BYTES_MAX {
            let text = format!("a bucket's policy has at most {POLICY_BYTES_MAX} bytes");
            return Err(PolicyError::TooLarge(text).into());
        }
        let text = text.trim_start_matches('\u{feff}');
        let policy = BucketPolicy::parse(text)?;
        let present = self.config().documents.get(POLICY);
        let present = present.and_then(|text| BucketPolicy::parse(text).ok());
        let present = present.as_ref();
        policy.check_replacing(&self.entry().disk.record.name, present)?;
        let tenants = self.tenant_ids(&policy, present).await?;
        let documents = [
            (POLICY.to_owned(), text.to_owned()),
            (POLICY_TENANTS.into(), tenants),
            (POLICY_KEYS.into(), self.key_ids(&policy, present).await?),
        ];
        let edit = |config: &mut BucketConfig| {
            if policy.is_public() && blocks_public_policies(config) {
                let text = "the bucket blocks public policies";
                return Err(ObjectError::Denied(text.into()));
            }
            config.documents.extend(documents.clone());
            Ok(())
        };
        Ok(self.configure(edit).await?)
    }

    /// Removes its policy.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn remove_policy(&self) -> Result<(), ObjectError> {
        let edit = |config: &mut BucketConfig| {
            let names = [POLICY, POLICY_TENANTS, POLICY_KEYS];
            (config.documents).retain(|name, _| !names.contains(&name.as_str()));
            Ok(())
        };
        self.configure(edit).await
    }

    async fn tenant_ids(
        &self,
        policy: &BucketPolicy,
        present: Option<&BucketPolicy>,
    ) -> Result<String, SetPolicyError> {
        let kept = present.map(BucketPolicy::named_tenants).unwrap_or_default();
        let mut ids = BTreeMap::new();
        for name in policy.named_tenants() {
            let wanted = Some(name).filter(|name| *name != "none");
            let account = match wanted.map(|name| check_label("tenant", name, "")) {
                Some(Err(_)) => None,
                _ => self.store().service().account(wanted).await?,
            };
            if let Some(account) = account {
                ids.insert(name, account.tenant);
            } else if !kept.contains(name) {
                let text = format!("invalid principal: no tenant is called {name:?}");
                return Err(PolicyError::Malformed(text).into());
            }
        }
        Ok(json!(ids).to_string())
    }

    async fn key_ids(
        &self,
        policy: &BucketPolicy,
        present: Option<&BucketPolicy>,
    ) -> Result<String, SetPolicyError> {
        let kept = present.map(BucketPolicy::favoured_keys).unwrap_or_default();
        let (wanted, mut ids) = (policy.favoured_keys(), BTreeMap::new());
        if !wanted.is_empty() {
            let keys = self.store().service().access_keys().await?;
            ids.extend(keys.into_iter().map(|key| (key_path(&key), key.id)));
            ids.retain(|path, _| wanted.contains(path));
        }
        if let Some(missing) = wanted.difference(&kept).find(|it| !ids.contains_key(*it)) {
            let text = format!("invalid principal: there is no access key {missing:?}");
            return Err(PolicyError::Malformed(text).into());
        }
        Ok(json!(ids).to_string())
    }

    /// Replaces all lifecycle rules with these enabled ones.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn set_lifecycle(&self, mut rules: Vec<ExpiryRule>) -> Result<(), ObjectError> {
        rules.iter_mut().for_each(|it| self.give_id(&mut it.id));
        check_lifecycle(&rules).map_err(ObjectError::Invalid)?;
        let edit = |config: &mut BucketConfig| {
            config.documents.remove(LIFECYCLE);
            config.expiry.clone_from(&rules);
            Ok(())
        };
        self.configure(edit).await
    }

    /// Replaces all notification rules. Queued events are still delivered, if their destination
    /// exists.
    ///
    /// # Errors
    /// [`ObjectError::Invalid`] for a wrong rule, or a destination that the bucket may not use.
    pub async fn set_notifications(
        &self,
        mut rules: Vec<NotificationRule>,
        region: Option<&str>,
    ) -> Result<(), ObjectError> {
        rules.iter_mut().for_each(|it| self.give_id(&mut it.id));
        let wanted = Notifications {
            rules,
            ..Notifications::default()
        };
        wanted.check().map_err(ObjectError::Invalid)?;
        let present = Notifications::of(self.config())?;
        if wanted.rules.is_empty() && present.rules.is_empty() {
            return Ok(());
        }
        // A rule whose destination has gone must not keep the other rules from being edited.
        let mut missing = self.missing_destinations(&wanted).await?;
        missing.retain(|name| !present.destinations().contains(name.as_str()));
        if let Some(name) = missing.first() {
            return Err(ObjectError::Invalid(format!(
                "this bucket has no destination called {name}: an admin defines one with \
                 `hedgerow destination set`"
            )));
        }
        let edit = |settings: &mut Notifications| {
            settings.rules.clone_from(&wanted.rules);
            if let Some(region) = region {
                settings.region = region.into();
            }
        };
        self.edit_notifications(edit).await
    }

    /// Sets how many undelivered events it holds.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn set_event_queue_limit(&self, limit: u32) -> Result<(), ObjectError> {
        (self.edit_notifications(|settings| settings.queue_limit = limit)).await
    }

    /// The destinations of `settings` that do not exist, or are another tenant's.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn missing_destinations(
        &self,
        settings: &Notifications,
    ) -> Result<Vec<String>, ObjectError> {
        let (owner, mut missing) = (self.entry().disk.record.tenant, Vec::new());
        for name in settings.destinations() {
            let found = self.store().service().destination(name).await?;
            if !found.is_some_and(|destination| destination.serves(owner)) {
                missing.push(name.to_owned());
            }
        }
        Ok(missing)
    }

    async fn edit_notifications(
        &self,
        edit: impl Fn(&mut Notifications) + Send + Sync,
    ) -> Result<(), ObjectError> {
        let random = self.store().env().random("event-queue").bits();
        let edit = |config: &mut BucketConfig| {
            let mut settings = Notifications::of(config)?;
            edit(&mut settings);
            settings.check().map_err(ObjectError::Invalid)?;
            settings.store(config, random);
            Ok(())
        };
        self.configure(edit).await
    }

    fn give_id(&self, id: &mut String) {
        if id.is_empty() {
            *id = format!("{:016x}", self.store().env().random("rule-id").bits());
        }
    }
}

/// Allows what S3's `PutBucketLifecycleConfiguration` would.
fn check_lifecycle(rules: &[ExpiryRule]) -> Result<(), String> {
    if rules.len() > LIFECYCLE_RULES_MAX {
        return Err(format!(
            "a bucket has at most {LIFECYCLE_RULES_MAX} lifecycle rules"
        ));
    }
    let mut ids = BTreeSet::new();
    for rule in rules {
        if rule.id.len() > RULE_ID_BYTES_MAX || !ids.insert(&rule.id) {
            return Err(format!(
                "a rule's id is unique and has at most {RULE_ID_BYTES_MAX} bytes"
            ));
        }
        check_lifecycle_rule(rule)
            .map_err(|text| format!("lifecycle rule {:?}: {text}", rule.id))?;
    }
    Ok(())
}

fn check_lifecycle_rule(rule: &ExpiryRule) -> Result<(), String> {
    let periods = [rule.days, rule.noncurrent_days, rule.upload_days];
    let is_count = |number: &u32| *number > 0 && i32::try_from(*number).is_ok();
    let ways = [rule.days.is_some(), rule.date.is_some(), rule.lone_markers];
    let ways = ways.into_iter().filter(|is_given| *is_given).count();
    let is_selective = !rule.tags.is_empty() || rule.larger_than.or(rule.smaller_than).is_some();
    Err(if rule.prefix.len() > OBJECT_KEY_BYTES_MAX {
        format!("a prefix has at most {OBJECT_KEY_BYTES_MAX} bytes")
    } else if !periods.iter().flatten().all(is_count) || !is_count(&rule.noncurrent_kept.max(1)) {
        format!("a number of days or versions is 1 to {}", i32::MAX)
    } else if (rule.date).is_some_and(|date| date.0 % DAY_MS != 0 || date.0 > DATE_MAX_MS) {
        "the date must be midnight UTC, before the year 10000".into()
    } else if ways > 1 {
        "choose one of an age, a date, and the removal of delete markers".into()
    } else if ways == 0 && periods.iter().all(Option::is_none) {
        "it needs something to delete".into()
    } else if rule.noncurrent_kept > 0 && rule.noncurrent_days.is_none() {
        "versions to keep need an age for the other noncurrent versions".into()
    } else if is_selective && (rule.lone_markers || rule.upload_days.is_some()) {
        "uploads and delete markers cannot be chosen by tag or size".into()
    } else {
        return Ok(());
    })
}
