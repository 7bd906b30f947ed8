//! Cross-origin resource sharing: a bucket's rules, and the headers that they give a response.

use hedgerow_protocol::BucketConfig;
use s3s::dto::{CORSConfiguration, CORSRule};

use crate::access::Access;
use crate::error::Result;
use crate::gateway::Gateway;
use crate::request::Request;
use crate::response::Response;
use crate::xml;

pub(super) const CORS: &str = "s3.cors";
/// As in S3.
const RULES_MAX: usize = 100;
const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

pub(crate) type Headers = Vec<(&'static str, String)>;

pub(super) fn get(access: &Access<'_>) -> Result<Response> {
    super::document(access, CORS, || {
        error!(NoSuchCORSConfiguration, "the bucket has no CORS rules")
    })
}

pub(super) async fn put(access: &Access<'_>, document: CORSConfiguration) -> Result<Response> {
    if document.cors_rules.len() > RULES_MAX {
        refuse!(
            InvalidRequest,
            "a bucket has at most {RULES_MAX} CORS rules"
        );
    }
    for rule in &document.cors_rules {
        let mut methods = rule.allowed_methods.iter();
        if let Some(method) = methods.find(|method| !METHODS.contains(&method.as_str())) {
            refuse!(
                InvalidRequest,
                "a CORS rule cannot allow the method {method:?}"
            );
        }
        let mut patterns =
            (rule.allowed_origins.iter()).chain(rule.allowed_headers.iter().flatten());
        if let Some(pattern) = patterns.find(|pattern| pattern.matches('*').count() > 1) {
            refuse!(InvalidRequest, "{pattern:?} has more than one wildcard");
        }
    }
    super::store(access, CORS, xml::print(&document)?).await
}

/// The answer to `OPTIONS`, which browsers send without credentials.
pub(crate) async fn preflight(gateway: &Gateway, request: &Request) -> Result<Headers> {
    let method = request.header("access-control-request-method");
    if request.header("origin").is_none() || method.is_none() {
        refuse!(
            InvalidRequest,
            "a preflight needs Origin and Access-Control-Request-Method"
        );
    }
    let bucket = gateway.bucket(&request.bucket, request).await?;
    allow(bucket.config(), request).ok_or_else(|| error!(AccessDenied, "no CORS rule allows this"))
}

/// The headers of any other response, also of a refusal, which a page could otherwise not read.
pub(crate) async fn headers(gateway: &Gateway, request: &Request) -> Headers {
    if request.header("origin").is_none() {
        return Headers::new();
    }
    let bucket = gateway.bucket(&request.bucket, request).await.ok();
    (bucket.and_then(|bucket| allow(bucket.config(), request))).unwrap_or_default()
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}

/// What the first rule that fits the request allows.
fn allow(config: &BucketConfig, request: &Request) -> Option<Headers> {
    let document: CORSConfiguration = xml::parse(config.documents.get(CORS)?.as_bytes()).ok()?;
    let origin = request.header("origin")?;
    let method = request.header("access-control-request-method");
    let method = method.unwrap_or(request.method.as_str());
    let names = request.header("access-control-request-headers");
    let names = names.unwrap_or_default().to_ascii_lowercase();
    let fits = |rule: &CORSRule| {
        let is_allowed = |name: &str| {
            let mut patterns = rule.allowed_headers.iter().flatten();
            name.is_empty() || patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), name))
        };
        rule.allowed_origins
            .iter()
            .any(|pattern| matches(pattern, origin))
            && rule.allowed_methods.iter().any(|allowed| allowed == method)
            && names.split(',').map(str::trim).all(is_allowed)
    };
    let rule = document.cors_rules.into_iter().find(fits)?;
    let is_for_all = rule.allowed_origins.iter().any(|pattern| pattern == "*");
    let (origin, credentials) = if is_for_all {
        ("*", "")
    } else {
        (origin, "true")
    };
    let age = rule.max_age_seconds.map(|seconds| seconds.to_string());
    let mut headers = vec![
        ("vary", VARY.into()),
        ("access-control-allow-origin", origin.into()),
        ("access-control-allow-credentials", credentials.into()),
        (
            "access-control-allow-methods",
            rule.allowed_methods.join(", "),
        ),
        ("access-control-allow-headers", names),
        (
            "access-control-expose-headers",
            rule.expose_headers.unwrap_or_default().join(", "),
        ),
        ("access-control-max-age", age.unwrap_or_default()),
    ];
    headers.retain(|(_, value)| !value.is_empty());
    Some(headers)
}
