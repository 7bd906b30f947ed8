//! [`Target`]: where a repository is, checked before anything is contacted. Pure.
//!
//! Invariants: the only address that is not named by the user is that of the region at AWS; an
//! error does not quote a URL, which may hold a secret by mistake.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;

use hedgerow_protocol::S3Access;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::{BackupError, Result};

/// The region of services that have only one.
pub const S3_REGION_DEFAULT: &str = "us-east-1";
/// A key at S3 has at most 1,024 bytes, and ours take up to 200 after the prefix.
const URL_BYTES_MAX: usize = 768;

/// A directory, or a prefix in an S3 bucket.
#[derive(Debug, Clone)]
pub struct Target(pub(crate) Place);

#[derive(Debug, Clone)]
pub(crate) enum Place {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

#[derive(Debug, Clone)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// Empty, or ends with a slash.
    pub(crate) prefix: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) access: S3Access,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) is_https: bool,
    /// A name or an address; one of IPv6 in brackets.
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
}

fn is_made_of(text: &str, others: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

impl Target {
    /// Whether `url` needs an [`S3Access`].
    #[must_use]
    pub fn is_s3(url: &str) -> bool {
        url.starts_with("s3://")
    }

    /// The target at an absolute path, or with `s3` at `s3://BUCKET[/PREFIX]`.
    ///
    /// # Errors
    /// What is wrong with the URL, the endpoint, the keys or the certificates.
    pub fn new(url: &str, s3: Option<S3Access>) -> Result<Self> {
        let problem = match (url.strip_prefix("s3://"), s3) {
            (Some(rest), Some(access)) => match Bucket::new(rest, access) {
                Ok(bucket) => return Ok(Self(Place::Bucket(Box::new(bucket)))),
                Err(problem) => problem,
            },
            (Some(_), None) => "an s3:// target needs an access key",
            (None, Some(_)) => "only an s3:// target takes S3 settings",
            (None, None) if url.chars().any(char::is_control) => {
                "the target's path has a control character"
            }
            (None, None) if url.starts_with('/') => return Ok(Self(Place::Directory(url.into()))),
            (None, None) => "a target is the absolute path of a directory, or s3://BUCKET/PREFIX",
        };
        Err(BackupError::invalid(problem))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Place::Directory(path) => path.display().fmt(formatter),
            Place::Bucket(bucket) => bucket.fmt(formatter),
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = format!("{}/{}", self.name, self.prefix);
        write!(formatter, "s3://{}", path.trim_end_matches('/'))
    }
}

impl Bucket {
    fn new(path: &str, access: S3Access) -> std::result::Result<Self, &'static str> {
        let mut parts = path.trim_end_matches('/').split('/');
        let is_plain = |part: &str| is_made_of(part, "-_.") && part != "." && part != "..";
        if path.len() > URL_BYTES_MAX || !parts.clone().all(is_plain) {
            return Err(
                "write an S3 target as s3://BUCKET or s3://BUCKET/PREFIX, with at most 768 \
                 letters, digits, '-', '_', '.' and '/'",
            );
        }
        if !is_made_of(&access.region, "-_") {
            return Err("an S3 region is made of letters, digits and '-'");
        }
        let is_key = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic());
        if !is_key(&access.access_key_id)
            || access.secret_access_key.0.is_empty()
            || !(access.session_token.iter()).all(|token| is_key(&token.0))
        {
            return Err("an S3 key or token is empty, or has a space or another invalid character");
        }
        if let Some(pem) = &access.ca_pem {
            authorities(pem)?;
        }
        let at_aws = || format!("https://s3.{}.amazonaws.com", access.region);
        Ok(Self {
            name: parts.next().unwrap_or_default().to_owned(),
            prefix: parts.map(|part| format!("{part}/")).collect(),
            endpoint: Endpoint::parse(&access.endpoint.clone().unwrap_or_else(at_aws)).ok_or(
                "write an S3 endpoint as https://HOST or http://HOST:PORT, without a user or a path",
            )?,
            access,
        })
    }
}

pub(crate) fn authorities(pem: &str) -> std::result::Result<RootCertStore, &'static str> {
    let mut roots = RootCertStore::empty();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    roots.add_parsable_certificates(certificates.map_while(std::result::Result::ok));
    match roots.is_empty() {
        true => Err("the CA file for S3 holds no certificate in PEM form"),
        false => Ok(roots),
    }
}

impl Endpoint {
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !rest.ends_with(']') => (host, Some(port.parse().ok()?)),
            _ => (rest, None),
        };
        let inside = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let is_host = inside.map_or(is_made_of(host, "-._"), |ip| ip.parse::<Ipv6Addr>().is_ok());
        (is_host && matches!(scheme, "http" | "https")).then(|| Self {
            is_https: scheme == "https",
            host: host.to_owned(),
            port,
        })
    }

    fn default_port(&self) -> u16 {
        if self.is_https { 443 } else { 80 }
    }

    /// `HOST:PORT`.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port.unwrap_or(self.default_port()))
    }

    /// The `Host` header. Proxies drop a default port, which would break the signature.
    pub(crate) fn authority(&self) -> String {
        match self.port.filter(|port| *port != self.default_port()) {
            Some(_) => self.address(),
            None => self.host.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::s3_access;

    #[test]
    fn a_bucket_is_at_the_endpoint_that_was_named() {
        for (endpoint, address, authority) in [
            ("http://s3.test:9000/", "s3.test:9000", "s3.test:9000"),
            ("https://s3.test:443", "s3.test:443", "s3.test"),
            ("http://[::1]", "[::1]:80", "[::1]"),
        ] {
            let bucket = Bucket::new("b/x/y/", s3_access(endpoint)).unwrap();
            assert_eq!((&*bucket.name, &*bucket.prefix), ("b", "x/y/"));
            assert_eq!(bucket.endpoint.address(), address);
            assert_eq!(bucket.endpoint.authority(), authority);
            assert!(!format!("{bucket:?}").contains("hunter2"));
        }
    }

    #[test]
    fn a_wrong_target_is_refused_without_quoting_it() {
        let at = |endpoint| Some(s3_access(endpoint));
        let mut elsewhere = s3_access("http://s3.test");
        elsewhere.region = "a.test/".into();
        for (url, access, cause) in [
            ("backups", None, "absolute path"),
            ("ftp://key:hunter2@s3.test/b", None, "absolute path"),
            ("s3://b", None, "needs an access key"),
            ("/b", at("http://s3.test"), "only an s3://"),
            ("s3://", at("http://s3.test"), "s3://BUCKET"),
            ("s3://key:hunter2@b", at("http://s3.test"), "s3://BUCKET"),
            ("s3://b/../c", at("http://s3.test"), "s3://BUCKET"),
            ("s3://b", at("s3.test"), "endpoint"),
            ("s3://b", at("http://key:hunter2@s3.test"), "endpoint"),
            ("s3://b", at("http://s3.test/path"), "endpoint"),
            ("s3://b", Some(elsewhere), "region"),
        ] {
            let problem = Target::new(url, access).unwrap_err().to_string();
            assert!(problem.contains(cause), "{url}: {problem}");
            assert!(!problem.contains("hunter2"), "{problem}");
        }
    }
}
