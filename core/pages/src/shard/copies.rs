//! What each node holds of a disk in a shard, summed from its container rows one page at a time.

use std::collections::BTreeMap;

use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Knob, NodeId, VirtualDiskId};
use hedgerow_protocol::ShardReply;

use super::keys;
use super::moving::Own;
use super::rows::ContainerRow;
use super::tables::walk;
use crate::fields::after_prefix;
use crate::{StateError, View};

/// Container rows summed for one answer: a few milliseconds in which the replica applies nothing.
const COPIES_PAGE_ROWS: usize = 4096;

/// Sums the containers of `disk` that follow `after`.
pub(crate) fn page(
    view: &dyn View,
    family: FamilyId,
    disk: VirtualDiskId,
    after: Option<ContainerIndex>,
) -> Result<ShardReply, StateError> {
    let from = after.map(|index| {
        let last = ContainerId {
            family,
            disk: VirtualDiskId(u64::MAX),
            index,
        };
        after_prefix(&keys::container(last))
    });
    let own = Own::of(view)?;
    let mut held = BTreeMap::<NodeId, (u64, u64)>::new();
    let (mut containers, mut rows, mut last, mut next) = (0, 0, None, None);
    walk(view, &keys::containers_of(family), from, |(key, value)| {
        let container = keys::container_of_key(key)?;
        if container.disk.home() != disk {
            return Ok(true);
        }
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
            let mut bytes = BTreeMap::<NodeId, u64>::new();
            for member in &placement.members {
                *bytes.entry(member.node).or_default() +=
                    row.stored_bytes.saturating_sub(member.missing_bytes);
            }
            for (node, bytes) in bytes {
                let sum = held.entry(node).or_default();
                *sum = (sum.0 + 1, sum.1 + bytes);
            }
        }
        rows += 1;
        last = Some(container.index);
        Ok(true)
    })?;
    let held = held.into_iter().map(|(node, sum)| (node, sum.0, sum.1));
    Ok(ShardReply::Copies {
        containers,
        held: held.collect(),
        next,
    })
}
