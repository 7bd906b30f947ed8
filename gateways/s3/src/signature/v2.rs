//! Signature Version 2, which boto3 uses for links and forms unless it is told otherwise.
//!
//! It covers neither the body, nor the host, nor the parameters of a listing.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_namespace::ObjectStore;
use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::Uri;
use sha1::Sha1;

use super::{ALGORITHM, Signed, caller, check_any, check_skew, now};
use crate::error::Result;
use crate::gateway::Gateway;
use crate::request::Request;
use crate::{routes, text};

/// What a presigned URL has beside its operation's parameters. botocore repeats the last two headers.
pub(crate) const PARAMETERS: [&str; 5] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "content-md5",
    "content-type",
];

/// Gives effect to the two headers that a link repeats, since its signature covers them.
pub(super) fn adopt_parameters(request: &mut Request) {
    for name in ["content-md5", "content-type"] {
        if let Some(value) = request.query.get(name) {
            request.headers.entry(name.into()).or_insert(value.clone());
        }
    }
}

pub(super) async fn authenticate(
    gateway: &Gateway,
    request: &Request,
    uri: &Uri,
) -> Result<Signed> {
    check_enabled(gateway)?;
    let now = now(&gateway.store);
    let (id, signature, times) = match request.header("authorization") {
        Some(header) => header_claim(request, header, now)?,
        None => presigned_claim(request, now)?,
    };
    let header = |name| request.header(name).unwrap_or_default();
    let (md5, content_type) = (header("content-md5"), header("content-type"));
    check_unambiguous(request)?;
    let headers = (request.headers.iter()).filter(|(name, _)| name.starts_with("x-amz-"));
    let headers =
        String::from_iter(headers.map(|(name, value)| format!("{name}:{}\n", value.trim())));
    let (method, mut texts) = (&request.method, Vec::new());
    for resource in resources(request, uri) {
        let text = |time| format!("{method}\n{md5}\n{content_type}\n{time}\n{headers}{resource}");
        texts.extend(times.iter().map(text));
    }
    verify(
        &gateway.store.within(&request.scope),
        (id, signature, super::token_of(request)),
        &texts,
        "the request",
    )
    .await
}

/// Of a form, whose signature covers its policy.
pub(crate) async fn authenticate_form(
    (gateway, store): (&Gateway, &ObjectStore),
    claim: (&str, &str, Option<&str>),
    policy: &str,
) -> Result<Signed> {
    check_enabled(gateway)?;
    verify(store, claim, &[policy.into()], "the policy").await
}

/// The string to sign has decoded parameters. One that swallowed the next would take it out of effect.
fn check_unambiguous(request: &Request) -> Result {
    let swallows = |(name, value): (&String, &String)| {
        let is_header =
            name.to_ascii_lowercase().starts_with("x-amz-") || PARAMETERS.contains(&&**name);
        is_header && (name.contains([':', '\n']) || value.contains('\n'))
            || name.contains(['&', '='])
            || value.contains("&versionId=")
            || value.contains("&response-")
    };
    if request.query.iter().any(swallows) {
        refuse!(
            InvalidArgument,
            "Signature Version 2 cannot cover such a parameter: use {ALGORITHM}"
        );
    }
    Ok(())
}

fn check_enabled(gateway: &Gateway) -> Result {
    if !gateway.options.signature_v2 {
        refuse!(
            InvalidRequest,
            "Signature Version 2 is turned off here (s3.signature_v2): use {ALGORITHM}"
        );
    }
    Ok(())
}

pub(crate) fn sign(secret: &str, text: &str) -> String {
    let mut mac = Hmac::<Sha1>::new_from_slice(secret.as_bytes()).expect("any length will do");
    mac.update(text.as_bytes());
    BASE64_STANDARD.encode(mac.finalize().into_bytes())
}

async fn verify(
    store: &ObjectStore,
    (id, signature, token): (&str, &str, Option<&str>),
    texts: &[String],
    of: &str,
) -> Result<Signed> {
    let caller = caller(store, id, token).await?;
    check_any(
        texts.iter().map(|text| sign(caller.secret(), text)),
        signature,
        of,
    )?;
    Ok(Signed {
        caller,
        scope: String::new(),
        signature: signature.into(),
    })
}

/// The key's id, the signature, and what its line of the time may be.
type Claim<'a> = (&'a str, &'a str, Vec<&'a str>);

fn header_claim<'a>(request: &'a Request, header: &'a str, now: i64) -> Result<Claim<'a>> {
    let Some((id, signature)) = header.trim_start_matches("AWS ").split_once(':') else {
        refuse!(InvalidArgument, "expected AWS KEY:SIGNATURE");
    };
    let (date, own_date) = (request.header("date"), request.header("x-amz-date"));
    let time = own_date.or(date).and_then(text::parse_request_time);
    let Some(time @ 0..) = time.map(|time| time.timestamp()) else {
        refuse!(
            AccessDenied,
            "the header Date or x-amz-date must have a date"
        );
    };
    check_skew(now - time)?;
    // With `x-amz-date` the line should be empty, but botocore fills it all the same.
    Ok((
        id,
        signature,
        date.into_iter().chain(own_date.map(|_| "")).collect(),
    ))
}

fn presigned_claim(request: &Request, now: i64) -> Result<Claim<'_>> {
    let field = |name| {
        let missing = || error!(AccessDenied, "the parameter {name} is missing");
        request.parameter(name).ok_or_else(missing)
    };
    let expires = field("Expires")?;
    if !expires.parse::<i64>().is_ok_and(|end| now <= end) {
        refuse!(AccessDenied, "Request has expired");
    }
    Ok((field("AWSAccessKeyId")?, field("Signature")?, vec![expires]))
}

/// The spellings of the canonicalized resource. Every subresource is part of it, also those that
/// are newer than this version: otherwise a link for an upload could set a legal hold.
fn resources(request: &Request, uri: &Uri) -> Vec<String> {
    let is_signed = |name: &str| {
        matches!(name, "partNumber" | "versionId")
            || name.starts_with("response-")
            || name != "list-type" && routes::is_subresource(name)
    };
    let mut query = String::new();
    for (name, value) in request.query.iter().filter(|(name, _)| is_signed(name)) {
        let (joint, equals) = (
            if query.is_empty() { "?" } else { "&" },
            if value.is_empty() { "" } else { "=" },
        );
        query.extend([joint, name, equals, value]);
    }
    let bucket = &request.bucket;
    let paths = match (
        request.key.is_empty() && !bucket.is_empty(),
        request.is_virtual_host,
    ) {
        (true, _) => vec![format!("/{bucket}/"), format!("/{bucket}")],
        (false, true) => vec![format!("/{bucket}{}", uri.path())],
        (false, false) => vec![uri.path().into()],
    };
    paths.into_iter().map(|path| path + &query).collect()
}
