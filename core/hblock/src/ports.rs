//! What HBlock needs of the world: a store of blobs, the other members, the shards.
//!
//! Invariant: nothing else of this crate names the disk, RPC or the group client; drivers and tests
//! are written against these three traits.
//! Does not: decide anything.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_disk::WriteClass;
use hedgerow_env::{BlobName, BoxFuture, ContainerId, GroupId, StoreId};
use hedgerow_protocol::{
    BlobGrains, BlobHeader, ClusterView, HBlockReply, HBlockRequest, ShardReply, ShardRequest,
    UnitRecord, WriteTarget,
};

use crate::verify::verify_blob;

/// Why a store did not do what it was asked to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreFault {
    /// Overloaded: retry later.
    #[error("busy: {reason}")]
    Busy {
        /// What is short.
        reason: String,
    },
    /// No blob fits any more: somebody has to free space.
    #[error("the store is full")]
    Full,
    /// It does not hold that blob.
    #[error("no such blob")]
    Missing,
    /// What it holds of that blob does not pass its checks.
    #[error("damaged")]
    Damaged,
    /// It stopped for good (failed sync, rolled back).
    #[error("stopped: {reason}")]
    Stopped {
        /// Why.
        reason: String,
    },
    /// It was closed in order.
    #[error("closed")]
    Closed,
}

/// Room in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreUsage {
    /// Bytes that it may use.
    pub capacity_bytes: u64,
    /// Bytes that it uses.
    pub used_bytes: u64,
    /// Blobs that it holds.
    pub blobs: u64,
}

/// What a stretch of scrubbing found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScrubStretch {
    /// Bytes that were read.
    pub bytes: u64,
    /// Blobs whose copies do not pass their checks.
    pub damaged: Vec<BlobName>,
    /// The end of the store was reached; the next stretch begins anew.
    pub finished: bool,
}

/// A record that HBlock keeps in a store beside the blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ControlKey {
    /// Of a container: [`crate::ContainerRecord`].
    Container(ContainerId),
    /// Of a shard's feed: [`crate::FeedRecord`].
    Feed(GroupId),
    /// The names of the blobs of write logs that are damaged here.
    DamagedLogs,
    /// One page of the other damaged copies, by its number.
    Findings(u8),
}

/// One store of this node. A put or delete is durable once its future completes, whether or not it
/// is still awaited; calls of one name are not overlapped by HBlock.
pub trait BlobStore: Send + Sync {
    /// Its identity.
    fn id(&self) -> StoreId;
    /// Whether it is the system pool: when it stops, the node does.
    fn is_system(&self) -> bool;
    /// Whether a recovery has not been finished, so that nothing is to be deleted or trimmed.
    fn is_held(&self) -> bool {
        false
    }
    /// Its room.
    fn usage(&self) -> StoreUsage;
    /// What takes its pool's space.
    fn space(&self) -> hedgerow_protocol::PoolSpace;
    /// Completes when the store has stopped, with the reason.
    fn stopped(&self) -> BoxFuture<'static, StoreFault>;
    /// The header of a blob that is held, perhaps in a damaged copy. It may block on the disk, unless
    /// [`BlobStore::read_header`] has just returned it.
    ///
    /// # Errors
    /// [`StoreFault::Missing`], or [`StoreFault::Damaged`] when not even the header can be read.
    fn header(&self, name: BlobName) -> Result<BlobHeader, StoreFault>;
    /// As [`BlobStore::header`], without blocking.
    fn read_header(&self, name: BlobName) -> BoxFuture<'static, Result<BlobHeader, StoreFault>> {
        Box::pin(std::future::ready(self.header(name)))
    }
    /// Whether a loss of power would leave the copy of a blob as it is now; none of one that is not held.
    fn is_durable(&self, name: BlobName) -> Option<bool>;
    /// Blobs whose copies are known to be damaged.
    fn damaged(&self) -> Vec<BlobName>;
    /// Completes when the store has met damaged copies by itself, as it moved them.
    fn damage_met(&self) -> BoxFuture<'static, Vec<BlobName>>;
    /// Whether damage found at the start took records that no copy tells of: what was deleted may be
    /// here again.
    fn has_lost_records(&self) -> bool;
    /// Whether it may have lost its newest blobs without a trace, and asks to be compared with the shards.
    fn may_lack_blobs(&self) -> bool {
        false
    }
    /// That comparison has ended.
    fn note_compared(&self) {}
    /// Stores a blob durably, in place of any copy that has its name.
    fn put(&self, header: BlobHeader, payload: Bytes)
    -> BoxFuture<'static, Result<(), StoreFault>>;
    /// As [`BlobStore::put_as`], and a large blob may bypass the journal. `grain_sums` has the checksums
    /// of the payload's whole grains, or is empty.
    fn put_direct(
        &self,
        class: WriteClass,
        header: BlobHeader,
        payload: Bytes,
        _grain_sums: Vec<u64>,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        self.put_as(class, header, payload)
    }
    /// As [`BlobStore::put`], with the part of the reserve that `class` may take.
    fn put_as(
        &self,
        _class: WriteClass,
        header: BlobHeader,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        self.put(header, payload)
    }
    /// Lets blobs lose grains from now on. No build below feature level 12 opens the store afterwards.
    fn enable_trims(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Lets large payloads be aligned from now on. No build below feature level 24 opens the store afterwards.
    fn enable_alignment(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Only these grains of these blobs are still needed. A crash may lose that, and a store may ignore it.
    fn trim(&self, _blobs: Vec<BlobGrains>) -> BoxFuture<'static, Result<(), StoreFault>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Records and stored bytes of some units, in the order asked for.
    fn read_units(
        &self,
        name: BlobName,
        units: Vec<u16>,
    ) -> BoxFuture<'static, Result<(Vec<UnitRecord>, Bytes), StoreFault>>;
    /// As [`BlobStore::read_units`], for a caller that checks the digests: the bytes may be damaged.
    fn read_units_unverified(
        &self,
        name: BlobName,
        units: Vec<u16>,
    ) -> BoxFuture<'static, Result<(Vec<UnitRecord>, Bytes), StoreFault>> {
        self.read_units(name, units)
    }
    /// The record of a unit, and its bytes at [`UnitRecord::excerpt_range`], which may be damaged. After
    /// `None` the caller reads the whole unit.
    fn read_grains(
        &self,
        _name: BlobName,
        _unit: u16,
        _wanted: hedgerow_protocol::GrainMask,
    ) -> BoxFuture<'_, Option<(UnitRecord, Bytes)>> {
        Box::pin(std::future::ready(None))
    }
    /// A whole blob.
    fn read_blob(
        &self,
        name: BlobName,
    ) -> BoxFuture<'static, Result<(BlobHeader, Bytes), StoreFault>>;
    /// Deletes blobs; those that are not held are passed over.
    fn delete(&self, names: Vec<BlobName>) -> BoxFuture<'static, Result<(), StoreFault>>;
    /// Names that are held, ascending, after `after`, at most `limit`. It may block on the disk.
    fn names(&self, after: Option<BlobName>, limit: usize) -> Vec<BlobName>;
    /// As [`BlobStore::names`], without blocking. It fails rather than leave a name out.
    fn list(
        &self,
        after: Option<BlobName>,
        limit: usize,
    ) -> BoxFuture<'static, Result<Vec<BlobName>, StoreFault>> {
        Box::pin(std::future::ready(Ok(self.names(after, limit))))
    }
    /// Writes a record, durably, in place of the one of that key.
    fn put_record(
        &self,
        key: ControlKey,
        value: Bytes,
    ) -> BoxFuture<'static, Result<(), StoreFault>>;
    /// All records, ascending by key, as recovered. Asked once, at the start.
    fn records(&self) -> BoxFuture<'static, Result<Vec<(ControlKey, Bytes)>, StoreFault>>;
    /// Checks the next stretch of the store, at most about `bytes`.
    fn scrub(&self, bytes: u64) -> BoxFuture<'static, Result<ScrubStretch, StoreFault>>;
    /// How far those stretches have come, also before a restart.
    fn scrub_progress(&self) -> hedgerow_protocol::PeriodicScrub {
        hedgerow_protocol::PeriodicScrub::default()
    }
    /// Reads the copy of a blob from the drive, past every cache, and checks it. It is for a copy that a reader
    /// suspects: if the drive's is sound, later reads return that and not what was cached.
    fn verify(&self, name: BlobName) -> BoxFuture<'static, Result<(), StoreFault>> {
        let read = self.read_blob(name);
        Box::pin(async move {
            let (header, payload) = read.await?;
            verify_blob(&header, &payload).map_err(|_| StoreFault::Damaged)
        })
    }
    /// As [`BlobStore::verify`], for a copy that nobody suspects: it stays cached if it is sound.
    fn scrub_blob(&self, name: BlobName) -> BoxFuture<'static, Result<(), StoreFault>> {
        self.verify(name)
    }
    /// Checks about `bytes` of what the store needs to find its blobs and records at a start, and repairs it.
    fn scrub_structures(
        &self,
        _from: hedgerow_disk::StructureCursor,
        _bytes: u64,
    ) -> BoxFuture<'static, Result<hedgerow_disk::StructureReport, StoreFault>> {
        Box::pin(std::future::ready(Ok(
            hedgerow_disk::StructureReport::default(),
        )))
    }
    /// A mark between the puts so far and all later ones.
    fn write_mark(&self) -> u64 {
        0
    }
    /// False if the blob was put after [`BlobStore::write_mark`] returned `mark`. A store that does
    /// not know says true.
    fn was_put_before(&self, _name: BlobName, _mark: u64) -> bool {
        true
    }
    /// Whether puts come faster than the store moves them to their final place.
    fn is_backlogged(&self) -> bool {
        false
    }
}

/// Whom to call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// A target that a write names, with its address.
    Target(WriteTarget),
    /// A store; the topology knows where it is.
    Store(StoreId),
}

/// Why a member gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberFault {
    /// Nothing was sent; try again later or elsewhere.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// It may have acted.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// The HBlocks of other nodes.
pub trait Members: Send + Sync {
    /// Sends a request with its payload, and waits for the reply and its payload.
    fn call(
        &self,
        to: Destination,
        request: HBlockRequest,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(HBlockReply, Bytes), MemberFault>>;
}

/// A shard did not answer; whether a proposal took effect is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ShardFault(pub String);

/// The shards.
pub trait Shards: Send + Sync {
    /// All shards that are known.
    fn groups(&self) -> Vec<GroupId>;
    /// The shard of a container.
    fn shard_of(&self, container: ContainerId) -> Option<GroupId>;
    /// The nodes, their status and the cluster's settings, as far as they are known here.
    fn view(&self) -> ClusterView {
        ClusterView::default()
    }
    /// Asks a shard.
    fn ask(
        &self,
        group: GroupId,
        request: ShardRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<ShardReply, ShardFault>>;
}
