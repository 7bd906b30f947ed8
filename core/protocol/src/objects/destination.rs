//! Destinations: the webhooks that an admin offers for buckets' events. Feature level 22.
//!
//! Invariant: only a node's own delivery reads the URL and the token; replies have the host alone.

use hedgerow_env::{TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, HasSecrets, S3Secret, WebhookUrl};

/// Most destinations of a cluster, so that one answer lists them all.
pub const DESTINATIONS_MAX: usize = 1024;
/// Longest value of a destination's `Authorization` header.
pub const DESTINATION_AUTHORIZATION_BYTES_MAX: usize = 2048;
/// Most bytes of a destination's certificate authorities: three or four certificates.
pub const DESTINATION_CA_BYTES_MAX: usize = 8 << 10;

/// How a node calls a destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Webhook {
    /// Where each event is posted.
    pub url: WebhookUrl,
    /// The value of the header `Authorization`, such as `Bearer TOKEN`.
    pub authorization: Option<S3Secret>,
    /// The authorities to trust instead of the system's, in PEM.
    pub ca_pem: Option<String>,
}

impl Webhook {
    /// One that needs no token, and has a certificate that the system trusts.
    #[must_use]
    pub fn new(url: String) -> Self {
        Self {
            url: WebhookUrl(url),
            authorization: None,
            ca_pem: None,
        }
    }

    /// Checks its form.
    ///
    /// # Errors
    /// What is wrong, without quoting a secret.
    pub fn check(&self) -> Result<(), String> {
        self.url.check()?;
        let is_header = |value: &S3Secret| {
            (1..=DESTINATION_AUTHORIZATION_BYTES_MAX).contains(&value.0.len())
                && value.0.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        };
        if !self.authorization.as_ref().is_none_or(is_header) {
            return Err(format!(
                "the token is one line of 1 to {DESTINATION_AUTHORIZATION_BYTES_MAX} ASCII \
                 characters"
            ));
        }
        match &self.ca_pem {
            Some(_) if !self.url.0.starts_with("https://") => {
                Err("a certificate authority needs a URL with https://".into())
            }
            Some(pem) if pem.len() > DESTINATION_CA_BYTES_MAX => Err(format!(
                "the certificate authorities have at most {DESTINATION_CA_BYTES_MAX} bytes"
            )),
            Some(pem) if pem.contains("PRIVATE KEY") => {
                Err("the certificate authority must not include a private key".into())
            }
            Some(pem) if !pem.contains("-----BEGIN CERTIFICATE-----") => {
                Err("the certificate authority is not a certificate in PEM".into())
            }
            _ => Ok(()),
        }
    }
}

/// What may be shown of a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DestinationView {
    /// What rules call it.
    pub name: String,
    /// The scheme and host of its URL. A tenant is shown none.
    pub host: String,
    /// The only tenant whose buckets may use it, with that tenant's name; `None` for every bucket.
    pub tenant: Option<(TenantId, String)>,
    /// When it was last set.
    pub changed: WallTime,
    /// The principal that set it.
    pub changed_by: String,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl DestinationView {
    /// Whether the buckets of `owner` may use it.
    #[must_use]
    pub fn serves(&self, owner: TenantId) -> bool {
        self.tenant.as_ref().is_none_or(|(only, _)| *only == owner)
    }
}

/// A destination as [`crate::RecordTable::DESTINATIONS`] stores it, under its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationRecord {
    /// The root may hold its URL and token [wrapped](HasSecrets).
    pub webhook: Webhook,
    /// Everything else, with the extensions.
    pub view: DestinationView,
}

impl HasSecrets for DestinationRecord {
    fn secret_kind(&self) -> &'static str {
        "destination"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        let token = self.webhook.authorization.as_mut();
        let url = std::iter::once(&mut self.webhook.url.0);
        url.chain(token.map(|token| &mut token.0)).collect()
    }
}

/// A request about destinations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DestinationRequest {
    /// Those that the caller may use; answered [`crate::BucketReply::Destinations`].
    List,
    /// Create or replace one; answered like `List`, with that one alone. Queued events go to the
    /// new URL.
    Set {
        /// Its name.
        name: String,
        /// How it is called.
        webhook: Box<Webhook>,
        /// The name of the only tenant that may use it.
        tenant: Option<String>,
    },
    /// Delete one, which discards the events that wait for it. Done if it is gone.
    Delete {
        /// Its name.
        name: String,
    },
    /// Post S3's test event from the node that is asked. Done if the destination accepts it.
    Test {
        /// Its name.
        name: String,
    },
}

envelope! { DestinationRecord = 421 v 1 }
