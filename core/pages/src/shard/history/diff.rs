//! Where two chains of views differ.
//!
//! Invariants: blocks count as equal only if both read as zeros, have one version, or refer to the
//! same bytes of one unit, so a change is never missed; equal bytes that were written twice count
//! as changed.

use hedgerow_env::{BlobName, ContainerId, Knob};
use hedgerow_protocol::{ChangedBlocks, LayerView, MapTarget};

use super::chain::{self, Seen};
use super::changes::Changed;
use crate::shard::map::Entry;
use crate::state::{StateError, View};

/// The limit of each of a page's two look-ups: a few milliseconds in which the replica applies
/// nothing.
const DIFF_PAGE_ROWS: usize = 4096;

/// The seeks for one changed range count as so many parts.
const RANGE_PARTS: usize = 8;

/// Blocks in which two chains differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) first: u32,
    pub(super) end: u32,
    /// What the first chain has there, if anything.
    pub(super) old: Option<Entry>,
    /// What the second has there; a hole if it has nothing.
    pub(super) new: MapTarget,
    /// The write whose pin that uses, if it is a reference.
    pub(super) pinned_by: Option<BlobName>,
}

type Equality = fn(Option<Entry>, Option<Entry>) -> bool;

/// One page of a comparison.
pub(super) struct Compared {
    /// Ascending.
    pub(super) differences: Vec<Difference>,
    /// Where the page ends.
    pub(super) end: u32,
    /// Parts that were compared.
    pub(super) parts: usize,
}

/// Compares what `old` and `new` see of a range, as far as `limit` reaches.
pub(super) fn compare(
    view: &dyn View,
    container: ContainerId,
    chains: (&[LayerView], &[LayerView]),
    (first, end): (u32, u32),
    limit: usize,
    is_equal: Equality,
) -> Result<Compared, StateError> {
    let Some(changed) = Changed::between(view, container, chains)? else {
        return compare_all(view, container, chains, (first, end), limit, is_equal);
    };
    let (mut differences, mut reached, mut parts) = (Vec::new(), first, 0);
    while reached < end && parts < limit {
        let Some(range) = changed.next(view, (reached, end))? else {
            reached = end;
            break;
        };
        let compared = compare_all(view, container, chains, range, limit - parts, is_equal)?;
        differences.extend(compared.differences);
        (reached, parts) = (compared.end, parts + compared.parts + RANGE_PARTS);
        // It has read its limit of rows, whether or not they were visible.
        if reached < range.1 {
            break;
        }
    }
    Ok(Compared {
        differences,
        end: reached,
        parts,
    })
}

/// The same, by reading every row of the range.
fn compare_all(
    view: &dyn View,
    container: ContainerId,
    (old, new): (&[LayerView], &[LayerView]),
    (first, end): (u32, u32),
    limit: usize,
    is_equal: Equality,
) -> Result<Compared, StateError> {
    let new = chain::resolve(view, container, new, (first, end), limit)?;
    let old = chain::resolve(view, container, old, (first, new.end), limit)?;
    let (mut old_rest, mut new_rest) = (old.parts.as_slice(), new.parts.as_slice());
    let mut differences = Vec::new();
    let mut first = first;
    while first < old.end {
        let (before, old_end) = at_block(&mut old_rest, first);
        let (after, new_end) = at_block(&mut new_rest, first);
        let end = old_end.min(new_end).min(old.end);
        let [before, after] = [before, after].map(|side| side.map(|one| one.part(first, end)));
        if !is_equal(before, after) {
            differences.push(Difference {
                first,
                end,
                old: before,
                new: target_of(after),
                pinned_by: after.and_then(|part| part.pinned_by),
            });
        }
        first = end;
    }
    Ok(Compared {
        differences,
        end: old.end,
        parts: old.parts.len() + new.parts.len(),
    })
}

/// The part that covers `block`, and the block at which that answer changes. Drops earlier parts.
fn at_block(rest: &mut &[Seen], block: u32) -> (Option<Entry>, u32) {
    while let Some((Seen { entry, .. }, later)) = rest.split_first() {
        if block < entry.first_block {
            return (None, entry.first_block);
        }
        if block < entry.end() {
            return (Some(*entry), entry.end());
        }
        *rest = later;
    }
    (None, u32::MAX)
}

fn target_of(part: Option<Entry>) -> MapTarget {
    part.map_or(MapTarget::Hole, |part| part.target)
}

/// Relocation and flattening change the target and keep the version; a revert does the opposite.
pub(super) fn is_equal(old: Option<Entry>, new: Option<Entry>) -> bool {
    let versions = old.zip(new).map(|(old, new)| (old.version, new.version));
    target_of(old) == target_of(new) || versions.is_some_and(|(old, new)| old == new)
}

/// Two lost ranges have the same target whatever they held, and a copy of the older one may exist.
fn is_unchanged(old: Option<Entry>, new: Option<Entry>) -> bool {
    match old.zip(new) {
        Some((old, new)) if new.target.is_lost() => old.version == new.version,
        _ => is_equal(old, new),
    }
}

/// One page of changed blocks, and where the next begins.
pub(super) fn page(
    view: &dyn View,
    container: ContainerId,
    chains: (&[LayerView], &[LayerView]),
    (first, end): (u32, u32),
) -> Result<(Vec<ChangedBlocks>, Option<u32>), StateError> {
    let compared = compare(
        view,
        container,
        chains,
        (first, end),
        Knob::DiffPage.of(DIFF_PAGE_ROWS),
        is_unchanged,
    )?;
    let mut changed: Vec<ChangedBlocks> = Vec::new();
    for difference in compared.differences {
        let next = ChangedBlocks {
            first_block: difference.first,
            blocks: difference.end - difference.first,
            is_zero: difference.new == MapTarget::Hole,
        };
        match changed.last_mut() {
            Some(last)
                if last.is_zero == next.is_zero
                    && last.first_block + last.blocks == next.first_block =>
            {
                last.blocks += next.blocks;
            }
            _ => changed.push(next),
        }
    }
    Ok((changed, Some(compared.end).filter(|next| *next < end)))
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerIndex, FamilyId, Sequence, VirtualDiskId, WriterId};
    use hedgerow_protocol::Version;

    use super::*;

    #[test]
    fn a_lost_write_over_a_lost_range_is_a_change() {
        let container = ContainerId {
            family: FamilyId(1),
            disk: VirtualDiskId(1),
            index: ContainerIndex(0),
        };
        let [old, new] = [1, 2].map(|writer| Entry {
            first_block: 0,
            blocks: 8,
            target: MapTarget::lost(container),
            version: Version {
                writer: WriterId(writer),
                sequence: Sequence(1),
            },
            pinned_by: None,
        });
        assert!(is_unchanged(Some(old), Some(old)) && !is_unchanged(Some(old), Some(new)));
    }
}
