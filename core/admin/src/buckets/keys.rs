//! Access keys of S3 and Swift: creating, importing, listing and deleting them.
//!
//! Invariant: a secret is drawn here, or imported. No node ever returns one.

use std::fmt;

use hedgerow_env::Env;
use hedgerow_protocol::{
    ACCESS_SECRET_BYTES, AccessKeyView, BucketReply, BucketRequest, Extensions, KeyLimits,
    WebTrust, check_access_key_name, check_imported_key,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{invalid, parse_time, unexpected};
use crate::{AdminClient, AdminError, ErrorCode};

/// How often a creation begins again because of another change to the keys.
const CREATE_ATTEMPTS_MAX: usize = 16;

/// An access key to create, without limits. [`AccessKeySpec`] has them.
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

/// An access key to create or import. It may do only what each of its limits allows.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewAccessKey)]
#[non_exhaustive]
pub struct AccessKeySpec {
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
    /// Limits it to these objects: each is `BUCKET`, `BUCKET/PREFIX/` or `BUCKET/PREFIX*`. Leave it
    /// out for all buckets. An empty list is refused.
    #[serde(default, deserialize_with = "crate::tenancy::non_empty")]
    #[schema(min_items = 1)]
    pub buckets: Vec<String>,
    /// Limits it by a JSON policy document without `Principal`.
    pub policy: Option<String>,
    /// It is refused from this time on (RFC 3339).
    pub expires: Option<String>,
    /// The OpenID Connect issuer whose tokens can assume it as a role. Its secret is then not shown.
    pub issuer: Option<String>,
    /// With `issuer`: patterns of the claim `sub`, with `*` and `?`.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// With `secret`: imports the key that has this id in another system. Not for tenants.
    pub id: Option<String>,
    /// The secret of the key to import.
    pub secret: Option<String>,
}

impl fmt::Debug for AccessKeySpec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("AccessKeySpec"))
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl AccessKeySpec {
    fn limits(&self) -> Result<KeyLimits, AdminError> {
        let mut limits = KeyLimits::default();
        (limits.scopes, limits.policy) = (self.buckets.clone(), self.policy.clone());
        let expires = self.expires.as_ref().map(|at| parse_time("expires", at));
        limits.expires = expires.transpose()?;
        if self.issuer.is_some() == self.subjects.is_empty() {
            return Err(invalid(
                "give an issuer and at least one subject, or neither",
            ));
        }
        let subjects = self.subjects.clone();
        limits.trust = (self.issuer.clone()).map(|issuer| WebTrust { issuer, subjects });
        Ok(limits)
    }
}

fn request_for(new: &NewAccessKey, secret: &str) -> hedgerow_protocol::NewAccessKey {
    hedgerow_protocol::NewAccessKey {
        name: new.name.clone(),
        secret: secret.to_owned(),
        tenant: new.tenant.clone(),
        class: new.class.clone(),
        read_only: new.read_only,
        replace: false,
        seen: 0,
        extensions: Extensions::default(),
    }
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
    /// When it or a session of it last authenticated a request, to within a minute; `null` if no use
    /// is recorded.
    pub last_used_at: Option<String>,
    /// The buckets and prefixes that it is limited to; empty if it has no such limit.
    pub buckets: Vec<String>,
    /// The JSON policy document that limits it.
    pub policy: Option<String>,
    /// It is refused from this time on (RFC 3339).
    pub expires: Option<String>,
    /// The OpenID Connect issuer whose tokens can assume it as a role.
    pub issuer: Option<String>,
    /// The patterns that the claim `sub` of such a token must match.
    pub subjects: Vec<String>,
    /// The `RoleArn` of `AssumeRoleWithWebIdentity`; `null` without an issuer.
    pub role_arn: Option<String>,
    /// Whether a recovery has suspended it, until an admin confirms it.
    pub suspended: bool,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<AccessKeyView> for AccessKey {
    fn from(view: AccessKeyView) -> Self {
        // A key with limits of a later release must not look unlimited.
        let limits = view.limits().unwrap_or_else(|_| {
            let mut unknown = KeyLimits::default();
            unknown.scopes.push("(limits of a later release)".into());
            unknown
        });
        let account = view.tenant_name.as_deref().unwrap_or("none");
        let role_arn = format!("arn:aws:iam::{account}:role/{}", view.name);
        let trust = limits.trust.map(|trust| (trust.issuer, trust.subjects));
        let (issuer, subjects) = trust.unzip();
        Self {
            etag: crate::etag::access_key(&view),
            suspended: view.extensions.is_suspended(),
            last_used_at: view.extensions.last_used().map(|time| time.to_string()),
            buckets: limits.scopes,
            policy: limits.policy,
            expires: limits.expires.map(|time| time.to_string()),
            role_arn: issuer.is_some().then_some(role_arn),
            issuer,
            subjects: subjects.unwrap_or_default(),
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
    /// null here. So has an imported key, and one with an issuer.
    pub secret: Option<String>,
    /// The buckets in its limits that do not exist, or have another owner. Left out if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl CreatedAccessKey {
    const fn new(key: AccessKey, secret: Option<String>, warnings: Vec<String>) -> Self {
        Self {
            key,
            secret,
            warnings,
        }
    }

    /// What an idempotency key stores, and replays.
    #[must_use]
    pub fn without_secret(&self) -> Self {
        Self {
            secret: None,
            ..self.clone()
        }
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
        let key = self.write_access_key(request_for(new, &secret)).await?;
        Ok(CreatedAccessKey::new(key, Some(secret), Vec::new()))
    }

    /// Creates or imports an access key, with its limits. Repeating an identical import succeeds.
    ///
    /// # Errors
    /// As [`AdminClient::create_access_key`].
    pub async fn add_access_key(
        &self,
        spec: AccessKeySpec,
    ) -> Result<CreatedAccessKey, AdminError> {
        let limits = spec.limits()?;
        let secret = match (&spec.id, spec.secret) {
            (None, None) => new_access_secret(&self.env),
            (Some(id), Some(secret)) => {
                check_imported_key(id, &secret).map_err(invalid)?;
                secret
            }
            _ => return Err(invalid("an import needs both the key's id and its secret")),
        };
        let new = NewAccessKey {
            name: spec.name,
            tenant: spec.tenant,
            class: spec.class,
            read_only: spec.read_only,
        };
        let mut request = request_for(&new, &secret);
        request.set_limits(&limits);
        if let Some(id) = &spec.id {
            request.set_imported_id(id);
        }
        let key = self.write_access_key(request).await?;
        let secret = (spec.id.is_none() && spec.issuer.is_none()).then_some(secret);
        let warnings = self.key_warnings(&key).await;
        Ok(CreatedAccessKey::new(key, secret, warnings))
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
        let mut request = request_for(new, secret);
        request.replace = true;
        self.write_access_key(request).await
    }

    async fn write_access_key(
        &self,
        mut new: hedgerow_protocol::NewAccessKey,
    ) -> Result<AccessKey, AdminError> {
        check_access_key_name(&new.name).map_err(invalid)?;
        for _ in 0..CREATE_ATTEMPTS_MAX {
            new.seen = self.keys_with_revision().await?.1;
            let request = BucketRequest::CreateKey(Box::new(new.clone()));
            match self.call_buckets(request).await {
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
