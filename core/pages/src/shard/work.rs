//! What the leader's driver has to propose: names to collect, and feeds to go on with. Pure
//! functions over a view; the machine checks each proposal again.
//!
//! Invariants: one call looks at a bounded number of rows and says where the next goes on; a member
//! is taken back only when it lacks less than its substitute, so that two cannot swap for ever.

use std::collections::BTreeMap;

use hedgerow_env::{ContainerId, Knob, PlacementEpoch, Sequence, StoreId, WriterId};
use hedgerow_protocol::{Layout, MemberState, NAMES_MAX, NameState, PlacementMember, ShardCommand};

use super::blobs::state_without_blob;
use super::keys;
use super::moving::Own;
use super::rows::{ContainerRow, MemberRow, PlacementRow};
use super::tables::{self, has_quorum_of_whole, is_drained_to, standing_fence};
use crate::fields::after_prefix;
use crate::{StateError, View};

/// Rows that one call looks at.
const STEP_ROWS: usize = 4096;

/// Where a walk over a table goes on; empty at its beginning.
pub type Cursor = Vec<u8>;

pub(super) fn page(
    view: &dyn View,
    table: u8,
    cursor: &mut Cursor,
    limit: usize,
) -> Result<Vec<crate::Pair>, StateError> {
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
    let (own, mut has_left_out) = (Own::of(view)?, false);
    let mut found = BTreeMap::<(ContainerId, WriterId), Vec<Sequence>>::new();
    let rows = page(view, keys::FREE, cursor, Knob::CollectPage.of(STEP_ROWS))?;
    let names = rows.iter().map(|(key, _)| keys::name_of_key(key));
    let names = names.collect::<Result<Vec<_>, _>>()?;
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

/// PLACE commands that let drained members go, or take returned ones back. `is_up` tells whether a
/// store's node is up.
///
/// # Errors
/// [`StateError`].
#[deprecated(
    note = "it counts holders that are down; a shard's leader runs the reconciler instead"
)]
pub fn resting(
    view: &dyn View,
    cursor: &mut Cursor,
    is_up: &dyn Fn(StoreId) -> bool,
) -> Result<Vec<ShardCommand>, StateError> {
    let own = Own::of(view)?;
    let mut commands = Vec::new();
    for (key, value) in page(
        view,
        keys::CONTAINER,
        cursor,
        Knob::CollectPage.of(STEP_ROWS),
    )? {
        if !own.has(keys::container_of_key(&key)?) {
            continue;
        }
        let row = ContainerRow::decode(&value)?;
        let Some(placement) = &row.placement else {
            continue;
        };
        if placement.copies == 0 || placement.members.iter().all(MemberRow::is_writable) {
            continue;
        }
        let container = keys::container_of_key(&key)?;
        if let Some(members) = settle(view, container, &row, placement, is_up)? {
            let floor = tables::floor(view, container.disk)?;
            let fence = standing_fence(floor.as_ref(), Some(&row));
            commands.push(ShardCommand::Place {
                container,
                generation: fence.map_or(placement.generation, |fence| fence.generation),
                epoch: PlacementEpoch(placement.epoch.0 + 1),
                members,
                layout: Layout::Replicated {
                    copies: placement.copies,
                },
                write_quorum: placement.write_quorum,
                lost: Vec::new(),
            });
        }
    }
    Ok(commands)
}

/// The members without those who may leave; else with one taken back; else nothing.
fn settle(
    view: &dyn View,
    container: ContainerId,
    row: &ContainerRow,
    placement: &PlacementRow,
    is_up: &dyn Fn(StoreId) -> bool,
) -> Result<Option<Vec<PlacementMember>>, StateError> {
    let mut without = placement.clone();
    without.members.retain(MemberRow::is_writable);
    let mut remaining = without.members.iter();
    let filling = remaining.any(|member| member.state == MemberState::Filling);
    // Whether each blob is on enough others takes a walk over all of them: it waits until those who
    // are to take the places have filled, unless their counters tell that enough others have all.
    let walks = !filling || has_quorum_of_whole(&without);
    if walks && is_drained_to(view, container, row.live_blobs, &without)? {
        return Ok(Some(without.view().members));
    }
    let resting = placement
        .members
        .iter()
        .filter(|member| !member.is_writable());
    let returned = resting
        .filter(|member| is_up(member.store))
        .min_by_key(|member| (member.missing, member.store));
    let filling = placement.members.iter();
    let substitute = filling
        .filter(|member| member.state == MemberState::Filling)
        .max_by_key(|member| (member.missing, member.store));
    let (Some(returned), Some(substitute)) = (returned, substitute) else {
        return Ok(None);
    };
    if returned.missing >= substitute.missing {
        return Ok(None);
    }
    let mut members = placement.view().members;
    for member in &mut members {
        if member.store == returned.store {
            member.state = MemberState::Filling;
        } else if member.store == substitute.store {
            member.state = MemberState::Resting;
        }
    }
    Ok(Some(members))
}
