//! Bearer tokens, and the requests on tokens, the audit log, tasks and idempotency keys.
//! Feature level 4.
//!
//! Invariant: a token's secret is in no message and no record. Only its SHA-256 hash is.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::codec::envelope;
use crate::{
    AuditAnswer, AuditQuery, Extensions, IdempotencyAnswer, IdempotencyRequest, Issued, IssuedKind,
    Role, TaskQuery, TaskRecord,
};

/// Most tokens of a cluster. Authentication compares with each of them.
pub const TOKENS_MAX: usize = 1000;
/// Longest name of a token, in bytes.
pub const TOKEN_NAME_BYTES_MAX: usize = 63;
/// Longest lifetime of a token that expires: ten years.
pub const TOKEN_LIFETIME_SECONDS_MAX: u64 = 3650 * 86_400;

/// A SHA-256 hash of something that may be secret. Compared in constant time.
#[derive(Clone, Copy, Eq, Serialize, Deserialize)]
pub struct Sha256Hash(pub [u8; 32]);

impl Sha256Hash {
    /// The hash of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

impl PartialEq for Sha256Hash {
    fn eq(&self, other: &Self) -> bool {
        self.0[..].ct_eq(&other.0[..]).into()
    }
}

impl std::fmt::Debug for Sha256Hash {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Sha256Hash(..)")
    }
}

/// Checks the name of a token.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_token_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= TOKEN_NAME_BYTES_MAX && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "a token's name has 1 to {TOKEN_NAME_BYTES_MAX} letters, digits, '-', '_', '.' or '@', and \
         starts with a letter or digit"
    ))
}

/// What may be shown of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenView {
    /// Its name, which is unique.
    pub name: String,
    /// Drawn by its creator. Distinguishes it from earlier and later tokens of the same name.
    pub id: u64,
    /// What it may do.
    pub role: Role,
    /// The name of the tenant in `role`.
    pub tenant: Option<String>,
    /// The principal that created it.
    pub created_by: String,
    /// When.
    pub created: WallTime,
    /// When it stops working; `None` for never.
    pub expires: Option<WallTime>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A token as [`crate::RecordTable::TOKENS`] stores it, under its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The hash of its secret.
    pub hash: Sha256Hash,
    /// Everything else, with the extensions.
    pub view: TokenView,
}

/// The role of a new token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenGrant {
    /// [`Role::Admin`].
    Admin,
    /// [`Role::Operator`].
    Operator,
    /// [`Role::Viewer`].
    Viewer,
    /// [`Role::Tenant`], for the tenant of this name.
    Tenant(String),
}

/// Creates a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// Its name.
    pub name: String,
    /// Drawn by the requester; makes a retry idempotent.
    pub id: u64,
    /// The hash of its secret.
    pub hash: Sha256Hash,
    /// Its role.
    pub grant: TokenGrant,
    /// Counted by the node's clock; `None` for a token that never expires.
    pub lifetime_seconds: Option<u64>,
    /// Replace a token of this name instead of refusing.
    pub replace: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A request on tokens, the audit log, tasks or idempotency keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRequest {
    /// Find the valid token whose secret has this hash; answered [`AccessReply::Token`].
    Authenticate(Sha256Hash),
    /// Answered [`AccessReply::Token`].
    CreateToken(CreateToken),
    /// Answered [`AccessReply::Tokens`].
    ListTokens,
    /// Delete the token that the requester saw. One that is gone is answered as done.
    RevokeToken {
        /// Its name.
        name: String,
        /// Its [`TokenView::id`].
        id: u64,
    },
    /// Answered [`AccessReply::Audit`].
    Audit(AuditQuery),
    /// Answered [`AccessReply::Tasks`].
    Tasks(TaskQuery),
    /// Answered [`AccessReply::Idempotency`].
    Idempotency(IdempotencyRequest),
    /// Answered [`AccessReply::Issued`] with what is suspended. Protocol version 28, like the next.
    ListSuspended,
    /// Lifts the suspension of what has this kind, and this id or name; `None` for all that
    /// [`AccessRequest::ListSuspended`] lists. Answered [`AccessReply::Issued`] with those.
    Confirm(Option<(IssuedKind, String)>),
}

impl AccessRequest {
    /// Whether it certainly changes nothing that the requester can observe.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        match self {
            Self::Authenticate(_)
            | Self::ListTokens
            | Self::Audit(_)
            | Self::Tasks(_)
            | Self::ListSuspended => true,
            Self::CreateToken(_)
            | Self::RevokeToken { .. }
            | Self::Idempotency(_)
            | Self::Confirm(_) => false,
        }
    }
}

/// The answer to an [`AccessRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessReply {
    /// Done.
    Done,
    /// One token.
    Token(TokenView),
    /// All tokens, by name.
    Tokens {
        /// The tokens.
        tokens: Vec<TokenView>,
        /// The node's time, by which they expire.
        now: WallTime,
    },
    /// A page of the audit log.
    Audit(AuditAnswer),
    /// Tasks, newest first.
    Tasks(Vec<TaskRecord>),
    /// The state of an idempotency key.
    Idempotency(IdempotencyAnswer),
    /// Tokens, access keys, credentials and hosts' certificates.
    Issued(Vec<Issued>),
}

envelope! { TokenRecord = 91 v 1 }
