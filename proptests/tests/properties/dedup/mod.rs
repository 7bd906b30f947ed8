//! The shards' pins and references against a model in which every disk and snapshot is a full copy.
//!
//! Writes pin what they find, and are committed, voided or abandoned in any order. Every message
//! between shards, and every pin, may come late or again. Disks are snapshotted, reverted, cloned,
//! flattened, compacted and deleted, and at some point the shard is split. After each operation every
//! view reads as its copy, from live blobs. At rest the pins are the references, and the live blobs
//! those that a view names. After the last disk nothing is left.

mod model;
mod shards;

use hedgerow_proptests::config;
use proptest::prelude::*;
use proptest::sample::Index;

use model::{CELLS, Cell, Disks};

/// What happens next; each index picks among what exists then.
#[derive(Debug, Clone)]
enum Operation {
    Write {
        disk: Index,
        container: usize,
        cells: Vec<Cell>,
        is_delayed: bool,
    },
    Commit(Index),
    Void(Index),
    Detach(Index),
    Snapshot(Index),
    Clone(Index),
    Revert(Index),
    Flatten(Index),
    Relocate(Index, usize),
    DeleteSnapshot(Index),
    DeleteDisk(Index),
    /// The leaders walk their queues, and send what they find.
    Walk,
    Deliver(Index),
    Repeat(Index),
    Rest,
    Split,
}

fn operation() -> impl Strategy<Value = Operation> {
    let cell = prop_oneof![
        3 => Just(Cell::Untouched),
        1 => Just(Cell::Hole),
        3 => Just(Cell::New),
        3 => any::<Index>().prop_map(Cell::Duplicate),
    ];
    let cells = prop::collection::vec(cell, CELLS);
    let write = (any::<Index>(), 0..2_usize, cells, prop::bool::weighted(0.3));
    let write = write.prop_map(|(disk, container, cells, is_delayed)| Operation::Write {
        disk,
        container,
        cells,
        is_delayed,
    });
    let index = any::<Index>;
    let clients = prop_oneof![
        24 => write,
        6 => index().prop_map(Operation::Commit),
        1 => index().prop_map(Operation::Void),
        1 => index().prop_map(Operation::Detach),
        3 => (index(), 0..2_usize).prop_map(|(disk, at)| Operation::Relocate(disk, at)),
    ];
    let operators = prop_oneof![
        4 => index().prop_map(Operation::Snapshot),
        2 => index().prop_map(Operation::Clone),
        3 => index().prop_map(Operation::Revert),
        2 => index().prop_map(Operation::Flatten),
        3 => index().prop_map(Operation::DeleteSnapshot),
        1 => index().prop_map(Operation::DeleteDisk),
        1 => Just(Operation::Split),
    ];
    let leaders = prop_oneof![
        3 => Just(Operation::Walk),
        6 => index().prop_map(Operation::Deliver),
        4 => index().prop_map(Operation::Repeat),
        1 => Just(Operation::Rest),
    ];
    prop_oneof![2 => clients, 1 => operators, 2 => leaders]
}

fn pick<T: Copy>(index: &Index, among: &[T]) -> Option<T> {
    (!among.is_empty()).then(|| *index.get(among))
}

/// Does nothing, and returns `None`, when there is nothing to pick.
fn perform(disks: &mut Disks, operation: &Operation) -> Option<()> {
    let (ids, snapshots) = (disks.ids(), disks.snapshots());
    match operation {
        Operation::Write {
            disk,
            container,
            cells,
            is_delayed,
        } => disks.write(pick(disk, &ids)?, *container, cells, *is_delayed),
        Operation::Commit(write) => disks.end_delayed(write, true),
        Operation::Void(write) => disks.end_delayed(write, false),
        Operation::Detach(disk) => disks.detach(pick(disk, &ids)?),
        Operation::Snapshot(disk) => disks.snapshot(pick(disk, &ids)?),
        Operation::Clone(snapshot) => disks.create(Some(pick(snapshot, &snapshots)?)),
        Operation::Revert(snapshot) => disks.revert(pick(snapshot, &snapshots)?),
        Operation::Flatten(disk) => disks.flatten(pick(disk, &disks.flattenable())?),
        Operation::Relocate(disk, at) => disks.relocate(pick(disk, &ids)?, *at),
        Operation::DeleteSnapshot(snapshot) => disks.delete_snapshot(pick(snapshot, &snapshots)?),
        Operation::DeleteDisk(disk) => {
            disks.delete(pick(disk, &disks.deletable())?);
            disks.create(None);
        }
        Operation::Walk => disks.shards.walk(),
        Operation::Deliver(message) => disks.shards.deliver(message),
        Operation::Repeat(message) => disks.shards.repeat(message),
        Operation::Rest => disks.shards.come_to_rest(),
        Operation::Split => disks.shards.split(),
    }
    Some(())
}

proptest! {
    #![proptest_config(config(48))]

    #[test]
    fn nothing_is_freed_early_and_nothing_leaks(
        operations in prop::collection::vec(operation(), 1..120),
        deletions in any::<Index>(),
    ) {
        let mut disks = Disks::new();
        for operation in &operations {
            perform(&mut disks, operation);
            disks.check();
        }
        disks.check_at_rest();
        while let Some(disk) = pick(&deletions, &disks.deletable()) {
            disks.delete(disk);
            disks.check_at_rest();
        }
        disks.shards.check_empty();
    }
}
