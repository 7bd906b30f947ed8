//! What a shard's replica holds, for whoever judges it from outside.
//!
//! Does not: answer anybody in production; those ask by the protocol.

use std::collections::BTreeMap;

use hedgerow_env::{BlobName, ContainerId, PlacementEpoch, StoreId, VirtualDiskId, WriterId};
use hedgerow_protocol::{AttemptEnd, DomainId, Placement, StagedRange};

use super::counting::Tally;
use super::marks::Marks;
use super::rows::PlacementRow;
use super::split::ShardRow;
use super::{keys, rows, tables};
use crate::state::{StateError, View};

pub use super::dedup::audit::{Shared, shared};
pub use super::history::audit::{Kept, audit, history, retentions};
pub use super::partition::audit::{RowVersion, row_versions};

/// Rows read at once.
const PAGE: usize = 512;

/// A live blob and who holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// Its name.
    pub name: BlobName,
    /// The epoch of its container's present placement.
    pub epoch: PlacementEpoch,
    /// How many members must have had it before it was committed.
    pub write_quorum: u8,
    /// Members that take new blobs.
    pub writable: Vec<StoreId>,
    /// Members that have it, by their word.
    pub holders: Vec<StoreId>,
    /// The shard remembers that its name was applied, or need not: its writer is fenced, or the
    /// container is another shard's.
    pub is_marked: bool,
    /// Another shard serves its container. During a split, rows of different ages may be here.
    pub is_elsewhere: bool,
}

/// What a replica has.
#[derive(Debug, Default)]
pub struct Contents {
    /// Every blob, in the order of names.
    pub blobs: Vec<Held>,
    /// Members that lack another number of blobs than their container's row says.
    pub miscounted: Vec<Miscounted>,
    /// Its pins, references and index.
    pub shared: Shared,
}

/// A member that lacks another number of blobs than its shard believes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Miscounted {
    /// Of which container.
    pub container: ContainerId,
    /// The member.
    pub store: StoreId,
    /// Live blobs that it lacks by the container's row.
    pub counted: u64,
    /// Live blobs that do not name it as a holder.
    pub lacks: u64,
}

/// Everything that the replica has.
///
/// # Errors
/// [`StateError`].
pub fn contents(view: &dyn View) -> Result<Contents, StateError> {
    let (mut from, end) = (keys::blobs(), keys::after_blobs());
    let mut contents = Contents {
        shared: shared(view)?,
        ..Contents::default()
    };
    let mut known: Option<(ContainerId, Option<PlacementRow>)> = None;
    let mut marking = Marking::new(view)?;
    // By slot, of the container that is being read.
    let mut lacking: BTreeMap<u32, u64> = BTreeMap::new();
    loop {
        let page = view.scan(&from, &end, PAGE)?;
        let Some((last, _)) = page.last() else {
            contents
                .miscounted
                .extend(marking.miscounted(known.as_ref(), &lacking));
            return Ok(contents);
        };
        from.clone_from(last);
        from.push(0);
        for (key, value) in &page {
            let name = keys::name_of_key(key)?;
            let row = rows::BlobRow::decode(value)?;
            if known.as_ref().is_none_or(|(at, _)| *at != name.container) {
                contents
                    .miscounted
                    .extend(marking.miscounted(known.as_ref(), &lacking));
                lacking.clear();
                let container = tables::container(view, name.container)?;
                known = Some((name.container, container.and_then(|row| row.placement)));
            }
            let Some((_, Some(placement))) = &known else {
                continue;
            };
            let members = placement.members.iter();
            let holders = members.clone().filter(|member| row.is_held_by(member.slot));
            for member in members
                .clone()
                .filter(|member| !row.is_held_by(member.slot))
            {
                *lacking.entry(member.slot).or_default() += 1;
            }
            contents.blobs.push(Held {
                name,
                epoch: placement.epoch,
                write_quorum: placement.write_quorum,
                writable: members
                    .filter(|member| member.is_writable())
                    .map(|member| member.store)
                    .collect(),
                holders: holders.map(|member| member.store).collect(),
                is_marked: marking.is_marked(name)?,
                is_elsewhere: marking.is_elsewhere(name.container),
            });
        }
    }
}

/// What a shard remembers of names, read once for all of one writer in a container.
struct Marking<'a> {
    view: &'a dyn View,
    shard: Option<ShardRow>,
    known: Option<((ContainerId, WriterId), Option<Marks>)>,
}

impl<'a> Marking<'a> {
    fn new(view: &'a dyn View) -> Result<Self, StateError> {
        Ok(Self {
            view,
            shard: tables::shard(view)?,
            known: None,
        })
    }

    fn is_marked(&mut self, name: BlobName) -> Result<bool, StateError> {
        let of = (name.container, name.writer);
        if self.known.as_ref().is_none_or(|(known, _)| *known != of) {
            self.known = Some((of, self.marks(name)?));
        }
        let marks = self.known.as_ref().and_then(|(_, marks)| marks.as_ref());
        Ok(marks.is_none_or(|marks| {
            marks.is_below(name.sequence)
                || marks.end_of(name.sequence) == Some(AttemptEnd::Applied)
        }))
    }

    /// Members of which the row of the container says something else than `lacking`, its blobs, do. A
    /// container that this shard does not serve may be here in part.
    fn miscounted(
        &self,
        of: Option<&(ContainerId, Option<PlacementRow>)>,
        lacking: &BTreeMap<u32, u64>,
    ) -> Vec<Miscounted> {
        let Some((container, Some(placement))) = of else {
            return Vec::new();
        };
        if self.is_elsewhere(*container) {
            return Vec::new();
        }
        let members = placement.members.iter().map(|member| Miscounted {
            container: *container,
            store: member.store,
            counted: member.missing,
            lacks: lacking.get(&member.slot).copied().unwrap_or(0),
        });
        members
            .filter(|member| member.counted != member.lacks)
            .collect()
    }

    fn is_elsewhere(&self, container: ContainerId) -> bool {
        let shard = self.shard.as_ref();
        shard.is_some_and(|shard| shard.refusal(container).is_some())
    }

    /// The marks that the name's writer must have, if any.
    fn marks(&self, name: BlobName) -> Result<Option<Marks>, StateError> {
        if self.is_elsewhere(name.container) {
            return Ok(None);
        }
        let floor = tables::floor(self.view, name.container.disk)?;
        let row = tables::container(self.view, name.container.home())?;
        let fence = tables::standing_fence(floor.as_ref(), row.as_ref());
        let range = row.as_ref().and_then(rows::ContainerRow::open_range);
        let is_staged = range.is_some_and(|range| range.id.writer == name.writer);
        if !is_staged && !fence.is_some_and(|fence| fence.admits(name.writer)) {
            return Ok(None);
        }
        tables::marks(self.view, name.container, name.writer).map(Some)
    }
}

/// The disk of a row that is a disk's floor.
///
/// # Errors
/// [`StateError`].
pub fn floor_of(key: &[u8]) -> Result<Option<VirtualDiskId>, StateError> {
    keys::is_floor(key)
        .then(|| keys::disk_of_floor(key))
        .transpose()
}

/// A container that has a placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// The container.
    pub container: ContainerId,
    /// Its placement.
    pub placement: Placement,
    /// Stored bytes of one copy of its live blobs.
    pub stored_bytes: u64,
    /// The members that lack a live blob.
    pub lacking: Vec<StoreId>,
    /// Its deduplication domain, if it has pinned blobs.
    pub pinned_domain: Option<DomainId>,
}

/// Every placed container that the replica's shard serves.
///
/// # Errors
/// [`StateError`].
pub fn placements(view: &dyn View) -> Result<Vec<Placed>, StateError> {
    let marking = Marking::new(view)?;
    let mut placed = Vec::new();
    tables::walk(view, &keys::kind(keys::CONTAINER), None, |(key, value)| {
        let container = keys::container_of_key(key)?;
        let row = rows::ContainerRow::decode(value)?;
        if let Some(placement) = row.placement.filter(|_| !marking.is_elsewhere(container)) {
            let lacking = placement.members.iter().filter(|member| member.missing > 0);
            placed.push(Placed {
                container,
                placement: placement.view(),
                stored_bytes: row.stored_bytes,
                lacking: lacking.map(|member| member.store).collect(),
                pinned_domain: row.sharing.pinned_domain(),
            });
        }
        Ok(true)
    })?;
    Ok(placed)
}

/// A companion that has members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Companion {
    /// Its id, which has its scheme.
    pub container: ContainerId,
    /// Its members and their positions.
    pub placement: Placement,
    /// Its live blobs, each with the members that have its fragment, by their word.
    pub blobs: BTreeMap<BlobName, Vec<StoreId>>,
    /// The blocks in those blobs, live or dead.
    pub blocks: u64,
    /// The blocks that only a rewrite frees.
    pub dead_blocks: u64,
}

/// Every companion that the replica's shard serves. Blocks are counted from the rows of the blobs.
///
/// # Errors
/// [`StateError`].
pub fn companions(view: &dyn View) -> Result<Vec<Companion>, StateError> {
    let mut companions = Vec::new();
    for Placed {
        container,
        placement,
        ..
    } in placements(view)?
    {
        if container.scheme().is_none() || placement.members.is_empty() {
            continue;
        }
        let row = tables::container(view, container)?.and_then(|row| row.placement);
        let members = row.map(|row| row.members).unwrap_or_default();
        let (mut blobs, mut tally) = (BTreeMap::new(), Tally::default());
        tables::walk(view, &keys::blobs_of(container), None, |(key, value)| {
            let blob = rows::BlobRow::decode(value)?;
            let holders = members.iter().filter(|member| blob.is_held_by(member.slot));
            blobs.insert(
                keys::name_of_key(key)?,
                holders.map(|it| it.store).collect(),
            );
            tally.change(Tally::default(), Tally::of(&blob));
            Ok(true)
        })?;
        companions.push(Companion {
            container,
            placement,
            blobs,
            blocks: tally.kept_blocks,
            dead_blocks: tally.wasted_blocks,
        });
    }
    Ok(companions)
}

/// Every open range of staged writes in the containers that the replica's shard serves.
///
/// # Errors
/// [`StateError`].
pub fn open_ranges(view: &dyn View) -> Result<Vec<(ContainerId, StagedRange)>, StateError> {
    let marking = Marking::new(view)?;
    let mut ranges = Vec::new();
    tables::walk(view, &keys::kind(keys::CONTAINER), None, |(key, value)| {
        let container = keys::container_of_key(key)?;
        let row = rows::ContainerRow::decode(value)?;
        let range = row
            .open_range()
            .filter(|_| !marking.is_elsewhere(container));
        ranges.extend(range.map(|range| (container, range.clone())));
        Ok(true)
    })?;
    Ok(ranges)
}
