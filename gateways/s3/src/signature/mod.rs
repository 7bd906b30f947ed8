//! Authenticates a request by its signature, of version 4 or 2.
//!
//! Invariant: no `x-amz-*` header and no subresource has an effect unless the signature covers it.

pub(crate) mod v2;
mod v4;

use std::sync::Arc;

use hedgerow_iam::{Caller, CredentialError};
use hedgerow_namespace::ObjectStore;
use hyper::Uri;
use subtle::ConstantTimeEq as _;

pub(crate) use self::v4::{ALGORITHM, SigningKey, authenticate_for, look_up, signing_time};
use crate::error::Result;
use crate::gateway::Gateway;
use crate::request::Request;

/// How far the clocks of a client and the node may differ, as in S3.
const SKEW_SECONDS_MAX: i64 = 15 * 60;
/// The header, parameter or field of a form that carries a session token.
pub(crate) const TOKEN: &str = "x-amz-security-token";

/// A verified signature.
#[derive(Clone)]
pub(crate) struct Signed {
    pub(crate) caller: Arc<Caller>,
    /// `DATE/REGION/s3/aws4_request`; empty in version 2.
    pub(crate) scope: String,
    pub(crate) signature: String,
}

/// `None` for an anonymous request. Also turns the `x-amz-*` parameters into headers.
pub(crate) async fn authenticate(
    gateway: &Gateway,
    request: &mut Request,
    uri: &Uri,
) -> Result<Option<Signed>> {
    let has = |name| request.parameter(name).is_some();
    let in_url = [
        has("X-Amz-Signature") || has("X-Amz-Credential"),
        has("Signature") || has("AWSAccessKeyId"),
    ];
    let header = request.header("authorization");
    let is_v2 = match (in_url, header) {
        ([false, false], None) => return request.adopt_header_parameters().map(|()| None),
        ([false, false], Some(header)) => header.starts_with("AWS "),
        ([true, true], _) | (_, Some(_)) => refuse!(InvalidArgument, "the request is signed twice"),
        ([_, is_v2], None) => is_v2,
    };
    let signed = if is_v2 {
        // Version 2 signs them as headers, and version 4 as parameters.
        request.adopt_header_parameters()?;
        v2::adopt_parameters(request);
        v2::authenticate(gateway, request, uri).await?
    } else {
        let signed = authenticate_for("s3", &gateway.store, request, uri).await?;
        request.adopt_header_parameters()?;
        signed
    };
    Ok(Some(signed))
}

/// The session token in a request's headers or URL.
fn token_of(request: &Request) -> Option<&str> {
    let mut parameters = request.query.iter();
    let in_url = parameters.find(|(name, _)| name.eq_ignore_ascii_case(TOKEN));
    (request.header(TOKEN)).or(in_url.map(|(_, token)| token.as_str()))
}

/// The holder of the key or the session `id`. Some clients send an empty token with a key.
async fn caller(store: &ObjectStore, id: &str, token: Option<&str>) -> Result<Arc<Caller>> {
    let found = match token.filter(|token| !token.is_empty()) {
        Some(token) => store.session_holder(token).await?,
        None => store.key_holder(id).await?,
    };
    match found {
        Ok(caller) if caller.id() == id => Ok(Arc::new(caller)),
        Ok(_) => refuse!(
            InvalidToken,
            "the session token is not that of the key {id:?}"
        ),
        Err(CredentialError::UnknownKey) => {
            refuse!(InvalidAccessKeyId, "no access key has the id {id:?}")
        }
        Err(error) => Err(error.into()),
    }
}

/// Seconds since 1970.
fn now(store: &ObjectStore) -> i64 {
    (store.env().cluster_time().estimate.0 / 1000).cast_signed()
}

/// `age` is that of a signature, in seconds.
fn check_skew(age: i64) -> Result {
    if age.abs() > SKEW_SECONDS_MAX {
        refuse!(
            RequestTimeTooSkewed,
            "the request's time differs from the node's by {} s",
            age.abs()
        );
    }
    Ok(())
}

/// Refuses unless the signature that is `given` is among those that are `right`.
fn check_any(mut right: impl Iterator<Item = String>, given: &str, of: &str) -> Result {
    if !right.any(|one| one.as_bytes().ct_eq(given.as_bytes()).into()) {
        refuse!(
            SignatureDoesNotMatch,
            "the signature of {of} does not fit the secret key"
        );
    }
    Ok(())
}
