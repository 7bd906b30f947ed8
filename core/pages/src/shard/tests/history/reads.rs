//! What overwrites keep, and what look-ups, diffs and the other questions answer.

use std::cell::Cell;

use hedgerow_protocol::{CHAIN_LAYERS_MAX, Relocate};

use super::super::relocations::moves;
use super::*;
use crate::shard::history::row::HistoryRow;
use crate::shard::keys;
use crate::{Pair, StateError, View};

impl Shard {
    /// Changed ranges as first block, length and whether they are zeros; and the pages that it
    /// took.
    fn diff(&self, base: &[LayerView], chain: &[LayerView]) -> (Vec<(u32, u32, bool)>, u32) {
        let (mut ranges, mut pages, mut from) = (Vec::new(), 0, Some(0));
        while let Some(first_block) = from {
            let answer = self.ask(&HistoryQuery::Diff {
                container: container(chain[0].disk.0),
                base: base.to_vec(),
                chain: chain.to_vec(),
                first_block,
                end_block: 1 << 21,
            });
            let Ok(HistoryAnswer::Diff { changed, next, .. }) = answer else {
                panic!("expected a diff, got {answer:?}");
            };
            let changed = changed.iter();
            ranges.extend(changed.map(|one| (one.first_block, one.blocks, one.is_zero)));
            (pages, from) = (pages + 1, next);
        }
        (ranges, pages)
    }
}

#[test]
fn each_snapshot_sees_what_was_written_before_it() {
    let shard = three_writers();
    assert_eq!(
        shard.seen(&[snapshot(1, 2)], 9),
        "w1:1+0x2 w1:1+2x4 w1:1+6x2 -x1"
    );
    assert_eq!(
        shard.seen(&[snapshot(1, 4)], 8),
        "w1:1+0x2 w3:1+0x2 w3:1+2x2 w1:1+6x2"
    );
    assert_eq!(shard.seen(&[live(1)], 8), "w1:1+0x2 w3:1+0x2 w5:1+0x4");
    assert_eq!(shard.seen(&[live(1)], 8), shard.map(8));
    assert_eq!(shard.seen_from(&[snapshot(1, 2)], 5, 1), "w1:1+5x1");
}

#[test]
fn what_no_snapshot_saw_is_not_kept() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 8), unmap(2, 8, 8)]);
    shard.session(1, 3, 2, [write(1, 0, 16), write(2, 0, 16)]);
    shard.session(1, 4, 2, [write(1, 0, 16)]);
    assert_eq!((shard.kept(), shard.blobs()), (vec![(1, 3)], 2));
    assert_eq!(shard.seen(&[snapshot(1, 2)], 16), "w1:1+0x8 -x8");
}

#[test]
fn a_snapshot_keeps_data_under_a_hole_that_has_vanished() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 8)]);
    shard.session(1, 3, 2, [unmap(1, 0, 8), write(2, 64, 1)]);
    assert_eq!(shard.map(8), "-x8");
    assert_eq!(shard.seen(&[snapshot(1, 2)], 8), "w1:1+0x8");
}

#[test]
fn a_clones_holes_hide_its_parents_data_for_good() {
    let mut shard = Shard::empty();
    let far = 3_000_000;
    shard.session(1, 1, 0, [write(1, 0, 8), write(2, far, 8)]);
    let parent = snapshot(1, 2);
    shard.session(2, 3, 0, [unmap(1, 4, far), write(2, 0, 2)]);
    assert_eq!(
        shard.seen(&[live(2), parent], 8),
        "w3:2+0x2 w1:1+2x2 hole(w3:1)x4"
    );
    // One long row keeps the hole for the clone's snapshot, and for the clone of that.
    shard.session(2, 5, 4, [unmap(1, 0, far + 8)]);
    assert_eq!(shard.kept(), [(3, 5), (3, 5)]);
    let chain = [live(3), snapshot(2, 4), parent];
    assert_eq!(shard.seen_from(&chain, far, 8), "hole(w3:1)x4 w1:2+4x4");
}

#[test]
fn a_refused_or_delayed_fence_leaves_the_retention() {
    let mut shard = three_writers();
    shard.refused(fence_keeping(home(), 3, 2));
    shard.run(fence_keeping(at(1), 3, 2));
    let standing = vec![(VirtualDiskId(1), retention(1, 5, 4))];
    assert_eq!(inspect::retentions(&shard.state).unwrap(), standing);
    let answer = shard.ask(&lookup(&[snapshot(1, 2)], 0, 1));
    assert!(matches!(
        answer,
        Ok(HistoryAnswer::View { revision: 5, .. })
    ));
}

/// Counts calls and the rows that they return.
struct Counting<'a>(&'a MemoryState, Cell<(usize, usize)>);

impl Counting<'_> {
    fn count(&self, rows: usize) {
        let (calls, before) = self.1.get();
        self.1.set((calls + 1, before + rows));
    }
}

impl View for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.count(1);
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        let rows = self.0.scan(from, to, limit)?;
        self.count(rows.len());
        Ok(rows)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.count(1);
        self.0.last(from, to)
    }
}

#[test]
fn a_read_costs_the_same_with_ten_versions_and_with_ten_thousand() {
    let costs = |versions: u64| {
        let mut shard = Shard::empty();
        shard.session(1, 1, 0, [write(1, 8, 8)]);
        let session = |version| {
            let writer = 2 * version + 1;
            let fence = fence_keeping(home(), writer, writer - 1);
            [fence, by(home(), writer, write(1, 8, 8))]
        };
        shard.accepted((1..versions).flat_map(session).collect());
        assert_eq!(shard.blobs(), versions);
        assert_eq!(shard.seen(&[snapshot(1, 2)], 16), "-x8 w1:1+0x8");
        let newest = 2 * versions - 2;
        [
            snapshot(1, 2),
            snapshot(1, versions),
            snapshot(1, newest),
            live(1),
        ]
        .map(|view| {
            let counting = Counting(&shard.state, Cell::default());
            history::answer(&counting, 0, &lookup(&[view], 0, 16)).unwrap();
            counting.1.get()
        })
    };
    assert_eq!(costs(10), costs(10_000));
}

#[test]
fn a_diff_lists_writes_and_unmaps_but_not_relocations() {
    let mut shard = three_writers();
    let (first, second) = ([snapshot(1, 2)], [snapshot(1, 4)]);
    assert_eq!(shard.diff(&first, &second), (vec![(2, 4, false)], 1));
    assert_eq!(shard.diff(&[], &first), (vec![(0, 8, false)], 1));
    assert_eq!(shard.diff(&first, &first), (vec![], 1));
    assert_eq!(Shard::empty().diff(&[], &first), (vec![], 1));
    shard.accepted(vec![
        ShardCommand::Relocate(Relocate {
            generation: Generation(5),
            writer: WriterId(5),
            ..moves(2, 1, 0, 0, 2)
        }),
        by(home(), 5, unmap(3, 7, 100)),
    ]);
    assert_eq!(shard.map(2), "w5:2+0x2");
    let changed = vec![(4, 3, false), (7, 1, true)];
    assert_eq!(shard.diff(&second, &[live(1)]), (changed, 1));
}

#[test]
fn diffs_and_space_come_in_pages() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, scattered(5000, 2));
    // The holes vanish, so only the history can end a page of the snapshot.
    shard.session(1, 3, 2, [unmap(1, 0, 10_000), write(2, 20_000, 1)]);
    let every = |is_zero| (0..5000).map(move |number| (2 * number, 1, is_zero));
    let (changed, pages) = shard.diff(&[snapshot(1, 2)], &[live(1)]);
    let expected: Vec<_> = every(true).chain([(20_000, 1, false)]).collect();
    assert_eq!((changed, pages), (expected, 2));
    let space = (vec![(1, 3, 5000), (3, NEVER, 1)], 0, 2);
    assert_eq!(shard.space(&[live(1)]), space);
    shard.session(2, 4, 0, scattered(5000, 1));
    let clone = [live(2), snapshot(1, 2)];
    let (lifetimes, inherited, pages) = shard.space(&clone);
    assert_eq!((lifetimes, inherited), (vec![(4, NEVER, 5000)], 2500));
    assert!(pages > 2, "{pages}");
}

#[test]
fn indices_are_those_of_the_named_disks() {
    let mut shard = Shard::empty();
    let fenced = |disk, index| {
        let index = ContainerIndex(index);
        let container = ContainerId {
            index,
            ..container(disk)
        };
        fence_keeping(container, disk, 0)
    };
    let mut commands: Vec<_> = (0..3000).map(|index| fenced(2, index)).collect();
    commands.extend([
        fenced(1, 7),
        fenced(3, 7),
        fenced(3, 2500),
        // The last index that an address can have, and the write log, which has none.
        fenced(1, u32::MAX - 1),
        fenced(1, u32::MAX),
    ]);
    shard.accepted(commands);
    let (mut all, mut pages, mut cursor) = (Vec::new(), 0, Some(ContainerIndex(0)));
    while let Some(from) = cursor {
        let answer = shard.ask(&HistoryQuery::Indices {
            family: FamilyId(1),
            disks: vec![VirtualDiskId(3), VirtualDiskId(1)],
            from,
        });
        let Ok(HistoryAnswer::Indices { found, next }) = answer else {
            panic!("expected indices, got {answer:?}");
        };
        all.extend(found.iter().map(|index| index.0));
        (pages, cursor) = (pages + 1, next);
    }
    assert_eq!((all, pages), (vec![7, 2500, u32::MAX - 1], 3));
}

#[test]
fn malformed_questions_are_refused() {
    let shard = three_writers();
    let diff = |base: &[LayerView], first_block, end_block| HistoryQuery::Diff {
        container: home(),
        base: base.to_vec(),
        chain: vec![live(1)],
        first_block,
        end_block,
    };
    let space = |view, first_block| HistoryQuery::Space {
        container: home(),
        chain: vec![view],
        first_block,
    };
    let no_disks = HistoryQuery::Indices {
        family: FamilyId(1),
        disks: Vec::new(),
        from: ContainerIndex(0),
    };
    for query in [
        lookup(&[], 0, 1),
        lookup(&[live(1); CHAIN_LAYERS_MAX + 1], 0, 1),
        lookup(&[live(1)], 0, 0),
        lookup(&[live(1)], 0, query::LOOKUP_BLOCKS_MAX + 1),
        lookup(&[live(1)], u32::MAX, 1),
        diff(&[], 8, 8),
        diff(&[live(2)], 0, 8),
        space(live(2), 0),
        space(live(1), u32::MAX),
        space(snapshot(1, 2), 0),
        no_disks,
    ] {
        let answer = shard.ask(&query);
        assert!(answer.is_err_and(|why| is_malformed(&why)), "{query:?}");
    }
}

#[test]
fn the_audit_reports_leaks_missing_blobs_and_overlaps() {
    let shard = three_writers();
    let mut rows = shard.state.0.iter();
    let (key, value) = rows.find(|(key, _)| key[0] == keys::HISTORY).unwrap();
    let reports = |change: &dyn Fn(&mut MemoryState), words: &str| {
        let mut state = shard.state.clone();
        change(&mut state);
        let violations = inspect::audit(&state).unwrap();
        assert!(violations.concat().contains(words), "{violations:?}");
    };
    reports(&|state| drop(state.0.remove(key)), "live blocks");
    let blob = keys::blob(blob(1, 1)).to_vec();
    reports(&|state| drop(state.0.remove(&blob)), "no blob row");
    let (at, mut longer) = HistoryRow::decode(key, value).unwrap();
    longer.overwriter = WriterId(4);
    let lengthen = |state: &mut MemoryState| {
        state.0.remove(key);
        state.0.insert(longer.key(at), value.clone());
    };
    reports(&lengthen, "overlap");
}
