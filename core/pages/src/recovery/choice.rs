//! Which surviving state gives each part of the containers its rows. Pure.
//!
//! The root and the shards may have survived from either side of a split. Of the states that have all rows
//! of a slot, the narrowest is the newest.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::GroupId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{SLOTS_MAX, ShardRange, ShardTable, SurvivingReplica};

use crate::shard::recovery::Reach;

/// Whether `replicas`, all of one group, prove that `newest` has every committed entry: in each of its
/// sets of voters, every majority has an intact survivor.
pub(super) fn is_complete(newest: &SurvivingReplica, replicas: &[&SurvivingReplica]) -> bool {
    let has_survived =
        |voter: &&_| (replicas.iter()).any(|it| it.is_intact && it.member == **voter);
    let mut sets = newest.voters.iter();
    active(Mutant::MinorityCalledComplete)
        || !newest.voters.is_empty()
            && sets.all(|voters| 2 * voters.iter().filter(has_survived).count() >= voters.len())
}

/// A shard of the new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leaf {
    pub(super) group: GroupId,
    pub(super) range: ShardRange,
    /// The former shard whose rows it gets.
    pub(super) source: Option<GroupId>,
    /// Whether that shard answered for the range. Else another may have changed it since.
    pub(super) is_served: bool,
}

/// The state for `slot`, and whether it answered for it.
fn source_of(
    table: &ShardTable,
    states: &BTreeMap<GroupId, Reach>,
    slot: u32,
) -> Option<(GroupId, bool)> {
    let having = states.iter().filter_map(|(group, reach)| match reach {
        Reach::Range { serves, has } if has.contains_slot(slot) => {
            Some((has.bits, serves.contains_slot(slot), *group))
        }
        _ => None,
    });
    if let Some((_, is_served, group)) = having.max() {
        return Some((group, is_served));
    }
    // A shard that has missed its first split still has what moved: its slot is this one, less high bits.
    let listed = |slot: u32| table.shards[slot as usize % table.shards.len()].group;
    let mut ancestors = (0..=SLOTS_MAX.ilog2())
        .rev()
        .map(|bits| listed(slot % (1 << bits)));
    let group =
        ancestors.find(|group| states.get(group).is_some_and(|it| *it != Reach::Nothing))?;
    (states[&group] == Reach::Unsplit).then_some((group, group == listed(slot)))
}

/// The shards of the new cluster. `table` has some; `states` has each former shard that has survived.
pub(super) fn leaves(table: &ShardTable, states: &BTreeMap<GroupId, Reach>) -> Vec<Leaf> {
    let listed = |slot: u32| table.shards[slot as usize % table.shards.len()].group;
    let (mut open, mut leaves) = (vec![ShardRange::default()], Vec::new());
    while let Some(range) = open.pop() {
        let slots = (range.pattern..1 << SLOTS_MAX.ilog2()).step_by(1 << range.bits);
        let choice = |slot| match source_of(table, states, slot) {
            Some((group, true)) => (group, Some(group), true),
            other => (listed(slot), other.map(|(group, _)| group), false),
        };
        let (group, source, is_served) = choice(range.pattern);
        if slots
            .into_iter()
            .all(|slot| choice(slot) == (group, source, is_served))
        {
            leaves.push(Leaf {
                group,
                range,
                source,
                is_served,
            });
        } else {
            let (stays, moves) = range.halves();
            open.extend([moves, stays]);
        }
    }
    let former = table.shards.iter().map(|shard| shard.group);
    number(&mut leaves, former.chain(states.keys().copied()).collect());
    leaves
}

/// Gives each leaf a group of its own. The highest `former` number stays in use: the next split would
/// otherwise hand it out again, and find its replicas retired.
fn number(leaves: &mut [Leaf], former: BTreeSet<GroupId>) {
    let highest = former.last().copied().unwrap_or_default();
    let wanted = BTreeSet::from_iter(leaves.iter().map(|leaf| leaf.group));
    let unused = former
        .into_iter()
        .rev()
        .filter(|group| !wanted.contains(group));
    let mut spare = unused.chain((highest.0 + 1..).map(GroupId));
    let mut taken = BTreeSet::new();
    for leaf in leaves.iter_mut() {
        if !taken.insert(leaf.group) {
            leaf.group = spare.next().expect("it has no end");
        }
    }
    if let Some(last) = leaves.iter_mut().max_by_key(|leaf| leaf.group) {
        last.group = last.group.max(highest);
    }
    leaves.sort_by_key(|leaf| leaf.group);
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;
    use hedgerow_protocol::{GroupRecord, LogPosition, MemberId};

    use super::*;

    const fn range(bits: u8, pattern: u32) -> ShardRange {
        ShardRange { bits, pattern }
    }

    const fn serves(bits: u8, pattern: u32) -> Reach {
        let (serves, has) = (range(bits, pattern), range(bits, pattern));
        Reach::Range { serves, has }
    }

    /// Each leaf as `GROUP=BITS/PATTERN<SOURCE`, with `?` if it was not served by that.
    fn choose(slots: &[u32], states: &[(u32, Reach)]) -> String {
        let record = |group: &u32| GroupRecord {
            group: GroupId(*group),
            members: Vec::new(),
        };
        let table = ShardTable {
            shards: slots.iter().map(record).collect(),
            ..ShardTable::default()
        };
        let states = states.iter().map(|(group, it)| (GroupId(*group), *it));
        let leaves = leaves(&table, &states.collect()).into_iter().map(|leaf| {
            let (ShardRange { bits, pattern }, group) = (leaf.range, leaf.group.0);
            let source = leaf.source.unwrap_or_default().0;
            let doubt = if leaf.is_served { "" } else { "?" };
            format!("{group}={bits}/{pattern}<{source}{doubt}")
        });
        Vec::from_iter(leaves).join(" ")
    }

    #[test]
    fn each_slot_gets_the_newest_state_that_has_its_rows() {
        let (unsplit, low, high) = (Reach::Unsplit, serves(1, 0), serves(1, 1));
        assert_eq!(choose(&[1], &[(1, unsplit)]), "1=0/0<1");
        assert_eq!(
            choose(&[1, 2], &[(1, unsplit), (2, unsplit)]),
            "1=1/0<1 2=1/1<2"
        );
        // The root, or the old shard, has missed a split.
        assert_eq!(choose(&[1], &[(1, low), (2, high)]), "1=1/0<1 2=1/1<2");
        assert_eq!(
            choose(&[1, 2], &[(1, unsplit), (2, high)]),
            "1=1/0<1 2=1/1<2"
        );
        // The new shard is gone.
        assert_eq!(choose(&[1, 2], &[(1, unsplit)]), "1=1/0<1 2=1/1<1?");
        assert_eq!(choose(&[1], &[(1, low)]), "1=1/0<1 2=1/1<0?");
        let frozen = Reach::Range {
            serves: range(1, 0),
            has: range(0, 0),
        };
        let receiving = [(1, frozen), (2, Reach::Nothing)];
        assert_eq!(choose(&[1], &receiving), "1=1/0<1 2=1/1<1?");
        assert_eq!(choose(&[1], &[(1, frozen), (2, high)]), "1=1/0<1 2=1/1<2");
        // A split that had not frozen anything is abandoned, and its number stays used.
        assert_eq!(
            choose(&[1], &[(1, serves(0, 0)), (2, Reach::Nothing)]),
            "2=0/0<1"
        );
    }

    #[test]
    fn only_intact_survivors_of_every_set_of_voters_prove_anything() {
        let member = |store| MemberId {
            store: StoreId(store),
            ..MemberId::default()
        };
        let replica = |store, is_intact, sets: &[&[u64]]| SurvivingReplica {
            group: GroupId(1),
            member: member(store),
            position: LogPosition::default(),
            is_intact,
            voters: (sets
                .iter()
                .map(|set| set.iter().copied().map(member).collect()))
            .collect(),
        };
        let (newest, second) = (replica(1, true, &[&[1, 2, 3]]), replica(2, true, &[]));
        assert!(is_complete(&newest, &[&newest, &second]));
        assert!(!is_complete(&newest, &[&newest]));
        assert!(!is_complete(&newest, &[&newest, &replica(2, false, &[])]));
        let joint = replica(1, true, &[&[1, 2, 3], &[1, 4, 5]]);
        assert!(!is_complete(&joint, &[&joint, &second]));
    }
}
