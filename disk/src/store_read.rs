//! Verified reads of a [`Store`].
//!
//! Invariant: header and bytes of one read are of one copy. The cleaner gives a blob another header when it
//! drops grains, so two calls may see two.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hedgerow_env::BlobName;

use crate::blocking_file::Io;
use crate::codec::narrow;
use crate::extent::{FetchError, Meta};
use crate::index::{Entry, Index, Location};
use crate::journal::JournalReadError;
use crate::store::{Inner, ReadError, Store};

/// How often a read follows a blob that moves while it is read.
const READ_ATTEMPTS_MAX: usize = 8;

/// Chooses ranges of a payload by the owner's header.
pub type ChooseRanges<'a> = &'a (dyn Fn(&[u8]) -> Vec<Range<usize>> + Sync);

impl Store {
    /// Reads and verifies a range of a blob's payload.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_blob(
        &self,
        name: BlobName,
        offset: usize,
        length: usize,
    ) -> Result<Bytes, ReadError> {
        let range = offset..offset.saturating_add(length);
        let choose = |_: &[u8]| vec![range.clone()];
        let (_, mut parts) = self.read_ranges(name, &choose).await?;
        Ok(parts.swap_remove(0))
    }

    /// The owner's header of a blob, and the verified ranges of its payload that `choose` names for it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_ranges(
        &self,
        name: BlobName,
        choose: ChooseRanges<'_>,
    ) -> Result<(Bytes, Vec<Bytes>), ReadError> {
        let mut last = ReadError::Missing(name);
        for _ in 0..READ_ATTEMPTS_MAX {
            let entry = self.inner.entry(name).await?;
            if self.inner.reads_sound_again(&entry).await {
                continue;
            }
            let (bytes, ranges) = (entry.meta.payload_bytes, choose(&entry.meta.header));
            if ranges.iter().any(|range| range.end > narrow(bytes.into())) {
                return Err(ReadError::OutOfRange { name, bytes });
            }
            match self.inner.fetch_all(&entry, ranges).await {
                Ok(parts) => return Ok((entry.meta.header.clone(), parts)),
                Err(FetchError::Moved) => {}
                Err(FetchError::Damaged) => last = ReadError::Damaged(name),
                Err(FetchError::Disk(error)) => last = ReadError::Device(error),
            }
            // Flush or cleaner may have moved it meanwhile: then the new place is tried.
            let now = self.inner.entry(name).await.ok();
            let same = |now: &Entry| {
                now.location == entry.location && now.meta.origin == entry.meta.origin
            };
            if now.as_ref().is_some_and(same) && !matches!(last, ReadError::Missing(_)) {
                if matches!(last, ReadError::Damaged(_)) {
                    self.inner.damage.fetch_add(1, Ordering::Relaxed);
                }
                return Err(last);
            }
        }
        Err(last)
    }
}

impl Inner {
    async fn fetch_all(
        &self,
        entry: &Entry,
        ranges: Vec<Range<usize>>,
    ) -> Result<Vec<Bytes>, FetchError> {
        let mut parts = Vec::with_capacity(ranges.len());
        for range in ranges {
            parts.push(self.fetch(entry, range.start, range.len()).await?);
        }
        Ok(parts)
    }

    /// Looks again at an entry that was found damaged: what a device failed to read once, or read
    /// wrongly, may be as it was. True when it is; it counts as any other from then on.
    async fn reads_sound_again(&self, entry: &Entry) -> bool {
        let Location::Lost(Some(place)) = entry.location else {
            return false;
        };
        if self.extents.verify(place, &entry.meta).await.is_err() {
            return false;
        }
        let Meta { name, origin, .. } = *entry.meta;
        let (from, to) = (entry.location, Location::Extent(place));
        // Nothing became garbage: if the blob was replaced meanwhile, that has seen to the entry.
        let relocate = |index: &mut Index| index.relocate(name, origin, from, to);
        self.index.with(name, Io::Async, relocate).await.is_ok()
    }

    /// Reads and verifies a range of a blob at its location.
    async fn fetch(
        &self,
        entry: &Entry,
        offset: usize,
        length: usize,
    ) -> Result<Bytes, FetchError> {
        match entry.location {
            Location::Lost(_) => Err(FetchError::Damaged),
            Location::Extent(place) => self.extents.read(place, &entry.meta, offset, length).await,
            Location::Journal => match self.journal.read(entry.meta.origin).await {
                Ok(record) if record.payload.len() >= offset + length => {
                    Ok(record.payload.slice(offset..offset + length))
                }
                Ok(_) | Err(JournalReadError::Damaged(_)) => Err(FetchError::Damaged),
                Err(JournalReadError::Missing(_)) => Err(FetchError::Moved),
                Err(JournalReadError::Disk(error)) => Err(FetchError::Disk(error)),
            },
        }
    }
}
