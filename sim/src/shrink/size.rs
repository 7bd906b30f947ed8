//! How large a script is, in the things that a reader has to follow.

use std::fmt;

use serde::Serialize;

use super::episodes::episodes;
use super::outcome::Outcome;
use crate::plan::{OperatorAction, Script};

/// So many faults and operations can be read at one go.
const FEW_FAULTS: usize = 4;
pub(super) const FEW_OPERATIONS: usize = 10;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Size {
    /// Fault episodes (see [`episodes`]), struck messages and disk calls, what befalls nodes when the faults have ended,
    /// former holders that go on as if the disk had not moved, and what operators do: each of their actions, each shard
    /// that they have split, each node that they add.
    pub faults: usize,
    /// Listed client operations, those on operators' disks, those that must succeed in the end, and each release of the
    /// disk to another node; none if some client draws as many as it has time for.
    pub operations: Option<usize>,
    /// Nodes.
    pub nodes: u16,
    /// Moves of the disk, each of which is a fault or an operation, too, unless it only says where the disk begins.
    pub moves: usize,
}

impl Size {
    /// The size of a script.
    #[must_use]
    pub fn of(script: &Script) -> Self {
        let plan = &script.plan;
        let later = [
            plan.outage.is_some(),
            plan.mix_up.is_some(),
            plan.incidents.is_some(),
            plan.abandonment.is_some(),
            plan.restoration.is_some(),
            plan.last_disk.is_some(),
            plan.management,
            plan.snapshots,
            plan.objects,
            plan.events,
            plan.files,
            plan.clustered,
            plan.pair,
            plan.imports,
            plan.nvme,
            plan.late_writes,
            plan.trash,
            plan.has_erasure(),
        ];
        let operators = plan.operators.len() + plan.splits.len() + plan.additions.len();
        let service = usize::try_from(script.service).unwrap_or(usize::MAX);
        let disks = plan.operators.iter().filter_map(OperatorAction::creates);
        let each = plan.other_operations.map(usize::from);
        let others: Option<usize> = disks.map(|_| each).sum();
        let operations = script.operations.as_ref().zip(others);
        let moves = || plan.moves.iter();
        let stale = moves().filter(|one| one.former_goes_on_ns > 0).count();
        let released = moves().filter(|one| one.former_goes_on_ns == 0 && one.at_ns > 0);
        let unlisted = service + released.count();
        Self {
            faults: episodes(&plan.formation).len()
                + episodes(&plan.faults).len()
                + script.strikes.len()
                + later.into_iter().filter(|is_there| *is_there).count()
                + plan.losses.len()
                + stale
                + operators,
            operations: operations.map(|(list, others)| list.len() + others + unlisted),
            nodes: plan.nodes,
            moves: plan.moves.len(),
        }
    }

    /// The same by what happened: until enough operations have succeeded in the end, clients begin as many as they
    /// have time for, and so does a node that abandons the disk.
    #[must_use]
    pub fn of_run(script: &Script, outcome: &Outcome) -> Self {
        let mut size = Self::of(script);
        let service = usize::try_from(script.service).unwrap_or(usize::MAX);
        let counted = script.operations.iter().flatten().count() + service;
        let more = outcome.performed.len().saturating_sub(counted);
        size.operations = size
            .operations
            .map(|count| count + more + outcome.abandoned);
        size
    }

    /// Whether it can be read at one go.
    pub(super) fn is_small(self) -> bool {
        self.faults <= FEW_FAULTS && self.operations.is_some_and(|count| count <= FEW_OPERATIONS)
    }

    /// Orders scripts of which one has fewer faults and the other fewer operations: the lighter is the easier to read.
    #[must_use]
    pub fn weight(self) -> impl Ord {
        let operations = self.operations.unwrap_or_default();
        let things = self.faults * FEW_OPERATIONS + operations * FEW_FAULTS;
        let is_drawn = self.operations.is_none();
        (is_drawn, !self.is_small(), things, self.nodes)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "faults={} operations=", self.faults)?;
        match self.operations {
            Some(count) => write!(formatter, "{count}")?,
            None => write!(formatter, "drawn")?,
        }
        write!(formatter, " nodes={} moves={}", self.nodes, self.moves)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Addition, Move, OperatorOp, Plan, Split};
    use crate::world::NodeIndex;

    #[test]
    fn what_clients_of_other_disks_do_counts() {
        let mut script = Script::from(Plan::plain());
        (script.operations, script.service) = (Some(Vec::new()), 1);
        let create = |disk| OperatorAction {
            at_ns: 5,
            deed: OperatorOp::Create {
                disk,
                client: NodeIndex(0),
                policy: Plan::plain().policy,
                halves: 1,
            },
        };
        assert_eq!(Size::of(&script).operations, Some(1));
        script.plan.operators = vec![create(1), create(2)];
        assert_eq!(Size::of(&script).operations, None);
        script.plan.other_operations = Some(3);
        assert_eq!(Size::of(&script).operations, Some(7));
    }

    #[test]
    fn a_move_is_an_operation_or_with_a_stale_holder_a_fault() {
        let mut script = Script::from(Plan::plain());
        (script.operations, script.service) = (Some(Vec::new()), 0);
        for (at_ns, former_goes_on_ns, faults, operations) in
            [(0, 0, 0, 0), (5, 0, 0, 1), (5, 9, 1, 0)]
        {
            script.plan.moves = vec![Move {
                former_goes_on_ns,
                ..Move::of_released(at_ns, NodeIndex(1))
            }];
            let size = Size::of(&script);
            assert_eq!((size.faults, size.operations), (faults, Some(operations)));
        }
    }

    #[test]
    fn what_an_operator_does_is_a_fault() {
        let mut plan = Plan::plain();
        assert_eq!(Size::of(&Script::from(plan.clone())).faults, 0);
        let delete = |disk| OperatorAction {
            at_ns: 5,
            deed: OperatorOp::Delete { disk },
        };
        plan.operators = vec![delete(1), delete(2)];
        plan.splits = vec![Split { at_ns: 5, which: 0 }];
        let node = NodeIndex(0);
        plan.additions = vec![Addition { at_ns: 5, node }];
        assert_eq!(Size::of(&Script::from(plan)).faults, 4);
    }
}
