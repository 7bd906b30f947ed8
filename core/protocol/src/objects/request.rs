//! Requests to the holder of a bucket. Bytes of objects travel beside them.

use hedgerow_env::{NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    Attributes, BucketConfig, BucketUsage, ObjectError, ObjectHead, ObjectPart, Precondition,
    Stamp, Upload, VersionChoice,
};

/// Most bytes beside one request or reply. A stage is written in pieces of this size.
pub const OBJECT_PIECE_BYTES: usize = 1 << 20;
/// Most entries of one page of a listing.
pub const LISTED_MAX: u32 = 1000;

/// A request to a node with a proxy. A detached bucket is attached for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRequest {
    /// The bucket.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// Drawn by the sender, so that a duplicate changes nothing.
    pub nonce: u64,
    /// What to do.
    pub action: ObjectAction,
}

/// The answer to an [`ObjectRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectResponse {
    /// The holder's.
    Served(Result<ObjectReply, ObjectError>),
    /// Nothing was done. Ask that node.
    HeldBy(NodeId),
    /// The holder's, with where its time went. It replaces `Served` from feature level 25 on.
    Timed(Result<ObjectReply, ObjectError>, Vec<crate::StageTime>),
}

/// Names a stage or a reader in its holder's memory. Never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransferId(pub Stamp);

/// The bytes of an object or a part: a stage, or else those beside the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// Every piece of it was answered. It ends with this request, whatever the outcome.
    pub stage: Option<TransferId>,
    /// Their number.
    pub size: u64,
    /// Their MD5 in hexadecimal.
    pub etag: String,
}

/// What a holder is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectAction {
    /// Answered [`ObjectReply::Config`].
    Describe {
        /// The revision that the asker has.
        known: Option<u64>,
    },
    /// Replace the configuration if it still has this one's revision; answered as `Describe`.
    Configure(Box<BucketConfig>),
    /// The exact totals; answered [`ObjectReply::Usage`].
    Usage,
    /// Begin a stage; answered [`ObjectReply::Stage`].
    Begin {
        /// Its size, if that is known.
        size: Option<u64>,
    },
    /// Write a piece of a stage. All but the last have [`OBJECT_PIECE_BYTES`]; any order will do.
    Write {
        /// The stage.
        stage: TransferId,
        /// The piece's number, from 0.
        piece: u32,
    },
    /// End a stage or a reader.
    Close(TransferId),
    /// Make the content the key's newest version; answered [`ObjectReply::Head`].
    Put(Box<PutObject>),
    /// Answered [`ObjectReply::Head`].
    Head {
        /// The key.
        key: String,
        /// The version.
        version: VersionChoice,
    },
    /// Answered [`ObjectReply::Opened`], with the first bytes of the range.
    Open {
        /// The key.
        key: String,
        /// The version.
        version: VersionChoice,
        /// Which of its bytes.
        range: ObjectRange,
    },
    /// Read from an open version; answered [`ObjectReply::Done`] with exactly these bytes.
    Read {
        /// The reader.
        reader: TransferId,
        /// Where in the object.
        offset: u64,
        /// At most [`OBJECT_PIECE_BYTES`].
        length: u32,
    },
    /// Replace a version's attributes; answered [`ObjectReply::Head`].
    Update(Box<UpdateObject>),
    /// Answered [`ObjectReply::Deleted`].
    Delete(Box<DeleteObject>),
    /// One page of keys or versions; answered [`ObjectReply::Objects`].
    List {
        /// Which.
        range: ListRange,
        /// Every version and delete marker, newest first, in place of the current objects.
        versions: bool,
    },
    /// Begin a multipart upload; answered [`ObjectReply::Upload`].
    CreateUpload {
        /// The key.
        key: String,
        /// Those of the object to be.
        attributes: Box<Attributes>,
    },
    /// Add or replace a part; answered [`ObjectReply::Part`].
    PutPart(Box<PutPart>),
    /// Make an object of an upload's parts; answered [`ObjectReply::Head`], also when it is repeated
    /// while that object is the current one.
    Complete(Box<CompleteUpload>),
    /// End an upload and free its parts.
    Abort {
        /// The key.
        key: String,
        /// The upload.
        upload: Stamp,
    },
    /// One page of the uploads, oldest first within a key; answered [`ObjectReply::Uploads`].
    ListUploads(ListRange),
    /// One page of parts; answered [`ObjectReply::Parts`].
    ListParts {
        /// The key.
        key: String,
        /// Whose.
        of: PartsOf,
        /// Only higher numbers.
        after: u32,
        /// At most this many, up to [`LISTED_MAX`]; 0 asks for the upload alone.
        limit: u32,
    },
    /// Delete the bucket if it has no version and no snapshot. Uploads go with it.
    DeleteBucket,
    /// Attach the bucket, so that what is due is freed and expired.
    Maintain,
    /// Release the bucket now, and end its transfers. Never attaches.
    Release,
    /// Fill a bucket that was created for a restore. Feature level 8.
    Restore(crate::RestoreStep),
    /// In place of `Write`: ask for a blob name, to store the piece without the holder. Answered
    /// [`ObjectReply::Loan`] or [`ObjectReply::Declined`]. Feature level 10, like the next.
    Lend {
        /// The stage.
        stage: TransferId,
        /// The piece's number, from 0.
        piece: u32,
        /// Its length in bytes.
        length: u32,
    },
    /// Commit the blob of that loan; answered [`ObjectReply::Done`] or [`ObjectReply::Declined`].
    Stored {
        /// The stage.
        stage: TransferId,
        /// The piece's number.
        piece: u32,
        /// Where the blob is.
        receipt: Box<crate::Receipt>,
    },
    /// The locks in force; answered [`ObjectReply::Locks`]. Feature level 11.
    Locks {
        /// If there are none, record that in the root, which then lets the bucket be deleted or
        /// reverted.
        record: bool,
    },
    /// As `Begin`, for a stage that needs no quota for the bytes that it will replace. Feature level 16.
    BeginFor {
        /// The key that it is to be put under.
        key: String,
        /// Its size, if that is known.
        size: Option<u64>,
    },
    /// A change, with what its event is to say about the request. Feature level 22, like the next.
    Attributed {
        /// The change.
        change: crate::ObjectChange,
        /// The request.
        origin: Box<crate::EventOrigin>,
    },
    /// The undelivered events; answered [`ObjectReply::EventQueue`].
    EventQueue,
    /// Void the ACL of every version and upload, and those that this attachment still writes. The
    /// asker therefore releases the bucket next. Feature level 25.
    VoidAcls,
    /// Add a delete marker with the note [`crate::IMPORT_NOTE`]; answered [`ObjectReply::Head`].
    /// Feature level 25.
    MarkImported {
        /// The key.
        key: String,
        /// The note.
        origin: String,
        /// The key's newest version or marker must be this one.
        newest: Option<Stamp>,
    },
}

/// What [`ObjectAction::Put`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutObject {
    /// The key.
    pub key: String,
    /// The bytes.
    pub content: Content,
    /// The attributes.
    pub attributes: Attributes,
    /// Of the current version.
    pub precondition: Precondition,
}

/// What [`ObjectAction::Update`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateObject {
    /// The version as it was read, with the new attributes. A conflict if it has changed or gone.
    pub head: ObjectHead,
    /// It also counts as written now.
    pub touch: bool,
}

/// What [`ObjectAction::Delete`] asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteObject {
    /// The key.
    pub key: String,
    /// The current one leaves a delete marker unless versioning is off. Any other is removed.
    pub version: VersionChoice,
    /// Of that version. Nothing is to delete if there is none, and it is not checked.
    pub precondition: Precondition,
    /// A retention that is not for compliance does not hold it back.
    pub bypass_retention: bool,
}

/// What [`ObjectAction::PutPart`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPart {
    /// The key.
    pub key: String,
    /// The upload.
    pub upload: Stamp,
    /// The part's number.
    pub number: u32,
    /// The bytes.
    pub content: Content,
    /// [`ObjectPart::note`].
    pub note: String,
}

/// What [`ObjectAction::Complete`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteUpload {
    /// The key.
    pub key: String,
    /// The upload.
    pub upload: Stamp,
    /// Numbers, ascending, and tags. Other parts are freed.
    pub parts: Vec<(u32, String)>,
    /// The least size of every part but the last.
    pub part_bytes_min: u64,
    /// The object's tag.
    pub etag: String,
    /// Added to the notes of the upload's attributes.
    pub notes: Vec<(String, String)>,
    /// Of the current version.
    pub precondition: Precondition,
}

/// Whose parts are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartsOf {
    /// An upload's.
    Upload(Stamp),
    /// Those of this version of an object.
    Object(Stamp),
}

/// Bytes of an object. What lies beyond its end is left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectRange {
    /// All.
    #[default]
    All,
    /// From the first offset up to the second, which is not included.
    Between(u64, u64),
    /// The last so many.
    Suffix(u64),
    /// Its nth part, from 1. An object without parts is its own first.
    Part(u32),
}

/// One page of a listing, in the order of the keys' bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRange {
    /// Only keys that begin with this.
    pub prefix: String,
    /// Unless empty, keys with this after the prefix are listed as their common prefix.
    pub delimiter: String,
    /// Only keys and common prefixes after this.
    pub after: String,
    /// And what follows this version or upload of the key `after`.
    pub after_version: Option<VersionChoice>,
    /// At most so many entries and prefixes together, up to [`LISTED_MAX`].
    pub limit: u32,
}

/// The answer to a [`ListRange`]. Only the last page is short, unless entries are very large.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing<T> {
    /// The entries.
    pub entries: Vec<T>,
    /// The common prefixes, each with the delimiter at its end.
    pub prefixes: Vec<String>,
    /// More follows.
    pub is_truncated: bool,
}

/// What a deletion did.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// There was such a version, and it was no delete marker.
    pub found: bool,
    /// The delete marker that was made or removed.
    pub marker: Option<Box<ObjectHead>>,
}

/// A holder's reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectReply {
    /// Done.
    Done,
    /// The configuration; `None` if the asker has it.
    Config(Option<Box<BucketConfig>>),
    /// The totals.
    Usage(BucketUsage),
    /// The new stage.
    Stage(TransferId),
    /// The version.
    Head(Box<ObjectHead>),
    /// The version, and up to [`OBJECT_PIECE_BYTES`] of the range beside it.
    Opened {
        /// The version.
        head: Box<ObjectHead>,
        /// The range within it; empty if the object has none of it.
        range: std::ops::Range<u64>,
        /// For the rest; `None` if there is none.
        reader: Option<TransferId>,
    },
    /// What the deletion did.
    Deleted(Deletion),
    /// Objects or versions.
    Objects(Listing<ObjectHead>),
    /// The new upload.
    Upload(Box<Upload>),
    /// Uploads.
    Uploads(Listing<Upload>),
    /// The new part.
    Part(ObjectPart),
    /// Parts, ascending.
    Parts {
        /// The upload, if they are an upload's.
        upload: Option<Box<Upload>>,
        /// The parts.
        parts: Vec<ObjectPart>,
        /// More follow.
        is_truncated: bool,
    },
    /// The name under which to store the piece.
    Loan(Box<crate::Loan>),
    /// Send the piece with [`ObjectAction::Write`].
    Declined,
    /// The locks in force.
    Locks(crate::BucketLocks),
    /// The undelivered events.
    EventQueue(Box<crate::EventQueueStatus>),
}

impl ObjectAction {
    /// The data of an `Open` whose response has begun. Holders of earlier releases ignore it.
    pub const CONTINUES: &[u8] = b"continues";

    /// Whether it belongs to a transfer that has begun: a piece, or the end of an upload.
    #[must_use]
    pub fn continues_transfer(&self) -> bool {
        match self {
            Self::Write { .. } | Self::Lend { .. } | Self::Stored { .. } | Self::Read { .. } => {
                true
            }
            Self::Put(put)
            | Self::Attributed {
                change: crate::ObjectChange::Put(put),
                ..
            } => put.content.stage.is_some(),
            Self::PutPart(put) => put.content.stage.is_some(),
            _ => false,
        }
    }

    /// Whether it may change what clients see, so that it must not be repeated after a time-out.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        match self {
            Self::Configure(_)
            | Self::Put(_)
            | Self::Update(_)
            | Self::Delete(_)
            | Self::CreateUpload { .. }
            | Self::PutPart(_)
            | Self::Complete(_)
            | Self::Abort { .. }
            | Self::Attributed { .. }
            | Self::VoidAcls
            | Self::MarkImported { .. }
            | Self::DeleteBucket => true,
            Self::Describe { .. }
            | Self::Usage
            | Self::Begin { .. }
            | Self::BeginFor { .. }
            | Self::Write { .. }
            | Self::Lend { .. }
            | Self::Stored { .. }
            | Self::Close(_)
            | Self::Head { .. }
            | Self::Open { .. }
            | Self::Read { .. }
            | Self::List { .. }
            | Self::ListUploads(_)
            | Self::ListParts { .. }
            | Self::Locks { .. }
            | Self::EventQueue
            | Self::Maintain
            | Self::Restore(_)
            | Self::Release => false,
        }
    }
}

envelope! { ObjectRequest = 116 v 1, ObjectResponse = 117 v 1 }
