//! Signature Version 4. Its region is any text.

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::NaiveDateTime;
use hedgerow_iam::Caller;
use hedgerow_namespace::ObjectStore;
use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::Uri;
use sha2::{Digest as _, Sha256};

use super::{Signed, caller, check_any, check_skew, now, token_of};
use crate::error::Result;
use crate::request::Request;
use crate::text;

pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The longest life of a presigned URL: a week, as in S3.
const EXPIRES_SECONDS_MAX: u32 = 7 * 86_400;

/// What a request says of its signature.
struct Claim<'a> {
    credential: &'a str,
    headers: &'a str,
    signature: &'a str,
    /// In the basic format of ISO 8601.
    time: String,
    /// The body's SHA-256, or the word that stands for it.
    payload: &'a str,
    /// The life of a presigned URL.
    expires_seconds: Option<u32>,
}

pub(crate) async fn authenticate_for(
    service: &str,
    store: &ObjectStore,
    request: &Request,
    uri: &Uri,
) -> Result<Signed> {
    let claim = match request.header("authorization") {
        Some(header) => header_claim(request, header)?,
        None => presigned_claim(request)?,
    };
    check_coverage(request, claim.headers)?;
    let store = &store.within(&request.scope);
    let (caller, scope) = look_up(service, store, claim.credential, token_of(request)).await?;
    check_time(&claim, scope, now(store))?;
    let (signing, rest) = (
        SigningKey::new(caller.secret(), scope),
        canonical_rest(request, &claim),
    );
    // Some clients sign the path as they send it, with reserved characters that are not encoded.
    let paths = [
        text::percent_encode(&text::percent_decode(uri.path())?),
        uri.path().into(),
    ];
    let right = paths.iter().map(|path| {
        let hash = hex::encode(Sha256::digest(format!(
            "{}\n{path}\n{rest}",
            request.method
        )));
        signing.sign(&format!("{ALGORITHM}\n{}\n{scope}\n{hash}", claim.time))
    });
    check_any(right, claim.signature, "the request")?;
    Ok(Signed {
        caller,
        scope: scope.into(),
        signature: claim.signature.into(),
    })
}

/// The canonical request after its path.
fn canonical_rest(request: &Request, claim: &Claim<'_>) -> String {
    let encode = |text: &str| text::percent_encode(text).replace('/', "%2F");
    let pairs = (request.query.iter()).filter(|(name, _)| *name != "X-Amz-Signature");
    let pairs = BTreeSet::from_iter(pairs.map(|(name, value)| (encode(name), encode(value))));
    let query = Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={value}")));
    let names = Vec::from_iter(BTreeSet::from_iter(claim.headers.split(';')));
    let line = |name: &&str| {
        let words = request
            .header(name)
            .unwrap_or_default()
            .split_ascii_whitespace();
        format!("{name}:{}\n", Vec::from_iter(words).join(" "))
    };
    let (query, headers) = (query.join("&"), String::from_iter(names.iter().map(line)));
    format!("{query}\n{headers}\n{}\n{}", names.join(";"), claim.payload)
}

fn check_time(claim: &Claim<'_>, scope: &str, now: i64) -> Result {
    let Ok(time) = NaiveDateTime::parse_from_str(&claim.time, text::BASIC_TIME) else {
        refuse!(AccessDenied, "X-Amz-Date must be like 20260102T030405Z");
    };
    if claim.time.split('T').next() != scope.split('/').next() {
        refuse!(
            SignatureDoesNotMatch,
            "the credential's date is not that of X-Amz-Date"
        );
    }
    let age = now - time.and_utc().timestamp();
    match claim.expires_seconds {
        Some(life) if age > i64::from(life) => refuse!(AccessDenied, "Request has expired"),
        Some(_) => check_skew(age.min(0)),
        None => check_skew(age),
    }
}

/// The time in the strings to sign: `x-amz-date`, or else `Date` in that header's format.
pub(crate) fn signing_time(request: &Request) -> Option<String> {
    if let Some(time) = request.header("x-amz-date") {
        return Some(time.into());
    }
    let time = text::parse_request_time(request.header("date")?)?;
    Some(time.format(text::BASIC_TIME).to_string())
}

fn header_claim<'a>(request: &'a Request, header: &'a str) -> Result<Claim<'a>> {
    let parse = || {
        let mut fields = header.strip_prefix(ALGORITHM)?.split(',').map(str::trim);
        let credential = fields.next()?.strip_prefix("Credential=")?;
        let headers = fields.next()?.strip_prefix("SignedHeaders=")?;
        let signature = fields.next()?.strip_prefix("Signature=")?;
        (fields.next().is_none()).then_some((credential, headers, signature))
    };
    let Some((credential, headers, signature)) = parse() else {
        refuse!(
            AuthorizationHeaderMalformed,
            "expected {ALGORITHM} Credential=..., SignedHeaders=..., Signature=..."
        );
    };
    let required = |name| {
        let missing = || error!(InvalidRequest, "the header {name} is missing");
        request.header(name).ok_or_else(missing)
    };
    Ok(Claim {
        credential,
        headers,
        signature,
        time: signing_time(request)
            .ok_or_else(|| error!(InvalidRequest, "the header x-amz-date is missing"))?,
        payload: required("x-amz-content-sha256")?,
        expires_seconds: None,
    })
}

fn presigned_claim(request: &Request) -> Result<Claim<'_>> {
    let field = |name| {
        let missing = || error!(AuthorizationQueryParametersError, "{name} is missing");
        request.parameter(name).ok_or_else(missing)
    };
    if field("X-Amz-Algorithm")? != ALGORITHM {
        refuse!(
            AuthorizationQueryParametersError,
            "X-Amz-Algorithm must be {ALGORITHM}"
        );
    }
    let Ok(seconds @ 1..=EXPIRES_SECONDS_MAX) = field("X-Amz-Expires")?.parse() else {
        refuse!(
            AccessDenied,
            "X-Amz-Expires must be 1 to {EXPIRES_SECONDS_MAX}"
        );
    };
    Ok(Claim {
        credential: field("X-Amz-Credential")?,
        headers: field("X-Amz-SignedHeaders")?,
        signature: field("X-Amz-Signature")?,
        time: field("X-Amz-Date")?.into(),
        payload: "UNSIGNED-PAYLOAD",
        expires_seconds: Some(seconds),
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

/// The caller and the scope of `ID/DATE/REGION/SERVICE/aws4_request`.
pub(crate) async fn look_up<'a>(
    service: &str,
    store: &ObjectStore,
    credential: &'a str,
    token: Option<&str>,
) -> Result<(Arc<Caller>, &'a str)> {
    let (id, scope) = credential.split_once('/').unwrap_or_default();
    if !scope.split('/').skip(2).eq([service, "aws4_request"]) {
        refuse!(
            AuthorizationHeaderMalformed,
            "the credential must be KEY/DATE/REGION/{service}/aws4_request"
        );
    }
    Ok((caller(store, id, token).await?, scope))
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
        check_any([self.sign(text)].into_iter(), signature, of)
    }
}
