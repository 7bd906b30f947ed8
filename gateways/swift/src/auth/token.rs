//! Version 1 authentication: an access key is exchanged for a token.
//!
//! A token is the key's id, an expiry and their HMAC under the key's secret. Nothing is stored, so
//! every endpoint accepts it, and it ends with its key. For temporary credentials, the session
//! token takes the place of the id.

use std::sync::Arc;

use hedgerow_iam::{Caller, CredentialError, is_session_token};
use hedgerow_protocol::AccessKeyView;
use hmac::Hmac;
use hyper::StatusCode;
use hyper::http::uri::Authority;
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use super::{Identity, Level, User, hmac};
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::names::{ACCOUNT_PREFIX, NO_TENANT, Tenant, is_tenant_name};
use crate::request::Request;
use crate::response::{self, Headers as _, Response};
use crate::text;

pub(super) const PREFIX: &str = "AUTH_tk";
/// A day, as in Swift.
const LIFETIME_SECONDS: u64 = 24 * 3600;

/// Serves `/auth/v1.0`. The user is `ID`, or `ACCOUNT:ID` for the storage URL of that account.
pub(crate) async fn login(gateway: &Gateway, request: &Request) -> Result<Response> {
    let user = (request.header("x-auth-user")).or(request.header("x-storage-user"));
    let secret = (request.header("x-auth-key")).or(request.header("x-storage-pass"));
    let (Some(user), Some(secret)) = (user, secret) else {
        return Err(Error::unauthorized(
            "send an access key's id in X-Auth-User, and its secret in X-Auth-Key",
        ));
    };
    let (account, id) = (user.rsplit_once(':')).map_or((None, user), |(name, id)| (Some(name), id));
    let caller = find_caller(gateway, request, id).await?;
    let caller = caller.filter(|it| it.secret().as_bytes().ct_eq(secret.as_bytes()).into());
    let refusal = || Error::unauthorized("the access key or its secret is wrong, or has expired");
    let caller = caller.ok_or_else(refusal)?;
    (request.scope.notes).note(|facts| facts.is_authenticated = true);
    let own = tenant_of(caller.key()).map(|tenant| tenant.name);
    let named = account.map(|name| name.strip_prefix(ACCOUNT_PREFIX).unwrap_or(name));
    let Some(tenant) = named.or(own.as_deref()).filter(|name| is_tenant_name(name)) else {
        return Err(Error::unauthorized("the account is not a tenant's name"));
    };
    let url = format!(
        "{}/v1/{ACCOUNT_PREFIX}{tenant}",
        base_url(gateway, request)?
    );
    let now = gateway.env().cluster_time().estimate.0 / 1000;
    let end = caller.expires().map_or(u64::MAX, |end| end.0 / 1000);
    let expires = end.min(now + LIFETIME_SECONDS);
    let token = sign((id, caller.secret()), expires);
    let mut response = response::empty(StatusCode::OK);
    response.set("x-storage-url", url);
    response.set("x-auth-token", &token);
    response.set("x-storage-token", &token);
    response.set("x-auth-token-expires", expires.saturating_sub(now));
    response.set("cache-control", "no-store");
    Ok(response)
}

/// The holder of a token; `None` unless it is valid.
pub(super) async fn user(
    gateway: &Gateway,
    request: &Request,
    token: &str,
) -> Result<Option<User>> {
    let mut fields = token
        .strip_prefix(PREFIX)
        .unwrap_or_default()
        .rsplitn(3, '_');
    let (Some(expires), Some(id)) = (fields.nth(1).and_then(text::number), fields.next()) else {
        return Ok(None);
    };
    if expires <= gateway.env().cluster_time().estimate.0 / 1000 {
        return Ok(None);
    }
    let is_signed = |it: &Caller| {
        sign((id, it.secret()), expires)
            .as_bytes()
            .ct_eq(token.as_bytes())
    };
    let caller = find_caller(gateway, request, id).await?;
    let Some(caller) = caller.filter(|caller| is_signed(caller).into()) else {
        return Ok(None);
    };
    let key = caller.key();
    Ok(Some(User {
        identity: Identity::Key {
            id: key.id.clone(),
            name: key.name.clone(),
            is_tenant_granted_by_id: key.is_tenant_granted_by_id(),
        },
        tenant: tenant_of(key),
        level: if key.read_only {
            Level::Read
        } else {
            Level::Full
        },
        is_read_only: key.read_only,
        class: key.class.clone(),
        credentials: Some(Arc::new(caller)),
    }))
}

pub(crate) fn sign((id, secret): (&str, &str), expires: u64) -> String {
    let claim = format!("{PREFIX}{id}_{expires}");
    let signature = hmac::<Hmac<Sha256>>(secret, &claim);
    format!("{claim}_{}", hex::encode(signature))
}

/// The holder of a key's id or of a session token, if that is valid now.
async fn find_caller(gateway: &Gateway, request: &Request, id: &str) -> Result<Option<Caller>> {
    let store = gateway.store.within(&request.scope);
    let found = match is_session_token(id) {
        true => store.session_holder(id).await?,
        false => store.key_holder(id).await?,
    };
    match found {
        Err(error @ CredentialError::Suspended(_)) => Err(Error::unauthorized(error.to_string())),
        Err(error @ CredentialError::TenantSuspended) => Err(Error::forbidden(error.to_string())),
        found => Ok(found.ok()),
    }
}

fn tenant_of(key: &AccessKeyView) -> Option<Tenant> {
    let id = key.tenant;
    let name = match id.0 {
        0 => NO_TENANT.into(),
        _ => key.tenant_name.clone()?,
    };
    Some(Tenant { id, name })
}

fn base_url(gateway: &Gateway, request: &Request) -> Result<String> {
    if let Some(url) = &gateway.public_url {
        return Ok(url.clone());
    }
    let host = request.header("host").filter(|host| !host.contains('@'));
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    let host = host.ok_or_else(|| Error::bad_request("the header Host is missing or not valid"))?;
    let secure = if request.client.is_secure { "s" } else { "" };
    Ok(format!("http{secure}://{host}"))
}
