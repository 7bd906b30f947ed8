//! TRANSACT: conditional changes to the rows of one partition.
//!
//! Invariants: every check precedes the first change; a sequence ends once, as applied or, if a
//! condition fails, as void, so a duplicate gets the same answer whatever the rows are by then.

use hedgerow_env::{BlobName, PlacementEpoch};
use hedgerow_protocol::{AttemptEnd, RowChange, ShardOutcome, ShardRefusal, Transact, digest};

use super::check_writable;
use super::row::{self, Content, Row, Writing};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::{Attempt, INDEX_NOT_KEPT, malformed};
use crate::shard::fence::{check_admitted, check_not_deleted};
use crate::shard::map::LayerAt;
use crate::shard::rows::ContainerRow;
use crate::shard::tables::standing_fence;
use crate::state::{StateError, View};

/// The width of one counter of [`RowChange::Add`].
const COUNTER_BYTES: usize = size_of::<u64>();

/// TRANSACT.
pub(super) fn transact(apply: &mut Apply<'_>, command: &Transact) -> Result<ShardOutcome, Stop> {
    let (container, writer, sequence) = (command.container, command.writer, command.sequence);
    let attempt = attempt_of(command);
    attempt.check_shape()?;
    check_writable(container, &command.chain)?;
    command.transaction.check().map_err(malformed)?;
    let floor = apply.floor(container.disk)?;
    check_not_deleted(floor.as_ref())?;
    let row = apply.container(container)?;
    let standing = standing_fence(floor.as_ref(), row.as_ref());
    let layer = check_admitted(standing, command.generation, writer)?.layer;
    let mut marks = apply.marks(container, writer)?;
    if marks.end_of(sequence) == Some(AttemptEnd::Applied) {
        return Ok(ShardOutcome::Committed {
            index: INDEX_NOT_KEPT,
        });
    }
    if command.chain[0].layer != layer {
        return Err(ShardRefusal::FrozenLayer.into());
    }
    attempt.check_name(apply, &marks)?;

    if row.is_none() {
        // A floor has admitted the writer. Prunes, reverts and drops find rows by their container.
        apply.set_container(container, Some(ContainerRow::default()));
    }
    let holds = conditions_hold(apply.view(), command)?;
    let end = match holds {
        true => AttemptEnd::Applied,
        false => AttemptEnd::Void,
    };
    marks.record(sequence, end);
    marks.raise(command.low_water);
    apply.set_marks(container, writer, marks);
    if !holds {
        return Ok(ShardOutcome::Ended(vec![(sequence, end)]));
    }
    for (key, change) in &command.transaction.changes {
        change_row(apply, command, key, change)?;
    }
    Ok(ShardOutcome::Committed {
        index: apply.index(),
    })
}

/// The transaction as an attempt without a blob.
fn attempt_of(command: &Transact) -> Attempt<'static> {
    Attempt {
        name: BlobName {
            container: command.container,
            writer: command.writer,
            sequence: command.sequence,
        },
        epoch: PlacementEpoch(0),
        low_water: command.low_water,
        acknowledged: &[],
        stored_bytes: 0,
    }
}

fn conditions_hold(view: &dyn View, command: &Transact) -> Result<bool, StateError> {
    for condition in &command.transaction.conditions {
        let row = row::look_up(view, command.container, &command.chain, &condition.key)?;
        if value_of(row.as_ref()).map(digest) != condition.value {
            return Ok(false);
        }
    }
    Ok(true)
}

fn value_of(row: Option<&Row>) -> Option<&[u8]> {
    row?.content.value()
}

fn change_row(
    apply: &mut Apply<'_>,
    command: &Transact,
    key: &[u8],
    change: &RowChange,
) -> Result<(), StateError> {
    let (container, ancestors) = (command.container, &command.chain[1..]);
    let writing = Writing {
        disk: container.disk,
        at: LayerAt::of(container, command.chain[0].layer),
        writer: command.writer,
    };
    let own = row::live(apply.view(), writing.at, key)?;
    let (inherited, shadows) = match &own {
        Some(own) => (None, own.content.shadows()),
        None => {
            let inherited = row::look_up(apply.view(), container, ancestors, key)?;
            let shadows = inherited.is_some();
            (inherited, shadows)
        }
    };
    let before = value_of(own.as_ref().or(inherited.as_ref()));
    let value = |bytes| Some(Content::Value { bytes, shadows });
    let new = match change {
        RowChange::Put(bytes) => value(bytes.to_vec()),
        RowChange::Add(amounts) => value(added(before.unwrap_or_default(), amounts)),
        RowChange::Delete if before.is_none() => return Ok(()),
        RowChange::Delete => shadows.then_some(Content::Tombstone),
    };
    writing.replace(apply, key, own, new)
}

/// Adds `amounts` to the first counters of `value`, which is padded with zeros to have them all.
fn added(value: &[u8], amounts: &[i64]) -> Vec<u8> {
    let mut sum = value.to_vec();
    sum.resize(value.len().max(amounts.len() * COUNTER_BYTES), 0);
    let (counters, _) = sum.as_chunks_mut::<COUNTER_BYTES>();
    for (counter, amount) in counters.iter_mut().zip(amounts) {
        let before = u64::from_be_bytes(*counter);
        *counter = before.wrapping_add_signed(*amount).to_be_bytes();
    }
    sum
}
