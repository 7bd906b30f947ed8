//! The questions about history: what each checks, and who answers it.
//!
//! Invariant: only the disk that is asked about is refused as deleted. The holder of a flattened
//! clone may still name ancestors that were dropped, and needs nothing of them.

use hedgerow_env::ContainerId;
use hedgerow_protocol::{HistoryAnswer, HistoryQuery, LayerView, ShardReply};

use super::{chain, containers, diff, fill, relocate, retention, space};
use crate::shard::apply::Stop;
use crate::shard::attempt::malformed;
use crate::shard::fence::check_not_deleted;
use crate::shard::query::{lookup_end, view_of};
use crate::shard::tables;
use crate::state::{StateError, View};

/// Answers `query` from a state that reflects the log position `index`.
///
/// # Errors
/// [`StateError`].
pub fn answer(view: &dyn View, index: u64, query: &HistoryQuery) -> Result<ShardReply, StateError> {
    match try_answer(view, index, query) {
        Ok(answer) => Ok(ShardReply::History(answer)),
        Err(Stop::Refused(refusal)) => Ok(ShardReply::Refused(refusal)),
        Err(Stop::State(error)) => Err(error),
    }
}

fn try_answer(view: &dyn View, index: u64, query: &HistoryQuery) -> Result<HistoryAnswer, Stop> {
    if let Some(container) = query.container() {
        check_not_deleted(tables::floor(view, container.disk)?.as_ref())?;
    }
    match query {
        HistoryQuery::Lookup {
            container,
            chain,
            first_block,
            blocks,
        } => {
            chain::check(*container, chain)?;
            let range = (*first_block, lookup_end(*first_block, *blocks)?);
            let seen = chain::resolve(view, *container, chain, range, usize::MAX)?;
            Ok(HistoryAnswer::View {
                view: view_of(view, index, *container, seen.extents())?,
                revision: retention::read(view, container.disk)?.revision,
            })
        }
        HistoryQuery::Indices {
            family,
            disks,
            from,
        } => containers::indices(view, *family, disks, *from),
        HistoryQuery::Diff {
            container,
            base,
            chain,
            first_block,
            end_block,
        } => changed(view, *container, base, chain, (*first_block, *end_block)),
        HistoryQuery::Space {
            container,
            chain,
            first_block,
        } => {
            chain::check(*container, chain)?;
            check_range((*first_block, u32::MAX))?;
            if chain[0].watermark.is_some() {
                return Err(malformed("space is counted for a disk, not a snapshot").into());
            }
            Ok(space::page(view, *container, chain, *first_block)?)
        }
        HistoryQuery::Sparse {
            container,
            layer,
            from,
        } => {
            let (at, percent) = ((*container, *layer), crate::shard::query::SPARSE_PERCENT);
            Ok(relocate::sparse(view, index, at, *from, percent)?)
        }
        HistoryQuery::SparseBelow {
            container,
            layer,
            from,
            live_percent,
        } => {
            let at = (*container, *layer);
            Ok(relocate::sparse(view, index, at, *from, *live_percent)?)
        }
        HistoryQuery::Inherited {
            container,
            chain,
            first_block,
            end_block,
        } => inherited(view, index, *container, chain, (*first_block, *end_block)),
    }
}

fn changed(
    view: &dyn View,
    container: ContainerId,
    base: &[LayerView],
    chain: &[LayerView],
    range: (u32, u32),
) -> Result<HistoryAnswer, Stop> {
    chain::check(container, chain)?;
    if !base.is_empty() {
        chain::check(container, base)?;
    }
    check_range(range)?;
    let (changed, next) = diff::page(view, container, (base, chain), range)?;
    Ok(HistoryAnswer::Diff {
        changed,
        next,
        revision: retention::read(view, container.disk)?.revision,
    })
}

fn inherited(
    view: &dyn View,
    index: u64,
    container: ContainerId,
    chain: &[LayerView],
    range: (u32, u32),
) -> Result<HistoryAnswer, Stop> {
    chain::check(container, chain)?;
    check_range(range)?;
    if chain[0].watermark.is_some() {
        return Err(malformed("a disk is flattened, not a snapshot").into());
    }
    Ok(fill::inherited(view, index, container, chain, range)?)
}

fn check_range((first, end): (u32, u32)) -> Result<(), Stop> {
    if first >= end {
        return Err(malformed(format!("no blocks from {first} to {end}")).into());
    }
    Ok(())
}
