//! Operators' requests on snapshots, clones and the contents of disks.
//!
//! A change names its object by id, which the requester looks up first, and by name for the audit log.

use bytes::Bytes;
use hedgerow_env::{Generation, VirtualDiskId, WriterId};
use serde::{Deserialize, Serialize};

use crate::{DiskAncestry, DiskEdit, DiskReport, Extensions, Schedule, SnapshotId, SnapshotRecord};

/// Most bytes of one read or write: half an RPC message.
pub const TRANSFER_BYTES_MAX: u32 = 4 << 20;
/// Most ranges of one page of changes.
pub const CHANGES_PAGE_MAX: u32 = 10_000;

/// The field of the [`DiskReport`] that answers a revert: the name of the snapshot that undoes it.
pub const TAG_UNDO_SNAPSHOT: u16 = 378;

/// A snapshot as the requester looked it up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRef {
    /// Its identity.
    pub id: SnapshotId,
    /// `DISK@SNAPSHOT`, for messages.
    pub label: String,
}

/// A request of an operator or a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotRequest {
    /// Snapshot these disks at one instant; answered [`SnapshotReply::Snapshots`].
    Create {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// The disks' names.
        disks: Vec<String>,
        /// The name of each snapshot.
        name: String,
        /// For people.
        description: String,
        /// They expire after this long.
        keep_ms: Option<u64>,
    },
    /// One page of a disk's snapshots, oldest first; answered [`SnapshotReply::Page`].
    List {
        /// The disk's name.
        disk: String,
        /// Only those after this watermark.
        after: WriterId,
        /// 1 to [`crate::SNAPSHOT_PAGE_MAX`].
        limit: u32,
        /// Also measure their space, which reads the disk's whole map.
        with_space: bool,
    },
    /// One snapshot, without its space; answered [`SnapshotReply::Snapshots`].
    Show {
        /// The disk's name.
        disk: String,
        /// The snapshot's name.
        name: String,
    },
    /// Delete a snapshot. Done if it is gone.
    Delete {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// Also if it has holds.
        force: bool,
    },
    /// Add or remove a hold; answered [`SnapshotReply::Snapshots`].
    Hold {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// The hold's name.
        hold: String,
        /// False removes it.
        is_held: bool,
    },
    /// As `RevertDisk` with `takes_undo`. A node before protocol version 28 takes no snapshot.
    Revert {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// The snapshot.
        snapshot: SnapshotRef,
        /// The disk's generation as the requester saw it.
        generation: Generation,
    },
    /// Create a clone; answered [`SnapshotReply::Disk`].
    Clone(Box<NewClone>),
    /// Begin to flatten a clone; answered [`SnapshotReply::Disk`].
    Flatten {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
    },
    /// Set or end a disk's schedule; answered [`SnapshotReply::Disk`].
    SetSchedule {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// The revision that the requester saw.
        revision: u64,
        /// The schedule.
        schedule: Option<Schedule>,
    },
    /// Measure a disk's space; answered [`SnapshotReply::Space`].
    Space {
        /// Its name.
        disk: String,
    },
    /// The disks that share data with a disk; answered [`SnapshotReply::Family`].
    Family {
        /// Its name.
        disk: String,
    },
    /// One page of what differs between two snapshots of a disk; answered
    /// [`SnapshotReply::Changes`].
    Diff {
        /// The snapshot whose contents are described.
        snapshot: SnapshotRef,
        /// The one to compare with; `None` lists all data.
        base: Option<SnapshotRef>,
        /// Where the page begins, in bytes.
        offset: u64,
        /// 1 to [`CHANGES_PAGE_MAX`].
        limit: u32,
    },
    /// Read a snapshot; answered [`SnapshotReply::Data`].
    Read {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// Where, in bytes: a multiple of 512.
        offset: u64,
        /// A multiple of 512, at most [`TRANSFER_BYTES_MAX`].
        length: u32,
    },
    /// Write whole blocks of a disk. After a time-out it may take effect at any time.
    Write {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// Where, in bytes.
        offset: u64,
        /// At most [`TRANSFER_BYTES_MAX`].
        data: Bytes,
    },
    /// As `Write`, for an import or a restore: refused unless the disk
    /// [takes fills](crate::takes_fills).
    Fill {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// Where, in bytes.
        offset: u64,
        /// At most [`TRANSFER_BYTES_MAX`].
        data: Bytes,
    },
    /// Pause and resume every holder of a disk, so that each has a grant with the disk's present
    /// description.
    RenewGrants {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
    },
    /// Read each unit within a range of a snapshot, also of a share or a bucket; answered
    /// [`SnapshotReply::Unreadable`].
    FindUnreadable {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// Where, in bytes: a multiple of 512.
        offset: u64,
        /// A multiple of 512, at most [`TRANSFER_BYTES_MAX`].
        length: u32,
    },
    /// Revert a detached disk; answered [`SnapshotReply::Disk`] when it is done or after a few
    /// seconds, whichever is first. The disk's ancestry says which. Since protocol version 28.
    RevertDisk {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// The snapshot.
        snapshot: SnapshotRef,
        /// The disk's generation as the requester saw it.
        generation: Generation,
        /// First take a snapshot that undoes the revert, and expires like the trash.
        takes_undo: bool,
    },
    /// As `SetSchedule`, which sets a schedule without tiers. Since protocol version 28.
    SetTieredSchedule {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// The revision that the requester saw.
        revision: u64,
        /// The schedule.
        schedule: Schedule,
        /// Which of its snapshots outlive their time of expiry.
        tiers: crate::KeepTiers,
    },
}

impl SnapshotRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::List { .. }
                | Self::Show { .. }
                | Self::Space { .. }
                | Self::Family { .. }
                | Self::Diff { .. }
                | Self::Read { .. }
                | Self::FindUnreadable { .. }
        )
    }
}

/// What [`SnapshotRequest::Clone`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewClone {
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// The name of the disk that is cloned.
    pub disk: String,
    /// The name of its snapshot; `None` for the disk as it is now.
    pub snapshot: Option<String>,
    /// The clone's name.
    pub name: String,
    /// Its size, if it is to be larger than the snapshot.
    pub size_bytes: Option<u64>,
    /// Whether it refuses writes.
    pub is_read_only: bool,
    /// Where it differs from its parent, whose policy, owner, class and access rules it takes.
    pub edit: DiskEdit,
    /// Later fields: [`crate::TAG_CLOSED`].
    pub extensions: Extensions,
}

/// A snapshot for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReport {
    /// The name of its disk.
    pub disk: String,
    /// The snapshot.
    pub record: SnapshotRecord,
    /// Bytes that deleting it frees, before compression and replication; `None` if not measured.
    pub exclusive_bytes: Option<u64>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The space of a disk, before compression and replication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceReport {
    /// Bytes that the disk reads as data now, inherited ones included.
    pub mapped_bytes: u64,
    /// Of those, bytes that no snapshot or other disk shares.
    pub exclusive_bytes: u64,
    /// Of those, bytes in its ancestors' containers, which have the ancestors' protection.
    pub inherited_bytes: u64,
    /// Bytes that only its snapshots, and their clones, still see.
    pub snapshot_bytes: u64,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// One disk of a family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FamilyMember {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its name, which another disk may have taken if it is deleted.
    pub name: String,
    /// It is deleted, and kept for its clones.
    pub is_deleted: bool,
    /// Its size.
    pub size_bytes: u64,
    /// Its parent and snapshots.
    pub ancestry: DiskAncestry,
}

/// Bytes of a disk that differ between two snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedRange {
    /// Where, in bytes.
    pub offset: u64,
    /// How many bytes.
    pub length: u64,
    /// Whether they are a hole in the described snapshot.
    pub is_zero: bool,
}

/// The answer to a [`SnapshotRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// To a deletion or a write.
    Done,
    /// Snapshots.
    Snapshots(Vec<SnapshotReport>),
    /// To `List`.
    Page {
        /// The snapshots of this page.
        snapshots: Vec<SnapshotReport>,
        /// How many the disk has.
        total: u64,
        /// Whether another page follows.
        has_more: bool,
    },
    /// One disk.
    Disk(Box<DiskReport>),
    /// To `Space`.
    Space(SpaceReport),
    /// To `Family`, oldest first.
    Family(Vec<FamilyMember>),
    /// To `Diff`. A page may be short, or empty, before the end.
    Changes {
        /// Ascending, within the described snapshot's size.
        ranges: Vec<ChangedRange>,
        /// Where the next page begins; `None` after the last.
        next: Option<u64>,
    },
    /// To `Read`.
    Data(Bytes),
    /// To `FindUnreadable`: the ranges that are marked as lost or corrupt beyond repair, ascending.
    Unreadable(Vec<crate::DamagedBytes>),
}
