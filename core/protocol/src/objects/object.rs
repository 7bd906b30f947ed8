//! Objects, their versions and their parts, as gateways see them.

use std::collections::BTreeMap;

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::Extensions;

/// Longest key of an object, in bytes of UTF-8.
pub const OBJECT_KEY_BYTES_MAX: usize = 1024;
/// Largest body of one request, be it an object or a part.
pub const BODY_BYTES_MAX: u64 = 5 << 30;
/// Highest number of a part.
pub const PARTS_MAX: u32 = 10_000;
/// Most bytes of the names and values of an [`Attributes`].
pub const ATTRIBUTES_BYTES_MAX: usize = 32 << 10;

/// Names one version of an object, or one upload. Never used again; a later one is greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp(pub u64, pub u64);

/// 32 hexadecimal digits.
impl std::fmt::Display for Stamp {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:016x}{:016x}", self.0, self.1)
    }
}

impl Stamp {
    /// The inverse of `Display`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let half = |digits| u64::from_str_radix(digits, 16).ok();
        Some(Self(half(&text[..16])?, half(&text[16..])?))
    }
}

/// Which version of a key is meant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VersionChoice {
    /// The newest.
    #[default]
    Current,
    /// The one that was written while versioning was not enabled.
    Null,
    /// This one, null or not.
    Exactly(Stamp),
}

/// Keeps a version from being removed, with the meaning of S3's object lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRetention {
    /// Until when.
    pub until: WallTime,
    /// No request may bypass it.
    pub is_compliance: bool,
}

/// What can be changed of a version without writing it again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// HTTP headers that are returned with it, such as `content-type`; names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The user's metadata; names in lower case, without their protocol's prefix.
    pub metadata: BTreeMap<String, String>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// What only gateways interpret, by names such as `s3.acl` or `swift.manifest`.
    pub notes: BTreeMap<String, String>,
    /// From this time on it is not found, and it is deleted soon after.
    pub expires: Option<WallTime>,
    /// It cannot be removed before then.
    pub retention: Option<ObjectRetention>,
    /// It cannot be removed while this is true.
    pub legal_hold: Option<bool>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// One version of an object, or a delete marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectHead {
    /// Its key.
    pub key: String,
    /// Its version.
    pub stamp: Stamp,
    /// It was written while versioning was not enabled.
    pub is_null: bool,
    /// It is the key's newest version.
    pub is_current: bool,
    /// It says that the key was deleted.
    pub is_delete_marker: bool,
    /// Its size in bytes.
    pub size: u64,
    /// Without quotes: its MD5 in hexadecimal, or S3's tag of a multipart object.
    pub etag: String,
    /// When it was written, by the holder's clock.
    pub modified: WallTime,
    /// The number of its parts; 0 unless it was a multipart upload.
    pub parts: u32,
    /// Counts the changes of its attributes.
    pub revision: u64,
    /// Its attributes. A listing has only `content-type`, the notes and `expires`.
    pub attributes: Attributes,
}

/// One part of an upload, or of a multipart object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectPart {
    /// 1 to [`PARTS_MAX`].
    pub number: u32,
    /// Its size in bytes.
    pub size: u64,
    /// Its MD5 in hexadecimal.
    pub etag: String,
    /// When it was written.
    pub modified: WallTime,
    /// What only gateways interpret, such as its checksum; at most 256 bytes.
    pub note: String,
}

/// A multipart upload that is neither completed nor aborted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The key that it is for.
    pub key: String,
    /// Its id.
    pub id: Stamp,
    /// When it was begun.
    pub begun: WallTime,
    /// Those of the object to be.
    pub attributes: Attributes,
}

/// What must hold of a version for a change to apply. A delete marker counts as no object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Precondition {
    /// There is none.
    pub absent: bool,
    /// There is one, with one of these tags; `*` matches any.
    pub etag_in: Option<Vec<String>>,
    /// There is none with one of these tags.
    pub etag_not_in: Vec<String>,
    /// There is one of this size.
    pub size: Option<u64>,
    /// There is one that was written in this second.
    pub modified: Option<WallTime>,
    /// It is this version.
    pub stamp: Option<Stamp>,
}
