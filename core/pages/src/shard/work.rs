//! What the leader's driver has to propose: names to collect, and feeds to go on with. Pure
//! functions over a view; the machine checks each proposal again.
//!
//! Invariant: one call looks at a bounded number of rows and says where the next goes on.

use std::collections::BTreeMap;

use hedgerow_env::{BlobName, ContainerId, Knob, Sequence, WriterId};
use hedgerow_protocol::{NAMES_MAX, NameState, ShardCommand};

use super::blobs::state_without_blob;
use super::keys;
use super::moving::Own;
use super::tables;
use crate::fields::after_prefix;
use crate::state::{StateError, View};

/// Rows that one call looks at.
const STEP_ROWS: usize = 4096;

/// Where a walk over a table goes on; empty at its beginning.
pub type Cursor = Vec<u8>;

pub(super) fn page(
    view: &dyn View,
    table: u8,
    cursor: &mut Cursor,
    limit: usize,
) -> Result<Vec<crate::state::Pair>, StateError> {
    let prefix = keys::kind(table);
    let from = if cursor.is_empty() { &prefix } else { &*cursor };
    let rows = view.scan(from, &after_prefix(&prefix), limit)?;
    cursor.clear();
    if let Some((last, _)) = rows.last()
        && rows.len() == limit
    {
        cursor.extend_from_slice(last);
        cursor.push(0);
    }
    Ok(rows)
}

/// COLLECT commands for names that are settled, and free or with newly dead grains.
///
/// # Errors
/// [`StateError`].
pub fn collectable(view: &dyn View, cursor: &mut Cursor) -> Result<Vec<ShardCommand>, StateError> {
    Ok(collectable_of(view, cursor, true)?.0)
}

/// The same, and without `trims` only for the free ones. Also returns whether it has left any out.
pub(crate) fn collectable_of(
    view: &dyn View,
    cursor: &mut Cursor,
    trims: bool,
) -> Result<(Vec<ShardCommand>, bool), StateError> {
    let rows = page(view, keys::FREE, cursor, Knob::CollectPage.of(STEP_ROWS))?;
    let names = rows.iter().map(|(key, _)| keys::name_of_key(key));
    collectable_among(view, &names.collect::<Result<Vec<_>, _>>()?, trims)
}

/// The same among `names`, which ascend.
pub(crate) fn collectable_among(
    view: &dyn View,
    names: &[BlobName],
    trims: bool,
) -> Result<(Vec<ShardCommand>, bool), StateError> {
    let (own, mut has_left_out) = (Own::of(view)?, false);
    let mut found = BTreeMap::<(ContainerId, WriterId), Vec<Sequence>>::new();
    for names in names.chunk_by(|a, b| (a.container, a.writer) == (b.container, b.writer)) {
        let (container, writer) = (names[0].container, names[0].writer);
        if !own.has(container) {
            continue;
        }
        let floor = tables::floor(view, container.disk)?;
        let row = tables::container(view, container.home())?;
        let low_water = tables::marks(view, container, writer)?.low_water();
        for name in names {
            let state = state_without_blob(floor.as_ref(), row.as_ref(), *name, low_water);
            if !trims && view.get(&keys::blob(*name))?.is_some() {
                has_left_out = true;
            } else if state == NameState::Collected {
                let sequences = found.entry((container, writer)).or_default();
                sequences.push(name.sequence);
            }
        }
    }
    let mut commands = Vec::new();
    for ((container, writer), sequences) in found {
        for sequences in sequences.chunks(NAMES_MAX) {
            commands.push(ShardCommand::Collect {
                container,
                writer,
                sequences: sequences.to_vec(),
            });
        }
    }
    Ok((commands, has_left_out))
}

/// A step for each store whose feed is still being filled.
///
/// # Errors
/// [`StateError`].
pub fn sweeping(view: &dyn View) -> Result<Vec<ShardCommand>, StateError> {
    let mut from = keys::kind(keys::SWEEP);
    let end = after_prefix(&from);
    let own = Own::of(view)?;
    let mut commands = Vec::new();
    while let Some((key, _)) = view.scan(&from, &end, 1)?.into_iter().next() {
        let (store, _) = keys::sweep_of_key(&key)?;
        if own.sweep_of(view, store)?.is_some() {
            commands.push(ShardCommand::Confirm {
                store,
                names: Vec::new(),
            });
        }
        from = after_prefix(&keys::sweeps_of(store));
    }
    Ok(commands)
}
