//! The webhook and the mail server for alerts.
//!
//! Invariant: a whole URL is given only to the node's own notifier.

use hedgerow_protocol::{
    AlertsReply, AlertsRequest, Extensions, Principal, RecordTable, RefusalKind, WebhookDelivery,
    WebhookRecord, WebhookUrl,
};

use super::{AdminError, AdminService};

const TABLE: RecordTable = RecordTable::ALERTS;

pub(super) enum Receiver {
    Webhook,
    Mail,
}

impl AdminService {
    pub(super) async fn answer_webhook(
        &self,
        principal: &Principal,
        request: AlertsRequest,
    ) -> Result<AlertsReply, AdminError> {
        self.answer_alerts(principal, Receiver::Webhook, request)
            .await
    }

    pub(super) async fn answer_alerts(
        &self,
        principal: &Principal,
        receiver: Receiver,
        request: AlertsRequest,
    ) -> Result<AlertsReply, AdminError> {
        let is_notifier = *principal == Principal::local();
        let (key, check): (&[u8], fn(&WebhookUrl) -> _) = match receiver {
            Receiver::Webhook => (b"webhook", WebhookUrl::check),
            Receiver::Mail => (b"mail", WebhookUrl::check_mail),
        };
        let mut record = match request {
            AlertsRequest::ShowWebhook => self.record(TABLE, key).await?.0,
            AlertsRequest::SetWebhook(url) => {
                let checked = url.as_ref().map_or(Ok(()), check);
                checked.map_err(AdminError::invalid)?;
                let mut wanted = url.map(|url| WebhookRecord {
                    url,
                    delivery: WebhookDelivery::default(),
                    extensions: Extensions::default(),
                });
                if let Some(wanted) = &mut wanted {
                    self.wrap_given(wanted).await?;
                }
                self.update_record(TABLE, key, |_| Ok(wanted.clone()))
                    .await?
            }
            AlertsRequest::NoteDelivery { .. } if !is_notifier => {
                let text = "only a node records its deliveries".into();
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
            }
            AlertsRequest::NoteDelivery { url, delivery } => {
                // The notifier has just been given the URL, so this node holds its key.
                let has_url = |record: &WebhookRecord| {
                    let mut record = record.clone();
                    self.secret_keys.unwrap_held(&mut record) && record.url == url
                };
                let note = |mut record: Option<WebhookRecord>| {
                    if let Some(record) = record.as_mut().filter(|record| has_url(record)) {
                        record.delivery = delivery.clone();
                    }
                    Ok(record)
                };
                self.update_record(TABLE, key, note).await?
            }
        };
        if let Some(record) = &mut record {
            self.unwrap_secrets(record).await?;
        }
        if let Some(record) = record.as_mut().filter(|_| !is_notifier) {
            record.url = WebhookUrl(record.url.redacted());
        }
        Ok(AlertsReply(record))
    }
}
