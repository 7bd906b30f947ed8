//! Page files: the payloads of paged entries. Each entry lists its pages, so any free page will do.
//!
//! Invariants: a page is written only for the open paged segment, only once for that, and only while no other
//! segment of its file exists, on the drive or for a read. So no entry that counts, now or after a crash, has it.
//! Does not: choose the file that is reused, or move its entries (`crate::reuse` does).
//! Layout: `docs/format/extent.md`.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::join;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, File, OpenMode};

use super::append::{Turn, remember, write_pieces};
use super::format::PAGE_BYTES;
use super::streams::{Kind, PageFile};
use super::{Extents, FetchError, Meta, Outgoing, Place, State, Stream};
use crate::codec::{narrow, wide};
use crate::descriptors;

/// A page file has the size of a segment, but no more than a dead map has bits for.
const PAGES_MAX: u64 = 16_384;
/// Reads or writes of pages at once. An SSD needs that many for small requests.
const PAGES_IN_FLIGHT: usize = 32;
/// The cleaner reads pages together that are at most so far apart, within a part of the file of so many pages.
const GAP_PAGES_MAX: u16 = 8;
const TOGETHER_PAGES_MAX: u16 = 64;
/// The headers of new entries get one part in so many of the page file's size in advance.
const HEADERS_SHARE: u64 = 32;

/// The pages that the open paged segment has not used.
pub(super) struct Holes {
    file: Arc<dyn File>,
    /// Ascending.
    pages: VecDeque<u16>,
    /// The segment that had the file before is gone.
    is_clear: bool,
}

/// Where a read goes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    Cache,
    Drive,
}

/// Consecutive pages of `pages`: where each such run lies in the file, and which of `pages` it has.
fn runs(pages: impl Iterator<Item = u16>) -> Vec<(u64, Range<usize>)> {
    let mut runs: Vec<(u64, Range<usize>)> = Vec::new();
    for (at, page) in pages.enumerate() {
        let offset = u64::from(page) * wide(PAGE_BYTES);
        match runs.last_mut() {
            Some((start, run)) if *start + wide(run.len() * PAGE_BYTES) == offset => run.end += 1,
            _ => runs.push((offset, at..at + 1)),
        }
    }
    runs
}

/// Reads the pages `wanted` of a paged entry. The result is shorter if the file is.
pub(super) async fn read_pages(
    file: &dyn File,
    meta: &Meta,
    wanted: Range<usize>,
    route: Route,
) -> Result<Bytes, DiskError> {
    let read = |(offset, run): (u64, Range<usize>)| match route {
        Route::Cache => file.read_at(offset, run.len() * PAGE_BYTES),
        Route::Drive => file.read_uncached(offset, run.len() * PAGE_BYTES),
    };
    let mut runs = runs(meta.pages().skip(wanted.start).take(wanted.len()));
    if runs.len() == 1 {
        return read(runs.remove(0)).await;
    }
    let mut all = BytesMut::with_capacity(wanted.len() * PAGE_BYTES);
    let mut parts = stream::iter(runs).map(read).buffered(PAGES_IN_FLIGHT);
    while let Some(part) = parts.try_next().await? {
        all.extend_from_slice(&part);
    }
    Ok(all.freeze())
}

impl State {
    /// The segments whose entries may have pages of `file`.
    pub(super) fn owners(&self, file: PageFile) -> impl Iterator<Item = u64> {
        let owners = self.by_birth.range((file.born, 0)..(file.born + 1, 0));
        owners.map(|(_, number)| *number)
    }

    fn holes(&mut self) -> Option<&mut Holes> {
        self.open[Stream::Paged].as_mut()?.holes.as_mut()
    }

    /// Call it when no removed segment can come back.
    pub(super) fn clear_holes(&mut self) {
        let open = self.open[Stream::Paged].as_ref();
        let file = open.and_then(|open| self.kind(open.number).page_file());
        if file.is_some_and(|file| self.owners(file).count() == 1)
            && let Some(holes) = self.holes()
        {
            holes.is_clear = true;
        }
    }
}

impl Extents {
    /// The page file of a segment that cannot be removed meanwhile.
    pub(super) async fn page_file(&self, number: u64) -> Result<Arc<dyn File>, DiskError> {
        let file = self.state().kind(number).page_file();
        let file = file.ok_or_else(|| DiskError::NotFound {
            path: format!("the page file of {}", self.path(number)),
        })?;
        if let Some(open) = self.state().files.get(file.key()) {
            return Ok(open);
        }
        let path = file.path(&self.directory);
        let open = || self.env.disk().open(&path, OpenMode::Existing);
        let open = descriptors::retry(&self.env, open, || self.close_idle_files()).await?;
        Ok(self.state().files.insert(file.key(), open))
    }

    /// The pages of the entry at `place` that cover `range` of its payload. They are not verified.
    pub(super) async fn read_paged(
        &self,
        (place, meta): (Place, &Meta),
        range: Range<usize>,
        route: Route,
    ) -> Result<Bytes, FetchError> {
        let _pin = self.pin(place.segment)?;
        let file = self.page_file(place.segment).await?;
        let wanted = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
        let length = wanted.len() * PAGE_BYTES;
        let bytes = read_pages(&*file, meta, wanted, route).await?;
        (bytes.len() == length)
            .then_some(bytes)
            .ok_or(FetchError::Damaged)
    }

    /// The payloads of `entries` of the finished paged `segment`, one after the other. They are not verified.
    pub(crate) async fn read_scattered(&self, segment: u64, entries: &[&Meta]) -> Option<Bytes> {
        let _pin = self.pin(segment).ok()?;
        let file = self.page_file(segment).await.ok()?;
        let mut pages = Vec::from_iter(entries.iter().flat_map(|it| it.pages()).zip(0..));
        pages.sort_unstable();
        let offset = |page: u16| usize::from(page) * PAGE_BYTES;
        let mut groups = Vec::new();
        for group in pages.chunk_by(|(one, _), (next, _)| {
            next - one <= GAP_PAGES_MAX && one / TOGETHER_PAGES_MAX == next / TOGETHER_PAGES_MAX
        }) {
            let (first, last) = (group[0].0, group[group.len() - 1].0);
            let read = file.read_at(wide(offset(first)), offset(last - first + 1));
            groups.push(read.map_ok(move |bytes| (group, bytes)));
        }
        let mut all = BytesMut::zeroed(pages.len() * PAGE_BYTES);
        let mut groups = stream::iter(groups).buffered(PAGES_IN_FLIGHT);
        while let Some((group, bytes)) = groups.try_next().await.ok()? {
            for &(page, at) in group {
                let page = bytes.get(offset(page - group[0].0)..)?.get(..PAGE_BYTES)?;
                all[at * PAGE_BYTES..][..PAGE_BYTES].copy_from_slice(page);
            }
        }
        Some(all.freeze())
    }

    /// Drops the pages of a paged entry from the page cache. Its segment is pinned.
    pub(super) async fn evict_pages(&self, place: Place, meta: &Meta) {
        if let Ok(file) = self.page_file(place.segment).await {
            for (offset, run) in runs(meta.pages()) {
                file.evict(offset, run.len() * PAGE_BYTES).await;
            }
        }
    }

    /// The size of a new page file.
    pub(crate) fn page_file_bytes(&self) -> u64 {
        (self.config.segment_bytes / wide(PAGE_BYTES)).min(PAGES_MAX) * wide(PAGE_BYTES)
    }

    /// How many pages can be written now.
    pub(crate) fn free_pages(&self) -> usize {
        let mut state = self.state();
        let has_numbers = state.open[Stream::Paged].as_ref().is_some_and(|open| {
            self.has_numbers(
                Stream::Paged,
                state.segments[&open.number].entries,
                open.grains,
            )
        });
        let holes = state.holes().filter(|holes| holes.is_clear && has_numbers);
        holes.map_or(0, |holes| holes.pages.len())
    }

    /// Whether the open paged segment waits only for a read of its predecessor to end.
    pub(crate) fn awaits_reader(&self) -> bool {
        let state = self.state();
        let Some(open) = state.open[Stream::Paged].as_ref() else {
            return false;
        };
        let file = state.kind(open.number).page_file();
        let owners = file.into_iter().flat_map(|file| state.owners(file));
        let others = Vec::from_iter(owners.filter(|number| *number != open.number));
        !others.is_empty() && others.iter().all(|it| state.segments[it].is_all_dead())
    }

    /// The finished paged segment with the largest dead share, if that is `percent` or more, and at least half
    /// of that of any other segment. It has so many dead `pages`.
    pub(crate) fn to_reuse(&self, percent: u64, pages: usize) -> Option<u64> {
        let (state, entries_max) = (self.state(), self.entries_max(Stream::Paged));
        let may_be_reused = |number: &u64| {
            let (segment, file) = (&state.segments[number], state.kind(*number).page_file());
            file.is_some_and(|file| state.owners(file).count() == 1)
                && segment.dead_bytes() >= wide(pages * PAGE_BYTES)
                && 4 * (segment.entries - segment.dead_entries) <= 3 * entries_max
        };
        state.ranks.paged_victims(percent).find(may_be_reused)
    }

    /// Whether the pool has so many page files that it reuses them even while it has room.
    pub(crate) fn has_enough_page_files(&self) -> bool {
        self.state().ranks.paged_count() >= self.config.page_files_enough
    }

    /// The pages of the file of the paged `segment`.
    pub(crate) fn page_count(&self, segment: u64) -> usize {
        let file = self.state().kind(segment).page_file();
        file.map_or(0, |file| file.pages.into())
    }

    /// Opens a paged segment with a new page file. No other is open.
    pub(crate) async fn begin_page_file(&self, turn: &mut Turn<'_>) -> Result<(), DiskError> {
        turn.check()?;
        let number = self.take_number();
        let pages = self.page_file_bytes() / wide(PAGE_BYTES);
        let file = PageFile {
            born: number,
            pages: u16::try_from(pages).expect("it is limited"),
        };
        let begin = async {
            let path = file.path(&self.directory);
            let writer = self.allocate_file(&path, file.bytes(), None).await?;
            let begun = self.begin_paged(number, (file, writer), &[]).await;
            if matches!(begun, Err(DiskError::NoSpace { .. })) {
                self.env.disk().remove(&path).await?;
            }
            begun
        };
        begin.await.map_err(|error| remember(turn, error))
    }

    /// Opens the successor of the paged `segment`, with entries for `survivors`, which keep their pages. Returns
    /// their places. The other pages are free once `segment` is removed. No other paged segment is open.
    pub(crate) async fn succeed(
        &self,
        turn: &mut Turn<'_>,
        segment: u64,
        survivors: &[Outgoing],
    ) -> Result<Vec<Place>, DiskError> {
        turn.check()?;
        let file = self.state().kind(segment).page_file();
        let file = file.expect("only a paged segment has a successor");
        let path = file.path(&self.directory);
        let writer = self.open_writer(&path, OpenMode::Existing).await?;
        let succeed = async {
            (self.begin_paged(self.take_number(), (file, writer), survivors)).await?;
            if survivors.is_empty() {
                return Ok(Vec::new());
            }
            let run = self.write(self.lay_out(Stream::Paged, survivors), true);
            Ok(self.record(run.await?))
        };
        succeed.await.map_err(|error| remember(turn, error))
    }

    async fn begin_paged(
        &self,
        number: u64,
        (file, writer): (PageFile, Arc<dyn File>),
        survivors: &[Outgoing],
    ) -> Result<(), DiskError> {
        let mut is_used = vec![false; file.pages.into()];
        for survivor in survivors {
            let spared = usize::from(active(Mutant::LivePageReused));
            (survivor.meta.pages().skip(spared)).for_each(|page| is_used[usize::from(page)] = true);
        }
        let heads = survivors
            .iter()
            .map(|it| self.place_from(0, it).span_bytes());
        let length = heads.sum::<u64>() + file.bytes() / HEADERS_SHARE;
        (self.begin_segment(number, Kind::Paged(file), length)).await?;
        let mut state = self.state();
        let open = state.open[Stream::Paged].as_mut();
        open.expect("it was just begun").holes = Some(Holes {
            file: writer,
            pages: (0..file.pages)
                .filter(|it| !is_used[usize::from(*it)])
                .collect(),
            is_clear: file.born == number || active(Mutant::PagesReusedEarly),
        });
        Ok(())
    }

    /// Writes and syncs as many of `batch` as there are free pages for. Returns their entries.
    pub(crate) async fn append_paged(
        &self,
        turn: &mut Turn<'_>,
        batch: &[Outgoing],
    ) -> Result<Vec<(Meta, Place)>, DiskError> {
        turn.check()?;
        let Some((file, mut heads)) = self.assign_pages(batch) else {
            return Ok(Vec::new());
        };
        let run = self.lay_out(Stream::Paged, &heads);
        heads.truncate(run.count());
        let mut pieces = Vec::new();
        for (head, outgoing) in heads.iter().zip(batch) {
            let part = |run: Range<usize>| run.start * PAGE_BYTES..run.end * PAGE_BYTES;
            let piece = |(offset, run)| (offset, vec![outgoing.payload.slice(part(run))]);
            pieces.extend(runs(head.meta.pages()).into_iter().map(piece));
        }
        let pages = async {
            write_pieces(&*file, 0, pieces, PAGES_IN_FLIGHT).await?;
            match active(Mutant::PagesNotSynced) {
                true => Ok(()),
                false => file.sync().await,
            }
        };
        let run = match join(pages, self.write(run, true)).await {
            (Ok(()), Ok(run)) => run,
            (Err(error), Ok(_)) | (Ok(()), Err(error)) => return Err(remember(turn, error)),
            (Err(one), Err(other)) => {
                remember(turn, one);
                let other = remember(turn, other);
                return Err(turn.check().err().unwrap_or(other));
            }
        };
        let metas = heads.into_iter().map(|head| head.meta);
        Ok(metas.zip(self.record(run)).collect())
    }

    /// Takes free pages for the first of `batch`, and returns these without their payloads.
    fn assign_pages(&self, batch: &[Outgoing]) -> Option<(Arc<dyn File>, Vec<Outgoing>)> {
        (self.free_pages() > 0).then_some(())?;
        let (mut state, mut heads) = (self.state(), Vec::new());
        let holes = state.holes()?;
        for outgoing in batch {
            if outgoing.page_sums.len() > holes.pages.len() {
                break;
            }
            let pages = holes.pages.drain(..outgoing.page_sums.len());
            let meta = outgoing.meta.in_pages(&outgoing.page_sums, pages);
            heads.push(Outgoing::head(meta, outgoing.grains));
        }
        (!heads.is_empty()).then(|| (Arc::clone(&holes.file), heads))
    }

    /// Removes those of `files` that no segment has. The removal of their last one is durable.
    pub(super) async fn remove_page_files(&self, files: Vec<PageFile>) -> Result<(), DiskError> {
        for file in files {
            if self.state().owners(file).next().is_some() && !active(Mutant::PageFileRemovedEarly) {
                continue;
            }
            let open = self.state().files.remove(file.key());
            drop(open);
            match self.env.disk().remove(&file.path(&self.directory)).await {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The file of a paged entry's payload, and where in it the byte `at` of that lies.
    pub(super) fn page_place(&self, place: Place, meta: &Meta, at: u64) -> Option<(String, u64)> {
        let file = self.state().kind(place.segment).page_file()?;
        let page = meta.pages().nth(narrow(at) / PAGE_BYTES)?;
        let offset = u64::from(page) * wide(PAGE_BYTES) + at % wide(PAGE_BYTES);
        Some((file.path(&self.directory), offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_pages_share_a_request() {
        let found = runs([3, 4, 5, 9, 2, 3].into_iter());
        assert_eq!(found, [(12_288, 0..3), (36_864, 3..4), (8192, 4..6)]);
    }
}
