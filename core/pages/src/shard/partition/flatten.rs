//! FLATTEN: gives a clone its own copy of the rows that it inherits.
//!
//! Invariants: a copy goes only where the layer has no row, and only snapshots that have none there
//! either can see it, so no view changes and a step needs no fence. Only a revert removes a copy,
//! and that begins the flattening anew. Ancestors' tombstones are copied too: a holder keeps its
//! chain, and would otherwise see a grandparent's row once the parent is pruned.

use hedgerow_env::{ContainerId, Knob};
use hedgerow_protocol::{HistoryOutcome, LayerView, ShardOutcome};

use super::check_writable;
use super::history::write_work;
use super::merge::{Merge, Merged};
use super::row::{self, Row};
use crate::shard::apply::{Apply, Stop};
use crate::shard::fence::check_not_deleted;
use crate::shard::history::steps::STEP_WORK;
use crate::shard::map::LayerAt;
use crate::shard::rows::ContainerRow;
use crate::state::{StateError, View};

/// Whether any ancestor in `chain` has rows in this partition.
pub(in crate::shard) fn inherits(
    view: &dyn View,
    container: ContainerId,
    chain: &[LayerView],
) -> Result<bool, StateError> {
    for ancestor in &chain[1..] {
        if row::has_rows(view, LayerAt::of(container, ancestor.layer))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// One step, from the key `from` on.
pub(super) fn step(
    apply: &mut Apply<'_>,
    container: ContainerId,
    chain: &[LayerView],
    from: &[u8],
) -> Result<ShardOutcome, Stop> {
    check_writable(container, chain)?;
    check_not_deleted(apply.floor(container.disk)?.as_ref())?;
    let mut merge = Merge::new(apply.view(), container, chain, (from, None));
    let (mut copies, mut copy_work, mut next) = (Vec::new(), 0, None);
    while let Some(Merged { key, own, behind }) = merge.next()? {
        if let (None, Some(inherited)) = (own, behind) {
            copy_work += write_work(&key, Some(&inherited));
            copies.push((key.clone(), inherited));
        }
        if merge.work() + copy_work >= Knob::HistoryStep.of(STEP_WORK) {
            next = Some([&key[..], &[0]].concat());
            break;
        }
    }
    if !copies.is_empty() && apply.container(container)?.is_none() {
        // Prunes, reverts and drops find rows by their container.
        apply.set_container(container, Some(ContainerRow::default()));
    }
    let at = LayerAt::of(container, chain[0].layer);
    for (key, inherited) in copies {
        // After a revert, earlier snapshots may still see other versions of the key.
        let writer = row::last_overwriter(apply.view(), at, &key)?;
        let copy = Row {
            writer: writer.unwrap_or(inherited.writer),
            content: inherited.content.shadowing(),
        };
        apply.put(&row::live_key(at, &key), &copy.encode())?;
    }
    Ok(ShardOutcome::History(HistoryOutcome::Step { next }))
}
