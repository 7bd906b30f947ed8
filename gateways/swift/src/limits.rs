//! The limits of an access key or a session, applied to Swift's requests.
//!
//! Invariants: each request is decided as the S3 actions that do the same; a condition that only an
//! S3 request can answer counts against the caller.

use hedgerow_iam::{Action, Caller, Fact, FactValue, Facts, Query, Verdict};
use hedgerow_namespace::Bucket;
use hedgerow_protocol::Versioning;

use crate::error::{Error, Result};
use crate::names::Tenant;
use crate::object::manifest::parse_dynamic;
use crate::session::Session;

/// More characters than a pattern has `?`s in a row, in practice.
const PROBE_CHARS: usize = 256;

/// What a request does in a container, in S3's terms.
#[derive(Clone, Copy)]
pub(crate) enum Intent<'a> {
    /// This action on a key, on the prefix of a listing, or on the container if the text is empty.
    Do(Action, &'a str),
    /// The caller checks each action with [`Session::check_limits`] itself.
    CheckedLater,
}

struct RequestFacts<'a> {
    session: &'a Session,
    prefix: Option<&'a str>,
}

impl Facts for RequestFacts<'_> {
    fn value(&self, fact: &Fact) -> FactValue {
        let (request, now) = (
            &self.session.request,
            self.session.env().cluster_time().estimate,
        );
        FactValue::from(match fact {
            Fact::SourceIp => (request.client.address).map(|ip| ip.to_canonical().to_string()),
            Fact::SecureTransport => Some(request.client.is_secure.to_string()),
            Fact::CurrentTime => Some(now.to_string()),
            Fact::EpochTime => Some((now.0 / 1000).to_string()),
            Fact::Header(name @ ("referer" | "user-agent")) => request.header(name).map(Into::into),
            Fact::Prefix => self.prefix.map(Into::into),
            _ => return FactValue::Unknown,
        })
    }
}

pub(crate) fn name_of(bucket: &Bucket) -> &str {
    &bucket.entry().disk.record.name
}

impl Session {
    fn limited_caller(&self) -> Option<&Caller> {
        let caller = self.user()?.credentials.as_deref();
        caller.filter(|caller| caller.is_limited())
    }

    /// What the caller's limits say of `action` on a key, or on the prefix of a listing.
    pub(crate) fn verdict(&self, bucket: &str, action: Action, name: &str) -> Verdict {
        let Some(caller) = self.limited_caller() else {
            return Verdict::Allow;
        };
        let (key, prefix) = match action.is_listing() {
            true => ("", Some(name)),
            false => (name, None),
        };
        let facts = &RequestFacts {
            session: self,
            prefix,
        };
        caller.decide(Query {
            action,
            bucket,
            key,
            facts,
        })
    }

    /// Refuses unless [`Session::verdict`] allows it.
    pub(crate) fn check_limits(&self, bucket: &str, action: Action, name: &str) -> Result<()> {
        match self.verdict(bucket, action, name) {
            Verdict::Allow => Ok(()),
            Verdict::Silent | Verdict::Deny { .. } => Err(Error::forbidden(format!(
                "access denied: the limits of the access key or session do not allow s3:{}",
                action.name()
            ))),
        }
    }

    /// An expiry deletes the version that it is set on.
    pub(crate) fn check_may_expire(&self, bucket: &Bucket, key: &str) -> Result<()> {
        self.check_limits(name_of(bucket), Action::DeleteObject, key)?;
        match bucket.config().versioning {
            Versioning::Off => Ok(()),
            _ => self.check_limits(name_of(bucket), Action::DeleteObjectVersion, key),
        }
    }

    /// A dynamic manifest's segments are read with the rights of its reader, who may have more. So
    /// its writer must be allowed to read everything that it can name.
    pub(crate) async fn check_manifest(&self, tenant: &Tenant, header: Option<&str>) -> Result<()> {
        let (Some(caller), Some(header)) = (self.limited_caller(), header) else {
            return Ok(());
        };
        let (container, prefix) = parse_dynamic(header)?;
        let found = self.gateway.names.bucket(tenant.id, &container).await?;
        let bucket = found.as_ref().map_or(container.as_str(), name_of);
        self.check_limits(bucket, Action::ListBucket, &prefix)?;
        // Only a pattern that ends in a wildcard matches such a key.
        let any_key = format!("{prefix}{}", char::MAX.to_string().repeat(PROBE_CHARS));
        self.check_limits(bucket, Action::GetObject, &any_key)?;
        if caller.has_exceptions(Action::GetObject) {
            return Err(Error::forbidden(
                "access denied: a key whose policy denies some reads cannot write X-Object-Manifest",
            ));
        }
        Ok(())
    }

    /// Whether the caller may list all of a bucket, and so may know its totals.
    pub(crate) fn may_list_all(&self, bucket: &str) -> bool {
        self.verdict(bucket, Action::ListBucket, "") == Verdict::Allow
    }

    /// Whether the caller may know that a bucket exists.
    pub(crate) fn may_see(&self, bucket: &str) -> bool {
        self.verdict(bucket, Action::GetBucketLocation, "") == Verdict::Allow
            || self.may_list_all(bucket)
    }

    /// Whether the caller has limits, or an end. A key of temporary URLs would give it more.
    pub(crate) fn is_narrowed(&self) -> bool {
        let caller = self.user().and_then(|user| user.credentials.as_deref());
        caller.is_some_and(|caller| caller.is_limited() || caller.expires().is_some())
    }
}
