//! A bucket's versioning, policy, lifecycle and notifications, without an access key.
//!
//! Does not: merge concurrent changes. As in S3, a list of rules replaces the whole list, so a
//! caller that edits one uses [`AdminClient::if_unchanged`].

use hedgerow_protocol::{
    BucketChange, BucketConfigView, BucketReply, BucketRequest, EventQueueStatus,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Bucket, LifecycleRule, NotificationRule, VersioningState, unexpected};
use crate::{AdminClient, AdminError};

/// A bucket's settings, and where clients reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BucketSettings {
    /// The gateways of the nodes that answered.
    pub endpoints: Vec<BucketEndpoint>,
    /// Its versioning.
    pub versioning: VersioningState,
    /// Whether it has object lock, so that versioning cannot be suspended.
    pub object_lock: bool,
    /// Its bucket policy: a JSON document, as it was sent.
    pub policy: Option<String>,
    /// Its enabled lifecycle rules.
    pub lifecycle: Vec<LifecycleRule>,
    /// How many disabled rules an S3 client has stored. Setting the rules here removes them.
    pub disabled_lifecycle_rules: u32,
    /// Its notification rules.
    pub notifications: Vec<NotificationRule>,
    /// The destinations that those rules name, and that do not exist or are another tenant's.
    /// Removing the last rule for one of them discards the events that wait for it.
    pub missing_destinations: Vec<String>,
    /// Its undelivered events.
    pub event_queue: EventQueue,
    /// Settings that have no effect, and why; after a change, also what it has discarded.
    pub warnings: Vec<String>,
    /// The entity tag of these settings, for `If-Match` on a change of any of them.
    pub etag: String,
}

/// Where a gateway serves buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BucketEndpoint {
    /// `s3` or `swift`.
    pub protocol: String,
    /// Its base URL.
    pub url: String,
}

/// The events of a bucket that have not been delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct EventQueue {
    /// How many there are.
    pub queued: u64,
    /// At this many, changes that would cause an event are refused.
    pub limit: u32,
    /// The time of the oldest event whose delivery has been tried (RFC 3339).
    pub oldest: Option<String>,
    /// Each destination whose last attempt failed.
    pub failures: Vec<DeliveryFailure>,
}

/// Why a destination has not accepted an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DeliveryFailure {
    /// The destination's name.
    pub destination: String,
    /// The error of the last attempt.
    pub reason: String,
}

impl From<EventQueueStatus> for EventQueue {
    fn from(status: EventQueueStatus) -> Self {
        let failure = |(destination, reason)| DeliveryFailure {
            destination,
            reason,
        };
        Self {
            queued: status.queued,
            limit: status.limit,
            oldest: status.oldest.map(|time| time.to_string()),
            failures: status.failures.into_iter().map(failure).collect(),
        }
    }
}

impl From<BucketConfigView> for BucketSettings {
    fn from(view: BucketConfigView) -> Self {
        let etag = crate::etag::bucket_settings(&view);
        let missing_destinations = view.missing_destinations();
        let endpoints = view.endpoints.into_iter().map(|one| BucketEndpoint {
            protocol: one.protocol,
            url: one.url,
        });
        Self {
            etag,
            missing_destinations,
            endpoints: endpoints.collect(),
            versioning: view.versioning.into(),
            object_lock: view.has_object_lock,
            policy: view.policy,
            lifecycle: view.lifecycle.into_iter().map(Into::into).collect(),
            disabled_lifecycle_rules: view.disabled_lifecycle_rules,
            notifications: view.notifications.into_iter().map(Into::into).collect(),
            event_queue: view.events.into(),
            warnings: view.warnings,
        }
    }
}

/// The new value of one setting of a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BucketSetting {
    /// Enables or suspends versioning.
    Versioning(bool),
    /// Sets or removes the bucket policy.
    Policy(Option<String>),
    /// Replaces all lifecycle rules, disabled ones too.
    Lifecycle(Vec<LifecycleRule>),
    /// Replaces all notification rules.
    Notifications(Vec<NotificationRule>),
    /// Sets how many events may wait.
    EventQueueLimit(u32),
}

impl AdminClient {
    /// The settings of the bucket of this name.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn bucket_settings(&self, name: &str) -> Result<BucketSettings, AdminError> {
        let request = BucketRequest::ShowConfig { name: name.into() };
        Ok(self.bucket_config(request).await?.into())
    }

    /// Changes one setting of a bucket. Its policy does not bind this request.
    ///
    /// # Errors
    /// `Invalid`, `NotFound`, `Protected` if it is read-only, `Forbidden`, `NeedsUpgrade`, or no
    /// answer.
    pub async fn configure_bucket(
        &self,
        seen: &Bucket,
        setting: BucketSetting,
    ) -> Result<BucketSettings, AdminError> {
        let mut awaited = Vec::new();
        let change = match setting {
            BucketSetting::Versioning(is_enabled) => BucketChange::Versioning(is_enabled),
            BucketSetting::Policy(text) => BucketChange::Policy(text),
            BucketSetting::EventQueueLimit(limit) => BucketChange::EventQueueLimit(limit),
            BucketSetting::Lifecycle(rules) => {
                let rules = rules.into_iter().map(LifecycleRule::stored);
                BucketChange::Lifecycle(rules.collect::<Result<_, _>>()?)
            }
            BucketSetting::Notifications(rules) => {
                let name = seen.name.clone();
                let present = self
                    .bucket_config(BucketRequest::ShowConfig { name })
                    .await?;
                if present.events.queued > 0 {
                    awaited = present.missing_destinations();
                }
                let stored = |rule: NotificationRule| rule.stored(&present.notifications);
                BucketChange::Notifications(rules.into_iter().map(stored).collect())
            }
        };
        let bucket = seen.reference();
        let request = BucketRequest::Configure { bucket, change };
        let mut view = self.bucket_config(request).await?;
        awaited.retain(|name| view.notifications.iter().all(|it| it.destination != *name));
        view.warnings.extend(awaited.iter().map(|name| {
            format!("the events that waited for {name} are discarded, since it has no rule now")
        }));
        Ok(view.into())
    }

    async fn bucket_config(&self, request: BucketRequest) -> Result<BucketConfigView, AdminError> {
        match self.call_buckets(request).await? {
            BucketReply::Config(view) => Ok(*view),
            other => Err(unexpected(other)),
        }
    }
}
