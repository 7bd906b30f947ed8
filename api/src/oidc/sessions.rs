//! The tokens that logins make. They are ordinary ones, so they are listed, audited and revoked alike.
//!
//! Invariant: logins remove the tokens that have expired, and a user's oldest, so they cannot fill the table.

use std::cmp::Reverse;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError, NewToken, RoleName, Token};
use hedgerow_env::Env;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The creator of those tokens, and the start of their names.
pub(super) const CREATOR: &str = hedgerow_protocol::SESSION_CREATOR;
/// Of one user.
const SESSIONS_MAX: usize = 8;
/// Tokens that one login removes.
const REMOVED_MAX: usize = 16;
/// What a token's name leaves for the user's.
const USER_BYTES_MAX: usize = 39;

pub(super) fn is_session(token: &Token) -> bool {
    token.created_by == CREATOR
}

/// What the names of a user's tokens begin with, and what they end in. Users can often choose their
/// names, so only the end, a hash of the subject, tells whose a token is.
fn affixes(claims: &Value) -> (String, String) {
    let text = |key: &str| claims[key].as_str().filter(|text| !text.is_empty());
    let user = ["preferred_username", "email", "sub"]
        .into_iter()
        .filter(|key| *key != "email" || super::config::is_true(&claims["email_verified"]))
        .find_map(text);
    let allowed = |it: char| {
        if it.is_ascii_alphanumeric() || "-_.@".contains(it) {
            it
        } else {
            '_'
        }
    };
    let user = String::from_iter(
        user.unwrap_or_default()
            .chars()
            .take(USER_BYTES_MAX)
            .map(allowed),
    );
    let hash = Sha256::digest(text("sub").unwrap_or_default());
    (format!("{CREATOR}.{user}."), hex::encode(&hash[..6]))
}

/// Returns the new token's secret.
pub(super) async fn begin(
    (env, client): (&Env, &AdminClient),
    claims: &Value,
    (role, tenant): (RoleName, Option<String>),
    lifetime: Duration,
) -> Result<String, AdminError> {
    let (prefix, suffix) = affixes(claims);
    let sessions = client.tokens().await?.into_iter().filter(is_session);
    let (expired, mut own): (Vec<_>, Vec<_>) = sessions.partition(|token| token.expired);
    own.retain(|token| token.name.ends_with(&suffix));
    own.sort_by_key(|token| Reverse(token.created_at.clone()));
    for token in own
        .iter()
        .skip(SESSIONS_MAX - 1)
        .chain(&expired)
        .take(REMOVED_MAX)
    {
        // Another login may have removed it.
        client.revoke_token(&token.name).await.ok();
    }
    let new = NewToken {
        name: format!(
            "{prefix}{:06x}{suffix}",
            env.random("session-name").bits() >> 40
        ),
        role,
        tenant,
        expires_in_seconds: Some(lifetime.as_secs()),
    };
    Ok(client.create_token(&new).await?.secret.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_verified_address_names_a_session() {
        for (is_verified, prefix) in [(true, "oidc.boss@x.test."), (false, "oidc.7.")] {
            let claims = serde_json::json!({ "sub": "7", "email": "boss@x.test", "email_verified": is_verified });
            assert_eq!(affixes(&claims).0, prefix);
        }
    }

    #[test]
    fn any_user_gets_a_valid_name_of_its_own() {
        let of = |sub| {
            affixes(&serde_json::json!({ "sub": sub, "preferred_username": "ü/\n".repeat(99) }))
        };
        let (prefix, suffix) = of("1");
        assert_ne!(suffix, of("2").1);
        hedgerow_protocol::check_token_name(&format!("{prefix}abcdef{suffix}")).unwrap();
    }
}
