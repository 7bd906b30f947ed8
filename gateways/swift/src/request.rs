//! [`Request`]: a request's head, and the [`Target`] that its path names.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use hedgerow_http::{Body, Client};
use hedgerow_protocol::RequestScope;
use hedgerow_protocol::{CONTAINER_NAME_BYTES_MAX, OBJECT_KEY_BYTES_MAX};
use http_body_util::BodyExt as _;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};
use crate::text;

/// Longest value of a header, in bytes: Swift's default.
pub(crate) const HEADER_BYTES_MAX: usize = 8192;

/// Headers that ask for a feature of Swift that the gateway lacks. An empty one turns it off.
const UNSUPPORTED_HEADERS: &[&str] = &[
    "x-account-access-control",
    "x-account-rfc-compliant-etags",
    "x-container-rfc-compliant-etags",
    "x-container-sync-key",
    "x-container-sync-to",
    "x-history-location",
    "x-symlink-target",
    "x-symlink-target-account",
    "x-symlink-target-etag",
    "x-versions-location",
];
/// Headers that no change heeds.
const UNSUPPORTED_IN_CHANGES: &[&str] = &["content-digest", "content-range", "repr-digest"];
/// Not `If-Modified-Since`, which a change ignores (RFC 9110 13.1.3).
const CONDITIONS: &[&str] = &["if-match", "if-none-match", "if-unmodified-since"];
const UNSUPPORTED_PARAMETERS: &[&str] = &["extract-archive"];

/// A request's head, as text.
pub(crate) struct Request {
    pub(crate) client: Client,
    /// What the response has in `x-trans-id`.
    pub(crate) id: String,
    pub(crate) method: Method,
    /// Percent-decoded.
    pub(crate) path: String,
    /// Names in lower case; the values of a repeated one are joined by commas.
    pub(crate) headers: BTreeMap<String, String>,
    parameters: BTreeMap<String, String>,
    pub(crate) scope: RequestScope,
}

impl Request {
    pub(crate) fn parse(client: Client, head: &Parts, id: &str) -> Result<Self> {
        let path = text::decode(head.uri.path()).ok_or_else(invalid_name)?;
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in &head.headers {
            let value = std::str::from_utf8(value.as_bytes())
                .map_err(|_| Error::bad_request(format!("the header {name} is not UTF-8")))?;
            let joined = headers.entry(name.as_str().to_owned()).or_default();
            if !joined.is_empty() {
                joined.push(',');
            }
            joined.push_str(value);
            if joined.len() > HEADER_BYTES_MAX {
                return Err(Error::bad_request(format!(
                    "the header {name} is longer than {HEADER_BYTES_MAX} bytes"
                )));
            }
        }
        let mut parameters = BTreeMap::new();
        for pair in head.uri.query().unwrap_or_default().split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            parameters.insert(decode_parameter(name)?, decode_parameter(value)?);
        }
        Ok(Self {
            client,
            id: id.into(),
            method: head.method.clone(),
            path,
            headers,
            parameters,
            scope: head.extensions.get().cloned().unwrap_or_default(),
        })
    }

    /// A header, unless it is absent or empty.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let value = self.headers.get(name)?;
        (!value.is_empty()).then_some(value.as_str())
    }

    pub(crate) fn is_set(&self, header: &str) -> bool {
        self.header(header).is_some_and(text::is_true)
    }

    /// A parameter of the query, which may be empty.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// Whether the query has `multipart-manifest=verb`.
    pub(crate) fn is_manifest(&self, verb: &str) -> bool {
        self.parameter("multipart-manifest") == Some(verb)
    }

    pub(crate) fn check_supported(&self) -> Result<()> {
        let header = (UNSUPPORTED_HEADERS.iter()).find(|name| self.header(name).is_some());
        if let Some(name) = header {
            return Err(Error::unsupported(&format!("the header {name}")));
        }
        let parameter = (UNSUPPORTED_PARAMETERS.iter()).find(|name| self.parameter(name).is_some());
        if let Some(name) = parameter {
            return Err(Error::unsupported(&format!("the parameter {name}")));
        }
        let content_type = self.header("content-type").unwrap_or_default();
        if self.method == Method::POST
            && content_type.starts_with("multipart/form-data")
            && !matches!(self.body_size(), Ok(Some(0)))
        {
            return Err(Error::unsupported("an upload from a form"));
        }
        Ok(())
    }

    /// Refuses what a change would ignore. Only that of a single object checks conditions.
    pub(crate) fn check_change(&self, is_of_one_object: bool) -> Result<()> {
        let conditions = CONDITIONS.iter().filter(|_| !is_of_one_object);
        let mut names = UNSUPPORTED_IN_CHANGES.iter().chain(conditions);
        match names.find(|name| !self.method.is_safe() && self.header(name).is_some()) {
            Some(name) => Err(Error::unsupported(&format!("{name} with this request"))),
            None => Ok(()),
        }
    }

    /// The announced size of the body; `None` for a chunked one.
    pub(crate) fn body_size(&self) -> Result<Option<u64>> {
        match (
            self.header("transfer-encoding"),
            self.header("content-length"),
        ) {
            (Some(coding), _) if coding.eq_ignore_ascii_case("chunked") => Ok(None),
            (Some(_), _) => Err(Error::new(
                StatusCode::NOT_IMPLEMENTED,
                "the only transfer encoding is chunked",
            )),
            (None, Some(length)) => (text::number(length).map(Some))
                .ok_or_else(|| Error::bad_request("Content-Length is not a number")),
            (None, None) => Err(Error::new(
                StatusCode::LENGTH_REQUIRED,
                "send Content-Length, or a chunked body",
            )),
        }
    }

    /// Reads a body that must fit in memory.
    pub(crate) async fn read_body(&self, mut body: Body, bytes_max: usize) -> Result<Bytes> {
        let too_large = || Error::too_large(format!("this body has at most {bytes_max} bytes"));
        if self.body_size()?.unwrap_or(0) > bytes_max as u64 {
            return Err(too_large());
        }
        let mut whole = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            if whole.len() + data.len() > bytes_max {
                return Err(too_large());
            }
            whole.extend_from_slice(&data);
        }
        Ok(whole.freeze())
    }
}

fn decode_parameter(encoded: &str) -> Result<String> {
    let spaced = encoded.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8();
    let decoded = decoded.map_err(|_| Error::bad_request("the query is not UTF-8"))?;
    Ok(decoded.into_owned())
}

pub(crate) fn invalid_name() -> Error {
    Error::precondition("Invalid UTF8 or contains NULL")
}

/// What a path names: `/v1/ACCOUNT[/CONTAINER[/OBJECT]]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    pub(crate) account: &'a str,
    pub(crate) container: Option<&'a str>,
    pub(crate) object: Option<&'a str>,
}

impl<'a> Target<'a> {
    pub(crate) fn parse(path: &'a str) -> Result<Self> {
        let mut parts = path.strip_prefix('/').unwrap_or(path).splitn(4, '/');
        let [version, account, container, object] =
            std::array::from_fn(|_| parts.next().filter(|part| !part.is_empty()));
        match (version, account, container, object) {
            (Some(_), None, None, None) => Err(Error::precondition("Bad URL")),
            (Some("v1" | "v1.0"), Some(account), Some(_), _)
            | (Some("v1" | "v1.0"), Some(account), None, None) => {
                check_lengths(container.unwrap_or_default(), object.unwrap_or_default())?;
                Ok(Self {
                    account,
                    container,
                    object,
                })
            }
            _ => Err(Error::not_found("paths are /v1/ACCOUNT/CONTAINER/OBJECT")),
        }
    }
}

/// Splits `[/]CONTAINER[/OBJECT]`, as headers and bodies name an object. Either may be empty.
pub(crate) fn split_name(name: &str) -> Result<(&str, &str)> {
    let name = name.strip_prefix('/').unwrap_or(name);
    let (container, object) = name.split_once('/').unwrap_or((name, ""));
    check_lengths(container, object)?;
    Ok((container, object))
}

fn check_lengths(container: &str, object: &str) -> Result<()> {
    let limits = [
        ("a container", container, CONTAINER_NAME_BYTES_MAX),
        ("an object", object, OBJECT_KEY_BYTES_MAX),
    ];
    match limits.iter().find(|(_, name, most)| name.len() > *most) {
        Some((kind, _, most)) => Err(Error::bad_request(format!(
            "the name of {kind} has at most {most} bytes"
        ))),
        None => Ok(()),
    }
}
