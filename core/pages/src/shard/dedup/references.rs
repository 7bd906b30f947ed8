//! References, in the shard whose entries refer to a blob through a pin.
//!
//! Invariants: a reference row counts the blocks of all entries and history rows that use its pin;
//! once it is gone, or its write has ended without one, it never exists again; the step that removes
//! it queues the unpin, and one that ends the use of a grain queues what is left.
//! Does not: check that the pin exists. The writer was told so before it committed.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{
    EXTENTS_MAX, LEVEL_GRAINS, Pin, PinState, ReferenceCommit, ShardRefusal, UNIT_BYTES_MAX,
};

use super::rows::key_at_write;
use crate::fields::{Put, Take};
use crate::shard::apply::Apply;
use crate::shard::attempt::malformed;
use crate::shard::counting::blocks_of;
use crate::shard::grains::{GrainCounts, Span, encode_set};
use crate::shard::keys;
use crate::shard::tables::{self, highest_writer, standing_fence};
use crate::state::{StateError, View};

/// The row that counts the blocks of an entry with data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) enum Owner {
    /// That of a blob at the entry's family and index.
    Blob(BlobName),
    /// That of a reference.
    Pin(Pin),
}

impl Owner {
    /// The container whose write made the entry: the entry's own, or an ancestor's.
    pub(in crate::shard) fn container(self) -> ContainerId {
        match self {
            Self::Blob(blob) => blob.container,
            Self::Pin(pin) => pin.by.container,
        }
    }
}

/// Refuses references that contradict themselves or the commit's extents.
pub(super) fn check_shape(write: &ReferenceCommit) -> Result<(), ShardRefusal> {
    let (commit, references) = (&write.commit, &write.references);
    if !(1..=EXTENTS_MAX).contains(&references.len()) {
        return Err(malformed(format!("1 to {EXTENTS_MAX} references")));
    }
    let name = (commit.container, commit.writer, commit.sequence);
    let mut next = 0;
    for one in references {
        let end = one.first_block.checked_add(one.blocks);
        let end = end.filter(|_| one.blocks > 0 && one.first_block >= next);
        next = end.ok_or_else(|| malformed("references must be ascending and not overlap"))?;
        if u32::from(one.unit_offset_blocks).saturating_add(one.blocks) > UNIT_BYTES_MAX / 512 {
            return Err(malformed("a reference reaches beyond the largest unit"));
        }
        if (one.blob.container, one.blob.writer, one.blob.sequence) == name {
            return Err(malformed("a reference to the commit's own blob"));
        }
        // Extents that do not ascend are refused afterwards.
        let begun = (commit.extents).partition_point(|extent| extent.first_block < next);
        if let Some(last) = commit.extents[..begun].last()
            && last.first_block.saturating_add(last.blocks) > one.first_block
        {
            return Err(malformed("a reference overlaps an extent"));
        }
    }
    Ok(())
}

/// What refers through one pin.
pub(in crate::shard) struct ReferenceRow {
    pub(in crate::shard) blocks: u64,
    /// `None` if the write was committed before feature level 12.
    pub(in crate::shard) grains: Option<GrainCounts>,
}

impl ReferenceRow {
    pub(in crate::shard) fn decode(value: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(value, "reference");
        let blocks = take.u64()?;
        let has_grains = !take.clone().rest().is_empty();
        let grains = has_grains
            .then(|| GrainCounts::take(&mut take))
            .transpose()?;
        take.end()?;
        Ok(Self { blocks, grains })
    }

    fn encode(&self) -> Vec<u8> {
        let put = Put::value().u64(self.blocks);
        self.grains
            .iter()
            .fold(put, |put, grains| grains.put(put))
            .done()
    }

    pub(super) fn read(view: &dyn View, pin: Pin) -> Result<Option<Self>, StateError> {
        let value = view.get(&key_at_write(keys::REFERENCE, pin))?;
        value.as_deref().map(Self::decode).transpose()
    }
}

fn miscounted(pin: Pin) -> StateError {
    StateError::Damaged(format!("the references of {pin:?} are miscounted"))
}

/// More entries refer to `spans` through `pin`.
pub(in crate::shard) fn share(
    apply: &mut Apply<'_>,
    pin: Pin,
    spans: &[Span],
) -> Result<(), StateError> {
    let mut row = match ReferenceRow::read(apply.view(), pin)? {
        Some(mut row) => {
            if let Some(grains) = &mut row.grains {
                let shared = spans.iter().try_for_each(|span| grains.share(*span));
                shared.ok_or_else(|| miscounted(pin))?;
            }
            row
        }
        None => ReferenceRow {
            blocks: 0,
            grains: (apply.level()? >= LEVEL_GRAINS).then(|| GrainCounts::of_references(spans)),
        },
    };
    count(apply, pin, &mut row, i64::from(blocks_of(spans)))
}

/// Entries no longer refer to `spans` through `pin`.
pub(in crate::shard) fn release(
    apply: &mut Apply<'_>,
    pin: Pin,
    spans: &[Span],
) -> Result<(), StateError> {
    let mut row = ReferenceRow::read(apply.view(), pin)?.ok_or_else(|| miscounted(pin))?;
    if let Some(grains) = &mut row.grains {
        grains.release(spans).ok_or_else(|| miscounted(pin))?;
        if grains.drop_dead() && grains.all().next().is_some() {
            apply.put(&key_at_write(keys::UNPIN, pin), &encode_set(&grains.live()))?;
        }
    }
    count(apply, pin, &mut row, -i64::from(blocks_of(spans)))
}

fn count(
    apply: &mut Apply<'_>,
    pin: Pin,
    row: &mut ReferenceRow,
    change: i64,
) -> Result<(), StateError> {
    if change == 0 {
        return Ok(());
    }
    let damaged = || miscounted(pin);
    let changed = |blocks: u64| blocks.checked_add_signed(change).ok_or_else(damaged);
    row.blocks = changed(row.blocks)?;
    let mut home = apply.container(pin.by.container)?.ok_or_else(damaged)?;
    home.sharing.referenced_blocks = changed(home.sharing.referenced_blocks)?;
    apply.set_container(pin.by.container, Some(home));
    let key = key_at_write(keys::REFERENCE, pin);
    if row.blocks > 0 {
        return apply.put(&key, &row.encode());
    }
    if !active(Mutant::UnpinNotQueued) {
        apply.put(&key_at_write(keys::UNPIN, pin), &[])?;
    }
    super::recall::unmark(apply, pin)?;
    apply.delete(&key)
}

/// What has become of the write of `pin`. A commit with references is never staged, so a fence ends
/// it whether or not its writer has an open range.
pub(super) fn state(view: &dyn View, pin: Pin) -> Result<PinState, StateError> {
    if view.get(&key_at_write(keys::REFERENCE, pin))?.is_some() {
        return Ok(PinState::Referenced);
    }
    let by = pin.by;
    let floor = tables::floor(view, by.container.disk)?;
    let row = tables::container(view, by.container)?;
    let (floor, row) = (floor.as_ref(), row.as_ref());
    let is_fenced = by.writer <= highest_writer(floor, row)
        && standing_fence(floor, row).is_some_and(|fence| !fence.admits(by.writer));
    let marks = tables::marks(view, by.container, by.writer)?;
    let has_ended = marks.is_below(by.sequence) || marks.end_of(by.sequence).is_some();
    let is_deleted = floor.is_some_and(|floor| floor.deleted);
    if is_fenced || has_ended || is_deleted || active(Mutant::PendingPinSwept) {
        return Ok(PinState::Released);
    }
    Ok(PinState::Pending)
}
