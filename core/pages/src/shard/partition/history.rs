//! The rows' part of PRUNE, REVERT and DROP, which fence and find the partitions.
//!
//! Invariant: each call does a bounded amount of work, makes progress, and may be repeated.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, Knob, WriterId};
use hedgerow_protocol::{LEVEL_GUARDS, LayerView, Revert, UNREVERTED_ROWS};

use super::merge::{Merge, Merged, read_work};
use super::row::{self, Overwritten, Row, Writing};
use crate::fields::after_prefix;
use crate::shard::apply::Apply;
use crate::shard::history::steps::{Budget, CHANGE_WORK};
use crate::shard::map::LayerAt;
use crate::shard::{ShardMachine, keys, tables};
use crate::state::StateError;

pub(in crate::shard) use super::row::has_rows;

/// Rows that a prune reads at once: if all of them go, that is half a step's work.
const PRUNE_PAGE_ROWS: usize = 256;

/// Where the work on a partition goes on; `None` when it is finished.
type Stopped = Result<Option<Vec<u8>>, StateError>;

/// The work of writing `row` under `key`.
pub(super) fn write_work(key: &[u8], row: Option<&Row>) -> usize {
    CHANGE_WORK * read_work(key.len() + row.map_or(0, Row::bytes))
}

/// Removes from one page of the layer's history the rows of which `is_unseen(writer, overwriter)`.
pub(in crate::shard) fn prune_history(
    apply: &mut Apply<'_>,
    at: LayerAt,
    suffix: &[u8],
    budget: &mut Budget,
    is_unseen: impl Fn(WriterId, WriterId) -> bool,
) -> Stopped {
    let prefix = row::prefix(keys::ROW_HISTORY, at);
    prune_page(apply, &prefix, suffix, budget, |key, value| {
        let kept = Overwritten::decode(key, value)?;
        Ok(is_unseen(kept.row.writer, kept.overwriter))
    })
}

/// Removes from one page of a deleted disk's rows those of which `is_unseen(writer)`.
pub(in crate::shard) fn prune_rows(
    apply: &mut Apply<'_>,
    at: LayerAt,
    suffix: &[u8],
    budget: &mut Budget,
    is_unseen: impl Fn(WriterId) -> bool,
) -> Stopped {
    let prefix = row::prefix(keys::ROW, at);
    prune_page(apply, &prefix, suffix, budget, |_, value| {
        Ok(is_unseen(Row::decode(value)?.writer))
    })
}

fn prune_page(
    apply: &mut Apply<'_>,
    prefix: &[u8],
    suffix: &[u8],
    budget: &mut Budget,
    goes: impl Fn(&[u8], Vec<u8>) -> Result<bool, StateError>,
) -> Stopped {
    let (from, end) = ([prefix, suffix].concat(), after_prefix(prefix));
    let (pairs, has_more) = tables::read_page(
        apply.view(),
        &from,
        &end,
        Knob::PrunePage.of(PRUNE_PAGE_ROWS),
    )?;
    let last = pairs.last().filter(|_| has_more);
    let next = last.map(|(key, _)| [&key[prefix.len()..], &[0]].concat());
    for (key, value) in pairs {
        budget.spend(read_work(key.len() + value.len()));
        if goes(&key, value)? {
            apply.delete(&key)?;
            budget.spend(CHANGE_WORK);
        }
    }
    Ok(next)
}

/// Makes the layer's rows from the key `from` on what they were at the revert's snapshot. A key
/// that the layer did not have then is removed, so that an ancestor's row shows again.
/// The [`UNREVERTED_ROWS`] stay, so no instant or crash exposes an older access configuration.
pub(in crate::shard) fn revert(
    apply: &mut Apply<'_>,
    revert: &Revert,
    container: ContainerId,
    from: &[u8],
    budget: &mut Budget,
) -> Stopped {
    let source = revert.source[0];
    let live = LayerView {
        watermark: None,
        ..source
    };
    let keeps_guards = ShardMachine::feature_level(apply.view())? >= LEVEL_GUARDS
        && !active(Mutant::RevertReopensBucket);
    let mut merge = Merge::new(apply.view(), container, &[live, source], (from, None));
    let (mut changes, mut change_work, mut next) = (Vec::new(), 0, None);
    while let Some(Merged { key, own, behind }) = merge.next()? {
        let stops = merge.work() + change_work >= budget.left();
        let stays = keeps_guards && UNREVERTED_ROWS.contains(&&key[..]);
        if !stays && own.as_ref().map(|row| &row.content) != behind.as_ref().map(|row| &row.content)
        {
            change_work += write_work(&key, own.as_ref()) + write_work(&key, behind.as_ref());
            changes.push((key.clone(), own, behind));
        }
        if stops {
            next = Some([&key[..], &[0]].concat());
            break;
        }
    }
    budget.spend(merge.work() + change_work);
    let writing = Writing {
        disk: container.disk,
        at: LayerAt::of(container, source.layer),
        writer: revert.writer,
    };
    for (key, old, new) in changes {
        writing.replace(apply, &key, old, new.map(|row| row.content))?;
    }
    Ok(next)
}

/// Removes up to `budget` of the layer's rows and their history. It leaves some budget only if
/// none is left of either.
pub(in crate::shard) fn drop_rows(
    apply: &mut Apply<'_>,
    at: LayerAt,
    budget: &mut usize,
) -> Result<(), StateError> {
    for table in [keys::ROW, keys::ROW_HISTORY] {
        if *budget == 0 || !row::any_in(apply.view(), table, at)? {
            continue;
        }
        let prefix = row::prefix(table, at);
        let end = after_prefix(&prefix);
        let (pairs, has_more) = tables::read_page(apply.view(), &prefix, &end, *budget)?;
        for (key, _) in &pairs {
            apply.delete(key)?;
        }
        *budget = if has_more { 0 } else { *budget - pairs.len() };
    }
    Ok(())
}
