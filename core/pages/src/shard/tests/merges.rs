//! SCATTERED and MERGE.

use hedgerow_env::Random;
use hedgerow_protocol::{LEVEL_STAGING, Move, Relocate, Residence, Version};

use super::relocations::moves;
use super::*;
use crate::shard::merge::scattered;

const ALL_OLD: u64 = u64::MAX;

fn ready() -> Shard {
    let mut shard = Shard::ready();
    shard.run(ShardCommand::Finalise {
        feature_level: LEVEL_STAGING,
    });
    shard
}

/// Writes 4 KiB at each of these multiples of 4 KiB, from sequence 1 on, in one log entry.
fn written(pieces: impl IntoIterator<Item = u32>) -> Shard {
    let commit = |(sequence, piece)| ShardCommand::Commit(write(sequence, piece * 8, 8));
    let mut shard = ready();
    shard.entry((1..).zip(pieces).map(commit).collect());
    shard
}

fn listed(shard: &Shard, first_block: u32, young: u64) -> (Vec<MapExtent>, Option<u32>) {
    listed_on(Residence::Hdd, shard, first_block, young)
}

fn listed_on(
    drives: Residence,
    shard: &Shard,
    first_block: u32,
    young: u64,
) -> (Vec<MapExtent>, Option<u32>) {
    let young_from = Version {
        writer: WriterId(1),
        sequence: Sequence(young),
    };
    let at = (home(), LayerId(1));
    match scattered(
        &shard.state,
        shard.index,
        at,
        (first_block, young_from),
        drives,
    ) {
        Ok(ShardReply::Sparse { view, next }) => (view.extents, next),
        other => panic!("expected ranges, got {other:?}"),
    }
}

/// Moves `extents` to one blob with units of 64 KiB, as a proxy does.
pub(super) fn merge_of(extents: &[MapExtent], sequence: u64, low_water: u64) -> Relocate {
    let mut at = 0;
    let one = |extent: &MapExtent| {
        let MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            digest,
        } = extent.target
        else {
            panic!("a hole is listed");
        };
        let start: u32 = if at % 128 + extent.blocks > 128 {
            u32::next_multiple_of(at, 128)
        } else {
            at
        };
        at = start + extent.blocks;
        Move {
            first_block: extent.first_block,
            blocks: extent.blocks,
            from: blob,
            from_unit: unit,
            from_offset_blocks: unit_offset_blocks,
            from_digest: digest,
            unit: u16::try_from(start / 128).unwrap(),
            unit_offset_blocks: u16::try_from(start % 128).unwrap(),
            digest: Digest(u128::from(sequence)),
        }
    };
    let blocks = extents.iter().map(|extent| extent.blocks).sum();
    Relocate {
        moves: extents.iter().map(one).collect(),
        low_water: Sequence(low_water),
        ..moves(sequence, 0, 0, 0, blocks)
    }
}

fn merge(shard: &mut Shard, command: Relocate) {
    let outcome = shard.run(ShardCommand::Merge(command));
    assert!(
        matches!(outcome, ShardOutcome::Committed { .. }),
        "{outcome:?}"
    );
}

/// Makes a whole pass, with names from `sequence` on; returns the number of merges.
fn pass(shard: &mut Shard, sequence: u64) -> u64 {
    let (mut from, mut merges) = (Some(0), 0);
    while let Some(first_block) = from {
        let extents;
        (extents, from) = listed(shard, first_block, ALL_OLD);
        if !extents.is_empty() {
            let name = sequence + merges;
            merge(shard, merge_of(&extents, name, name));
            merges += 1;
        }
    }
    merges
}

fn blobs(shard: &Shard) -> u64 {
    query::statistics(&shard.state).unwrap().blobs
}

#[test]
fn a_disk_written_at_random_ends_up_as_if_written_in_order() {
    let (mut pieces, mut random) = (Vec::from_iter(0..1024), Random::from_seed(1));
    for at in 1..pieces.len() {
        pieces.swap(at, random.index(at + 1));
    }
    let mut shard = written(pieces);
    assert_eq!(pass(&mut shard, 2000), 4);
    assert_eq!(blobs(&shard), 4);
    assert_eq!(shard.view(&[1], 0, 8192).extents.len(), 64);
    assert_eq!(pass(&mut shard, 2010), 0);
}

#[test]
fn a_window_on_flash_is_merged_only_once_half_of_it_is_in_small_pieces() {
    let mut shard = written(0..256);
    assert_eq!(pass(&mut shard, 300), 1);
    let mut first_listed = [None; 2];
    for pieces in 1..=128 {
        let sequence = 400 + u64::from(pieces);
        // As in a drain, the piece is part of a large blob.
        let mut commit = write(sequence, (pieces - 1) * 16, 8);
        let mut elsewhere = write(sequence, pieces * 2048, 128).extents[0];
        if let hedgerow_protocol::CommitTarget::Data { unit, .. } = &mut elsewhere.target {
            *unit = 1;
        }
        commit.extents.push(elsewhere);
        commit.stored_bytes *= 17;
        shard.committed(commit);
        for (first, drives) in first_listed
            .iter_mut()
            .zip([Residence::Hdd, Residence::Flash])
        {
            let (extents, _) = listed_on(drives, &shard, 0, ALL_OLD);
            let is_listed = extents.first().is_some_and(|it| it.first_block == 0);
            *first = first.or(is_listed.then_some(pieces));
        }
    }
    assert_eq!(first_listed, [Some(15), Some(128)]);
}

#[test]
fn a_sparse_disk_is_merged_once_and_not_again_for_a_few_writes() {
    let mut shard = written((0..600).map(|at| at * 300));
    assert_eq!(pass(&mut shard, 1000), 3);
    for at in 0..5 {
        shard.committed(write(1010 + u64::from(at), at * 2400 + 16, 8));
    }
    assert_eq!(pass(&mut shard, 1020), 0);
    assert_eq!(blobs(&shard), 8);
}

#[test]
fn batches_of_small_writes_are_merged_only_where_they_lie_close_together() {
    for (distance, merges) in [(8, 1), (4096, 0)] {
        let mut shard = ready();
        for batch in 0..16 {
            let mut commit = write(u64::from(batch) + 1, 0, 8);
            let first = commit.extents[0];
            let extent = |unit: u16| hedgerow_protocol::CommitExtent {
                first_block: (u32::from(unit) * 16 + batch) * distance,
                target: hedgerow_protocol::CommitTarget::Data {
                    unit,
                    unit_offset_blocks: 0,
                    digest: Digest(1),
                },
                ..first
            };
            commit.extents = (0..16).map(extent).collect();
            commit.stored_bytes *= 16;
            shard.committed(commit);
        }
        assert_eq!(pass(&mut shard, 100), merges);
    }
}

#[test]
fn young_writes_and_large_pieces_stay() {
    let shard = written(0..12);
    assert_eq!(listed(&shard, 0, 8).0, []);
    assert_eq!(listed(&shard, 0, 10).0.len(), 9);

    let mut shard = ready();
    for at in 0..16 {
        // Blobs of two units.
        let mut commit = write(u64::from(at) + 1, at * 256, 128);
        let mut second = commit.extents[0];
        second.first_block += 128;
        commit.extents.push(second);
        commit.stored_bytes *= 2;
        shard.committed(commit);
    }
    assert_eq!(pass(&mut shard, 100), 0);
}

#[test]
fn a_write_that_comes_between_listing_and_merge_stays() {
    let mut shard = written(0..8);
    let (extents, _) = listed(&shard, 0, ALL_OLD);
    shard.committed(write(9, 16, 8));
    merge(&mut shard, merge_of(&extents, 10, 10));
    assert_eq!(shard.map(64), "w1:10+0x16 w1:9+0x8 w1:10+24x40");
}

#[test]
fn a_late_commit_is_ordered_as_without_the_merge() {
    let mut shard = written(0..6);
    shard.committed(write(8, 48, 8));
    shard.committed(write(9, 56, 8));
    let (extents, _) = listed(&shard, 0, ALL_OLD);
    merge(&mut shard, merge_of(&extents, 10, 7));
    // It is newer than the sixth piece and older than the seventh.
    shard.committed(write(7, 40, 16));
    assert_eq!(shard.map(64), "w1:10+0x40 w1:7+0x8 w1:10+48x8 w1:10+56x8");
}

#[test]
fn entries_of_fenced_writers_are_joined_unless_a_snapshot_sees_them() {
    for (keep_below, rows) in [(0, 1), (2, 8)] {
        let mut shard = written(0..8);
        shard.fence(2, &[2]);
        let retention = hedgerow_protocol::Retention {
            revision: 1,
            keep_below: WriterId(keep_below),
            keeps_holes: false,
        };
        let key = crate::shard::keys::retention(home().disk);
        let value = crate::shard::history::retention::encode(retention, None);
        crate::Update::put(&mut shard.state, &key, &value).unwrap();
        let command = Relocate {
            generation: Generation(2),
            writer: WriterId(2),
            ..merge_of(&listed(&shard, 0, ALL_OLD).0, 1, 1)
        };
        merge(&mut shard, command);
        assert_eq!(shard.view(&[1], 0, 64).extents.len(), rows);
        assert_eq!(blobs(&shard), 1);
    }
}

#[test]
fn a_higher_threshold_finds_garbage_in_fuller_blobs() {
    let mut shard = ready();
    shard.committed(write(1, 0, 16));
    shard.committed(write(2, 0, 8));
    for (live_percent, extents, garbage_bytes) in [(25, 0, 0), (50, 1, 4096), (255, 2, 4096)] {
        let at = (home(), LayerId(1));
        let reply = query::sparse_below(&shard.state, shard.index, at, 0, live_percent);
        assert!(
            matches!(&reply, Ok(ShardReply::Sparse { view, .. }) if view.extents.len() == extents),
            "{reply:?}"
        );
        let reply = crate::shard::garbage::count_below(&shard.state, home(), None, live_percent);
        let Ok(ShardReply::Garbage { count, .. }) = reply else {
            panic!("expected a count, got {reply:?}");
        };
        assert_eq!(count.garbage_bytes, garbage_bytes);
    }
}
