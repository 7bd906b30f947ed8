//! The scrub of a pool: verifies its extents' blobs in disk order and then its structures, and remembers how far
//! it has come. Blobs that are only in the journal are checked with its frames (`structures`).
//!
//! Invariants: a pass ends at the segment that was the newest when it began, so writers cannot prolong it;
//! a page file is visited at the number of its first segment, so reuse never takes its pages out of a pass;
//! its bookmark is only a hint, without which a pass begins anew.
//! Does not: set the pace (the caller gives the budget). Layout: `docs/format/extent.md`.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlobName, DiskError, Instant, OpenMode, Phase, Timeslice, WallTime, event};
use hedgerow_protocol::PeriodicScrub;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::blocking_file::Io;
use crate::codec::{narrow, wide};
use crate::extent::{Meta, Place};
use crate::index::{Entry, Location};
use crate::store::{Inner, ReadError, ScrubReport, Store, StoreError};
use crate::structures::{self, StructureCursor};
use crate::verify;

/// The bookmark's file in the pool.
const NAME: &str = "scrub";
/// A crash repeats no more scrubbing than this.
const SAVE_PAUSE: Duration = Duration::from_secs(30);
/// Five fields and their checksum.
const FILE_BYTES: usize = 48;
/// Small entries are read this much at a time: the kernel does not read ahead for an uncached read.
const WINDOW_BYTES: u64 = 256 << 10;

/// How far scrubbing has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Bookmark {
    /// The next one to verify, and the last one of this pass; 0 between passes.
    segment: u64,
    last_segment: u64,
    /// Verified in this pass.
    bytes: u64,
    /// When this pass began, and when the one before ended; 0 if there is none.
    began_ms: u64,
    ended_ms: u64,
}

impl Bookmark {
    fn encode(self, seed: u64) -> Vec<u8> {
        let fields = [
            self.segment,
            self.last_segment,
            self.bytes,
            self.began_ms,
            self.ended_ms,
        ];
        let mut bytes = fields.map(u64::to_le_bytes).concat();
        bytes.extend(xxh3_64_with_seed(&bytes, seed).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8], seed: u64) -> Option<Self> {
        let fields: [[u8; 8]; 6] = bytes.as_chunks().0.try_into().ok()?;
        let [segment, last_segment, verified, began_ms, ended_ms, _] =
            fields.map(u64::from_le_bytes);
        let bookmark = Self {
            segment,
            last_segment,
            bytes: verified,
            began_ms,
            ended_ms,
        };
        (bookmark.encode(seed) == bytes).then_some(bookmark)
    }
}

/// What the worker remembers between two stretches.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// The blobs of the bookmark's segment that are still to be verified; `None` before they are listed.
    names: Option<VecDeque<BlobName>>,
    structures: StructureCursor,
    saved: Option<Instant>,
}

/// Bytes of a segment that one stretch has read from the drive.
#[derive(Default)]
struct Window {
    segment: u64,
    offset: u64,
    bytes: Bytes,
}

impl Window {
    /// Whether the entry at `place` is intact. It is read unless the window has it.
    async fn shows_intact(&mut self, inner: &Inner, place: Place, meta: &Meta) -> bool {
        let (segment, offset) = (place.segment, place.offset);
        let is_covered = self.segment == segment
            && self.offset <= offset
            && offset + place.entry_bytes(meta) <= self.offset + wide(self.bytes.len());
        if !is_covered {
            let span = offset..offset + place.entry_bytes(meta).max(WINDOW_BYTES);
            let read = inner.extents.read_uncached(segment, span).await;
            *self = Self {
                segment,
                offset,
                bytes: read.unwrap_or_default(),
            };
        }
        let stored = &self.bytes[narrow(offset - self.offset)..];
        inner.extents.is_intact(place, meta, stored).await
    }
}

fn bookmark(inner: &Inner) -> MutexGuard<'_, Bookmark> {
    inner.scrubbed.lock().expect("no panic under this lock")
}

fn path(inner: &Inner) -> String {
    format!("{}/{NAME}", inner.directory)
}

/// Reads the bookmark, if there is a sound one.
pub(crate) async fn load(inner: &Inner) {
    if let Ok(file) = inner
        .env
        .disk()
        .open(&path(inner), OpenMode::Existing)
        .await
        && let Ok(bytes) = file.read_at(0, FILE_BYTES).await
    {
        *bookmark(inner) = Bookmark::decode(&bytes, inner.superblock.store().0).unwrap_or_default();
    }
}

async fn save(inner: &Inner) -> Result<(), DiskError> {
    let bytes = bookmark(inner).encode(inner.superblock.store().0);
    let file = inner
        .env
        .disk()
        .open(&path(inner), OpenMode::Create)
        .await?;
    file.write_at(0, vec![bytes.into()]).await
}

/// The next blob of the pass, at its present place. A segment whose names cannot be read now is left to the
/// next pass.
async fn next(inner: &Inner, cursor: &mut Cursor) -> Option<(Location, Place, Arc<Meta>)> {
    loop {
        let at = *bookmark(inner);
        if let Some(names) = &mut cursor.names {
            while let Some(name) = names.pop_front() {
                // The cleaner has verified what it has copied.
                if let Ok(Some(Entry { meta, location })) = inner.index.get(name, Io::Async).await
                    && let Some(place) = location.place()
                    && inner.extents.birth(place.segment) == at.segment
                {
                    return Some((location, place, meta));
                }
            }
            (cursor.names, bookmark(inner).segment) = (None, at.segment + 1);
            continue;
        }
        let found = inner.extents.born_from(at.segment);
        let (birth, segments) = found.filter(|(birth, _)| *birth <= at.last_segment)?;
        let mut names = VecDeque::new();
        for segment in segments {
            let live = inner.index.live_entries(segment).await.unwrap_or_default();
            names.extend(live.into_iter().map(|(_, name)| name));
        }
        (cursor.names, bookmark(inner).segment) = (Some(names), birth);
    }
}

/// Reads blobs until the budget is used, and adds their bytes to `report`. Returns those that need a closer
/// look, and where the check of the structures stands if no blob is left.
async fn read_blobs(
    inner: &Inner,
    budget_bytes: u64,
    report: &mut ScrubReport,
) -> Result<(Vec<BlobName>, Option<StructureCursor>), StoreError> {
    let cursor = &mut inner.worker.lock().await.scrub;
    if let Some(stopped) = inner.journal.is_stopped() {
        return Err(stopped.into());
    }
    if bookmark(inner).began_ms == 0 {
        let mut bookmark = bookmark(inner);
        bookmark.last_segment = inner.extents.progress().newest_segment();
        bookmark.began_ms = inner.env.wall().0.max(1);
    }
    let (mut suspects, mut window) = (Vec::new(), Window::default());
    let mut slice = Timeslice::new(&inner.env);
    while report.bytes < budget_bytes {
        let Some((location, place, meta)) = next(inner, cursor).await else {
            return Ok((suspects, Some(cursor.structures)));
        };
        report.bytes += meta.entry_bytes();
        bookmark(inner).bytes += meta.entry_bytes();
        if matches!(location, Location::Lost(_)) || !window.shows_intact(inner, place, &meta).await
        {
            suspects.push(meta.name);
        }
        slice.spend_on(narrow(meta.entry_bytes())).await;
    }
    Ok((suspects, None))
}

/// Verifies until the budget is used, or the pass ends.
pub(crate) async fn stretch(
    inner: &Arc<Inner>,
    budget_bytes: u64,
) -> Result<ScrubReport, StoreError> {
    let _phase = inner.env.phase(Phase::Scrub);
    let mut report = ScrubReport::default();
    let (suspects, mut structures) = read_blobs(inner, budget_bytes, &mut report).await?;
    for name in suspects {
        if let Err(ReadError::Damaged(name)) = verify::check(inner, name).await {
            report.bad.push(name);
        }
    }
    if let Some(from) = structures {
        let checked = structures::stretch(inner, from, budget_bytes - report.bytes).await?;
        report.bytes += checked.bytes;
        (report.wrapped, structures) = (checked.next.is_none(), checked.next);
    }
    let cursor = &mut inner.worker.lock().await.scrub;
    cursor.structures = structures.unwrap_or_default();
    if report.wrapped {
        *bookmark(inner) = Bookmark {
            ended_ms: inner.env.wall().0.max(1),
            ..Bookmark::default()
        };
        *cursor = Cursor::default();
    }
    let now = inner.env.now();
    if cursor.saved.is_none_or(|at| now.since(at) >= SAVE_PAUSE) {
        cursor.saved = Some(now);
        if let Err(error) = save(inner).await {
            event!(inner.env, Info, "disk", "{error}");
        }
    }
    Ok(report)
}

impl Store {
    /// How far the periodic scrub has come.
    #[must_use]
    pub fn scrub_progress(&self) -> PeriodicScrub {
        let (bookmark, (written, dead)) = (
            *bookmark(&self.inner),
            self.inner.extents.written_and_dead_bytes(),
        );
        let now = self.inner.env.wall();
        let age = |at: u64| (at > 0).then(|| age_seconds(WallTime(at), now));
        let mut progress = PeriodicScrub::default();
        progress.ended_seconds_ago = age(bookmark.ended_ms);
        progress.began_seconds_ago = age(bookmark.began_ms);
        progress.done_bytes = bookmark.bytes;
        progress.live_bytes = written.saturating_sub(dead);
        progress
    }
}

/// A time that lies ahead was read from a wrong clock, and must not put off the next pass for ever.
fn age_seconds(at: WallTime, now: WallTime) -> u64 {
    now.0.abs_diff(at.0) / 1000
}
