//! A shard's commands and queries on pins, references and the fingerprint index.
//!
//! A command or query that names several containers goes to the one shard that has all of them, and
//! is refused as *moved* if it lacks any.

use hedgerow_env::{BlobName, ContainerId, StoreId};
use serde::{Deserialize, Serialize};

use crate::{Commit, Digest, DomainId, GrainSet, Hook, Manifest, OrphanUsage, Placement};

/// Most blobs, pins or hooks in one command or query: about the work of a large commit.
pub const DEDUP_ITEMS_MAX: usize = 1024;
/// An answer takes no more manifests once they have so many chunks and units: about 1 MiB.
pub const MANIFEST_PAGE_ITEMS: usize = 32_768;

/// Keeps a blob alive for the references that one write makes to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pin {
    /// The blob.
    pub blob: BlobName,
    /// The name of the write. It need not have a blob of its own.
    pub by: BlobName,
}

/// A range of a write whose bytes an earlier blob has, in any container of the domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The first block within the written container.
    pub first_block: u32,
    /// How many blocks; they lie within one unit.
    pub blocks: u32,
    /// The blob.
    pub blob: BlobName,
    /// The unit.
    pub unit: u16,
    /// Where in the unit's plain bytes the range begins, in 512-byte blocks.
    pub unit_offset_blocks: u16,
    /// The unit's digest.
    pub digest: Digest,
}

/// A map commit with references. It is never staged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceCommit {
    /// The write's own data and holes. It may have no extents; without data it needs no placement.
    pub commit: Commit,
    /// Ascending, and apart from the commit's extents; 1 to [`crate::EXTENTS_MAX`]. Each blob must
    /// have been answered as pinned by the commit's name.
    pub references: Vec<Reference>,
}

/// What [`DedupCommand::Pin`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinBlobs {
    /// The name of the write. Its writer has fenced its container, and will commit or void it.
    pub by: BlobName,
    /// The domain of the written disk.
    pub domain: DomainId,
    /// Its replication factor. A container with fewer copies refuses the pin.
    pub copies: u8,
    /// The blobs.
    pub blobs: Vec<BlobName>,
}

/// One blob of [`DedupCommand::Index`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexBlob {
    /// A committed blob.
    pub blob: BlobName,
    /// The domain that it was written in.
    pub domain: DomainId,
    /// Its chunks.
    pub manifest: Manifest,
}

/// One row of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookChange {
    /// The domain.
    pub domain: DomainId,
    /// The hook.
    pub hook: Hook,
    /// The blob whose manifest has it.
    pub blob: BlobName,
    /// False removes the row, if it still leads to this blob.
    pub is_live: bool,
}

/// Asks the writer of a pin to store the bytes itself, so that a mostly dead blob can be freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// The pin.
    pub pin: Pin,
    /// The copy is worth its space only if at most so many blocks refer through the pin.
    pub blocks_max: u32,
    /// The pin's share of the stored bytes that would be freed.
    pub garbage_bytes: u32,
}

/// A command of a shard's log. Proxies send the first three, and shards' leaders the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DedupCommand {
    /// Pins those of the blobs that are live, indexed in the domain and have enough copies; answered
    /// [`crate::ShardOutcome::Pinned`]. A retry is harmless.
    Pin(Box<PinBlobs>),
    /// Answered as [`crate::ShardCommand::Commit`] is.
    Commit(Box<ReferenceCommit>),
    /// Stores the manifests of those blobs that are live and have none, and queues their hooks;
    /// answered [`crate::ShardOutcome::Done`], like those below.
    Index(Vec<IndexBlob>),
    /// Removes pins that are [`PinState::Released`].
    Unpin(Vec<Pin>),
    /// These pins were [`PinState::Referenced`], each after it was made at this log position.
    ConfirmPins(Vec<(Pin, u64)>),
    /// Takes pins that their shards have removed off the queue.
    Unpinned(Vec<Pin>),
    /// Adds and removes hooks.
    Hooks(Vec<HookChange>),
    /// Takes blobs off the queue whose hooks were added (true) or removed (false).
    Hooked(Vec<(BlobName, bool)>),
    /// From a proxy: as `Pin`, for these grains of each blob, as far as they are live. A second one adds
    /// to the pin. Answered [`crate::ShardOutcome::PinnedGrains`]. Since feature level 12.
    PinGrains(Box<PinBlobs>, Vec<GrainSet>),
    /// These pins need no other grains than these any more. Since feature level 12, like the next.
    Narrow(Vec<(Pin, GrainSet)>),
    /// Takes them off the queue, unless they have lost more since.
    Narrowed(Vec<(Pin, GrainSet)>),
    /// From the blobs' shard: compaction is to copy what refers through these pins. Since feature level 18.
    Recall(Vec<Recall>),
}

impl DedupCommand {
    /// The containers whose authority it needs.
    #[must_use]
    pub fn containers(&self) -> Vec<ContainerId> {
        match self {
            Self::Pin(pin) | Self::PinGrains(pin, _) => {
                pin.blobs.iter().map(|blob| blob.container).collect()
            }
            Self::Commit(write) => vec![write.commit.container],
            Self::Index(all) => all.iter().map(|one| one.blob.container).collect(),
            Self::Unpin(pins) => pins.iter().map(|pin| pin.blob.container).collect(),
            Self::ConfirmPins(pins) => pins.iter().map(|(pin, _)| pin.blob.container).collect(),
            Self::Unpinned(pins) => pins.iter().map(|pin| pin.by.container).collect(),
            Self::Narrow(pins) => pins.iter().map(|(pin, _)| pin.blob.container).collect(),
            Self::Narrowed(pins) => pins.iter().map(|(pin, _)| pin.by.container).collect(),
            Self::Recall(all) => all.iter().map(|one| one.pin.by.container).collect(),
            Self::Hooks(all) => all.iter().map(|one| one.hook.home(one.domain)).collect(),
            Self::Hooked(blobs) => blobs.iter().map(|(blob, _)| blob.container).collect(),
        }
    }

    /// About how many bytes it takes.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Self::Pin(pin) => 40 * pin.blobs.len(),
            Self::PinGrains(_, grains) => grains.iter().map(|one| 40 + one.weight()).sum(),
            Self::Commit(write) => 40 * write.commit.extents.len() + 80 * write.references.len(),
            Self::Index(all) => all.iter().map(|one| 50 + 20 * one.manifest.items()).sum(),
            Self::Unpin(pins) | Self::Unpinned(pins) => 80 * pins.len(),
            Self::Narrow(pins) | Self::Narrowed(pins) => {
                pins.iter().map(|(_, one)| 80 + one.weight()).sum()
            }
            Self::ConfirmPins(pins) => 90 * pins.len(),
            Self::Recall(all) => 90 * all.len(),
            Self::Hooks(all) => 70 * all.len(),
            Self::Hooked(blobs) => 40 * blobs.len(),
        }
    }
}

/// What the shard of the pinning write knows of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinState {
    /// The write may yet be committed.
    Pending,
    /// Entries refer to the blob through it. The shard queues an unpin after the last.
    Referenced,
    /// No entry refers through it, and none ever will.
    Released,
}

/// A question to a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DedupQuery {
    /// Where these hooks lead; answered [`DedupAnswer::Hooks`], from the leader's state as it is.
    Hooks {
        /// The domain.
        domain: DomainId,
        /// Hooks whose [`Hook::home`] is in this shard.
        hooks: Vec<Hook>,
    },
    /// The manifests of blobs, and of those that follow each in its container; answered
    /// [`DedupAnswer::Manifests`], from the leader's state as it is.
    Manifests {
        /// Those of other domains are left out.
        domain: DomainId,
        /// The blobs. One that is gone has no manifest, but may have successors.
        blobs: Vec<BlobName>,
        /// The successors of each blob end once they have so many chunks.
        following_chunks: u32,
    },
    /// Where to read blobs that a look-up in another shard named; answered
    /// [`DedupAnswer::Located`].
    Locate(Vec<BlobName>),
    /// Asks the shard of the pinning writes; answered [`DedupAnswer::Pins`].
    Pins(Vec<Pin>),
    /// One page of what is left of dropped disks; answered [`DedupAnswer::Orphans`].
    Orphans {
        /// Where the page before ended.
        after: Option<ContainerId>,
    },
}

impl DedupQuery {
    /// The containers whose authority it needs.
    #[must_use]
    pub fn containers(&self) -> Vec<ContainerId> {
        match self {
            Self::Hooks { domain, hooks } => hooks.iter().map(|hook| hook.home(*domain)).collect(),
            Self::Manifests { blobs, .. } | Self::Locate(blobs) => {
                blobs.iter().map(|blob| blob.container).collect()
            }
            Self::Pins(pins) => pins.iter().map(|pin| pin.by.container).collect(),
            Self::Orphans { .. } => Vec::new(),
        }
    }

    /// Whether the answer is only a hint, which needs no linearizable read.
    #[must_use]
    pub fn is_hint(&self) -> bool {
        matches!(self, Self::Hooks { .. } | Self::Manifests { .. })
    }
}

/// A shard's answer to a [`DedupQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DedupAnswer {
    /// For each hook, the blob that it leads to.
    Hooks(Vec<Option<BlobName>>),
    /// Manifests of live blobs, ascending; up to [`MANIFEST_PAGE_ITEMS`], those asked for first.
    Manifests(Vec<(BlobName, Manifest)>),
    /// Where the blobs are.
    Located(Located),
    /// One state for each pin.
    Pins(Vec<PinState>),
    /// The sums of one page.
    Orphans {
        /// The sums.
        usage: OrphanUsage,
        /// Where to go on; `None` after the last page.
        next: Option<ContainerId>,
    },
}

/// Where to read some blobs, as a [`crate::MapView`] says it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Located {
    /// The placements of their containers.
    pub placements: Vec<(ContainerId, Placement)>,
    /// Members that lack one of them.
    pub incomplete: Vec<(BlobName, Vec<StoreId>)>,
    /// Those that are left out. In the answer to a pin they are not pinned: send their bytes. In the
    /// answer to a query they are freed: what referred to them was overwritten, so look it up again.
    pub missing: Vec<BlobName>,
}
