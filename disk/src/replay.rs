//! [`Replay`]: brings the index up to date at open, from the segments that no run lists and the journal.
//!
//! Each extent entry knows the journal position that its bytes came from. Replaying the blob stream
//! in order therefore decides every crash: a put not yet flushed stays in the journal, a flushed
//! one is released, a deletion hides exactly the copies older than itself.
//!
//! Invariant: the memtable goes to runs as it fills, so it stays bounded however many segments there are.
//! Does not: discard garbage; it is listed for the caller.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BlobName, DiskError, Env};

use crate::blob_record::{DELETE, PUT, decode_put, name_of};
use crate::blocking_file::Io;
use crate::extent::{ByStream, Extents, Found, Listing, Meta, Place, Progress};
use crate::grains::grain_sizes;
use crate::incarnation::Tombstones;
use crate::index::{DiskIndex, Garbage, Index, Location};
use crate::journal::{DamagedRange, Position, RecoveredRecord, StreamTag};
use crate::progress_log::ProgressLog;

/// What an open has found out so far.
#[derive(Default)]
pub(crate) struct Replay {
    pub(crate) garbage: Vec<Garbage>,
    /// The sizes of the grains of those extent entries among it that may have trims.
    pub(crate) trimmed: Vec<(Place, Vec<u32>)>,
    pub(crate) tombstones: Tombstones,
    lost: BTreeSet<BlobName>,
    /// A deletion is known from the second copy of its header only.
    pub(crate) deletes_without_record: bool,
    /// Some entry stands twice in the extents.
    pub(crate) has_copies: bool,
    /// Extent entries are lost whose names are not known.
    pub(crate) names_lost: bool,
    /// The segments whose footers were not read.
    pub(crate) unchecked: Vec<u64>,
}

/// A record of the blob stream.
struct Change {
    name: Option<BlobName>,
    position: Position,
    kind: u8,
    /// `None` if the record is damaged, and known from the copy of its header's first bytes.
    header: Option<Bytes>,
}

impl Replay {
    /// Opens every segment of `listing`.
    pub(crate) async fn of_extents(
        env: &Env,
        extents: &Extents,
        index: &DiskIndex,
        mut listing: Listing,
        noted: ByStream<Progress>,
    ) -> Result<Self, DiskError> {
        let mut replay = Self {
            unchecked: index.open_runs(&listing, noted).await?,
            names_lost: listing.names_lost,
            ..Self::default()
        };
        let is_unlisted = |number: &u64| replay.unchecked.binary_search(number).is_err();
        listing.segments.retain(is_unlisted);
        let (mut log, all) = (ProgressLog::new(env), listing.segments.len());
        for (done, number) in listing.segments.into_iter().enumerate() {
            let directory = extents.directory();
            log.step(format_args!("{directory}: {done} of {all} segments"));
            let (entries, names_lost) = extents.open_existing(number, noted).await?;
            replay.names_lost |= names_lost;
            for found in entries {
                let name = found.meta.name;
                let enter = |index: &mut Index| replay.extent_entry(index, found);
                index.with(name, Io::Async, enter).await?;
            }
            if index.is_run_due() {
                index.write_due_runs().await?;
                drop(index.rebuild_now().await);
            }
        }
        Ok(replay)
    }

    fn extent_entry(&mut self, index: &mut Index, found: Found) {
        // A copy that compaction left half written does not hide the whole one it was made from.
        let is_worse = index.get(found.meta.name).is_some_and(|present| {
            let same = present.meta.origin == found.meta.origin;
            self.has_copies |= same;
            present.meta.origin > found.meta.origin || same && found.bad
        });
        match is_worse {
            true => self.note_trims(found.place, &found.meta),
            false => self.note_replaced(index, found.meta.name),
        }
        let garbage = match (is_worse, found.bad) {
            (true, _) => index.hide_garbage(Some(Garbage::Extent(found.place))),
            (_, true) => index.insert(Arc::new(found.meta), Location::Lost(Some(found.place))),
            (_, false) => index.insert(Arc::new(found.meta), Location::Extent(found.place)),
        };
        self.garbage.extend(garbage);
    }

    fn note_trims(&mut self, place: Place, meta: &Meta) {
        if place.first_grain > 0 {
            self.trimmed.push((place, grain_sizes(meta)));
        }
    }

    fn note_replaced(&mut self, index: &Index, name: BlobName) {
        if let Some(entry) = index.get(name)
            && let Some(place) = entry.location.place()
        {
            self.note_trims(place, &entry.meta);
        }
    }

    pub(crate) async fn journal_records(
        &mut self,
        index: &DiskIndex,
        records: Vec<RecoveredRecord>,
        damaged: &[DamagedRange],
    ) -> Result<(), DiskError> {
        let whole = records.into_iter().map(|found| Change {
            name: name_of(&found.record.header),
            position: found.position,
            kind: found.record.kind,
            header: Some(found.record.header),
        });
        // Deletions survive in the copies of their headers: their header is all there is of them.
        let copies = damaged.iter().flat_map(|range| &range.records);
        let copies = copies.filter(|copy| copy.stream == StreamTag::BLOBS);
        let copies = copies.map(|copy| Change {
            name: name_of(&copy.header),
            position: copy.position,
            kind: copy.kind,
            header: None,
        });
        let mut changes: Vec<Change> = whole.chain(copies).collect();
        changes.sort_by_key(|change| change.position);
        if index.has_runs() {
            // Only the order within a name matters, and this reads each page of a run once.
            changes.sort_by_key(|change| change.name);
        }
        for change in changes {
            let Some(name) = change.name else {
                let garbage = change.header.map(|_| Garbage::Journal(change.position));
                self.garbage.extend(garbage);
                continue;
            };
            let apply = |index: &mut Index| self.change(index, name, change);
            index.with(name, Io::Async, apply).await?;
        }
        Ok(())
    }

    fn change(&mut self, index: &mut Index, name: BlobName, change: Change) {
        let position = change.position;
        match (change.kind, change.header) {
            (DELETE, header) => {
                match header {
                    Some(_) => self.tombstones.push((position, name)),
                    None => self.deletes_without_record = true,
                }
                self.delete(index, name, position);
            }
            (_, None) => {
                let present = index.get(name);
                if present.is_none_or(|present| present.meta.origin < position) {
                    self.lost.insert(name);
                }
            }
            (PUT, Some(header)) => match decode_put(position, &header) {
                Some(meta) => self.put(index, meta),
                None => self.garbage.push(Garbage::Journal(position)),
            },
            (_, Some(_)) => self.garbage.push(Garbage::Journal(position)),
        }
    }

    fn put(&mut self, index: &mut Index, meta: Meta) {
        let flushed = index.get(meta.name).is_some_and(|present| {
            let whole = !matches!(present.location, Location::Lost(_));
            present.meta.origin > meta.origin || present.meta.origin == meta.origin && whole
        });
        if flushed {
            self.garbage.push(Garbage::Journal(meta.origin));
            return;
        }
        self.lost.remove(&meta.name);
        self.note_replaced(index, meta.name);
        self.garbage
            .extend(index.insert(Arc::new(meta), Location::Journal));
    }

    fn delete(&mut self, index: &mut Index, name: BlobName, position: Position) {
        self.lost.remove(&name);
        let present = index.get(name);
        if present.is_some_and(|present| present.meta.origin < position) {
            self.note_replaced(index, name);
            self.garbage.extend(index.remove(name));
        }
    }

    /// Blobs with no whole copy here.
    pub(crate) fn damaged_blobs(&self, index: &DiskIndex) -> Vec<BlobName> {
        let mut names = self.lost.clone();
        names.extend(index.memtable().lost());
        names.into_iter().collect()
    }
}
