//! A bucket's versioning, policy, lifecycle and notifications, for callers without an access key.
//!
//! A bucket's policy does not bind these requests, so they also undo one that locks its owner out.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{join, join_all};
use hedgerow_admin::etag;
use hedgerow_env::TenantId;
use hedgerow_namespace::events::Notifications;
use hedgerow_namespace::grants::POLICY;
use hedgerow_namespace::{Bucket, LIFECYCLE, SetPolicyError};
use hedgerow_protocol::{
    BucketChange, BucketConfig, BucketConfigView, BucketEntry, BucketRef, BucketReply, Expectation,
    Liveness, NodeReply, NodeRequest, ObjectEndpoint, ObjectError, Roles,
};

use super::Buckets;
use crate::admin::cluster::check_expected;
use crate::control::AdminError;

fn view_of(entry: &BucketEntry, config: &BucketConfig) -> Result<BucketConfigView, ObjectError> {
    let mut view = BucketConfigView::new(BucketRef {
        name: entry.disk.record.name.clone(),
        disk: entry.disk.record.disk,
    });
    (view.versioning, view.has_object_lock) = (config.versioning, config.has_object_lock());
    view.policy = config.documents.get(POLICY).cloned();
    view.lifecycle.clone_from(&config.expiry);
    let written = config.documents.get(LIFECYCLE).map_or("", String::as_str);
    let disabled = written.matches("<Status>Disabled<").count();
    view.disabled_lifecycle_rules = u32::try_from(disabled).unwrap_or(u32::MAX);
    let notifications = Notifications::of(config)?;
    (view.events.limit, view.notifications) = (notifications.queue_limit, notifications.rules);
    Ok(view)
}

async fn apply(bucket: &Bucket, change: BucketChange) -> Result<(), AdminError> {
    match change {
        BucketChange::Versioning(is_enabled) => match bucket.set_versioning(is_enabled).await {
            Err(ObjectError::Locked) => Err(AdminError::invalid("object lock needs versioning")),
            set => Ok(set?),
        },
        BucketChange::Policy(Some(text)) => match bucket.set_policy(&text).await {
            Ok(()) => Ok(()),
            Err(SetPolicyError::Bucket(error)) => Err(error.into()),
            Err(SetPolicyError::Policy(error)) => Err(AdminError::wrong_policy(error)),
        },
        BucketChange::Policy(None) => Ok(bucket.remove_policy().await?),
        BucketChange::Lifecycle(rules) => Ok(bucket.set_lifecycle(rules).await?),
        BucketChange::Notifications(rules) => Ok(bucket.set_notifications(rules, None).await?),
        BucketChange::EventQueueLimit(limit) => Ok(bucket.set_event_queue_limit(limit).await?),
    }
}

impl Buckets {
    pub(super) async fn configure_bucket(
        &self,
        owner: Option<TenantId>,
        seen: &BucketRef,
        change: BucketChange,
        expected: &Expectation,
    ) -> Result<BucketReply, AdminError> {
        let entry = self.lookup.bucket_seen(owner, seen).await?;
        let mut bucket = self
            .holders
            .objects()?
            .describe(Arc::new(entry.clone()))
            .await?;
        if expected.is_given() {
            let tag = etag::bucket_settings(&view_of(&entry, bucket.config())?);
            check_expected(expected, &format!("a setting of {}", seen.name), &[tag])?;
            bucket = bucket.pinned();
        }
        apply(&bucket, change).await?;
        let shown = self.show_bucket_config(owner, entry).await;
        shown.map_err(|error| AdminError::Unknown(error.text().into()))
    }

    pub(super) async fn show_bucket_config(
        &self,
        owner: Option<TenantId>,
        entry: BucketEntry,
    ) -> Result<BucketReply, AdminError> {
        let (view, endpoints) = join(self.bucket_config(entry), self.object_endpoints()).await;
        let mut view = view?;
        view.endpoints = endpoints;
        if owner.is_some() {
            // The reasons name the addresses of destinations.
            for (_, reason) in &mut view.events.failures {
                *reason = "it does not accept them; an operator can see why".into();
            }
        }
        Ok(BucketReply::Config(Box::new(view)))
    }

    async fn bucket_config(&self, entry: BucketEntry) -> Result<BucketConfigView, AdminError> {
        if let Some(standby) = entry.disk.options.standby() {
            let rows = Box::pin(self.guards.present_access(&entry.disk.record)).await?;
            let mut view = view_of(&entry, rows.config())?;
            view.warnings.push(standby.refusal(&entry.disk.record.name));
            return Ok(view);
        }
        let bucket = self.holders.objects()?.describe(Arc::new(entry)).await?;
        let mut view = view_of(bucket.entry(), bucket.config())?;
        view.events = bucket.event_queue().await?;
        let missing = missing_destinations(&bucket).await?;
        view.warnings = missing.iter().map(|name| waiting_for(name)).collect();
        view.set_missing_destinations(&missing);
        Ok(view)
    }

    /// Those of the proxies that are up and answer in time.
    async fn object_endpoints(&self) -> Vec<ObjectEndpoint> {
        let view = self.groups.directory().view();
        let mut asked = Vec::new();
        for node in &view.topology.nodes {
            if node.roles.contains(Roles::PROXY) && view.liveness_of(node) == Liveness::Up {
                asked.push(self.cluster.ask_node(node, &NodeRequest::ObjectEndpoints));
            }
        }
        let mut all = BTreeSet::new();
        for reply in join_all(asked).await {
            if let Some(NodeReply::ObjectEndpoints(endpoints)) = reply {
                all.extend(endpoints);
            }
        }
        all.into_iter().collect()
    }
}

/// The destinations that the bucket's rules name in vain.
pub(super) async fn missing_destinations(bucket: &Bucket) -> Result<Vec<String>, ObjectError> {
    let settings = Notifications::of(bucket.config())?;
    bucket.missing_destinations(&settings).await
}

/// The warning of a missing destination.
pub(super) fn waiting_for(name: &str) -> String {
    format!(
        "its events for {name} wait, because that destination does not exist or is another \
         tenant's: have an admin define it, or remove its rules to discard them"
    )
}
