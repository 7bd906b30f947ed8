//! [`S3Client`]: single signed requests to a bucket, for tests that judge every answer.
//!
//! Does not: retry, or percent-encode keys.

use bytes::Bytes;
use hedgerow_env::Env;
use hyper::Method;
use hyper::header::{HeaderValue, IF_MATCH};
use quick_xml::escape::unescape;

use super::{ANSWER_BYTES_MAX, Call, S3, element, elements, error_code, explained};
use crate::Target;
use crate::store::signature;
use crate::target::Place;

/// A client of one bucket at one endpoint. It keeps its connections open.
pub struct S3Client(S3);

/// Why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum S3ClientError {
    /// Nothing was sent.
    #[error("{0}")]
    NotSent(String),
    /// The service answered with this status and error code.
    #[error("{text}")]
    Answered {
        /// The status.
        status: u16,
        /// The code, such as `NoSuchKey`; empty if there is none.
        code: String,
        /// Both, for people.
        text: String,
    },
    /// The service may have executed the request.
    #[error("{0}")]
    Unknown(String),
}

impl S3Client {
    /// `None` unless `target` is a bucket.
    #[must_use]
    pub fn new(env: Env, target: &Target) -> Option<Self> {
        match &target.0 {
            Place::Bucket(bucket) => Some(Self(S3::new(env, (**bucket).clone()))),
            Place::Directory(_) => None,
        }
    }

    /// The contents of `key`, up to 4 MiB.
    ///
    /// # Errors
    /// [`S3ClientError`], also if there is no such key.
    pub async fn get(&self, key: &str) -> Result<Bytes, S3ClientError> {
        self.send(&self.0.call(Method::GET, key), None).await
    }

    /// Writes `key`; with `if_match` only if it has that ETag, given without quotes.
    ///
    /// # Errors
    /// [`S3ClientError`].
    pub async fn put(
        &self,
        key: &str,
        body: Bytes,
        if_match: Option<&str>,
    ) -> Result<(), S3ClientError> {
        let call = Call {
            body,
            ..self.0.call(Method::PUT, key)
        };
        self.send(&call, if_match).await.map(drop)
    }

    /// Deletes `key`.
    ///
    /// # Errors
    /// [`S3ClientError`].
    pub async fn delete(&self, key: &str) -> Result<(), S3ClientError> {
        let call = self.0.call(Method::DELETE, key);
        self.send(&call, None).await.map(drop)
    }

    /// The keys below the target's prefix with their ETags, without quotes, if they fit one page.
    ///
    /// # Errors
    /// [`S3ClientError`].
    pub async fn list(&self) -> Result<Vec<(String, String)>, S3ClientError> {
        let prefix = self.0.bucket.prefix.as_str();
        let call = Call {
            path: format!("/{}", self.0.bucket.name),
            query: signature::query(&[("list-type", "2"), ("prefix", prefix)]),
            ..self.0.call(Method::GET, "")
        };
        let body = self.send(&call, None).await?;
        let listed = parse_etags(&String::from_utf8_lossy(&body), prefix);
        listed.ok_or_else(|| S3ClientError::Unknown("the answer is not a whole list".into()))
    }

    async fn send(&self, call: &Call, if_match: Option<&str>) -> Result<Bytes, S3ClientError> {
        let not_sent = |error: &dyn std::error::Error| S3ClientError::NotSent(error.to_string());
        let mut request = self.0.request(call).map_err(|error| not_sent(&error))?;
        if let Some(etag) = if_match {
            let quoted = HeaderValue::try_from(format!("\"{etag}\""));
            (request.headers_mut()).insert(IF_MATCH, quoted.map_err(|error| not_sent(&error))?);
        }
        let client = &self.0.client;
        client.prepare().await.map_err(S3ClientError::NotSent)?;
        let answer = client.send(request, ANSWER_BYTES_MAX).await;
        let (status, body) = answer.map_err(S3ClientError::Unknown)?;
        if status.is_success() {
            return Ok(body);
        }
        let code = error_code(&body);
        Err(S3ClientError::Answered {
            status: status.as_u16(),
            text: explained(status, &code),
            code,
        })
    }
}

fn parse_etags(xml: &str, prefix: &str) -> Option<Vec<(String, String)>> {
    let entry = |contents| {
        let etag = unescape(element(contents, "ETag")?).ok()?;
        let key = element(contents, "Key")?.strip_prefix(prefix)?;
        Some((key.to_owned(), etag.replace('"', "")))
    };
    let is_whole = element(xml, "IsTruncated") == Some("false")
        && xml.trim_end().ends_with("</ListBucketResult>");
    is_whole.then(|| elements(xml, "Contents").into_iter().map(entry).collect())?
}
