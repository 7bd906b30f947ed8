//! Makes a companion's placement agree with the fragments that have survived.
//!
//! Invariants: each position has exactly one writable member, and no node has two; a fragment counts only
//! at a member of its position; a blob with fewer than k such positions has no copy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, ContainerId, NodeId, PlacementEpoch, Scheme, StoreId};
use hedgerow_protocol::{GrainSet, MemberState, StoredFragment};

use super::holders::new_member;
use super::{Backlog, DiskRules, Found, Stores};
use crate::placement::MEMBERS_MAX;
use crate::shard::apply::Apply;
use crate::shard::loss::is_read_quorum;
use crate::shard::rows::{ContainerRow, MemberRow, PlacementRow};
use crate::shard::tables;
use crate::state::StateError;

/// How many fragments of live and unmapped blobs each store has at each position.
type Counts = BTreeMap<(StoreId, u8), u64>;

/// A member of the new placement.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    store: StoreId,
    node: NodeId,
    position: u8,
    is_writable: bool,
}

impl Candidate {
    fn join(&self, row: &mut ContainerRow) -> MemberRow {
        let state = match self.is_writable {
            true => MemberState::Active,
            false => MemberState::Resting,
        };
        MemberRow {
            position: self.position,
            ..new_member(row, self.store, self.node, state)
        }
    }
}

/// Places `companion`, adds its decodable blobs to the copies of `found`, and its `unmapped` blobs to
/// `backlog`. All members get new slots, and hold nothing until the container is settled.
pub(super) fn place(
    apply: &mut Apply<'_>,
    (companion, disk): (ContainerId, Option<&DiskRules>),
    (found, stores): (&mut Found, &Stores),
    unmapped: &BTreeSet<BlobName>,
    backlog: &mut Backlog,
) -> Result<(), StateError> {
    let scheme = companion.scheme().expect("a companion has a scheme");
    let own = found
        .fragments
        .iter()
        .filter(|(name, _)| name.container == companion);
    let mut row = apply.container(companion)?.unwrap_or_default();
    let (former, epoch, generation) = match (row.placement.take(), disk) {
        (Some(former), _) => (former.members, former.epoch, former.generation),
        (None, Some(disk)) if own.clone().next().is_some() => {
            (Vec::new(), PlacementEpoch(0), disk.record.generation)
        }
        (None, _) => return Ok(()),
    };
    let mut counts = Counts::new();
    for (name, held) in own.clone() {
        if unmapped.contains(name) || tables::blob(apply.view(), *name)?.is_some() {
            for (store, fragment) in held {
                *counts.entry((*store, fragment.position)).or_default() += 1;
            }
        }
    }
    let chosen = match former.is_empty() && counts.is_empty() {
        true => Vec::new(),
        false => choose(scheme, candidates(&former, &counts, stores), stores),
    };
    let placeholders = chosen
        .iter()
        .filter(|it| it.store == placeholder(it.position));
    backlog.placeholders.extend(placeholders.map(|it| it.store));
    let placement = PlacementRow {
        // Stores may have seen later epochs. They forget them when they enter the new cluster.
        epoch: PlacementEpoch(epoch.0 + 1),
        generation,
        copies: 0,
        write_quorum: scheme.width(),
        members: chosen.iter().map(|it| it.join(&mut row)).collect(),
    };
    let lost = lost_fragments_max(scheme, &placement, stores);
    for (name, held) in own {
        let holder = |(store, fragment): &(StoreId, StoredFragment)| {
            placement
                .member(*store)
                .filter(|member| member.position == fragment.position)
        };
        let holders = held.iter().filter_map(holder);
        if is_read_quorum(companion, holders.clone()) {
            let whole = holders.map(|member| (member.store, GrainSet::default()));
            found.copies.insert(*name, whole.collect());
            backlog.names.extend(unmapped.get(name));
        } else if held.len() + lost >= usize::from(scheme.width()) {
            // A commit needs all fragments, and those that are missing may be on lost stores.
            backlog.unreadable.extend(unmapped.get(name));
        } else {
            backlog.abandoned.extend(unmapped.get(name));
        }
    }
    row.placement = Some(placement);
    apply.set_container(companion, Some(row));
    Ok(())
}

/// The former members and the survivors with fragments, each at the position of most of its fragments. The
/// best come first.
fn candidates(former: &[MemberRow], counts: &Counts, stores: &Stores) -> Vec<Candidate> {
    // The reconciler would never take a store for failed that the root has not heard of.
    let is_known = |it: &&MemberRow| {
        stores.surviving.contains_key(&it.store)
            || stores.lost.contains_key(&it.store)
            || stores.surviving.values().any(|node| *node == it.node)
    };
    let members = former.iter().filter(is_known).map(|it| Candidate {
        store: it.store,
        node: stores.surviving.get(&it.store).copied().unwrap_or(it.node),
        position: it.position,
        is_writable: it.is_writable(),
    });
    let holders = counts.keys().map(|&(store, position)| Candidate {
        store,
        node: stores.surviving[&store],
        position,
        is_writable: false,
    });
    let count = |it: &Candidate| counts.get(&(it.store, it.position)).copied().unwrap_or(0);
    let (mut all, mut seen) = (Vec::from_iter(members.chain(holders)), BTreeSet::new());
    all.sort_by_key(|it| Reverse(count(it)));
    all.retain(|it| seen.insert(it.store));
    all.sort_by_key(|it| (count(it) == 0, !it.is_writable));
    all
}

/// Makes the best candidate of each position writable, and rests the others. A lost store takes a position
/// without a candidate, so that the reconciler replaces it.
fn choose(scheme: Scheme, mut members: Vec<Candidate>, stores: &Stores) -> Vec<Candidate> {
    let (mut vacant, mut nodes) = (BTreeSet::from_iter(0..scheme.width()), BTreeSet::new());
    for member in &mut members {
        member.is_writable = vacant.contains(&member.position) && nodes.insert(member.node);
        if member.is_writable {
            vacant.remove(&member.position);
        }
    }
    members.retain(|it| it.is_writable || stores.surviving.contains_key(&it.store));
    for position in vacant {
        let mut lost = stores.lost.iter().map(|(store, node)| (*store, *node));
        let is_free = |(store, node): &(StoreId, NodeId)| {
            members.iter().all(|it| it.store != *store) && nodes.insert(*node)
        };
        let unknown = placeholder(position);
        let (store, node) = lost.find(is_free).unwrap_or((unknown, NodeId(unknown.0)));
        members.push(Candidate {
            store,
            node,
            position,
            is_writable: true,
        });
    }
    members.sort_by_key(|it| if it.is_writable { it.position } else { u8::MAX });
    members.truncate(MEMBERS_MAX);
    members
}

/// Stands for the lost store at `position` if the root knows too few. Its node has the same number.
fn placeholder(position: u8) -> StoreId {
    StoreId(u64::MAX - 1 - u64::from(position))
}

/// How many fragments of one blob the lost nodes and pools may have had.
fn lost_fragments_max(scheme: Scheme, placement: &PlacementRow, stores: &Stores) -> usize {
    let members = placement.members.iter();
    let surviving = members.filter(|it| stores.surviving.contains_key(&it.store));
    let positions = BTreeSet::from_iter(surviving.map(|it| it.position));
    let lost_nodes = BTreeSet::from_iter(stores.lost.values());
    lost_nodes
        .len()
        .max(usize::from(scheme.width()) - positions.len())
}
