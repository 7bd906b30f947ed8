//! TRACK, SPLIT, BEGIN, ADOPT, OPEN and CLEAR: half of a shard's containers become another shard's.
//!
//! Invariants (docs/protocol/pages.md, 24 to 29): from TRACK on the old shard logs each change of what
//! moves; from SPLIT on it neither serves nor changes anything of what moves, until CLEAR removes it; rows are adopted in their order, each
//! once; the new shard serves nobody before it has all of them; positions only rise, also from the
//! old log to the new one.
//! Does not: know who drives it, or which replicas a shard has (the root does).

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, GroupId, Knob, MapEpoch};
use hedgerow_protocol::{ShardCommand, ShardOutcome, ShardRange, ShardRefusal};

use super::apply::{Apply, Stop};
use super::attempt::malformed;
use super::rows::StoreRow;
use super::{ShardMachine, change_log, keys, moving, tables};
use crate::fields::{Put, Take};
use crate::state::{Pair, StateError, View, check_level};

/// Rows that one CLEAR looks at: as much work as a large commit.
const CLEAR_STEP_ROWS: usize = 1024;

/// Most bytes of an adopted page, keys and values: an entry must travel in one message.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// What a shard does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// It answers for its range.
    Serves,
    /// It answers for nothing: rows before `next` were adopted, all of them when there is none.
    Receives { next: Option<Vec<u8>> },
    /// It answers for its range; the other half of what it had stands still, or is being cleared
    /// from `cursor` on.
    HandsOver {
        to: GroupId,
        position: u64,
        cursor: Vec<u8>,
    },
    /// It answers for its range, of which one half is being copied.
    Copies { to: GroupId },
}

/// What a shard has to do with splits. One that was neither split nor made by a split has no such
/// row: no table ever named it for a container of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ShardRow {
    /// Positions are log indices and this.
    pub(super) base: u64,
    /// What it answers for.
    pub(super) range: ShardRange,
    /// What those are told who ask for anything else.
    pub(super) epoch: MapEpoch,
    pub(super) stage: Stage,
}

impl ShardRow {
    pub(super) fn encode(&self) -> Vec<u8> {
        let put = Put::value()
            .u64(self.base)
            .u8(self.range.bits)
            .u32(self.range.pattern)
            .u64(self.epoch.0);
        match &self.stage {
            Stage::Serves => put.u8(0),
            Stage::Receives { next: Some(next) } => put.u8(1).bytes(next),
            Stage::Receives { next: None } => put.u8(2),
            Stage::HandsOver {
                to,
                position,
                cursor,
            } => put.u8(3).u32(to.0).u64(*position).bytes(cursor),
            Stage::Copies { to } => put.u8(4).u32(to.0),
        }
        .done()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(bytes, "shard");
        let base = take.u64()?;
        let range = ShardRange {
            bits: take.u8()?,
            pattern: take.u32()?,
        };
        let epoch = MapEpoch(take.u64()?);
        let stage = match take.u8()? {
            0 => {
                take.end()?;
                Stage::Serves
            }
            1 => Stage::Receives {
                next: Some(take.rest().to_vec()),
            },
            2 => {
                take.end()?;
                Stage::Receives { next: None }
            }
            3 => Stage::HandsOver {
                to: GroupId(take.u32()?),
                position: take.u64()?,
                cursor: take.rest().to_vec(),
            },
            4 => Stage::Copies {
                to: GroupId(take.u32()?),
            },
            _ => return Err(take.damaged("names no stage")),
        };
        Ok(Self {
            base,
            range,
            epoch,
            stage,
        })
    }

    /// Why the shard does not answer for `container`, if it does not.
    pub(super) fn refusal(&self, container: ContainerId) -> Option<ShardRefusal> {
        if matches!(self.stage, Stage::Receives { .. }) {
            return Some(ShardRefusal::NotServing);
        }
        let is_own = self.range.contains(container.family, container.index);
        if is_own || active(Mutant::OldShardServesOn) {
            return None;
        }
        Some(ShardRefusal::Moved { epoch: self.epoch })
    }

    /// What is being copied while it is served.
    pub(super) fn tracked(&self) -> Option<ShardRange> {
        matches!(self.stage, Stage::Copies { .. }).then(|| self.range.halves().1)
    }

    /// What is to move, moves, or has moved, to `group`.
    pub(super) fn hands_over(&self, group: GroupId) -> Option<ShardRange> {
        match &self.stage {
            Stage::HandsOver { to, .. } if *to == group => Some(self.range.whole()?.halves().1),
            Stage::Copies { to } if *to == group => self.tracked(),
            _ => None,
        }
    }
}

/// The container whose authority a command needs. CONFIRM and the commands of deduplication ask for
/// each name; what concerns a whole disk or store concerns every shard.
pub(super) fn container_of(command: &ShardCommand) -> Option<ContainerId> {
    match command {
        ShardCommand::Place { container, .. }
        | ShardCommand::Fence { container, .. }
        | ShardCommand::FenceCompactor { container, .. }
        | ShardCommand::Void { container, .. }
        | ShardCommand::Collect { container, .. }
        | ShardCommand::Retired { container, .. } => Some(*container),
        ShardCommand::Commit(commit) => Some(commit.container),
        ShardCommand::CommitIf(command) => Some(command.commit.container),
        ShardCommand::Age(command) => Some(command.container),
        ShardCommand::MarkLost(command) => Some(command.container),
        ShardCommand::MarkCorrupt(command) => Some(command.container),
        ShardCommand::History(command) => command.container(),
        ShardCommand::Rows(command) => Some(command.container()),
        ShardCommand::Staging(command) => Some(command.container()),
        ShardCommand::Relocate(relocate) | ShardCommand::Merge(relocate) => {
            Some(relocate.container)
        }
        ShardCommand::Floor { .. }
        | ShardCommand::Dedup(_)
        | ShardCommand::Confirm { .. }
        | ShardCommand::Handled { .. }
        | ShardCommand::Drop { .. }
        | ShardCommand::Finalise { .. }
        | ShardCommand::Count
        | ShardCommand::Track { .. }
        | ShardCommand::Split { .. }
        | ShardCommand::Begin { .. }
        | ShardCommand::Adopt { .. }
        | ShardCommand::Open
        | ShardCommand::ForgetStore { .. }
        | ShardCommand::Clear { .. } => None,
    }
}

/// Refuses what is not this shard's to do, or not yet.
pub(super) fn check_serves(apply: &Apply<'_>, command: &ShardCommand) -> Result<(), ShardRefusal> {
    let Some(row) = apply.shard() else {
        return Ok(());
    };
    let receiving = matches!(
        command,
        ShardCommand::Begin { .. } | ShardCommand::Adopt { .. } | ShardCommand::Open
    );
    if receiving {
        return Ok(());
    }
    if matches!(row.stage, Stage::Receives { .. }) {
        return Err(ShardRefusal::NotServing);
    }
    match container_of(command).and_then(|container| row.refusal(container)) {
        Some(refusal) => Err(refusal),
        None => Ok(()),
    }
}

/// The range of which `half` is the one that moves.
fn whole_of(half: ShardRange) -> Result<ShardRange, ShardRefusal> {
    let whole = half.whole().filter(|whole| whole.halves().1 == half);
    whole.ok_or_else(|| malformed("no half that moves"))
}

/// TRACK.
pub(super) fn track(
    apply: &mut Apply<'_>,
    to: GroupId,
    range: ShardRange,
) -> Result<ShardOutcome, Stop> {
    let whole = whole_of(range)?;
    let (base, epoch) = match apply.shard() {
        None => (0, MapEpoch(0)),
        Some(row) if row.hands_over(to) == Some(range) => return Ok(ShardOutcome::Done),
        Some(row) if row.stage == Stage::Serves && row.range == whole => (row.base, row.epoch),
        Some(_) => return Err(malformed("the shard does not have what is to be split").into()),
    };
    apply.set_shard(ShardRow {
        base,
        range: whole,
        epoch,
        stage: Stage::Copies { to },
    })?;
    Ok(ShardOutcome::Done)
}

/// SPLIT.
pub(super) fn split(
    apply: &mut Apply<'_>,
    to: GroupId,
    range: ShardRange,
    epoch: MapEpoch,
) -> Result<ShardOutcome, Stop> {
    let whole = whole_of(range)?;
    let (stays, _) = whole.halves();
    let base = match apply.shard() {
        None => 0,
        Some(row) => match &row.stage {
            Stage::Serves if row.range == whole => row.base,
            Stage::Copies { to: known } if *known == to && row.range == whole => row.base,
            Stage::HandsOver {
                to: known,
                position,
                ..
            } if *known == to && row.range == stays => {
                return Ok(ShardOutcome::Split {
                    position: *position,
                });
            }
            _ => return Err(malformed("the shard does not have what is to be split").into()),
        },
    };
    let position = apply.index();
    apply.set_shard(ShardRow {
        base,
        range: stays,
        epoch,
        stage: Stage::HandsOver {
            to,
            position,
            cursor: Vec::new(),
        },
    })?;
    Ok(ShardOutcome::Split { position })
}

/// BEGIN. A split that copies first repeats it with its `base` once that is known.
pub(super) fn begin(
    apply: &mut Apply<'_>,
    range: ShardRange,
    base: u64,
    epoch: MapEpoch,
) -> Result<ShardOutcome, Stop> {
    let base = base * u64::from(!active(Mutant::SplitBaseForgotten));
    let Some(row) = apply.shard().cloned() else {
        apply.write_back()?;
        // A shard that has served anybody would mix two truths.
        if !apply.view().scan(&[0], &[u8::MAX], 1)?.is_empty() {
            return Err(malformed("the shard is not blank").into());
        }
        let next = (!active(Mutant::OpenedBeforeAdopted)).then(Vec::new);
        apply.set_shard(ShardRow {
            base,
            range,
            epoch,
            stage: Stage::Receives { next: next.clone() },
        })?;
        return Ok(ShardOutcome::Adopted { next });
    };
    match &row.stage {
        Stage::Receives { next } if row.range == range => {
            let next = next.clone();
            if base > row.base {
                apply.set_shard(ShardRow { base, ..row })?;
            }
            Ok(ShardOutcome::Adopted { next })
        }
        Stage::Receives { .. } => Err(malformed("the shard was begun for another range").into()),
        _ => Ok(ShardOutcome::Adopted { next: None }),
    }
}

/// ADOPT.
pub(super) fn adopt(
    apply: &mut Apply<'_>,
    from: &[u8],
    rows: &[Pair],
    next: Option<&Vec<u8>>,
) -> Result<ShardOutcome, Stop> {
    let Some(mut row) = apply.shard().cloned() else {
        return Err(malformed("the shard was not begun").into());
    };
    let expected = match &row.stage {
        Stage::Receives { next } => next.clone(),
        _ => None,
    };
    if expected.as_deref() != Some(from) {
        // A page that was adopted before, or comes too early: whoever asks goes on from here.
        return Ok(ShardOutcome::Adopted { next: expected });
    }
    let ends = next.map(Vec::as_slice);
    let in_order = rows.windows(2).all(|pair| pair[0].0 < pair[1].0);
    let first = rows.first().is_none_or(|(key, _)| key.as_slice() >= from);
    let last = rows.last();
    let inside = last.is_none_or(|(key, _)| ends.is_none_or(|ends| key.as_slice() < ends));
    let changes = rows.iter().map(change_log::change_of);
    let changes = changes.map(|change| change.filter(|(key, _)| moving::is_adoptable(key)));
    let is_between = in_order && first && inside && ends.is_none_or(|ends| ends > from);
    let Some(changes) = changes.collect::<Option<Vec<_>>>().filter(|_| is_between) else {
        return Err(malformed("the page is not what lies between its ends").into());
    };
    for (key, value) in &changes {
        adopt_row(apply, key, *value)?;
    }
    if changes.iter().any(|(key, _)| keys::is_feature(key)) {
        check_level(ShardMachine::feature_level(apply.view())?)?;
    }
    row.stage = Stage::Receives {
        next: next.cloned(),
    };
    apply.set_shard(row)?;
    Ok(ShardOutcome::Adopted {
        next: next.cloned(),
    })
}

/// What the row of a store counts is counted anew: the old shard keeps some of it.
fn adopt_row(apply: &mut Apply<'_>, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
    if value.is_none() && active(Mutant::SplitKeepsDeletedRow) {
        return Ok(());
    }
    if keys::is_collected(key) {
        let store = keys::store_of_feed(key)?;
        let mut counted = tables::store(apply.view(), store)?;
        counted.collected += u32::from(value.is_some());
        counted.collected -= u32::from(apply.view().get(key)?.is_some());
        apply.put(&keys::store(store), &counted.encode())?;
    } else if let Some((store, value)) = keys::store_of_key(key)?.zip(value) {
        let counted = tables::store(apply.view(), store)?.collected;
        let adopted = StoreRow {
            collected: counted,
            ..StoreRow::decode(value)?
        };
        return apply.put(key, &adopted.encode());
    }
    apply.write(key, value)
}

/// OPEN.
pub(super) fn open(apply: &mut Apply<'_>) -> Result<ShardOutcome, Stop> {
    let Some(mut row) = apply.shard().cloned() else {
        return Err(malformed("the shard was not begun").into());
    };
    match row.stage {
        Stage::Receives { next: Some(_) } => Err(malformed("rows are still to be adopted").into()),
        Stage::Receives { next: None } => {
            row.stage = Stage::Serves;
            apply.set_shard(row)?;
            Ok(ShardOutcome::Done)
        }
        _ => Ok(ShardOutcome::Done),
    }
}

/// CLEAR.
pub(super) fn clear(
    apply: &mut Apply<'_>,
    group: GroupId,
    epoch: MapEpoch,
) -> Result<ShardOutcome, Stop> {
    let Some(mut row) = apply.shard().cloned() else {
        return Ok(ShardOutcome::Cleared { finished: true });
    };
    let (Some(range), Stage::HandsOver { cursor, .. }) = (row.hands_over(group), &mut row.stage)
    else {
        // Cleared before.
        return Ok(ShardOutcome::Cleared { finished: true });
    };
    apply.write_back()?;
    let (rows, has_more) = tables::read_page(
        apply.view(),
        cursor,
        &[u8::MAX],
        Knob::SplitPage.of(CLEAR_STEP_ROWS),
    )?;
    for (key, value) in &rows {
        let home = moving::home_of(key, value)?;
        let has_moved = home.is_some_and(|(family, index)| range.contains(family, index));
        if active(Mutant::SplitNotCleared) || !(has_moved || change_log::has(key)) {
            continue;
        }
        if keys::is_collected(key) {
            let store = keys::store_of_feed(key)?;
            let mut counted = tables::store(apply.view(), store)?;
            counted.collected -= 1;
            apply.put(&keys::store(store), &counted.encode())?;
        }
        apply.write(key, None)?;
    }
    let finished = !has_more;
    if finished {
        row.stage = Stage::Serves;
    } else if let Some((last, _)) = rows.last() {
        cursor.clone_from(last);
        cursor.push(0);
    }
    row.epoch = row.epoch.max(epoch);
    apply.set_shard(row)?;
    Ok(ShardOutcome::Cleared { finished })
}

/// The position that `index` of the log is in `view`.
///
/// # Errors
/// [`StateError`].
pub fn position(view: &dyn View, index: u64) -> Result<u64, StateError> {
    Ok(index + tables::shard(view)?.map_or(0, |row| row.base))
}
