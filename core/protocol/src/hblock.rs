//! Requests to the data service.
//!
//! Payload bytes (the units' stored bytes, in order) travel beside the encoded head.

use hedgerow_env::{BlobName, ContainerId, Generation, GroupId, PlacementEpoch, StoreId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{BlobHeader, Digest, GrainMask, UnitRecord, WriteTarget};

/// Most names in one request.
pub const NAMES_MAX: usize = 1024;

/// Most blobs in one [`HBlockRequest::FetchMany`]. Enough to spread the cost of a round trip and an
/// fsync over small blobs; few enough that a hard disk reads them well within the time-out.
pub const FETCH_NAMES_MAX: usize = 64;

/// Most blobs in one [`HBlockRequest::StoreMany`].
pub const STORE_BLOBS_MAX: usize = 64;

/// Most blobs in one [`HBlockRequest::ReadMany`].
pub const READ_BLOBS_MAX: usize = 256;

/// One blob of [`HBlockRequest::ReadMany`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BlobToRead {
    /// The blob.
    pub name: BlobName,
    /// Distinct units of it.
    pub units: Vec<u16>,
    /// If there is one unit: the only grains that are needed. The answer may be their excerpt.
    pub grains: Option<GrainMask>,
}

impl BlobToRead {
    /// These `units` of the blob `name`.
    #[must_use]
    pub fn new(name: BlobName, units: Vec<u16>, grains: Option<GrainMask>) -> Self {
        Self {
            name,
            units,
            grains,
        }
    }
}

/// One blob of [`HBlockRequest::StoreMany`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BlobToStore {
    /// The blob.
    pub header: BlobHeader,
    /// The writer's generation.
    pub generation: Generation,
    /// The epoch of its container's placement.
    pub epoch: PlacementEpoch,
}

impl BlobToStore {
    /// A blob of a writer of `generation`, under `epoch`.
    #[must_use]
    pub fn new(header: BlobHeader, generation: Generation, epoch: PlacementEpoch) -> Self {
        Self {
            header,
            generation,
            epoch,
        }
    }
}

/// A request to a node's HBlock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HBlockRequest {
    /// From a proxy to one member, which stores it and forwards it to the others; answered
    /// [`HBlockReply::Written`] once `write_quorum` members (two domains, when `domains` asks so)
    /// hold it durably. Payload: the units.
    Write {
        /// The store at this node that is the chosen member.
        store: StoreId,
        /// The blob.
        header: BlobHeader,
        /// The writer's generation.
        generation: Generation,
        /// The placement's epoch.
        epoch: PlacementEpoch,
        /// Every writable member, the chosen one among them.
        targets: Vec<WriteTarget>,
        /// How many must hold it.
        write_quorum: u8,
        /// The domain of each target: the acknowledging set spans two when the targets do.
        domains: Vec<u16>,
    },
    /// Forwarded to one member: store it durably. Payload: the units.
    Store {
        /// The store at this node.
        store: StoreId,
        /// The blob.
        header: BlobHeader,
        /// The writer's generation.
        generation: Generation,
        /// The placement's epoch.
        epoch: PlacementEpoch,
    },
    /// Which of these does the store hold durably? Asked after a change of placement: the member
    /// makes the new epoch durable first.
    Acknowledge {
        /// The store at this node.
        store: StoreId,
        /// The new epoch of `container`.
        epoch: PlacementEpoch,
        /// The container of all names.
        container: ContainerId,
        /// Names with the digests that the asker expects.
        names: Vec<(BlobName, Digest)>,
    },
    /// Read units of a blob. For one unit the payload may be a [`crate::GrainMask`], little-endian. The
    /// reply may then lack all other grains. Older builds ignore it.
    Read {
        /// The store at this node.
        store: StoreId,
        /// The blob.
        name: BlobName,
        /// Which units.
        units: Vec<u16>,
    },
    /// Was `Fetch`.
    Removed4(crate::Removed),
    /// A reader found this copy damaged: verify it, and fetch it again when it is.
    Suspect {
        /// The store at this node.
        store: StoreId,
        /// The blob.
        name: BlobName,
    },
    /// From a shard's leader: the store's feed has new entries. Sent from feature level 3 on;
    /// earlier builds refuse it.
    Hint {
        /// The shard.
        group: GroupId,
        /// The store.
        store: StoreId,
    },
    /// Fetch several whole blobs; answered [`HBlockReply::Blobs`].
    FetchMany {
        /// The store at this node.
        store: StoreId,
        /// 1 to [`FETCH_NAMES_MAX`] blobs.
        names: Vec<BlobName>,
        /// They complete recent client writes, so the read does not yield to clients.
        urgent: bool,
    },
    /// The first step in the recovery of staged writes; answered [`HBlockReply::Sealed`].
    Seal(crate::Seal),
    /// From a proxy to each member: as [`HBlockRequest::Store`], for blobs of any containers; answered
    /// [`HBlockReply::StoredMany`]. Payload: theirs, in order.
    StoreMany {
        /// The store at this node.
        store: StoreId,
        /// 1 to [`STORE_BLOBS_MAX`] blobs.
        blobs: Vec<BlobToStore>,
    },
    /// As [`HBlockRequest::Store`], for writes that are acknowledged already: they may use the store's
    /// reserve. Only a proxy with a write log sends it.
    StoreInReserve {
        /// The store at this node.
        store: StoreId,
        /// The blob.
        blob: BlobToStore,
    },
    /// As [`HBlockRequest::Read`], for several blobs; answered [`HBlockReply::UnitsOfMany`].
    ReadMany {
        /// The store at this node.
        store: StoreId,
        /// 1 to [`READ_BLOBS_MAX`] blobs.
        blobs: Vec<BlobToRead>,
    },
    /// A shard's leader replaces its claim on a store's room. Answered [`HBlockReply::Fill`], or *busy*
    /// just after the node's start.
    Claim {
        /// The shard.
        group: GroupId,
        /// The store.
        store: StoreId,
        /// What the store has yet to copy for the shard, with the moves that the shard wants to begin.
        bytes: u64,
    },
}

impl HBlockRequest {
    /// The lowest supported protocol version that can decode this request.
    #[must_use]
    pub const fn since_version(&self) -> u16 {
        match self {
            Self::Claim { .. } => 28,
            _ => crate::OLDEST_PROTOCOL_VERSION,
        }
    }
}

/// The answer of an HBlock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HBlockReply {
    /// The members that hold the blob durably under the epoch of the request.
    Written {
        /// At least the write quorum.
        acknowledged: Vec<StoreId>,
    },
    /// Stored durably.
    Stored,
    /// Of the names asked for, those held durably.
    Held(Vec<BlobName>),
    /// The units that were asked for; their stored bytes follow one another in the payload.
    Units(Vec<UnitRecord>),
    /// Was `Blob`.
    Removed4(crate::Removed),
    /// Understood.
    Done,
    /// Refused.
    Refused(HBlockRefusal),
    /// The first of the blobs that were asked for: at least one, and as many as fit the size of
    /// the largest blob. `None` for one that is missing or damaged. Payload: those of the others,
    /// in order.
    Blobs(Vec<Option<BlobHeader>>),
    /// The writer is refused durably, and none of its appends is in flight.
    Sealed(crate::SealPage),
    /// For each blob, in order: it is stored durably, or why it is not.
    StoredMany(Vec<Result<(), HBlockRefusal>>),
    /// The units of the first blobs that were asked for, at least of one; `None` for a blob that could not
    /// be read. Their stored bytes follow one another in the payload.
    UnitsOfMany(Vec<Option<Vec<UnitRecord>>>),
    /// To [`HBlockRequest::Claim`].
    Fill(crate::PoolFill),
}

/// Why an HBlock refused; nothing was changed by the refused request at this member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HBlockRefusal {
    /// Look the placement up again.
    #[error("stale placement epoch; {current} has been seen")]
    StaleEpoch {
        /// The highest epoch that this member has seen.
        current: PlacementEpoch,
    },
    /// The writer was fenced.
    #[error("stale generation; {current} has been seen")]
    StaleGeneration {
        /// The highest generation seen.
        current: Generation,
    },
    /// The store is not at this node; look the topology up again.
    #[error("no such store here")]
    NoSuchStore,
    /// Not held here. No damage until a fresh look-up still names it.
    #[error("no such blob here")]
    Missing,
    /// The copy here is damaged; it has been queued for repair.
    #[error("the copy is damaged")]
    Damaged,
    /// Another blob of this name, with other bytes: a broken invariant, reported here and there.
    #[error("another digest under the same name")]
    OtherDigest,
    /// Too few members answered in time: unknown for those that did not. Ask again, or substitute.
    #[error("too few members answered; {acknowledged:?} did")]
    TooFew {
        /// Those that did.
        acknowledged: Vec<StoreId>,
    },
    /// Full or overloaded: retry later.
    #[error("busy: {reason}")]
    Busy {
        /// What is short.
        reason: String,
    },
    /// The store has stopped (failed disk, rolled back).
    #[error("store stopped: {reason}")]
    Stopped {
        /// Why.
        reason: String,
    },
    /// The blob was collected or its container retired here.
    #[error("collected")]
    Collected,
    /// The request contradicts itself.
    #[error("malformed: {reason}")]
    Malformed {
        /// What is wrong.
        reason: String,
    },
    /// The store is full; or, of a whole write: with room in the stores that refused for lack of it
    /// enough members would hold it. Substitute, or give up after a while.
    #[error("no room; {acknowledged:?} had some")]
    NoRoom {
        /// Members that hold the blob all the same.
        acknowledged: Vec<StoreId>,
    },
}

envelope! { HBlockRequest = 20 v 1, HBlockReply = 21 v 1 }
