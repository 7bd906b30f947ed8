//! Finding garbage: which containers have changed, and how much of one is reclaimable.
//!
//! Invariant: one call reads a bounded number of rows and says where the next goes on.
//! Does not: count dead grains as garbage. Stores drop those themselves.

use std::collections::BTreeMap;

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Knob};
use hedgerow_protocol::{GarbageCount, ShardReply};

use super::dedup::recall;
use super::dedup::references::Owner;
use super::fence::admits_compactor;
use super::history::retention;
use super::map::Entry;
use super::query::SPARSE_PERCENT;
use super::rows::{BlobRow, ContainerRow};
use super::split::{self, Stage};
use super::{keys, tables};
use crate::fields::after_prefix;
use crate::state::{StateError, View};

/// Rows read for one answer: a few milliseconds in which the replica applies nothing.
pub const GARBAGE_PAGE_ROWS: usize = 4096;

/// Single grains are partly dead only after writes or deletions below 4 KiB, such as those of
/// small objects. They are rewritten at this share, so that deleting half of them frees their space.
const PARTIAL_GRAINS_PERCENT: u8 = 60;
/// A container that wastes at most one block in so many has no garbage worth a search.
const WASTE_SHARE: u64 = 64;

/// The stored bytes that rewriting `blob` would free, if at most `live_percent` of what its holders keep
/// is live. A pinned blob has none until its pins were recalled: it would stay beside its copy.
pub(super) fn garbage_bytes(blob: &BlobRow, live_percent: u8) -> Option<u64> {
    let stored = u64::from(blob.stored_bytes);
    let (live, kept) = match &blob.grains {
        _ if blob.is_pinned() => return None,
        // Its plain size is not known, so less must be left of a compressed one.
        None => (u64::from(blob.live_blocks) * BLOCK_UNIT_BYTES, stored),
        Some(grains) => {
            let kept = u64::from(grains.kept_blocks());
            (kept - grains.wasted_blocks(), kept)
        }
    };
    let is_sparse = live * 100 <= kept * u64::from(threshold(blob, live_percent));
    is_sparse.then(|| (stored * (kept - live)).div_ceil(kept.max(1)))
}

/// The live percentage up to which `blob` is rewritten.
pub(super) fn threshold(blob: &BlobRow, live_percent: u8) -> u8 {
    let loses_grains = blob.grains.as_ref().is_some_and(|it| !it.is_compressed);
    live_percent.clamp(u8::from(loses_grains) * PARTIAL_GRAINS_PERCENT, 100)
}

/// Whether a container's blobs have no garbage, by its counters.
pub(super) fn is_clean(row: &ContainerRow) -> bool {
    let sums = row.counted;
    sums.blobs == row.live_blobs && sums.wasted_blocks * WASTE_SHARE <= sums.kept_blocks
}

/// Says which entries of a container compaction is to move.
pub(super) struct Sparseness<'a> {
    view: &'a dyn View,
    container: ContainerId,
    live_percent: u8,
    known: BTreeMap<Owner, bool>,
}

impl<'a> Sparseness<'a> {
    pub(super) fn new(view: &'a dyn View, container: ContainerId, live_percent: u8) -> Self {
        Self {
            view,
            container,
            live_percent,
            known: BTreeMap::new(),
        }
    }

    /// Whether `entry` refers to a mostly dead blob of the container, or through a pin of it that was recalled.
    pub(super) fn is_to_move(&mut self, entry: &Entry) -> Result<bool, StateError> {
        let Some(owner) = entry.owner().filter(|it| it.container() == self.container) else {
            return Ok(false);
        };
        if let Some(known) = self.known.get(&owner) {
            return Ok(*known);
        }
        let is_to_move = match owner {
            Owner::Blob(name) => tables::blob(self.view, name)?
                .is_some_and(|blob| garbage_bytes(&blob, self.live_percent).is_some()),
            Owner::Pin(pin) => recall::is_marked(self.view, pin)?,
        };
        self.known.insert(owner, is_to_move);
        Ok(is_to_move)
    }
}

/// Sums the blobs of `container` that follow `after`.
///
/// # Errors
/// [`StateError`].
pub fn count(
    view: &dyn View,
    container: ContainerId,
    after: Option<BlobName>,
) -> Result<ShardReply, StateError> {
    count_below(view, container, after, SPARSE_PERCENT)
}

/// As [`count`], where blobs of which at most `live_percent` is live have garbage.
///
/// # Errors
/// [`StateError`].
pub fn count_below(
    view: &dyn View,
    container: ContainerId,
    after: Option<BlobName>,
    live_percent: u8,
) -> Result<ShardReply, StateError> {
    let first = keys::blobs_of(container);
    let end = after_prefix(&first);
    let after = after.filter(|name| name.container == container);
    let mut count = GarbageCount::default();
    if after.is_none()
        && let Some(row) = tables::container(view, container)?
    {
        if row.sharing.referenced_blocks > 0 {
            count.garbage_bytes = recall::garbage_bytes(view, container)?;
            // A holder counts a container again only if it has data, and a recall may come at any time.
            count.live_bytes = u64::from(row.live_blobs == 0) * BLOCK_UNIT_BYTES;
        }
        if is_clean(&row) {
            count.live_bytes += row.counted.live_blocks * BLOCK_UNIT_BYTES;
            return Ok(ShardReply::Garbage { count, next: None });
        }
    }
    let from = after.map_or(first, |name| after_prefix(&keys::blob(name)));
    let rows = view.scan(&from, &end, Knob::GarbagePage.of(GARBAGE_PAGE_ROWS))?;
    for (_, value) in &rows {
        let blob = BlobRow::decode(value)?;
        count.live_bytes += u64::from(blob.live_blocks) * BLOCK_UNIT_BYTES;
        count.garbage_bytes += garbage_bytes(&blob, live_percent).unwrap_or(0);
    }
    let last = rows
        .last()
        .filter(|_| rows.len() == Knob::GarbagePage.of(GARBAGE_PAGE_ROWS));
    let next = last.map(|(key, _)| keys::name_of_key(key)).transpose()?;
    Ok(ShardReply::Garbage { count, next })
}

/// Whether a container has copies of its own, or references that were recalled.
fn may_have_garbage(
    view: &dyn View,
    container: ContainerId,
    row: &ContainerRow,
) -> Result<bool, StateError> {
    Ok(container.scheme().is_none() && row.live_blobs > 0
        || row.sharing.referenced_blocks > 0 && recall::garbage_bytes(view, container)? > 0)
}

/// A container that may need a compactor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The container.
    pub container: ContainerId,
    /// A compactor was admitted and not released: its uncommitted blobs stay until it is fenced.
    pub has_compactor: bool,
}

/// One page of [`candidates`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidates {
    /// In the order of their keys.
    pub found: Vec<Candidate>,
    /// Where to go on; `None` after the last page.
    pub next: Option<ContainerId>,
    /// The position in the shard's log that the page reflects.
    pub position: u64,
}

/// The containers after `after` that hold blobs and whose map has changed since the log position
/// `since`, or that admit a compactor or have an open range. `None` while the shard still receives rows from a split.
///
/// # Errors
/// [`StateError`].
pub fn candidates(
    view: &dyn View,
    index: u64,
    since: u64,
    after: Option<ContainerId>,
) -> Result<Option<Candidates>, StateError> {
    Ok(candidates_and_staged(view, index, since, after)?.map(|(page, _)| page))
}

/// As [`candidates`], with those among them that have an open range of staged writes.
///
/// # Errors
/// [`StateError`].
pub fn candidates_and_staged(
    view: &dyn View,
    index: u64,
    since: u64,
    after: Option<ContainerId>,
) -> Result<Option<(Candidates, Vec<ContainerId>)>, StateError> {
    let shard = tables::shard(view)?;
    let shard = shard.as_ref();
    if shard.is_some_and(|shard| matches!(shard.stage, Stage::Receives { .. })) {
        return Ok(None);
    }
    let first = keys::kind(keys::CONTAINER);
    let end = after_prefix(&first);
    let from = after.map_or(first, |last| after_prefix(&keys::container(last)));
    let rows = view.scan(&from, &end, Knob::GarbagePage.of(GARBAGE_PAGE_ROWS))?;
    let (mut found, mut staged, mut last) = (Vec::new(), Vec::new(), None);
    for (key, value) in &rows {
        let container = keys::container_of_key(key)?;
        last = Some(container);
        let row = ContainerRow::decode(value)?;
        let has_compactor = row.fence.as_ref().is_some_and(admits_compactor) && {
            let floor = tables::floor(view, container.disk)?;
            tables::standing_fence(floor.as_ref(), Some(&row)).is_some_and(admits_compactor)
        };
        let is_own = shard.is_none_or(|shard| shard.refusal(container).is_none());
        let has_changed = row.last_change > since && may_have_garbage(view, container, &row)?;
        if is_own && (has_compactor || has_changed || row.open_range().is_some()) {
            staged.extend(row.open_range().map(|_| container));
            found.push(Candidate {
                container,
                has_compactor,
            });
        }
    }
    let page = Candidates {
        found,
        next: last.filter(|_| rows.len() == Knob::GarbagePage.of(GARBAGE_PAGE_ROWS)),
        position: split::position(view, index)?,
    };
    Ok(Some((page, staged)))
}

/// The containers among `found` that are of a clone and admit a compactor.
///
/// # Errors
/// [`StateError`].
pub fn maybe_flattened(
    view: &dyn View,
    found: &[Candidate],
) -> Result<Vec<ContainerId>, StateError> {
    let mut containers = Vec::new();
    for one in found.iter().filter(|one| one.has_compactor) {
        if retention::read(view, one.container.disk)?.keeps_holes {
            containers.push(one.container);
        }
    }
    Ok(containers)
}
