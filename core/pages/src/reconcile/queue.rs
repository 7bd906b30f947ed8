//! [`Queue`]: the steps of one walk, in the order of their urgency and within the limits on fills.
//!
//! Invariants: a store's feed is first in, first out, so it is given only a few seconds of work at
//! a time; less urgent work has lower limits, so more urgent work always finds room; the queue's
//! size is bounded by the number of stores, not of containers.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{ContainerId, Knob, StoreId};
use hedgerow_protocol::{ActivityKind, ShardCommand};

use super::{Move, Step};

/// Steps of one walk that copy nothing new; the next walk finds the rest.
const FREE_STEPS_MAX: usize = 1024;
/// Containers that one store fills at a time for a rebuild, in one shard.
const FILLS_MAX: usize = 64;
/// A store begins no further rebuild while it has this much to copy: several seconds of a fast
/// disk, so that it never runs dry between two walks.
const FILL_BYTES_MAX: u64 = 4 << 30;

/// What one store is copying.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    fills: usize,
    bytes: u64,
}

impl Load {
    fn has_room_for(self, kind: ActivityKind) -> bool {
        let halvings = match kind {
            ActivityKind::Rebuild => 0,
            ActivityKind::Drain | ActivityKind::Policy => 1,
            ActivityKind::Rebalance => 3,
        };
        self.fills < FILLS_MAX >> halvings && self.bytes < FILL_BYTES_MAX >> halvings
    }
}

/// The kind, the live copies, and the position in the walk: the least goes first.
type Urgency = (ActivityKind, usize, u64);

#[derive(Debug, Default)]
pub(crate) struct Queue {
    free: Vec<ShardCommand>,
    /// The containers that a member is to leave, each with [`Step::relied_on`].
    pub(crate) removals: BTreeMap<ContainerId, Vec<StoreId>>,
    /// The most urgent steps of each store, by their first target.
    waiting: BTreeMap<StoreId, BTreeMap<Urgency, Move>>,
    loads: BTreeMap<StoreId, Load>,
    pushed: u64,
    /// Whether work other than rebalancing is under way or waiting.
    has_urgent_work: bool,
}

impl Queue {
    /// Counts a fill that is under way.
    pub(super) fn note_fill(&mut self, kind: ActivityKind, store: StoreId, bytes: u64) {
        let load = self.loads.entry(store).or_default();
        load.fills += 1;
        load.bytes += bytes;
        self.has_urgent_work |= kind != ActivityKind::Rebalance;
    }

    pub(crate) fn push(&mut self, step: &Step, command: ShardCommand) {
        if let ShardCommand::Place { container, .. } = &command
            && !step.relied_on.is_empty()
        {
            self.removals.insert(*container, step.relied_on.clone());
        }
        let Some(first) = step.targets.first() else {
            if self.free.len() < Knob::FreeSteps.of(FREE_STEPS_MAX) {
                self.free.push(command);
            }
            return;
        };
        self.pushed += 1;
        self.has_urgent_work |= step.kind != ActivityKind::Rebalance;
        let targets = step.targets.clone();
        let waiting = self.waiting.entry(first.store).or_default();
        waiting.insert(
            (step.kind, step.live_copies, self.pushed),
            Move { targets, command },
        );
        if waiting.len() > FILLS_MAX {
            waiting.pop_last();
        }
    }

    /// The moves to begin now if they fit, the most urgent first; then the steps that copy nothing.
    pub(crate) fn admit(mut self) -> Vec<Move> {
        let waiting = std::mem::take(&mut self.waiting).into_values().flatten();
        let mut moves = Vec::new();
        // The targets of a step that has to wait are kept for it.
        let mut reserved = BTreeSet::new();
        for ((kind, ..), step) in waiting.collect::<BTreeMap<_, _>>() {
            if kind == ActivityKind::Rebalance && self.has_urgent_work {
                break;
            }
            let has_room = |store: &StoreId| {
                let load = self.loads.get(store).copied().unwrap_or_default();
                load.has_room_for(kind) && !reserved.contains(store)
            };
            if !step.targets.iter().all(|it| has_room(&it.store)) {
                reserved.extend(step.targets.iter().map(|it| it.store));
                continue;
            }
            for target in &step.targets {
                self.note_fill(kind, target.store, target.bytes);
            }
            moves.push(step);
        }
        moves.extend(self.free.into_iter().map(|command| Move {
            targets: Vec::new(),
            command,
        }));
        moves
    }
}
