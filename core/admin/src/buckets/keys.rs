//! Access keys of S3 and Swift: creating, listing and deleting them.
//!
//! Invariant: a secret is drawn here. No node ever returns one.

use std::fmt;

use hedgerow_env::Env;
use hedgerow_protocol::{
    ACCESS_SECRET_BYTES, AccessKeyView, BucketReply, BucketRequest, Extensions,
    check_access_key_name,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::unexpected;
use crate::{AdminClient, AdminError, ErrorCode};

/// How often a creation begins again because of another change to the keys.
const CREATE_ATTEMPTS_MAX: usize = 16;

/// An access key to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAccessKey {
    /// Its name, unique among its tenant's keys.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$", example = "backups")]
    pub name: String,
    /// The tenant whose buckets it opens; without one, it opens the buckets that have none. A
    /// tenant's keys are always its own.
    #[schema(max_length = 63)]
    pub tenant: Option<String>,
    /// The class of service of the buckets that it creates.
    #[schema(max_length = 63)]
    pub class: Option<String>,
    /// Whether it only reads.
    #[serde(default)]
    pub read_only: bool,
}

/// An access key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct AccessKey {
    /// What S3 clients call the access key id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The tenant whose buckets it opens.
    pub tenant: Option<String>,
    /// The class of service of the buckets that it creates.
    pub class: Option<String>,
    /// Whether it only reads.
    pub read_only: bool,
    /// Who created it.
    pub created_by: String,
    /// When (RFC 3339).
    pub created_at: String,
}

impl From<AccessKeyView> for AccessKey {
    fn from(view: AccessKeyView) -> Self {
        Self {
            id: view.id,
            name: view.name,
            tenant: view.tenant_name,
            class: view.class,
            read_only: view.read_only,
            created_by: view.created_by,
            created_at: view.created.to_string(),
        }
    }
}

/// An access key that was just created.
#[derive(Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedAccessKey {
    /// The key.
    #[serde(flatten)]
    pub key: AccessKey,
    /// The secret access key. It is shown once: the replay of a request with an idempotency key has
    /// null here.
    pub secret: Option<String>,
}

impl CreatedAccessKey {
    /// What an idempotency key stores, and replays.
    #[must_use]
    pub fn without_secret(&self) -> Self {
        let (key, secret) = (self.key.clone(), None);
        Self { key, secret }
    }
}

impl fmt::Debug for CreatedAccessKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("CreatedAccessKey"))
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// A new secret of 200 bits: letters and digits, which need no quoting in a shell or a URL.
#[must_use]
pub fn new_access_secret(env: &Env) -> String {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let digit = |byte: u8| char::from(DIGITS[usize::from(byte % 32)]);
    (env.secret(ACCESS_SECRET_BYTES).into_iter().map(digit)).collect()
}

impl AdminClient {
    /// Creates an access key with a new secret.
    ///
    /// # Errors
    /// `Exists`, `Invalid` (also for an unknown tenant or class), `QuotaExceeded`, `Forbidden`,
    /// `NeedsUpgrade`, or no answer.
    pub async fn create_access_key(
        &self,
        new: &NewAccessKey,
    ) -> Result<CreatedAccessKey, AdminError> {
        let secret = new_access_secret(&self.env);
        let key = self.write_access_key(new, &secret, false).await?;
        let secret = Some(secret);
        Ok(CreatedAccessKey { key, secret })
    }

    /// Creates an access key with a secret from [`new_access_secret`], replacing any other key of
    /// its name and tenant. The same secret gives the same id.
    ///
    /// # Errors
    /// As [`AdminClient::create_access_key`], but never `Exists`.
    pub async fn put_access_key(
        &self,
        new: &NewAccessKey,
        secret: &str,
    ) -> Result<AccessKey, AdminError> {
        self.write_access_key(new, secret, true).await
    }

    async fn write_access_key(
        &self,
        new: &NewAccessKey,
        secret: &str,
        replace: bool,
    ) -> Result<AccessKey, AdminError> {
        let invalid = |text| AdminError::new(ErrorCode::Invalid, text);
        check_access_key_name(&new.name).map_err(invalid)?;
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let request = hedgerow_protocol::NewAccessKey {
                name: new.name.clone(),
                secret: secret.to_owned(),
                tenant: new.tenant.clone(),
                class: new.class.clone(),
                read_only: new.read_only,
                replace,
                seen: self.keys_with_revision().await?.1,
                extensions: Extensions::default(),
            };
            match (self.call_buckets(BucketRequest::CreateKey(Box::new(request)))).await {
                Ok(BucketReply::Key(view)) => return Ok((*view).into()),
                Ok(other) => return Err(unexpected(other)),
                Err(error) if error.code == ErrorCode::Changed => {}
                Err(error) => return Err(error),
            }
        }
        let text = "other requests keep changing the access keys";
        Err(AdminError::new(ErrorCode::Unavailable, text))
    }

    async fn keys_with_revision(&self) -> Result<(Vec<AccessKeyView>, u64), AdminError> {
        match self.call_buckets(BucketRequest::ListKeys).await? {
            BucketReply::Keys { keys, revision } => Ok((keys, revision)),
            other => Err(unexpected(other)),
        }
    }

    /// The access keys that the caller may see, by tenant and name.
    ///
    /// # Errors
    /// `NeedsUpgrade`, or no answer.
    pub async fn access_keys(&self) -> Result<Vec<AccessKey>, AdminError> {
        let (keys, _) = self.keys_with_revision().await?;
        Ok(keys.into_iter().map(Into::into).collect())
    }

    /// Deletes an access key. Every node refuses it within two seconds. Succeeds if it is gone.
    ///
    /// # Errors
    /// `Forbidden`, or no answer.
    pub async fn delete_access_key(&self, key: &AccessKey) -> Result<(), AdminError> {
        let (id, name) = (key.id.clone(), key.name.clone());
        (self
            .call_buckets(BucketRequest::DeleteKey { id, name })
            .await)
            .map(drop)
    }
}
