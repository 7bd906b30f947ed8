//! The values of a bucket's rows. They are encoded by position, and grow through their extensions.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Attributes, BucketUsage, Digest, Envelope, EventOrigin, Extensions, ObjectError, ObjectHead,
    ObjectPart, RowChange, Stamp, Upload, decode, encode,
};
use serde::{Deserialize, Serialize};

use super::keys::{self, LockKind, Table};
use crate::events::EventName;

/// Whole blocks of the bucket's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) address: u64,
    pub(crate) bytes: u64,
}

impl Extent {
    pub(crate) fn range(self) -> Range<u64> {
        self.address..self.address + self.bytes
    }

    /// The row that keeps a sweep away from it.
    pub(crate) fn used_row(self) -> (Bytes, RowChange) {
        let value = Bytes::copy_from_slice(&self.bytes.to_be_bytes());
        (Table::Used.at(self.address), RowChange::Put(value))
    }

    /// The extent of a `Used` or `Arena` row.
    pub(crate) fn of_row(row: &[u8], value: &[u8]) -> Result<Self, ObjectError> {
        match (keys::number(row), value.try_into()) {
            (Some(address), Ok(bytes)) => Ok(Self {
                address,
                bytes: u64::from_be_bytes(bytes),
            }),
            _ => Err(damaged("a row of an extent is malformed")),
        }
    }
}

/// Where a version's bytes are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// It is a delete marker.
    Marker,
    Extents(Vec<Extent>),
    /// In the parts that the manifest of this upload names.
    Parts {
        upload: Stamp,
        count: u32,
    },
}

/// One version of an object, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) stamp: Stamp,
    pub(crate) is_null: bool,
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) modified: WallTime,
    /// Since when it is not the newest.
    pub(crate) superseded: Option<WallTime>,
    pub(crate) revision: u64,
    pub(crate) attributes: Attributes,
    pub(crate) body: Body,
    pub(crate) extensions: Extensions,
}

impl Version {
    pub(crate) fn marker(stamp: Stamp, is_null: bool, now: WallTime) -> Self {
        Self {
            stamp,
            is_null,
            size: 0,
            etag: String::new(),
            modified: now,
            superseded: None,
            revision: 0,
            attributes: Attributes::default(),
            body: Body::Marker,
            extensions: Extensions::default(),
        }
    }

    pub(crate) fn is_marker(&self) -> bool {
        self.body == Body::Marker
    }

    /// When it expires. A lock outlasts `expires`.
    pub(crate) fn due(&self) -> Option<WallTime> {
        if self.attributes.legal_hold == Some(true) {
            return None;
        }
        let retained = self.attributes.retention.map(|retention| retention.until);
        Some(self.attributes.expires?.max(retained.unwrap_or_default()))
    }

    /// Its rows in the index of locks. A retention has one also after it has ended.
    pub(crate) fn lock_rows(&self) -> impl Iterator<Item = Bytes> + use<> {
        let row = |kind, until| keys::lock(kind, until, self.stamp);
        let is_held = self.attributes.legal_hold == Some(true);
        let hold = is_held.then(|| row(LockKind::LegalHold, WallTime(u64::MAX)));
        let retention = (self.attributes.retention).map(|kept| match kept.is_compliance {
            true => row(LockKind::Compliance, kept.until),
            false => row(LockKind::Governance, kept.until),
        });
        hold.into_iter().chain(retention)
    }

    /// The value of its rows in the indexes of expiry and of locks.
    pub(crate) fn index_entry(&self, key: &str) -> RowChange {
        put(&Expiring {
            key: key.into(),
            version: self.stamp,
            extensions: Extensions::default(),
        })
    }

    pub(crate) fn has_expired(&self, now: WallTime) -> bool {
        self.due().is_some_and(|due| due <= now)
    }

    /// Whether clients find an object here.
    pub(crate) fn is_object(&self, now: WallTime) -> bool {
        !self.is_marker() && !self.has_expired(now)
    }

    pub(crate) fn into_head(self, key: String) -> ObjectHead {
        ObjectHead {
            key,
            stamp: self.stamp,
            is_null: self.is_null,
            is_current: self.superseded.is_none(),
            is_delete_marker: self.is_marker(),
            size: self.size,
            etag: self.etag,
            modified: self.modified,
            parts: match self.body {
                Body::Parts { count, .. } => count,
                Body::Marker | Body::Extents(_) => 0,
            },
            revision: self.revision,
            attributes: self.attributes,
        }
    }
}

/// A copy of a key's newest version, so that reads and listings pass no other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Newest {
    pub(crate) version: Version,
    /// The key's null version.
    pub(crate) null: Option<Stamp>,
    pub(crate) extensions: Extensions,
}

impl Newest {
    pub(crate) fn table(&self) -> Table {
        if self.version.is_marker() {
            Table::Deleted
        } else {
            Table::Current
        }
    }
}

/// A multipart upload that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadRecord {
    pub(crate) id: Stamp,
    pub(crate) begun: WallTime,
    pub(crate) attributes: Attributes,
    pub(crate) extensions: Extensions,
}

impl UploadRecord {
    pub(crate) fn into_upload(self, key: String) -> Upload {
        Upload {
            key,
            id: self.id,
            begun: self.begun,
            attributes: self.attributes,
        }
    }
}

/// A part of an upload or of a multipart object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartRecord {
    pub(crate) part: ObjectPart,
    pub(crate) extents: Vec<Extent>,
    pub(crate) extensions: Extensions,
}

/// The numbers and sizes of a multipart object's parts, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Manifest(pub(crate) Vec<(u32, u64)>);

impl Manifest {
    /// Number and size share 8 bytes, so that 10,000 parts fit one row.
    const SIZE_BITS: u32 = 48;

    pub(crate) fn encode(&self) -> Bytes {
        let entry = |(number, size): &(u32, u64)| u64::from(*number) << Self::SIZE_BITS | size;
        (self.0.iter().map(entry).flat_map(u64::to_be_bytes)).collect()
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, ObjectError> {
        let (entries, []) = value.as_chunks::<8>() else {
            return Err(damaged("a list of parts is malformed"));
        };
        let part = |entry: &[u8; 8]| {
            let size = u64::from_be_bytes(*entry) & ((1 << Self::SIZE_BITS) - 1);
            (u16::from_be_bytes([entry[0], entry[1]]).into(), size)
        };
        Ok(Self(entries.iter().map(part).collect()))
    }

    pub(crate) fn names(&self, number: u32) -> bool {
        self.0.binary_search_by_key(&number, |part| part.0).is_ok()
    }
}

/// What is to be freed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Freed {
    Extents(Vec<Extent>),
    /// The parts of this upload that its manifest does not name.
    UnusedParts(Stamp),
    /// All parts of this upload, and its manifest.
    AllParts(Stamp),
}

/// Bytes that no longer have a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Garbage {
    pub(crate) freed: Freed,
    /// The version whose readers may still need them.
    pub(crate) version: Option<Stamp>,
    pub(crate) extensions: Extensions,
}

impl Garbage {
    /// The row that lists `freed`; `None` if that is nothing.
    pub(crate) fn row(freed: Freed, version: Option<Stamp>) -> Option<(Bytes, RowChange)> {
        let row = match &freed {
            Freed::Extents(extents) => keys::garbage_at(extents.first()?.address),
            Freed::UnusedParts(upload) => keys::unused_parts(*upload),
            Freed::AllParts(upload) => keys::all_parts(*upload),
        };
        let garbage = Self {
            freed,
            version,
            extensions: Extensions::default(),
        };
        Some((row, put(&garbage)))
    }
}

/// An entry of the index of versions that expire, or of those that are locked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expiring {
    pub(crate) key: String,
    pub(crate) version: Stamp,
    pub(crate) extensions: Extensions,
}

/// The addresses that no arena has had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursors {
    /// All from here on.
    pub(crate) top: u64,
    /// What is left of each lane's containers.
    pub(crate) lanes: Vec<Range<u64>>,
    pub(crate) extensions: Extensions,
}

/// How far the last scan for the rules of expiry has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleScan {
    /// Of the rules that it applies.
    pub(crate) rules: Digest,
    pub(crate) began: WallTime,
    pub(crate) partitions_done: u16,
    pub(crate) extensions: Extensions,
}

/// An event that one destination has yet to accept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRecord {
    /// The queue of the bucket in which it happened.
    pub(crate) queue: u64,
    pub(crate) name: EventName,
    /// The id of the rule that asked for it.
    pub(crate) rule: String,
    pub(crate) time: WallTime,
    pub(crate) key: String,
    /// As clients name it; `None` in a bucket that never had versioning.
    pub(crate) version: Option<String>,
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) origin: EventOrigin,
    pub(crate) extensions: Extensions,
}

/// A partition's counters, their sum over a bucket, or a change of either.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) objects: i64,
    pub(crate) bytes: i64,
    pub(crate) total_bytes: i64,
    /// Delete markers included.
    pub(crate) versions: i64,
    /// Undelivered events.
    pub(crate) events: i64,
}

impl Totals {
    pub(crate) fn decode(value: &[u8]) -> Self {
        let counters = value.as_chunks::<8>().0;
        let counter = |index: usize| counters.get(index).copied().map_or(0, i64::from_be_bytes);
        Self {
            objects: counter(0),
            bytes: counter(1),
            total_bytes: counter(2),
            versions: counter(3),
            events: counter(4),
        }
    }

    /// The change that adds them to a partition's; `None` if all are 0.
    pub(crate) fn row(self) -> Option<(Bytes, RowChange)> {
        let mut counters = vec![self.objects, self.bytes, self.total_bytes, self.versions];
        counters.extend(Some(self.events).filter(|events| *events != 0));
        (self != Self::default()).then(|| (Table::Totals.prefix(), RowChange::Add(counters)))
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.objects += other.objects;
        self.bytes += other.bytes;
        self.total_bytes += other.total_bytes;
        self.versions += other.versions;
        self.events += other.events;
    }

    pub(crate) fn usage(self) -> BucketUsage {
        BucketUsage {
            objects: self.objects.max(0).cast_unsigned(),
            bytes: self.bytes.max(0).cast_unsigned(),
            total_bytes: self.total_bytes.max(0).cast_unsigned(),
        }
    }
}

macro_rules! envelope {
    ($($type:ty = $kind:literal),+ $(,)?) => {
        $(impl Envelope for $type {
            const KIND: u16 = $kind;
            const VERSION: u16 = 1;
        })+
    };
}

envelope! {
    Version = 140, Newest = 141, UploadRecord = 142, PartRecord = 143, Garbage = 144,
    Expiring = 145, Cursors = 146, RuleScan = 147,
    super::revocations::Revocations = 260, EventRecord = 422,
}

pub(crate) fn put<T: Envelope>(record: &T) -> RowChange {
    RowChange::Put(encode(record))
}

pub(crate) fn read<T: Envelope>(value: &[u8]) -> Result<T, ObjectError> {
    decode(value).map_err(|error| damaged(&format!("a row cannot be decoded: {error}")))
}

pub(crate) fn read_object_key(row: &[u8]) -> Result<String, ObjectError> {
    keys::object_key(row).ok_or_else(|| damaged("the key of a row is not UTF-8"))
}

pub(crate) fn damaged(what: &str) -> ObjectError {
    ObjectError::Damaged(what.into())
}
