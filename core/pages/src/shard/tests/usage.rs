//! The space that a disk takes.

use super::*;
use crate::shard::usage::{USAGE_PAGE_ROWS, page};

/// Mapped bytes, stored bytes, and the number of pages that it took.
fn usage(shard: &Shard, disk: u64) -> (u64, u64, usize) {
    let (mut sum, mut after) = ((0, 0, 0), None);
    loop {
        let reply = page(&shard.state, FamilyId(1), VirtualDiskId(disk), after).unwrap();
        let ShardReply::Usage { usage, next } = reply else {
            panic!("expected usage, got {reply:?}");
        };
        sum = (
            sum.0 + usage.used_bytes,
            sum.1 + usage.stored_bytes,
            sum.2 + 1,
        );
        after = next;
        if after.is_none() {
            return sum;
        }
    }
}

#[test]
fn overwritten_blocks_are_mapped_once_and_unmapped_ones_not_at_all() {
    let mut shard = Shard::ready();
    let stored = |stored_bytes, commit| Commit {
        stored_bytes,
        ..commit
    };
    shard.committed(stored(1000, write(1, 0, 16)));
    shard.committed(stored(300, write(2, 8, 16)));
    assert_eq!(usage(&shard, 1), (24 * 512, 1300, 1));
    assert_eq!(usage(&shard, 2), (0, 0, 1));
    shard.committed(unmap(3, 0, 12));
    assert_eq!(usage(&shard, 1), (12 * 512, 300, 1));
}

#[test]
fn many_blobs_are_summed_page_by_page() {
    let mut shard = Shard::ready();
    let blobs = u32::try_from(USAGE_PAGE_ROWS).unwrap() + 3;
    let commit = |block| {
        let sequence = u64::from(block) + 1;
        ShardCommand::Commit(Commit {
            low_water: Sequence(sequence),
            stored_bytes: 100,
            ..write(sequence, block, 1)
        })
    };
    shard.entry((0..blobs).map(commit).collect());
    let blobs = u64::from(blobs);
    assert_eq!(usage(&shard, 1), (blobs * 512, blobs * 100, 2));
}
