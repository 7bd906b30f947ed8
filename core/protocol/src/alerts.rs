//! The webhook that receives alerts, and what it was last told. Feature level 4.
//!
//! Invariant: a webhook's URL is a secret beyond its host, since services put their key in the path.
//! Does not: decide what is an alert (`hedgerow-admin` does), or send anything.

use std::fmt;

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::codec::envelope;

/// Longest URL of a webhook, in bytes.
pub const WEBHOOK_URL_BYTES_MAX: usize = 2048;

/// An `http` or `https` URL, or the `smtp` one of alerts by mail. `Debug` shows no secret of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookUrl(pub String);

impl WebhookUrl {
    /// The scheme, the host with its port, and the rest.
    fn parts(&self) -> Option<(&str, &str, &str)> {
        let (scheme, rest) = self.0.split_once("://")?;
        let (host, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        Some((scheme, host, rest))
    }

    /// Checks its form.
    ///
    /// # Errors
    /// What is wrong, without quoting the URL.
    pub fn check(&self) -> Result<(), String> {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte);
        let problem = match self.parts() {
            _ if self.0.len() > WEBHOOK_URL_BYTES_MAX => {
                return Err(format!(
                    "the webhook's URL is longer than {WEBHOOK_URL_BYTES_MAX} bytes"
                ));
            }
            _ if !self.0.bytes().all(is_allowed) => {
                "has a space or another character that must be percent-encoded"
            }
            Some(("http" | "https", host, _)) if host.contains('@') => {
                "cannot hold a user name or password: put a key in its path or query"
            }
            Some(("http" | "https", host, _)) if is_host(host) => return Ok(()),
            Some(("http" | "https", ..)) => "needs a host, and after it at most a port up to 65535",
            _ => "must start with http:// or https://",
        };
        Err(format!("the webhook's URL {problem}"))
    }

    /// Checks that it is `SCHEME://[USER:PASSWORD@]HOST[:PORT]?from=ADDRESS&to=ADDRESS...`.
    ///
    /// # Errors
    /// What is wrong, without quoting the URL.
    pub fn check_mail(&self) -> Result<(), String> {
        let (scheme, authority, rest) = self.parts().unwrap_or_default();
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let is_whole = rest.starts_with("?from=") && rest.contains("&to=");
        Err(match scheme {
            _ if self.0.len() > WEBHOOK_URL_BYTES_MAX => {
                format!("the settings of mail take more than {WEBHOOK_URL_BYTES_MAX} bytes")
            }
            _ if !is_host(host) || !is_whole || !self.0.bytes().all(|it| it.is_ascii_graphic()) => {
                "the mail server must be HOST or HOST:PORT".into()
            }
            "smtp" if !login.is_empty() => "a password is sent only with TLS or STARTTLS".into(),
            "smtp" | "smtps" | "smtp+starttls" => return Ok(()),
            _ => "the scheme must be smtp, smtps or smtp+starttls".into(),
        })
    }

    /// The scheme and host, followed by `/...` if there is more. For mail, all but the password.
    #[must_use]
    pub fn redacted(&self) -> String {
        match self.parts() {
            Some((scheme, authority, rest)) if self.check_mail().is_ok() => {
                let Some((login, host)) = authority.rsplit_once('@') else {
                    return self.0.clone();
                };
                let user = login.split(':').next().unwrap_or_default();
                format!("{scheme}://{user}:@{host}{rest}")
            }
            Some((scheme, host, rest)) if self.check().is_ok() => {
                let more = if matches!(rest, "" | "/") { "" } else { "/..." };
                format!("{scheme}://{host}{more}")
            }
            _ => "(not a URL)".into(),
        }
    }
}

/// `HOST`, `HOST:PORT`, or either with an IPv6 address in brackets.
fn is_host(text: &str) -> bool {
    let host = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => {
            if !port.bytes().all(|byte| byte.is_ascii_digit()) || port.parse::<u16>().is_err() {
                return false;
            }
            host
        }
        _ => text,
    };
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    match host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_name),
    }
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.redacted())
    }
}

/// The webhook, as the root stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookRecord {
    /// Where alerts are posted.
    pub url: WebhookUrl,
    /// What has been posted there.
    pub delivery: WebhookDelivery,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// What a webhook was last told, so that a new leader continues where the old one stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookDelivery {
    /// When it last accepted a message.
    pub delivered_at: Option<WallTime>,
    /// The alerts that were firing in that message, each as `SEVERITY/ID`.
    pub firing: Vec<String>,
    /// Why the newest attempt failed.
    pub error: Option<String>,
}

/// A request about the webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertsRequest {
    /// Show it.
    ShowWebhook,
    /// Set or remove it.
    SetWebhook(Option<WebhookUrl>),
    /// From the node's own notifier: records an attempt, if `url` is still the webhook. It is not
    /// an operator's change, and is not audited.
    NoteDelivery {
        /// Where the attempt went.
        url: WebhookUrl,
        /// The state after it.
        delivery: WebhookDelivery,
    },
}

impl AlertsRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::ShowWebhook)
    }

    /// The action and target of an operator's change, for the audit log.
    #[must_use]
    pub fn describe(&self) -> Option<(&'static str, String)> {
        match self {
            Self::SetWebhook(Some(url)) => Some(("webhook.set", url.redacted())),
            Self::SetWebhook(None) => Some(("webhook.delete", String::new())),
            Self::ShowWebhook | Self::NoteDelivery { .. } => None,
        }
    }
}

/// The webhook after a request. Its URL is redacted, except for the node's own notifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertsReply(pub Option<WebhookRecord>);

envelope! { WebhookRecord = 108 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_url_is_shown() {
        for (url, shown) in [
            (
                "https://hooks.example.org/T1/key",
                "https://hooks.example.org/...",
            ),
            ("http://[::1]:9000?key=1", "http://[::1]:9000/..."),
            ("http://10.0.0.1:80/", "http://10.0.0.1:80"),
            ("http://user:key@example.org/", "(not a URL)"),
            (
                "smtps://ann:key@mail:465?from=a&to=b",
                "smtps://ann:@mail:465?from=a&to=b",
            ),
            ("smtp://ann:key@mail?from=a&to=b", "(not a URL)"),
        ] {
            assert_eq!(format!("{:?}", WebhookUrl(url.into())), shown);
        }
    }

    #[test]
    fn a_wrong_url_is_refused_with_the_cause() {
        for (url, cause) in [
            ("example.org/key", "must start with"),
            ("ftp://example.org", "must start with"),
            ("http:///key", "needs a host"),
            ("http://example.org:70000", "needs a host"),
            ("http://example.org/a\r\nX: y", "percent-encoded"),
            (&format!("http://a/{}", "x".repeat(2048)), "longer than"),
        ] {
            let problem = WebhookUrl(url.into()).check().unwrap_err();
            assert!(problem.contains(cause), "{url}: {problem}");
        }
    }
}
