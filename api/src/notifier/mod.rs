//! Posts changes of the cluster's alerts to its webhook, and mails them.
//!
//! The root's leader posts, and records in the root what it has delivered, so that its successor
//! continues from there. If the root has no leader, each of its replicas says so by itself.
//!
//! Invariant: a change is posted until it is accepted, so a receiver may get one twice. A mail
//! is accepted once one recipient is. The others are recorded as the delivery's error.

mod mail;
mod message;
mod recorder;
mod shared_status;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError, Alert, AlertKind, FiringAlert, Severity};
use hedgerow_env::{BoxFuture, Env, Instant, WallTime, event};
use hedgerow_http::webhook::WebhookClient;
use hedgerow_protocol::{AlertLogReply, Principal, WebhookDelivery, WebhookRecord, WebhookUrl};

use self::mail::Refusal;
use self::message::{Message, has_changed, keys, to_send};
use self::shared_status::SharedStatus;
use crate::{Host, RootRole};

/// Between two looks at the alerts. A change is posted once two looks agree, which hides blips.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// A root without a leader for this long is worth an alert; an election takes a second or two.
const QUORUM_PATIENCE: Duration = Duration::from_secs(20);
/// A mail server locks an account that keeps failing, or blocks its address.
const MAIL_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Each has a notifier of its own, so that neither waits for the other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiver {
    Webhook,
    Mail,
}

/// Runs for ever in the process of the node called `name`.
pub async fn notify(env: Env, name: String, host: Arc<dyn Host>) {
    let status = Arc::<SharedStatus>::default();
    let run = |to| notify_boxed(env.clone(), name.clone(), host.clone(), status.clone(), to);
    let recorder = recorder::run(env.clone(), name.clone(), host.clone(), status.clone());
    futures_util::future::join3(recorder, run(Receiver::Webhook), run(Receiver::Mail)).await;
}

/// The alert of a node that gets no answer from the root.
fn root_outage(node: &str) -> Alert {
    let text = format!("node {node} cannot reach a majority of the metadata nodes");
    Alert::new(AlertKind::NoQuorum, Severity::Critical, node, text)
}

#[inline(never)]
fn notify_boxed(
    env: Env,
    name: String,
    host: Arc<dyn Host>,
    status: Arc<SharedStatus>,
    receiver: Receiver,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut notifier = Notifier {
            client: AdminClient::local(env.clone(), host.clone(), Principal::local()),
            answered_at: env.now(),
            mailed_at: env.now(),
            webhooks: WebhookClient::new(env.clone()),
            env,
            name,
            receiver,
            failed: None,
            refusals: Vec::new(),
            url: None,
            cluster: String::new(),
            previous: Vec::new(),
            outage: None,
            log: AlertLogReply::default(),
            host: Arc::clone(&host),
            status,
        };
        loop {
            notifier.env.sleep(LOOK_PERIOD).await;
            match host.root_role() {
                RootRole::None => notifier.url = None,
                role => notifier.look(role).await,
            }
        }
    })
}

struct Notifier {
    env: Env,
    name: String,
    client: AdminClient,
    webhooks: WebhookClient,
    receiver: Receiver,
    /// The last attempt to mail, if it failed: where to, when and why.
    failed: Option<(WebhookUrl, Instant, String)>,
    /// The recipients that lack the last accepted mail.
    refusals: Vec<Refusal>,
    /// When that mail was last tried.
    mailed_at: Instant,
    /// The webhook and the cluster's id as last read, for when the root cannot be asked.
    url: Option<WebhookUrl>,
    cluster: String,
    /// When the root last answered.
    answered_at: Instant,
    /// The alerts of the previous look, as keys.
    previous: Vec<String>,
    /// The key of this node's alert on the root's quorum, while that is delivered and not resolved.
    outage: Option<Vec<String>>,
    /// The starts and silences of alerts, as last read.
    log: AlertLogReply,
    status: Arc<SharedStatus>,
    host: Arc<dyn Host>,
}

impl Notifier {
    async fn look(&mut self, role: RootRole) {
        // Silences end also while they cannot be read.
        let now = self.env.cluster_time().estimate;
        self.log.silences.retain(|silence| silence.expires > now);
        let record = match self.receiver {
            Receiver::Webhook => self.client.webhook_record().await,
            Receiver::Mail => self.client.mail_record().await,
        };
        let record = match record {
            Ok(record) => record,
            Err(_) => return self.report_outage().await,
        };
        self.answered_at = self.env.now();
        self.url = record.as_ref().map(|record| record.url.clone());
        let Some(record) = record else {
            self.outage = None;
            return;
        };
        if let Ok(log) = self.client.read_alert_log().await {
            self.log = log;
        }
        let has_work = role == RootRole::Leader || self.outage.is_some() || self.cluster.is_empty();
        if has_work && let Err(error) = self.report(role, record).await {
            event!(self.env, Debug, "alerts", "will look again: {error}");
        }
    }

    async fn report(&mut self, role: RootRole, record: WebhookRecord) -> Result<(), AdminError> {
        let status = self.status.get(&self.env, &self.client).await?;
        let alerts = status.alerts.iter().cloned();
        let alerts = alerts.map(|alert| FiringAlert::new(alert, &self.log));
        let mut alerts = to_send(alerts.collect(), &record.delivery.firing);
        // The recorder has the same status, and is only now recording the new alerts.
        let now = self.env.cluster_time().estimate;
        for alert in &mut alerts {
            alert.started_at.get_or_insert_with(|| now.to_string());
        }
        self.cluster.clone_from(&status.cluster);
        if let Some(outage) = self.outage.clone() {
            let delivered = [outage, keys(&alerts)].concat();
            if self.post(&record.url, &delivered, &alerts).await.is_ok() {
                self.outage = None;
            }
        }
        let firing = keys(&alerts);
        let previous = std::mem::replace(&mut self.previous, firing.clone());
        let WebhookRecord { url, delivery, .. } = record;
        let is_due =
            delivery.delivered_at.is_none() || has_changed(&delivery.firing, &previous, &firing);
        if role != RootRole::Leader {
            return Ok(());
        }
        if !is_due {
            return self.retry_deferred(url, delivery, &alerts).await;
        }
        let after = match self.post(&url, &delivery.firing, &alerts).await {
            Ok(()) => WebhookDelivery {
                delivered_at: Some(self.env.wall()),
                firing,
                error: mail::describe(&self.refusals),
            },
            Err(error) if delivery.error.as_ref() == Some(&error) => return Ok(()),
            Err(error) => {
                event!(
                    self.env,
                    Warn,
                    "alerts",
                    { webhook = url.redacted() },
                    "not delivered, will retry: {error}"
                );
                let error = Some(error);
                WebhookDelivery { error, ..delivery }
            }
        };
        match self.receiver {
            Receiver::Webhook => self.client.note_delivery(url, after).await,
            Receiver::Mail => self.client.note_mail(url, after).await,
        }
    }

    /// Mails the present alerts to the recipients that the server refused for the time being.
    async fn retry_deferred(
        &mut self,
        url: WebhookUrl,
        delivery: WebhookDelivery,
        alerts: &[FiringAlert],
    ) -> Result<(), AdminError> {
        let deferred = self.refusals.iter().filter(|it| it.is_transient);
        let deferred = Vec::from_iter(deferred.map(|it| it.address.clone()));
        // The record has another error after a change of the settings, or another leader's mail.
        if deferred.is_empty()
            || delivery.error != mail::describe(&self.refusals)
            || self.env.now().since(self.mailed_at) < MAIL_RETRY_PAUSE
        {
            return Ok(());
        }
        let message = self.message(&[], alerts);
        let sent = mail::send(&self.env, &url, Some(&deferred), &message).await;
        self.mailed_at = self.env.now();
        let Ok(outcome) = sent else {
            return Ok(());
        };
        self.refusals.retain(|it| !it.is_transient);
        self.refusals.extend(outcome.refusals);
        let error = mail::describe(&self.refusals);
        if error == delivery.error {
            return Ok(());
        }
        let after = WebhookDelivery { error, ..delivery };
        self.client.note_mail(url, after).await
    }

    async fn report_outage(&mut self) {
        let is_due = self.env.now().since(self.answered_at) >= QUORUM_PATIENCE;
        let Some(url) = self.url.clone().filter(|_| is_due && self.outage.is_none()) else {
            return;
        };
        let now = self.env.cluster_time().estimate;
        let mut alert = FiringAlert::new(root_outage(&self.name), &self.log);
        let lasted_ms = self.env.now().since(self.answered_at).as_secs() * 1000;
        alert.started_at = Some(WallTime(now.0.saturating_sub(lasted_ms)).to_string());
        let alerts = to_send(vec![alert], &[]);
        if !alerts.is_empty() && self.post(&url, &[], &alerts).await.is_ok() {
            self.outage = Some(keys(&alerts));
        }
    }

    fn message<'a>(&'a self, delivered: &'a [String], alerts: &'a [FiringAlert]) -> Message<'a> {
        let (time, web_url) = (self.env.wall(), self.host.web_url());
        Message::new(
            &self.cluster,
            &self.name,
            web_url.as_deref(),
            time,
            delivered,
            alerts,
        )
    }

    async fn post(
        &mut self,
        url: &WebhookUrl,
        delivered: &[String],
        alerts: &[FiringAlert],
    ) -> Result<(), String> {
        let message = self.message(delivered, alerts);
        if self.receiver == Receiver::Webhook {
            let body = serde_json::to_vec(&message).expect("a message has only string keys");
            let webhook = hedgerow_protocol::Webhook::new(url.0.clone());
            return self.webhooks.post(&webhook, body.into()).await;
        }
        if let Some((failed, time, error)) = &self.failed
            && failed == url
            && self.env.now().since(*time) < MAIL_RETRY_PAUSE
        {
            return Err(error.clone());
        }
        let sent = mail::send(&self.env, url, None, &message).await;
        let sent = sent.and_then(|outcome| self.note_outcome(outcome));
        self.failed = sent
            .clone()
            .err()
            .map(|error| (url.clone(), self.env.now(), error));
        sent
    }

    /// Fails if the server refused every recipient.
    fn note_outcome(&mut self, outcome: mail::Outcome) -> Result<(), String> {
        match mail::describe(&outcome.refusals) {
            Some(error) if !outcome.is_accepted => return Err(error),
            Some(error) => event!(self.env, Warn, "alerts", "not mailed to all: {error}"),
            None => {}
        }
        (self.refusals, self.mailed_at) = (outcome.refusals, self.env.now());
        Ok(())
    }
}
