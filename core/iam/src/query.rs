//! [`Query`]: one thing that a request wants to do, as a policy sees it.

use crate::Action;

/// Headers that a condition can test, as `s3:NAME`.
pub const HEADERS: [&str; 16] = [
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-metadata-directive",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// An action on a bucket or on one of its keys.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    /// With the name that it has for the version in question.
    pub action: Action,
    /// Empty for the list of buckets.
    pub bucket: &'a str,
    /// Empty for the bucket itself.
    pub key: &'a str,
    /// The rest of the request.
    pub facts: &'a dyn Facts,
}

/// What a gateway knows of a request.
pub trait Facts {
    /// The value that a condition compares.
    fn value(&self, fact: &Fact) -> FactValue;
}

/// A condition key that describes the request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fact {
    /// `aws:SourceIp`.
    SourceIp,
    /// `aws:SecureTransport`.
    SecureTransport,
    /// `aws:CurrentTime`.
    CurrentTime,
    /// `aws:EpochTime`.
    EpochTime,
    /// One of the [`HEADERS`], `referer` or `user-agent`.
    Header(&'static str),
    /// `s3:x-amz-copy-source`.
    CopySource,
    /// `s3:ObjectCreationOperation`.
    CreatesObject,
    /// `s3:prefix`.
    Prefix,
    /// `s3:delimiter` or `s3:max-keys`.
    Parameter(&'static str),
    /// `s3:VersionId`.
    VersionId,
    /// `s3:ExistingObjectTag/NAME`.
    ExistingTag(String),
    /// `s3:RequestObjectTag/NAME`.
    RequestTag(String),
}

/// What a request has for a [`Fact`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FactValue {
    /// This text.
    Present(String),
    /// Nothing.
    Absent,
    /// The gateway cannot tell. It meets every `Deny` that tests it, and no `Allow`.
    Unknown,
}

impl From<Option<String>> for FactValue {
    fn from(value: Option<String>) -> Self {
        value.map_or(Self::Absent, Self::Present)
    }
}

/// What a policy says of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// No statement applies.
    Silent,
    /// An `Allow` applies, and no `Deny`.
    Allow,
    /// A `Deny` applies.
    Deny {
        /// A statement that refuses it tells one key from another.
        names_keys: bool,
    },
}

impl Fact {
    pub(crate) fn parse(key: &str) -> Option<Self> {
        let (name, tag) = key.split_once('/').unzip();
        Some(
            match (name.unwrap_or(key).to_ascii_lowercase().as_str(), tag) {
                ("s3:existingobjecttag", Some(tag)) => Self::ExistingTag(tag.into()),
                ("s3:requestobjecttag", Some(tag)) => Self::RequestTag(tag.into()),
                (_, Some(_)) => return None,
                ("aws:sourceip", _) => Self::SourceIp,
                ("aws:securetransport", _) => Self::SecureTransport,
                ("aws:currenttime", _) => Self::CurrentTime,
                ("aws:epochtime", _) => Self::EpochTime,
                ("aws:referer", _) => Self::Header("referer"),
                ("aws:useragent", _) => Self::Header("user-agent"),
                ("s3:x-amz-copy-source", _) => Self::CopySource,
                ("s3:objectcreationoperation", _) => Self::CreatesObject,
                ("s3:prefix", _) => Self::Prefix,
                ("s3:delimiter", _) => Self::Parameter("delimiter"),
                ("s3:max-keys", _) => Self::Parameter("max-keys"),
                ("s3:versionid", _) => Self::VersionId,
                (name, _) => {
                    let name = name.strip_prefix("s3:")?;
                    Self::Header(HEADERS.into_iter().find(|header| *header == name)?)
                }
            },
        )
    }
}
