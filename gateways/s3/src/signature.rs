//! Authenticates a request by Signature Version 4.
//!
//! s3s verifies the signature and its time. It accepts Version 2 and headers that the signature does
//! not cover, and skips signed headers that are missing, so those are refused here first.

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::AccessKeyRecord;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http_body_util::BodyExt as _;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Uri};
use s3s::service::S3ServiceBuilder;
use s3s::{S3Request, S3Response, S3Result};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use crate::error::{Error, Result};
use crate::request::Request;

pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The longest life of a presigned URL: a week, as in S3.
const EXPIRES_SECONDS_MAX: u32 = 7 * 86_400;
/// Longer ids are not looked up.
const KEY_ID_BYTES_MAX: usize = 128;

/// A verified signature.
pub(crate) struct Signed {
    pub(crate) key: Arc<AccessKeyRecord>,
    /// `DATE/REGION/s3/aws4_request`.
    pub(crate) scope: String,
    pub(crate) signature: String,
}

/// What a request says of its signature.
struct Claim<'a> {
    credential: &'a str,
    headers: &'a str,
    signature: &'a str,
}

/// `None` for an anonymous request.
pub(crate) async fn authenticate(
    store: &ObjectStore,
    request: &Request,
    parts: Parts,
) -> Result<Option<Signed>> {
    let Some(claim) = claim(request)? else {
        return Ok(None);
    };
    check_coverage(request, claim.headers)?;
    let (key, scope) = look_up(store, claim.credential).await?;
    verify(parts, &key).await?;
    Ok(Some(Signed {
        key,
        scope: scope.into(),
        signature: claim.signature.into(),
    }))
}

pub(crate) fn version_2() -> Error {
    error!(
        InvalidRequest,
        "Signature Version 2 is not supported: use {ALGORITHM}"
    )
}

fn claim(request: &Request) -> Result<Option<Claim<'_>>> {
    let has = |name| request.parameter(name).is_some();
    if has("Signature") || has("AWSAccessKeyId") {
        return Err(version_2());
    }
    let is_presigned = has("X-Amz-Signature") || has("X-Amz-Credential");
    let claim = match request.header("authorization") {
        None if is_presigned => presigned_claim(request)?,
        None => return Ok(None),
        Some(_) if is_presigned => refuse!(InvalidArgument, "both URL and header are signed"),
        Some(header) if header.starts_with("AWS ") => return Err(version_2()),
        Some(header) => header_claim(header).ok_or_else(|| {
            error!(
                AuthorizationHeaderMalformed,
                "expected {ALGORITHM} Credential=..., SignedHeaders=..., Signature=..."
            )
        })?,
    };
    if has("X-Amz-Security-Token") || request.header("x-amz-security-token").is_some() {
        refuse!(InvalidToken, "session tokens are not supported");
    }
    Ok(Some(claim))
}

fn header_claim(header: &str) -> Option<Claim<'_>> {
    let mut fields = header.strip_prefix(ALGORITHM)?.split(',').map(str::trim);
    let claim = Claim {
        credential: fields.next()?.strip_prefix("Credential=")?,
        headers: fields.next()?.strip_prefix("SignedHeaders=")?,
        signature: fields.next()?.strip_prefix("Signature=")?,
    };
    fields.next().is_none().then_some(claim)
}

fn presigned_claim(request: &Request) -> Result<Claim<'_>> {
    let field = |name| {
        let missing = || error!(AuthorizationQueryParametersError, "{name} is missing");
        request.parameter(name).ok_or_else(missing)
    };
    let seconds = field("X-Amz-Expires")?.parse::<u32>();
    if !seconds.is_ok_and(|seconds| seconds <= EXPIRES_SECONDS_MAX) {
        refuse!(
            AccessDenied,
            "X-Amz-Expires must be 1 to {EXPIRES_SECONDS_MAX}"
        );
    }
    Ok(Claim {
        credential: field("X-Amz-Credential")?,
        headers: field("X-Amz-SignedHeaders")?,
        signature: field("X-Amz-Signature")?,
    })
}

/// Otherwise whoever has a presigned URL could add `x-amz-acl` or `x-amz-copy-source`.
fn check_coverage(request: &Request, list: &str) -> Result {
    let mut signed = BTreeSet::new();
    for name in list.split(';') {
        if request.header(name).is_none() || !signed.insert(name) {
            refuse!(
                SignatureDoesNotMatch,
                "the signed header {name:?} is missing or listed twice"
            );
        }
    }
    // The payload's hash is part of every signature in a header, listed or not.
    let needs_signature =
        |name: &&str| name.starts_with("x-amz-") && *name != "x-amz-content-sha256";
    let present = request.headers.keys().map(String::as_str);
    let mut needed = present.filter(needs_signature).chain(["host"]);
    match needed.find(|name| !signed.contains(name)) {
        Some(name) => refuse!(AccessDenied, "the header {name} is not signed"),
        None => Ok(()),
    }
}

/// The key and the scope of `ID/DATE/REGION/s3/aws4_request`.
pub(crate) async fn look_up<'a>(
    store: &ObjectStore,
    credential: &'a str,
) -> Result<(Arc<AccessKeyRecord>, &'a str)> {
    let (id, scope) = credential.split_once('/').unwrap_or_default();
    if !scope.split('/').skip(2).eq(["s3", "aws4_request"]) {
        refuse!(
            AuthorizationHeaderMalformed,
            "the credential must be KEY/DATE/REGION/s3/aws4_request"
        );
    }
    let key = match id.len() {
        1..=KEY_ID_BYTES_MAX => store.service().access_key(id).await?,
        _ => None,
    };
    let key = key.ok_or_else(|| error!(InvalidAccessKeyId, "no access key has the id {id:?}"))?;
    Ok((key, scope))
}

/// Has s3s authenticate the head as a request of `key`, and of no other.
async fn verify(parts: Parts, key: &AccessKeyRecord) -> Result {
    let mut service = S3ServiceBuilder::new(Verifier);
    service.set_auth(s3s::auth::SimpleAuth::from_single(
        &*key.view.id,
        &*key.secret,
    ));
    service.set_validation(Verifier);
    service.set_route(Verifier);
    let request = hyper::Request::from_parts(parts, s3s::Body::empty());
    let response = service.build().call(request).await;
    let response = response.map_err(|cause| error!(InternalError, "{cause:?}"))?;
    if response.extensions().get::<Verifier>().is_some() {
        return Ok(());
    }
    // s3s gives its refusal only as XML.
    let body = response.into_body().collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&body);
    let element = |open, close| Some(body.split_once(open)?.1.split_once(close)?.0);
    let Ok(code) = element("<Code>", "</").unwrap_or("AccessDenied").parse();
    let message = element("<Message>", "</").unwrap_or("the signature does not fit the secret key");
    Err(Error::new(code, message.into()))
}

/// A service of s3s that takes every authenticated request, and marks its response with itself.
#[derive(Clone)]
struct Verifier;

impl s3s::S3 for Verifier {}

impl s3s::validation::NameValidation for Verifier {
    fn validate_bucket_name(&self, _name: &str) -> bool {
        true
    }
}

#[async_trait::async_trait]
impl s3s::route::S3Route for Verifier {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn call(&self, request: S3Request<s3s::Body>) -> S3Result<S3Response<s3s::Body>> {
        let mut response = S3Response::new(s3s::Body::empty());
        if request.credentials.is_some() {
            response.extensions.insert(Self);
        }
        Ok(response)
    }
}

/// The key that signs within one scope: for chunks, trailers and forms.
pub(crate) struct SigningKey(Vec<u8>);

impl SigningKey {
    pub(crate) fn new(secret: &str, scope: &str) -> Self {
        let first = Self(format!("AWS4{secret}").into_bytes());
        scope
            .split('/')
            .fold(first, |key, part| Self(key.mac(part)))
    }

    fn mac(&self, text: &str) -> Vec<u8> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("any length will do");
        mac.update(text.as_bytes());
        mac.finalize().into_bytes().to_vec()
    }

    pub(crate) fn sign(&self, text: &str) -> String {
        hex::encode(self.mac(text))
    }

    pub(crate) fn verify(&self, text: &str, signature: &str, of: &str) -> Result {
        match self
            .sign(text)
            .as_bytes()
            .ct_eq(signature.as_bytes())
            .into()
        {
            true => Ok(()),
            false => refuse!(
                SignatureDoesNotMatch,
                "the signature of {of} does not match"
            ),
        }
    }
}
