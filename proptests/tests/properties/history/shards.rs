//! One shard, and two from a split on: each then has one of a disk's two containers.

use hedgerow_env::{
    ContainerId, ContainerIndex, Generation, GroupId, LayerId, MapEpoch, NodeId, PlacementEpoch,
    StoreId, VirtualDiskId,
};
use hedgerow_pages::MemoryState;
use hedgerow_pages::shard::{ShardMachine, history, inspect, moving, query};
use hedgerow_protocol::{
    HistoryAnswer, HistoryCommand, HistoryOutcome, HistoryQuery, Layout, MemberState,
    PlacementMember, ShardCommand, ShardOutcome, ShardRange, ShardReply,
};
use proptest::sample::Index;

use super::model::FAMILY;

/// The log index at which a shard that is not split yet gets counters.
const RAISED_AT: u64 = 12;

const MOVES: ShardRange = ShardRange {
    bits: 1,
    pattern: 1,
};

pub(crate) struct Shards {
    pub(crate) states: Vec<MemoryState>,
    /// The index that stays, and the one that moves.
    indices: [ContainerIndex; 2],
    log_index: u64,
    /// Every step so far, with its shard.
    steps: Vec<(usize, ShardCommand)>,
}

impl Shards {
    pub(crate) fn new() -> Self {
        let find = |moves| {
            let mut indices = (0..).map(ContainerIndex);
            let found = indices.find(|index| MOVES.contains(FAMILY, *index) == moves);
            found.expect("each half has some")
        };
        Self {
            states: vec![MemoryState::default()],
            indices: [find(false), find(true)],
            log_index: 0,
            steps: Vec::new(),
        }
    }

    pub(crate) fn container(&self, disk: u64, at: usize) -> ContainerId {
        ContainerId {
            family: FAMILY,
            disk: VirtualDiskId(disk),
            index: self.indices[at],
        }
    }

    fn shard_of(&self, container: ContainerId) -> usize {
        usize::from(self.states.len() > 1 && container.index == self.indices[1])
    }

    /// One log entry, which must not be refused.
    fn apply_in(&mut self, shard: usize, command: ShardCommand) -> ShardOutcome {
        self.log_index += 1;
        // The rows until then are counted afterwards, and the prunes until then read them all.
        if self.log_index == RAISED_AT && self.states.len() == 1 {
            let feature_level = hedgerow_protocol::LEVEL_COUNTERS;
            self.apply_in(0, ShardCommand::Finalise { feature_level });
        }
        let (state, commands) = (&mut self.states[shard], [command]);
        let outcomes = ShardMachine::apply_commands(state, self.log_index, &commands);
        let outcome = outcomes.expect("memory").remove(0);
        let is_refused = matches!(outcome, ShardOutcome::Refused(_));
        assert!(!is_refused, "{commands:?}: {outcome:?}");
        outcome
    }

    pub(crate) fn apply(&mut self, container: ContainerId, command: ShardCommand) {
        self.apply_in(self.shard_of(container), command);
    }

    pub(crate) fn place(&mut self, container: ContainerId, generation: Generation) {
        let placement = query::placement(&self.states[self.shard_of(container)], container);
        if placement.expect("memory").is_some() {
            return;
        }
        let member = PlacementMember {
            store: StoreId(1),
            node: NodeId(1),
            state: MemberState::Active,
        };
        let place = ShardCommand::Place {
            container,
            generation,
            epoch: PlacementEpoch(1),
            members: vec![member],
            layout: Layout::Replicated { copies: 1 },
            write_quorum: 1,
            lost: Vec::new(),
        };
        self.apply(container, place);
    }

    /// Runs a prune or a revert to its end in every shard.
    pub(crate) fn steps(&mut self, step: &dyn Fn(Vec<u8>) -> HistoryCommand) {
        for shard in 0..self.states.len() {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let command = ShardCommand::History(step(from));
                self.steps.push((shard, command.clone()));
                next = match self.apply_in(shard, command) {
                    ShardOutcome::History(HistoryOutcome::Step { next }) => next,
                    other => panic!("{other:?}"),
                };
            }
        }
    }

    pub(crate) fn repeat(&mut self, step: &Index) {
        if !self.steps.is_empty() {
            let (shard, command) = step.get(&self.steps).clone();
            self.apply_in(shard, command);
        }
    }

    pub(crate) fn repeat_all(&mut self) {
        for (shard, command) in self.steps.clone() {
            self.apply_in(shard, command);
        }
    }

    pub(crate) fn drop_disk(&mut self, disk: u64) {
        let step = ShardCommand::Drop {
            disk: VirtualDiskId(disk),
            family: FAMILY,
            layers: vec![LayerId(disk)],
        };
        for shard in 0..self.states.len() {
            while self.apply_in(shard, step.clone()) != (ShardOutcome::Dropped { finished: true }) {
            }
        }
    }

    /// Splits the shard, once.
    pub(crate) fn split(&mut self) {
        if self.states.len() > 1 {
            return;
        }
        let (to, range, epoch) = (GroupId(2), MOVES, MapEpoch(2));
        let split = self.apply_in(0, ShardCommand::Split { to, range, epoch });
        let ShardOutcome::Split { position: base } = split else {
            panic!("{split:?}");
        };
        self.states.push(MemoryState::default());
        let mut outcome = self.apply_in(1, ShardCommand::Begin { range, base, epoch });
        while let ShardOutcome::Adopted { next: Some(from) } = outcome {
            let Ok(ShardReply::Moving { rows, next }) = moving::page(&self.states[0], to, &from)
            else {
                panic!("expected a page");
            };
            outcome = self.apply_in(1, ShardCommand::Adopt { from, rows, next });
        }
        self.apply_in(1, ShardCommand::Open);
        let clear = ShardCommand::Clear { to, epoch };
        while self.apply_in(0, clear.clone()) != (ShardOutcome::Cleared { finished: true }) {}
    }

    pub(crate) fn ask(&self, query: &HistoryQuery) -> HistoryAnswer {
        let shard = self.shard_of(query.container().expect("it names one"));
        match history::answer(&self.states[shard], self.log_index, query) {
            Ok(ShardReply::History(answer)) => answer,
            other => panic!("{query:?}: {other:?}"),
        }
    }

    /// Only floors and news for the store are left.
    pub(crate) fn check_empty(&self) {
        const FLOOR_FEED_RETIRING_SHARD: [u8; 4] = [2, 8, 11, 14];
        const LEVEL_CURSOR: [u8; 2] = [13, 28];
        for state in &self.states {
            assert_eq!(inspect::history(state), Ok(Vec::new()));
            for key in state.0.keys() {
                let stays =
                    FLOOR_FEED_RETIRING_SHARD.contains(&key[0]) || LEVEL_CURSOR.contains(&key[0]);
                assert!(stays, "{key:?}");
            }
        }
    }
}
