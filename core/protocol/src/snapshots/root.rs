//! The root's commands and queries on snapshots and clones.
//!
//! Invariant: a delayed or repeated command undoes no later one. Each names a nonce, a generation,
//! a revision or an id that is never reused.

use hedgerow_env::{Generation, GroupId, TenantId, VirtualDiskId, WallTime, WriterId};
use serde::{Deserialize, Serialize};

use crate::{
    DiskEntries, DiskRecord, DiskTenancy, Grant, LayerView, Lineage, NewDisk, Retention, Schedule,
    SnapshotId, SnapshotRecord, WriterGap,
};

/// A command of the root's log. With an `owner`, another's disk is *not found*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Snapshots all these disks or none; answered [`SnapshotOutcome::Snapshots`].
    Create(Box<NewSnapshots>),
    /// Deletes a snapshot; done if it is gone. One with clones is kept for them without its name.
    Delete {
        /// The snapshot.
        id: SnapshotId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// Also if it has holds.
        force: bool,
    },
    /// Adds or removes a hold; answered [`SnapshotOutcome::Snapshots`].
    Hold {
        /// The snapshot.
        id: SnapshotId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The hold's name.
        hold: String,
        /// False removes it.
        is_held: bool,
    },
    /// Creates a disk whose parent is a snapshot; answered [`crate::RootOutcome::Disk`].
    Clone {
        /// The parent.
        id: SnapshotId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The clone: at least as large as the snapshot, with its container and block size.
        disk: Box<NewDisk>,
        /// Its owner, class and rules.
        tenancy: Box<DiskTenancy>,
        /// Delete the snapshot in the same step: it was taken for this clone alone.
        consumes_snapshot: bool,
    },
    /// Begins to revert a detached disk; answered [`crate::RootOutcome::Disk`].
    Revert {
        /// The snapshot.
        id: SnapshotId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The disk's generation as the requester saw it.
        generation: Generation,
        /// Drawn by the requester; a retry is answered as the first attempt was.
        nonce: u64,
    },
    /// A shard has finished a revert.
    Reverted {
        /// The disk.
        disk: VirtualDiskId,
        /// The revert's writer id.
        writer: WriterId,
        /// The shard.
        group: GroupId,
    },
    /// A shard has finished a prune.
    Pruned {
        /// The disk.
        disk: VirtualDiskId,
        /// The revision of the prune's retention.
        revision: u64,
        /// The shard.
        group: GroupId,
    },
    /// Asks for a clone to be flattened; answered [`crate::RootOutcome::Disk`].
    Flatten {
        /// The clone.
        disk: VirtualDiskId,
        /// The tenant that asks.
        owner: Option<TenantId>,
    },
    /// A clone has a copy of everything that it inherited, unless it was reverted meanwhile.
    Flattened {
        /// The clone.
        disk: VirtualDiskId,
        /// That of [`PendingFlatten`] from before the copying began.
        epoch: u64,
    },
    /// Sets or ends a disk's schedule, and raises the revision of its options.
    SetSchedule {
        /// The disk.
        disk: VirtualDiskId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The revision of its options that the requester saw.
        revision: u64,
        /// The schedule.
        schedule: Option<Schedule>,
    },
    /// Deletes some of the snapshots that have expired by `now`; answered
    /// [`SnapshotOutcome::Snapshots`] with those.
    Expire {
        /// The proposer's time.
        now: WallTime,
    },
    /// Removes some of the snapshots that deleted disks have left; done if there are none.
    Sweep,
    /// As `SetSchedule`, which sets a schedule without tiers. Feature level 25.
    SetTieredSchedule {
        /// The disk.
        disk: VirtualDiskId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The revision of its options that the requester saw.
        revision: u64,
        /// The schedule.
        schedule: Schedule,
        /// Which of its snapshots outlive their time of expiry.
        tiers: crate::KeepTiers,
    },
}

/// What [`SnapshotCommand::Create`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSnapshots {
    /// Drawn by the requester; a retry is answered with the snapshots made first.
    pub nonce: u64,
    /// The name of each.
    pub name: String,
    /// Each disk, with the generation under which its holder has paused and will never write again.
    pub disks: Vec<(VirtualDiskId, Generation)>,
    /// The tenant that asks.
    pub owner: Option<TenantId>,
    /// The proposer's time.
    pub created: WallTime,
    /// When they expire.
    pub expires: Option<WallTime>,
    /// Whether a schedule takes them.
    pub is_scheduled: bool,
    /// For people.
    pub description: String,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotOutcome {
    /// The snapshots as they stand.
    Snapshots(Vec<SnapshotRecord>),
    /// To `Create`: some disk is under another generation, or a writer from before may not be fenced
    /// in every shard yet. Nothing was changed; pause the disks and ask again.
    NotQuiescent,
    /// To `Attach` and `GrantCompactor`, in place of [`crate::RootOutcome::Granted`], for a disk
    /// that has or has had snapshots or a parent.
    Granted(Box<Grant>, Lineage),
}

/// A linearizable question to the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotQuery {
    /// Snapshots of a disk, oldest first; answered [`SnapshotAnswer::Page`].
    Page {
        /// The disk.
        disk: VirtualDiskId,
        /// Only those after this watermark.
        after: WriterId,
        /// How many; at most [`crate::SNAPSHOT_PAGE_MAX`].
        limit: u32,
        /// Also deleted ones that clones keep.
        with_deleted: bool,
    },
    /// The snapshot of this name; answered [`SnapshotAnswer::Source`].
    Named {
        /// The disk's name.
        disk: String,
        /// The snapshot's name; `None` for the disk as it is now.
        snapshot: Option<String>,
    },
    /// A snapshot that is not deleted; answered [`SnapshotAnswer::Source`].
    ById(SnapshotId),
    /// The disks of a disk's family, deleted ones that clones need included; answered
    /// [`SnapshotAnswer::Entries`].
    Family(VirtualDiskId),
    /// Deleted disks that are in the trash, or whose data clones still need; answered
    /// [`SnapshotAnswer::Entries`].
    Retained,
    /// Prunes and reverts that some shard has not finished; answered [`SnapshotAnswer::ShardWork`].
    ShardWork,
    /// Clones that are to be flattened; answered [`SnapshotAnswer::Flattens`].
    Flattens,
    /// What schedules and expiry ask for at this time; answered [`SnapshotAnswer::Due`].
    Due(WallTime),
}

/// Everything that a reader of a snapshot, or of a disk's map as it is now, needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSource {
    /// The disk.
    pub disk: DiskRecord,
    /// The snapshot; `None` for the disk as it is now.
    pub snapshot: Option<SnapshotRecord>,
    /// The views to look through, the disk's own layer first.
    pub chain: Vec<LayerView>,
    /// The disk's retention at the time of the answer.
    pub retention: Retention,
}

/// A prune that some shards have not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingPrune {
    /// The disk.
    pub disk: DiskRecord,
    /// Its retention when the prune began.
    pub retention: Retention,
    /// What no snapshot sees any more.
    pub gaps: Vec<WriterGap>,
    /// The disk was deleted before the prune began: the generation that fences its last writer.
    pub deleted_at: Option<Generation>,
    /// The shards that still have to.
    pub groups: Vec<GroupId>,
}

/// A revert that some shards have not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRevert {
    /// The disk.
    pub disk: DiskRecord,
    /// The generation that the revert raised it to.
    pub generation: Generation,
    /// The writer id of the entries that the revert makes.
    pub writer: WriterId,
    /// The disk's retention when the revert began.
    pub retention: Retention,
    /// The snapshot's views, its own layer first.
    pub source: Vec<LayerView>,
    /// The shards that still have to.
    pub groups: Vec<GroupId>,
}

/// A clone that is to be flattened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingFlatten {
    /// The clone.
    pub disk: DiskRecord,
    /// Its ancestors.
    pub lineage: Lineage,
    /// Rises with each revert, which may bring inherited data back.
    pub epoch: u64,
}

/// The root's answer to a [`SnapshotQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotAnswer {
    /// Snapshots, oldest first.
    Page {
        /// Those of this page.
        snapshots: Vec<SnapshotRecord>,
        /// Whether another page follows.
        has_more: bool,
    },
    /// `None` if the disk or the snapshot does not exist.
    Source(Option<Box<ReadSource>>),
    /// Disks, each with its [`crate::DiskAncestry`].
    Entries(DiskEntries),
    /// Some of the work that waits for shards.
    ShardWork {
        /// Prunes.
        prunes: Vec<PendingPrune>,
        /// Reverts.
        reverts: Vec<PendingRevert>,
    },
    /// Some of the clones that are to be flattened.
    Flattens(Vec<PendingFlatten>),
    /// What is due.
    Due {
        /// Some disks whose schedule has taken no snapshot in the present interval.
        disks: Vec<(DiskRecord, Schedule)>,
        /// Whether [`SnapshotCommand::Expire`] would delete something.
        has_expired: bool,
    },
}
