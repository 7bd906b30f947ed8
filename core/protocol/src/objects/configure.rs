//! The settings of a bucket that operators change without an access key.

use serde::{Deserialize, Serialize};

use crate::{BucketRef, EventQueueStatus, ExpiryRule, Extensions, NotificationRule, Versioning};

/// Of a [`BucketConfigView`]: names in UTF-8, one on each line.
const TAG_MISSING_DESTINATIONS: u16 = 460;

/// Replaces one setting of a bucket, as the S3 operation for that setting does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketChange {
    /// Enables or suspends versioning.
    Versioning(bool),
    /// Sets or removes the bucket policy.
    Policy(Option<String>),
    /// Replaces all lifecycle rules, disabled ones too.
    Lifecycle(Vec<ExpiryRule>),
    /// Replaces all notification rules.
    Notifications(Vec<NotificationRule>),
    /// Sets how many events may wait: 1 to [`crate::EVENT_QUEUE_MAX`].
    EventQueueLimit(u32),
}

/// Where a node serves buckets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectEndpoint {
    /// `s3` or `swift`.
    pub protocol: String,
    /// Its base URL.
    pub url: String,
}

/// A bucket's settings, and where clients reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BucketConfigView {
    /// The bucket.
    pub bucket: BucketRef,
    /// Those of the nodes that answered, sorted.
    pub endpoints: Vec<ObjectEndpoint>,
    /// Its versioning.
    pub versioning: Versioning,
    /// Versioning cannot be suspended.
    pub has_object_lock: bool,
    /// Its policy, as it was sent.
    pub policy: Option<String>,
    /// Its lifecycle rules that are enabled.
    pub lifecycle: Vec<ExpiryRule>,
    /// How many disabled ones an S3 client has stored.
    pub disabled_lifecycle_rules: u32,
    /// Its notification rules.
    pub notifications: Vec<NotificationRule>,
    /// Its undelivered events.
    pub events: EventQueueStatus,
    /// Settings that have no effect, and why.
    pub warnings: Vec<String>,
    /// Later fields: [`BucketConfigView::missing_destinations`].
    pub extensions: Extensions,
}

impl BucketConfigView {
    /// That of a bucket without settings.
    #[must_use]
    pub fn new(bucket: BucketRef) -> Self {
        Self {
            bucket,
            endpoints: Vec::new(),
            versioning: Versioning::Off,
            has_object_lock: false,
            policy: None,
            lifecycle: Vec::new(),
            disabled_lifecycle_rules: 0,
            notifications: Vec::new(),
            events: EventQueueStatus::default(),
            warnings: Vec::new(),
            extensions: Extensions::default(),
        }
    }

    /// The destinations that its rules name, and that do not exist or are another tenant's.
    #[must_use]
    pub fn missing_destinations(&self) -> Vec<String> {
        let names = self.extensions.get(TAG_MISSING_DESTINATIONS);
        let names = String::from_utf8_lossy(names.unwrap_or_default());
        names.lines().map(str::to_owned).collect()
    }

    /// Sets [`BucketConfigView::missing_destinations`].
    pub fn set_missing_destinations(&mut self, names: &[String]) {
        let lines = names.join("\n").into_bytes();
        self.extensions.set(TAG_MISSING_DESTINATIONS, lines);
    }
}
