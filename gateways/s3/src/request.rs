//! [`Request`]: the head of a request, decoded.
//!
//! Invariant: every name has one value, so no two checks can read different ones. Paths are never
//! normalised: `..` and `//` are parts of a key.

use std::collections::BTreeMap;
use std::str::FromStr;

use hedgerow_protocol::{OBJECT_KEY_BYTES_MAX, RequestScope, Stamp, VersionChoice};
use hyper::Method;
use hyper::http::request::Parts;

use crate::error::Result;
use crate::text;

/// Headers that are no lists, so that repeating them can only confuse.
const SINGLE_HEADERS: [&str; 5] = [
    "host",
    "authorization",
    "content-md5",
    "x-amz-content-sha256",
    "x-amz-date",
];

/// What a request asks for.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// Empty if it names none.
    pub(crate) bucket: String,
    /// Empty if it names none.
    pub(crate) key: String,
    /// The bucket is named by the host.
    pub(crate) is_virtual_host: bool,
    pub(crate) query: BTreeMap<String, String>,
    /// Names in lower case; repeated values are joined with commas.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) scope: RequestScope,
}

/// What `x-amz-copy-source` names.
pub(crate) struct CopySource {
    pub(crate) bucket: String,
    pub(crate) key: String,
    pub(crate) version: VersionChoice,
}

impl Request {
    pub(crate) fn parse(parts: &Parts, domains: &[String]) -> Result<Self> {
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in &parts.headers {
            let Ok(value) = std::str::from_utf8(value.as_bytes()) else {
                refuse!(InvalidArgument, "the header {name} is not UTF-8");
            };
            match headers.get_mut(name.as_str()) {
                Some(_) if SINGLE_HEADERS.contains(&name.as_str()) => {
                    refuse!(InvalidRequest, "the header {name} is repeated");
                }
                Some(earlier) => earlier.extend([",", value]),
                None => drop(headers.insert(name.as_str().into(), value.into())),
            }
        }
        let mut query = BTreeMap::new();
        for (name, value) in text::query_pairs(parts.uri.query().unwrap_or_default())? {
            if query.contains_key(&name) {
                refuse!(InvalidArgument, "the parameter {name:?} is repeated");
            }
            query.insert(name, value);
        }
        let path = text::percent_decode(parts.uri.path())?;
        let Some(path) = path.strip_prefix('/') else {
            refuse!(InvalidURI, "the path must begin with /");
        };
        let host = headers.get("host").map(|host| host.to_ascii_lowercase());
        let hosted = host.as_deref().and_then(|host| bucket_of(host, domains));
        let (bucket, key) = match hosted {
            Some(bucket) => (bucket, path),
            None => path.split_once('/').unwrap_or((path, "")),
        };
        if bucket.is_empty() && !path.is_empty() {
            refuse!(InvalidURI, "the path names no bucket");
        }
        check_key(key)?;
        Ok(Self {
            method: parts.method.clone(),
            bucket: bucket.into(),
            key: key.into(),
            is_virtual_host: hosted.is_some(),
            query,
            headers,
            scope: parts.extensions.get().cloned().unwrap_or_default(),
        })
    }

    /// Tells the access log of its bucket and key.
    pub(crate) fn note_names(&self) {
        let given = |name: &String| (!name.is_empty()).then(|| name.clone());
        let names = (given(&self.bucket), given(&self.key));
        (self.scope.notes).note(|facts| (facts.bucket, facts.object) = names);
    }

    /// Presigned URLs carry `x-amz-*` headers as parameters.
    pub(crate) fn adopt_header_parameters(&mut self) -> Result {
        for (name, value) in &self.query {
            let name = name.to_ascii_lowercase();
            if !name.starts_with("x-amz-") || name == "x-amz-content-sha256" {
                continue;
            }
            if self.headers.entry(name.clone()).or_insert(value.clone()) != value {
                refuse!(InvalidArgument, "{name} differs between URL and header");
            }
        }
        Ok(())
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Whether a header says `true`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        let value = self.header(name).map(str::to_ascii_lowercase);
        Ok(parse_value(name, value.as_deref())?.unwrap_or(false))
    }

    pub(crate) fn parsed_header<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        parse_value(name, self.header(name))
    }

    pub(crate) fn parsed_parameter<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        parse_value(name, self.parameter(name).filter(|value| !value.is_empty()))
    }

    /// The version that `versionId` names.
    pub(crate) fn version(&self) -> Result<VersionChoice> {
        text::parse_version(self.parameter("versionId"))
    }

    /// The upload that `uploadId` names, unless none can have that id.
    pub(crate) fn upload(&self) -> Option<Stamp> {
        Stamp::parse(self.parameter("uploadId")?)
    }

    pub(crate) fn copy_source(&self) -> Result<CopySource> {
        let header = self.header("x-amz-copy-source").unwrap_or_default();
        let (path, version) = header.split_once("?versionId=").unzip();
        let path = text::percent_decode(path.unwrap_or(header))?;
        let named = path.strip_prefix('/').unwrap_or(&path).split_once('/');
        let Some((bucket, key)) = named.filter(|(_, key)| !key.is_empty()) else {
            refuse!(InvalidArgument, "x-amz-copy-source must be BUCKET/KEY");
        };
        check_key(key)?;
        (self.scope.notes).note(|facts| facts.source = Some((bucket.into(), key.into())));
        Ok(CopySource {
            bucket: bucket.into(),
            key: key.into(),
            version: text::parse_version(version)?,
        })
    }
}

fn parse_value<T: FromStr>(name: &str, value: Option<&str>) -> Result<Option<T>> {
    let invalid = |value| error!(InvalidArgument, "{name} cannot be {value:?}");
    let parsed = value.map(|value| value.parse().map_err(|_| invalid(value)));
    parsed.transpose()
}

pub(crate) fn check_key(key: &str) -> Result {
    if key.len() > OBJECT_KEY_BYTES_MAX {
        refuse!(
            KeyTooLongError,
            "a key has at most {OBJECT_KEY_BYTES_MAX} bytes"
        );
    }
    Ok(())
}

/// The bucket of a virtual host. Where one domain is within another, the longer decides.
fn bucket_of<'a>(host: &'a str, domains: &[String]) -> Option<&'a str> {
    let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
    let before = domains
        .iter()
        .filter_map(|domain| name.strip_suffix(domain.as_str()));
    let labels = before.filter(|before| before.is_empty() || before.ends_with('.'));
    labels.min_by_key(|before| before.len())?.strip_suffix('.')
}

/// The hosts below `domains` that are the node itself. Each counts as a domain of its own, so that
/// a client can use it in either style.
pub(crate) fn own_hosts(names: &[String], domains: &[String]) -> Vec<String> {
    let mut hosts = Vec::new();
    for name in names.iter().map(|name| name.to_ascii_lowercase()) {
        match bucket_of(&name, domains) {
            Some(_) => hosts.push(name),
            None => hosts.extend(domains.iter().map(|domain| format!("{name}.{domain}"))),
        }
    }
    hosts
}
