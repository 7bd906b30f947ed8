//! The steps by which a command line fills a bucket from another service. Feature level 25.
//!
//! Invariant: each version and delete marker that a step writes has the note [`IMPORT_NOTE`], which
//! no client can set. The bucket is therefore the import's only record.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Attributes, Precondition, Stamp};

/// The note that names the version at the source.
pub const IMPORT_NOTE: &str = "import";
/// How the description of a bucket begins that takes these steps.
pub const IMPORT_DESCRIPTION: &str = "imported from ";

/// One step. Each is idempotent, except that a body whose piece has failed must begin again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportStep {
    /// Aborts the uploads that earlier imports have left; answered `Done`.
    Start {
        /// Also enables object lock, and so versioning.
        with_locks: bool,
        /// How many versions and markers the bucket has. An import removes none, so fewer than
        /// an earlier step has told are refused.
        entries: u64,
    },
    /// Adds a delete marker; answered `Stamp`.
    Mark {
        /// The key.
        key: String,
        /// Its [`IMPORT_NOTE`].
        origin: String,
        /// The key's newest version or marker must be this one.
        newest: Option<Stamp>,
    },
    /// Begins a multipart upload; answered `Stamp`.
    CreateUpload(ImportedVersion),
    /// The next piece of a body. All of its pieces go to one node. The last is answered `Stamp` for
    /// an object and `Part` for a part, and the others `Done`.
    Write {
        /// The body.
        body: ImportedBody,
        /// Where in the body.
        offset: u64,
        /// At most [`crate::TRANSFER_BYTES_MAX`].
        data: Bytes,
    },
    /// Makes a version of an upload; answered `Stamp`.
    Complete {
        /// What the upload was begun with.
        version: ImportedVersion,
        /// The upload.
        upload: Stamp,
        /// The MD5 of each part, in hexadecimal.
        parts: Vec<String>,
        /// The version's entity tag.
        etag: String,
    },
}

/// A version to be written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedVersion {
    /// Its key.
    pub key: String,
    /// Its [`IMPORT_NOTE`].
    pub origin: String,
    /// Its headers, metadata, tags and locks. Notes are ignored.
    pub attributes: Attributes,
    /// It is encrypted under the bucket's key, or else refused.
    pub is_encrypted: bool,
    /// The key's newest version or marker must be this one.
    pub newest: Option<Stamp>,
}

impl ImportedVersion {
    /// [`Self::newest`], as a holder takes it for a version with [`IMPORT_NOTE`].
    #[must_use]
    pub fn precondition(&self) -> Precondition {
        Precondition {
            stamp: self.newest,
            ..Precondition::default()
        }
    }
}

/// The bytes of a version, or of one part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedBody {
    /// Drawn for each attempt at it.
    pub nonce: u64,
    /// Whose.
    pub version: ImportedVersion,
    /// The upload, and the part's number.
    pub part: Option<(Stamp, u32)>,
    /// Its length.
    pub size: u64,
    /// It is refused unless it has this MD5, in hexadecimal.
    pub md5: Option<String>,
}

/// The answer to an [`ImportStep`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportReply {
    /// Done.
    Done,
    /// The new version, marker or upload.
    Stamp(Stamp),
    /// The MD5 of the new part, in hexadecimal.
    Part(String),
    /// The body had this other MD5, and was dropped.
    Mismatch(String),
}
