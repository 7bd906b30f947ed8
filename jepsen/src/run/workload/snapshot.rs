//! The workload `snapshot`: the requests of `block`, while snapshots are taken and read.
//!
//! The model ties together all blocks that are read through one snapshot, and its search is
//! exponential in the writes that are open among them. So each snapshot is read at a few blocks only.

use std::collections::BTreeSet;

use hedgerow_env::Random;

use super::block::{BlockGenerator, BlockPlan, Request, Span};
use super::{Generator, strange};
use crate::history::Value;
use crate::run::plan::PlanError;
use crate::run::target::{Completion, Operation};

/// The most blocks of a request for which the model's search stays small.
pub const SNAPSHOT_REQUEST_BLOCKS: u64 = 3;
/// Whoever takes snapshot n may delete those up to n minus this.
pub const SNAPSHOTS_KEPT: u64 = 8;
/// Blocks that are read through one snapshot.
const GROUP_BLOCKS: u64 = 4;
/// Of 100 operations so many take a snapshot, and so many read one.
const TAKES_PERCENT: u64 = 3;
const READS_PERCENT: u64 = 15;

/// A request about a snapshot, read from an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOperation {
    /// Take the snapshot of this number.
    Take(u64),
    /// Read blocks of it.
    Read(u64, Span),
}

impl SnapshotOperation {
    /// The request that `operation` stands for, if it concerns a snapshot.
    #[must_use]
    pub fn of(operation: &Operation) -> Option<Self> {
        let natural = |value: &Value| u64::try_from(value.int()?).ok();
        match (operation.function, operation.argument.sequence()) {
            ("snapshot", _) => natural(&operation.argument).map(Self::Take),
            ("read-snapshot", Some([number, first, count])) => {
                let (first, count) = (natural(first)?, natural(count)?);
                Some(Self::Read(natural(number)?, Span { first, count }))
            }
            _ => None,
        }
    }

    fn operation(self) -> Operation {
        let (function, argument) = match self {
            Self::Take(number) => ("snapshot", int(number)),
            Self::Read(number, Span { first, count }) => (
                "read-snapshot",
                Value::Vector([number, first, count].map(int).into()),
            ),
        };
        Operation {
            function,
            key: None,
            argument,
        }
    }
}

fn int(number: u64) -> Value {
    Value::Int(i64::try_from(number).expect("blocks and snapshots are counted"))
}

/// Whether the operation is one that the device or its snapshots take.
pub(super) fn takes(plan: &BlockPlan, operation: &Operation) -> Result<(), PlanError> {
    match SnapshotOperation::of(operation) {
        Some(SnapshotOperation::Take(_)) if operation.key.is_none() => Ok(()),
        Some(SnapshotOperation::Read(_, span)) => plan.takes(&Operation {
            function: "read",
            key: operation.key,
            argument: Value::Vector(vec![int(span.first), int(span.count)]),
        }),
        None if Request::of(operation).is_some() => plan.takes(operation),
        _ => Err(strange("snapshot", operation)),
    }
}

/// Hands out the operations of the workload.
pub(super) struct SnapshotGenerator {
    blocks: BlockGenerator,
    /// The hot blocks, in groups.
    groups: Vec<Span>,
    /// The highest number of a snapshot that was asked for.
    newest: u64,
    /// The snapshots that were acknowledged.
    taken: BTreeSet<u64>,
}

impl SnapshotGenerator {
    pub(super) fn new(plan: &BlockPlan) -> Self {
        let split = |span: &Span| {
            let end = span.first + span.count;
            let firsts = (0..span.count.div_ceil(GROUP_BLOCKS))
                .map(|group| span.first + group * GROUP_BLOCKS);
            let group = |first: u64| Span {
                first,
                count: GROUP_BLOCKS.min(end - first),
            };
            firsts.map(group).collect::<Vec<_>>()
        };
        Self {
            blocks: BlockGenerator::new(plan.clone()),
            groups: plan.hot.iter().flat_map(split).collect(),
            newest: 0,
            taken: BTreeSet::new(),
        }
    }

    fn read(&self, number: u64) -> Operation {
        let group = usize::try_from(number % self.groups.len() as u64).expect("an index");
        SnapshotOperation::Read(number, self.groups[group]).operation()
    }
}

impl Generator for SnapshotGenerator {
    fn prepare(&mut self) -> Vec<Operation> {
        self.blocks.prepare()
    }

    fn next(&mut self, random: &mut Random, process: u64) -> Operation {
        let drawn = random.below(100);
        if drawn < TAKES_PERCENT {
            self.newest += 1;
            return SnapshotOperation::Take(self.newest).operation();
        }
        if drawn < TAKES_PERCENT + READS_PERCENT && self.newest > 0 {
            // Also one whose outcome is unknown, or that is being deleted.
            return self.read(self.newest - random.below(self.newest.min(SNAPSHOTS_KEPT + 1)));
        }
        self.blocks.next(random, process)
    }

    fn learn(&mut self, operation: &Operation, completion: &Completion) {
        self.blocks.learn(operation, completion);
        if let Some(SnapshotOperation::Take(number)) = SnapshotOperation::of(operation) {
            // A script takes snapshots that were not handed out here.
            self.newest = self.newest.max(number);
            if matches!(completion, Completion::Ok(_)) {
                self.taken.insert(number);
            }
        }
    }

    fn finale(&mut self) -> Vec<Operation> {
        let kept = self
            .taken
            .range(self.newest.saturating_sub(SNAPSHOTS_KEPT) + 1..);
        let reads: Vec<_> = kept.map(|number| self.read(*number)).collect();
        [self.blocks.finale(), reads].concat()
    }

    fn final_writes(&mut self) -> Vec<Operation> {
        self.newest += 1;
        let take = SnapshotOperation::Take(self.newest).operation();
        [
            self.blocks.final_writes(),
            vec![take, self.read(self.newest)],
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_takes_its_own_operations_and_ends_with_the_snapshots_that_are_kept() {
        let mut random = Random::from_seed(3);
        let plan = BlockPlan::draw(&mut random, None, 30);
        let mut generator = SnapshotGenerator::new(&plan);
        for _ in 0..1000 {
            let own = generator.next(&mut random, 0);
            assert_eq!(takes(&plan, &own), Ok(()));
            generator.learn(&own, &Completion::Ok(Value::Nil));
        }
        let finale = generator.finale();
        let reads = finale.iter().filter_map(SnapshotOperation::of);
        assert_eq!(reads.count() as u64, SNAPSHOTS_KEPT);
        let beyond = Span {
            first: plan.disk_bytes,
            count: 1,
        };
        takes(&plan, &SnapshotOperation::Read(1, beyond).operation()).unwrap_err();
        let mut nameless = SnapshotOperation::Take(1).operation();
        nameless.argument = Value::Nil;
        takes(&plan, &nameless).unwrap_err();
    }
}
