//! The fence of a compactor, and the search for garbage.

use hedgerow_protocol::{GarbageCount, NameState, Relocate};

use super::relocations::moves;
use super::*;
use crate::shard::garbage::{self, GARBAGE_PAGE_ROWS};

fn compactor(generation: u64, writer: u64, admitted: bool) -> ShardCommand {
    ShardCommand::FenceCompactor {
        container: home(),
        generation: Generation(generation),
        writer: WriterId(writer),
        admitted,
    }
}

/// Moves what is left of the first blob.
fn relocate(generation: u64, writer: u64) -> ShardCommand {
    ShardCommand::Relocate(Relocate {
        generation: Generation(generation),
        writer: WriterId(writer),
        ..moves(1, 1, 0, 0, 2)
    })
}

fn stale(current: u64) -> ShardRefusal {
    let current = Generation(current);
    ShardRefusal::StaleGeneration { current }
}

/// Writer 1 left 2 blocks of 16 alive, and detached: the disk is at generation 2.
fn trimmed() -> Shard {
    let mut shard = Shard::ready();
    shard.committed(write(1, 0, 16));
    shard.committed(unmap(2, 2, 14));
    shard
}

/// Live and reclaimable blocks, and the pages that it took to count them.
fn counted(shard: &Shard) -> (u64, u64, u32) {
    let (mut sum, mut after, mut pages) = (GarbageCount::default(), None, 0);
    loop {
        let reply = garbage::count(&shard.state, home(), after);
        let Ok(ShardReply::Garbage { count, next }) = reply else {
            panic!("expected a count, got {reply:?}");
        };
        sum += count;
        (after, pages) = (next, pages + 1);
        if next.is_none() {
            return (sum.live_bytes / 512, sum.garbage_bytes / 512, pages);
        }
    }
}

/// For each candidate, whether it admits a compactor.
fn candidates(shard: &Shard, since: u64) -> Vec<bool> {
    let page = garbage::candidates(&shard.state, shard.index, since, None);
    let found = page.unwrap().unwrap().found;
    found.iter().map(|one| one.has_compactor).collect()
}

#[test]
fn a_compactor_relocates_and_cannot_write() {
    let mut shard = trimmed();
    assert_eq!(counted(&shard), (2, 14, 1));
    assert_eq!(shard.run(compactor(2, 5, true)), ShardOutcome::Done);
    assert_eq!(shard.run(compactor(2, 5, true)), ShardOutcome::Done);
    let mut commit = write(2, 0, 1);
    (commit.generation, commit.writer) = (Generation(2), WriterId(5));
    let refusal = shard.refused(ShardCommand::Commit(commit));
    assert_eq!(refusal, ShardRefusal::FrozenLayer);
    shard.run(relocate(2, 5));
    assert_eq!(shard.map(2), "w5:1+0x2");
    assert_eq!(counted(&shard), (2, 0, 1));
}

#[test]
fn a_client_fences_a_compactor_at_once_and_is_never_displaced() {
    let mut shard = trimmed();
    assert_eq!(shard.refused(compactor(1, 5, true)), stale(1));
    shard.run(compactor(2, 5, true));
    assert!(matches!(shard.fence(3, &[6]), ShardOutcome::Fenced { .. }));
    // The compactor was paused, and knows nothing of the client.
    for late in [
        relocate(2, 5),
        compactor(2, 5, true),
        compactor(2, 5, false),
    ] {
        assert_eq!(shard.refused(late), stale(3));
    }
}

#[test]
fn the_floor_of_a_shrink_fences_a_compactor_and_that_of_its_own_generation_does_not() {
    let mut shard = trimmed();
    shard.run(compactor(2, 5, true));
    assert_eq!(shard.run(floor(2, &[])), ShardOutcome::Done);
    assert_eq!(shard.run(compactor(2, 6, true)), ShardOutcome::Done);
    assert_eq!(candidates(&shard, shard.index), [true]);
    shard.run(floor(3, &[]));
    assert_eq!(shard.refused(relocate(2, 6)), stale(3));
    assert_eq!(candidates(&shard, shard.index), []);
}

#[test]
fn a_compactor_that_was_superseded_or_released_never_returns() {
    let mut shard = trimmed();
    let state = |shard: &Shard, writer| query::names(&shard.state, &[blob(writer, 1)]).unwrap();
    shard.run(compactor(2, 5, true));
    assert_eq!(
        state(&shard, 5),
        ShardReply::Names(vec![NameState::Pending])
    );
    shard.run(compactor(2, 6, true));
    shard.run(compactor(2, 6, false));
    for writer in [5, 6] {
        let collected = ShardReply::Names(vec![NameState::Collected]);
        assert_eq!(state(&shard, writer), collected);
        for late in [compactor(2, writer, true), relocate(2, writer)] {
            assert_eq!(shard.refused(late), ShardRefusal::NotAdmitted);
        }
    }
}

#[test]
fn a_compactor_creates_no_container() {
    let refusal = Shard::empty().refused(compactor(2, 5, true));
    assert_eq!(refusal, ShardRefusal::NotPlaced);
}

#[test]
fn a_container_is_a_candidate_after_a_change_and_while_it_admits_a_compactor() {
    assert_eq!(candidates(&Shard::ready(), 0), [], "no blobs");
    let mut shard = trimmed();
    assert_eq!(candidates(&shard, 0), [false]);
    let seen = shard.index;
    assert_eq!(candidates(&shard, seen), []);
    shard.run(compactor(2, 5, true));
    assert_eq!(candidates(&shard, seen), [true]);
    shard.run(compactor(2, 5, false));
    assert_eq!(candidates(&shard, seen), []);
}

#[test]
fn garbage_is_counted_page_by_page_and_only_in_mostly_dead_blobs() {
    let mut shard = Shard::ready();
    let blobs = u32::try_from(GARBAGE_PAGE_ROWS).unwrap() + 1;
    let commit = |number: u32| {
        let sequence = u64::from(number) + 1;
        ShardCommand::Commit(Commit {
            low_water: Sequence(sequence),
            acknowledged: stores(&[1, 2, 3]),
            // Half of each is dead, and three quarters of the last.
            stored_bytes: if number + 1 == blobs { 2048 } else { 1024 },
            ..write(sequence, number, 1)
        })
    };
    shard.entry((0..blobs).map(commit).collect());
    assert_eq!(counted(&shard), (u64::from(blobs), 3, 2));
}
