//! The tables of a shard's state and their keys. Kinds are never reused.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 1 container | family, index, disk | fence, placement, counters |
//! | 2 floor | disk | generation, writers, layer, deleted |
//! | 3 map | family, index, layer, first block | extent -> blob or hole, version |
//! | 4 blob | container, writer, sequence | live blocks, bytes, holders, grains, feed rows |
//! | 5 marks | container, writer | L, applied and void sequences above it |
//! | 6 free | container, writer, sequence | nothing: it or some grains are to be collected |
//! | 7 hole | container, writer, sequence, layer, first block | nothing: may vanish |
//! | 8 feed | store, log index, sub | placed, incomplete or retire |
//! | 9 collected feed | store, log index, sub | container, writer, sequences |
//! | 10 store | store | feed position and limits |
//! | 11 retiring | container, store | epoch in which it left, feed row |
//! | 12 sweep | store, container | where its listing goes on |
//! | 13 feature level | | level |
//! | 14 shard | | what it answers for, and what it does |
//! | 15 retention | disk | revision, newest watermark, whether holes are kept |
//! | 16 history | family, index, layer, span class, first block, overwriter | as in the map |
//! | 17 row | family, index, layer, key | writer, value or tombstone |
//! | 18 row history | family, index, layer, escaped key, overwriter | as a row |
//! | 19 manifest | blob | its chunks |
//! | 20 hook | pseudo family, bucket, slot | hook, blob |
//! | 21 pin | blob, write | its grains, if the blob counts them |
//! | 22 reference | write, blob | blocks that use the pin |
//! | 23 unconfirmed pin | blob, write | position at which it was made |
//! | 24 unpin | write, blob | nothing: to be sent to the blob's shard |
//! | 25 hook queue | blob | hooks to be added or removed |
//! | 26 counter | family, index, what is counted | count |
//! | 27 expiry | family, index, layer, overwriter, writer, table, rest of a key in 16 or 18 | nothing |
//! | 28 counted | | the key below which rows are counted |
//! | 29 recalled | write, blob | the garbage that a copy of its references frees |
//! | 30 changed | family, index, layer, height, number | the last writer of each part of a region |
//! | 31 pruned | disk, the watermark at which a pruned gap begins | where it ends |
//! | 250 change log | log index, number | the key of a row that changed during a split |

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, LayerId, Sequence, StoreId, VirtualDiskId,
    WriterId,
};

use super::map::LayerAt;
use crate::fields::{Put, Short, Take};
use crate::state::StateError;

/// Declares each table with its [`Home`], so that a split cannot leave a new table behind.
macro_rules! tables {
    ($($visibility:vis $name:ident = $kind:literal => $home:ident;)+) => {
        $($visibility const $name: u8 = $kind;)+

        pub(super) fn home_of_kind(key: &[u8]) -> Home {
            match key.first() {
                $(Some(&$name) => Home::$home,)+
                _ => Home::Nowhere,
            }
        }
    };
}

tables! {
    pub(super) CONTAINER = 1 => InKey;
    pub(super) FLOOR = 2 => Everywhere;
    pub(super) MAP = 3 => InKey;
    pub(super) BLOB = 4 => InKey;
    MARKS = 5 => InKey;
    pub(super) FREE = 6 => InKey;
    HOLE = 7 => InKey;
    FEED = 8 => InFeed;
    COLLECTED = 9 => InCollected;
    pub(super) STORE = 10 => Everywhere;
    pub(super) RETIRING = 11 => InKey;
    pub(super) SWEEP = 12 => BehindStore;
    FEATURE = 13 => Everywhere;
    SHARD = 14 => Nowhere;
    pub(super) RETENTION = 15 => Everywhere;
    pub(super) HISTORY = 16 => InKey;
    pub(super) ROW = 17 => InKey;
    pub(super) ROW_HISTORY = 18 => InKey;
    pub(super) MANIFEST = 19 => InKey;
    pub(super) HOOK = 20 => InKey;
    pub(super) PIN = 21 => InKey;
    pub(super) REFERENCE = 22 => InKey;
    pub(super) UNCONFIRMED_PIN = 23 => InKey;
    pub(super) UNPIN = 24 => InKey;
    pub(super) HOOK_QUEUE = 25 => InKey;
    pub(super) COUNTER = 26 => InKey;
    pub(super) EXPIRY = 27 => InKey;
    pub(super) COUNTED = 28 => Everywhere;
    pub(super) RECALLED = 29 => InKey;
    pub(super) CHANGED = 30 => InKey;
    pub(super) PRUNED = 31 => Everywhere;
    // The last table: a split reads it after all others.
    pub(super) CHANGE_LOG = 250 => Nowhere;
}

/// Where a row says which container it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Home {
    /// Family and index stand in front.
    InKey,
    /// The container stands behind a store.
    BehindStore,
    /// In the value of a feed's row.
    InFeed,
    /// In the value of a collected feed's row.
    InCollected,
    /// Each shard has such rows for every container.
    Everywhere,
    /// The shard's own.
    Nowhere,
}

/// A position in a store's feed. Also orders commits and placements: `sub` numbers what one log
/// entry does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Position {
    pub(super) index: u64,
    pub(super) sub: u32,
}

pub(super) fn kind(kind: u8) -> Vec<u8> {
    Put::new(kind).done()
}

pub(super) fn container(container: ContainerId) -> Vec<u8> {
    Put::new(CONTAINER).container(container).done()
}

pub(super) fn containers_of(family: FamilyId) -> Vec<u8> {
    Put::new(CONTAINER).u64(family.0).done()
}

pub(super) fn container_of_key(key: &[u8]) -> Result<ContainerId, StateError> {
    let mut take = Take::new(key, "container key");
    take.u8()?;
    let container = take.container()?;
    take.end()?;
    Ok(container)
}

pub(super) fn floor(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(FLOOR).u64(disk.home().0).done()
}

pub(super) fn retention(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(RETENTION).u64(disk.home().0).done()
}

/// The disk of a floor's key, or of a retention's.
pub(super) fn disk_of_floor(key: &[u8]) -> Result<VirtualDiskId, StateError> {
    let mut take = Take::new(key, "floor key");
    take.u8()?;
    let disk = VirtualDiskId(take.u64()?);
    take.end()?;
    Ok(disk)
}

/// Every layer's entries at one container index.
pub(super) fn map_index(family: FamilyId, index: ContainerIndex) -> Vec<u8> {
    Put::new(MAP).u64(family.0).u32(index.0).done()
}

pub(super) fn map_layer(family: FamilyId, index: ContainerIndex, layer: LayerId) -> Vec<u8> {
    Put::new(MAP).u64(family.0).u32(index.0).u64(layer.0).done()
}

pub(super) fn map(
    family: FamilyId,
    index: ContainerIndex,
    layer: LayerId,
    first_block: u32,
) -> Short<25> {
    let mut key = Short::new(MAP);
    (key.push(family.0.to_be_bytes()).push(index.0.to_be_bytes()))
        .push(layer.0.to_be_bytes())
        .push(first_block.to_be_bytes());
    key
}

/// The layer of a map key.
pub(super) fn map_layer_of_key(key: &[u8]) -> Result<LayerAt, StateError> {
    let mut take = Take::new(key, "map key");
    take.u8()?;
    Ok(LayerAt {
        family: FamilyId(take.u64()?),
        index: ContainerIndex(take.u32()?),
        layer: LayerId(take.u64()?),
    })
}

/// The first block of a map key.
pub(super) fn map_first_block(key: &[u8]) -> Result<u32, StateError> {
    let mut take = Take::new(key, "map key");
    take.u8()?;
    take.u64()?;
    take.u32()?;
    take.u64()?;
    let first_block = take.u32()?;
    take.end()?;
    Ok(first_block)
}

/// A blob's name behind a table's kind. An overwrite needs two for each blob that it touches.
pub(super) type NameKey = Short<37>;

fn name_key(kind: u8, name: BlobName) -> NameKey {
    let (mut key, container) = (Short::new(kind), name.container);
    (key.push(container.family.0.to_be_bytes()))
        .push(container.index.0.to_be_bytes())
        .push(container.disk.0.to_be_bytes())
        .push(name.writer.0.to_be_bytes())
        .push(name.sequence.0.to_be_bytes());
    key
}

/// Reads the name out of a blob or free key.
pub(super) fn name_of_key(key: &[u8]) -> Result<BlobName, StateError> {
    let mut take = Take::new(key, "name key");
    take.u8()?;
    let name = BlobName {
        container: take.container()?,
        writer: WriterId(take.u64()?),
        sequence: Sequence(take.u64()?),
    };
    take.end()?;
    Ok(name)
}

pub(super) fn blob(name: BlobName) -> NameKey {
    name_key(BLOB, name)
}

pub(super) fn blobs() -> Vec<u8> {
    kind(BLOB)
}

/// What comes behind every blob.
pub(super) fn after_blobs() -> Vec<u8> {
    kind(BLOB + 1)
}

pub(super) fn blobs_of_family(family: FamilyId) -> Vec<u8> {
    Put::new(BLOB).u64(family.0).done()
}

pub(super) fn blobs_of(container: ContainerId) -> Vec<u8> {
    Put::new(BLOB).container(container).done()
}

pub(super) fn free(name: BlobName) -> NameKey {
    name_key(FREE, name)
}

pub(super) fn free_of(container: ContainerId) -> Vec<u8> {
    Put::new(FREE).container(container).done()
}

pub(super) fn marks(container: ContainerId, writer: WriterId) -> Vec<u8> {
    Put::new(MARKS)
        .container(container.home())
        .u64(writer.0)
        .done()
}

pub(super) fn marks_of(container: ContainerId) -> Vec<u8> {
    Put::new(MARKS).container(container).done()
}

/// The writer of a marks key.
pub(super) fn marks_writer(key: &[u8]) -> Result<WriterId, StateError> {
    let mut take = Take::new(key, "marks key");
    take.u8()?;
    take.container()?;
    let writer = WriterId(take.u64()?);
    take.end()?;
    Ok(writer)
}

/// A hole that may vanish, found by the version that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HoleKey {
    pub(super) container: ContainerId,
    pub(super) writer: WriterId,
    pub(super) sequence: Sequence,
    pub(super) layer: LayerId,
    pub(super) first_block: u32,
}

impl HoleKey {
    pub(super) fn encode(&self) -> Vec<u8> {
        Put::new(HOLE)
            .container(self.container)
            .u64(self.writer.0)
            .u64(self.sequence.0)
            .u64(self.layer.0)
            .u32(self.first_block)
            .done()
    }

    pub(super) fn decode(key: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(key, "hole key");
        take.u8()?;
        let decoded = Self {
            container: take.container()?,
            writer: WriterId(take.u64()?),
            sequence: Sequence(take.u64()?),
            layer: LayerId(take.u64()?),
            first_block: take.u32()?,
        };
        take.end()?;
        Ok(decoded)
    }
}

pub(super) fn holes_of(container: ContainerId) -> Vec<u8> {
    Put::new(HOLE).container(container).done()
}

pub(super) fn holes_of_writer(container: ContainerId, writer: WriterId) -> Vec<u8> {
    Put::new(HOLE).container(container).u64(writer.0).done()
}

pub(super) fn holes_below(container: ContainerId, writer: WriterId, sequence: Sequence) -> Vec<u8> {
    Put::new(HOLE)
        .container(container)
        .u64(writer.0)
        .u64(sequence.0)
        .done()
}

fn feed_key(kind: u8, store: StoreId, position: Position) -> Vec<u8> {
    Put::new(kind)
        .u64(store.0)
        .u64(position.index)
        .u32(position.sub)
        .done()
}

pub(super) fn feed(store: StoreId, position: Position) -> Vec<u8> {
    feed_key(FEED, store, position)
}

pub(super) fn feed_of(store: StoreId) -> Vec<u8> {
    Put::new(FEED).u64(store.0).done()
}

pub(super) fn collected(store: StoreId, position: Position) -> Vec<u8> {
    feed_key(COLLECTED, store, position)
}

/// The bounds of both feeds of a store from `index` on: `(feed, collected)`, each `(from, to)`.
pub(super) fn feed_from(store: StoreId, index: u64) -> [(Vec<u8>, Vec<u8>); 2] {
    [FEED, COLLECTED].map(|kind| {
        let from = feed_key(kind, store, Position { index, sub: 0 });
        (
            from,
            crate::fields::after_prefix(&Put::new(kind).u64(store.0).done()),
        )
    })
}

/// The position in a feed key.
pub(super) fn feed_position(key: &[u8]) -> Result<Position, StateError> {
    let mut take = Take::new(key, "feed key");
    take.u8()?;
    take.u64()?;
    let position = Position {
        index: take.u64()?,
        sub: take.u32()?,
    };
    take.end()?;
    Ok(position)
}

pub(super) fn store(store: StoreId) -> Vec<u8> {
    Put::new(STORE).u64(store.0).done()
}

pub(super) fn retiring(container: ContainerId, store: StoreId) -> Vec<u8> {
    Put::new(RETIRING).container(container).u64(store.0).done()
}

pub(super) fn retiring_of(container: ContainerId) -> Vec<u8> {
    Put::new(RETIRING).container(container).done()
}

/// The store of a retiring key.
pub(super) fn retiring_store(key: &[u8]) -> Result<StoreId, StateError> {
    let mut take = Take::new(key, "retiring key");
    take.u8()?;
    take.container()?;
    let store = StoreId(take.u64()?);
    take.end()?;
    Ok(store)
}

pub(super) fn sweep(store: StoreId, container: ContainerId) -> Vec<u8> {
    Put::new(SWEEP).u64(store.0).container(container).done()
}

pub(super) fn sweeps_of(store: StoreId) -> Vec<u8> {
    Put::new(SWEEP).u64(store.0).done()
}

/// The store and container of a sweep key.
pub(super) fn sweep_of_key(key: &[u8]) -> Result<(StoreId, ContainerId), StateError> {
    let mut take = Take::new(key, "sweep key");
    take.u8()?;
    let store = StoreId(take.u64()?);
    let container = take.container()?;
    take.end()?;
    Ok((store, container))
}

pub(super) fn is_feature(key: &[u8]) -> bool {
    key == [FEATURE]
}

pub(super) fn feature() -> Vec<u8> {
    Put::new(FEATURE).done()
}

pub(super) fn shard() -> Vec<u8> {
    Put::new(SHARD).done()
}

pub(super) fn is_marks(key: &[u8]) -> bool {
    key.first() == Some(&MARKS)
}

pub(super) fn is_floor(key: &[u8]) -> bool {
    key.first() == Some(&FLOOR)
}

/// The store of a feed key.
pub(super) fn store_of_feed(key: &[u8]) -> Result<StoreId, StateError> {
    let mut take = Take::new(key, "feed key");
    take.u8()?;
    Ok(StoreId(take.u64()?))
}

/// The store of a store key; none for another key.
pub(super) fn store_of_key(key: &[u8]) -> Result<Option<StoreId>, StateError> {
    let mut take = Take::new(key, "store key");
    if take.u8()? != STORE {
        return Ok(None);
    }
    let store = StoreId(take.u64()?);
    take.end()?;
    Ok(Some(store))
}

/// Whether a feed key belongs to the collected feed.
pub(super) fn is_collected(key: &[u8]) -> bool {
    key.first() == Some(&COLLECTED)
}
