//! What each node or store holds of a disk in a shard, summed from its container rows by pages.

use std::collections::BTreeMap;

use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Knob, VirtualDiskId};
use hedgerow_protocol::ShardReply;

use super::keys;
use super::moving::Own;
use super::rows::{ContainerRow, MemberRow};
use crate::fields::after_prefix;
use crate::state::{StateError, View};

/// Container rows summed for one answer: a few milliseconds in which the replica applies nothing.
const COPIES_PAGE_ROWS: usize = 4096;

/// One page of sums, for each node or each store.
struct Sums<K> {
    containers: u64,
    /// The containers of each, and their stored bytes.
    held: BTreeMap<K, (u64, u64)>,
    next: Option<ContainerIndex>,
}

/// Answers `Copies`.
pub(crate) fn page(
    view: &dyn View,
    family: FamilyId,
    disk: VirtualDiskId,
    after: Option<ContainerIndex>,
) -> Result<ShardReply, StateError> {
    let sums = sum(view, (family, disk), after, |member| member.node)?;
    let held = sums.held.into_iter();
    Ok(ShardReply::Copies {
        containers: sums.containers,
        held: held.map(|(node, sum)| (node, sum.0, sum.1)).collect(),
        next: sums.next,
    })
}

/// Answers `StoreCopies`.
pub(crate) fn by_store(
    view: &dyn View,
    family: FamilyId,
    disk: VirtualDiskId,
    after: Option<ContainerIndex>,
) -> Result<ShardReply, StateError> {
    let sums = sum(view, (family, disk), after, |member| member.store)?;
    let held = sums.held.into_iter().map(|(store, sum)| (store, sum.1));
    Ok(ShardReply::StoreCopies(held.collect(), sums.next))
}

/// Sums the containers of `disk` that follow `after`, by the `holder` of each member.
fn sum<K: Ord>(
    view: &dyn View,
    (family, disk): (FamilyId, VirtualDiskId),
    after: Option<ContainerIndex>,
    holder: fn(&MemberRow) -> K,
) -> Result<Sums<K>, StateError> {
    let from = after.map(|index| {
        let last = ContainerId {
            family,
            disk: VirtualDiskId(u64::MAX),
            index,
        };
        after_prefix(&keys::container(last))
    });
    let own = Own::of(view)?;
    let mut held = BTreeMap::<K, (u64, u64)>::new();
    let (mut containers, mut rows, mut last, mut next) = (0, 0, None, None);
    super::tables::walk_containers(view, (family, disk), from, |(key, value)| {
        let container = keys::container_of_key(key)?;
        // A container and its companions are on one page.
        if rows >= Knob::UsagePage.of(COPIES_PAGE_ROWS) && last != Some(container.index) {
            next = last;
            return Ok(false);
        }
        let row = ContainerRow::decode(value)?;
        if let Some(placement) = row
            .placement
            .filter(|it| own.has(container) && !it.members.is_empty())
        {
            containers += 1;
            // A node can have a resting member beside another: that is one copy.
            let mut bytes = BTreeMap::<K, u64>::new();
            for member in &placement.members {
                *bytes.entry(holder(member)).or_default() +=
                    row.stored_bytes.saturating_sub(member.missing_bytes);
            }
            for (key, bytes) in bytes {
                let sum = held.entry(key).or_default();
                *sum = (sum.0 + 1, sum.1 + bytes);
            }
        }
        rows += 1;
        last = Some(container.index);
        Ok(true)
    })?;
    Ok(Sums {
        containers,
        held,
        next,
    })
}
