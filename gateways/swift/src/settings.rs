//! [`Settings`]: a container's metadata and ACLs, as a document of its bucket's configuration.

use hedgerow_env::WallTime;
use hedgerow_protocol::BucketConfig;
use serde::{Deserialize, Serialize};

use crate::metadata::Metadata;

const DOCUMENT: &str = "swift.container";

/// Stored as JSON. Quotas are fields of the configuration itself, since the holder enforces them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    pub(crate) metadata: Metadata,
    /// `X-Container-Read`, normalized.
    pub(crate) read: String,
    /// `X-Container-Write`, normalized.
    pub(crate) write: String,
    /// The last PUT or POST; 0 if there was none since the creation.
    pub(crate) modified: WallTime,
}

impl Settings {
    /// A document that cannot be read grants nothing.
    pub(crate) fn of(config: &BucketConfig) -> Self {
        let document = config.documents.get(DOCUMENT);
        (document.and_then(|json| serde_json::from_str(json).ok())).unwrap_or_default()
    }

    pub(crate) fn store(&self, config: &mut BucketConfig) {
        let json = serde_json::to_string(self).expect("strings and a number");
        config.documents.insert(DOCUMENT.into(), json);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.metadata.get(name).map(String::as_str)
    }
}
