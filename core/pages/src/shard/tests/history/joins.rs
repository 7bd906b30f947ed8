//! Entries that snapshots see are joined by MERGE and PRUNE.

use hedgerow_protocol::{LEVEL_READ_MANY, LEVEL_SAFE_DEFAULTS, Relocate};

use super::*;
use crate::shard::tests::merges::merge_of;

/// Writer 1 has written eight pieces, and writers 3 and 5 two of them each. The snapshots 2, 4 and 6 follow
/// those. Writer 7 has merged it all.
fn merged(feature_level: u16) -> Shard {
    let mut shard = Shard::empty();
    shard.run(ShardCommand::Finalise { feature_level });
    shard.run(ShardCommand::Count);
    let pieces = |range: std::ops::Range<u32>| (1..).zip(range).map(|(n, at)| write(n, at * 8, 8));
    shard.session(1, 1, 0, pieces(0..8));
    shard.session(1, 3, 2, pieces(2..4));
    shard.session(1, 5, 4, pieces(4..6));
    shard.session(1, 7, 6, []);
    let merge = Relocate {
        generation: Generation(7),
        writer: WriterId(7),
        ..merge_of(&shard.view(&[1], 0, 64).extents, 1, 1)
    };
    shard.accepted(vec![ShardCommand::Merge(merge)]);
    shard
}

fn changed(shard: &Shard, old: u64, new: u64) -> Vec<(u32, u32)> {
    let diff = shard.ask(&HistoryQuery::Diff {
        container: container(1),
        base: vec![snapshot(1, old)],
        chain: vec![snapshot(1, new)],
        first_block: 0,
        end_block: 64,
    });
    let Ok(HistoryAnswer::Diff { changed, .. }) = diff else {
        panic!("expected a diff, got {diff:?}");
    };
    changed
        .iter()
        .map(|it| (it.first_block, it.blocks))
        .collect()
}

#[test]
fn a_merge_joins_what_no_snapshot_tells_apart() {
    let shard = merged(LEVEL_SAFE_DEFAULTS);
    let all = "w7:1+0x16 w7:1+16x16 w7:1+32x16 w7:1+48x16";
    assert_eq!(shard.seen(&[live(1)], 64), all);
    let first = "w7:1+0x16 w1:3+0x8 w1:4+0x8 w1:5+0x8 w1:6+0x8 w7:1+48x16";
    assert_eq!(shard.seen(&[snapshot(1, 2)], 64), first);
    assert_eq!(changed(&shard, 2, 4), [(16, 16)]);
    assert_eq!(changed(&shard, 4, 6), [(32, 16)]);
}

#[test]
fn a_prune_joins_what_only_its_snapshot_told_apart() {
    let mut shard = merged(LEVEL_SAFE_DEFAULTS);
    shard.pruned(&prune(8, 6, &[(0, 4)]));
    assert_eq!(
        shard.seen(&[live(1)], 64),
        "w7:1+0x32 w7:1+32x16 w7:1+48x16"
    );
    let second = "w7:1+0x32 w1:5+0x8 w1:6+0x8 w7:1+48x16";
    assert_eq!(shard.seen(&[snapshot(1, 4)], 64), second);
    assert_eq!(changed(&shard, 4, 6), [(32, 16)]);
    shard.pruned(&prune(9, 6, &[(0, 6)]));
    assert_eq!(shard.seen(&[snapshot(1, 6)], 64), "w7:1+0x64");
}

#[test]
fn a_shard_below_level_25_joins_nothing_that_a_snapshot_sees() {
    let mut shard = merged(LEVEL_READ_MANY);
    shard.pruned(&prune(8, 6, &[(0, 6)]));
    assert_eq!(shard.view(&[1], 0, 64).extents.len(), 8);
}
