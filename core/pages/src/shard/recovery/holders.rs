//! Makes a container's placement and holders agree with the copies that have survived.
//!
//! Invariants: every survivor that has a blob of the container is a member, so none drops its copies as
//! a stranger's; lost members stay, so the write quorum does, until the reconciler replaces them.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, NodeId, PlacementEpoch, StoreId};
use hedgerow_protocol::{GrainSet, MemberState, Pin};

use super::{Copies, DiskRules, Found, edit};
use crate::fields::after_prefix;
use crate::placement::MEMBERS_MAX;
use crate::shard::apply::Apply;
use crate::shard::coding::Ages;
use crate::shard::damage::pins_of;
use crate::shard::dedup::references::Owner;
use crate::shard::keys::{self, Position};
use crate::shard::loss::{self, Missing};
use crate::shard::rows::{BlobRow, ContainerRow, FeedRow, MemberRow, PlacementRow};
use crate::shard::tables::PAGE_ROWS;
use crate::state::{StateError, Update, View};

/// The stores of a recovery, each with its node.
#[derive(Debug, Default)]
pub(crate) struct Stores {
    pub(crate) surviving: BTreeMap<StoreId, NodeId>,
    pub(crate) lost: BTreeMap<StoreId, NodeId>,
}

/// What [`settle`] has found.
#[derive(Debug, Default)]
pub(crate) struct Settled {
    /// An open range had so many lost members that a staged write may be on none of the survivors.
    pub(crate) may_lack_staged_writes: bool,
    /// The pins on blobs that lack grains. Their references are in any shard.
    pub(crate) broken_pins: Vec<(Pin, Missing)>,
}

/// A member that holds none of the blobs of `row`.
pub(super) fn new_member(
    row: &mut ContainerRow,
    store: StoreId,
    node: NodeId,
    state: MemberState,
) -> MemberRow {
    row.next_slot += 1;
    MemberRow {
        store,
        node,
        state,
        position: 0,
        slot: row.next_slot,
        joined: Position::default(),
        missing: row.live_blobs,
        missing_bytes: row.stored_bytes,
        owed: 0,
        placed: Position::default(),
    }
}

/// Makes every survivor with a copy a member. A container that the shard has never placed gets them
/// as its first members, and lost stores up to the replication factor.
pub(super) fn place(
    apply: &mut Apply<'_>,
    (container, disk): (ContainerId, Option<&DiskRules>),
    (found, stores): (&Found, &Stores),
) -> Result<(), StateError> {
    let holders = BTreeSet::from_iter(found.copies.values().flatten().map(|(store, _)| *store));
    let holders = Vec::from_iter(holders.into_iter().map(|it| (it, stores.surviving[&it])));
    let has_blobs =
        !holders.is_empty() || !found.fragments.is_empty() || !found.unreadable.is_empty();
    let mut row = match apply.container(container)? {
        Some(row) => row,
        // Fragments and lost ranges need the row too: a map is found, fenced and dropped by it.
        None if disk.is_some() && has_blobs => ContainerRow::default(),
        None => return Ok(()),
    };
    // The ages are positions in the former cluster's log.
    row.ages = Ages::default();
    let mut placement = row.placement.take().or_else(|| {
        let disk = disk.filter(|_| !holders.is_empty())?;
        Some(first_placement(&mut row, disk, &holders, stores))
    });
    if let Some(placement) = &mut placement {
        for (store, node) in holders {
            if placement.member(store).is_none() && placement.members.len() < MEMBERS_MAX {
                let member = new_member(&mut row, store, node, MemberState::Resting);
                placement.members.push(member);
            }
        }
    }
    row.placement = placement;
    apply.set_container(container, Some(row));
    Ok(())
}

fn first_placement(
    row: &mut ContainerRow,
    disk: &DiskRules,
    holders: &[(StoreId, NodeId)],
    stores: &Stores,
) -> PlacementRow {
    let lost = stores.lost.iter().map(|(store, node)| (*store, *node));
    let mut nodes = BTreeSet::new();
    let members: Vec<MemberRow> = (holders.iter().copied().chain(lost))
        .filter(|(_, node)| nodes.insert(*node))
        .take(disk.record.policy.replication_factor.into())
        .map(|(store, node)| new_member(row, store, node, MemberState::Active))
        .collect();
    let copies = u8::try_from(members.len()).expect("at most the replication factor");
    PlacementRow {
        epoch: PlacementEpoch(1),
        generation: disk.record.generation,
        copies,
        write_quorum: copies / 2 + 1,
        members,
    }
}

/// Takes the survivors' holdings from `copies`, marks what has no copy as lost, closes the open range,
/// and lists the container and its companions in their members' feeds.
pub(crate) fn settle(
    state: &mut dyn Update,
    index: u64,
    container: ContainerId,
    (copies, stores): (&Copies, &Stores),
) -> Result<Settled, StateError> {
    edit(state, index, |apply| {
        let mut settled = Settled::default();
        if let Some(mut row) = apply.container(container)? {
            if let Some(range) = row.open_range() {
                let members = range.members.iter();
                let lost = members.filter(|one| !stores.surviving.contains_key(&one.store));
                settled.may_lack_staged_writes = lost.count() >= usize::from(range.write_quorum);
            }
            row.close_range();
            row.last_change = apply.index();
            apply.set_container(container, Some(row));
        }
        let mut missing = BTreeMap::new();
        for id in std::iter::once(container).chain(container.companions()) {
            let mut row = apply.container(id)?.unwrap_or_default();
            let Some(placement) = &mut row.placement else {
                continue;
            };
            missing.extend(recount(apply, id, placement, (copies, stores))?);
            for member in &mut placement.members {
                member.placed = apply.tell(member.store, FeedRow::Placed(id))?;
                if member.missing > 0 {
                    apply.start_sweep(member.store, id)?;
                }
            }
            apply.set_container(id, Some(row));
        }
        for (owner, lacks) in &missing {
            if let Owner::Blob(name) = owner {
                let pins = pins_of(apply.view(), *name)?.into_iter();
                (settled.broken_pins).extend(pins.map(|pin| (pin, lacks.clone())));
            }
        }
        if !missing.is_empty() {
            mark_all(apply, container, &missing)?;
        }
        Ok(settled)
    })
}

/// Marks what is `missing` as lost, in every layer at the index of `container`.
pub(super) fn mark_all(
    apply: &mut Apply<'_>,
    container: ContainerId,
    missing: &BTreeMap<Owner, Missing>,
) -> Result<(), StateError> {
    let judge = |_: &dyn View, owner| Ok(missing.get(&owner).cloned());
    let mut cursor = Some(Vec::new());
    while let Some(from) = cursor {
        cursor = loss::step(apply, (container, &from), &judge)?;
    }
    Ok(())
}

/// Rewrites the holders of each blob and the members' counters. Returns what has no copy.
fn recount(
    apply: &mut Apply<'_>,
    container: ContainerId,
    placement: &mut PlacementRow,
    (copies, stores): (&Copies, &Stores),
) -> Result<BTreeMap<Owner, Missing>, StateError> {
    let joined = apply.position();
    for member in &mut placement.members {
        (member.missing, member.missing_bytes, member.joined) = (0, 0, joined);
    }
    let (mut from, mut missing) = (keys::blobs_of(container), BTreeMap::new());
    let end = after_prefix(&from);
    loop {
        let page = apply.view().scan(&from, &end, PAGE_ROWS)?;
        let Some((last, _)) = page.last() else { break };
        from = after_prefix(last);
        for (key, value) in &page {
            let (name, mut blob) = (keys::name_of_key(key)?, BlobRow::decode(value)?);
            let held = copies.get(&name).map_or(&[][..], Vec::as_slice);
            let (holders, lacks) = best_copies(&blob, placement, held);
            if !active(Mutant::RecoveryTrustsHolders) {
                missing.extend(lacks.map(|lacks| (Owner::Blob(name), lacks)));
                let holds = |member: &&MemberRow| match stores.surviving.get(&member.store) {
                    Some(_) => holders.contains(&member.store),
                    // A pool that opens again may have had another position meanwhile.
                    None => container.scheme().is_none() && blob.is_held_by(member.slot),
                };
                let members = placement.members.iter();
                blob.holders = members.filter(holds).map(|member| member.slot).collect();
            }
            blob.listed.clear();
            let members = placement.members.iter_mut();
            for member in members.filter(|member| !blob.is_held_by(member.slot)) {
                member.lacks(blob.stored_bytes);
            }
            if blob.encode() != *value {
                apply.put(key, &blob.encode())?;
            }
        }
    }
    for member in &mut placement.members {
        member.owed = member.missing;
        if member.is_writable() {
            member.state = MemberState::Filling;
            member.settle();
        }
    }
    Ok(missing)
}

/// The members whose copies lack the least of the blob's live grains, and what they lack.
fn best_copies(
    blob: &BlobRow,
    placement: &PlacementRow,
    held: &[(StoreId, GrainSet)],
) -> (Vec<StoreId>, Option<Missing>) {
    let live = blob.grains.as_ref().map(|grains| grains.live());
    let lacked = |dropped: &GrainSet| match &live {
        Some(live) => live.without(&live.without(dropped)),
        None => dropped.clone(),
    };
    let held = held
        .iter()
        .filter(|(store, _)| placement.member(*store).is_some());
    let held = Vec::from_iter(held.map(|(store, dropped)| (*store, lacked(dropped))));
    let count = |grains: &&GrainSet| -> u32 { grains.units().map(|it| it.1.0.count_ones()).sum() };
    let Some(least) = held.iter().map(|(_, lacks)| lacks).min_by_key(count) else {
        return (Vec::new(), Some(Missing::All));
    };
    let best = held
        .iter()
        .filter(|(_, lacks)| lacks.without(least).is_empty());
    let lacks = (!least.is_empty()).then(|| Missing::Grains(least.clone()));
    (best.map(|(store, _)| *store).collect(), lacks)
}
