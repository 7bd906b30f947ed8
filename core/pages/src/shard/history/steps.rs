//! What prunes and reverts share: bounded steps over a disk's containers in this shard.
//!
//! Invariants: a step ends when its budget is spent, and always makes progress; the shard keeps no
//! cursor, so any step may be repeated; containers that a split moves are passed over.

use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, Knob, VirtualDiskId};
use hedgerow_protocol::{HistoryOutcome, ShardOutcome, ShardRefusal};

use super::containers::{after, next_index};
use crate::fields::Put;
use crate::shard::apply::Apply;
use crate::shard::attempt::malformed;
use crate::state::StateError;

/// The work of one step, counted in rows read: as much as a large commit.
pub(in crate::shard) const STEP_WORK: usize = 4096;

/// The work of changing a row, with its blob's.
pub(in crate::shard) const CHANGE_WORK: usize = 8;

/// The work of finding a container and seeking to its rows.
const CONTAINER_WORK: usize = 8;

/// What is left of a step's work.
pub(in crate::shard) struct Budget(usize);

impl Budget {
    pub(in crate::shard) fn spend(&mut self, work: usize) {
        self.0 = self.0.saturating_sub(work);
    }

    pub(in crate::shard) fn left(&self) -> usize {
        self.0
    }
}

/// Where a step begins: a container index, and a position within that container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor<P> {
    index: ContainerIndex,
    within: P,
}

/// A position within a container; the default is its beginning.
pub(super) trait Within: Default {
    fn encode(&self, put: Put) -> Put;
    fn decode(bytes: &[u8]) -> Option<Self>;
}

impl<P: Within> Cursor<P> {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, ShardRefusal> {
        if bytes.is_empty() {
            return Ok(Self::at(ContainerIndex(0)));
        }
        let cursor = bytes.split_first_chunk().and_then(|(index, rest)| {
            Some(Self {
                index: ContainerIndex(u32::from_be_bytes(*index)),
                within: P::decode(rest)?,
            })
        });
        cursor.ok_or_else(|| malformed("the cursor is not one that a step returned"))
    }

    fn at(index: ContainerIndex) -> Self {
        let within = P::default();
        Self { index, within }
    }

    fn outcome(&self) -> ShardOutcome {
        let next = self.within.encode(Put::value().u32(self.index.0)).done();
        ShardOutcome::History(HistoryOutcome::Step { next: Some(next) })
    }
}

/// The outcome of the last step.
pub(super) const FINISHED: ShardOutcome =
    ShardOutcome::History(HistoryOutcome::Step { next: None });

/// Where the work on a container stopped; `None` when it is finished.
type Stopped<P> = Result<Option<P>, StateError>;

/// Makes one step. `visit` works on a container from a position on.
pub(super) fn step<P: Within>(
    apply: &mut Apply<'_>,
    (family, disk): (FamilyId, VirtualDiskId),
    mut cursor: Cursor<P>,
    mut visit: impl FnMut(&mut Apply<'_>, ContainerId, P, &mut Budget) -> Stopped<P>,
) -> Result<ShardOutcome, StateError> {
    apply.write_back()?;
    let mut budget = Budget(Knob::HistoryStep.of(STEP_WORK));
    while budget.left() > 0 {
        let Some(index) = next_index(apply.view(), family, cursor.index)? else {
            return Ok(FINISHED);
        };
        if index != cursor.index {
            cursor = Cursor::at(index);
        }
        let container = ContainerId {
            family,
            disk,
            index,
        };
        let stopped = if apply.owns(container) && apply.container(container)?.is_some() {
            visit(apply, container, cursor.within, &mut budget)?
        } else {
            None
        };
        budget.spend(CONTAINER_WORK);
        cursor = match (stopped, after(index)) {
            (Some(within), _) => Cursor { index, within },
            (None, Some(next)) => Cursor::at(next),
            (None, None) => return Ok(FINISHED),
        };
    }
    Ok(cursor.outcome())
}
