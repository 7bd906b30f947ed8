//! What one cluster asks of its peer. No request changes anything, so a delayed one is harmless.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    ChangedRange, Digest, Extensions, MemberKind, MirrorId, MirrorRole, PointId, RoundTotals,
};

/// Most bytes that one request reads.
pub const MIRROR_READ_BYTES_MAX: u64 = 1 << 20;
/// Most ranges of one request, and of one page of changes.
pub const MIRROR_RANGES_MAX: usize = 1024;

/// What a cluster tells its peer of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSummary {
    /// The mirror.
    pub id: MirrorId,
    /// The sender's role.
    pub role: MirrorRole,
    /// Its epoch.
    pub epoch: u64,
    /// Its interval.
    pub every_ms: u64,
    /// Its finished points, oldest first.
    pub points: Vec<PointId>,
    /// See [`crate::MirrorRecord::is_recovered`].
    pub is_recovered: bool,
    /// The receiver is to create the mirror if it lacks it.
    pub is_offered: bool,
    /// The state of its disks, if it is a secondary.
    pub contents: crate::MirrorContents,
    /// The totals of its open round.
    pub round: Option<RoundTotals>,
    /// Those of its last finished round.
    pub last_round: Option<RoundTotals>,
    /// What keeps failing there.
    pub error: Option<String>,
    /// Later fields: [`crate::TAG_FOLLOWS_MEMBERS`].
    pub extensions: Extensions,
}

/// A member as it is in one point: what the other cluster's disk must follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberShape {
    /// Its name in the sender's cluster.
    pub name: String,
    /// What it holds.
    pub kind: MemberKind,
    /// The size of its addresses.
    pub size_bytes: u64,
    /// Its block size.
    pub block_size: u32,
    /// The size of its containers.
    pub container_bytes: u64,
    /// Its copy must be encrypted too.
    pub is_encrypted: bool,
    /// Several nodes may attach it.
    pub is_clustered: bool,
    /// What only shares and buckets have, and later fields.
    pub extensions: Extensions,
}

/// One member in one point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointMember {
    /// The mirror.
    pub mirror: MirrorId,
    /// The point.
    pub point: PointId,
    /// The member's number.
    pub member: u16,
}

/// A question of a peer. It reaches only the mirrors that name that peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPull {
    /// All those mirrors. Answered [`MirrorPulled::Unchanged`] if their list has this digest.
    List(Option<Digest>),
    /// Answered [`MirrorPulled::Point`].
    Describe(MirrorId, PointId),
    /// The blocks that differ from a base, or else all data, from this byte on.
    Changes(PointMember, Option<PointId>, u64),
    /// The bytes of these ranges, one after another; answered [`MirrorPulled::Packed`].
    Read(PointMember, Vec<Range<u64>>),
    /// The digest of each of these ranges.
    Digests(PointMember, Vec<Range<u64>>),
    /// Answered [`MirrorPulled::Packed`], with the envelope [`RowChanges`].
    Rows {
        /// The share or bucket.
        source: PointMember,
        /// Only the rows that differ from this point; all without one.
        base: Option<PointId>,
        /// The partition.
        partition: u16,
        /// The first key.
        from: Bytes,
        /// The page ends with the row that takes it past so many bytes.
        page_bytes: u32,
    },
    /// The parts of these ranges that are marked as lost or corrupt beyond repair. A peer before
    /// RPC version 27 refuses it as malformed.
    Unreadable(PointMember, Vec<Range<u64>>),
    /// Whether the standby of a new member with this name would find its name taken. A peer before
    /// RPC version 28 refuses it as malformed.
    NameTaken(MirrorId, String),
}

/// What a secondary must know before it copies a point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointDescription {
    /// The sender's name for the mirror.
    pub mirror: String,
    /// An upper bound on the point's age.
    pub age_ms: u64,
    /// The members in the point, in ascending order of their numbers.
    pub members: Vec<MemberShape>,
}

/// A page of changed rows, in the order of their keys. It may be empty before the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChanges {
    /// Keys and values; `None` for a deleted row.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// The first key of the next page; `None` after the last.
    pub next: Option<Bytes>,
}

/// The answer to a [`MirrorPull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPulled {
    /// The mirrors, by id.
    List(Vec<MirrorSummary>),
    /// The list is the one that the caller has.
    Unchanged,
    /// A point.
    Point(PointDescription),
    /// Ascending ranges, and where the next page begins.
    Changes(Vec<ChangedRange>, Option<u64>),
    /// Bytes in Snappy's raw format, and their digest before compression.
    Packed(Bytes, Digest),
    /// One for each range.
    Digests(Vec<Digest>),
    /// Ascending.
    Unreadable(Vec<crate::DamagedBytes>),
    /// The name of the disk that is in the way, if any.
    NameTaken(Option<String>),
}

envelope! { MirrorPull = 402 v 1, MirrorPulled = 403 v 1, RowChanges = 404 v 1 }
