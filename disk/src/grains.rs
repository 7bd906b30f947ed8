//! Dead parts of live blobs: how a pool learns of them, and leaves them behind when it copies a blob.
//!
//! A blob whose header is a [`BlobHeader`] has *grains*. A trim marks some as dead, in the memtable or in
//! the segment. Flush and cleaner then write an ordinary entry with another header and a shorter payload.
//!
//! Invariants: a blob keeps its name, its origin and the bytes of every grain that no trim called dead; a
//! trim that arrives during a copy passes to the new entry; no entry has grain numbers before the
//! superblock keeps older builds out.
//! Does not: make a trim durable before it returns. The owner repeats those that a crash has lost.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, DiskError};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobHeader, EncodedUnits, GRAIN_BYTES, GrainMask, GrainSet, LEVEL_GRAINS,
    UnitRecord, decode, encode,
};

use crate::blocking_file::Io;
use crate::codec::{narrow, word};
use crate::extent::{Meta, Outgoing, Place, chunk_sums};
use crate::index::{Entry, Garbage, Index, Location};
use crate::store::{Inner, Store, StoreError};

/// The header of a blob that has grains.
fn header_of(meta: &Meta) -> Option<BlobHeader> {
    let header: BlobHeader = decode(&meta.header).ok()?;
    (header.payload_bytes() == u64::from(meta.payload_bytes)).then_some(header)
}

/// The stored bytes of each grain of a blob. It tells `each` the unit and the place of each, in order.
fn walk_grains(meta: &Meta, mut each: impl FnMut(u16, GrainMask)) -> Option<Vec<u32>> {
    let (_, units) = EncodedUnits::of(&meta.header)?;
    let mut sizes = Vec::with_capacity(narrow(meta.payload_bytes.div_ceil(GRAIN_BYTES).into()));
    let bytes = units.walk_grains(|unit, grain, size| {
        sizes.push(size);
        each(unit, grain);
    });
    (bytes? == u64::from(meta.payload_bytes)).then_some(sizes)
}

/// The stored bytes of each grain of a blob.
pub(crate) fn grain_sizes(meta: &Meta) -> Vec<u32> {
    walk_grains(meta, |_, _| {}).unwrap_or_default()
}

/// A blob on its way to an open segment.
#[derive(Clone)]
pub(crate) struct Moving {
    from: Location,
    /// Of its grains at `from`.
    sizes: Vec<u32>,
    /// Those of them that the copy lacks.
    dropped: Vec<bool>,
}

impl Moving {
    /// The same move of an entry that is now at `location`, if that only marks it otherwise as damaged or sound.
    pub(crate) fn wherever_marked(&self, location: Option<Location>) -> Self {
        let from = location.filter(|location| location.place() == self.from.place());
        Self {
            from: from.unwrap_or(self.from),
            ..self.clone()
        }
    }
}

impl Store {
    /// Lets blobs that reach a segment from now on lose grains. No build below feature level 12 opens the
    /// pool afterwards.
    ///
    /// # Errors
    /// [`StoreError::Stopped`]: the superblock could not be written, which stops the pool.
    pub async fn enable_trims(&self) -> Result<(), StoreError> {
        if !self.inner.extents.numbers_grains() {
            self.raise_level(LEVEL_GRAINS).await?;
            self.inner.extents.number_grains();
        }
        Ok(())
    }

    /// Keeps builds below this feature level out of the pool.
    ///
    /// # Errors
    /// As [`Store::enable_trims`].
    pub async fn raise_level(&self, level: u16) -> Result<(), StoreError> {
        self.inner.raise_level(level).await
    }

    /// Only the grains `live` of a blob are still needed, if it is here. The others can be read until it is
    /// copied. It has no effect before [`Store::enable_trims`], or if it would leave nothing.
    ///
    /// # Errors
    /// The index cannot be read.
    pub async fn trim_blob(&self, name: BlobName, live: &GrainSet) -> Result<(), DiskError> {
        let inner = &self.inner;
        let trim = |index: &mut Index| {
            let entry = index.get(name).filter(|_| inner.extents.numbers_grains())?;
            let mut dead = Vec::with_capacity((BLOB_BYTES_MAX / GRAIN_BYTES) as usize);
            let judge = |unit, grain| dead.push(!live.of_unit(unit).intersects(grain));
            let sizes = walk_grains(&entry.meta, judge)?;
            (dead.contains(&true) && dead.contains(&false)).then_some(())?;
            match entry.location {
                Location::Journal => index.trim_unflushed(entry.meta.origin, &sizes, &dead),
                other => inner.extents.trim(other.place()?, &sizes, &dead),
            }
            Some(())
        };
        inner.index.with(name, Io::Async, trim).await.map(drop)
    }

    /// The header of a blob, if it is here, and the grains that this copy lacks or may lose at any time.
    ///
    /// # Errors
    /// The index cannot be read.
    pub async fn header_and_dead_grains(
        &self,
        name: BlobName,
    ) -> Result<Option<(BlobHeader, GrainSet)>, DiskError> {
        let inner = &self.inner;
        let read = |index: &mut Index| {
            let entry = index.get(name)?;
            let header = header_of(&entry.meta)?;
            let count = header.stored_grains().count();
            let trimmed = match entry.location.place() {
                Some(place) => inner.extents.trimmed(place, count),
                None => index.unflushed_trims(entry.meta.origin, count),
            };
            let mut kept = GrainSet::default();
            for ((unit, grain), is_dead) in header.stored_grains().zip(trimmed) {
                kept.add(unit, if is_dead { GrainMask::NONE } else { grain.mask });
            }
            let mut dead = GrainSet::default();
            for (unit, record) in (0..=u16::MAX).zip(&header.units) {
                let all = (0..record.grain_count()).map(GrainMask::of);
                // A unit that was dropped whole no longer says how long it was.
                let all = match *record == UnitRecord::TRIMMED {
                    true => GrainMask::ALL,
                    false => all.fold(GrainMask::NONE, GrainMask::with),
                };
                dead.add(unit, all.without(kept.of_unit(unit)));
            }
            Some((header, dead))
        };
        inner.index.with(name, Io::Async, read).await
    }
}

impl Inner {
    /// See [`Store::raise_level`].
    pub(crate) async fn raise_level(&self, level: u16) -> Result<(), StoreError> {
        let raise = move |content: &mut crate::SuperblockContent| {
            content.feature_level = content.feature_level.max(level.into());
        };
        if let Err(error) = self.superblock.update(raise).await {
            self.journal.stop(&error.to_string());
            return Err(self.journal.stopped().await.into());
        }
        Ok(())
    }

    /// The blob `name` is about to be deleted or replaced. The caller holds the index.
    pub(crate) fn forget_trims(&self, index: &Index, name: BlobName) {
        if let Some(Entry { meta, location }) = index.get(name)
            && let Some(place) = location.place().filter(|place| place.first_grain > 0)
        {
            self.extents.take_trims(place, &grain_sizes(&meta));
        }
    }

    /// The sizes of a blob's grains, if new entries get grain numbers.
    fn numbered_sizes(&self, meta: &Meta) -> Vec<u32> {
        let sizes = self.extents.numbers_grains().then(|| grain_sizes(meta));
        sizes.unwrap_or_default()
    }

    /// What is to be written of a blob at `from`, whose verified bytes are `payload`.
    pub(crate) fn begin_move(
        &self,
        meta: &Meta,
        from: Location,
        payload: Bytes,
    ) -> (Moving, Outgoing) {
        let sizes = self.numbered_sizes(meta);
        let mut dropped = match from.place() {
            Some(place) => self.extents.trimmed(place, sizes.len()),
            None => self.index().unflushed_trims(meta.origin, sizes.len()),
        };
        let shrinks = dropped.contains(&true) && dropped.contains(&false);
        let header = shrinks.then(|| header_of(meta)).flatten();
        let may_align = (from.place()).is_none_or(|place| place.is_aligned || place.is_paged);
        let rewritten = |header, payload: &[u8]| Meta {
            header,
            sums: chunk_sums(payload),
            payload_bytes: word(payload.len()),
            is_paged: false,
            ..*meta
        };
        let (meta, payload) = match header.and_then(|header| header.trim(&payload, &dropped)) {
            Some((header, payload)) => (rewritten(encode(&header), &payload), payload.into()),
            None => {
                dropped.fill(false);
                match meta.is_paged {
                    true => (rewritten(meta.header.clone(), &payload), payload),
                    false => (meta.clone(), payload),
                }
            }
        };
        let grains = dropped.iter().filter(|is_dropped| !**is_dropped).count();
        let outgoing = Outgoing::inline(meta, payload, grains, may_align);
        let moving = Moving {
            from,
            sizes,
            dropped,
        };
        (moving, outgoing)
    }

    /// The same for a paged blob whose live pages stay where they are. It drops only whole units, since the
    /// checksums that stay of other grains have no page.
    pub(crate) fn begin_move_in_place(&self, meta: &Meta, from: Location) -> (Moving, Outgoing) {
        let mut units = Vec::with_capacity(meta.sums.len());
        let sizes = walk_grains(meta, |unit, _| units.push(unit)).unwrap_or_default();
        let place = from.place().expect("a paged blob is in the extents");
        let (dead, mut dropped) = (self.extents.trimmed(place, sizes.len()), Vec::new());
        let mut dropped_units = Vec::new();
        for grains in units.chunk_by(PartialEq::eq) {
            let is_dead = !dead[dropped.len()..][..grains.len()].contains(&false);
            dropped.extend(grains.iter().map(|_| is_dead));
            dropped_units.extend(is_dead.then_some(grains[0]));
        }
        let shrinks = dropped.contains(&true) && dropped.contains(&false);
        let meta = match shrinks.then(|| header_of(meta)).flatten() {
            Some(header) => {
                let pages = meta.sums.iter().zip(&dropped);
                let sums = Vec::from_iter(pages.filter(|(_, it)| !**it).map(|(sum, _)| *sum));
                Meta {
                    header: encode(&header.without_units(&dropped_units)),
                    payload_bytes: word(sums.len()) * GRAIN_BYTES,
                    sums,
                    ..*meta
                }
            }
            None => {
                dropped.fill(false);
                meta.clone()
            }
        };
        let moving = Moving {
            from,
            sizes,
            dropped,
        };
        let grains = meta.sums.len();
        (moving, Outgoing::head(meta, grains))
    }

    /// The same for a journal record whose payload is damaged. It keeps its checksums, and so all its grains.
    pub(crate) fn begin_damaged_move(&self, meta: &Meta, payload: Bytes) -> (Moving, Outgoing) {
        let sizes = self.numbered_sizes(meta);
        let outgoing = Outgoing::inline(meta.clone(), payload, sizes.len(), true);
        let moving = Moving {
            from: Location::Journal,
            dropped: vec![false; sizes.len()],
            sizes,
        };
        (moving, outgoing)
    }

    /// Switches the index to the copy `meta` at `to`, unless the blob has changed. The caller holds it.
    pub(crate) fn end_move(
        &self,
        index: &mut Index,
        moving: &Moving,
        meta: Meta,
        to: Place,
    ) -> Option<Garbage> {
        let (name, origin, count) = (meta.name, meta.origin, moving.sizes.len());
        let unflushed = index.unflushed_trims(origin, count);
        let garbage = index.relocate(name, origin, moving.from, Location::Extent(to));
        if garbage == Some(Garbage::Extent(to)) {
            return garbage;
        }
        if moving.dropped.contains(&true) || moving.from.place().is_some_and(|it| it.is_paged) {
            index.set_meta(Arc::new(meta));
        }
        let dead = match moving.from.place() {
            Some(from) => self.extents.take_trims(from, &moving.sizes),
            None => unflushed,
        };
        let grains = moving.sizes.iter().zip(dead).zip(&moving.dropped);
        let kept = grains.filter(|(_, dropped)| !**dropped || active(Mutant::TrimMarksShifted));
        let (sizes, dead): (Vec<u32>, Vec<bool>) = kept.map(|(grain, _)| grain).unzip();
        if dead.contains(&true) {
            self.extents.trim(to, &sizes, &dead);
        }
        garbage
    }
}

#[cfg(test)]
#[path = "grains_tests.rs"]
mod tests;
