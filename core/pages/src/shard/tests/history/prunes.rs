//! PRUNE, and what DROP and a split do with history.

use hedgerow_env::{GroupId, MapEpoch};
use hedgerow_protocol::{GAPS_MAX, NameState, ShardRange};

use super::*;
use crate::shard::{garbage, keys, work};

#[test]
fn a_prune_frees_what_only_the_deleted_snapshot_saw() {
    let mut shard = three_writers();
    let (second, before) = (shard.seen(&[snapshot(1, 4)], 8), shard.index);
    assert_eq!(shard.kept(), [(1, 3), (3, 5), (1, 5)]);
    shard.pruned(&prune(6, 4, &[(0, 4)]));
    assert_eq!(shard.kept(), [(3, 5), (1, 5)]);
    assert_eq!(shard.seen(&[snapshot(1, 4)], 8), second);
    let changed = garbage::candidates(&shard.state, shard.index, before, None);
    assert_eq!(changed.unwrap().unwrap().found.len(), 1, "for compaction");
    shard.pruned(&prune(7, 0, &[(0, 6)]));
    assert_eq!(shard.kept(), []);
    // The attached writer's fence brought the old retention: it keeps nothing all the same.
    let commands = vec![fence_keeping(home(), 5, 4), by(home(), 5, write(2, 0, 4))];
    shard.accepted(commands);
    assert_eq!((shard.kept(), shard.blobs()), (vec![], 2));
    let collectable = work::collectable(&shard.state, &mut Vec::new()).unwrap();
    assert_eq!(collectable, [collect(1, &[1]), collect(3, &[1])]);
}

#[test]
fn a_prune_of_the_newest_snapshot_leaves_the_older_one() {
    let mut shard = three_writers();
    let first = shard.seen(&[snapshot(1, 2)], 8);
    // Gaps may overlap.
    shard.pruned(&prune(6, 2, &[(2, 6), (3, 4)]));
    assert_eq!(shard.kept(), [(1, 3), (1, 5)]);
    assert_eq!(shard.seen(&[snapshot(1, 2)], 8), first);
}

#[test]
fn a_prune_takes_bounded_steps_that_may_be_repeated_later() {
    let mut shard = Shard::empty();
    for index in 0..2 {
        shard.session_in(at(index), (1, 0), scattered(700, 1));
        shard.session_in(at(index), (3, 2), [unmap(1, 0, 700)]);
    }
    let steps = shard.pruned(&prune(4, 0, &[(0, 4)]));
    assert!(steps.len() >= 3, "{}", steps.len());
    assert_eq!((shard.kept(), shard.blobs()), (vec![], 0));
    shard.session(1, 5, 0, [write(1, 0, 8)]);
    shard.session(1, 7, 6, [write(1, 0, 8)]);
    let before = shard.state.clone();
    shard.accepted(steps);
    assert_eq!(shard.state, before);
}

#[test]
fn a_deleted_disk_is_fenced_and_pruned_to_what_its_clone_sees() {
    let mut shard = three_writers();
    shard.session(1, 6, 4, scattered(700, 1));
    let clone = [live(2), snapshot(1, 2)];
    let inherited = shard.seen(&clone, 8);
    let steps = shard.pruned(&Prune {
        deleted_at: Some(Generation(7)),
        ..prune(7, 2, &[(2, NEVER)])
    });
    assert!(steps.len() > 1);
    assert_eq!((shard.seen(&clone, 8), shard.blobs()), (inherited, 1));
    let current = Generation(7);
    let late = shard.refused(by(home(), 6, write(701, 0, 1)));
    assert_eq!(late, ShardRefusal::StaleGeneration { current });
    let names = query::names(&shard.state, &[blob(6, 701)]).unwrap();
    assert_eq!(names, ShardReply::Names(vec![NameState::Collected]));
    shard.accepted(vec![floor(7, &[]), floor(8, &[])]);
    shard.accepted(steps);
}

#[test]
fn a_drop_leaves_no_history_and_a_late_prune_brings_nothing_back() {
    let mut shard = three_writers();
    shard.session(1, 6, 4, scattered(700, 1));
    shard.session(1, 8, 7, [unmap(1, 0, 700)]);
    shard.dropped(1);
    shard.pruned(&prune(9, 2, &[(2, 9)]));
    let tables = [keys::CONTAINER, keys::MAP, keys::RETENTION, keys::HISTORY];
    assert!(shard.state.0.keys().all(|key| !tables.contains(&key[0])));
    let refusal = shard.ask(&lookup(&[snapshot(1, 2)], 0, 8));
    assert_eq!(refusal, Err(ShardRefusal::Deleted));
    assert_eq!(shard.seen(&[live(2), snapshot(1, 2)], 8), "-x8");
}

#[test]
fn a_prune_passes_over_what_a_split_moves() {
    let mut shard = Shard::empty();
    let range = ShardRange {
        bits: 1,
        pattern: 1,
    };
    let goes = |id: &ContainerId| range.contains(id.family, id.index);
    for wanted in [true, false] {
        let container = (0..).map(at).find(|id| goes(id) == wanted).unwrap();
        shard.session_in(container, (1, 0), [write(1, 0, 8)]);
        shard.session_in(container, (3, 2), [write(1, 0, 8)]);
    }
    let (to, epoch) = (GroupId(2), MapEpoch(2));
    let commands = [
        ShardCommand::Split { to, range, epoch },
        prune_step(&prune(4, 0, &[(0, 4)]), Vec::new()),
    ];
    ShardMachine::apply_commands(&mut shard.state, 9, &commands).unwrap();
    assert_eq!(shard.kept(), [], "of the container that stays");
    let rows = shard.state.0.keys().filter(|key| key[0] == keys::HISTORY);
    assert_eq!(rows.count(), 1, "of the container that moves");
}

#[test]
fn malformed_prunes_are_refused() {
    let mut shard = three_writers();
    let highest = Prune {
        deleted_at: Some(Generation(u64::MAX)),
        ..prune(9, 0, &[])
    };
    for (prune, from) in [
        (prune(9, 0, &[(2, 4), (0, 2)]), vec![]),
        (prune(9, 0, &[(4, 4)]), vec![]),
        (prune(9, 0, &[(0, NEVER)]), vec![]),
        (prune(9, 0, &[(0, 2); GAPS_MAX + 1]), vec![]),
        (prune(9, 0, &[(0, 2)]), vec![0, 0, 0, 0, 2]),
        (highest, vec![]),
    ] {
        assert!(is_malformed(&shard.refused(prune_step(&prune, from))));
    }
}
