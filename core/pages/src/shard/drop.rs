//! DROP: a deleted disk leaves, in bounded steps.
//!
//! Order of a container: the map entries, rows and history of the disk's layers, then what is kept
//! of its writers, then its members are retired and the container is gone. The floor stays for
//! ever: it refuses late commands and answers for blobs that an HBlock finds later.
//! A container whose blobs another disk's layers still name keeps them and its members.
//! So does one with pins, as an *orphan*: the drop finishes without it, and its last unpin removes it.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, FamilyId, Knob, LayerId, PlacementEpoch, VirtualDiskId};
use hedgerow_protocol::{Retention, ShardOutcome, ShardRefusal};

use super::apply::{Apply, Stop};
use super::blobs::delete_rows;
use super::fence::delete_floor;
use super::history::{changes, pruned, row};
use super::map::{self, Entry, LayerAt};
use super::moving::Own;
use super::rows::ContainerRow;
use super::{keys, partition, place, staging, tables};

/// Rows that one step removes: as much work as a large commit.
const DROP_STEP_ROWS: usize = 512;

/// Layers of one disk in one command.
const LAYERS_MAX: usize = 4096;

/// DROP.
pub(super) fn drop_step(
    apply: &mut Apply<'_>,
    disk: VirtualDiskId,
    family: FamilyId,
    layers: &[LayerId],
) -> Result<ShardOutcome, Stop> {
    if layers.len() > LAYERS_MAX {
        return Err(Stop::Refused(ShardRefusal::Malformed {
            reason: format!("more than {LAYERS_MAX} layers in one step"),
        }));
    }
    if !active(Mutant::DropWithoutFloor) {
        delete_floor(apply, disk)?;
    }
    apply.set_retention(disk, Retention::default())?;
    pruned::forget(apply, disk)?;
    apply.write_back()?;
    let own = Own::of(apply.view())?;
    let mut containers = Vec::new();
    tables::walk_containers(apply.view(), (family, disk), None, |(key, value)| {
        let container = keys::container_of_key(key)?;
        if own.has(container) {
            let row = ContainerRow::decode(value)?;
            containers.extend((!row.sharing.is_orphan).then_some((container, row)));
        }
        Ok(containers.len() <= Knob::DropStep.of(DROP_STEP_ROWS))
    })?;
    let mut budget = Knob::DropStep.of(DROP_STEP_ROWS);
    for (container, row) in containers {
        staging::discard(apply, container)?;
        drop_map(apply, (container.home(), &row), layers, &mut budget)?;
        if budget == 0 {
            return Ok(ShardOutcome::Dropped { finished: false });
        }
        // Rows of this container may have changed while its map went.
        let row = apply.container(container)?.unwrap_or(row);
        let is_dropped = row.is_unused() || row.sharing.has_pins();
        if is_dropped && !drop_container(apply, container, row, &mut budget)? {
            return Ok(ShardOutcome::Dropped { finished: false });
        }
    }
    Ok(ShardOutcome::Dropped { finished: true })
}

fn drop_map(
    apply: &mut Apply<'_>,
    (container, row): (ContainerId, &ContainerRow),
    layers: &[LayerId],
    budget: &mut usize,
) -> Result<(), Stop> {
    let stays = row.sharing.has_pins();
    for layer in layers {
        let at = LayerAt {
            family: container.family,
            index: container.index,
            layer: *layer,
        };
        let entries = map::page_of(apply.view(), at, *budget)?;
        *budget -= entries.len();
        for entry in entries {
            map::delete_entry(apply, container, at, &entry)?;
            release(apply, container, stays, &entry)?;
        }
        let kept = row::page_of(apply.view(), at, *budget)?;
        *budget -= kept.len();
        for row in kept {
            row.delete(apply, at)?;
            release(apply, container, stays, &row.entry)?;
        }
        partition::history::drop_rows(apply, at, budget)?;
        if *budget > 0 {
            *budget -= delete_rows(apply, &changes::prefix(at), *budget)?;
        }
        if *budget == 0 {
            return Ok(());
        }
    }
    Ok(())
}

fn release(
    apply: &mut Apply<'_>,
    container: ContainerId,
    stays: bool,
    entry: &Entry,
) -> Result<(), Stop> {
    if let Some((owner, span)) = entry.owned_span() {
        // The container's own names are freed with it, unless it stays; those of others are collected.
        let own = owner.container().home() == container;
        apply.release_blocks(owner, &[span], stays || !own)?;
        if !own {
            apply.note_change(owner.container())?;
        }
    }
    Ok(())
}

/// Removes the rest of a container that holds nothing, or makes an orphan of one with pins; answers
/// whether the step goes on.
fn drop_container(
    apply: &mut Apply<'_>,
    container: ContainerId,
    mut row: ContainerRow,
    budget: &mut usize,
) -> Result<bool, Stop> {
    apply.write_back()?;
    let stays = row.sharing.has_pins();
    let free = (!stays).then(|| keys::free_of(container));
    let kept = [keys::marks_of(container), keys::holes_of(container)];
    for prefix in free.into_iter().chain(kept) {
        *budget -= delete_rows(apply, &prefix, *budget)?;
        if *budget == 0 {
            return Ok(false);
        }
    }
    if stays {
        row.sharing.is_orphan = true;
        apply.set_container(container, Some(row));
    } else {
        remove_container(apply, container, &row)?;
    }
    apply.write_back()?;
    *budget -= 1;
    Ok(*budget > 0)
}

/// Retires the members of a deleted disk's container, and removes its row. Names that are still
/// free are collected as usual.
pub(super) fn remove_container(
    apply: &mut Apply<'_>,
    container: ContainerId,
    row: &ContainerRow,
) -> Result<(), Stop> {
    if let Some(placement) = &row.placement
        && !active(Mutant::DropKeepsMembers)
    {
        let left = PlacementEpoch(placement.epoch.0 + 1);
        for member in &placement.members {
            apply.untell(member.store, member.placed)?;
            apply.delete(&keys::sweep(member.store, container))?;
            place::retire(apply, container, member.store, left)?;
        }
    }
    apply.set_container(container, None);
    Ok(())
}
