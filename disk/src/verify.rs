//! Verifies the copy of one blob on the drive, whether it is in the journal or in an extent.
//!
//! An operator's scrub goes by name with this, so that a blob that moves meanwhile is checked once.
//!
//! Invariants: a copy in the page cache or in the journal's memory is never taken for the one on the
//! drive, but is used to repair it; a blob is marked damaged only after two reads failed.
//! Does not: limit the rate, or repair from another store.

use std::sync::Arc;

use hedgerow_env::{BlobName, DiskError, Phase, event};

use crate::blocking_file::{Io, complete};
use crate::extent::{Meta, Place, chunks_match};
use crate::index::{Entry, Index, Location};
use crate::journal::Position;
use crate::store::{Inner, ReadError, Store};
use crate::{cleaner, maintenance};

impl Store {
    /// Whether the blob is here, and was put before the journal [ended](crate::Journal::end) at
    /// `position`. May block, as [`Store::contains`] does.
    #[must_use]
    pub fn was_put_before(&self, name: BlobName, position: Position) -> bool {
        let entry = complete(self.inner.index.get(name, Io::Blocking));
        entry.map_or(true, |entry| {
            entry.is_some_and(|entry| entry.meta.origin < position)
        })
    }

    /// Reads everything that is stored for a blob from the drive, and checks it. The cached pages of a
    /// sound blob stay as they are.
    ///
    /// A damaged blob that is still intact in memory is written again at once, so the next call finds it
    /// sound. Any other reads as damaged until it is put again, or is found sound after all.
    ///
    /// # Errors
    /// [`ReadError::Missing`], or [`ReadError::Damaged`], also when the drive fails the read.
    pub async fn scrub_blob(&self, name: BlobName) -> Result<(), ReadError> {
        let _phase = self.inner.env.phase(Phase::Scrub);
        check(&self.inner, name).await
    }

    /// As [`Store::scrub_blob`], for a copy that a reader suspects. If the drive's copy is sound, the fault may
    /// be in the page cache, so the blob is evicted from it.
    ///
    /// # Errors
    /// See there.
    pub async fn verify_blob(&self, name: BlobName) -> Result<(), ReadError> {
        self.scrub_blob(name).await?;
        let entry = self.inner.entry(name).await?;
        match entry.location.place() {
            Some(place) => self.inner.extents.evict(place, &entry.meta).await,
            None => self.inner.journal.evict(entry.meta.origin).await,
        }
        Ok(())
    }
}

/// See [`Store::scrub_blob`]. The caller does not hold the worker.
pub(crate) async fn check(inner: &Arc<Inner>, name: BlobName) -> Result<(), ReadError> {
    let entry = inner.entry(name).await?;
    if !matches!(entry.location, Location::Lost(_)) && is_sound(inner, &entry).await {
        return Ok(());
    }
    // It may write to the extents, which must not be cancelled half-way.
    let checking = check_again(Arc::clone(inner), name);
    inner.env.to_the_end("disk-verify", checking).await
}

async fn check_again(inner: Arc<Inner>, name: BlobName) -> Result<(), ReadError> {
    let inner = &*inner;
    // It may have moved during the first read. Nothing moves while the worker is locked.
    let worker = inner.worker.lock().await;
    let entry = inner.entry(name).await?;
    if is_sound(inner, &entry).await {
        if let Location::Lost(Some(place)) = entry.location {
            clear_mark(inner, &entry.meta, place).await;
        }
        return Ok(());
    }
    // A blob that was put again meanwhile has lost its record, which is no damage.
    if inner.entry(name).await?.meta.origin != entry.meta.origin {
        return Ok(());
    }
    if entry.location == Location::Journal {
        drop(worker);
        // If the flush fails, the record stays damaged.
        drop(maintenance::flush_all(inner).await);
    } else if !rewrite(inner, &entry).await && matches!(entry.location, Location::Extent(_)) {
        maintenance::lose(inner, &entry.meta, entry.location).await;
    }
    Err(ReadError::Damaged(name))
}

/// Makes an entry that was marked damaged, and is sound on the drive, readable again.
async fn clear_mark(inner: &Inner, meta: &Meta, place: Place) {
    inner.extents.evict(place, meta).await;
    let (from, to) = (Location::Lost(Some(place)), Location::Extent(place));
    // Nothing becomes garbage: whoever has replaced the blob meanwhile has seen to the entry.
    let relocate = |index: &mut Index| index.relocate(meta.name, meta.origin, from, to);
    drop(inner.index.with(meta.name, Io::Async, relocate).await);
}

/// Writes a new entry for a damaged one whose payload can still be read: from the page cache, or because only the
/// entry's header is damaged. Returns whether it did. The caller holds the worker.
async fn rewrite(inner: &Inner, entry: &Entry) -> bool {
    let (env, pool, name) = (&inner.env, &inner.directory, entry.meta.name);
    let place = entry.location.place();
    let Some(place) = place.filter(|_| inner.journal.is_stopped().is_none()) else {
        return false;
    };
    match cleaner::move_entry(inner, (entry.location, place, Arc::clone(&entry.meta))).await {
        Ok(true) => {
            event!(
                env,
                Warn,
                "disk",
                "{pool}: {name} was damaged on the drive; rewrote it from memory"
            );
            true
        }
        Ok(false) | Err(DiskError::NoSpace { .. }) => false,
        Err(error) => {
            event!(env, Error, "disk", "{pool}: {error}");
            inner.journal.stop(&error.to_string());
            false
        }
    }
}

async fn is_sound(inner: &Inner, entry: &Entry) -> bool {
    let meta = &entry.meta;
    match entry.location {
        Location::Extent(place) | Location::Lost(Some(place)) => {
            inner.extents.verify(place, meta).await.is_ok()
        }
        Location::Lost(None) => false,
        Location::Journal => {
            if inner.journal.durable() <= meta.origin && inner.journal.flushed().await.is_err() {
                return false;
            }
            let read = inner.journal.read_from_device(meta.origin).await;
            read.is_ok_and(|record| chunks_match(&record.payload, &meta.sums))
        }
    }
}
