//! The webhook and the mail server for alerts.
//!
//! Invariant: a whole URL is given only to the node's own notifier.

use hedgerow_admin::etag;
use hedgerow_protocol::{
    AlertsReply, AlertsRequest, Expectation, Extensions, Principal, RecordTable, RefusalKind,
    WebhookDelivery, WebhookRecord, WebhookUrl,
};

use super::Health;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::ALERTS;

pub(super) enum AlertReceiver {
    Webhook,
    Mail,
}

impl Health {
    pub(in crate::admin) async fn answer_webhook(
        &self,
        principal: &Principal,
        request: AlertsRequest,
        expected: &Expectation,
    ) -> Result<AlertsReply, AdminError> {
        self.answer_alerts(principal, AlertReceiver::Webhook, request, expected)
            .await
    }

    pub(super) async fn answer_alerts(
        &self,
        principal: &Principal,
        receiver: AlertReceiver,
        request: AlertsRequest,
        expected: &Expectation,
    ) -> Result<AlertsReply, AdminError> {
        let is_notifier = *principal == Principal::local();
        let (key, check): (&[u8], fn(&WebhookUrl) -> _) = match receiver {
            AlertReceiver::Webhook => (b"webhook", WebhookUrl::check),
            AlertReceiver::Mail => (b"mail", WebhookUrl::check_mail),
        };
        let mut record = match request {
            AlertsRequest::ShowWebhook => self.cluster.record(TABLE, key).await?.0,
            AlertsRequest::SetWebhook(url) => {
                let checked = url.as_ref().map_or(Ok(()), check);
                checked.map_err(AdminError::invalid)?;
                let mut wanted = url.map(|url| WebhookRecord {
                    url,
                    delivery: WebhookDelivery::default(),
                    extensions: Extensions::default(),
                });
                if let Some(wanted) = &mut wanted {
                    self.secrets.wrap_given(wanted).await?;
                }
                self.replace_receiver(key, wanted, expected).await?
            }
            AlertsRequest::NoteDelivery { .. } if !is_notifier => {
                let text = "only a node records its deliveries".into();
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
            }
            AlertsRequest::NoteDelivery { url, delivery } => {
                // The notifier has just been given the URL, so this node holds its key.
                let has_url = |record: &WebhookRecord| {
                    let mut record = record.clone();
                    self.secrets.secret_keys().unwrap_held(&mut record) && record.url == url
                };
                let note = |mut record: Option<WebhookRecord>| {
                    if let Some(record) = record.as_mut().filter(|record| has_url(record)) {
                        record.delivery = delivery.clone();
                    }
                    Ok(record)
                };
                self.cluster.update_record(TABLE, key, note).await?
            }
        };
        if let Some(record) = &mut record {
            self.secrets.unwrap_secrets(record).await?;
        }
        if let Some(record) = record.as_mut().filter(|_| !is_notifier) {
            record.url = WebhookUrl(record.url.redacted());
        }
        Ok(AlertsReply(record))
    }

    async fn replace_receiver(
        &self,
        key: &[u8],
        wanted: Option<WebhookRecord>,
        expected: &Expectation,
    ) -> Result<Option<WebhookRecord>, AdminError> {
        if expected.is_given()
            && let (Some(mut present), _) = self.cluster.record::<WebhookRecord>(TABLE, key).await?
        {
            // This node then holds the key that the check needs.
            self.secrets.unwrap_secrets(&mut present).await?;
        }
        let tag_of = |mut present: Option<WebhookRecord>| {
            let keys = self.secrets.secret_keys();
            let is_readable = present.as_mut().is_none_or(|it| keys.unwrap_held(it));
            is_readable.then(|| etag::receiver(present.as_ref().map(|it| &it.url)))
        };
        let what = "the receiver of alerts";
        self.cluster
            .replace_record((TABLE, key), wanted, (expected, what), tag_of)
            .await
    }
}
