//! REVERT.

use hedgerow_protocol::Revert;

use super::*;
use crate::shard::garbage;

/// A revert whose writer id is also its generation and revision.
pub(super) fn revert(writer: u64, keep_below: u64, source: &[LayerView]) -> Revert {
    Revert {
        family: FamilyId(1),
        generation: Generation(writer),
        writer: WriterId(writer),
        retention: retention(source[0].disk.0, writer, keep_below),
        source: source.to_vec(),
        from: Vec::new(),
    }
}

pub(super) fn revert_step(revert: &Revert, from: Vec<u8>) -> ShardCommand {
    let step = Revert {
        from,
        ..revert.clone()
    };
    ShardCommand::History(HistoryCommand::Revert(Box::new(step)))
}

impl Shard {
    pub(super) fn reverted(&mut self, revert: &Revert) -> Vec<ShardCommand> {
        self.steps(|from| revert_step(revert, from))
    }
}

#[test]
fn a_revert_restores_a_snapshot_and_keeps_later_ones() {
    let mut shard = three_writers();
    shard.accepted(vec![by(home(), 5, write(2, 16, 8))]);
    let second = shard.seen(&[snapshot(1, 4)], 24);
    shard.reverted(&revert(6, 4, &[snapshot(1, 2)]));
    assert_eq!(shard.map(24), "w1:1+0x2 w1:1+2x6 -x16");
    assert_eq!(shard.blobs(), 2, "what writer 5 wrote is free");
    let later = "w1:1+0x2 w3:1+0x2 w3:1+2x2 w1:1+6x2 -x16";
    assert_eq!(second, later);
    assert_eq!(shard.seen(&[snapshot(1, 4)], 24), later);
    shard.reverted(&revert(7, 4, &[snapshot(1, 4)]));
    assert_eq!(shard.map(8), "w1:1+0x2 w3:1+0x4 w1:1+6x2");
}

#[test]
fn a_block_that_a_revert_shares_counts_once() {
    let mut shard = three_writers();
    let before = vec![
        (1, 3, 4),
        (1, 5, 2),
        (1, NEVER, 2),
        (3, 5, 2),
        (3, NEVER, 2),
        (5, NEVER, 4),
    ];
    assert_eq!(shard.space(&[live(1)]), (before, 0, 1));
    shard.reverted(&revert(6, 4, &[snapshot(1, 2)]));
    let after = vec![(1, NEVER, 8), (3, 5, 2), (3, 6, 2)];
    assert_eq!(shard.space(&[live(1)]), (after, 0, 1));
    // More blocks refer to the first blob than it stores.
    let Ok(ShardReply::Garbage { count, .. }) = garbage::count(&shard.state, home(), None) else {
        panic!("expected a count");
    };
    assert_eq!(count.garbage_bytes, 0);
    shard.pruned(&prune(7, 0, &[(0, 7)]));
    assert_eq!(shard.blobs(), 1);
    assert_eq!(shard.map(8), "w1:1+0x2 w1:1+2x6");
}

#[test]
fn a_reverted_clone_refers_to_its_parents_blobs_and_has_no_new_gap() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 8)]);
    let parent = snapshot(1, 2);
    shard.session(2, 4, 3, [write(1, 4, 8)]);
    shard.reverted(&revert(6, 5, &[snapshot(2, 3), parent]));
    assert_eq!(shard.seen(&[live(2)], 12), "-x4 w1:1+4x4 hole(w6:1)x4");
    assert_eq!(
        shard.seen(&[snapshot(2, 5), parent], 12),
        "w1:1+0x4 w4:1+0x4 w4:1+4x4"
    );
    assert_eq!(shard.space(&[live(2), parent]), (vec![(4, 6, 8)], 8, 1));
    shard.dropped(2);
    assert_eq!((shard.map(8), shard.blobs()), ("w1:1+0x8".into(), 1));
}

#[test]
fn a_delayed_step_of_a_revert_changes_nothing() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, scattered(1000, 2));
    shard.session(1, 3, 2, scattered(1000, 3));
    let contents = shard.seen(&[snapshot(1, 2)], 3000);
    let steps = shard.reverted(&revert(4, 2, &[snapshot(1, 2)]));
    assert!(steps.len() > 2, "{}", steps.len());
    assert_eq!(shard.map(3000), contents);
    shard.pruned(&prune(5, 0, &[(0, 5)]));
    let unchanged_by_steps = |shard: &mut Shard| {
        let before = shard.state.clone();
        shard.accepted(steps.clone());
        assert_eq!(shard.state, before);
    };
    unchanged_by_steps(&mut shard);
    shard.session(1, 6, 0, [write(1, 0, 8)]);
    shard.session_in(at(1), (6, 0), [write(1, 0, 8)]);
    unchanged_by_steps(&mut shard);
    shard.dropped(1);
    unchanged_by_steps(&mut shard);
}

#[test]
fn a_revert_fences_earlier_writers_and_admits_a_floor_and_a_compactor_of_its_generation() {
    let mut shard = three_writers();
    let steps = shard.reverted(&revert(6, 4, &[snapshot(1, 2)]));
    let current = Generation(6);
    for late in [by(home(), 5, write(2, 0, 1)), fence_keeping(at(1), 5, 4)] {
        assert_eq!(
            shard.refused(late),
            ShardRefusal::StaleGeneration { current }
        );
    }
    let compactor = ShardCommand::FenceCompactor {
        container: home(),
        generation: current,
        writer: WriterId(7),
        admitted: true,
    };
    shard.accepted(vec![floor(6, &[]), compactor]);
    let before = shard.state.clone();
    shard.accepted(steps);
    assert_eq!(shard.state, before, "the compactor stays admitted");
}

#[test]
fn malformed_reverts_are_refused() {
    let mut shard = three_writers();
    let valid = revert(6, 4, &[snapshot(1, 2)]);
    let with_source = |source: &[LayerView]| Revert {
        source: source.to_vec(),
        ..valid.clone()
    };
    for (revert, from) in [
        (with_source(&[]), vec![]),
        (with_source(&[live(1)]), vec![]),
        (with_source(&[snapshot(1, 7)]), vec![]),
        (with_source(&[snapshot(1, 2), snapshot(2, 1)]), vec![]),
        (valid.clone(), vec![0; 5]),
        (valid.clone(), vec![255; 8]),
    ] {
        assert!(is_malformed(&shard.refused(revert_step(&revert, from))));
    }
}
