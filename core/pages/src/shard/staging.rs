//! OPEN RANGE, CLOSE RANGE, RECOVER and TRIM LOG: writes that are acknowledged before their commit.
//!
//! Invariants (docs/protocol/write-log.md): a container has at most one open range; while it is
//! open only its writer changes the map, and its marks, names and members stay; a range that has
//! been closed never opens.
//! Does not: know whether the range's writes are committed. Whoever closes it does.

use std::collections::BTreeSet;
use std::ops::Range;

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, Generation, LayerId, PlacementEpoch, Sequence, StoreId,
    WriterId,
};
use hedgerow_protocol::{
    Commit, LOG_INDEX, LogScope, Quorum, RangeId, RangeMember, ShardOutcome, ShardRefusal,
    StagedRange, StagingCommand, TRIM_BLOBS_MAX, Unrecovered, range_quorum,
};

use super::apply::{Apply, Stop};
use super::attempt::malformed;
use super::fence::{admits_compactor, check_admitted, check_not_deleted};
use super::rows::{ContainerRow, MemberRow};
use super::tables::standing_fence;
use super::{commit, keys};
use crate::fields::{Put, Take};
use crate::state::StateError;

/// The newest range of a container: the end of its row, from feature level 7 on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Staging {
    Open(StagedRange, LogState),
    Closed(RangeId),
}

/// What an open write log has beside its range. The default takes no bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LogState {
    /// The containers that it keeps, if it has released the others.
    pub(super) keeps: Option<Vec<ContainerIndex>>,
    /// An operator has given up a quorum of its members.
    pub(super) is_loss_accepted: bool,
    /// An operator has given up its records that have no intact copy.
    pub(super) is_corruption_accepted: bool,
}

const HAS_KEEPS: u8 = 1;
const IS_LOSS_ACCEPTED: u8 = 2;
const IS_CORRUPTION_ACCEPTED: u8 = 4;

impl LogState {
    fn put(&self, put: Put) -> Put {
        if *self == Self::default() {
            return put;
        }
        let keeps = self.keeps.as_deref().unwrap_or_default();
        let flags = (u8::from(self.keeps.is_some()) * HAS_KEEPS)
            | (u8::from(self.is_loss_accepted) * IS_LOSS_ACCEPTED)
            | (u8::from(self.is_corruption_accepted) * IS_CORRUPTION_ACCEPTED);
        let put = put.u8(flags).varint(keeps.len() as u64);
        keeps.iter().fold(put, |put, index| put.u32(index.0))
    }

    fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        if take.clone().rest().is_empty() {
            return Ok(Self::default());
        }
        let flags = take.u8()?;
        let keeps = (0..take.varint()?).map(|_| take.u32().map(ContainerIndex));
        let keeps = keeps.collect::<Result<_, _>>()?;
        Ok(Self {
            keeps: (flags & HAS_KEEPS != 0).then_some(keeps),
            is_loss_accepted: flags & IS_LOSS_ACCEPTED != 0,
            is_corruption_accepted: flags & IS_CORRUPTION_ACCEPTED != 0,
        })
    }
}

impl Staging {
    fn id(&self) -> RangeId {
        match self {
            Self::Open(range, _) => range.id,
            Self::Closed(id) => *id,
        }
    }

    pub(super) fn put(&self, put: Put) -> Put {
        let put = put.u64(self.id().writer.0).u64(self.id().number);
        let Self::Open(range, log) = self else {
            return put.u8(0);
        };
        let put = put
            .u8(u8::try_from(range.members.len()).expect("members of a placement"))
            .u8(range.write_quorum)
            .u64(range.generation.0)
            .u64(range.layer.0)
            .u64(range.opened_at);
        let members = range.members.iter();
        let put = members.fold(put, |put, one| put.u64(one.store.0).u16(one.domain));
        log.put(put)
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let id = RangeId {
            writer: WriterId(take.u64()?),
            number: take.u64()?,
        };
        let members = take.u8()?;
        if members == 0 {
            return Ok(Self::Closed(id));
        }
        let mut range = StagedRange {
            id,
            write_quorum: take.u8()?,
            generation: Generation(take.u64()?),
            layer: LayerId(take.u64()?),
            opened_at: take.u64()?,
            members: Vec::new(),
        };
        for _ in 0..members {
            range.members.push(RangeMember {
                store: StoreId(take.u64()?),
                domain: take.u16()?,
            });
        }
        Ok(Self::Open(range, LogState::take(take)?))
    }
}

impl ContainerRow {
    pub(super) fn open_range(&self) -> Option<&StagedRange> {
        match &self.staging {
            Some(Staging::Open(range, _)) => Some(range),
            _ => None,
        }
    }

    /// The rule that the writes of the open range have met, and whether an operator has given them up.
    pub(super) fn open_quorum(&self) -> Option<(Quorum, bool)> {
        let Some(Staging::Open(range, log)) = &self.staging else {
            return None;
        };
        let quorum = range_quorum(&range.members, range.write_quorum).ok()?;
        Some((quorum, log.is_loss_accepted))
    }

    /// Whether an acknowledged write of the open range may be only on stores in `down`.
    pub(super) fn lacks_quorum(&self, down: &BTreeSet<StoreId>) -> bool {
        (self.open_quorum()).is_some_and(|(quorum, _)| quorum.is_met(|it| down.contains(&it)))
    }

    /// A member of the open range that does not stay, if there is one.
    pub(super) fn staged_leaver(&self, stays: impl Fn(StoreId) -> bool) -> Option<StoreId> {
        let members = self.open_range()?.members.iter();
        members.map(|one| one.store).find(|store| !stays(*store))
    }

    /// Ends the open range, if there is one.
    pub(super) fn close_range(&mut self) {
        self.staging = self.staging.take().map(|last| Staging::Closed(last.id()));
    }
}

pub(super) fn apply(apply: &mut Apply<'_>, command: &StagingCommand) -> Result<ShardOutcome, Stop> {
    match command {
        StagingCommand::Open {
            container,
            id,
            generation,
            epoch,
            members,
        } => open(apply, *container, *id, *generation, *epoch, members),
        StagingCommand::Close { container, id } => close(apply, *container, *id),
        StagingCommand::Recover { number, commit } => recover(apply, *number, commit),
        StagingCommand::TrimLog {
            container,
            id,
            from,
            below,
            closes,
            keeps,
        } => {
            let scope = trim_log(apply, (*container, *id), *from..*below, keeps.as_deref())?;
            if *closes {
                close(apply, *container, *id)?;
            }
            Ok(ShardOutcome::LogTrimmed(scope.filter(|_| !closes)))
        }
    }
}

/// Refuses, with what a recovery needs, while `row` has an open range that `is_own` does not accept.
pub(super) fn check_recovered(
    apply: &mut Apply<'_>,
    container: ContainerId,
    row: Option<&ContainerRow>,
    is_own: impl Fn(&StagedRange) -> bool,
) -> Result<(), Stop> {
    let range = row.and_then(ContainerRow::open_range);
    let Some(range) = range.filter(|range| !is_own(range)) else {
        return Ok(());
    };
    let marks = apply.marks(container, range.id.writer)?;
    Err(Stop::Refused(ShardRefusal::Staged(Box::new(Unrecovered {
        range: range.clone(),
        low_water: marks.low_water(),
        ended: marks.ended(),
    }))))
}

/// Ends a range without recovery, because the disk is reverted or deleted. A floor must stand.
pub(super) fn discard(apply: &mut Apply<'_>, container: ContainerId) -> Result<(), StateError> {
    let row = apply.container(container)?;
    if let Some(mut row) = row.filter(|row| row.open_range().is_some()) {
        row.close_range();
        apply.set_container(container, Some(row));
    }
    Ok(())
}

/// OPEN RANGE.
fn open(
    apply: &mut Apply<'_>,
    container: ContainerId,
    id: RangeId,
    generation: Generation,
    epoch: PlacementEpoch,
    members: &[RangeMember],
) -> Result<ShardOutcome, Stop> {
    let floor = apply.floor(container.disk)?;
    check_not_deleted(floor.as_ref())?;
    let mut row = apply.container(container)?.unwrap_or_default();
    let standing = standing_fence(floor.as_ref(), Some(&row));
    let fence = check_admitted(standing, generation, id.writer)?;
    if admits_compactor(fence) {
        return Err(ShardRefusal::FrozenLayer.into());
    }
    match &row.staging {
        Some(Staging::Open(range, _)) if range.id == id => return Ok(ShardOutcome::Done),
        Some(last) if last.id() >= id => return Err(ShardRefusal::RangeClosed.into()),
        _ => check_recovered(apply, container, Some(&row), |_| false)?,
    }
    let placement = row.placement.as_ref().ok_or(ShardRefusal::NotPlaced)?;
    if placement.epoch != epoch {
        let current = placement.view();
        return Err(ShardRefusal::StaleEpoch { current }.into());
    }
    let is_writable = |store| placement.member(store).is_some_and(MemberRow::is_writable);
    if let Some(other) = members.iter().find(|one| !is_writable(one.store)) {
        return Err(malformed(format!("{} is no writable member", other.store)).into());
    }
    range_quorum(members, placement.write_quorum).map_err(malformed)?;
    let range = StagedRange {
        id,
        generation,
        layer: fence.layer,
        opened_at: apply.index(),
        members: members.to_vec(),
        write_quorum: placement.write_quorum,
    };
    row.staging = Some(Staging::Open(range, LogState::default()));
    apply.set_container(container, Some(row));
    Ok(ShardOutcome::Done)
}

/// CLOSE RANGE. It needs no fence: what it states stays true after its sender is fenced.
fn close(apply: &mut Apply<'_>, container: ContainerId, id: RangeId) -> Result<ShardOutcome, Stop> {
    let Some(mut row) = apply.container(container)? else {
        return Ok(ShardOutcome::Done);
    };
    let is_news = match &row.staging {
        Some(Staging::Open(range, _)) => range.id == id,
        Some(Staging::Closed(last)) => *last < id,
        None => true,
    };
    if is_news {
        row.staging = Some(Staging::Closed(id));
        apply.set_container(container, Some(row));
    }
    Ok(ShardOutcome::Done)
}

/// TRIM LOG. Like CLOSE RANGE it needs no fence, so a successor can free what it has replayed.
fn trim_log(
    apply: &mut Apply<'_>,
    (container, id): (ContainerId, RangeId),
    blobs: Range<Sequence>,
    keeps: Option<&[ContainerIndex]>,
) -> Result<Option<LogScope>, Stop> {
    if container.index != LOG_INDEX {
        return Err(malformed(format!("{container} is no write log")).into());
    }
    if keeps.is_some_and(|keeps| !keeps.is_sorted()) {
        return Err(malformed("the kept containers do not ascend").into());
    }
    let mut row = apply.container(container)?.unwrap_or_default();
    let kept = match &mut row.staging {
        Some(Staging::Open(range, log)) if range.id == id => &mut log.keeps,
        _ => return Ok(None),
    };
    if let Some(keeps) = keeps {
        // A delayed trim must not bring a released container back.
        let kept = kept.get_or_insert_with(|| keeps.to_vec());
        kept.retain(|index| keeps.binary_search(index).is_ok());
    }
    let keeps = kept.clone();
    if keeps.is_some() {
        apply.set_container(container, Some(row));
    }
    let (writer, mut marks) = (id.writer, apply.marks(container, id.writer)?);
    let first = blobs.start.max(marks.low_water()).0.max(1);
    for sequence in (first..blobs.end.0.min(first.saturating_add(TRIM_BLOBS_MAX))).map(Sequence) {
        let name = BlobName {
            container,
            writer,
            sequence,
        };
        apply.put(&keys::free(name), &[])?;
    }
    marks.raise(blobs.end);
    let low_water = marks.low_water();
    apply.set_marks(container, writer, marks);
    Ok(Some(LogScope { low_water, keeps }))
}

/// MARK LOST of a write log. Its replay goes on when the nodes of the stores that are `gone` are removed.
pub(super) fn accept_log_loss(
    apply: &mut Apply<'_>,
    container: ContainerId,
    gone: &BTreeSet<StoreId>,
) -> Result<(), StateError> {
    let row = apply.container(container)?;
    if let Some(mut row) = row.filter(|row| row.lacks_quorum(gone)) {
        if let Some(Staging::Open(_, log)) = &mut row.staging {
            log.is_loss_accepted = true;
        }
        apply.set_container(container, Some(row));
    }
    Ok(())
}

/// MARK CORRUPT of a write log. It holds for the range that is open now.
pub(super) fn give_up_corrupt_records(
    apply: &mut Apply<'_>,
    container: ContainerId,
) -> Result<(), StateError> {
    if let Some(mut row) = apply.container(container)?
        && let Some(Staging::Open(_, log)) = &mut row.staging
    {
        log.is_corruption_accepted = true;
        apply.set_container(container, Some(row));
    }
    Ok(())
}

/// RECOVER. It lets no hole vanish: a hole must win over the lower sequences that are still to come.
fn recover(apply: &mut Apply<'_>, number: u64, commit: &Commit) -> Result<ShardOutcome, Stop> {
    let has_data = commit::check_shape(commit, &[])?;
    check_not_deleted(apply.floor(commit.container.disk)?.as_ref())?;
    let row = apply.container(commit.container)?;
    let writer = commit.writer;
    let range = row.as_ref().and_then(ContainerRow::open_range);
    let range = range.filter(|range| range.id == RangeId { writer, number });
    let layer = range.ok_or(ShardRefusal::RangeClosed)?.layer;
    let earlier = commit::enact(apply, (commit, &[]), has_data, row, layer)?;
    Ok(ShardOutcome::Committed {
        index: earlier.unwrap_or(apply.index()),
    })
}
