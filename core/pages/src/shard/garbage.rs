//! Finding garbage: which containers have changed, and how much of one is reclaimable.
//!
//! Invariant: one call reads a bounded number of rows and says where the next goes on.
//! Does not: keep counters or any other state, so it also finds data of earlier feature levels.

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Knob};
use hedgerow_protocol::{GarbageCount, ShardReply};

use super::fence::admits_compactor;
use super::history::retention;
use super::query::{SPARSE_PERCENT, is_sparse_below};
use super::rows::{BlobRow, ContainerRow};
use super::split::{self, Stage};
use super::{keys, tables};
use crate::fields::after_prefix;
use crate::{StateError, View};

/// Rows read for one answer: a few milliseconds in which the replica applies nothing.
pub const GARBAGE_PAGE_ROWS: usize = 4096;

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
    let from = after.map_or(first, |name| after_prefix(&keys::blob(name)));
    let rows = view.scan(&from, &end, Knob::GarbagePage.of(GARBAGE_PAGE_ROWS))?;
    let mut count = GarbageCount::default();
    for (_, value) in &rows {
        let blob = BlobRow::decode(value)?;
        let live_bytes = u64::from(blob.live_blocks) * BLOCK_UNIT_BYTES;
        count.live_bytes += live_bytes;
        if is_sparse_below(&blob, live_percent) {
            count.garbage_bytes += u64::from(blob.stored_bytes) - live_bytes;
        }
    }
    let last = rows
        .last()
        .filter(|_| rows.len() == Knob::GarbagePage.of(GARBAGE_PAGE_ROWS));
    let next = last.map(|(key, _)| keys::name_of_key(key)).transpose()?;
    Ok(ShardReply::Garbage { count, next })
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
        let has_changed = row.live_blobs > 0 && row.last_change > since;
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
