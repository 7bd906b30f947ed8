//! Counters and the index of history. Each entry's audit compares them with a recount.

use std::cell::Cell;

use hedgerow_protocol::LEVEL_COUNTERS;

use super::reverts::revert;
use super::*;
use crate::shard::{counters, merge, usage};
use crate::{Pair, StateError, Update, View};

/// A state that counts the rows which it hands out.
struct Metered<'a> {
    state: &'a mut MemoryState,
    rows: Cell<usize>,
}

impl View for Metered<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.rows.update(|rows| rows + 1);
        self.state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        let found = self.state.scan(from, to, limit)?;
        self.rows.update(|rows| rows + found.len().max(1));
        Ok(found)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.rows.update(|rows| rows + 1);
        self.state.last(from, to)
    }
}

impl Update for Metered<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.state.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.state.delete(key)
    }
}

impl Shard {
    fn raise(&mut self) {
        let feature_level = LEVEL_COUNTERS;
        self.accepted(vec![ShardCommand::Finalise { feature_level }]);
    }

    fn rows_read(&mut self, act: impl FnOnce(&mut Metered<'_>)) -> usize {
        let (state, rows) = (&mut self.state, Cell::new(0));
        let mut metered = Metered { state, rows };
        act(&mut metered);
        metered.rows.get()
    }

    fn usage(&self) -> ShardReply {
        usage::page(&self.state, FamilyId(1), VirtualDiskId(1), None).unwrap()
    }
}

#[test]
fn counters_answer_as_a_scan_does_after_a_revert() {
    let [mut scanned, mut counted] = [three_writers(), three_writers()];
    counted.raise();
    let steps: [&dyn Fn(&mut Shard); 5] = [
        &|shard| drop(shard.reverted(&revert(6, 4, &[snapshot(1, 2)]))),
        &|shard| shard.session(1, 8, 7, [write(1, 3, 2)]),
        &|shard| drop(shard.reverted(&revert(9, 7, &[snapshot(1, 7)]))),
        &|shard| drop(shard.pruned(&prune(10, 7, &[(0, 4)]))),
        &|shard| drop(shard.pruned(&prune(11, 0, &[(0, 11)]))),
    ];
    for step in steps {
        step(&mut scanned);
        step(&mut counted);
        assert_eq!(counted.space(&[live(1)]), scanned.space(&[live(1)]));
        assert_eq!(counted.kept(), scanned.kept());
    }
    assert_eq!(counted.kept(), []);
}

#[test]
fn an_older_shard_is_counted_in_steps_beside_writes() {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, scattered(1200, 1));
    shard.session(1, 3, 2, scattered(1200, 1));
    let (usage, space) = (shard.usage(), shard.space(&[live(1)]));
    let mut untouched = Shard {
        state: shard.state.clone(),
        index: shard.index,
    };
    untouched.raise();
    while counters::is_due(&untouched.state).unwrap() {
        untouched.run(ShardCommand::Count);
    }
    assert_eq!(untouched.usage(), usage);
    assert_eq!(untouched.space(&[live(1)]), space);

    shard.raise();
    let mut steps = 0;
    while counters::is_due(&shard.state).unwrap() {
        steps += 1;
        let writer = 3 + 2 * steps;
        shard.session(1, writer, writer - 1, scattered(12, 100));
        shard.run(ShardCommand::Count);
    }
    assert!(steps > 1, "{steps}");
    shard.pruned(&prune(99, 0, &[(0, 99)]));
    assert_eq!(shard.kept(), []);
}

#[test]
fn usage_space_and_a_small_prune_read_few_of_many_rows() {
    let mut shard = Shard::empty();
    shard.raise();
    shard.session(1, 1, 0, scattered(2000, 1));
    shard.session(1, 3, 2, scattered(2000, 1));
    shard.session(1, 5, 4, scattered(3, 1));
    let space = HistoryQuery::Space {
        container: home(),
        chain: vec![live(1)],
        first_block: 0,
    };
    let rows = shard.rows_read(|view| {
        usage::page(view, FamilyId(1), VirtualDiskId(1), None).unwrap();
        history::answer(view, 9, &space).unwrap();
        let size = counters::size(view).unwrap();
        let (rows, indices) = (4003, 1);
        assert_eq!(size, ShardReply::Size { rows, indices });
    });
    assert!(rows < 30, "{rows}");
    let step = [prune_step(&prune(6, 2, &[(2, 6)]), Vec::new())];
    let rows = shard.rows_read(|state| {
        let outcomes = ShardMachine::apply_commands(state, 9, &step).unwrap();
        let finished = ShardOutcome::History(HistoryOutcome::Step { next: None });
        assert_eq!(outcomes, [finished]);
    });
    assert!(rows < 100, "{rows}");
    assert_eq!(shard.kept(), [(1, 3); 2000]);
}

#[test]
fn a_map_of_whole_units_is_not_searched_for_what_to_merge() {
    let mut shard = Shard::empty();
    shard.raise();
    let large = (0..300).map(|number| {
        let mut commit = write(u64::from(number) + 1, 0, 2048);
        let extent = |unit: u16| CommitExtent {
            first_block: number * 2048 + u32::from(unit) * 128,
            blocks: 128,
            target: CommitTarget::Data {
                unit,
                unit_offset_blocks: 0,
                digest: Digest(1),
            },
        };
        commit.extents = (0..16).map(extent).collect();
        commit
    });
    shard.session(1, 1, 0, large);
    let search = |view: &dyn View| {
        let young_from = hedgerow_protocol::Version {
            writer: WriterId(9),
            sequence: Sequence(1),
        };
        match merge::scattered(
            view,
            9,
            (home(), LayerId(1)),
            (0, young_from),
            hedgerow_protocol::Residence::Hdd,
        )
        .unwrap()
        {
            ShardReply::Sparse { view, .. } => view.extents.len(),
            other => panic!("{other:?}"),
        }
    };
    assert!(shard.rows_read(|view| assert_eq!(search(view), 0)) < 10);
    shard.session(1, 2, 0, scattered(20, 16));
    assert!(search(&shard.state) > 20);
}
