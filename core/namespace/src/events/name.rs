//! [`EventName`]: the kinds of event, with S3's names.

use hedgerow_protocol::UploadMethod;
use serde::{Deserialize, Serialize};

/// What happened to an object. It is stored by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EventName {
    Put,
    Post,
    Copy,
    Complete,
    Delete,
    DeleteMarker,
    Expired,
    ExpiredMarker,
}

impl EventName {
    pub(super) const ALL: [Self; 8] = [
        Self::Put,
        Self::Post,
        Self::Copy,
        Self::Complete,
        Self::Delete,
        Self::DeleteMarker,
        Self::Expired,
        Self::ExpiredMarker,
    ];

    /// As a message has it. A rule has `s3:` before it.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Put => "ObjectCreated:Put",
            Self::Post => "ObjectCreated:Post",
            Self::Copy => "ObjectCreated:Copy",
            Self::Complete => "ObjectCreated:CompleteMultipartUpload",
            Self::Delete => "ObjectRemoved:Delete",
            Self::DeleteMarker => "ObjectRemoved:DeleteMarkerCreated",
            Self::Expired => "LifecycleExpiration:Delete",
            Self::ExpiredMarker => "LifecycleExpiration:DeleteMarkerCreated",
        }
    }

    /// Whether a rule's `s3:GROUP:KIND` or `s3:GROUP:*` means it.
    pub(super) fn is_named_by(self, pattern: &str) -> bool {
        let (own, pattern) = (self.as_str(), pattern.strip_prefix("s3:"));
        let group = own.split_once(':').map(|(group, _)| group);
        pattern.is_some_and(|pattern| pattern == own || pattern.strip_suffix(":*") == group)
    }

    pub(super) fn creates(self) -> bool {
        matches!(self, Self::Put | Self::Post | Self::Copy | Self::Complete)
    }
}

impl From<UploadMethod> for EventName {
    fn from(method: UploadMethod) -> Self {
        match method {
            UploadMethod::Put => Self::Put,
            UploadMethod::Post => Self::Post,
            UploadMethod::Copy => Self::Copy,
        }
    }
}
