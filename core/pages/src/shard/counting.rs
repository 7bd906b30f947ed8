//! What refers to a blob: its row and its container's counters follow every entry and pin.
//!
//! Invariants: a blob that nothing refers to is free; one with newly dead grains waits in the same
//! table, until COLLECT tells its members; a row's stored bytes are those that its holders have to keep.

use hedgerow_env::BlobName;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::LEVEL_SAFE_DEFAULTS;

use super::apply::Apply;
use super::dedup::index;
use super::dedup::references::{self, Owner};
use super::grains::{GrainCounts, Span};
use super::keys;
use super::map::Entry;
use super::rows::{BlobRow, ContainerRow};
use crate::fields::{Put, Take};
use crate::state::StateError;

/// A blob that frees this much is collected at once. Smaller ones are not worth an entry of their own.
const LARGE_BYTES: u32 = 64 << 10;

/// Sums over blobs whose grains are counted. In a container's row the default takes no bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tally {
    pub(super) blobs: u64,
    /// As in their rows.
    pub(super) live_blocks: u64,
    /// The plain blocks that stores keep of them.
    pub(super) kept_blocks: u64,
    /// Those of them that nothing refers to.
    pub(super) wasted_blocks: u64,
}

impl Tally {
    pub(super) fn of(blob: &BlobRow) -> Self {
        let counted = |grains: &GrainCounts| Self {
            blobs: 1,
            live_blocks: blob.live_blocks.into(),
            kept_blocks: grains.kept_blocks().into(),
            wasted_blocks: grains.wasted_blocks(),
        };
        blob.grains.as_ref().map(counted).unwrap_or_default()
    }

    /// Replaces the part `before` by `after`.
    pub(super) fn change(&mut self, before: Self, after: Self) {
        self.blobs = self.blobs - before.blobs + after.blobs;
        self.live_blocks = self.live_blocks - before.live_blocks + after.live_blocks;
        self.kept_blocks = self.kept_blocks - before.kept_blocks + after.kept_blocks;
        self.wasted_blocks = self.wasted_blocks - before.wasted_blocks + after.wasted_blocks;
    }

    pub(super) fn put(&self, put: Put) -> Put {
        let put = put.u64(self.blobs).u64(self.live_blocks);
        put.u64(self.kept_blocks).u64(self.wasted_blocks)
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        Ok(Self {
            blobs: take.u64()?,
            live_blocks: take.u64()?,
            kept_blocks: take.u64()?,
            wasted_blocks: take.u64()?,
        })
    }
}

/// Visits the rows that count the blocks of `entries` in their order, each once with all its spans.
pub(super) fn for_each_owner(
    entries: &[Entry],
    mut visit: impl FnMut(Owner, &[Span]) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut owned = Vec::with_capacity(entries.len());
    owned.extend(entries.iter().filter_map(Entry::owned_span));
    let mut order = Vec::from_iter(&owned);
    order.sort_by_key(|&(owner, _)| owner);
    let spans = Vec::from_iter(order.iter().map(|(_, span)| *span));
    let mut rest = &spans[..];
    for same in order.chunk_by(|one, next| one.0 == next.0) {
        let own = rest.split_off(..same.len()).expect("each has a span");
        visit(same[0].0, own)?;
    }
    Ok(())
}

pub(super) fn blocks_of(spans: &[Span]) -> u32 {
    spans.iter().map(|span| span.blocks).sum()
}

fn miscounted(name: BlobName) -> StateError {
    StateError::Damaged(format!("the map refers to a dead grain of {name}"))
}

fn homeless(name: BlobName) -> StateError {
    StateError::Damaged(format!("{name} has no container row"))
}

impl Apply<'_> {
    fn mapped_blob(&mut self, name: BlobName) -> Result<BlobRow, StateError> {
        let row = self.read_to_change(keys::blob(name))?;
        row.map(BlobRow::decode).transpose()?.ok_or_else(|| {
            StateError::Damaged(format!("the map refers to {name}, which has no blob row"))
        })
    }

    fn home_of(&mut self, name: BlobName) -> Result<ContainerRow, StateError> {
        let row = self.container(name.container)?;
        row.ok_or_else(|| homeless(name))
    }

    /// More entries refer to `spans` of `owner`: a live blob, or a pin.
    pub(super) fn share_blocks(&mut self, owner: Owner, spans: &[Span]) -> Result<(), StateError> {
        let name = match owner {
            Owner::Blob(name) => name,
            Owner::Pin(pin) => return references::share(self, pin, spans),
        };
        let mut blob = self.mapped_blob(name)?;
        let before = Tally::of(&blob);
        blob.live_blocks = (blob.live_blocks.checked_add(blocks_of(spans)))
            .expect("a blob has 2,048 blocks, and fewer than two million rows refer to each");
        if let Some(grains) = &mut blob.grains {
            let shared = spans.iter().try_for_each(|span| grains.share(*span));
            shared.ok_or_else(|| miscounted(name))?;
        }
        self.keep(name, blob, before, true)
    }

    /// Entries of the map no longer refer to `spans` of `owner`. At zero a blob is free unless it is
    /// pinned, and a pin is released. Without `collect` the members are not told.
    pub(super) fn release_blocks(
        &mut self,
        owner: Owner,
        spans: &[Span],
        collect: bool,
    ) -> Result<(), StateError> {
        let name = match owner {
            Owner::Blob(name) => name,
            Owner::Pin(pin) => return references::release(self, pin, spans),
        };
        let mut blob = self.mapped_blob(name)?;
        let before = Tally::of(&blob);
        blob.live_blocks = (blob.live_blocks.checked_sub(blocks_of(spans)))
            .unwrap_or_else(|| panic!("{name} has as many live blocks as the map refers to"));
        if let Some(grains) = &mut blob.grains {
            grains.release(spans).ok_or_else(|| miscounted(name))?;
        }
        self.keep_or_free(name, blob, before, collect)
    }

    /// Writes the row of a blob that an entry or a pin keeps; frees any other. Its container counts it
    /// as `before`.
    pub(super) fn keep_or_free(
        &mut self,
        name: BlobName,
        blob: BlobRow,
        before: Tally,
        collect: bool,
    ) -> Result<(), StateError> {
        if blob.live_blocks > 0 && !active(Mutant::BlobFreedTooSoon)
            || blob.is_pinned() && !active(Mutant::PinnedBlobFreed)
        {
            return self.keep(name, blob, before, collect);
        }
        self.forget_blob(name, &blob, before)?;
        if collect {
            self.put(&keys::free(name), &[])?;
            if blob.stored_bytes >= LARGE_BYTES && !active(Mutant::FreedNameWaits) {
                self.freed.push(name);
            }
        }
        Ok(())
    }

    /// Writes the row of a live blob, without the grains that have died.
    pub(super) fn keep(
        &mut self,
        name: BlobName,
        mut blob: BlobRow,
        before: Tally,
        collect: bool,
    ) -> Result<(), StateError> {
        if let Some(grains) = &mut blob.grains {
            let kept_before = grains.kept_blocks();
            if grains.drop_dead() && collect && !active(Mutant::TrimNotTold) {
                self.put(&keys::free(name), &[])?;
            }
            if self.level()? >= LEVEL_SAFE_DEFAULTS {
                grains.pack();
            }
            let (after, row) = (Tally::of(&blob), self.container_mut(name.container)?);
            let row = row.ok_or_else(|| homeless(name))?;
            let kept = u32::try_from(after.kept_blocks).expect("it was counted in 32 bits");
            if kept < kept_before {
                shrink(&mut blob, row, kept, kept_before);
            }
            row.counted.change(before, after);
        }
        self.put(&keys::blob(name), &blob.encode())
    }

    /// The blob is dead: it counts no longer, and no feed lists it.
    fn forget_blob(
        &mut self,
        name: BlobName,
        blob: &BlobRow,
        before: Tally,
    ) -> Result<(), StateError> {
        self.delete(&keys::blob(name))?;
        for listed in &blob.listed {
            self.untell(listed.store, listed.position)?;
        }
        let mut row = self.home_of(name)?;
        if blob.indexed.is_some() {
            index::remove(self, name, row.sharing.domain)?;
        }
        row.live_blobs -= 1;
        row.ages.forget(blob.committed);
        row.stored_bytes -= u64::from(blob.stored_bytes);
        row.counted.change(before, Tally::default());
        if let Some(placement) = &mut row.placement {
            for member in &mut placement.members {
                if !blob.is_held_by(member.slot) {
                    member.lacks_no_more(blob);
                }
            }
        }
        self.set_container(name.container, Some(row));
        Ok(())
    }
}

/// Holders have to keep only `kept` of `before` plain blocks. The stored bytes fall in proportion, which
/// is an estimate where units are compressed.
fn shrink(blob: &mut BlobRow, row: &mut ContainerRow, kept: u32, before: u32) {
    let stored = u64::from(blob.stored_bytes) * u64::from(kept) / u64::from(before);
    let freed = u64::from(blob.stored_bytes) - stored;
    blob.stored_bytes = u32::try_from(stored).expect("it has not grown");
    row.stored_bytes -= freed;
    let members = row.placement.iter_mut().flat_map(|one| &mut one.members);
    for member in members.filter(|member| !blob.is_held_by(member.slot)) {
        member.missing_bytes -= freed;
    }
    if let Some(indexed) = &mut blob.indexed {
        let dropped = indexed.plain_blocks.saturating_sub(kept);
        indexed.plain_blocks -= dropped;
        if indexed.pins > 0 {
            row.sharing.pinned_blocks -= u64::from(dropped);
        }
    }
}
