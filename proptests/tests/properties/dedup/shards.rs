//! One shard, and two from a split on; and their leaders' messages, which come late and again.

use hedgerow_env::{BlobName, ContainerId, ContainerIndex, FamilyId, GroupId, MapEpoch};
use hedgerow_pages::MemoryState;
use hedgerow_pages::shard::dedup::{self, work};
use hedgerow_pages::shard::inspect::{self, Shared};
use hedgerow_pages::shard::{ShardMachine, history, moving};
use hedgerow_protocol::{
    DedupAnswer, DedupCommand, DedupQuery, HistoryAnswer, HistoryCommand, HistoryOutcome,
    HistoryQuery, LEVEL_SERVICES, PinState, ShardCommand, ShardOutcome, ShardRange, ShardReply,
};
use proptest::sample::Index;

const MOVES: ShardRange = ShardRange {
    bits: 1,
    pattern: 1,
};

/// The container `at` 0 of a family stays in the first shard, and that `at` 1 moves.
pub(crate) fn index_of(family: FamilyId, at: usize) -> ContainerIndex {
    let mut indices = (0..).map(ContainerIndex);
    let found = indices.find(|index| MOVES.contains(family, *index) == (at == 1));
    found.expect("each half has some")
}

pub(crate) struct Shards {
    states: Vec<MemoryState>,
    log_index: u64,
    /// Each is about one container.
    in_flight: Vec<DedupCommand>,
    delivered: Vec<DedupCommand>,
}

impl Shards {
    pub(crate) fn new() -> Self {
        let mut shards = Self {
            states: vec![MemoryState::default()],
            log_index: 0,
            in_flight: Vec::new(),
            delivered: Vec::new(),
        };
        let feature_level = LEVEL_SERVICES;
        shards.apply_in(0, ShardCommand::Finalise { feature_level });
        shards
    }

    fn shard_of(&self, container: ContainerId) -> usize {
        usize::from(self.states.len() > 1 && MOVES.contains(container.family, container.index))
    }

    pub(crate) fn state_of(&self, container: ContainerId) -> &MemoryState {
        &self.states[self.shard_of(container)]
    }

    fn try_in(&mut self, shard: usize, command: &ShardCommand) -> ShardOutcome {
        self.log_index += 1;
        let (state, commands) = (&mut self.states[shard], std::slice::from_ref(command));
        let outcomes = ShardMachine::apply_commands(state, self.log_index, commands);
        outcomes.expect("the state is not damaged").remove(0)
    }

    /// One log entry, which must not be refused.
    fn apply_in(&mut self, shard: usize, command: ShardCommand) -> ShardOutcome {
        let outcome = self.try_in(shard, &command);
        let is_refused = matches!(outcome, ShardOutcome::Refused(_));
        assert!(!is_refused, "{command:?}: {outcome:?}");
        outcome
    }

    pub(crate) fn apply(&mut self, container: ContainerId, command: ShardCommand) -> ShardOutcome {
        self.apply_in(self.shard_of(container), command)
    }

    pub(crate) fn is_refused(&mut self, container: ContainerId, command: &ShardCommand) -> bool {
        let outcome = self.try_in(self.shard_of(container), command);
        matches!(outcome, ShardOutcome::Refused(_))
    }

    /// Applies `command` in every shard, until a drop has finished.
    pub(crate) fn apply_everywhere(&mut self, command: &ShardCommand) {
        let unfinished = ShardOutcome::Dropped { finished: false };
        for shard in 0..self.states.len() {
            while self.apply_in(shard, command.clone()) == unfinished {}
        }
    }

    /// Runs a prune or a revert to its end in every shard.
    pub(crate) fn steps(&mut self, step: &dyn Fn(Vec<u8>) -> HistoryCommand) {
        for shard in 0..self.states.len() {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                next = match self.apply_in(shard, ShardCommand::History(step(from))) {
                    ShardOutcome::History(HistoryOutcome::Step { next }) => next,
                    other => panic!("{other:?}"),
                };
            }
        }
    }

    /// Applies `command` now, and sends its acknowledgement. A duplicate may come at any later time,
    /// but not of a hook, which the index tolerates and does not undo.
    pub(crate) fn send(&mut self, command: DedupCommand) -> ShardOutcome {
        let outcome = self.apply(
            command.containers()[0],
            ShardCommand::Dedup(command.clone()),
        );
        if let DedupCommand::Unpin(pins) = &command {
            self.in_flight.push(DedupCommand::Unpinned(pins.clone()));
        }
        if !matches!(command, DedupCommand::Hooks(_)) {
            self.delivered.push(command);
        }
        outcome
    }

    pub(crate) fn deliver(&mut self, message: &Index) {
        if !self.in_flight.is_empty() {
            let command = self.in_flight.remove(message.index(self.in_flight.len()));
            self.send(command);
        }
    }

    pub(crate) fn repeat(&mut self, message: &Index) {
        if !self.delivered.is_empty() {
            self.send(message.get(&self.delivered).clone());
        }
    }

    /// What the leaders' drivers do.
    pub(crate) fn walk(&mut self) {
        for shard in 0..self.states.len() {
            let state = &self.states[shard];
            let unpins = work::unpins(state, &mut Vec::new()).expect("memory");
            let unconfirmed = work::unconfirmed(state, &mut Vec::new()).expect("memory");
            let hooks = work::hooks(state, &mut Vec::new()).expect("memory");
            let unpins = unpins.into_iter().map(|pin| DedupCommand::Unpin(vec![pin]));
            self.in_flight.extend(unpins);
            for (pin, position) in unconfirmed {
                let DedupAnswer::Pins(states) = self.ask(&DedupQuery::Pins(vec![pin])) else {
                    panic!("expected states");
                };
                self.in_flight.extend(match states[0] {
                    PinState::Pending => None,
                    PinState::Referenced => Some(DedupCommand::ConfirmPins(vec![(pin, position)])),
                    PinState::Released => Some(DedupCommand::Unpin(vec![pin])),
                });
            }
            for change in &hooks {
                self.send(DedupCommand::Hooks(vec![*change]));
            }
            let hooked = work::hooked(&hooks, |_| true).into_iter();
            (self.in_flight).extend(hooked.map(|one| DedupCommand::Hooked(vec![one])));
        }
    }

    /// Walks and delivers until only the pins of delayed writes are left.
    pub(crate) fn come_to_rest(&mut self) {
        for _ in 0..8 {
            self.walk();
            if self.in_flight.is_empty() {
                return;
            }
            while let Some(command) = self.in_flight.pop() {
                self.send(command);
            }
        }
        panic!("the queues do not drain: {:?}", self.shared());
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

    pub(crate) fn ask(&self, query: &DedupQuery) -> DedupAnswer {
        match dedup::answer(self.state_of(query.containers()[0]), query) {
            Ok(ShardReply::Dedup(answer)) => answer,
            other => panic!("{query:?}: {other:?}"),
        }
    }

    pub(crate) fn ask_history(&self, query: &HistoryQuery) -> HistoryAnswer {
        let state = self.state_of(query.container().expect("it names one"));
        match history::answer(state, self.log_index, query) {
            Ok(ShardReply::History(answer)) => answer,
            other => panic!("{query:?}: {other:?}"),
        }
    }

    /// What all shards keep, once each has passed its audit.
    pub(crate) fn shared(&self) -> Shared {
        let mut shared = Shared::default();
        for state in &self.states {
            assert_eq!(inspect::audit(state), Ok(Vec::new()));
            shared.add(inspect::shared(state).expect("memory"));
        }
        shared
    }

    pub(crate) fn live_blobs(&self) -> impl Iterator<Item = BlobName> {
        let contents = self.states.iter().map(|state| inspect::contents(state));
        let blobs = contents.flat_map(|contents| contents.expect("memory").blobs);
        blobs.map(|held| held.name)
    }

    /// Only floors, names to collect and news for the store are left.
    pub(crate) fn check_empty(&self) {
        const FLOOR_FREE_FEED_RETIRING_LEVEL_SHARD: [u8; 6] = [2, 6, 8, 11, 13, 14];
        for key in self.states.iter().flat_map(|state| state.0.keys()) {
            let is_expected = FLOOR_FREE_FEED_RETIRING_LEVEL_SHARD.contains(&key[0]);
            assert!(is_expected, "{key:?}");
        }
    }
}
