//! What narrows an access key, and the id of an imported one. Feature level 22.
//!
//! Invariant: both fields are critical, so a node that does not know them refuses the key.
//! Does not: read a policy or decide a request (`hedgerow-iam` does).

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    ACCESS_KEY_ID_BYTES, AccessKeyView, CRITICAL_TAG, CodecError, Extensions, NewAccessKey,
    access_key_id, decode, encode,
};

/// The field of a [`NewAccessKey`] and an [`AccessKeyView`] that holds the envelope [`KeyLimits`].
pub const TAG_KEY_LIMITS: u16 = CRITICAL_TAG | 220;
/// The field of a [`NewAccessKey`] with the id that the key had in another system, in UTF-8.
pub const TAG_IMPORTED_ID: u16 = CRITICAL_TAG | 221;
/// Most bytes of encoded [`KeyLimits`], which must fit the key's [`Extensions`].
pub const KEY_LIMITS_BYTES_MAX: usize = 3800;
/// Longest id of an imported key, as in IAM.
pub const IMPORTED_ID_BYTES_MAX: usize = 128;
/// Shortest and longest secret of an imported key. MinIO accepts none below 8 bytes.
pub const IMPORTED_SECRET_BYTES: std::ops::RangeInclusive<usize> = 8..=128;

/// What narrows an access key. The key may do only what each of these allows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyLimits {
    /// Each is `BUCKET`, `BUCKET/PREFIX/` or `BUCKET/PREFIX*`. Unless the list is empty, the key
    /// reaches only these objects, and changes no setting of a bucket.
    pub scopes: Vec<String>,
    /// A policy document without principals. The node stores it without white space.
    pub policy: Option<String>,
    /// The key is refused from this time on.
    pub expires: Option<WallTime>,
    /// Who may get temporary credentials of the key without its secret.
    pub trust: Option<WebTrust>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The OpenID Connect identities that may assume a key as a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebTrust {
    /// The claim `iss` of their tokens.
    pub issuer: String,
    /// Patterns of the claim `sub`, with `*` and `?`.
    pub subjects: Vec<String>,
}

impl KeyLimits {
    fn of(fields: &Extensions) -> Result<Self, CodecError> {
        let field = fields.get(TAG_KEY_LIMITS);
        field.map_or_else(|| Ok(Self::default()), decode)
    }

    fn store(&self, fields: &mut Extensions) {
        match *self == Self::default() {
            true => fields.remove(TAG_KEY_LIMITS),
            false => fields.set(TAG_KEY_LIMITS, encode(self).to_vec()),
        }
    }
}

impl AccessKeyView {
    /// Its limits; the default if it has none.
    ///
    /// # Errors
    /// They cannot be decoded, so the key must not be used.
    pub fn limits(&self) -> Result<KeyLimits, CodecError> {
        KeyLimits::of(&self.extensions)
    }

    /// Sets [`AccessKeyView::limits`].
    pub fn set_limits(&mut self, limits: &KeyLimits) {
        limits.store(&mut self.extensions);
    }
}

impl NewAccessKey {
    /// The limits that it is to have.
    ///
    /// # Errors
    /// They cannot be decoded.
    pub fn limits(&self) -> Result<KeyLimits, CodecError> {
        KeyLimits::of(&self.extensions)
    }

    /// Sets [`NewAccessKey::limits`].
    pub fn set_limits(&mut self, limits: &KeyLimits) {
        limits.store(&mut self.extensions);
    }

    /// Whether the requester has chosen its id.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        self.extensions.get(TAG_IMPORTED_ID).is_some()
    }

    /// Asks for this id instead of the one that is derived from the secret.
    pub fn set_imported_id(&mut self, id: &str) {
        self.extensions.set(TAG_IMPORTED_ID, id.into());
    }

    /// The id that it is to have.
    #[must_use]
    pub fn id(&self) -> String {
        match self.extensions.get(TAG_IMPORTED_ID) {
            Some(id) => String::from_utf8_lossy(id).into_owned(),
            None => access_key_id(&self.secret),
        }
    }
}

/// Whether a key can have this id. It has none of the separators of signatures and Swift's logins.
#[must_use]
pub fn is_access_key_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    (3..=IMPORTED_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain)
}

/// Checks the id and the secret of a key from another system.
///
/// # Errors
/// A sentence that says what is allowed, without the secret.
pub fn check_imported_key(id: &str, secret: &str) -> Result<(), String> {
    if !is_access_key_id(id) {
        return Err(format!(
            "an access key's id has 3 to {IMPORTED_ID_BYTES_MAX} letters, digits, '-', '_', '.' \
             and '@'"
        ));
    }
    if !IMPORTED_SECRET_BYTES.contains(&secret.len())
        || !secret.bytes().all(|byte| byte.is_ascii_graphic())
    {
        let (least, most) = IMPORTED_SECRET_BYTES.into_inner();
        return Err(format!(
            "an access key's secret has {least} to {most} ASCII characters, and no spaces"
        ));
    }
    // Grants are bound to ids, so nobody may take the id of a key whose secret they do not have.
    let is_digit = |byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7');
    let is_derived =
        id.len() == ACCESS_KEY_ID_BYTES && id.starts_with("HR") && id.bytes().all(is_digit);
    if is_derived && id != access_key_id(secret) {
        return Err(format!(
            "{id} has the form of an id that Hedgerow issues, but does not belong to this secret"
        ));
    }
    Ok(())
}

envelope! { KeyLimits = 420 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_of_hedgerow_is_imported_only_with_its_own_secret() {
        let secret = "wJalr/K7MDENG+bPxRfiCY";
        for id in ["minio_app", "AKIAIOSFODNN7EXAMPLE", &access_key_id(secret)] {
            assert_eq!(check_imported_key(id, secret), Ok(()), "{id}");
        }
        for id in ["ab", "a/b/c", "a:b:c", &access_key_id("another")] {
            assert!(check_imported_key(id, secret).is_err(), "{id}");
        }
        for secret in ["short", "with a space", "\u{0}1:d3JhcHBlZA"] {
            assert!(check_imported_key("app", secret).is_err(), "{secret}");
        }
    }
}
