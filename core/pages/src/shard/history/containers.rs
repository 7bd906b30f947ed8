//! Finding a disk's containers among those of its family.
//!
//! Invariant: each container index costs one seek, however many clones have a container there.

use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Knob, VirtualDiskId};
use hedgerow_protocol::{CHAIN_LAYERS_MAX, HistoryAnswer};

use crate::fields::after_prefix;
use crate::shard::apply::Stop;
use crate::shard::attempt::malformed;
use crate::shard::keys;
use crate::state::{StateError, View};

/// Most disks of one question: those of two chains.
const DISKS_MAX: usize = 2 * CHAIN_LAYERS_MAX;

/// Rows read for one answer: a few milliseconds in which the replica applies nothing.
const INDICES_PAGE_READS: usize = 4096;

/// The first index from `from` on at which any disk of `family` has a container.
pub(in crate::shard) fn next_index(
    view: &dyn View,
    family: FamilyId,
    from: ContainerIndex,
) -> Result<Option<ContainerIndex>, StateError> {
    let from = keys::container(ContainerId {
        family,
        disk: VirtualDiskId(0),
        index: from,
    });
    let end = after_prefix(&keys::containers_of(family));
    let found = view.scan(&from, &end, 1)?.pop();
    found
        .map(|(key, _)| Ok(keys::container_of_key(&key)?.index))
        .transpose()
}

/// The index that follows `index`, if there is one.
pub(super) fn after(index: ContainerIndex) -> Option<ContainerIndex> {
    index.0.checked_add(1).map(ContainerIndex)
}

/// Answers a page of the indices at which one of `disks` has a container. Like the list of a disk's
/// containers, it includes those that move to another shard until they are cleared.
pub(super) fn indices(
    view: &dyn View,
    family: FamilyId,
    disks: &[VirtualDiskId],
    from: ContainerIndex,
) -> Result<HistoryAnswer, Stop> {
    if !(1..=DISKS_MAX).contains(&disks.len()) {
        let reason = format!("{} disks: ask for 1 to {DISKS_MAX}", disks.len());
        return Err(malformed(reason).into());
    }
    let (mut found, mut next, mut reads) = (Vec::new(), Some(from), 0);
    while let Some(from) = next.filter(|_| reads < Knob::ContainersPage.of(INDICES_PAGE_READS)) {
        next =
            next_index(view, family, from)?.filter(|index| *index != hedgerow_protocol::LOG_INDEX);
        let Some(index) = next else { break };
        reads += 1;
        for &disk in disks {
            reads += 1;
            let container = ContainerId {
                family,
                disk,
                index,
            };
            if view.get(&keys::container(container))?.is_some() {
                found.push(index);
                break;
            }
        }
        next = after(index);
    }
    Ok(HistoryAnswer::Indices { found, next })
}
