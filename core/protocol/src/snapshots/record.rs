//! What the root keeps of a snapshot, and of a disk's place among its family.

use hedgerow_env::{LayerId, VirtualDiskId, WallTime, WriterId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    CRITICAL_TAG, ClusterState, DiskEntries, DiskEntry, DiskOptions, DiskRecord, DiskReport,
    DiskState, Extensions, decode, encode,
};

/// Most layers that one read looks through: a disk's own and those of its ancestors.
pub const CHAIN_LAYERS_MAX: usize = 32;
/// Most disks of one consistency group: all of them pause until the slowest has.
pub const GROUP_DISKS_MAX: usize = 64;
/// Longest name of a snapshot or a hold, in bytes.
pub const SNAPSHOT_NAME_BYTES_MAX: usize = 128;
/// Most holds on one snapshot.
pub const HOLDS_MAX: usize = 32;
/// Most snapshots of one answer.
pub const SNAPSHOT_PAGE_MAX: u32 = 1000;

/// The disk option, without a value, of a disk that refuses writes. Set at creation only.
pub const TAG_READ_ONLY: u16 = CRITICAL_TAG | 2;
/// The field of a [`DiskEntry`] and of a [`DiskReport`] that holds the envelope [`DiskAncestry`].
pub const TAG_DISK_ANCESTRY: u16 = 18;
/// The field of [`DiskEntries`] and of the [`ClusterState`], without a value, that is present while
/// some deleted disk is in the trash, or retained for its clones.
pub const TAG_HAS_RETAINED: u16 = 3;

/// Shortest interval of a schedule: each snapshot pauses the disk's writes for a moment.
pub const SCHEDULE_EVERY_MS_MIN: u64 = 1000;

/// Checks the name of a snapshot or a hold; `kind` says which.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_snapshot_name(kind: &str, name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= SNAPSHOT_NAME_BYTES_MAX && name.bytes().all(is_plain) {
        return Ok(());
    }
    let name: String = name.chars().take(SNAPSHOT_NAME_BYTES_MAX + 1).collect();
    Err(format!(
        "{kind} name {name:?}: use 1 to {SNAPSHOT_NAME_BYTES_MAX} letters (a-z, A-Z), digits, \
         '-', '_', '.' and ':', starting with a letter or digit"
    ))
}

/// Names a snapshot for ever: watermarks are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotId {
    /// Its disk.
    pub disk: VirtualDiskId,
    /// It sees what the writers below this id wrote.
    pub watermark: WriterId,
}

/// A snapshot as the root stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    /// Its identity.
    pub id: SnapshotId,
    /// Unique among the snapshots of its disk that are not deleted.
    pub name: String,
    /// The nonce of its creation, which the snapshots of a consistency group share.
    pub nonce: u64,
    /// The disk's size at that time.
    pub size_bytes: u64,
    /// By the clock of the node that took it.
    pub created: WallTime,
    /// From then on it is deleted, unless a hold or a tier keeps it.
    pub expires: Option<WallTime>,
    /// Whether the disk's schedule took it.
    pub is_scheduled: bool,
    /// For people.
    pub description: String,
    /// Names that keep it from expiring, and from being deleted without force; sorted.
    pub holds: Vec<String>,
    /// Disks whose parent it is, including deleted ones that still need it.
    pub clones: u32,
    /// Deleted, and kept without a name until its last clone is gone or flattened.
    pub is_deleted: bool,
    /// Later fields: [`TAG_TENANT_HOLDS`](crate::TAG_TENANT_HOLDS).
    pub extensions: Extensions,
}

/// One layer as a reader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerView {
    /// The disk that the layer belongs to.
    pub disk: VirtualDiskId,
    /// The layer.
    pub layer: LayerId,
    /// The snapshot's watermark; `None` for the layer as it is now.
    pub watermark: Option<WriterId>,
}

/// What a shard must keep of a disk's overwritten data. Of two, the higher revision counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Rises whenever a snapshot of the disk is created or released.
    pub revision: u64,
    /// The newest snapshot's watermark, deleted ones with clones included; 0 without any.
    pub keep_below: WriterId,
    /// The disk is or was a clone: its holes hide a parent's data, and never vanish.
    pub keeps_holes: bool,
}

/// What the writer of a disk with snapshots or a parent needs beside its grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// What its fences tell the shards.
    pub retention: Retention,
    /// The views behind the disk's own layer, nearest first.
    pub ancestors: Vec<LayerView>,
    /// Later fields: [`TAG_DEDUP_DOMAIN`](crate::TAG_DEDUP_DOMAIN).
    pub extensions: Extensions,
}

/// When a disk's snapshots are taken and deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// One is taken in each such interval since the Unix epoch.
    pub every_ms: u64,
    /// Each expires this long after it was taken, but the newest never does.
    pub keep_ms: u64,
}

impl Schedule {
    /// Checks that it can be followed.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if self.every_ms < SCHEDULE_EVERY_MS_MIN {
            return Err("the interval between scheduled snapshots must be at least 1 s".into());
        }
        if self.keep_ms < self.every_ms {
            return Err("scheduled snapshots must be kept for at least one interval".into());
        }
        Ok(())
    }
}

/// The snapshot that a disk was cloned from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentLink {
    /// The snapshot.
    pub id: SnapshotId,
    /// The name that its disk had when the clone was made.
    pub disk_name: String,
    /// Its own name then.
    pub snapshot_name: String,
}

/// How far a clone is from being independent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flattening {
    /// Nobody has asked for it, or a revert has undone it.
    #[default]
    NotAsked,
    /// Inherited data is being copied.
    Running,
    /// The disk has all its data. Snapshots from before that may still need the parent.
    Done,
}

/// A disk's snapshots and parent, in summary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskAncestry {
    /// Its snapshots that are not deleted.
    pub snapshots: u64,
    /// Whether the shards may keep overwritten data for it: for snapshots, deleted ones with clones
    /// included, or until a prune has finished.
    pub has_history: bool,
    /// Its parent, while it or one of its snapshots needs that.
    pub parent: Option<ParentLink>,
    /// Whether it is being flattened.
    pub flattening: Flattening,
    /// Whether a revert is under way, during which it cannot be attached.
    pub is_reverting: bool,
    /// Whether it refuses writes.
    pub is_read_only: bool,
    /// Its schedule.
    pub schedule: Option<Schedule>,
    /// Later fields: [`DiskAncestry::keep_tiers`].
    pub extensions: Extensions,
}

impl DiskAncestry {
    /// The summary in the fields of an entry or a report; the default if there is none.
    #[must_use]
    pub fn of(extensions: &Extensions) -> Self {
        let field = extensions.get(TAG_DISK_ANCESTRY);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }

    /// Adds it to the fields of an entry or a report. The default takes no space.
    pub fn attach_to(&self, extensions: &mut Extensions) {
        if *self != Self::default() {
            extensions.set(TAG_DISK_ANCESTRY, encode(self).to_vec());
        }
    }
}

impl DiskEntry {
    /// The disk's snapshots and parent. The list that proxies poll may have an old one, or none.
    #[must_use]
    pub fn ancestry(&self) -> DiskAncestry {
        DiskAncestry::of(&self.extensions)
    }
}

impl DiskReport {
    /// The disk's snapshots and parent.
    #[must_use]
    pub fn ancestry(&self) -> DiskAncestry {
        DiskAncestry::of(&self.extensions)
    }
}

impl DiskEntries {
    /// Whether [`crate::SnapshotQuery::Retained`] had any disk to add when this list was read.
    #[must_use]
    pub fn has_retained(&self) -> bool {
        self.extensions.get(TAG_HAS_RETAINED).is_some()
    }
}

impl ClusterState {
    /// Whether some deleted disk is in the trash, or retained for its clones.
    #[must_use]
    pub fn has_retained(&self) -> bool {
        self.extensions.get(TAG_HAS_RETAINED).is_some()
    }
}

impl DiskRecord {
    /// Whether all its data is kept and protected by its own policy: it is ready, or in the trash.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.state != DiskState::Deleting
    }

    /// How messages name a disk that may be retained: another disk may have taken its name.
    #[must_use]
    pub fn label(&self) -> String {
        match self.state {
            DiskState::Ready => self.name.clone(),
            DiskState::Trashed => format!("{} (in the trash)", self.name),
            DiskState::Deleting => format!("{} (deleted, kept for its clones)", self.name),
        }
    }
}

impl DiskOptions {
    /// Whether the disk refuses writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.extensions.get(TAG_READ_ONLY).is_some()
    }
}

envelope! { SnapshotRecord = 110 v 1, DiskAncestry = 111 v 1 }
