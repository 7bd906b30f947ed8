//! Alerts: the conditions of a cluster that need a person, and the webhook that receives them.
//!
//! Invariant: an alert keeps its id for as long as its condition lasts, while its message may change.
//! Does not: remember anything, or post to the webhook (`hedgerow-api` does).

use hedgerow_env::{ByteCount, WallTime};
use hedgerow_protocol::{
    AdminReply, AdminRequest, AlertsRequest, NodeState, WebhookDelivery, WebhookRecord, WebhookUrl,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::healing::counted;
use crate::{AdminClient, AdminError, AlertKind, ClusterStatus, Node, Pool, PoolState};

/// How urgent an alert is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are affected.
    Critical,
    /// Clients are served, but may soon not be.
    Warning,
}

/// A condition that needs a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Alert {
    /// `kind` or `kind:subject`; the same for as long as the condition lasts.
    pub id: String,
    /// What it is about.
    pub kind: AlertKind,
    /// How urgent it is.
    pub severity: Severity,
    /// The node, pool, disk, certificate, tenant, mirror or peer; empty for the whole cluster.
    pub subject: String,
    /// The condition, in a sentence.
    pub message: String,
}

impl Alert {
    /// An alert, with the id that its kind and subject give.
    #[must_use]
    pub fn new(kind: AlertKind, severity: Severity, subject: &str, message: String) -> Self {
        Self {
            id: match subject {
                "" => kind.name().into(),
                _ => format!("{}:{subject}", kind.name()),
            },
            kind,
            severity,
            subject: subject.into(),
            message,
        }
    }
}

/// The alerts that `status` gives cause for, the most urgent first.
pub(crate) fn firing(status: &ClusterStatus, now: WallTime) -> Vec<Alert> {
    let nodes = status
        .nodes
        .iter()
        .filter_map(|node| node_down(status, node));
    let mut alerts: Vec<Alert> = nodes.chain(status.pools.iter().filter_map(space)).collect();
    // Raised when the status was made, from reports that it does not keep.
    let is_skew = |alert: &&Alert| alert.kind == AlertKind::ClockSkew;
    alerts.extend(status.alerts.iter().filter(is_skew).cloned());
    alerts.extend(availability(status));
    alerts.extend(crate::conditions::alerts(status).cloned());
    alerts.extend(copies(status));
    alerts.extend(crate::erasure::alerts(status));
    alerts.extend(crate::upgrade::unfinished(status));
    alerts.extend(crate::expiry::alerts(status, now));
    alerts.extend(crate::issued::alert(status));
    let is_of_schedule = |alert: &&Alert| {
        use AlertKind::{BackupFailed, BackupOverdue, SnapshotsRefused};
        matches!(alert.kind, SnapshotsRefused | BackupFailed | BackupOverdue)
    };
    alerts.extend(status.alerts.iter().filter(is_of_schedule).cloned());
    alerts.sort_by_key(|alert| (alert.severity, alert.kind));
    alerts
}

/// The alert for a tenant whose quota has no room for its scheduled snapshots.
pub(crate) fn snapshots_refused(tenant: &str) -> Alert {
    let message = format!(
        "the quota of tenant {tenant} has no room for the scheduled snapshots of the disks that \
         `hedgerow tenant show {tenant}` names: delete snapshots, or raise the quota"
    );
    Alert::new(
        AlertKind::SnapshotsRefused,
        Severity::Warning,
        tenant,
        message,
    )
}

fn node_down(status: &ClusterStatus, node: &Node) -> Option<Alert> {
    let is_expected = node.maintenance || node.drained || node.replaced_by.is_some();
    // A draining node stays `draining` when it stops, and then only its silence shows.
    let is_silent = node.state == NodeState::Draining && status.silent_nodes.contains(&node.name);
    let is_down = node.state == NodeState::Down || is_silent;
    let message = format!("node {} is down", node.name);
    (is_down && !is_expected)
        .then(|| Alert::new(AlertKind::NodeDown, Severity::Warning, &node.name, message))
}

fn space(pool: &Pool) -> Option<Alert> {
    let (kind, severity, condition) = match (pool.state, &pool.reason) {
        (_, Some(reason)) => {
            let condition = format!("has failed: {reason}");
            (AlertKind::PoolFailed, Severity::Warning, condition)
        }
        (PoolState::Full, _) if !pool.draining => {
            let condition = "is full and refuses writes".to_owned();
            (AlertKind::NearlyFull, Severity::Critical, condition)
        }
        _ => {
            let percent = pool
                .used_percent
                .filter(|used| *used >= pool.warning_percent)?;
            let left = ByteCount(pool.available_bytes?);
            let condition = format!("is {percent}% full, with {left} left");
            (AlertKind::NearlyFull, Severity::Warning, condition)
        }
    };
    let message = format!("pool {} of node {} {condition}", pool.label(), pool.node);
    let subject = format!("{}/{}", pool.node, pool.label());
    Some(Alert::new(kind, severity, &subject, message))
}

fn availability(status: &ClusterStatus) -> Vec<Alert> {
    let mut alerts = Vec::new();
    if !status.silent_groups.is_empty() {
        let shards = counted(status.silent_groups.len() as u64, "metadata shard");
        let message = format!("no leader answers for {shards}: I/O to part of every disk stalls");
        alerts.push(Alert::new(
            AlertKind::NoQuorum,
            Severity::Critical,
            "shards",
            message,
        ));
    }
    let disks = status.disk_health.iter().flatten();
    let mut outages = disks.filter_map(|disk| Some((&disk.name, disk.copies.outage()?)));
    if let Some((name, outage)) = outages.next() {
        let message = match outages.count() as u64 {
            0 => format!("disk {name}: {outage}"),
            more => format!(
                "disk {name}: {outage}; some I/O also waits on {}",
                counted(more, "more disk")
            ),
        };
        alerts.push(Alert::new(
            AlertKind::DataUnavailable,
            Severity::Critical,
            "",
            message,
        ));
    }
    alerts
}

fn copies(status: &ClusterStatus) -> Vec<Alert> {
    let warning = |kind, message| Alert::new(kind, Severity::Warning, "", message);
    let mut alerts = Vec::new();
    // The last copy of a write that was just acknowledged is on its way, and is no cause for alarm.
    let disks = status.disk_health.iter().flatten();
    if status.under_replicated_bytes > disks.map(|disk| disk.copies.in_flight_bytes).sum() {
        let message = format!(
            "{} is under-replicated",
            ByteCount(status.under_replicated_bytes)
        );
        alerts.push(warning(AlertKind::UnderReplicated, message));
    }
    let mut disks = status.disk_health.iter().flatten();
    if let Some((name, loss)) = disks.find_map(|disk| Some((&disk.name, disk.copies.loss()?))) {
        alerts.push(warning(AlertKind::DataLost, format!("disk {name}: {loss}")));
    }
    if status.damaged > 0 {
        let message = format!("damaged copies await repair: {}", status.damaged);
        alerts.push(warning(AlertKind::Damaged, message));
    }
    alerts
}

/// The webhook that receives alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Webhook {
    /// Its scheme and host; the rest is not shown, since it may hold a key. `None` if none is set.
    pub url: Option<String>,
    /// When it last accepted a message.
    pub delivered_at: Option<String>,
    /// Why the newest attempt failed.
    pub error: Option<String>,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl Default for Webhook {
    fn default() -> Self {
        Self {
            url: None,
            delivered_at: None,
            error: None,
            etag: crate::etag::receiver(None),
        }
    }
}

impl From<WebhookRecord> for Webhook {
    fn from(WebhookRecord { url, delivery, .. }: WebhookRecord) -> Self {
        Self {
            etag: crate::etag::receiver(Some(&url)),
            url: Some(url.redacted()),
            delivered_at: delivery.delivered_at.map(|time| time.to_string()),
            error: delivery.error,
        }
    }
}

impl AdminClient {
    /// The alerts that are firing, the most urgent first.
    ///
    /// # Errors
    /// As [`AdminClient::status`].
    pub async fn alerts(&self) -> Result<Vec<Alert>, AdminError> {
        Ok(self.status().await?.alerts)
    }

    /// The webhook.
    ///
    /// # Errors
    /// No answer.
    pub async fn webhook(&self) -> Result<Webhook, AdminError> {
        Ok(self
            .webhook_record()
            .await?
            .map(Into::into)
            .unwrap_or_default())
    }

    /// Sets or removes the webhook. A new one is sent the present alerts within seconds.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Invalid`], [`crate::ErrorCode::NeedsUpgrade`], or no answer.
    pub async fn set_webhook(&self, url: Option<String>) -> Result<Webhook, AdminError> {
        let record = self
            .call_alerts(AlertsRequest::SetWebhook(url.map(WebhookUrl)))
            .await?;
        Ok(record.map(Into::into).unwrap_or_default())
    }

    /// For a node's notifier: the webhook as it is stored.
    ///
    /// # Errors
    /// No answer.
    pub async fn webhook_record(&self) -> Result<Option<WebhookRecord>, AdminError> {
        self.call_alerts(AlertsRequest::ShowWebhook).await
    }

    /// For a node's notifier: records an attempt to post to `url`.
    ///
    /// # Errors
    /// No answer.
    pub async fn note_delivery(
        &self,
        url: WebhookUrl,
        delivery: WebhookDelivery,
    ) -> Result<(), AdminError> {
        self.call_alerts(AlertsRequest::NoteDelivery { url, delivery })
            .await
            .map(drop)
    }

    async fn call_alerts(
        &self,
        request: AlertsRequest,
    ) -> Result<Option<WebhookRecord>, AdminError> {
        match self.call(AdminRequest::Alerts(request)).await? {
            AdminReply::Alerts(reply) => Ok(reply.0),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}
