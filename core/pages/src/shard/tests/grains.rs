//! Grains die one by one, and the members are told.

use hedgerow_protocol::{GarbageCount, GrainMask, GrainSet, LEVEL_GRAINS};

use super::*;
use crate::shard::{garbage, work};

impl Shard {
    pub(super) fn count_grains(&mut self) {
        let feature_level = LEVEL_GRAINS;
        self.run(ShardCommand::Finalise { feature_level });
    }

    /// Commits with a low-water mark that settles all earlier writes.
    pub(super) fn in_turn(&mut self, commit: Commit) {
        let low_water = commit.sequence;
        self.committed(Commit {
            low_water,
            ..commit
        });
    }

    /// Collects, and returns what `store` is told is left of the first unit of blob 1.
    pub(super) fn told_live(&mut self, store: u64) -> Option<u16> {
        let commands = work::collectable(&self.state, &mut Vec::new()).unwrap();
        self.entry(commands);
        let changes = self.pull(store, 0, 4096).changes.into_iter();
        let trimmed = changes.filter_map(|change| match change {
            Change::Trimmed(blobs) => Some(blobs),
            _ => None,
        });
        let first = trimmed.flatten().rfind(|one| one.blob == blob(1, 1))?;
        Some(first.grains.of_unit(0).0)
    }

    pub(super) fn stored(&self) -> u64 {
        query::statistics(&self.state).unwrap().stored_bytes
    }

    fn garbage_count(&self) -> GarbageCount {
        match garbage::count(&self.state, home(), None) {
            Ok(ShardReply::Garbage { count, next: None }) => count,
            other => panic!("expected a count, got {other:?}"),
        }
    }
}

/// These grains of the first unit.
pub(super) fn of_first_unit(mask: u16) -> GrainSet {
    let mut set = GrainSet::default();
    set.add(0, GrainMask(mask));
    set
}

fn counting() -> Shard {
    let mut shard = Shard::ready();
    shard.count_grains();
    shard
}

#[test]
fn a_grain_dies_with_the_last_block_that_refers_to_it() {
    let mut shard = counting();
    shard.in_turn(write(1, 0, 32));
    shard.in_turn(unmap(2, 8, 7));
    assert_eq!((shard.told_live(1), shard.stored()), (None, 16_384));
    shard.in_turn(unmap(3, 15, 10));
    assert_eq!((shard.told_live(1), shard.stored()), (Some(0b1001), 8192));
    assert_eq!(shard.told_live(2), Some(0b1001));
}

#[test]
fn dead_grains_are_not_told_while_their_write_may_be_sent_again() {
    let mut shard = counting();
    shard.committed(write(2, 0, 8));
    shard.committed(write(1, 0, 16));
    assert_eq!((shard.told_live(1), shard.stored()), (None, 8192));
    let asked = |shard: &Shard| query::trimmed(&shard.state, &[blob(1, 1), blob(1, 2)]).unwrap();
    assert_eq!(asked(&shard), ShardReply::LiveGrains(Vec::new()));
    shard.in_turn(unmap(3, 64, 8));
    assert_eq!(shard.told_live(1), Some(0b10));
    assert!(matches!(asked(&shard), ShardReply::LiveGrains(found) if found.len() == 1));
}

#[test]
fn a_member_that_gets_a_blob_late_is_told_of_its_dead_grains() {
    let mut shard = counting();
    shard.in_turn(write(1, 0, 16));
    shard.in_turn(unmap(2, 0, 8));
    assert_eq!(shard.told_live(3), Some(0b10));
    let (store, index) = (StoreId(3), shard.index);
    shard.run(ShardCommand::Handled { store, index });
    assert_eq!(shard.told_live(3), None);
    let lacking = query::statistics(&shard.state).unwrap();
    assert_eq!(lacking.under_replicated_bytes, 4096);
    assert_eq!(shard.confirm(3, &[blob(1, 1)], 1), [true]);
    assert_eq!(shard.told_live(3), Some(0b10));
}

#[test]
fn a_blob_of_an_earlier_level_dies_only_whole_or_by_a_rewrite() {
    let mut shard = Shard::ready();
    shard.in_turn(write(1, 0, 64));
    shard.count_grains();
    shard.in_turn(unmap(2, 0, 56));
    assert_eq!((shard.told_live(1), shard.stored()), (None, 32_768));
    assert_eq!(shard.garbage_count().garbage_bytes, 28_672);
}

#[test]
fn only_what_stores_cannot_drop_is_garbage() {
    let mut shard = counting();
    shard.in_turn(write(1, 0, 64));
    shard.in_turn(unmap(2, 0, 56));
    assert_eq!(shard.garbage_count().garbage_bytes, 0);
    // Half of a grain, as after two of four small objects were deleted.
    shard.in_turn(unmap(3, 56, 4));
    assert_eq!(shard.garbage_count().garbage_bytes, 2048);
}

#[test]
fn a_compressed_unit_is_garbage_by_its_plain_bytes() {
    let mut shard = counting();
    shard.in_turn(Commit {
        stored_bytes: 4000,
        ..write(1, 0, 128)
    });
    shard.in_turn(unmap(2, 0, 64));
    assert_eq!(shard.garbage_count().garbage_bytes, 0);
    shard.in_turn(unmap(3, 64, 48));
    assert_eq!(shard.stored(), 4000);
    assert_eq!(shard.garbage_count().garbage_bytes, 3500);
}
