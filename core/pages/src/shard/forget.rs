//! FORGET STORE: deletes the news that a removed store will never confirm.
//!
//! Invariants: it changes no placement and no blob; a repeat does no harm; it does nothing during a
//! split, when some of the rows must stand still.

use hedgerow_env::{Knob, StoreId};
use hedgerow_protocol::ShardOutcome;

use super::apply::{Apply, Stop};
use super::keys;
use super::rows::FeedRow;
use super::split::Stage;
use super::tables;
use crate::state::{StateError, View};

/// Rows of each feed that one step looks at: as much work as a large commit.
const FORGET_STEP_ROWS: usize = 512;

/// FORGET STORE. Rows on a placement that still names the store stay, and so do those that a sweep
/// is about to delete.
pub(super) fn forget_store(apply: &mut Apply<'_>, store: StoreId) -> Result<ShardOutcome, Stop> {
    if apply.shard().is_some_and(|row| row.stage != Stage::Serves) {
        return Ok(ShardOutcome::Cleared { finished: false });
    }
    let [feed, collected] = keys::feed_from(store, 0);
    for (key, value) in
        apply
            .view()
            .scan(&feed.0, &feed.1, Knob::ForgetStep.of(FORGET_STEP_ROWS))?
    {
        if let FeedRow::Retire(container, _) = FeedRow::decode(&value)? {
            apply.delete(&key)?;
            apply.delete(&keys::retiring(container, store))?;
        }
    }
    let mut row = tables::store(apply.view(), store)?;
    for (key, _) in apply.view().scan(
        &collected.0,
        &collected.1,
        Knob::ForgetStep.of(FORGET_STEP_ROWS),
    )? {
        apply.delete(&key)?;
        row.collected -= 1;
    }
    match row.collected {
        0 => apply.delete(&keys::store(store))?,
        _ => apply.put(&keys::store(store), &row.encode())?,
    }
    let finished = !has_rows(apply.view(), store)?;
    Ok(ShardOutcome::Cleared { finished })
}

/// Whether the shard keeps any news for `store`.
pub(crate) fn has_rows(view: &dyn View, store: StoreId) -> Result<bool, StateError> {
    for (from, to) in keys::feed_from(store, 0) {
        if !view.scan(&from, &to, 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(view.get(&keys::store(store))?.is_some())
}
