//! Rot: bits of the medium that change by themselves.
//!
//! Invariant: what rots *settled* is of a journal, was written whole, in this incarnation of the machine, and has been
//! followed by more writes than a journal has on the way at a time, or by the mark that a journal writes when it
//! has nothing to do. So whatever it held was called durable by something that is still to be read, and nobody can
//! take it for a write that was never finished. What stands beside something that has rotted so does not rot so:
//! it tells what was lost there. Nor does the first thing that a journal ever wrote, which may be all that it holds:
//! without that its store is lost as a whole.

use std::collections::VecDeque;

use super::cached_file::{CachedFile, PAGE_BYTES};
use super::device::{Device, TAG_PLACE};
use super::disk_faults::DiskArea;
use super::file_system::FileSystem;
use super::seeds::Rng;

/// Writes of journals that are remembered.
const REMEMBERED: usize = 48;
/// Writes that follow one that has settled. Journals have four on the way at most.
const FOLLOWING: usize = 12;

/// Writes before and after one that has rotted which tell of it. The next one does, with one to spare.
const WITNESSES: usize = 2;

/// A journal with nothing to do has long written its mark: it waits 20 ms.
const QUIET_NS: u64 = 250_000_000;
/// How far behind the last write that has settled the one may be of which a bit rots: one is drawn for each.
const DEPTHS: [usize; 3] = [3, 16, REMEMBERED];
/// The name of the segment with which a journal begins.
const FIRST_SEGMENT: &str = "0000000000000000.journal";

/// Where journals were written to, the latest last.
#[derive(Debug, Default)]
pub(super) struct WrittenPlaces(VecDeque<Place>);

#[derive(Debug)]
struct Place {
    path: String,
    offset: u64,
    bytes: u64,
    at_ns: u64,
}

impl Place {
    /// Whether it begins within the first `bytes` that its journal ever wrote.
    fn is_among_first(&self, bytes: u64) -> bool {
        self.offset < bytes && self.path.ends_with(FIRST_SEGMENT)
    }

    fn overlaps(&self, other: &Self) -> bool {
        let (end, other_end) = (self.offset + self.bytes, other.offset + other.bytes);
        self.offset < other_end && other.offset < end && self.path == other.path
    }
}

impl WrittenPlaces {
    /// Something was written whole.
    pub(super) fn note(&mut self, path: &str, offset: u64, bytes: u64, at_ns: u64) {
        if bytes == 0 || !DiskArea::Journal.holds(path) {
            return;
        }
        let place = Place {
            path: path.to_owned(),
            offset,
            bytes,
            at_ns,
        };
        self.0.retain(|older| !older.overlaps(&place));
        if self.0.len() == REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back(place);
    }

    /// What was written so far may be gone.
    pub(super) fn forget(&mut self) {
        self.0.clear();
    }

    /// The write at `offset` rots: it, and those beside it, are left alone from now on.
    fn spare_around(&mut self, path: &str, offset: u64) {
        let of_file = self.0.iter().filter(|place| place.path == path);
        let offsets: Vec<u64> = of_file.map(|place| place.offset).collect();
        let Some(at) = offsets.iter().position(|other| *other == offset) else {
            return;
        };
        let end = (at + WITNESSES + 1).min(offsets.len());
        let spared = &offsets[at.saturating_sub(WITNESSES)..end];
        self.0
            .retain(|place| place.path != path || !spared.contains(&place.offset));
    }

    /// Everything that has settled, the latest first. The machine runs, and has run since.
    fn settled(&self, now_ns: u64) -> impl Iterator<Item = &Place> {
        let places = self.0.iter().rev().enumerate();
        let settled = places
            .filter(move |(later, place)| *later >= FOLLOWING || now_ns - place.at_ns >= QUIET_NS);
        settled
            .map(|(_, place)| place)
            .filter(|place| !place.is_among_first(1))
    }
}

/// Where one of the bytes that hold something is, among `bytes` from `from` on. Most of a page is padding as a
/// rule, of which nobody would ever know whether it rots.
fn held_byte(file: &CachedFile, from: u64, bytes: u64, rng: Rng) -> u64 {
    let length = usize::try_from(bytes).expect("one write, or a page");
    let contents = file.read(from, length, false);
    let held = contents.iter().filter(|byte| **byte != 0).count();
    let held = u64::try_from(held).expect("a length fits 64 bits");
    if held == 0 {
        return from + rng.below(1, bytes);
    }
    let chosen = usize::try_from(rng.below(1, held)).expect("below a length");
    let mut places = (from..).zip(&contents).filter(|(_, byte)| **byte != 0);
    let (place, _) = places.nth(chosen).expect("it was counted");
    place
}

/// One of the pages that files of an area hold anything in.
fn written_page(files: &mut FileSystem, area: DiskArea, rng: Rng) -> Option<(String, u64)> {
    let mut places = Vec::new();
    let paths = files.paths().into_iter();
    for path in paths.filter(|path| area.holds(path)) {
        let pages = files.named(&path)?.written_pages();
        places.extend(pages.map(|offset| (path.clone(), offset)));
    }
    let count = u64::try_from(places.len()).expect("a length fits 64 bits");
    let at = usize::try_from(rng.below(0, count)).expect("below a length");
    places.get(at).cloned()
}

impl Device {
    /// Flips one bit of a file; false when nothing was ever written there.
    pub(super) fn rot(&self, path: &str, offset: u64, bit: u32) -> bool {
        self.lock()
            .files
            .named(path)
            .is_some_and(|file| file.rot(offset, bit))
    }

    /// Flips one bit somewhere in a written page of an area that `choice` chooses; the path and
    /// offset.
    pub(super) fn rot_somewhere(&self, area: DiskArea, choice: u64) -> Option<(String, u64)> {
        let rng = self.rng.of(TAG_PLACE).of(choice);
        let mut state = self.lock();
        let (path, page) = written_page(&mut state.files, area, rng)?;
        let offset = held_byte(state.files.named(&path)?, page, PAGE_BYTES, rng);
        let bit = u32::try_from(rng.below(2, 8)).expect("below eight");
        state
            .files
            .named(&path)?
            .rot(offset, bit)
            .then_some((path, offset))
    }

    /// Has a written page of an area that `choice` chooses fail every read until it is written; the path and offset.
    pub(super) fn lose_page_somewhere(&self, area: DiskArea, choice: u64) -> Option<(String, u64)> {
        let rng = self.rng.of(TAG_PLACE).of(choice);
        let mut state = self.lock();
        let (path, page) = written_page(&mut state.files, area, rng)?;
        let lost = state.files.named(&path)?.lose_page(page);
        lost.then_some((path, page))
    }

    /// Has the page in which the last write of a journal begins fail every read until it is written; the path and offset.
    pub(super) fn lose_last_page(&self) -> Option<(String, u64)> {
        let mut state = self.lock();
        let last = state.written.0.back();
        let last = last.filter(|last| !last.is_among_first(PAGE_BYTES))?;
        let (path, page) = (last.path.clone(), last.offset / PAGE_BYTES * PAGE_BYTES);
        let lost = state.files.named(&path)?.lose_page(page);
        lost.then_some((path, page))
    }

    /// Flips one bit of a settled write of the journal that `choice` chooses; the path and offset.
    pub(super) fn rot_settled(&self, choice: u64, now_ns: u64) -> Option<(String, u64)> {
        let rng = self.rng.of(TAG_PLACE).of(choice);
        let mut state = self.lock();
        let depth = DEPTHS[usize::try_from(rng.below(3, 3)).expect("below three")];
        let count = state.written.settled(now_ns).take(depth).count();
        let count = u64::try_from(count).expect("few");
        let at = usize::try_from(rng.below(0, count)).expect("below a length");
        let place = state.written.settled(now_ns).nth(at)?;
        let (path, from, bytes) = (place.path.clone(), place.offset, place.bytes);
        let offset = held_byte(state.files.named(&path)?, from, bytes, rng);
        let bit = u32::try_from(rng.below(2, 8)).expect("below eight");
        state.written.spare_around(&path, from);
        state
            .files
            .named(&path)?
            .rot(offset, bit)
            .then_some((path, offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_followed_by_many_and_is_not_overwritten_has_settled() {
        let mut written = WrittenPlaces::default();
        let offsets = |written: &WrittenPlaces| -> Vec<u64> {
            written
                .settled(300_000_000)
                .map(|place| place.offset)
                .collect()
        };
        written.note("0/extents/a", 0, 512, 100_000_000);
        for number in 0..14 {
            written.note("0/journal/a", number * 512, 512, 100_000_000);
        }
        assert_eq!(offsets(&written), [512, 0]);
        written.note("0/journal/a", 0, 512, 100_000_000);
        assert_eq!(offsets(&written), [1024, 512]);
        written.note("0/journal/b", 4096, 512, 50_000_000);
        assert_eq!(offsets(&written), [4096, 1536, 1024, 512]);
        written.spare_around("0/journal/a", 512);
        assert_eq!(offsets(&written), [4096], "the next two tell of it");
        written.forget();
        assert!(offsets(&written).is_empty());
    }

    #[test]
    fn the_first_frame_of_a_journal_never_settles_to_rot() {
        let mut written = WrittenPlaces::default();
        written.note("0/journal/0000000000000000.journal", 0, 512, 0);
        assert_eq!(written.settled(QUIET_NS).count(), 0);
        written.note("0/journal/0000000000000000.journal", 512, 512, 0);
        written.note("0/journal/0000000000000001.journal", 0, 512, 0);
        assert_eq!(written.settled(QUIET_NS).count(), 2);
    }
}
