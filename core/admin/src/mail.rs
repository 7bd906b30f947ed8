//! Alerts by mail: their settings, which the root stores as one `smtp` URL, wrapped like a webhook's.

use std::fmt::{self, Write as _};

use hedgerow_protocol::{
    AlertsRequest, MonitoringReply, MonitoringRequest, WebhookDelivery, WebhookRecord, WebhookUrl,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode};

const RECIPIENTS_MAX: usize = 16;
/// RFC 5321 4.5.3.1.3, without the brackets.
const ADDRESS_BYTES_MAX: usize = 254;
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'@').remove(b'.').remove(b'-');

/// How the connection to a mail server is secured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MailSecurity {
    /// The server must offer STARTTLS. The usual port is 587.
    #[default]
    StartTls,
    /// TLS from the start. The usual port is 465.
    Tls,
    /// Not at all, for a relay nearby. The usual port is 25.
    None,
}

impl MailSecurity {
    const ALL: [Self; 3] = [Self::StartTls, Self::Tls, Self::None];

    const fn scheme(self) -> &'static str {
        ["smtp+starttls", "smtps", "smtp"][self as usize]
    }
}

/// Where alerts are mailed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MailSettings {
    /// The SMTP server: `HOST` or `HOST:PORT`.
    pub server: String,
    /// How the connection is secured; `starttls` by default.
    #[serde(default)]
    pub security: MailSecurity,
    /// The account at that server, if it needs one.
    #[serde(default)]
    pub user: Option<String>,
    /// Its password. It is never shown.
    #[serde(default, skip_serializing)]
    #[schema(write_only)]
    pub password: Option<String>,
    /// The sender's address.
    pub from: String,
    /// The recipients' addresses.
    #[schema(min_items = 1, max_items = 16)]
    pub to: Vec<String>,
}

impl fmt::Debug for MailSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("MailSettings")
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

fn check_address(address: &str) -> Result<(), String> {
    let is_part = |part: &str, marks: &[u8]| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || marks.contains(&byte);
        part.split('.')
            .all(|atom| !atom.is_empty() && atom.bytes().all(is_allowed))
    };
    match address.split_once('@') {
        _ if address.len() > ADDRESS_BYTES_MAX => {
            Err(format!("an address has at most {ADDRESS_BYTES_MAX} bytes"))
        }
        Some((local, domain))
            if is_part(local, b"!#$%&'*+-/=?^_`{|}~") && is_part(domain, b"-") =>
        {
            Ok(())
        }
        _ => Err(format!(
            "{address:?} is not an address such as ops@example.org"
        )),
    }
}

impl MailSettings {
    fn to_url(&self) -> Result<WebhookUrl, String> {
        if !(1..=RECIPIENTS_MAX).contains(&self.to.len()) {
            return Err(format!("name 1 to {RECIPIENTS_MAX} recipients"));
        }
        if self.server.contains(['@', '/', '?', '#']) {
            return Err("the mail server must be HOST or HOST:PORT".into());
        }
        let login = match (&self.user, &self.password) {
            (None, None) => String::new(),
            (Some(user), Some(password)) if !user.is_empty() && !password.is_empty() => {
                let [user, password] =
                    [user, password].map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC));
                format!("{user}:{password}@")
            }
            _ => return Err("give both a user and a password, or neither".into()),
        };
        let mut url = format!("{}://{login}{}", self.security.scheme(), self.server);
        let recipients = self.to.iter().map(|address| ("&to", address));
        for (key, address) in [("?from", &self.from)].into_iter().chain(recipients) {
            check_address(address)?;
            write!(url, "{key}={}", utf8_percent_encode(address, IN_QUERY))
                .expect("writing to memory");
        }
        let url = WebhookUrl(url);
        url.check_mail().map(|()| url)
    }

    /// The settings that `url` stores; `None` if it is not that of mail.
    #[must_use]
    pub fn of(url: &WebhookUrl) -> Option<Self> {
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (scheme, rest) = url.0.split_once("://")?;
        let (authority, query) = rest.split_once("?from=")?;
        let (login, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (login, mut addresses) = (login.split_once(':'), query.split("&to=").map(decoded));
        Some(Self {
            server: server.into(),
            security: MailSecurity::ALL
                .into_iter()
                .find(|it| it.scheme() == scheme)?,
            user: login.map(|(user, _)| decoded(user)),
            password: login.map(|(_, password)| decoded(password)),
            from: addresses.next()?,
            to: addresses.collect(),
        })
    }
}

/// Alerts by mail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Mail {
    /// Where they go; `null` if none are sent.
    pub settings: Option<MailSettings>,
    /// When the server last accepted a message.
    pub delivered_at: Option<String>,
    /// Why the newest attempt failed.
    pub error: Option<String>,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl Default for Mail {
    fn default() -> Self {
        Self {
            settings: None,
            delivered_at: None,
            error: None,
            etag: crate::etag::receiver(None),
        }
    }
}

impl From<WebhookRecord> for Mail {
    fn from(WebhookRecord { url, delivery, .. }: WebhookRecord) -> Self {
        Self {
            etag: crate::etag::receiver(Some(&url)),
            settings: MailSettings::of(&url).map(|it| MailSettings {
                password: None,
                ..it
            }),
            delivered_at: delivery.delivered_at.map(|time| time.to_string()),
            error: delivery.error,
        }
    }
}

impl AdminClient {
    /// Where alerts are mailed.
    ///
    /// # Errors
    /// No answer.
    pub async fn mail(&self) -> Result<Mail, AdminError> {
        Ok(self
            .mail_record()
            .await?
            .map(Into::into)
            .unwrap_or_default())
    }

    /// Starts or stops mailing alerts. New recipients are sent the present ones within seconds.
    ///
    /// # Errors
    /// `Invalid`, or no answer.
    pub async fn set_mail(&self, settings: Option<MailSettings>) -> Result<Mail, AdminError> {
        let url = settings.as_ref().map(MailSettings::to_url).transpose();
        let url = url.map_err(|text| AdminError::new(ErrorCode::Invalid, text))?;
        let record = self.call_mail(AlertsRequest::SetWebhook(url)).await?;
        Ok(record.map(Into::into).unwrap_or_default())
    }

    /// For a node's notifier: the settings as they are stored.
    ///
    /// # Errors
    /// No answer.
    pub async fn mail_record(&self) -> Result<Option<WebhookRecord>, AdminError> {
        self.call_mail(AlertsRequest::ShowWebhook).await
    }

    /// For a node's notifier: records an attempt to mail to `url`.
    ///
    /// # Errors
    /// No answer.
    pub async fn note_mail(
        &self,
        url: WebhookUrl,
        delivery: WebhookDelivery,
    ) -> Result<(), AdminError> {
        self.call_mail(AlertsRequest::NoteDelivery { url, delivery })
            .await
            .map(drop)
    }

    async fn call_mail(&self, request: AlertsRequest) -> Result<Option<WebhookRecord>, AdminError> {
        match self.monitoring(MonitoringRequest::Mail(request)).await? {
            MonitoringReply::Mail(reply) => Ok(reply.0),
            other => Err(crate::history::unexpected(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> MailSettings {
        MailSettings {
            server: "[::1]:587".into(),
            security: MailSecurity::StartTls,
            user: Some("ann@example.org".into()),
            password: Some("p@ss:/?from=#ü ".into()),
            from: "a+b@example.org".into(),
            to: vec!["c&to=d@example.org".into(), "e@localhost".into()],
        }
    }

    #[test]
    fn settings_come_back_from_their_url_and_its_redacted_form_lacks_the_password() {
        let url = settings().to_url().unwrap();
        assert!(MailSettings::of(&url) == Some(settings()));
        let shown = MailSettings::of(&WebhookUrl(url.redacted())).unwrap();
        assert!(
            shown
                == MailSettings {
                    password: Some(String::new()),
                    ..settings()
                }
        );
    }

    #[test]
    fn wrong_settings_are_refused_with_the_cause() {
        let cause = |change: fn(&mut MailSettings)| {
            let mut wrong = settings();
            change(&mut wrong);
            wrong.to_url().unwrap_err()
        };
        assert!(cause(|it| it.from = "a@b\r\nBcc: c@d".into()).contains("not an address"));
        assert!(cause(|it| it.to.clear()).contains("recipients"));
        assert!(cause(|it| it.password = None).contains("both"));
        assert!(cause(|it| it.security = MailSecurity::None).contains("only with TLS"));
        assert!(cause(|it| it.server = "a b".into()).contains("HOST:PORT"));
    }
}
