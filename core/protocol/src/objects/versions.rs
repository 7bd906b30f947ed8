//! Operators' requests on the versions of objects. Protocol version 28.

use bytes::Bytes;
use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::{BucketRef, ListRange, ObjectHead, Stamp, VersionChoice};

/// The note with the time at which a version was written, in ms, if Swift has since changed its
/// metadata and with it [`ObjectHead::modified`].
pub const WRITTEN_NOTE: &str = "written";

/// A request on versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionRequest {
    /// One page of versions and delete markers; answered [`crate::BucketReply::Objects`].
    List {
        /// The bucket's name.
        name: String,
        /// Which.
        range: ListRange,
    },
    /// Up to [`crate::TRANSFER_BYTES_MAX`] of a version; answered [`VersionReply::Data`].
    Read {
        /// The bucket.
        bucket: BucketRef,
        /// The key.
        key: String,
        /// The version.
        version: VersionChoice,
        /// Where in the object.
        offset: u64,
    },
    /// Makes earlier versions current, for a few seconds; answered [`VersionReply::Restored`]. It
    /// is idempotent, and removes no version but delete markers.
    Restore {
        /// The bucket.
        bucket: BucketRef,
        /// Which.
        wanted: WantedVersions,
        /// Only keys after this one.
        after: String,
        /// Only say what it would do.
        dry_run: bool,
    },
}

impl VersionRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        !matches!(self, Self::Restore { dry_run: false, .. })
    }
}

/// The versions that are to be current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedVersions {
    /// A key, or the start of keys.
    pub name: String,
    /// Whether `name` is a prefix.
    pub is_prefix: bool,
    /// Which version of each key.
    pub version: WantedVersion,
    /// Keys that had no object at that time get a delete marker.
    pub deletes_newer: bool,
}

/// Which version of a key is to be current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedVersion {
    /// The newest that is no delete marker.
    Undeleted,
    /// This one.
    Named(VersionChoice),
    /// The one that was current then.
    AsOf(WallTime),
}

/// What a restore does to one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restoration {
    /// The delete markers above the version are removed.
    Undeleted,
    /// The version is copied, and the copy is current.
    Copied,
    /// It had no object at that time, and gets a delete marker.
    Deleted,
    /// It had no object at that time, and stays.
    Newer,
    /// It stays as it is, for this reason.
    Failed(String),
}

/// One key that was not as wanted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredKey {
    /// The key.
    pub key: String,
    /// The wanted version, and whether that is the null version.
    pub version: Option<(Stamp, bool)>,
    /// What is done.
    pub action: Restoration,
    /// That is still under way, so the next request comes back to it.
    pub is_running: bool,
}

/// The answer to a [`VersionRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionReply {
    /// The version, and its bytes from the offset on.
    Data(Box<ObjectHead>, Bytes),
    /// To `Restore`.
    Restored {
        /// Ascending.
        keys: Vec<RestoredKey>,
        /// The `after` of the next request; `None` at the end.
        next: Option<String>,
    },
}

impl VersionChoice {
    /// The version with this id, as S3 writes it.
    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        match id {
            "null" => Some(Self::Null),
            _ => Stamp::parse(id).map(Self::Exactly),
        }
    }
}

impl Stamp {
    /// The id of its version, as S3 writes it.
    #[must_use]
    pub fn version_id(self, is_null: bool) -> String {
        match is_null {
            true => "null".into(),
            false => self.to_string(),
        }
    }
}
