//! The shards' history against a model in which every snapshot and clone is a full copy.
//!
//! An honest root takes snapshots, clones them, reverts to them, and deletes snapshots and disks in
//! any order. Its prunes arrive late and out of order, steps of prunes and reverts come again at
//! any later time, and at some point the shard is split. After each operation every view reads as
//! the model's copy and the audit finds nothing. At the end the disks are deleted one by one: once
//! its prunes are done, every history row is seen by a snapshot, and diffs and space are exact.
//! After the last, nothing is left.

mod checks;
mod model;
mod shards;

use hedgerow_proptests::config;
use proptest::prelude::*;
use proptest::sample::Index;

use model::{CELLS, Family};

/// What happens next; each index picks among what exists then.
#[derive(Debug, Clone)]
enum Operation {
    Write {
        disk: Index,
        container: usize,
        cells: (usize, usize),
        is_unmap: bool,
    },
    Detach(Index),
    Snapshot(Index),
    Clone(Index),
    Revert(Index),
    DeleteSnapshot(Index),
    DeleteDisk(Index),
    Prune(Index),
    Repeat(Index),
    Split,
}

fn operation() -> impl Strategy<Value = Operation> {
    let write = (
        any::<Index>(),
        0..2_usize,
        (0..CELLS, 1..CELLS / 2),
        prop::bool::weighted(0.3),
    );
    let write = write.prop_map(|(disk, container, (first, count), is_unmap)| {
        let cells = (first, CELLS.min(first + count));
        Operation::Write {
            disk,
            container,
            cells,
            is_unmap,
        }
    });
    prop_oneof![
        24 => write,
        2 => any::<Index>().prop_map(Operation::Detach),
        9 => any::<Index>().prop_map(Operation::Snapshot),
        3 => any::<Index>().prop_map(Operation::Clone),
        4 => any::<Index>().prop_map(Operation::Revert),
        5 => any::<Index>().prop_map(Operation::DeleteSnapshot),
        1 => any::<Index>().prop_map(Operation::DeleteDisk),
        5 => any::<Index>().prop_map(Operation::Prune),
        3 => any::<Index>().prop_map(Operation::Repeat),
        1 => Just(Operation::Split),
    ]
}

fn pick<T: Copy>(index: &Index, among: &[T]) -> Option<T> {
    (!among.is_empty()).then(|| *index.get(among))
}

/// Does nothing, and returns `None`, when there is nothing to pick.
fn perform(family: &mut Family, operation: &Operation) -> Option<()> {
    let (disks, snapshots) = (family.usable_disks(), family.usable_snapshots());
    match operation {
        Operation::Write {
            disk,
            container,
            cells,
            is_unmap,
        } => family.write(pick(disk, &disks)?, *container, *cells, *is_unmap),
        Operation::Detach(disk) => family.detach(pick(disk, &disks)?),
        Operation::Snapshot(disk) => family.snapshot(pick(disk, &disks)?),
        Operation::Clone(snapshot) => family.create(Some(pick(snapshot, &snapshots)?)),
        Operation::Revert(snapshot) => family.revert(pick(snapshot, &snapshots)?),
        Operation::DeleteSnapshot(snapshot) => family.delete_snapshot(pick(snapshot, &snapshots)?),
        // The last one stays, or the rest of the case would do nothing.
        Operation::DeleteDisk(_) if disks.len() < 2 => {}
        Operation::DeleteDisk(disk) => family.delete_disk(pick(disk, &disks)?),
        Operation::Prune(_) if family.prunes.is_empty() => {}
        Operation::Prune(prune) => family.prune(prune.index(family.prunes.len())),
        Operation::Repeat(step) => family.shards.repeat(step),
        Operation::Split => family.shards.split(),
    }
    Some(())
}

proptest! {
    #![proptest_config(config(96))]

    #[test]
    fn every_view_reads_as_its_copy_and_nothing_is_left(
        operations in prop::collection::vec(operation(), 1..80),
        deletions in prop::collection::vec(any::<Index>(), 4),
    ) {
        let mut family = Family::new();
        for operation in &operations {
            perform(&mut family, operation);
            checks::views(&family);
        }
        for deletion in deletions.iter().cycle() {
            while !family.prunes.is_empty() {
                family.prune(deletion.index(family.prunes.len()));
            }
            checks::views(&family);
            checks::at_rest(&family);
            let Some(disk) = pick(deletion, &family.usable_disks()) else {
                break;
            };
            family.delete_disk(disk);
        }
        family.shards.repeat_all();
        family.shards.check_empty();
    }
}
