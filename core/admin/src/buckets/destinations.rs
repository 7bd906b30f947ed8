//! Destinations: the webhooks that receive buckets' events.
//!
//! Invariant: no result and no `Debug` output has a destination's token, or more of its URL than
//! the host.

use std::fmt;

use hedgerow_protocol::{
    BucketReply, BucketRequest, DestinationRequest, DestinationView, S3Secret, Webhook,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{invalid, unexpected};
use crate::{AdminClient, AdminError, ErrorCode};

/// A webhook to which buckets can send events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Destination {
    /// What notification rules call it.
    pub name: String,
    /// The scheme and host of its URL; empty for a tenant. The rest may hold a key, and is not shown.
    pub host: String,
    /// The only tenant whose buckets may use it; `null` for every bucket.
    pub tenant: Option<String>,
    /// When it was last set (RFC 3339).
    pub changed: String,
    /// Who set it; empty for a tenant.
    pub changed_by: String,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<DestinationView> for Destination {
    fn from(view: DestinationView) -> Self {
        Self {
            etag: crate::etag::destination(&view),
            name: view.name,
            host: view.host,
            tenant: view.tenant.map(|(_, name)| name),
            changed: view.changed.to_string(),
            changed_by: view.changed_by,
        }
    }
}

/// All settings of a destination. One that is left out is removed, except the tenant.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DestinationSpec {
    /// Where each event is posted, with `http://` or `https://`.
    pub url: String,
    /// The value of the header `Authorization`. `Bearer ` is put before one that has no space.
    pub token: Option<String>,
    /// The certificate authorities to trust instead of the system's, in PEM.
    pub ca_pem: Option<String>,
    /// The only tenant whose buckets may use it; `null` or `none` for every bucket. If it is left
    /// out, an existing destination keeps its tenant.
    #[serde(default, deserialize_with = "crate::null_as_none")]
    #[schema(max_length = 63)]
    pub tenant: Option<String>,
}

impl fmt::Debug for DestinationSpec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("DestinationSpec"))
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

fn authorization(token: &str) -> S3Secret {
    let token = token.trim();
    S3Secret(match token.is_empty() || token.contains(' ') {
        true => token.to_owned(),
        false => format!("Bearer {token}"),
    })
}

impl AdminClient {
    /// The destinations that the caller may use, by name.
    ///
    /// # Errors
    /// `NeedsUpgrade`, or no answer.
    pub async fn destinations(&self) -> Result<Vec<Destination>, AdminError> {
        let request = BucketRequest::Destinations(DestinationRequest::List);
        match self.call_buckets(request).await? {
            BucketReply::Destinations(views) => Ok(views.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// The destination of this name.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn find_destination(&self, name: &str) -> Result<Destination, AdminError> {
        let mut all = self.destinations().await?.into_iter();
        all.find(|one| one.name == name).ok_or_else(|| {
            let text = format!(
                "no destination is called {name} (CLI: `hedgerow destination list` shows \
                     them)"
            );
            AdminError::new(ErrorCode::NotFound, text)
        })
    }

    /// Creates or replaces a destination. Events that wait for it go to the new URL.
    ///
    /// # Errors
    /// `Invalid`, `NotFound` for an unknown tenant, `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn set_destination(
        &self,
        name: &str,
        spec: DestinationSpec,
    ) -> Result<Destination, AdminError> {
        let mut webhook = Webhook::new(spec.url);
        webhook.authorization = spec.token.as_deref().map(authorization);
        webhook.ca_pem = spec.ca_pem;
        webhook.check().map_err(invalid)?;
        let tenant = match spec.tenant {
            Some(tenant) => Some(tenant).filter(|tenant| tenant != "none"),
            // A new URL must not open the destination to all buckets.
            None => {
                let former = self
                    .destinations()
                    .await?
                    .into_iter()
                    .find(|it| it.name == name);
                former.and_then(|former| former.tenant)
            }
        };
        let request = BucketRequest::Destinations(DestinationRequest::Set {
            name: name.into(),
            webhook: Box::new(webhook),
            tenant,
        });
        match self.call_buckets(request).await? {
            BucketReply::Destinations(mut views) if views.len() == 1 => Ok(views.remove(0).into()),
            other => Err(unexpected(other)),
        }
    }

    /// Deletes a destination, whose events then wait while a rule names it. Succeeds if it is gone.
    ///
    /// # Errors
    /// `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn delete_destination(&self, name: &str) -> Result<(), AdminError> {
        let request = DestinationRequest::Delete { name: name.into() };
        (self
            .call_buckets(BucketRequest::Destinations(request))
            .await)
            .map(drop)
    }

    /// Has the node that is asked post S3's test event to a destination.
    ///
    /// # Errors
    /// `Refused` if the destination does not accept it, `NotFound`, `Forbidden`, `NeedsUpgrade`, or
    /// no answer.
    pub async fn test_destination(&self, name: &str) -> Result<(), AdminError> {
        let request = DestinationRequest::Test { name: name.into() };
        (self
            .call_buckets(BucketRequest::Destinations(request))
            .await)
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_token_gets_a_scheme() {
        for (token, header) in [
            ("t0k ", "Bearer t0k"),
            ("Basic dTpw", "Basic dTpw"),
            (" ", ""),
        ] {
            assert_eq!(authorization(token).0, header);
        }
    }
}
