//! [`Scope`]: a bucket, or a prefix in one, to which a key is limited.
//!
//! Invariant: a scope allows nothing that reaches other objects or gives others access, such as a
//! lifecycle rule, a policy or an ACL.

use hedgerow_protocol::{OBJECT_KEY_BYTES_MAX, check_bucket_name};

use crate::error::Result;
use crate::{Action, Fact, FactValue, PolicyError, Query};

pub(crate) struct Scope {
    bucket: String,
    prefix: String,
}

impl Scope {
    /// Reads `BUCKET`, `BUCKET/PREFIX/` or `BUCKET/PREFIX*`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (bucket, path) = text.split_once('/').unwrap_or((text, ""));
        check_bucket_name(bucket).map_err(PolicyError::Malformed)?;
        let prefix = path.strip_suffix('*').unwrap_or(path);
        if prefix.len() > OBJECT_KEY_BYTES_MAX || prefix.contains(char::is_control) {
            refuse!(
                Malformed,
                "a prefix has at most {OBJECT_KEY_BYTES_MAX} bytes, and no control characters"
            );
        }
        if prefix.contains('*') || prefix.contains("${") {
            refuse!(
                Malformed,
                "{text:?}: a prefix has no variables, and '*' only at its end; use a policy"
            );
        }
        // `logs` would also open `logs-private/`, which is seldom meant.
        if !path.is_empty() && !path.ends_with(['/', '*']) {
            refuse!(
                Malformed,
                "{text:?}: write \"{text}/\" for that folder, or \"{text}*\" for every key that \
                 begins so"
            );
        }
        Ok(Self {
            bucket: bucket.into(),
            prefix: prefix.into(),
        })
    }

    pub(crate) fn allows(&self, query: Query<'_>) -> bool {
        use Action as A;
        query.bucket == self.bucket
            && match query.action {
                // Clients ask these before they touch an object. Creating one's own bucket again
                // changes nothing.
                A::CreateBucket
                | A::GetBucketLocation
                | A::GetBucketVersioning
                | A::GetBucketObjectLockConfiguration => true,
                A::PutObjectAcl | A::PutObjectVersionAcl | A::BypassGovernanceRetention => false,
                action if action.is_listing() => match query.facts.value(&Fact::Prefix) {
                    FactValue::Present(prefix) => prefix.starts_with(&self.prefix),
                    FactValue::Absent | FactValue::Unknown => self.prefix.is_empty(),
                },
                _ => !query.key.is_empty() && query.key.starts_with(&self.prefix),
            }
    }
}
