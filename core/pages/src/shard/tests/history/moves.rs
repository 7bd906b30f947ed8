//! Compaction of history, and flattening.

use hedgerow_protocol::{
    Fill, InheritedHole, MOVES_MAX, Move, Relocate, RelocateRows, Revert, RowPosition,
};

use super::*;
use crate::shard::garbage;

/// Moves the data of `extents` to one new unit after the other, as `writer`.
fn relocation(disk: u64, (writer, sequence): (u64, u64), extents: &[MapExtent]) -> Relocate {
    let mut moves = Vec::new();
    for (unit, extent) in (0..).zip(extents) {
        if let MapTarget::Data {
            blob,
            unit: from_unit,
            unit_offset_blocks,
            digest,
        } = extent.target
        {
            moves.push(Move {
                first_block: extent.first_block,
                blocks: extent.blocks,
                from: blob,
                from_unit,
                from_offset_blocks: unit_offset_blocks,
                from_digest: digest,
                unit,
                unit_offset_blocks: 0,
                digest: Digest(99),
            });
        }
    }
    Relocate {
        container: container(disk),
        layer: LayerId(disk),
        generation: Generation(writer),
        epoch: PlacementEpoch(1),
        writer: WriterId(writer),
        sequence: Sequence(sequence),
        low_water: Sequence(0),
        stored_bytes: moves.iter().map(|one| one.blocks * 512).sum(),
        moves,
        acknowledged: stores(&[1, 2]),
    }
}

fn relocate(rows: RelocateRows) -> ShardCommand {
    ShardCommand::History(HistoryCommand::Relocate(Box::new(rows)))
}

fn fill(fill: Fill) -> ShardCommand {
    ShardCommand::History(HistoryCommand::Fill(Box::new(fill)))
}

fn compactor(generation: u64, writer: u64) -> ShardCommand {
    ShardCommand::History(HistoryCommand::FenceCompactor {
        container: container(2),
        generation: Generation(generation),
        writer: WriterId(writer),
    })
}

impl Shard {
    /// A page of disk 1's rows in mostly dead blobs, as the command that moves them.
    fn sparse(&self, name: (u64, u64), from: RowPosition) -> (RelocateRows, Option<RowPosition>) {
        let answer = self.ask(&HistoryQuery::Sparse {
            container: home(),
            layer: LayerId(1),
            from,
        });
        let Ok(HistoryAnswer::Sparse {
            view,
            overwritten,
            next,
        }) = answer
        else {
            panic!("expected rows, got {answer:?}");
        };
        let rows = RelocateRows {
            relocate: relocation(1, name, &view.extents),
            overwritten,
        };
        (rows, next)
    }

    /// A page of what a clone inherits, as the command that copies it.
    fn inherited(&self, chain: &[LayerView], name: (u64, u64), from: u32) -> (Fill, Option<u32>) {
        let disk = chain[0].disk.0;
        let answer = self.ask(&HistoryQuery::Inherited {
            container: container(disk),
            chain: chain.to_vec(),
            first_block: from,
            end_block: 1 << 21,
        });
        let Ok(HistoryAnswer::Inherited { view, next }) = answer else {
            panic!("expected extents, got {answer:?}");
        };
        let is_hole = |extent: &&MapExtent| extent.target == MapTarget::Hole;
        let data = view.extents.iter().filter(|extent| !is_hole(extent));
        let holes = view
            .extents
            .iter()
            .filter(is_hole)
            .map(|hole| InheritedHole {
                first_block: hole.first_block,
                blocks: hole.blocks,
                version: hole.version.unwrap(),
            });
        let fill = Fill {
            relocate: relocation(disk, name, &view.extents),
            versions: data.map(|extent| extent.version.unwrap()).collect(),
            holes: holes.collect(),
            retention: retention(disk, 0, 0),
        };
        (fill, next)
    }

    fn inherits(&self, chain: &[LayerView]) -> bool {
        let (fill, next) = self.inherited(chain, (99, 1), 0);
        assert_eq!(next, None);
        fill.versions.len() + fill.holes.len() > 0
    }

    fn garbage_blocks(&self) -> u64 {
        match garbage::count(&self.state, home(), None) {
            Ok(ShardReply::Garbage { count, .. }) => count.garbage_bytes / 512,
            other => panic!("expected a count, got {other:?}"),
        }
    }

    fn reverted_to(&mut self, writer: u64, source: &[LayerView]) {
        let (disk, keep_below) = (source[0].disk.0, source[0].watermark.unwrap().0);
        self.steps(|from| {
            ShardCommand::History(HistoryCommand::Revert(Box::new(Revert {
                family: FamilyId(1),
                generation: Generation(writer),
                writer: WriterId(writer),
                retention: retention(disk, writer, keep_below),
                source: source.to_vec(),
                from,
            })))
        });
    }
}

/// The snapshots at 2 and 4 each see two blocks of a blob of 32, at the same address.
fn mostly_dead_history() -> Shard {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 32), unmap(2, 2, 30)]);
    shard.session(1, 3, 2, [write(1, 0, 32), unmap(2, 2, 30)]);
    shard.session(1, 5, 4, [write(1, 0, 2)]);
    shard
}

#[test]
fn history_rows_at_one_address_move_and_keep_their_lifetimes() {
    let mut shard = mostly_dead_history();
    assert_eq!(shard.garbage_blocks(), 60);
    let (rows, next) = shard.sparse((5, 2), RowPosition::default());
    assert_eq!((rows.overwritten.len(), next), (2, None));
    shard.accepted(vec![relocate(rows.clone()), relocate(rows)]);
    assert_eq!(shard.kept(), [(1, 3), (3, 5)]);
    for (watermark, unit) in [(2, 0), (4, 1)] {
        let answer = shard.ask(&lookup(&[snapshot(1, watermark)], 0, 2));
        let Ok(HistoryAnswer::View { view, .. }) = answer else {
            panic!("expected a view");
        };
        let moved = MapTarget::Data {
            blob: blob(5, 2),
            unit,
            unit_offset_blocks: 0,
            digest: Digest(99),
        };
        assert_eq!(view.extents[0].target, moved);
    }
    assert_eq!((shard.garbage_blocks(), shard.blobs()), (0, 2));
}

#[test]
fn a_row_that_was_pruned_or_moved_meanwhile_is_left_out() {
    let mut shard = mostly_dead_history();
    let (rows, _) = shard.sparse((5, 2), RowPosition::default());
    let (late, _) = shard.sparse((5, 3), RowPosition::default());
    shard.pruned(&prune(6, 4, &[(0, 4)]));
    shard.accepted(vec![relocate(rows), relocate(late)]);
    assert_eq!(shard.kept(), [(3, 5)]);
    assert_eq!(shard.seen(&[snapshot(1, 4)], 2), "w5:2+0x2");
    assert_eq!(shard.blobs(), 2, "the late blob is free at once");
}

#[test]
fn an_entry_that_became_history_meanwhile_waits_for_the_next_pass() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 32), unmap(2, 4, 28)]);
    let (rows, _) = shard.sparse((3, 2), RowPosition::default());
    shard.session(1, 3, 2, [write(1, 0, 2)]);
    shard.accepted(vec![relocate(rows)]);
    assert_eq!(shard.seen(&[snapshot(1, 2)], 4), "w1:1+0x2 w3:2+2x2");
    let (rows, _) = shard.sparse((3, 3), RowPosition::default());
    shard.accepted(vec![relocate(rows)]);
    assert_eq!(shard.seen(&[snapshot(1, 2)], 4), "w3:3+0x2 w3:2+2x2");
    assert_eq!(shard.seen(&[live(1)], 4), "w3:1+0x2 w3:2+2x2");
}

#[test]
fn an_entry_and_a_row_that_share_bytes_after_a_revert_move_together() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 32), unmap(2, 2, 30)]);
    shard.session(1, 3, 2, [write(1, 0, 2)]);
    shard.reverted_to(4, &[snapshot(1, 2)]);
    shard.session(1, 5, 2, []);
    let (mut rows, _) = shard.sparse((5, 1), RowPosition::default());
    assert_eq!(rows.overwritten, [None, Some(WriterId(3))]);
    rows.relocate.moves[1].unit = 0;
    rows.relocate.stored_bytes = 1024;
    shard.accepted(vec![relocate(rows)]);
    assert_eq!((shard.garbage_blocks(), shard.blobs()), (0, 1));
    assert_eq!(shard.space(&[live(1)]).0, [(1, NEVER, 2)]);
    shard.pruned(&prune(6, 0, &[(0, 6)]));
    assert_eq!(shard.seen(&[live(1)], 2), "w5:1+0x2");
}

#[test]
fn the_pages_of_a_long_walk_have_every_row_once() {
    let padded = |commit| Commit {
        stored_bytes: 4096,
        ..commit
    };
    let mut shard = Shard::empty();
    for writer in [1, 3, 5] {
        shard.session(1, writer, writer - 1, scattered(1500, 2).map(padded));
    }
    let (mut listed, mut at) = (Vec::new(), Some(RowPosition::default()));
    while let Some(from) = at {
        let (rows, next) = shard.sparse((5, 1), from);
        assert!(rows.overwritten.len() <= MOVES_MAX);
        let blocks = rows.relocate.moves.iter().map(|one| one.first_block);
        listed.extend(blocks.zip(rows.overwritten));
        at = next;
    }
    assert!(listed.is_sorted_by(|one, next| one < next));
    assert_eq!(listed.len(), 4500);
}

#[test]
fn malformed_moves_of_rows_are_refused() {
    let mut shard = mostly_dead_history();
    let spoilers: [fn(&mut RelocateRows); 4] = [
        |rows| rows.overwritten.truncate(1),
        |rows| rows.overwritten[1] = rows.overwritten[0],
        |rows| rows.relocate.moves[0].from.container = container(2),
        |rows| rows.relocate.moves[0].blocks = 129,
    ];
    for spoil in spoilers {
        let (mut rows, _) = shard.sparse((5, 2), RowPosition::default());
        spoil(&mut rows);
        assert!(is_malformed(&shard.refused(relocate(rows))));
    }
}

/// Disk 2 is a clone of disk 1, which has 8 blocks, and writer 3 has attached it.
fn cloned() -> (Shard, [LayerView; 2]) {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 8)]);
    shard.session(2, 3, 0, []);
    (shard, [live(2), snapshot(1, 2)])
}

#[test]
fn a_fill_leaves_what_the_client_wrote_meanwhile_and_changes_no_diff() {
    let (mut shard, chain) = cloned();
    let (copy, _) = shard.inherited(&chain, (3, 3), 0);
    shard.session(2, 3, 0, [write(1, 2, 2), unmap(2, 5, 1)]);
    let diff = HistoryQuery::Diff {
        container: container(2),
        base: vec![snapshot(2, 3), snapshot(1, 2)],
        chain: chain.to_vec(),
        first_block: 0,
        end_block: 8,
    };
    let before = shard.ask(&diff);
    shard.accepted(vec![fill(copy.clone()), fill(copy)]);
    assert_eq!(shard.ask(&diff), before);
    assert!(!shard.inherits(&chain));
    shard.dropped(1);
    let own = "w3:3+0x2 w3:1+0x2 w3:3+4x1 hole(w3:2)x1 w3:3+6x2";
    assert_eq!(shard.seen(&chain, 8), own);
}

#[test]
fn a_snapshot_of_the_clone_keeps_the_copy_when_it_is_overwritten() {
    let (mut shard, chain) = cloned();
    let (copy, _) = shard.inherited(&chain, (5, 1), 0);
    shard.session(2, 5, 4, []);
    shard.accepted(vec![fill(copy)]);
    shard.session(2, 5, 4, [write(2, 0, 8)]);
    assert_eq!(shard.seen(&[snapshot(2, 4)], 8), "w5:1+0x8");
}

#[test]
fn a_parents_hole_is_copied_without_a_placement_and_hides_the_grandparent_for_good() {
    let (mut shard, _) = cloned();
    shard.session(2, 3, 0, [unmap(1, 0, 8)]);
    let chain = [live(3), snapshot(2, 4), snapshot(1, 2)];
    shard.accepted(vec![ShardCommand::History(
        HistoryCommand::FenceCompactor {
            container: container(3),
            generation: Generation(5),
            writer: WriterId(5),
        },
    )]);
    let (copy, _) = shard.inherited(&chain, (5, 1), 0);
    shard.accepted(vec![fill(copy)]);
    shard.dropped(2);
    // A commit lets the holes of earlier writers vanish, unless they are a clone's.
    shard.session(3, 6, 0, [write(1, 8, 1)]);
    assert_eq!(shard.seen(&chain, 8), "hole(w3:1)x8");
}

#[test]
fn entries_that_a_revert_points_at_the_parent_are_copied_and_release_its_blob() {
    let (mut shard, chain) = cloned();
    shard.session(2, 5, 4, [write(1, 0, 4)]);
    shard.reverted_to(6, &[snapshot(2, 4), snapshot(1, 2)]);
    shard.session(2, 7, 4, []);
    assert_eq!(shard.space(&chain).1, 8);
    let (copy, _) = shard.inherited(&chain, (7, 1), 0);
    let writers: Vec<u64> = copy.versions.iter().map(|one| one.writer.0).collect();
    assert_eq!(writers, [6, 1]);
    shard.accepted(vec![fill(copy)]);
    assert_eq!(shard.space(&chain).1, 0);
    shard.dropped(1);
    assert_eq!(shard.seen(&chain, 8), "w7:1+0x4 w7:1+0x4");
    assert_eq!(shard.blobs(), 1);
}

#[test]
fn a_long_parent_is_copied_in_pages() {
    let (mut shard, chain) = cloned();
    let large = (0..40).map(|number| write(u64::from(number) + 2000, 4000 + number * 128, 128));
    shard.session(1, 1, 0, scattered(1500, 2).skip(4).chain(large));
    let (mut at, mut sequence) = (Some(0), 0);
    while let Some(from) = at {
        sequence += 1;
        let (copy, next) = shard.inherited(&chain, (3, sequence), from);
        assert!(copy.relocate.stored_bytes <= 1 << 20);
        shard.accepted(vec![fill(copy)]);
        at = next;
    }
    assert_eq!(shard.space(&chain).1, 0);
}

#[test]
fn a_compactor_creates_a_clones_container_and_displaces_no_client() {
    let mut shard = Shard::empty();
    assert_eq!(shard.run(compactor(1, 3)), ShardOutcome::Done);
    assert_eq!(shard.run(compactor(1, 4)), ShardOutcome::Done);
    assert_eq!(shard.refused(compactor(1, 3)), ShardRefusal::NotAdmitted);
    shard.accepted(vec![fence_keeping(container(2), 5, 0)]);
    let current = Generation(5);
    for late in [compactor(1, 6), compactor(5, 6)] {
        assert_eq!(
            shard.refused(late),
            ShardRefusal::StaleGeneration { current }
        );
    }
    shard.dropped(2);
    assert_eq!(shard.refused(compactor(9, 9)), ShardRefusal::Deleted);
}

#[test]
fn malformed_and_fenced_fills_are_refused() {
    let (mut shard, chain) = cloned();
    let spoilers: [fn(&mut Fill); 6] = [
        |copy| copy.versions.clear(),
        |copy| copy.versions[0].writer = WriterId(3),
        |copy| copy.retention.keeps_holes = false,
        |copy| copy.relocate.moves[0].from.container = container(2),
        |copy| copy.relocate.moves[0].from.container = at(1),
        |copy| {
            copy.holes.push(InheritedHole {
                first_block: u32::MAX,
                blocks: 1,
                version: copy.versions[0],
            });
        },
    ];
    let (copy, _) = shard.inherited(&chain, (3, 1), 0);
    for spoil in spoilers {
        let mut copy = copy.clone();
        spoil(&mut copy);
        assert!(is_malformed(&shard.refused(fill(copy))));
    }
    shard.session(2, 4, 0, []);
    let current = Generation(4);
    assert_eq!(
        shard.refused(fill(copy)),
        ShardRefusal::StaleGeneration { current }
    );
}
