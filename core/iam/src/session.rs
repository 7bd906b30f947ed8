//! Session tokens: temporary credentials that no node stores (docs/format/sessions.md).
//!
//! A token has its claims and policies in the clear, and their HMAC under the secret of the key that
//! it was derived from. The session's own secret is another HMAC of the same text.
//!
//! Invariants: a session needs its key on every request, so it ends with that key; a token alone
//! does not give the secret away.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use hedgerow_env::WallTime;
use hedgerow_protocol::{ACCESS_KEY_ID_BYTES, ACCESS_SECRET_BYTES, AccessKeyRecord};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// Begins every token. No key's id has a `~`.
const PREFIX: &str = "HS1~";
/// Most bytes of a session's policies without white space. Its token then fits the 8 KiB that
/// load balancers allow a header.
pub(crate) const POLICIES_BYTES_MAX: usize = 4096;
/// A longer token was not issued here.
const TOKEN_BYTES_MAX: usize = 8 << 10;

/// What a caller asks of STS.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SessionRequest {
    /// The caller's name for it.
    pub name: String,
    /// Narrows it.
    pub policy: Option<String>,
    /// It ends then, or earlier with its source.
    pub expires: WallTime,
    /// Drawn for each request, so that no two sessions are equal.
    pub nonce: u64,
}

/// What STS answers.
#[non_exhaustive]
pub struct TemporaryCredentials {
    /// `AccessKeyId`.
    pub id: String,
    /// `SecretAccessKey`.
    pub secret: String,
    /// `SessionToken`.
    pub token: String,
    /// `Expiration`.
    pub expires: WallTime,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Claims {
    /// The id of its key.
    pub(crate) key: String,
    pub(crate) name: String,
    /// In milliseconds since 1970.
    pub(crate) expires: u64,
    /// Of the web identity that it was issued to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<String>,
    pub(crate) nonce: u64,
}

#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) claims: Claims,
    /// One for each request in its ancestry that had a policy.
    pub(crate) policies: Vec<String>,
}

/// A session's own id and secret.
pub(crate) struct SessionKey {
    pub(crate) id: String,
    pub(crate) secret: String,
}

/// The key's creation time is covered, so that importing a deleted key again revives no session.
fn mac(key: &AccessKeyRecord, purpose: &str, signed: &str) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(key.secret.as_bytes()).expect("any length will do");
    let text = format!(
        "hedgerow session {purpose}\n{}\n{signed}",
        key.view.created.0
    );
    mac.update(text.as_bytes());
    mac
}

fn session_key(key: &AccessKeyRecord, signed: &str) -> SessionKey {
    const DIGITS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let hash = |purpose| mac(key, purpose, signed).finalize().into_bytes();
    let digit = |byte: u8| char::from(DIGITS[usize::from(byte % 32)]);
    let id = "HT".chars().chain(hash("id").into_iter().map(digit));
    let mut secret = BASE64.encode(hash("secret"));
    // A secret that began with '-' would be taken for a flag on a command line.
    secret.retain(|character| character.is_ascii_alphanumeric());
    secret.truncate(ACCESS_SECRET_BYTES);
    SessionKey {
        id: id.take(ACCESS_KEY_ID_BYTES).collect(),
        secret,
    }
}

impl Session {
    pub(crate) fn issue(&self, key: &AccessKeyRecord) -> TemporaryCredentials {
        let claims = serde_json::to_string(&self.claims).expect("strings and numbers");
        let parts = std::iter::once(&claims).chain(&self.policies);
        let signed =
            PREFIX.to_owned() + &Vec::from_iter(parts.map(|it| BASE64.encode(it))).join(".");
        let signature = BASE64.encode(mac(key, "token", &signed).finalize().into_bytes());
        let SessionKey { id, secret } = session_key(key, &signed);
        TemporaryCredentials {
            id,
            secret,
            token: format!("{signed}.{signature}"),
            expires: WallTime(self.claims.expires),
        }
    }

    /// What a token says, whoever wrote it.
    fn unverified(token: &str) -> Option<Self> {
        let token = Some(token).filter(|token| token.len() <= TOKEN_BYTES_MAX)?;
        let (parts, _signature) = token.strip_prefix(PREFIX)?.rsplit_once('.')?;
        let decoded = |part| String::from_utf8(BASE64.decode(part).ok()?).ok();
        let mut parts = parts.split('.').map(decoded);
        Some(Self {
            claims: serde_json::from_str(&parts.next()??).ok()?,
            policies: parts.collect::<Option<_>>()?,
        })
    }

    /// `None` unless the token was issued with `key`.
    pub(crate) fn verified(token: &str, key: &AccessKeyRecord) -> Option<(Self, SessionKey)> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        mac(key, "token", signed).verify_slice(&signature).ok()?;
        let session = Self::unverified(token).filter(|it| it.claims.key == key.view.id)?;
        Some((session, session_key(key, signed)))
    }
}

/// Whether `text` has the form of a session token, as opposed to that of a key's id.
#[must_use]
pub fn is_session_token(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// The id of the key that can verify `token`; `None` if it is malformed.
#[must_use]
pub fn key_of_session(token: &str) -> Option<String> {
    Session::unverified(token).map(|session| session.claims.key)
}
