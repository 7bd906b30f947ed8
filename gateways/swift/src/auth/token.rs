//! Version 1 authentication: an access key is exchanged for a token.
//!
//! A token is the key's id, an expiry and their HMAC under the key's secret. Nothing is stored, so
//! every endpoint accepts it, and it ends with its key.

use std::sync::Arc;

use hedgerow_protocol::AccessKeyRecord;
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
/// Longer than any key's id: the root is not asked for more.
const KEY_ID_BYTES_MAX: usize = 128;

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
    let key = find_key(gateway, id).await?;
    let key = key.filter(|key| key.secret.as_bytes().ct_eq(secret.as_bytes()).into());
    let key = key.ok_or_else(|| Error::unauthorized("the access key or its secret is wrong"))?;
    let own = tenant_of(&key).map(|tenant| tenant.name);
    let named = account.map(|name| name.strip_prefix(ACCOUNT_PREFIX).unwrap_or(name));
    let Some(tenant) = named.or(own.as_deref()).filter(|name| is_tenant_name(name)) else {
        return Err(Error::unauthorized("the account is not a tenant's name"));
    };
    let url = format!(
        "{}/v1/{ACCOUNT_PREFIX}{tenant}",
        base_url(gateway, request)?
    );
    let token = sign(
        &key,
        gateway.env().cluster_time().estimate.0 / 1000 + LIFETIME_SECONDS,
    );
    let mut response = response::empty(StatusCode::OK);
    response.set("x-storage-url", url);
    response.set("x-auth-token", &token);
    response.set("x-storage-token", &token);
    response.set("x-auth-token-expires", LIFETIME_SECONDS);
    response.set("cache-control", "no-store");
    Ok(response)
}

/// The holder of a token; `None` unless it is valid.
pub(super) async fn user(gateway: &Gateway, token: &str) -> Result<Option<User>> {
    let mut fields = token.strip_prefix(PREFIX).unwrap_or_default().split('_');
    let (Some(id), Some(expires)) = (fields.next(), fields.next().and_then(text::number)) else {
        return Ok(None);
    };
    if expires <= gateway.env().cluster_time().estimate.0 / 1000 {
        return Ok(None);
    }
    let key = find_key(gateway, id).await?;
    let key = key.filter(|key| sign(key, expires).as_bytes().ct_eq(token.as_bytes()).into());
    Ok(key.map(|key| User {
        identity: Identity::Key {
            id: id.into(),
            is_tenant_granted_by_id: key.view.is_tenant_granted_by_id(),
        },
        tenant: tenant_of(&key),
        level: if key.view.read_only {
            Level::Read
        } else {
            Level::Full
        },
        is_read_only: key.view.read_only,
        class: key.view.class.clone(),
    }))
}

pub(crate) fn sign(key: &AccessKeyRecord, expires: u64) -> String {
    let claim = format!("{PREFIX}{}_{expires}", key.view.id);
    let signature = hmac::<Hmac<Sha256>>(&key.secret, &claim);
    format!("{claim}_{}", hex::encode(signature))
}

async fn find_key(gateway: &Gateway, id: &str) -> Result<Option<Arc<AccessKeyRecord>>> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_plain || !(1..=KEY_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(None);
    }
    Ok(gateway.store.service().access_key(id).await?)
}

fn tenant_of(key: &AccessKeyRecord) -> Option<Tenant> {
    let id = key.view.tenant;
    let name = match id.0 {
        0 => NO_TENANT.into(),
        _ => key.view.tenant_name.clone()?,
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
