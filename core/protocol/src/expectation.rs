//! Entity tags, and the condition on them that a change may carry (RFC 9110 13.1). RPC version 28.
//!
//! Invariant: a tag is a digest of frozen formats, so every node and release derives the same one.
//! Does not: say what an object's tag covers (`hedgerow_admin::etag` does).

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::{
    AdminRequest, AlertLogRequest, AlertsRequest, BucketRequest, DestinationRequest,
    MonitoringRequest, PeerRequest, checksum, encode,
};

/// The strong entity tag of `parts`, with its quotes.
///
/// # Panics
/// If `parts` has a sequence of unknown length, which no stored or transmitted type has.
#[must_use]
pub fn entity_tag(parts: &impl Serialize) -> String {
    let bytes = bincode::serde::encode_to_vec(parts, bincode::config::standard());
    let bytes = bytes.expect("the parts of a tag can be encoded");
    format!("\"{:016x}\"", checksum(&bytes))
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TagSet {
    /// `*`: any object that exists.
    Any,
    /// These tags, with their quotes.
    Listed(Vec<String>),
}

impl TagSet {
    fn has_one_of(&self, tags: &[String]) -> bool {
        match self {
            Self::Any => !tags.is_empty(),
            Self::Listed(listed) => tags.iter().any(|tag| listed.contains(tag)),
        }
    }
}

/// What the author of a change expects of its object. By default, nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// The object must have one of these tags.
    pub if_match: Option<TagSet>,
    /// The object must have none of these tags.
    pub if_none_match: Option<TagSet>,
}

impl Expectation {
    /// The object still has `tag`. With `None`, there is still no such object.
    #[must_use]
    pub fn unchanged(tag: Option<&str>) -> Self {
        Self {
            if_match: tag.map(|tag| TagSet::Listed(vec![tag.to_owned()])),
            if_none_match: tag.is_none().then_some(TagSet::Any),
        }
    }

    /// Whether it expects anything.
    #[must_use]
    pub const fn is_given(&self) -> bool {
        self.if_match.is_some() || self.if_none_match.is_some()
    }

    /// Checks the object `what`, which has these `tags` now: none if it does not exist.
    ///
    /// # Errors
    /// Why the change must not be made, for people.
    pub fn check(&self, what: &dyn Display, tags: &[String]) -> Result<(), String> {
        let is_met = (self.if_match.as_ref()).is_none_or(|set| set.has_one_of(tags));
        let is_excluded = (self.if_none_match.as_ref()).is_some_and(|set| set.has_one_of(tags));
        let cause = match (is_met, is_excluded) {
            (true, false) => return Ok(()),
            (true, true) => "exists already",
            (false, _) if tags.is_empty() => "does not exist any more",
            (false, _) => "was changed or replaced after it was read",
        };
        Err(format!(
            "{what} {cause}, so nothing was done: look at it, and repeat the change if it is still \
             wanted"
        ))
    }
}

impl AdminRequest {
    /// Whether its handler checks an [`Expectation`]. These requests name their object by name, or
    /// replace a value that has no revision. Other changes carry an id or a revision themselves.
    #[must_use]
    pub fn takes_expectation(&self) -> bool {
        match self {
            Self::ChangePool { .. }
            | Self::Alerts(AlertsRequest::SetWebhook(_))
            | Self::Buckets(
                BucketRequest::Configure { .. }
                | BucketRequest::SetQuota { .. }
                | BucketRequest::Destinations(
                    DestinationRequest::Set { .. } | DestinationRequest::Delete { .. },
                ),
            ) => true,
            Self::BackupSchedules(_) => !self.is_read_only(),
            Self::AlertLog(it) => matches!(
                **it,
                AlertLogRequest::Silence { .. } | AlertLogRequest::Unsilence(_)
            ),
            Self::Monitoring(it) => {
                matches!(**it, MonitoringRequest::Mail(AlertsRequest::SetWebhook(_)))
            }
            Self::Peers(it) => matches!(**it, PeerRequest::Set { .. } | PeerRequest::Remove { .. }),
            _ => false,
        }
    }

    /// This request inside [`AdminRequest::Conditional`].
    #[must_use]
    pub fn expecting(&self, expected: &Expectation) -> Self {
        Self::Conditional {
            expected: expected.clone(),
            request: encode(self).to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expectation_holds_as_the_headers_of_http_do() {
        let (a, b) = (entity_tag(&1_u8), entity_tag(&2_u8));
        let listed =
            |tags: &[&String]| Some(TagSet::Listed(tags.iter().copied().cloned().collect()));
        // Whether it holds for no object, for one with the tag `a`, and for one with `b`.
        for (if_match, if_none_match, expected) in [
            (None, None, [true, true, true]),
            (Some(TagSet::Any), None, [false, true, true]),
            (listed(&[&a]), None, [false, true, false]),
            (listed(&[&a, &b]), None, [false, true, true]),
            (listed(&[]), None, [false, false, false]),
            (None, Some(TagSet::Any), [true, false, false]),
            (None, listed(&[&a]), [true, false, true]),
            (Some(TagSet::Any), listed(&[&a]), [false, false, true]),
        ] {
            let expectation = Expectation {
                if_match,
                if_none_match,
            };
            let objects = [None, Some(a.clone()), Some(b.clone())];
            let holds = objects.map(|tag| expectation.check(&"it", tag.as_slice()).is_ok());
            assert_eq!(holds, expected, "{expectation:?}");
        }
    }
}
