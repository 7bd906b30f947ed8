//! CONFIRM, HANDLED and COLLECT: who holds a blob, and when it is freed.
//!
//! Invariants: a CONFIRM counts only under the present epoch and for a present member; only names
//! that nothing refers to and that can no longer be committed are collected. A collected name is
//! below its writer's L, or its writer is fenced and has no open range: either is remembered for good, and COMMIT refuses
//! both. Dead grains are told only of such a name too, so a retry or a recovery finds whole copies.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, PlacementEpoch, Sequence, StoreId, WriterId};
use hedgerow_protocol::{BlobGrains, NAMES_MAX, NameState, ShardOutcome, ShardRefusal};

use super::apply::{Apply, Stop};
use super::keys::{self, Position};
use super::moving::Own;
use super::query::FULL_LISTING;
use super::rows::{CollectedRow, ContainerRow, FloorRow, StoreRow};
use super::tables::{self, highest_writer, standing_fence};
use crate::fields::after_prefix;
use crate::state::{StateError, View};

/// Rows that a store's collected feed may hold: about a day of one store's deletions. A store that
/// is further behind is told to check every name that it holds.
const COLLECTED_ROWS_MAX: u32 = 65_536;

/// Rows that are looked at for the oldest one that may go. The first may, but in a shard that hands
/// its older half over; its feed is then longer for a while.
const OLDEST_ROWS: usize = 64;

/// Rows that one HANDLED forgets; the next one goes on.
const HANDLED_STEP_ROWS: usize = 1024;

fn too_many_names() -> Stop {
    Stop::Refused(ShardRefusal::Malformed {
        reason: format!("more than {NAMES_MAX} names"),
    })
}

/// CONFIRM. Without names it is a step of the store's sweep.
pub(super) fn confirm(
    apply: &mut Apply<'_>,
    store: StoreId,
    names: &[(BlobName, PlacementEpoch)],
) -> Result<ShardOutcome, Stop> {
    if names.len() > NAMES_MAX {
        return Err(too_many_names());
    }
    let (mut known, mut trimmed) = (Vec::with_capacity(names.len()), Vec::new());
    for (name, epoch) in names {
        known.push(confirm_one(apply, store, (*name, *epoch), &mut trimmed)?);
    }
    // The new copies may have grains that died before they came.
    trimmed.sort_unstable();
    for names in trimmed.chunk_by(|a, b| (a.container, a.writer) == (b.container, b.writer)) {
        let news = CollectedRow {
            container: names[0].container,
            writer: names[0].writer,
            sequences: names.iter().map(|name| name.sequence).collect(),
            is_trim: true,
        };
        tell_collected(apply, store, &news)?;
    }
    apply.sweep_step(store)?;
    Ok(ShardOutcome::Confirmed(known))
}

fn confirm_one(
    apply: &mut Apply<'_>,
    store: StoreId,
    (name, epoch): (BlobName, PlacementEpoch),
    trimmed: &mut Vec<BlobName>,
) -> Result<bool, StateError> {
    if !apply.owns(name.container) {
        return Ok(false);
    }
    let Some(mut blob) = tables::blob(apply.view(), name)? else {
        return Ok(false);
    };
    let Some(mut row) = apply.container(name.container)? else {
        return Ok(false);
    };
    let Some(placement) = row.placement.as_mut() else {
        return Ok(false);
    };
    let standing: Vec<u32> = placement.members.iter().map(|member| member.slot).collect();
    if placement.epoch != epoch {
        let member = placement.member(store);
        let is_news = member.is_some_and(|member| !blob.is_held_by(member.slot));
        if !(is_news && active(Mutant::ConfirmUnderAnyEpoch)) {
            return Ok(false);
        }
    }
    let Some(member) = placement.member_mut(store) else {
        return Ok(false);
    };
    if blob.is_held_by(member.slot) {
        return Ok(true);
    }
    member.lacks_no_more(&blob);
    blob.holders.retain(|slot| standing.contains(slot));
    blob.holders.push(member.slot);
    if active(Mutant::ConfirmForAll) {
        blob.holders = standing;
    }
    apply.set_container(name.container, Some(row));
    apply.unlist(&mut blob, store)?;
    apply.put(&keys::blob(name), &blob.encode())?;
    if blob.trimmed().is_some() && apply.view().get(&keys::free(name))?.is_none() {
        trimmed.push(name);
    }
    Ok(true)
}

/// HANDLED.
pub(super) fn handled(
    apply: &mut Apply<'_>,
    store: StoreId,
    index: u64,
) -> Result<ShardOutcome, Stop> {
    // A position within a full listing: nothing up to it may be forgotten yet.
    if index & FULL_LISTING == 0 {
        let index = index.min(apply.index());
        let mut row = tables::store(apply.view(), store)?;
        row.handled = row.handled.max(index);
        let from = keys::collected(store, Position::default());
        let to = keys::collected(
            store,
            Position {
                index: index + 1,
                sub: 0,
            },
        );
        let own = Own::of(apply.view())?;
        for (key, value) in apply
            .view()
            .scan(&from, &to, Knob::ForgetStep.of(HANDLED_STEP_ROWS))?
        {
            // What moves to another shard stands still, and is cleared as a whole.
            if own.has_row(&key, &value)? {
                apply.delete(&key)?;
                row.collected -= 1;
            }
        }
        apply.put(&keys::store(store), &row.encode())?;
    }
    apply.sweep_step(store)?;
    Ok(ShardOutcome::Done)
}

/// What is known of `name`, and whether it may be collected.
pub(super) fn name_state(
    view: &dyn View,
    floor: Option<&FloorRow>,
    row: Option<&ContainerRow>,
    name: BlobName,
    low_water: Sequence,
) -> Result<NameState, StateError> {
    Ok(match view.get(&keys::blob(name))? {
        Some(_) => NameState::Live,
        None => state_without_blob(floor, row, name, low_water),
    })
}

/// The state that `name` has once nothing refers to it. `row` is that of its home.
pub(super) fn state_without_blob(
    floor: Option<&FloorRow>,
    row: Option<&ContainerRow>,
    name: BlobName,
    low_water: Sequence,
) -> NameState {
    if floor.is_some_and(|floor| floor.deleted) {
        return NameState::Collected;
    }
    let Some(row) = row else {
        return NameState::Unknown;
    };
    if name.writer > highest_writer(floor, Some(row)) || name.sequence.0 == 0 {
        return NameState::Unknown;
    }
    let admitted = standing_fence(floor, Some(row)).is_some_and(|fence| fence.admits(name.writer));
    let is_staged = (row.open_range()).is_some_and(|range| range.id.writer == name.writer);
    if (admitted || is_staged)
        && name.sequence >= low_water
        && !active(Mutant::PendingNameCollected)
    {
        return NameState::Pending;
    }
    NameState::Collected
}

/// What is left of those of `names` that live on with dead grains.
pub(super) fn live_grains(
    view: &dyn View,
    names: impl Iterator<Item = BlobName>,
) -> Result<Vec<BlobGrains>, StateError> {
    let mut found = Vec::new();
    for blob in names {
        if let Some(row) = tables::blob(view, blob)?
            && let Some(counts) = row.trimmed()
        {
            let grains = counts.live();
            found.push(BlobGrains { blob, grains });
        }
    }
    Ok(found)
}

/// COLLECT.
pub(super) fn collect(
    apply: &mut Apply<'_>,
    container: ContainerId,
    writer: WriterId,
    sequences: &[Sequence],
) -> Result<ShardOutcome, Stop> {
    if sequences.len() > NAMES_MAX {
        return Err(too_many_names());
    }
    let floor = apply.floor(container.disk)?;
    let row = apply.container(container.home())?;
    let low_water = apply.marks(container, writer)?.low_water();
    let (mut collected, mut trimmed) = (Vec::new(), Vec::new());
    for sequence in sequences {
        let name = BlobName {
            container,
            writer,
            sequence: *sequence,
        };
        if state_without_blob(floor.as_ref(), row.as_ref(), name, low_water) != NameState::Collected
        {
            continue;
        }
        let key = keys::free(name);
        if apply.view().get(&keys::blob(name))?.is_none() {
            collected.push(*sequence);
        } else if apply.view().get(&key)?.is_some() {
            trimmed.push(*sequence);
        } else {
            continue;
        }
        apply.delete(&key)?;
    }
    let placement = apply.container(container)?.and_then(|row| row.placement);
    for (sequences, is_trim) in [(collected.clone(), false), (trimmed, true)] {
        if sequences.is_empty() || active(Mutant::CollectionNotTold) {
            continue;
        }
        let news = CollectedRow {
            container,
            writer,
            sequences,
            is_trim,
        };
        for member in placement.iter().flat_map(|placement| &placement.members) {
            tell_collected(apply, member.store, &news)?;
        }
    }
    Ok(ShardOutcome::Collected(collected))
}

/// Adds to the collected feed of `store`; a full feed loses its oldest row and remembers that.
fn tell_collected(
    apply: &mut Apply<'_>,
    store: StoreId,
    news: &CollectedRow,
) -> Result<(), StateError> {
    let mut row: StoreRow = tables::store(apply.view(), store)?;
    if row.collected >= Knob::CollectedFeed.of(COLLECTED_ROWS_MAX) {
        let from = keys::collected(store, Position::default());
        let [_, (_, to)] = keys::feed_from(store, 0);
        let own = Own::of(apply.view())?;
        let mut oldest = None;
        for (key, value) in apply.view().scan(&from, &to, OLDEST_ROWS)? {
            if own.has_row(&key, &value)? {
                oldest = Some(key);
                break;
            }
        }
        if let Some(key) = oldest {
            row.dropped = keys::feed_position(&key)?.index;
            row.collected -= 1;
            apply.delete(&key)?;
        }
    }
    let position = apply.position();
    apply.put(&keys::collected(store, position), &news.encode())?;
    row.collected += 1;
    apply.put(&keys::store(store), &row.encode())
}

/// Deletes up to `budget` rows whose key begins with `prefix`; answers how many there were.
pub(super) fn delete_rows(
    apply: &mut Apply<'_>,
    prefix: &[u8],
    budget: usize,
) -> Result<usize, StateError> {
    let rows = apply.view().scan(prefix, &after_prefix(prefix), budget)?;
    for (key, _) in &rows {
        apply.delete(key)?;
    }
    Ok(rows.len())
}
