//! Snapshots, clones, prunes and reverts. Disk n has layer n, and every disk but 1 is a clone. A
//! writer's generation is its id, and so is the revision of the retention that it brings.

mod changes;
mod clustered;
mod counters;
mod joins;
mod moves;
mod partitions;
mod prunes;
mod reads;
mod recovery;
mod reverts;

use hedgerow_protocol::{
    HistoryAnswer, HistoryCommand, HistoryOutcome, HistoryQuery, LayerView, Prune, Retention,
    WriterGap,
};

use super::*;
use crate::shard::{history, inspect};

const NEVER: u64 = u64::MAX;

fn container(disk: u64) -> ContainerId {
    let disk = VirtualDiskId(disk);
    ContainerId { disk, ..home() }
}

fn live(disk: u64) -> LayerView {
    LayerView {
        disk: VirtualDiskId(disk),
        layer: LayerId(disk),
        watermark: None,
    }
}

fn snapshot(disk: u64, watermark: u64) -> LayerView {
    LayerView {
        watermark: Some(WriterId(watermark)),
        ..live(disk)
    }
}

fn retention(disk: u64, revision: u64, keep_below: u64) -> Retention {
    Retention {
        revision,
        keep_below: WriterId(keep_below),
        keeps_holes: disk > 1,
    }
}

fn fence_keeping(container: ContainerId, writer: u64, keep_below: u64) -> ShardCommand {
    ShardCommand::History(HistoryCommand::Fence {
        container,
        generation: Generation(writer),
        writers: vec![WriterId(writer)],
        layer: LayerId(container.disk.0),
        retention: retention(container.disk.0, writer, keep_below),
    })
}

/// `commit` as one of `writer`, which has settled all before it.
fn by(container: ContainerId, writer: u64, commit: Commit) -> ShardCommand {
    ShardCommand::Commit(Commit {
        container,
        layer: LayerId(container.disk.0),
        generation: Generation(writer),
        writer: WriterId(writer),
        low_water: commit.sequence,
        ..commit
    })
}

/// One commit for each of `count` single blocks, `stride` apart.
fn scattered(count: u32, stride: u32) -> impl Iterator<Item = Commit> {
    (0..count).map(move |number| write(u64::from(number) + 1, number * stride, 1))
}

/// A prune of disk 1.
fn prune(revision: u64, keep_below: u64, gaps: &[(u64, u64)]) -> Prune {
    let gaps = gaps.iter().map(|(previous, next)| WriterGap {
        previous: WriterId(*previous),
        next: WriterId(*next),
    });
    Prune {
        family: FamilyId(1),
        disk: VirtualDiskId(1),
        layer: LayerId(1),
        retention: retention(1, revision, keep_below),
        gaps: gaps.collect(),
        deleted_at: None,
        from: Vec::new(),
    }
}

fn prune_step(prune: &Prune, from: Vec<u8>) -> ShardCommand {
    let step = Prune {
        from,
        ..prune.clone()
    };
    ShardCommand::History(HistoryCommand::Prune(Box::new(step)))
}

fn lookup(chain: &[LayerView], first_block: u32, blocks: u32) -> HistoryQuery {
    HistoryQuery::Lookup {
        container: container(chain.first().map_or(1, |own| own.disk.0)),
        chain: chain.to_vec(),
        first_block,
        blocks,
    }
}

fn is_malformed(refusal: &ShardRefusal) -> bool {
    matches!(refusal, ShardRefusal::Malformed { .. })
}

impl Shard {
    /// `writer` attaches after the snapshot at `keep_below`, and commits.
    fn session_in(
        &mut self,
        container: ContainerId,
        (writer, keep_below): (u64, u64),
        commits: impl IntoIterator<Item = Commit>,
    ) {
        let mut commands = Vec::new();
        if query::placement(&self.state, container).unwrap().is_none() {
            commands.push(ShardCommand::Place {
                container,
                generation: Generation(writer),
                epoch: PlacementEpoch(1),
                members: writable(&[1, 2]),
                layout: Layout::Replicated { copies: 2 },
                write_quorum: 2,
                lost: Vec::new(),
            });
        }
        commands.push(fence_keeping(container, writer, keep_below));
        commands.extend(commits.into_iter().map(|one| by(container, writer, one)));
        self.accepted(commands);
    }

    fn session(
        &mut self,
        disk: u64,
        writer: u64,
        keep_below: u64,
        commits: impl IntoIterator<Item = Commit>,
    ) {
        self.session_in(container(disk), (writer, keep_below), commits);
    }

    fn accepted(&mut self, commands: Vec<ShardCommand>) {
        for outcome in self.entry(commands) {
            assert!(!matches!(outcome, ShardOutcome::Refused(_)), "{outcome:?}");
        }
    }

    /// Runs steps until the last; returns them.
    fn steps(&mut self, step: impl Fn(Vec<u8>) -> ShardCommand) -> Vec<ShardCommand> {
        let (mut steps, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(from) = next {
            let command = step(from);
            next = match self.run(command.clone()) {
                ShardOutcome::History(HistoryOutcome::Step { next }) => next,
                other => panic!("expected a step, got {other:?}"),
            };
            steps.push(command);
        }
        steps
    }

    fn pruned(&mut self, prune: &Prune) -> Vec<ShardCommand> {
        self.steps(|from| prune_step(prune, from))
    }

    fn dropped(&mut self, disk: u64) {
        let step = ShardCommand::Drop {
            disk: VirtualDiskId(disk),
            family: FamilyId(1),
            layers: vec![LayerId(disk)],
        };
        while self.run(step.clone()) != (ShardOutcome::Dropped { finished: true }) {}
    }

    fn ask(&self, query: &HistoryQuery) -> Result<HistoryAnswer, ShardRefusal> {
        match history::answer(&self.state, self.index, query).unwrap() {
            ShardReply::History(answer) => Ok(answer),
            ShardReply::Refused(refusal) => Err(refusal),
            other => panic!("expected history, got {other:?}"),
        }
    }

    /// As [`Shard::map`], through a chain.
    fn seen_from(&self, chain: &[LayerView], first_block: u32, blocks: u32) -> String {
        let Ok(HistoryAnswer::View { view, .. }) = self.ask(&lookup(chain, first_block, blocks))
        else {
            panic!("expected a view");
        };
        let words: Vec<String> = view.extents.iter().map(word).collect();
        words.join(" ")
    }

    fn seen(&self, chain: &[LayerView], blocks: u32) -> String {
        self.seen_from(chain, 0, blocks)
    }

    /// The writer and the overwriter of each history row.
    fn kept(&self) -> Vec<(u64, u64)> {
        let rows = inspect::history(&self.state).unwrap().into_iter();
        rows.map(|row| (row.writer.0, row.overwriter.0)).collect()
    }

    fn blobs(&self) -> u64 {
        query::statistics(&self.state).unwrap().blobs
    }

    /// Blocks by writer and overwriter, inherited blocks, and the pages that it took.
    fn space(&self, chain: &[LayerView]) -> (Vec<(u64, u64, u64)>, u64, u32) {
        let mut sums = std::collections::BTreeMap::<(u64, u64), u64>::new();
        let (mut inherited, mut pages, mut from) = (0, 0, Some(0));
        while let Some(first_block) = from {
            let answer = self.ask(&HistoryQuery::Space {
                container: container(chain[0].disk.0),
                chain: chain.to_vec(),
                first_block,
            });
            let Ok(HistoryAnswer::Space {
                lifetimes,
                inherited_blocks,
                next,
            }) = answer
            else {
                panic!("expected space, got {answer:?}");
            };
            for one in lifetimes {
                let until = one.overwritten.map_or(NEVER, |writer| writer.0);
                *sums.entry((one.written.0, until)).or_default() += one.blocks;
            }
            (inherited, pages, from) = (inherited + inherited_blocks, pages + 1, next);
        }
        let sums = sums.into_iter().map(|((w, o), blocks)| (w, o, blocks));
        (sums.collect(), inherited, pages)
    }
}

/// Disk 1 with snapshots at 2 and 4, and writer 5 attached.
fn three_writers() -> Shard {
    let mut shard = Shard::empty();
    shard.session(1, 1, 0, [write(1, 0, 8)]);
    shard.session(1, 3, 2, [write(1, 2, 4)]);
    shard.session(1, 5, 4, [write(1, 4, 4)]);
    shard
}
