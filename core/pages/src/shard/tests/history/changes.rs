//! The index of changed blocks: diffs and reverts give what a scan gives, and read only what changed.

use std::cell::Cell;

use hedgerow_env::Random;
use hedgerow_protocol::{ChangedBlocks, LEVEL_CHANGE_INDEX};

use super::reverts::revert;
use super::*;
use crate::{Pair, StateError, View};

/// Counts the rows that are read.
struct Counting<'a>(&'a dyn View, Cell<usize>);

impl View for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.1.update(|rows| rows + 1);
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        let rows = self.0.scan(from, to, limit)?;
        self.1.update(|before| before + rows.len().max(1));
        Ok(rows)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.1.update(|rows| rows + 1);
        self.0.last(from, to)
    }
}

impl Shard {
    fn index_changes(&mut self) {
        let feature_level = LEVEL_CHANGE_INDEX;
        self.run(ShardCommand::Finalise { feature_level });
    }

    /// Each changed block with whether it is zero now, and the rows that were read to find them.
    fn counted_diff(&self, base: &[LayerView], chain: &[LayerView]) -> (Vec<(u32, bool)>, usize) {
        let (view, mut all, mut next) = (Counting(&self.state, Cell::new(0)), Vec::new(), Some(0));
        while let Some(first_block) = next {
            let query = HistoryQuery::Diff {
                container: container(chain[0].disk.0),
                base: base.to_vec(),
                chain: chain.to_vec(),
                first_block,
                end_block: u32::MAX,
            };
            let Ok(ShardReply::History(HistoryAnswer::Diff {
                changed, next: at, ..
            })) = history::answer(&view, 0, &query)
            else {
                panic!("no diff from block {first_block}");
            };
            let blocks =
                |it: ChangedBlocks| (0..it.blocks).map(move |n| (it.first_block + n, it.is_zero));
            all.extend(changed.into_iter().flat_map(blocks));
            next = at;
        }
        (all, view.1.get())
    }
}

/// Writes and discards around the edges of slices, leaves and inner rows.
fn draw(random: &mut Random) -> Vec<Commit> {
    let one = |sequence| {
        let first =
            [200, 8192, 524_288][random.index(3)] - u32::try_from(random.index(200)).unwrap();
        let blocks = 1 + u32::try_from(random.index(128)).unwrap();
        match random.index(3) {
            0 => unmap(sequence, first, 3 * blocks),
            _ => write(sequence, first, blocks),
        }
    };
    (1..=4).map(one).collect()
}

#[test]
fn an_indexed_diff_finds_what_a_scan_finds() {
    for seed in 0..12 {
        let (mut random, disk) = (Random::from_seed(seed), 1 + seed % 2);
        let mut shards = [Shard::empty(), Shard::empty()];
        let chain =
            |own| Vec::from_iter([own].into_iter().chain((disk > 1).then(|| snapshot(1, 2))));
        let parent = draw(&mut random);
        for shard in shards.iter_mut().filter(|_| disk > 1) {
            shard.session(1, 1, 0, parent.clone());
        }
        for writer in [3, 5, 7, 9, 11] {
            if writer == 3 + 2 * (seed % 3) {
                shards[1].index_changes();
            }
            let commits = draw(&mut random);
            for shard in &mut shards {
                match writer {
                    9 => drop(shard.reverted(&revert(9, 8, &chain(snapshot(disk, 6))))),
                    _ => shard.session(
                        disk,
                        writer,
                        (writer - 1) * u64::from(writer > 3),
                        commits.clone(),
                    ),
                }
            }
        }
        let views = [4, 6, 8, 10].map(|it| snapshot(disk, it));
        for base in views {
            for view in views.into_iter().chain([live(disk)]) {
                let [scanned, indexed] = shards
                    .each_ref()
                    .map(|it| it.counted_diff(&chain(base), &chain(view)).0);
                assert_eq!(indexed, scanned, "seed {seed}: {base:?} to {view:?}");
            }
        }
    }
}

#[test]
fn a_diff_and_a_revert_of_a_large_map_cost_what_changed() {
    let mut shard = Shard::empty();
    shard.index_changes();
    shard.session(1, 1, 0, scattered(4000, 64));
    shard.session(
        1,
        3,
        2,
        [
            write(1, 6400, 1),
            write(2, 900_000, 1),
            unmap(3, 128_000, 64),
        ],
    );
    let (changed, rows) = shard.counted_diff(&[snapshot(1, 2)], &[live(1)]);
    assert_eq!(changed, [(6400, false), (128_000, true), (900_000, false)]);
    assert!(rows < 100, "{rows}");
    assert_eq!(shard.reverted(&revert(5, 2, &[snapshot(1, 2)])).len(), 1);
    assert_eq!(shard.counted_diff(&[snapshot(1, 2)], &[live(1)]).0, []);
    shard.dropped(1);
    let index = crate::shard::keys::CHANGED;
    assert_eq!(shard.state.scan(&[index], &[index + 1], 1), Ok(Vec::new()));
}
