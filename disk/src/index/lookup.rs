//! Finds names in the memtable and the runs.
//!
//! A record counts while its segment belongs to its run and its entry is neither dead nor hidden. Runs
//! are read without a lock, and the result is used only if the runs are still the same.
//!
//! Invariant: a page that cannot be read never makes a blob look missing. Its run is rebuilt, or the
//! footers answer in its place, or the call fails.
//! Does not: write, apart from starting that rebuild.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use hedgerow_env::{BlobName, DiskError, Knob, Sequence};

use super::disk_index::{DiskIndex, Part, Parts, View};
use super::format::decode_record;
use super::run::{Cursor, Damaged};
use super::{Entry, Index, Location, memory_of};
use crate::blocking_file::Io;
use crate::extent::FetchError;

/// Names read from each run in one step of a listing; their entries are in memory together.
const LISTING_STEP: usize = 64;

/// The first `names` live names in `from..=to`.
#[derive(Debug, Clone, Copy)]
struct Span {
    from: BlobName,
    to: BlobName,
    names: usize,
}

/// What the runs have of a [`Span`], each for itself.
#[derive(Default)]
struct Matches {
    entries: Vec<Entry>,
    /// The lowest name at which a run stopped short of its end. Below it, `entries` are complete.
    next: Option<BlobName>,
    /// Footers stood in for a run, so `next` says nothing of names beyond the span.
    from_footers: bool,
}

impl Matches {
    fn stop_at(&mut self, name: BlobName) {
        self.next = Some(self.next.map_or(name, |next| next.min(name)));
    }
}

impl View {
    /// What the runs have of `name`, if that is known without reading them.
    fn known(&mut self, name: BlobName) -> Option<Vec<Entry>> {
        let absent_from = self.absent_from.get((name.container, name.writer));
        if self.parts.is_empty() || absent_from.is_some_and(|from| name.sequence >= from) {
            return Some(Vec::new());
        }
        self.results.get(name)
    }

    fn remember(&mut self, name: BlobName, matches: &Matches) {
        let writer = (name.container, name.writer);
        let has_later = matches.from_footers
            || (matches.next).is_some_and(|next| (next.container, next.writer) == writer);
        if matches.entries.is_empty() && !has_later {
            self.absent_from.insert(writer, name.sequence, 0);
        } else {
            let bytes = matches.entries.iter().map(|entry| memory_of(&entry.meta));
            self.results
                .insert(name, matches.entries.clone(), bytes.sum());
        }
    }
}

impl DiskIndex {
    /// Calls `act` on the locked memtable, which then has the entry of `name` if there is one.
    pub(crate) async fn with<T>(
        &self,
        name: BlobName,
        io: Io,
        act: impl FnOnce(&mut Index) -> T,
    ) -> Result<T, DiskError> {
        let mut read: Option<(Parts, Matches)> = None;
        loop {
            let parts = {
                let mut index = self.memtable();
                if index.contains(name) {
                    let value = act(&mut index);
                    index.evict(name);
                    return Ok(value);
                }
                let mut view = self.view();
                let copies = match read.take() {
                    Some((parts, matches)) if Arc::ptr_eq(&parts, &view.parts) => {
                        view.remember(name, &matches);
                        Some(matches.entries)
                    }
                    _ => view.known(name),
                };
                if let Some(copies) = copies {
                    drop(view);
                    self.fetch_best(&mut index, copies);
                    let value = act(&mut index);
                    index.evict(name);
                    return Ok(value);
                }
                Arc::clone(&view.parts)
            };
            let span = Span {
                from: name,
                to: name,
                names: 1,
            };
            // Boxed, to keep the futures of callers small.
            let matches = Box::pin(self.search(&parts, span, io)).await?;
            read = matches.map(|matches| (parts, matches));
        }
    }

    pub(crate) async fn get(&self, name: BlobName, io: Io) -> Result<Option<Entry>, DiskError> {
        self.with(name, io, |index| index.get(name)).await
    }

    /// Moves the newest live copy to the memtable. Others are left by a crash before their dead map
    /// was written, and die now: they must not take its place when it is deleted.
    fn fetch_best(&self, index: &mut Index, mut copies: Vec<Entry>) {
        copies.retain(|copy| self.counts(index, copy));
        copies.sort_by_key(|copy| (copy.meta.origin, copy.location.place()));
        let Some(best) = copies.pop() else { return };
        for older in copies {
            let place = index.hide(&older);
            (self.extents).take_trims(place, &crate::grains::grain_sizes(&older.meta));
            self.extents.kill(place);
        }
        index.fetch(best);
    }

    fn counts(&self, index: &Index, entry: &Entry) -> bool {
        entry.location.place().is_some_and(|place| {
            !index.is_hidden(place) && self.extents.is_live(place.segment, place.ordinal)
        })
    }

    /// The first `limit` names in `from..=to`, ascending.
    pub(crate) async fn list(
        &self,
        (mut from, to): (BlobName, BlobName),
        limit: usize,
        io: Io,
    ) -> Result<Vec<BlobName>, DiskError> {
        let mut listed = Vec::new();
        while listed.len() < limit && from <= to {
            let (parts, wanted) = (self.parts(), limit - listed.len());
            let names = wanted.min(Knob::ListingStep.of(LISTING_STEP));
            let Some(matches) = self.search(&parts, Span { from, to, names }, io).await? else {
                continue;
            };
            let index = self.memtable();
            if !Arc::ptr_eq(&parts, &self.parts()) {
                continue;
            }
            let is_complete = |name: &BlobName| matches.next.is_none_or(|next| *name < next);
            let on_disk = matches.entries.iter();
            let on_disk = on_disk.filter(|entry| self.counts(&index, entry));
            let in_memory = index.names(from, to).take_while(is_complete).take(wanted);
            let mut step: Vec<BlobName> = on_disk.map(|entry| entry.meta.name).collect();
            step.retain(is_complete);
            step.extend(in_memory);
            step.sort_unstable();
            step.dedup();
            listed.extend(step.into_iter().take(wanted));
            let Some(next) = matches.next else { break };
            from = next;
        }
        Ok(listed)
    }

    /// Reads all runs, and from now on keeps the origins of their blobs for [`Index::audit`].
    pub(crate) async fn begin_audit(&self) -> Result<(), DiskError> {
        let all = Span {
            from: BlobName::default(),
            to: LAST_NAME,
            names: usize::MAX,
        };
        let mut entries = loop {
            if let Some(matches) = self.search(&self.parts(), all, Io::Async).await? {
                break matches.entries;
            }
        };
        let mut index = self.memtable();
        entries.retain(|entry| self.counts(&index, entry));
        entries.sort_by_key(|entry| entry.meta.origin);
        let origins = entries.iter().map(|it| (it.meta.name, it.meta.origin));
        index.audited = Some(origins.collect());
        Ok(())
    }

    /// `None` if the runs were replaced meanwhile.
    async fn search(
        &self,
        parts: &Parts,
        span: Span,
        io: Io,
    ) -> Result<Option<Matches>, DiskError> {
        let mut matches = Matches::default();
        for part in parts.iter() {
            let sound = matches.entries.len();
            if self.search_run(part, span, io, &mut matches).await.is_ok() {
                continue;
            }
            matches.entries.truncate(sound);
            if !Arc::ptr_eq(parts, &self.parts()) {
                return Ok(None);
            }
            self.found_damaged(&part.run);
            // Held over the footers too, so that only one search has one in memory.
            let _rewriting = match io {
                Io::Async => Some(self.rebuild_now().boxed().await),
                Io::Blocking => None,
            };
            if !Arc::ptr_eq(parts, &self.parts()) {
                return Ok(None);
            }
            self.search_footers(part, span, io, &mut matches).await?;
        }
        Ok(Some(matches))
    }

    async fn search_run(
        &self,
        part: &Part,
        span: Span,
        io: Io,
        matches: &mut Matches,
    ) -> Result<(), Damaged> {
        let mut cursor = Cursor::new(&part.run, span.from, io, Some(&self.pages));
        let (mut names, mut last) = (0, None);
        while let Some(head) = cursor.peek().await? {
            let is_new = last != Some(head.name);
            if head.name > span.to || is_new && names == span.names {
                matches.stop_at(head.name);
                break;
            }
            let record = cursor.take(head);
            if part.has(head.segment) && self.extents.is_live(head.segment, head.ordinal) {
                matches.entries.push(decode_record(&record).ok_or(Damaged)?);
                names += usize::from(is_new);
                last = Some(head.name);
            }
        }
        Ok(())
    }

    /// Slow, but it needs no free space and works for blocking callers.
    async fn search_footers(
        &self,
        part: &Part,
        span: Span,
        io: Io,
        matches: &mut Matches,
    ) -> Result<(), DiskError> {
        let mut lowest: BTreeMap<BlobName, Vec<Entry>> = BTreeMap::new();
        for segment in part.segments.iter() {
            let footer = match self.footer_or_scan(*segment, io).await {
                Ok(footer) => footer,
                Err(FetchError::Moved) => continue,
                Err(FetchError::Damaged) => return Err(self.names_lost(*segment)),
                Err(FetchError::Disk(error)) => return Err(error),
            };
            for found in footer.entries() {
                let (name, place) = (found.meta.name, found.place);
                if (span.from..=span.to).contains(&name)
                    && self.extents.is_live(place.segment, place.ordinal)
                {
                    lowest.entry(name).or_default().push(Entry {
                        meta: Arc::new(found.meta),
                        location: Location::Extent(place),
                    });
                }
                if lowest.len() > span.names
                    && let Some((name, _)) = lowest.pop_last()
                {
                    matches.stop_at(name);
                }
            }
        }
        matches.from_footers = true;
        matches.entries.extend(lowest.into_values().flatten());
        Ok(())
    }
}

/// The lowest name above `name`; `None` for the highest.
pub(crate) fn successor(mut name: BlobName) -> Option<BlobName> {
    let carries = |field: &mut u64| {
        *field = field.wrapping_add(1);
        *field == 0
    };
    if carries(&mut name.sequence.0) && carries(&mut name.writer.0) {
        let container = &mut name.container;
        container.index.0 = container.index.0.wrapping_add(1);
        if container.index.0 == 0
            && carries(&mut container.disk.0)
            && carries(&mut container.family.0)
        {
            return None;
        }
    }
    Some(name)
}

/// The highest name of all.
pub(crate) const LAST_NAME: BlobName = BlobName {
    container: hedgerow_env::ContainerId {
        family: hedgerow_env::FamilyId(u64::MAX),
        disk: hedgerow_env::VirtualDiskId(u64::MAX),
        index: hedgerow_env::ContainerIndex(u32::MAX),
    },
    writer: hedgerow_env::WriterId(u64::MAX),
    sequence: Sequence(u64::MAX),
};
