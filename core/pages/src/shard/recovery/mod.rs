//! What a recovery does to the copy of a shard's state, outside any log (docs/protocol/recovery.md).
//!
//! This file prepares the copy and fences it; `replay` adds the blobs that its map lacks, and `history` those
//! that only snapshots see; `overwrite` decides which write is the later, and `outdated` marks the writes that
//! cannot be replayed as lost; `holders` compares its blobs with the stores' copies, `companions` with their
//! fragments, and `pins` compares its references with other shards.
//!
//! Invariant: rows change through [`Apply`], so every counter and invariant of a shard holds afterwards.
//! Does not: bound its work beyond one container and its companions.

mod companions;
mod history;
mod holders;
mod outdated;
mod overwrite;
pub(crate) mod pins;
mod replay;
mod write_log;

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, Generation, LayerId, MapEpoch, StoreId,
    VirtualDiskId, WriterId,
};
use hedgerow_protocol::{
    ADDRESS_FLOOR_KEY, DiskRecord, GrainSet, LayerView, Retention, ShardCommand, ShardRange,
    StoredFragment, WriterGap,
};

pub(crate) use self::holders::{Stores, settle};
pub(crate) use self::outdated::{FinishedRevert, ProvenWrite, mark_outdated};
pub(crate) use self::replay::replay;
pub(crate) use self::write_log::{FormerLog, reopen_log};
use super::apply::{Apply, Stop};
use super::history::{pruned, retention};
use super::keys::{self, Home};
use super::map::LayerAt;
use super::rows::{Fence, FloorRow};
use super::split::{ShardRow, Stage};
use super::{ShardMachine, counters, moving, partition, tables};
use crate::fields::{Take, after_prefix};
use crate::state::{StateError, Update, View};

/// The surviving copies of one container's blobs, each with the grains that it has dropped.
pub(crate) type Copies = BTreeMap<BlobName, Vec<(StoreId, GrainSet)>>;

/// What the survivors hold of one container and its companions.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// [`begin`] adds the coded blobs that can be decoded, with the members that hold their fragments.
    pub(crate) copies: Copies,
    pub(crate) fragments: BTreeMap<BlobName, Vec<(StoreId, StoredFragment)>>,
    /// The blobs of which a survivor has a header, and no data that can be read.
    pub(crate) unreadable: BTreeSet<BlobName>,
}

/// What [`begin`] leaves to do.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The blobs to replay, by writer and sequence.
    pub(crate) names: Vec<BlobName>,
    /// The blobs that may have been committed, and cannot be read or decoded.
    pub(crate) unreadable: Vec<BlobName>,
    /// The coded blobs that cannot have been committed. They prove only the writes that they have copied.
    pub(crate) abandoned: Vec<BlobName>,
    /// In a write log: whether a blob that the shard does not know to be trimmed is missing before another.
    pub(crate) has_gap: bool,
    /// Members that stand for lost stores which the root has never heard of.
    pub(crate) placeholders: BTreeSet<StoreId>,
}

/// Places `container` and its companions on the survivors, and finds the blobs that its map lacks.
pub(crate) fn begin(
    state: &mut dyn Update,
    index: u64,
    (container, disk): (ContainerId, Option<&DiskRules>),
    (found, stores): (&mut Found, &Stores),
    is_complete: bool,
) -> Result<Backlog, StateError> {
    let mut backlog = Backlog {
        names: replay::unmapped(state, found.copies.keys(), is_complete)?,
        ..Backlog::default()
    };
    let coded = BTreeSet::from_iter(replay::unmapped(
        state,
        found.fragments.keys(),
        is_complete,
    )?);
    let unreadable = replay::unmapped(state, found.unreadable.iter(), is_complete)?;
    if container.index == hedgerow_protocol::LOG_INDEX {
        backlog.has_gap =
            !replay::unmapped(state, gaps(&backlog.names).iter(), is_complete)?.is_empty();
    }
    edit(state, index, |apply| {
        holders::place(apply, (container, disk), (found, stores))?;
        for companion in container.companions() {
            companions::place(
                apply,
                (companion, disk),
                (found, stores),
                &coded,
                &mut backlog,
            )?;
        }
        Ok(())
    })?;
    let unreadable = unreadable.into_iter();
    (backlog.unreadable).extend(unreadable.filter(|name| !found.copies.contains_key(name)));
    backlog
        .names
        .sort_by_key(|name| (name.writer, name.sequence));
    Ok(backlog)
}

/// The names that directly precede one of the ascending `names`, and are not among them.
fn gaps(names: &[BlobName]) -> Vec<BlobName> {
    let before = |name: &BlobName| BlobName {
        sequence: hedgerow_env::Sequence(name.sequence.0 - 1),
        ..*name
    };
    let before = names.iter().filter(|it| it.sequence.0 > 1).map(before);
    before
        .filter(|name| names.binary_search(name).is_err())
        .collect()
}

/// Runs `change` as one log entry would.
fn edit<T>(
    state: &mut dyn Update,
    index: u64,
    change: impl FnOnce(&mut Apply<'_>) -> Result<T, Stop>,
) -> Result<T, StateError> {
    let mut apply = Apply::new(state, index)?;
    let value = change(&mut apply).map_err(|stop| match stop {
        Stop::State(error) => error,
        Stop::Refused(refusal) => StateError::Damaged(refusal.to_string()),
    })?;
    apply.finish()?;
    Ok(value)
}

/// Which containers a surviving state has all rows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// It was never split, so it has what the shard had at the cluster's founding.
    Unsplit,
    /// It answers for `serves`. `has` is wider while a split has not begun to clear what moves.
    Range { serves: ShardRange, has: ShardRange },
    /// It was still receiving a split.
    Nothing,
}

/// The key of the row that [`reach`] reads.
pub(crate) fn reach_key() -> Vec<u8> {
    keys::shard()
}

/// The reach of a state with this row, and what its positions add to its log's indices.
pub(crate) fn reach(row: Option<&[u8]>) -> Result<(Reach, u64), StateError> {
    let Some(row) = row.map(ShardRow::decode).transpose()? else {
        return Ok((Reach::Unsplit, 0));
    };
    let has = match &row.stage {
        Stage::Receives { .. } => return Ok((Reach::Nothing, row.base)),
        Stage::HandsOver { cursor, .. } if cursor.is_empty() => row.range.whole(),
        _ => None,
    };
    let (serves, has) = (row.range, has.unwrap_or(row.range));
    Ok((Reach::Range { serves, has }, row.base))
}

/// The key of the row that [`ShardMachine::feature_level`] reads.
pub(crate) fn level_key() -> Vec<u8> {
    keys::feature()
}

/// Whether a row is copied to the new shard of `range`. Feeds are not: every store starts anew.
pub(crate) fn is_copied(range: ShardRange, key: &[u8], value: &[u8]) -> Result<bool, StateError> {
    Ok(match keys::home_of_kind(key) {
        Home::InKey if key[0] != keys::RETIRING => moving::home_of(key, value)?
            .is_some_and(|(family, index)| range.contains(family, index)),
        Home::Everywhere => key[0] != keys::STORE,
        _ => false,
    })
}

/// Makes a copy serve `range` at `feature_level`. Returns whether it has to be called again.
pub(crate) fn prepare(
    state: &mut dyn Update,
    index: u64,
    (range, epoch): (ShardRange, MapEpoch),
    feature_level: u16,
) -> Result<bool, StateError> {
    let row = ShardRow {
        base: 0,
        range,
        epoch,
        stage: Stage::Serves,
    };
    state.put(&keys::shard(), &row.encode())?;
    ShardMachine::apply_commands(state, index, &[ShardCommand::Finalise { feature_level }])?;
    counters::is_due(state)
}

/// What shards and stores know of disks. The root may know less.
#[derive(Debug, Default)]
pub(crate) struct Traces {
    /// Every container that has a row or a blob. A companion is listed as its home.
    pub(crate) containers: BTreeSet<ContainerId>,
    /// The disks whose drop has begun, or the prune that keeps only what their clones read.
    pub(crate) deleted: BTreeSet<VirtualDiskId>,
    /// The highest revision of each disk's retention.
    pub(crate) revisions: BTreeMap<VirtualDiskId, u64>,
    /// No snapshot within these gaps has all its rows.
    pub(crate) pruned: BTreeMap<VirtualDiskId, Vec<WriterGap>>,
    /// The layers that have rows.
    pub(crate) layers: BTreeMap<FamilyId, BTreeSet<LayerId>>,
    pub(crate) highest_writer: WriterId,
    pub(crate) highest_generation: Generation,
}

impl Traces {
    /// Adds what one shard knows.
    pub(crate) fn add(&mut self, view: &dyn View) -> Result<(), StateError> {
        tables::walk(view, &keys::kind(keys::CONTAINER), None, |(key, value)| {
            let row = super::rows::ContainerRow::decode(value)?;
            self.containers.insert(keys::container_of_key(key)?.home());
            let placed = row.placement.map(|placement| placement.generation);
            let fenced = row.fence.map(|fence| fence.generation);
            self.note(row.highest_writer, placed.max(fenced).unwrap_or_default());
            Ok(true)
        })?;
        tables::walk(view, &keys::kind(keys::FLOOR), None, |(key, value)| {
            match FloorRow::decode(value)? {
                row if row.deleted => _ = self.deleted.insert(keys::disk_of_floor(key)?),
                row => self.note(row.highest_writer, row.fence.generation),
            }
            Ok(true)
        })?;
        for (disk, seen) in super::inspect::retentions(view)? {
            let revision = self.revisions.entry(disk).or_default();
            *revision = seen.revision.max(*revision);
        }
        for (disk, gap) in pruned::all(view)? {
            (self.deleted).extend((gap.next == WriterId(u64::MAX)).then_some(disk));
            self.pruned.entry(disk).or_default().push(gap);
        }
        [keys::MAP, keys::HISTORY, keys::ROW, keys::ROW_HISTORY]
            .into_iter()
            .try_for_each(|table| self.add_layers(view, table))
    }

    /// Adds a container of the flattened `clone` wherever a former ancestor has one.
    pub(crate) fn add_flattened(&mut self, clone: &DiskRules) {
        let record = &clone.record;
        let count = record.size_bytes.div_ceil(record.container_bytes);
        let (family, disk) = (record.family, record.disk);
        let is_inherited = |it: &&ContainerId| {
            u64::from(it.index.0) < count.min(hedgerow_protocol::LOG_INDEX.0.into())
                && clone.flattened.iter().any(|view| view.disk == it.disk)
        };
        if !clone.flattened.is_empty() {
            let inherited = self.containers.iter().filter(is_inherited);
            let own = Vec::from_iter(inherited.map(|it| ContainerId {
                family,
                disk,
                index: it.index,
            }));
            self.containers.extend(own);
        }
    }

    fn note(&mut self, writer: WriterId, generation: Generation) {
        self.highest_writer = self.highest_writer.max(writer);
        self.highest_generation = self.highest_generation.max(generation);
    }

    /// Seeks once for each layer at each index.
    fn add_layers(&mut self, view: &dyn View, table: u8) -> Result<(), StateError> {
        const LAYER_KEY_BYTES: usize = 21;
        let mut from = vec![table];
        while let Some((key, _)) = view.scan(&from, &[table + 1], 1)?.pop() {
            let mut take = Take::new(&key[1..], "layer key");
            let (family, _, layer) = (take.u64()?, take.u32()?, take.u64()?);
            let layers = self.layers.entry(FamilyId(family)).or_default();
            layers.insert(LayerId(layer));
            from = after_prefix(&key[..LAYER_KEY_BYTES]);
        }
        Ok(())
    }
}

/// A disk of the recovered root, as its shards need it.
#[derive(Debug, Clone)]
pub(crate) struct DiskRules {
    pub(crate) record: DiskRecord,
    pub(crate) retention: Retention,
    /// The revert will fence and overwrite it, so only relocations are replayed.
    pub(crate) is_reverting: bool,
    /// The parent snapshot's watermark: lower writers are its ancestors'. 0 without a parent.
    pub(crate) inherited_below: WriterId,
    /// Those of its snapshots.
    pub(crate) watermarks: Vec<WriterId>,
    /// The former ancestors of a clone that is flattened.
    pub(crate) flattened: Vec<LayerView>,
    /// The last ones, the oldest first.
    pub(crate) reverts: Vec<FinishedRevert>,
}

impl DiskRules {
    /// Whether both writers may have held the disk at one time. A snapshot or a revert ends every writer.
    fn may_be_concurrent(&self, one: WriterId, other: WriterId) -> bool {
        let (low, high) = (one.min(other), one.max(other));
        let reverts = self.reverts.iter().map(|revert| &revert.writer);
        let mut ends = (self.watermarks.iter().chain(reverts)).chain([&self.inherited_below]);
        self.record.policy.clustered && !ends.any(|end| (low..=high).contains(end))
    }

    fn layer(&self) -> LayerId {
        self.record.layers.first().copied().unwrap_or_default()
    }
}

/// Fences every writer up to `highest` of these disks. No blob of theirs is replayed afterwards.
pub(crate) fn fence_all(
    state: &mut dyn Update,
    index: u64,
    disks: &[DiskRules],
    highest: WriterId,
) -> Result<(), StateError> {
    edit(state, index, |apply| {
        for disk in disks.iter().filter(|disk| !disk.is_reverting) {
            let id = disk.record.disk;
            let fence = Fence {
                generation: disk.record.generation,
                writers: Vec::new(),
                layer: disk.layer(),
            };
            let row = FloorRow {
                fence,
                highest_writer: highest,
                deleted: false,
            };
            if apply.floor(id)?.is_none_or(|floor| !floor.deleted) {
                apply.set_floor(id, row)?;
                retention::record(apply, id, disk.retention)?;
            }
        }
        Ok(())
    })
}

/// Keeps a bucket from handing out an address below `seen`, or one that a lost row may name. Every
/// snapshot sees the row, so a clone, a revert or a backup keeps it.
pub(crate) fn raise_address_floor(
    state: &mut dyn Update,
    index: u64,
    (disk, has_parent): (&DiskRules, bool),
    seen: u64,
) -> Result<(), StateError> {
    /// More containers than a bucket fills between two backups of the metadata.
    const MARGIN: u64 = 1 << 16;
    let container = ContainerId {
        family: disk.record.family,
        disk: disk.record.disk,
        index: ContainerIndex(0),
    };
    edit(state, index, |apply| {
        let row = apply.container(container)?.unwrap_or_default();
        apply.set_container(container, Some(row));
        let at = LayerAt::of(container, disk.layer());
        let raise = |former: Option<&[u8]>| {
            let former = former.and_then(|value| value.try_into().ok());
            let floor = former.map_or(0, u64::from_be_bytes).max(seen);
            (floor + MARGIN * disk.record.container_bytes)
                .to_be_bytes()
                .to_vec()
        };
        Ok(partition::plant(
            apply,
            (at, ADDRESS_FLOOR_KEY),
            has_parent,
            raise,
        )?)
    })
}
