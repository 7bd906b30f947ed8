//! [`Release`]: the build that a node runs as.

use hedgerow_net::VersionRange;
use hedgerow_protocol::{OLDEST_SERVING_LEVEL, protocol_version_of};
use serde::{Deserialize, Serialize};

/// A release of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Release {
    /// This one.
    #[default]
    Newest,
    /// The one of this feature level, 24 or more.
    Level(u16),
}

impl Release {
    /// Release 1.0.0, the oldest from which a cluster is upgraded node by node.
    pub(crate) const OLDEST: Self = Self::Level(OLDEST_SERVING_LEVEL);

    /// The protocol versions that it speaks.
    pub(crate) fn versions(self) -> VersionRange {
        match self {
            Self::Newest => VersionRange::SPOKEN,
            Self::Level(level) => VersionRange {
                newest: protocol_version_of(level),
                ..VersionRange::SPOKEN
            },
        }
    }

    /// How people call it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Newest => "the newest release",
            Self::Level(_) => "the earlier release",
        }
    }
}
