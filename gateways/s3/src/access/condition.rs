//! The conditions of a policy's statement.
//!
//! Tenants cannot be named here, only as principals, where they are bound to their ids.

use std::cmp::Ordering;
use std::fmt;
use std::net::IpAddr;

use hedgerow_protocol::{Attributes, VersionChoice};
use ipnet::IpNet;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::policy::strings;
use super::{Access, Action, Subject};
use crate::error::Result;
use crate::request::Request;
use crate::routes::Operation;
use crate::text::{self, is_like};

/// The longest value that is tested, which bounds the work. A key with its bucket is within it.
const FACT_BYTES_MAX: usize = 2048;

/// Headers that a condition can test, as `s3:NAME`.
const HEADERS: [&str; 16] = [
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

/// Each of those that describe the object is kept in a note of its upload, with this before its name.
const UPLOAD_NOTE_PREFIX: &str = "s3.header.";

fn describes_object(header: &str) -> bool {
    !matches!(
        header,
        "if-match" | "if-none-match" | "x-amz-content-sha256"
    ) && HEADERS.contains(&header)
}

pub(super) fn remember_headers(request: &Request, upload: &mut Attributes) {
    for (name, value) in request
        .headers
        .iter()
        .filter(|(name, _)| describes_object(name))
    {
        upload
            .notes
            .insert(format!("{UPLOAD_NOTE_PREFIX}{name}"), value.clone());
    }
}

/// The members of a JSON object, repeated ones too: a map would keep only the last.
struct Members<T>(Vec<(String, T)>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Members<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> std::result::Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// The JSON of `Condition`: values by key, by operator.
#[derive(Default, serde::Deserialize)]
pub(super) struct Conditions(Option<Members<Members<Value>>>);

impl Conditions {
    pub(super) fn parse(self) -> Result<Vec<Condition>> {
        let mut conditions = Vec::new();
        for (operator, keys) in self.0.into_iter().flat_map(|operators| operators.0) {
            for (key, values) in keys.0 {
                conditions.push(Condition::parse(&operator, &key, strings(values)?)?);
            }
        }
        Ok(conditions)
    }
}

/// What is tested.
#[derive(PartialEq, Eq)]
enum Fact {
    SourceIp,
    SecureTransport,
    CurrentTime,
    EpochTime,
    KeyName,
    Header(&'static str),
    CopySource,
    CreatesObject,
    Prefix,
    Parameter(&'static str),
    VersionId,
    ExistingTag(String),
    RequestTag(String),
}

/// How it is compared with each value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Test {
    Equals,
    EqualsIgnoreCase,
    Like,
    Bool,
    Address,
    Null,
    Number(&'static [Ordering]),
    Date(&'static [Ordering]),
}

pub(super) struct Condition {
    fact: Fact,
    test: Test,
    values: Vec<String>,
    is_negated: bool,
    if_exists: bool,
}

impl Condition {
    fn parse(operator: &str, key: &str, values: Vec<String>) -> Result<Self> {
        let plain = operator.strip_suffix("IfExists").unwrap_or(operator);
        let Some((test, is_negated)) = Test::parse(plain) else {
            refuse!(
                NotImplemented,
                "the condition operator {operator:?} is not supported"
            );
        };
        let Some(fact) = Fact::parse(key) else {
            refuse!(NotImplemented, "the condition key {key:?} is not supported");
        };
        if let Some(value) = values.iter().find(|value| !test.accepts(value)) {
            refuse!(MalformedPolicy, "{operator} cannot compare with {value:?}");
        }
        Ok(Self {
            fact,
            test,
            values,
            is_negated,
            if_exists: plain != operator,
        })
    }

    /// `None` if the request's value is too long to be tested.
    pub(super) fn holds(
        &self,
        access: &Access<'_>,
        action: Action,
        subject: Subject<'_>,
    ) -> Option<bool> {
        let exists = self
            .fact
            .exists_for(access.call.operation.action(), action, subject);
        let fact = exists.then(|| self.fact.of(access, subject)).flatten();
        let mut values = self.values.iter();
        Some(match (fact, self.test) {
            (fact, Test::Null) => values.any(|value| boolean(value) == Some(fact.is_none())),
            (None, _) => self.if_exists || self.is_negated,
            (Some(fact), _) if fact.len() > FACT_BYTES_MAX => return None,
            (Some(fact), test) => values.any(|value| test.passes(&fact, value)) != self.is_negated,
        })
    }

    /// Its result for a caller whose key has no name that it knows; `None` unless it tests that name.
    pub(super) fn holds_for_another_name(&self) -> Option<bool> {
        (self.names_keys() && self.test != Test::Null).then_some(self.is_negated)
    }

    pub(super) fn values(&self) -> &[String] {
        &self.values
    }

    /// Whether only callers from given networks can meet it. As in S3, a wide network does not count.
    pub(super) fn names_callers(&self) -> bool {
        let is_narrow = |value: &String| match network(value) {
            Some(IpNet::V4(network)) => network.prefix_len() >= 8,
            Some(IpNet::V6(network)) => network.prefix_len() >= 32,
            None => false,
        };
        (&self.fact, self.test) == (&Fact::SourceIp, Test::Address)
            && !self.is_negated
            && self.values.iter().all(is_narrow)
    }

    pub(super) fn names_keys(&self) -> bool {
        self.fact == Fact::KeyName
    }
}

impl Fact {
    fn parse(key: &str) -> Option<Self> {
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
                ("aws:username", _) => Self::KeyName,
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

    /// A fact exists only where it has an effect. Otherwise a caller could meet a condition by adding,
    /// say, a prefix to a read. `requested` is the action of the request as a whole.
    fn exists_for(&self, requested: Action, action: Action, subject: Subject<'_>) -> bool {
        use Action as A;
        let lists = matches!(
            action,
            A::ListBucket | A::ListBucketVersions | A::ListBucketMultipartUploads
        );
        let writes = requested == A::PutObject && !action.is_read();
        match self {
            Self::Prefix => lists,
            Self::Parameter(_) => lists && subject.prefix.is_none(),
            Self::Header("referer" | "user-agent" | "x-amz-content-sha256") => true,
            Self::Header("if-match") => writes || requested == A::DeleteObject,
            Self::Header(name) if *name == "x-amz-acl" || name.starts_with("x-amz-grant-") => {
                writes || matches!(requested, A::PutObjectAcl | A::PutBucketAcl)
            }
            Self::Header(_) | Self::CopySource | Self::CreatesObject => writes,
            Self::RequestTag(_) => writes || requested == A::PutObjectTagging,
            Self::VersionId => !subject.key.is_empty() && action != A::ListMultipartUploadParts,
            Self::SourceIp
            | Self::SecureTransport
            | Self::CurrentTime
            | Self::EpochTime
            | Self::KeyName
            | Self::ExistingTag(_) => true,
        }
    }

    fn of(&self, access: &Access<'_>, subject: Subject<'_>) -> Option<String> {
        let (call, request) = (access.call, access.request);
        Some(match self {
            Self::SourceIp => call.client.address?.to_canonical().to_string(),
            Self::SecureTransport => call.client.is_secure.to_string(),
            Self::CurrentTime => call.env().cluster_time().estimate.to_string(),
            Self::EpochTime => (call.env().cluster_time().estimate.0 / 1000).to_string(),
            Self::KeyName => call.caller()?.name.clone(),
            Self::Header(name) if call.operation.continues_upload() && describes_object(name) => {
                subject
                    .object?
                    .notes
                    .get(&format!("{UPLOAD_NOTE_PREFIX}{name}"))?
                    .clone()
            }
            Self::Header("if-match") => subject.if_match.or(request.header("if-match"))?.into(),
            Self::Header(name) => request.header(name)?.into(),
            Self::CreatesObject => {
                use Operation as O;
                (!matches!(
                    call.operation,
                    O::CreateMultipartUpload | O::UploadPart | O::UploadPartCopy
                ))
                .to_string()
            }
            // Decoded, so that no other spelling of a source escapes a Deny.
            Self::CopySource => {
                let source = request.copy_source().ok()?;
                format!("{}/{}", source.bucket, source.key)
            }
            Self::Prefix => subject.prefix.or(request.parameter("prefix"))?.into(),
            Self::Parameter(name) => request.parameter(name)?.into(),
            Self::VersionId => match subject.version {
                VersionChoice::Current => return None,
                VersionChoice::Null => "null".into(),
                VersionChoice::Exactly(stamp) => stamp.to_string(),
            },
            Self::ExistingTag(name) => subject.object?.tags.get(name)?.clone(),
            Self::RequestTag(name) => subject.tags?.get(name)?.clone(),
        })
    }
}

impl Test {
    /// With whether it is negated.
    fn parse(operator: &str) -> Option<(Self, bool)> {
        use Ordering::{Equal, Greater, Less};
        let order = |name| -> Option<(&'static [Ordering], bool)> {
            Some(match name {
                "Equals" => (&[Equal], false),
                "NotEquals" => (&[Equal], true),
                "LessThan" => (&[Less], false),
                "LessThanEquals" => (&[Less, Equal], false),
                "GreaterThan" => (&[Greater], false),
                "GreaterThanEquals" => (&[Greater, Equal], false),
                _ => return None,
            })
        };
        if let Some(name) = operator.strip_prefix("Numeric") {
            return order(name).map(|(orders, is_negated)| (Self::Number(orders), is_negated));
        }
        if let Some(name) = operator.strip_prefix("Date") {
            return order(name).map(|(orders, is_negated)| (Self::Date(orders), is_negated));
        }
        let test = match operator {
            "StringEquals" | "StringNotEquals" => Self::Equals,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Self::EqualsIgnoreCase,
            "StringLike" | "StringNotLike" => Self::Like,
            "IpAddress" | "NotIpAddress" => Self::Address,
            "Bool" => Self::Bool,
            "Null" => Self::Null,
            _ => return None,
        };
        Some((test, operator.contains("Not")))
    }

    fn accepts(self, value: &str) -> bool {
        match self {
            Self::Equals | Self::EqualsIgnoreCase | Self::Like => true,
            Self::Bool | Self::Null => boolean(value).is_some(),
            Self::Address => network(value).is_some(),
            Self::Number(_) => value.parse::<i64>().is_ok(),
            Self::Date(_) => seconds(value).is_some(),
        }
    }

    fn passes(self, fact: &str, value: &str) -> bool {
        let is_ordered = |orders: &[Ordering], pair: Option<(i64, i64)>| {
            pair.is_some_and(|(fact, value)| orders.contains(&fact.cmp(&value)))
        };
        match self {
            Self::Equals => fact == value,
            Self::EqualsIgnoreCase | Self::Bool => fact.to_lowercase() == value.to_lowercase(),
            Self::Like => is_like(value, fact),
            Self::Address => (network(value).zip(fact.parse::<IpAddr>().ok()))
                .is_some_and(|(network, address)| network.contains(&address)),
            Self::Null => false,
            Self::Number(orders) => is_ordered(orders, fact.parse().ok().zip(value.parse().ok())),
            Self::Date(orders) => is_ordered(orders, seconds(fact).zip(seconds(value))),
        }
    }
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

fn network(text: &str) -> Option<IpNet> {
    let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().ok().or_else(address)
}

/// Since 1970, of a time in RFC 3339 or in seconds.
fn seconds(text: &str) -> Option<i64> {
    match text::parse_rfc3339(text) {
        Some(time) => i64::try_from(time.0 / 1000).ok(),
        None => text.parse().ok(),
    }
}
