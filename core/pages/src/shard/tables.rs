//! Typed reads of a shard's tables, over any view; and the fence that stands for a container.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, StoreId, VirtualDiskId, WriterId};

use super::keys;
use super::marks::Marks;
use super::rows::{BlobRow, ContainerRow, Fence, FloorRow, PlacementRow, RetiringRow, StoreRow};
use super::split::ShardRow;
use crate::fields::after_prefix;
use crate::state::{Pair, StateError, View};

/// Rows read at once by jobs that walk a table: bounds their memory, not their work.
pub(super) const PAGE_ROWS: usize = 1024;

/// A page of [`read_page`] ends once the rows of partitions in it have this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// Rows of partitions that are read at once: at their longest, three times [`PAGE_BYTES`].
const LONG_ROWS_AT_ONCE: usize = 32;

/// Up to `limit` pairs with `from <= key < to`, and whether more may follow. The rows of partitions
/// can be long, so their bytes are bounded too.
pub(super) fn read_page(
    view: &dyn View,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Result<(Vec<Pair>, bool), StateError> {
    let long_rows = &[keys::ROW][..];
    let mut pairs = view.scan(from, to.min(long_rows), limit)?;
    let (mut from, mut bytes) = (from.max(long_rows).to_vec(), 0);
    while pairs.len() < limit && bytes < Knob::PageBytes.of(PAGE_BYTES) {
        let wanted = (limit - pairs.len()).min(Knob::LongRows.of(LONG_ROWS_AT_ONCE));
        let some = view.scan(&from, to, wanted)?;
        let last = some.last().filter(|_| some.len() == wanted);
        let next = last.map(|(key, _)| [key, &[0][..]].concat());
        let lengths = some.iter().map(|(key, value)| key.len() + value.len());
        bytes += lengths.sum::<usize>();
        pairs.extend(some);
        match next {
            Some(next) => from = next,
            None => return Ok((pairs, false)),
        }
    }
    Ok((pairs, true))
}

pub(super) fn container(
    view: &dyn View,
    container: ContainerId,
) -> Result<Option<ContainerRow>, StateError> {
    let bytes = view.get(&keys::container(container))?;
    bytes.map(|bytes| ContainerRow::decode(&bytes)).transpose()
}

pub(super) fn floor(view: &dyn View, disk: VirtualDiskId) -> Result<Option<FloorRow>, StateError> {
    let bytes = view.get(&keys::floor(disk))?;
    bytes.map(|bytes| FloorRow::decode(&bytes)).transpose()
}

pub(super) fn blob(view: &dyn View, name: BlobName) -> Result<Option<BlobRow>, StateError> {
    let bytes = view.get(&keys::blob(name))?;
    bytes.map(|bytes| BlobRow::decode(&bytes)).transpose()
}

pub(super) fn marks(
    view: &dyn View,
    container: ContainerId,
    writer: WriterId,
) -> Result<Marks, StateError> {
    match view.get(&keys::marks(container, writer))? {
        Some(bytes) => Marks::decode(&bytes),
        None => Ok(Marks::default()),
    }
}

pub(super) fn store(view: &dyn View, store: StoreId) -> Result<StoreRow, StateError> {
    match view.get(&keys::store(store))? {
        Some(bytes) => StoreRow::decode(&bytes),
        None => Ok(StoreRow::default()),
    }
}

pub(super) fn retiring(
    view: &dyn View,
    container: ContainerId,
    store: StoreId,
) -> Result<Option<RetiringRow>, StateError> {
    let bytes = view.get(&keys::retiring(container, store))?;
    bytes.map(|bytes| RetiringRow::decode(&bytes)).transpose()
}

/// What the shard has to do with splits, if anything.
pub(super) fn shard(view: &dyn View) -> Result<Option<ShardRow>, StateError> {
    let bytes = view.get(&keys::shard())?;
    bytes.map(|bytes| ShardRow::decode(&bytes)).transpose()
}

/// The fence that stands: the newer one of the container's own and its disk's floor.
pub(super) fn standing_fence<'a>(
    floor: Option<&'a FloorRow>,
    row: Option<&'a ContainerRow>,
) -> Option<&'a Fence> {
    let floor = floor.map(|floor| &floor.fence);
    let own = row.and_then(|row| row.fence.as_ref());
    match (floor, own) {
        (Some(floor), Some(own))
            if floor.generation > own.generation && !active(Mutant::FloorPassedOver) =>
        {
            Some(floor)
        }
        (_, Some(own)) => Some(own),
        (floor, None) => floor,
    }
}

/// The highest writer that was ever admitted to the container.
pub(super) fn highest_writer(floor: Option<&FloorRow>, row: Option<&ContainerRow>) -> WriterId {
    let floor = floor.map_or(WriterId(0), |floor| floor.highest_writer);
    let own = row.map_or(WriterId(0), |row| row.highest_writer);
    floor.max(own)
}

/// Calls `visit` for every row whose key begins with `prefix` and is at least `from`, until it
/// answers false.
pub(super) fn walk(
    view: &dyn View,
    prefix: &[u8],
    from: Option<Vec<u8>>,
    mut visit: impl FnMut(&Pair) -> Result<bool, StateError>,
) -> Result<(), StateError> {
    let end = after_prefix(prefix);
    let mut from = from.unwrap_or_else(|| prefix.to_vec());
    loop {
        let page = view.scan(&from, &end, Knob::ShardPage.of(PAGE_ROWS))?;
        for pair in &page {
            if !visit(pair)? {
                return Ok(());
            }
        }
        match page.last() {
            Some((last, _)) if page.len() == Knob::ShardPage.of(PAGE_ROWS) => {
                from.clone_from(last);
                from.push(0);
            }
            _ => return Ok(()),
        }
    }
}

/// As [`walk`] over the rows of the containers of `disk` and of their companions. The disks of a family
/// are interleaved by index, so it seeks past the others' rows.
pub(super) fn walk_containers(
    view: &dyn View,
    (family, disk): (hedgerow_env::FamilyId, hedgerow_env::VirtualDiskId),
    from: Option<Vec<u8>>,
    mut visit: impl FnMut(&Pair) -> Result<bool, StateError>,
) -> Result<(), StateError> {
    /// Rows of a scan that follows a seek. Scans grow while they end in a row of the disk.
    const SEEK_ROWS: usize = 4;
    let (prefix, disk) = (keys::containers_of(family), disk.home());
    let end = after_prefix(&prefix);
    let (mut from, mut count) = (from.unwrap_or(prefix), SEEK_ROWS);
    loop {
        let page = view.scan(&from, &end, count)?;
        let mut last = None;
        for pair in &page {
            let container = keys::container_of_key(&pair.0)?;
            if container.disk.home() == disk && !visit(pair)? {
                return Ok(());
            }
            last = Some(container);
        }
        let Some(last) = last.filter(|_| page.len() == count) else {
            return Ok(());
        };
        let home = ContainerId { disk, ..last };
        let later = std::iter::once(home).chain(home.companions());
        let next_index = (last.index.0.checked_add(1)).map(|index| ContainerId {
            index: hedgerow_env::ContainerIndex(index),
            ..home
        });
        let Some(next) = later
            .filter(|it| it.disk > last.disk)
            .min_by_key(|it| it.disk)
            .or(next_index)
        else {
            return Ok(());
        };
        from = keys::container(next);
        count = match last.disk.home() == disk {
            true => (2 * count).min(Knob::ShardPage.of(PAGE_ROWS)),
            false => SEEK_ROWS,
        };
    }
}

/// Whether W members that take new blobs lack nothing.
fn has_quorum_of_whole(placement: &PlacementRow) -> bool {
    let members = placement.members.iter();
    let whole = members.filter(|member| member.is_writable() && member.missing == 0);
    whole.count() >= usize::from(placement.write_quorum)
}

/// Whether every live blob of `container` is held by W members of `placement` that take new blobs:
/// only then may a member that is not lost leave for `placement`.
///
/// The counters answer in most cases; else each blob is looked at.
pub(super) fn is_drained_to(
    view: &dyn View,
    container: ContainerId,
    live_blobs: u64,
    placement: &PlacementRow,
) -> Result<bool, StateError> {
    if live_blobs == 0 || has_quorum_of_whole(placement) {
        return Ok(true);
    }
    let quorum = usize::from(placement.write_quorum);
    let writable: Vec<u32> = placement
        .members
        .iter()
        .filter(|member| member.is_writable())
        .map(|member| member.slot)
        .collect();
    let mut drained = true;
    walk(view, &keys::blobs_of(container), None, |(_, value)| {
        let blob = BlobRow::decode(value)?;
        let held = writable.iter().filter(|slot| blob.is_held_by(**slot));
        drained = held.count() >= quorum;
        Ok(drained)
    })?;
    Ok(drained || active(Mutant::MemberLeavesUndrained))
}
