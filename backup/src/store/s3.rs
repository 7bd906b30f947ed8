//! A [`Store`] in an S3 bucket, addressed in path style.
//!
//! Invariant: of an error's body only the code is quoted, since the rest may repeat the request's
//! headers.
//! Does not: create the bucket, or look for keys anywhere.

pub(crate) mod once;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hedgerow_env::{Backoff, BoxFuture, Env};
use http_body_util::Full;
use hyper::{HeaderMap, Method, Request, StatusCode};
use md5::{Digest as _, Md5};
use quick_xml::escape::unescape;

use super::http::Client;
use super::signature::{self, Signed};
use super::{Listed, Store};
use crate::manifest::compact_time;
use crate::object::Hash;
use crate::target::Bucket;
use crate::{BackupError, Result};

/// The first pause before a retry. It doubles, and jitter takes away up to half.
const BACKOFF_FIRST: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Retries outlast a restart of the service.
const RETRY_TIME_MAX: Duration = Duration::from_secs(150);
/// Until the service has answered once, the likely cause is a wrong endpoint.
const FIRST_RETRY_TIME_MAX: Duration = Duration::from_secs(2);
/// A page of 1,000 keys, or an error.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Files of one folder: that of a repository of 4 PiB.
const LISTED_MAX: usize = 16 << 20;

pub(crate) struct S3 {
    env: Env,
    bucket: Bucket,
    client: Client,
    has_answered: AtomicBool,
}

struct Call {
    method: Method,
    path: String,
    query: String,
    body: Bytes,
    /// They are not signed.
    headers: Vec<(&'static str, String)>,
    answer_bytes_max: usize,
}

/// A request that changes nothing, for any key and with any parameters.
pub(crate) struct Read<'a> {
    pub(crate) method: Method,
    /// A whole key, or `None` for the bucket.
    pub(crate) key: Option<&'a str>,
    pub(crate) query: &'a [(&'a str, &'a str)],
    pub(crate) headers: Vec<(&'static str, String)>,
}

/// An answer that a retry would not change.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    pub(crate) fn has(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.body).contains(text)
    }

    pub(crate) fn explained(&self) -> String {
        explained(self.status, &error_code(&self.body))
    }
}

/// The text of each element `name`. The answers that we read have neither attributes there nor
/// nested elements of one name.
pub(crate) fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let rests = xml.split(&open).skip(1);
    rests
        .filter_map(|rest| Some(rest.split_once(&close)?.0))
        .collect()
}

pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).first().copied()
}

fn error_code(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let is_word = |code: &&str| code.len() <= 64 && code.chars().all(|c| c.is_ascii_alphanumeric());
    (element(&body, "Code").filter(is_word).unwrap_or_default()).to_owned()
}

fn explained(status: StatusCode, code: &str) -> String {
    let advice = match code {
        "NoSuchBucket" => ": create the bucket first",
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => ": check the access key and its secret",
        "RequestTimeTooSkewed" => ": check this machine's clock",
        "AuthorizationHeaderMalformed" | "PermanentRedirect" => ": check the region",
        _ => "",
    };
    match code {
        "" => format!("it answered {status}"),
        _ => format!("it answered {status} ({code}){advice}"),
    }
}

fn is_transient(status: StatusCode, code: &str) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) || code == "RequestTimeout"
}

/// The files of one page of `ListObjectsV2`, and the token of the next. `None` if it is not whole.
fn parse_listing(xml: &str, prefix: &str) -> Option<(Vec<Listed>, Option<String>)> {
    if !xml.trim_end().ends_with("</ListBucketResult>") {
        return None;
    }
    let mut files = Vec::new();
    for contents in elements(xml, "Contents") {
        let name = element(contents, "Key")?.strip_prefix(prefix)?.to_owned();
        let bytes = element(contents, "Size")?.parse().ok()?;
        if !name.is_empty() && !name.contains('/') {
            files.push(Listed { name, bytes });
        }
    }
    let token = match element(xml, "IsTruncated")? {
        "false" => None,
        _ => Some(
            unescape(element(xml, "NextContinuationToken")?)
                .ok()?
                .into_owned(),
        ),
    };
    Some((files, token))
}

impl S3 {
    pub(crate) fn new(env: Env, bucket: Bucket) -> Self {
        let (endpoint, ca_pem) = (bucket.endpoint.clone(), bucket.access.ca_pem.clone());
        Self {
            client: Client::new(env.clone(), endpoint, ca_pem),
            env,
            bucket,
            has_answered: AtomicBool::new(false),
        }
    }

    /// Our keys and prefixes need no percent-encoding.
    fn call(&self, method: Method, key: &str) -> Call {
        Call {
            method,
            path: format!("/{}/{}{key}", self.bucket.name, self.bucket.prefix),
            query: String::new(),
            body: Bytes::new(),
            headers: Vec::new(),
            answer_bytes_max: ANSWER_BYTES_MAX,
        }
    }

    pub(crate) const fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    pub(crate) async fn read(&self, read: &Read<'_>) -> Result<Answer> {
        let (mut query, key) = (read.query.to_vec(), read.key.map(signature::path));
        query.sort_unstable();
        let call = Call {
            path: format!("/{}{}", self.bucket.name, key.unwrap_or_default()),
            query: signature::query(&query),
            headers: read.headers.clone(),
            answer_bytes_max: 4 * ANSWER_BYTES_MAX,
            ..self.call(read.method.clone(), "")
        };
        self.answer(&call).await
    }

    fn failure(&self, call: &Call, cause: &str) -> BackupError {
        let (method, path, at) = (&call.method, &call.path, self.bucket.endpoint.authority());
        BackupError::Store(format!("S3 at {at}: {method} {path}: {cause}"))
    }

    fn request(&self, call: &Call) -> Result<Request<Full<Bytes>>> {
        let signed = Signed {
            method: call.method.as_str(),
            path: &call.path,
            query: &call.query,
            authority: &self.bucket.endpoint.authority(),
            time: &compact_time(self.env.wall()),
            body: Hash::of(&call.body),
        };
        let mark = if call.query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(&call.method)
            .uri(format!("{}{mark}{}", call.path, call.query))
            .header(
                "user-agent",
                concat!("hedgerow/", env!("CARGO_PKG_VERSION")),
            );
        if call.method == Method::PUT {
            // S3 wants it for an empty body too.
            request = request.header("content-length", call.body.len());
            // A bucket with Object Lock demands a checksum, and not every service knows the newer ones.
            request = request.header("content-md5", STANDARD.encode(Md5::digest(&call.body)));
        }
        for (name, value) in signed
            .headers(&self.bucket.access)
            .into_iter()
            .chain(call.headers.clone())
        {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(call.body.clone()));
        request.map_err(|error| self.failure(call, &error.to_string()))
    }

    /// The body of the answer; `None` if there is no such key. Every call is idempotent.
    async fn send(&self, call: &Call) -> Result<Option<Bytes>> {
        let answer = self.answer(call).await?;
        let is_absent = || error_code(&answer.body) == "NoSuchKey" || call.method == Method::HEAD;
        match answer.status {
            status if status.is_success() => Ok(Some(answer.body)),
            StatusCode::NOT_FOUND if is_absent() && call.method != Method::PUT => Ok(None),
            _ => Err(self.failure(call, &answer.explained())),
        }
    }

    /// Retries while the service or the network fails in a way that may pass.
    async fn answer(&self, call: &Call) -> Result<Answer> {
        let (began, mut backoff) = (self.env.now(), Backoff::new(BACKOFF_FIRST, BACKOFF_MAX));
        loop {
            let request = self.request(call)?;
            let cause = match self.client.respond(request, call.answer_bytes_max).await {
                Ok((head, body)) => {
                    let (status, headers) = (head.status, head.headers);
                    let code = (!status.is_success()).then(|| error_code(&body));
                    if code.as_deref() != Some("") || status == StatusCode::TOO_MANY_REQUESTS {
                        self.has_answered.store(true, Ordering::Relaxed);
                    }
                    match code.filter(|code| is_transient(status, code)) {
                        Some(code) => explained(status, &code),
                        None => {
                            return Ok(Answer {
                                status,
                                headers,
                                body,
                            });
                        }
                    }
                }
                Err(cause) => cause,
            };
            let limit = match self.has_answered.load(Ordering::Relaxed) {
                true => RETRY_TIME_MAX,
                false => FIRST_RETRY_TIME_MAX,
            };
            if self.env.now().since(began) >= limit {
                return Err(self.failure(call, &cause));
            }
            let random = self.env.random("s3-backoff").bits();
            self.env.sleep(backoff.next_jittered(random)).await;
        }
    }

    async fn list_all(&self, folder: &str) -> Result<Vec<Listed>> {
        let prefix = format!("{}{folder}/", self.bucket.prefix);
        let (mut files, mut token) = (Vec::new(), None::<String>);
        loop {
            let from = token.as_deref().map(|token| ("continuation-token", token));
            let rest = [("list-type", "2"), ("prefix", prefix.as_str())];
            let call = Call {
                path: format!("/{}", self.bucket.name),
                query: signature::query(&[from.as_slice(), &rest].concat()),
                ..self.call(Method::GET, "")
            };
            let body = self.send(&call).await?.unwrap_or_default();
            let page = parse_listing(&String::from_utf8_lossy(&body), &prefix);
            let wrong = || self.failure(&call, "the answer is not a list of objects");
            let (page, next) = page.ok_or_else(wrong)?;
            files.extend(page);
            if next.is_none() {
                return Ok(files);
            }
            if next == token || files.len() > LISTED_MAX {
                return Err(self.failure(&call, "the list of objects does not end"));
            }
            token = next;
        }
    }
}

impl Store for S3 {
    fn get<'a>(&'a self, key: &'a str, bytes_max: usize) -> BoxFuture<'a, Result<Option<Bytes>>> {
        let mut call = self.call(Method::GET, key);
        call.answer_bytes_max = bytes_max;
        Box::pin(async move { self.send(&call).await })
    }

    fn put<'a>(&'a self, key: &'a str, contents: Bytes) -> BoxFuture<'a, Result<()>> {
        let mut call = self.call(Method::PUT, key);
        call.body = contents;
        Box::pin(async move { self.send(&call).await.map(drop) })
    }

    fn exists<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(self.send(&self.call(Method::HEAD, key)).await?.is_some()) })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.send(&self.call(Method::DELETE, key)).await.map(drop) })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>> {
        Box::pin(self.list_all(folder))
    }
}
