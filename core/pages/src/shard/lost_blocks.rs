//! How many blocks of a container are marked as lost.
//!
//! Invariant: what a revert has restored counts once while the history has its origin.
//! Does not: read rows, unless the container has a loss and may have been reverted.

use std::collections::BTreeMap;

use hedgerow_env::{ContainerId, LayerId, Sequence};
use hedgerow_protocol::MapTarget;

use super::counters::Counter;
use super::history::row::{self, DATA_CLASS, HistoryRow};
use super::map::{self, Entry, LayerAt};
use super::rows::ContainerRow;
use super::{keys, loss, tables};
use crate::state::{StateError, View};

/// The lost blocks that the disk of `container` wrote there. Adds the rows that it reads to `work`.
pub(super) fn count(
    view: &dyn View,
    (container, row): (ContainerId, &ContainerRow),
    work: &mut u64,
) -> Result<u64, StateError> {
    let mut blocks = Counter::Lost(container.disk).read(view, container)?;
    if blocks == 0 || row.zeroed.is_none() {
        return Ok(blocks);
    }
    let is_lost = |entry: &Entry| match entry.target {
        MapTarget::Data { blob, .. } => {
            entry.target.is_lost() && blob.container.disk == container.disk
        }
        _ => false,
    };
    let mut layers = BTreeMap::<LayerId, Vec<HistoryRow>>::new();
    let history = loss::prefix(keys::HISTORY, container);
    tables::walk(view, &history, None, |(key, value)| {
        let (at, old) = HistoryRow::decode(key, value)?;
        if is_lost(&old.entry) {
            layers.entry(at.layer).or_default().push(old);
        }
        *work += 1;
        Ok(true)
    })?;
    for (layer, mut origins) in layers {
        origins.sort_by_key(|origin| origin.entry.first_block);
        let (at, mut live) = (LayerAt::of(container, layer), BTreeMap::new());
        for HistoryRow { entry, .. } in &origins {
            let found = map::overlapping(view, at, entry.first_block, entry.end())?;
            live.extend(found.into_iter().map(|it| (it.first_block, it)));
        }
        let entries = live.into_values().filter(is_lost);
        for entry in entries.chain(origins.iter().map(|origin| origin.entry)) {
            blocks = blocks.saturating_sub(restored_blocks(&entry, &origins).into());
        }
    }
    Ok(blocks)
}

/// The blocks of `entry` that a revert has restored from `origins`, which ascend. A revert gives
/// its entries the first sequence, and follows the writer that has overwritten their origin.
fn restored_blocks(entry: &Entry, origins: &[HistoryRow]) -> u32 {
    if entry.version.sequence != Sequence(1) {
        return 0;
    }
    let reach = row::reach_back(DATA_CLASS, entry.first_block);
    let near = origins[origins.partition_point(|it| it.entry.first_block < reach)..].iter();
    let near = near.take_while(|it| it.entry.first_block < entry.end());
    let (mut blocks, mut next) = (0, entry.first_block);
    for origin in near.filter(|it| it.overwriter < entry.version.writer) {
        let end = origin.entry.end().min(entry.end());
        blocks += end.saturating_sub(origin.entry.first_block.max(next));
        next = next.max(end);
    }
    blocks
}
