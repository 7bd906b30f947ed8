//! Connects held buckets to the destinations of their events, and reports queues that do not drain.
//!
//! Invariant: a bucket reaches only a destination that serves its present owner.
//! Does not: speak HTTP. The binary and the simulator each install a [`WebhookSender`].

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, VirtualDiskId, WallTime};
use hedgerow_namespace::events::{Destination, FoundDestination};
use hedgerow_protocol::{Condition, ConditionCause, DestinationRecord, EventQueueStatus, Webhook};

use super::catalog::Catalog;

/// An event that has waited this long is reported. A receiver's restart takes less.
const LATE_SECONDS: u64 = 30;

/// Posts events to webhooks. A node without one keeps its buckets' events queued.
pub trait WebhookSender: Send + Sync {
    /// Posts the JSON `message`, within a bounded time. An error has no secret of the webhook.
    fn post<'a>(&'a self, to: &'a Webhook, message: Bytes) -> BoxFuture<'a, Result<(), String>>;
}

/// The sender of a node, once its process has installed one.
#[derive(Clone, Default)]
pub(crate) struct Webhooks(Arc<OnceLock<Arc<dyn WebhookSender>>>);

impl Webhooks {
    pub(crate) fn install(&self, sender: Arc<dyn WebhookSender>) {
        self.0.get_or_init(|| sender);
    }

    pub(crate) async fn post(&self, to: &Webhook, message: Bytes) -> Result<(), String> {
        let sender = self.0.get().ok_or("this node cannot call webhooks")?;
        sender.post(to, message).await
    }
}

/// Finds destinations for the buckets that a node holds.
pub(super) struct Destinations {
    pub(super) catalog: Arc<Catalog>,
    pub(super) webhooks: Webhooks,
}

struct Found {
    record: Arc<DestinationRecord>,
    owner: String,
    webhooks: Webhooks,
}

impl Destinations {
    /// The destination `name` as the bucket `disk` may use it now.
    pub(super) async fn find(
        &self,
        (disk, bucket): (VirtualDiskId, &str),
        name: &str,
    ) -> FoundDestination {
        let entry = self.catalog.find(bucket, false).await;
        let entry = entry.map_err(|error| error.to_string())?;
        if entry.disk.record.disk != disk {
            return Err("another bucket has the name".into());
        }
        // Events are discarded for what the root says now, and never for a cached answer.
        let owner = entry.disk.record.tenant;
        let (record, entry) = match self.catalog.destination(name).await {
            Ok(Some(record)) if record.view.serves(owner) => (record, entry),
            Ok(Some(_)) => {
                let entry = self.catalog.find(bucket, true).await;
                let entry = entry.map_err(|error| error.to_string())?;
                let view = self.catalog.destination_view(name).await;
                let view = view.map_err(|error| error.to_string())?;
                return match view.is_some_and(|view| view.serves(entry.disk.record.tenant)) {
                    true => Err("the destination or the bucket's owner has just changed".into()),
                    false => Ok(None),
                };
            }
            Ok(None) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        Ok(Some(Box::new(Found {
            record,
            owner: entry.disk.labels().tenant.unwrap_or_else(|| "none".into()),
            webhooks: self.webhooks.clone(),
        })))
    }
}

impl Destination for Found {
    fn post(&self, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.webhooks.post(&self.record.webhook, message))
    }

    fn owner(&self) -> &str {
        &self.owner
    }
}

/// The undelivered events of a bucket that is held here.
pub(crate) struct EventQueue {
    pub(crate) disk: VirtualDiskId,
    pub(crate) bucket: String,
    pub(crate) status: EventQueueStatus,
}

impl EventQueue {
    /// For how long its oldest event has waited.
    pub(crate) fn waited_seconds(&self, now: WallTime) -> u64 {
        (self.status.oldest).map_or(0, |oldest| now.0.saturating_sub(oldest.0) / 1000)
    }

    /// A warning once its events are late, and a critical condition while it refuses changes.
    pub(crate) fn condition(&self, node: &str, now: WallTime) -> Option<Condition> {
        let (status, seconds) = (&self.status, self.waited_seconds(now));
        let is_full = status.queued >= u64::from(status.limit);
        // A small queue is also full for moments while its destination keeps up.
        if seconds < LATE_SECONDS && (!is_full || status.failures.is_empty()) {
            return None;
        }
        let mut detail = format!("{} of at most {} events wait", status.queued, status.limit);
        for (destination, reason) in &status.failures {
            detail.extend(["; ", destination, ": ", reason]);
        }
        let mut condition = Condition::new(ConditionCause::EVENTS, node, seconds, &detail);
        (condition.is_critical, condition.disk) = (is_full, Some((self.disk, self.bucket.clone())));
        Some(condition)
    }
}
