//! Bearer tokens: creating, listing and revoking them, and finding the owner of a secret.
//!
//! Invariant: a secret is drawn here and never leaves this process. The node gets its hash.

use std::fmt;

use hedgerow_env::Env;
use hedgerow_protocol::{
    AccessReply, AccessRequest, CreateToken, Extensions, Principal, Role, Sha256Hash, TokenGrant,
    TokenView, check_token_name,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::unexpected;
use crate::{AccessKey, AdminClient, AdminError, ErrorCode};

/// The lifetime of a token whose creator names none: 90 days.
pub const TOKEN_LIFETIME_SECONDS_DEFAULT: u64 = 90 * 86_400;
/// Lets people and secret scanners recognise a token.
const SECRET_PREFIX: &str = "hrt_";
/// 256 random bits cannot be guessed, so an unsalted fast hash is enough.
const SECRET_BYTES: usize = 32;

/// A role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// Everything.
    Admin,
    /// Disks and the daily running of nodes, but not tokens, tenants, certificates or settings.
    Operator,
    /// Reads; changes nothing.
    Viewer,
    /// The disks of one tenant, and nothing else.
    Tenant,
}

impl From<Role> for RoleName {
    fn from(role: Role) -> Self {
        match role {
            Role::Admin => Self::Admin,
            Role::Operator => Self::Operator,
            Role::Viewer => Self::Viewer,
            Role::Tenant(_) => Self::Tenant,
        }
    }
}

impl fmt::Display for RoleName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Admin => "admin",
            Self::Operator => "operator",
            Self::Viewer => "viewer",
            Self::Tenant => "tenant",
        })
    }
}

/// A token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Its name, which the audit log shows.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$")]
    pub name: String,
    /// What it may do.
    pub role: RoleName,
    /// The tenant's name: required for the role `tenant`, and refused for the others.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Its lifetime: 90 days if left out, unlimited if null.
    #[serde(default = "default_lifetime")]
    #[schema(minimum = 1, maximum = 315360000)]
    pub expires_in_seconds: Option<u64>,
}

fn default_lifetime() -> Option<u64> {
    Some(TOKEN_LIFETIME_SECONDS_DEFAULT)
}

impl NewToken {
    fn grant(&self) -> Result<TokenGrant, AdminError> {
        let invalid = |text: &str| Err(AdminError::new(ErrorCode::Invalid, text));
        match (self.role, &self.tenant) {
            (RoleName::Admin, None) => Ok(TokenGrant::Admin),
            (RoleName::Operator, None) => Ok(TokenGrant::Operator),
            (RoleName::Viewer, None) => Ok(TokenGrant::Viewer),
            (RoleName::Tenant, Some(tenant)) => Ok(TokenGrant::Tenant(tenant.clone())),
            (RoleName::Tenant, None) => invalid("the role tenant needs the name of a tenant"),
            (_, Some(_)) => invalid("only a token with the role tenant belongs to a tenant"),
        }
    }
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Token {
    /// Its name.
    pub name: String,
    /// What it may do.
    pub role: RoleName,
    /// The tenant that it is confined to.
    pub tenant: Option<String>,
    /// Who created it.
    pub created_by: String,
    /// When (RFC 3339).
    pub created_at: String,
    /// When it stops working (RFC 3339); null for never.
    pub expires_at: Option<String>,
    /// Whether that time has passed.
    pub expired: bool,
    /// When it last authenticated a request, to within a minute; `null` if no use is recorded.
    pub last_used_at: Option<String>,
    /// Whether a recovery has suspended it, until an admin confirms it.
    pub suspended: bool,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl Token {
    fn of(view: TokenView, expired: bool) -> Self {
        Self {
            etag: crate::etag::token(&view),
            suspended: !expired && view.extensions.is_suspended(),
            last_used_at: view.extensions.last_used().map(|time| time.to_string()),
            name: view.name,
            role: view.role.into(),
            tenant: view.tenant,
            created_by: view.created_by,
            created_at: view.created.to_string(),
            expires_at: view.expires.map(|time| time.to_string()),
            expired,
        }
    }
}

/// A token that was just created.
#[derive(Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedToken {
    /// The token.
    #[serde(flatten)]
    pub token: Token,
    /// The value for `Authorization: Bearer`. It is shown once: the replay of a request with an
    /// idempotency key has null here.
    pub secret: Option<String>,
}

impl CreatedToken {
    /// What an idempotency key stores, and replays.
    #[must_use]
    pub fn without_secret(&self) -> Self {
        let (token, secret) = (self.token.clone(), None);
        Self { token, secret }
    }
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("CreatedToken"))
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}

/// The bearer of a valid token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Identity {
    /// The token's name.
    pub name: String,
    /// What it may do.
    pub role: RoleName,
    /// The tenant that it is confined to.
    pub tenant: Option<String>,
    /// When it stops working (RFC 3339); null for never.
    pub expires_at: Option<String>,
    #[serde(skip)]
    granted: Role,
}

impl Identity {
    /// The principal of a request that came from the address `source`.
    #[must_use]
    pub fn principal(&self, source: String) -> Principal {
        Principal {
            name: format!("token:{}", self.name),
            role: self.granted,
            source,
        }
    }
}

impl From<TokenView> for Identity {
    fn from(view: TokenView) -> Self {
        Self {
            name: view.name,
            role: view.role.into(),
            tenant: view.tenant,
            expires_at: view.expires.map(|time| time.to_string()),
            granted: view.role,
        }
    }
}

/// A new secret: `hrt_` and 64 hexadecimal digits.
#[must_use]
pub fn new_token_secret(env: &Env) -> String {
    format!("{SECRET_PREFIX}{}", hex::encode(env.secret(SECRET_BYTES)))
}

/// The hash of a well-formed secret; otherwise an error with `code`.
fn hash_of(secret: &str, code: ErrorCode) -> Result<Sha256Hash, AdminError> {
    let digits = secret.strip_prefix(SECRET_PREFIX).unwrap_or_default();
    if digits.len() != 2 * SECRET_BYTES || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let text = "the token is malformed: it is `hrt_` and 64 hexadecimal digits";
        return Err(AdminError::new(code, text));
    }
    Ok(Sha256Hash::of(secret.as_bytes()))
}

impl AdminClient {
    /// The bearer of `secret`. Needs the admin role, which [`Principal::local`] has.
    ///
    /// # Errors
    /// [`ErrorCode::Unauthenticated`] if it is malformed, unknown, revoked or expired, or its
    /// tenant is deleted. Any other code means that the cluster could not check it.
    pub async fn authenticate(&self, secret: &str) -> Result<Identity, AdminError> {
        let hash = hash_of(secret, ErrorCode::Unauthenticated)?;
        match self.call_access(AccessRequest::Authenticate(hash)).await? {
            AccessReply::Token(view) => Ok(view.into()),
            other => Err(unexpected(other)),
        }
    }

    /// Creates a token with a new secret.
    ///
    /// # Errors
    /// [`ErrorCode::Exists`], [`ErrorCode::Invalid`], [`ErrorCode::NotFound`] for the tenant,
    /// [`ErrorCode::QuotaExceeded`], or no answer.
    pub async fn create_token(&self, new: &NewToken) -> Result<CreatedToken, AdminError> {
        let secret = new_token_secret(&self.env);
        let token = self.write_token(new, &secret, false).await?;
        let secret = Some(secret);
        Ok(CreatedToken { token, secret })
    }

    /// Creates a token with a secret from [`new_token_secret`], replacing any token of its name.
    ///
    /// # Errors
    /// As [`AdminClient::create_token`], but never [`ErrorCode::Exists`].
    pub async fn put_token(&self, new: &NewToken, secret: &str) -> Result<Token, AdminError> {
        self.write_token(new, secret, true).await
    }

    async fn write_token(
        &self,
        new: &NewToken,
        secret: &str,
        replace: bool,
    ) -> Result<Token, AdminError> {
        check_token_name(&new.name).map_err(|text| AdminError::new(ErrorCode::Invalid, text))?;
        let request = AccessRequest::CreateToken(CreateToken {
            name: new.name.clone(),
            id: self.env.random("token-id").bits(),
            hash: hash_of(secret, ErrorCode::Invalid)?,
            grant: new.grant()?,
            lifetime_seconds: new.expires_in_seconds,
            replace,
            extensions: Extensions::default(),
        });
        match self.call_access(request).await? {
            AccessReply::Token(view) => Ok(Token::of(view, false)),
            other => Err(unexpected(other)),
        }
    }

    /// All tokens with their ids, by name.
    async fn tokens_with_ids(&self) -> Result<Vec<(u64, Token)>, AdminError> {
        match self.call_access(AccessRequest::ListTokens).await? {
            AccessReply::Tokens { tokens, now } => {
                let with_id = |view: TokenView| {
                    let expired = view.expires.is_some_and(|time| time.0 <= now.0);
                    (view.id, Token::of(view, expired))
                };
                Ok(tokens.into_iter().map(with_id).collect())
            }
            other => Err(unexpected(other)),
        }
    }

    /// All tokens, by name. Expired ones are listed until they are revoked.
    ///
    /// # Errors
    /// [`ErrorCode::Forbidden`] without the admin role, or no answer.
    pub async fn tokens(&self) -> Result<Vec<Token>, AdminError> {
        let tokens = self.tokens_with_ids().await?;
        Ok(tokens.into_iter().map(|(_, token)| token).collect())
    }

    /// Revokes a token, at once and on every node, and returns what it was.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], [`ErrorCode::Forbidden`] without the admin role, or no answer.
    pub async fn revoke_token(&self, name: &str) -> Result<Token, AdminError> {
        // A secret given by mistake is too long for a name, and must reach no error or audit entry.
        check_token_name(name).map_err(|text| {
            AdminError::new(
                ErrorCode::NotFound,
                format!("there is no such token: {text}"),
            )
        })?;
        let revoke = |id| {
            let name = name.to_owned();
            self.call_access(AccessRequest::RevokeToken { name, id })
        };
        let tokens = match self.tokens_with_ids().await {
            // Sent all the same, so that the audit log has the attempt.
            Err(error) if error.code == ErrorCode::Forbidden => {
                return Err(revoke(0).await.err().unwrap_or(error));
            }
            listed => listed?,
        };
        let Some((id, token)) = tokens.into_iter().find(|(_, token)| token.name == name) else {
            let text = format!("there is no token {name:?}");
            return Err(AdminError::new(ErrorCode::NotFound, text));
        };
        self.check_seen("token", name, &token.etag)?;
        match revoke(id).await? {
            AccessReply::Done => Ok(token),
            other => Err(unexpected(other)),
        }
    }

    /// The access keys that were created with `token`. They keep working when it is revoked.
    ///
    /// # Errors
    /// No answer.
    pub async fn keys_created_by(&self, token: &Token) -> Result<Vec<AccessKey>, AdminError> {
        let (mut keys, creator) = (self.access_keys().await?, format!("token:{}", token.name));
        // Times of one format sort as text. An older key is that of a former token of this name.
        keys.retain(|key| key.created_by == creator && key.created_at >= token.created_at);
        Ok(keys)
    }

    /// Deletes [`AdminClient::keys_created_by`], and returns them.
    ///
    /// # Errors
    /// No answer.
    pub async fn delete_keys_created_by(
        &self,
        token: &Token,
    ) -> Result<Vec<AccessKey>, AdminError> {
        let keys = self.keys_created_by(token).await?;
        for key in &keys {
            self.delete_access_key(key).await?;
        }
        Ok(keys)
    }

    /// Revokes a token and deletes the access keys that it created. A failure leaves the token, or
    /// at most the keys that it created meanwhile.
    ///
    /// # Errors
    /// As [`AdminClient::revoke_token`].
    pub async fn revoke_token_and_keys(
        &self,
        name: &str,
    ) -> Result<(Token, Vec<AccessKey>), AdminError> {
        let mut keys = Vec::new();
        // Otherwise the revocation names the cause, and the audit log has the attempt.
        let tokens = match self.tokens().await {
            Err(error) if error.code == ErrorCode::Forbidden => Vec::new(),
            listed => listed?,
        };
        if let Some(token) = tokens.iter().find(|token| token.name == name) {
            self.check_seen("token", name, &token.etag)?;
            keys = self.delete_keys_created_by(token).await?;
        }
        let token = self.revoke_token(name).await?;
        keys.extend(self.delete_keys_created_by(&token).await?);
        Ok((token, keys))
    }
}
