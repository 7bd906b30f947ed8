//! What reports say of data that a disk reads and another disk wrote: its ancestors', and the
//! deduplicated data that it refers to.
//!
//! All of it travels in [`Extensions`], which older builds ignore.

use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskEntry, DiskReplication, Extensions, PlacementRule, decode, encode};

/// The field of a [`DiskEntry`] that holds its parent's id, in a list too long for ancestries.
pub const TAG_PARENT_DISK: u16 = 110;
/// The field of a shard's [`DiskReplication`] that holds the envelope [`SharedCopies`].
pub const TAG_SHARED_COPIES: u16 = 111;
/// The field of a node's [`DiskReplication`] that holds the envelope [`FaultySources`].
pub const TAG_FAULTY_SOURCES: u16 = 112;

/// How far some containers are from their policy. The figures are those of [`DiskReplication`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// Bytes of the copies that are asked for and are not live.
    pub under_replicated_bytes: u64,
    /// Bytes of live copies that are to move.
    pub misplaced_bytes: u64,
    /// Bytes that have no live copy.
    pub unavailable_bytes: u64,
    /// Containers that the present nodes cannot bring to their policy.
    pub blocked_containers: u64,
}

impl Shortfall {
    /// Whether it affects health. Copies that only move do not.
    #[must_use]
    pub const fn is_fault(&self) -> bool {
        self.under_replicated_bytes > 0 || self.unavailable_bytes > 0 || self.blocked_containers > 0
    }

    /// Applies `operation` to each pair of figures.
    #[must_use]
    pub fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            under_replicated_bytes: operation(
                self.under_replicated_bytes,
                other.under_replicated_bytes,
            ),
            misplaced_bytes: operation(self.misplaced_bytes, other.misplaced_bytes),
            unavailable_bytes: operation(self.unavailable_bytes, other.unavailable_bytes),
            blocked_containers: operation(self.blocked_containers, other.blocked_containers),
        }
    }
}

/// The rules of a disk's containers, where other readers ask for more than the disk does.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeptCopies {
    /// Whether clones ask for it. Otherwise it concerns only the containers with pinned blobs.
    pub is_for_clones: bool,
    /// The number of copies.
    pub replication_factor: u8,
    /// How they are spread.
    pub placement: PlacementRule,
    /// The data centres that they stay within; empty for any.
    pub data_centres: Vec<String>,
    /// A clone that asks for more. It may have been deleted since.
    pub clone: Option<VirtualDiskId>,
}

/// What a shard knows of the sharing between one disk and others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedCopies {
    /// Of the disk's containers that have pinned blobs.
    pub lent: Shortfall,
    /// Whether its map or history refers to pinned blobs.
    pub has_references: bool,
    /// Present if its containers are kept above its own policy.
    pub kept: Option<KeptCopies>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl SharedCopies {
    /// Adds the report of another shard.
    pub fn add_part(&mut self, part: Self) {
        self.lent = self.lent.combine(part.lent, u64::saturating_add);
        self.has_references |= part.has_references;
        self.kept = self.kept.take().max(part.kept);
    }
}

/// Another disk whose data the reported one reads, and which lacks copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultySource {
    /// How messages name it.
    pub label: String,
    /// Whether it is an ancestor. Otherwise the data is shared by deduplication.
    pub is_ancestor: bool,
    /// What that data lacks, without the copies that are in flight.
    pub shortfall: Shortfall,
}

/// The worst of a disk's faulty sources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultySources {
    /// Worst first.
    pub sources: Vec<FaultySource>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl DiskReplication {
    /// What it shares with other disks; the default if the report does not say.
    #[must_use]
    pub fn shared(&self) -> SharedCopies {
        let field = self.extensions.get(TAG_SHARED_COPIES);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }

    /// Adds to [`DiskReplication::shared`]. The default takes no space.
    pub fn add_shared(&mut self, part: SharedCopies) {
        if part != SharedCopies::default() {
            let mut sum = self.shared();
            sum.add_part(part);
            (self.extensions).set(TAG_SHARED_COPIES, encode(&sum).to_vec());
        }
    }

    /// The other disks whose faults these figures include, worst first.
    #[must_use]
    pub fn faulty_sources(&self) -> Vec<FaultySource> {
        let field = self.extensions.get(TAG_FAULTY_SOURCES);
        let decoded = field.and_then(|bytes| decode::<FaultySources>(bytes).ok());
        decoded.unwrap_or_default().sources
    }

    /// Sets [`DiskReplication::faulty_sources`].
    pub fn set_faulty_sources(&mut self, sources: Vec<FaultySource>) {
        let extensions = Extensions::default();
        let field = encode(&FaultySources {
            sources,
            extensions,
        });
        self.extensions.set(TAG_FAULTY_SOURCES, field.to_vec());
    }
}

impl DiskEntry {
    /// The disk that it was cloned from, while it or one of its snapshots needs that. Unlike
    /// [`DiskEntry::ancestry`], it is also in the longest lists.
    #[must_use]
    pub fn parent_disk(&self) -> Option<VirtualDiskId> {
        match self.extensions.get(TAG_PARENT_DISK) {
            Some(bytes) => Some(VirtualDiskId(u64::from_le_bytes(bytes.try_into().ok()?))),
            None => self.ancestry().parent.map(|link| link.id.disk),
        }
    }

    /// Sets [`DiskEntry::parent_disk`].
    pub fn set_parent_disk(&mut self, parent: VirtualDiskId) {
        (self.extensions).set(TAG_PARENT_DISK, parent.0.to_le_bytes().to_vec());
    }
}

envelope! { SharedCopies = 280 v 1, FaultySources = 281 v 1 }
