//! One file as a disk with a volatile cache holds it: what a reader sees, what would survive now,
//! and the ordered list of changes in between.
//!
//! Contents are sparse 4 KiB pages shared by reference, so that a preallocated or copied file costs
//! nothing. Invariants: a page that no pending change touches is durable as the reader sees it; every
//! page that some pending change touches has its durable form in `shadow`. After a power loss each
//! sector holds its durable form or that of some pending change, and nothing else.
//! A write is on the drive at once, though not durable, as if a read that bypasses the page cache had
//! written it back. So only rot makes the [`PageCache`] differ from the drive.
//! Does not: know of time (it is an argument), names or faults.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::page_cache::{PageCache, pages_of};
use super::seeds::Rng;

/// A page of contents.
pub(super) const PAGE_BYTES: u64 = 4_096;

const PAGE: usize = 4_096;

/// What a device writes as a whole or not at all.
pub const SECTOR_BYTES: u64 = 512;

/// What a page holds: a slice of what was written, until part of it changes.
#[derive(Debug, Clone)]
enum Page {
    Written(Bytes),
    Own(Arc<[u8; PAGE]>),
}

impl Page {
    fn zeroed() -> Self {
        Self::Own(Arc::new([0; PAGE]))
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Written(bytes) => bytes,
            Self::Own(bytes) => &bytes[..],
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8; PAGE] {
        if let Self::Written(bytes) = self {
            let own = Arc::<[u8; PAGE]>::try_from(Arc::<[u8]>::from(&bytes[..]));
            *self = Self::Own(own.expect("a whole page"));
        }
        match self {
            Self::Own(bytes) => Arc::make_mut(bytes),
            Self::Written(_) => unreachable!("it was copied"),
        }
    }
}

/// What a power loss leaves of the changes that were not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Survival {
    /// All of them.
    Everything,
    /// None of them.
    Nothing,
    /// Those before some point in order; the one at that point is torn.
    Prefix,
    /// Those behind some point: the device wrote the newest first.
    Suffix,
    /// Each change as a whole, or not at all, at random.
    Changes,
    /// Each sector of each change at random.
    Sectors,
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("an offset within a page or buffer fits a usize")
}

fn long(length: usize) -> u64 {
    u64::try_from(length).expect("a length fits 64 bits")
}

/// Sparse contents.
#[derive(Debug, Clone, Default)]
struct Sparse {
    length: u64,
    pages: BTreeMap<u64, Page>,
}

impl Sparse {
    fn write(&mut self, offset: u64, data: &Bytes) {
        let mut done = 0;
        while done < data.len() {
            let at = offset + long(done);
            let (number, within) = (at / PAGE_BYTES, position(at % PAGE_BYTES));
            let count = (PAGE - within).min(data.len() - done);
            if count == PAGE {
                let whole = Page::Written(data.slice(done..done + count));
                self.pages.insert(number, whole);
            } else {
                let page = self.pages.entry(number).or_insert_with(Page::zeroed);
                page.bytes_mut()[within..within + count].copy_from_slice(&data[done..done + count]);
            }
            done += count;
        }
        self.length = self.length.max(offset + long(data.len()));
    }

    /// Flips bits of one byte; false when its page was never written.
    fn flip(&mut self, offset: u64, mask: u8) -> bool {
        let page = self.pages.get_mut(&(offset / PAGE_BYTES));
        page.map(|page| page.bytes_mut()[position(offset % PAGE_BYTES)] ^= mask)
            .is_some()
    }

    fn resize(&mut self, length: u64) {
        if length < self.length {
            self.pages.split_off(&length.div_ceil(PAGE_BYTES));
            let within = position(length % PAGE_BYTES);
            if within > 0
                && let Some(page) = self.pages.get_mut(&(length / PAGE_BYTES))
            {
                page.bytes_mut()[within..].fill(0);
            }
        }
        self.length = length;
    }
}

/// A change that is not durable yet.
#[derive(Debug, Clone)]
enum Change {
    Write { offset: u64, data: Bytes },
    Resize { length: u64 },
}

impl Change {
    fn touches(&self, page: u64) -> bool {
        match self {
            Self::Write { offset, data } => {
                let end = offset + long(data.len());
                (offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)).contains(&page)
            }
            Self::Resize { length } => page >= length / PAGE_BYTES,
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Write { data, .. } => long(data.len()),
            Self::Resize { .. } => 0,
        }
    }
}

#[derive(Debug, Clone)]
struct Pending {
    /// Its number among the file's changes.
    number: u64,
    completes_ns: u64,
    /// A sync that covered it failed: no later sync makes it durable.
    forsaken: bool,
    /// It is durable, and stays in the list only because an earlier change is not: whatever a
    /// power loss leaves of that one, this one lies above it.
    durable: bool,
    change: Change,
}

impl Pending {
    fn new(number: u64, completes_ns: u64, change: Change) -> Self {
        Self {
            number,
            completes_ns,
            forsaken: false,
            durable: false,
            change,
        }
    }

    /// Whether a sync begun at `began_ns` makes it durable.
    fn is_covered(&self, began_ns: u64) -> bool {
        self.completes_ns <= began_ns && !self.forsaken && !self.durable
    }
}

/// One file. See the file's head.
#[derive(Debug, Clone, Default)]
pub(super) struct CachedFile {
    /// What the drive returns, unsynced changes included.
    cache: Sparse,
    page_cache: PageCache,
    durable_length: u64,
    shadow: BTreeMap<u64, Option<Page>>,
    /// What pages held durably before they changed last.
    former: BTreeMap<u64, Option<Page>>,
    /// Pages that cannot be read until they are written again.
    unreadable: BTreeSet<u64>,
    pending: VecDeque<Pending>,
    /// Changes so far.
    changes: u64,
}

impl CachedFile {
    pub(super) fn length(&self) -> u64 {
        self.cache.length
    }

    /// The drive's bytes at `offset`, fewer where the file ends; if `stale`, what was durable there before the last change.
    pub(super) fn read(&self, offset: u64, length: usize, stale: bool) -> Vec<u8> {
        let available = self.cache.length.saturating_sub(offset).min(long(length));
        let available = position(available);
        let mut bytes = Vec::with_capacity(available);
        while bytes.len() < available {
            let at = offset + long(bytes.len());
            let (number, within) = (at / PAGE_BYTES, position(at % PAGE_BYTES));
            let count = (PAGE - within).min(available - bytes.len());
            let former = || self.shadow.get(&number).or(self.former.get(&number));
            let page = match stale.then(former).flatten() {
                Some(former) => former.as_ref(),
                None => self.cache.pages.get(&number),
            };
            match page {
                Some(page) => bytes.extend_from_slice(&page.bytes()[within..within + count]),
                None => bytes.resize(bytes.len() + count, 0),
            }
        }
        bytes
    }

    /// As [`Self::read`], through the page cache.
    pub(super) fn read_cached(&mut self, offset: u64, length: usize, stale: bool) -> Vec<u8> {
        let mut bytes = self.read(offset, length, stale);
        self.page_cache.read(offset, &mut bytes);
        bytes
    }

    pub(super) fn cached_bytes(&self) -> u64 {
        self.page_cache.bytes()
    }

    /// Drops those clean `pages` from the page cache that `is_chosen` names.
    pub(super) fn evict(&mut self, pages: Range<u64>, is_chosen: impl Fn(u64) -> bool) {
        let is_dropped = |page| !self.shadow.contains_key(&page) && is_chosen(page);
        self.page_cache.evict(pages, is_dropped);
    }

    /// Drops the pages that a direct write has replaced.
    pub(super) fn invalidate(&mut self, offset: u64, length: usize) {
        self.page_cache.evict(pages_of(offset, length), |_| true);
    }

    /// Writes; the device completes it at `completes_ns`.
    pub(super) fn write(&mut self, offset: u64, data: Bytes, completes_ns: u64) {
        if data.is_empty() {
            return;
        }
        let end = offset + long(data.len());
        for page in offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            self.keep_durable(page);
            self.unreadable.remove(&page);
        }
        for (at, mask) in self.page_cache.write(pages_of(offset, data.len())) {
            self.cache.flip(at, mask);
        }
        self.cache.write(offset, &data);
        self.note(completes_ns, Change::Write { offset, data });
    }

    fn note(&mut self, completes_ns: u64, change: Change) {
        let pending = Pending::new(self.changes, completes_ns, change);
        self.pending.push_back(pending);
        self.changes += 1;
    }

    /// The number of the last change, if there was any.
    pub(super) fn last_change(&self) -> Option<u64> {
        self.changes.checked_sub(1)
    }

    /// Writes some sectors of `data` only, at random: a write that failed.
    pub(super) fn write_partly(&mut self, offset: u64, data: &Bytes, at_ns: u64, rng: Rng) {
        for (number, (at, part)) in sectors(offset, data).enumerate() {
            if rng.chance(long(number), 500_000) {
                self.write(at, data.slice(part), at_ns);
            }
        }
    }

    /// Sets the length.
    pub(super) fn resize(&mut self, length: u64, completes_ns: u64) {
        if length < self.cache.length {
            let from = length / PAGE_BYTES;
            let touched: Vec<u64> = self
                .cache
                .pages
                .range(from..)
                .map(|(page, _)| *page)
                .collect();
            for page in touched {
                self.keep_durable(page);
            }
            self.page_cache.evict(from..u64::MAX, |_| true);
        }
        self.cache.resize(length);
        self.note(completes_ns, Change::Resize { length });
    }

    /// Remembers the durable form of a page that is about to change.
    fn keep_durable(&mut self, page: u64) {
        if let Entry::Vacant(shadow) = self.shadow.entry(page) {
            let durable = self.cache.pages.get(&page);
            shadow.insert(durable.cloned());
            self.former.insert(page, durable.cloned());
        }
    }

    /// Bytes that a sync begun at `began_ns` has to write.
    pub(super) fn dirty_bytes(&self, began_ns: u64) -> u64 {
        self.pending
            .iter()
            .filter(|pending| pending.is_covered(began_ns))
            .map(|pending| pending.change.size())
            .sum()
    }

    /// A sync begun at `began_ns` succeeded: what had completed by then is durable.
    pub(super) fn sync(&mut self, began_ns: u64) {
        self.settle(|pending| pending.is_covered(began_ns));
    }

    /// The change of this number is durable by itself.
    pub(super) fn sync_change(&mut self, number: u64) {
        self.settle(|pending| pending.number == number && !pending.forsaken && !pending.durable);
    }

    /// Makes the changes that `is_covered` names durable.
    fn settle(&mut self, is_covered: impl Fn(&Pending) -> bool) {
        let mut pending = std::mem::take(&mut self.pending);
        let first = pending.iter().position(&is_covered);
        for pending in pending.iter_mut().filter(|pending| is_covered(pending)) {
            pending.durable = true;
        }
        if pending.iter().all(|pending| pending.durable) {
            self.shadow.clear();
            self.durable_length = self.cache.length;
            return;
        }
        // In the order of the changes: a later one that was durable before lies above.
        let first = first.unwrap_or(pending.len());
        for Pending { change, .. } in pending.range(first..).filter(|pending| pending.durable) {
            self.harden(change);
        }
        while pending.pop_front_if(|pending| pending.durable).is_some() {}
        self.shadow.retain(|page, _| {
            pending
                .iter()
                .any(|rest| !rest.durable && rest.change.touches(*page))
        });
        self.pending = pending;
    }

    /// Applies a change to the durable form of the pages that have one apart.
    fn harden(&mut self, change: &Change) {
        match change {
            Change::Write { offset, data } => {
                let end = offset + long(data.len());
                self.durable_length = self.durable_length.max(end);
                for (number, durable) in self
                    .shadow
                    .range_mut(offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES))
                {
                    let page = durable.get_or_insert_with(Page::zeroed);
                    let start = number * PAGE_BYTES;
                    let (low, high) = (start.max(*offset), (start + PAGE_BYTES).min(end));
                    let source = position(low - offset)..position(high - offset);
                    let target = position(low - start)..position(high - start);
                    page.bytes_mut()[target].copy_from_slice(&data[source]);
                }
            }
            Change::Resize { length } => {
                if *length < self.durable_length {
                    for (number, durable) in self.shadow.range_mut(length / PAGE_BYTES..) {
                        let within = length.saturating_sub(number * PAGE_BYTES);
                        if within == 0 {
                            *durable = None;
                        } else if let Some(page) = durable {
                            page.bytes_mut()[position(within)..].fill(0);
                        }
                    }
                }
                self.durable_length = *length;
            }
        }
    }

    /// A sync begun at `began_ns` failed: what it covered is never made durable by a later one.
    pub(super) fn sync_failed(&mut self, began_ns: u64) {
        for pending in &mut self.pending {
            pending.forsaken |= pending.completes_ns <= began_ns;
        }
    }

    /// Making the change of this number durable failed: no later sync does it.
    pub(super) fn change_failed(&mut self, number: u64) {
        let mut pending = self.pending.iter_mut();
        if let Some(failed) = pending.find(|pending| pending.number == number) {
            failed.forsaken = true;
        }
    }

    /// The power fails. What is left is durable.
    pub(super) fn power_loss(&mut self, survival: Survival, rng: Rng) {
        self.page_cache = PageCache::default();
        let mut left = std::mem::take(&mut self.cache);
        for (page, durable) in std::mem::take(&mut self.shadow) {
            match durable {
                Some(durable) => drop(left.pages.insert(page, durable)),
                None => drop(left.pages.remove(&page)),
            }
        }
        left.length = self.durable_length;
        let pending = std::mem::take(&mut self.pending);
        let point = rng.below(u64::MAX, long(pending.len()) + 1);
        for (
            number,
            Pending {
                change, durable, ..
            },
        ) in pending.iter().enumerate()
        {
            let rng = rng.of(long(number));
            let (whole, torn) = match survival {
                _ if *durable => (true, false),
                Survival::Everything => (true, false),
                Survival::Nothing => (false, false),
                Survival::Prefix => (long(number) < point, long(number) == point),
                Survival::Suffix => (long(number) >= point, false),
                Survival::Changes => (rng.chance(0, 500_000), false),
                Survival::Sectors => (rng.chance(0, 200_000), true),
            };
            leave(&mut left, change, whole, torn, rng);
        }
        self.durable_length = left.length;
        self.cache = left;
    }

    /// Flips a bit of the medium, which every read shows at once; false when the place was never written.
    pub(super) fn rot(&mut self, offset: u64, bit: u32) -> bool {
        let (number, within) = (offset / PAGE_BYTES, position(offset % PAGE_BYTES));
        let mask = 1_u8 << (bit % 8);
        let mut rotted = self.cache.flip(offset, mask);
        if let Some(Some(page)) = self.shadow.get_mut(&number) {
            page.bytes_mut()[within] ^= mask;
            rotted = true;
        }
        rotted
    }

    /// Flips a bit that the page cache hides while it has the page. False when the place was never
    /// written, or when the page is dirty, since its write-back would undo that.
    pub(super) fn rot_beneath_cache(&mut self, offset: u64, bit: u32) -> bool {
        let mask = 1_u8 << (bit % 8);
        let is_dirty = self.shadow.contains_key(&(offset / PAGE_BYTES));
        let rotted = !is_dirty && self.cache.flip(offset, mask);
        if rotted {
            self.page_cache.note_rot(offset, mask);
        }
        rotted
    }

    /// The page that holds this offset cannot be read from now on, until it is written again; false when it
    /// was never written.
    pub(super) fn lose_page(&mut self, offset: u64) -> bool {
        let page = offset / PAGE_BYTES;
        self.cache.pages.contains_key(&page) && self.unreadable.insert(page)
    }

    /// Whether these bytes can be read.
    pub(super) fn is_readable(&self, offset: u64, length: usize) -> bool {
        let end = (offset + long(length)).div_ceil(PAGE_BYTES);
        let mut lost = self.unreadable.range(offset / PAGE_BYTES..end);
        lost.next().is_none()
    }

    /// The offsets of the pages that hold anything.
    pub(super) fn written_pages(&self) -> impl ExactSizeIterator<Item = u64> {
        self.cache.pages.keys().map(|page| page * PAGE_BYTES)
    }
}

/// Leaves a change on the medium: whole, torn at random sectors, or not at all.
fn leave(left: &mut Sparse, change: &Change, whole: bool, torn: bool, rng: Rng) {
    match change {
        Change::Resize { length } if whole => left.resize(*length),
        Change::Resize { .. } => {}
        Change::Write { offset, data } if whole => left.write(*offset, data),
        Change::Write { offset, data } if torn => {
            // The length and the data are made durable apart from each other.
            let end = offset + long(data.len());
            let grows = end > left.length;
            if grows && rng.chance(1, 500_000) {
                left.resize(end);
            }
            let rate_ppm = [100_000, 500_000, 900_000][position(rng.below(2, 3))];
            for (number, (at, part)) in sectors(*offset, data).enumerate() {
                if rng.chance(3 + long(number), rate_ppm) {
                    left.write(at, &data.slice(part));
                }
            }
        }
        Change::Write { .. } => {}
    }
}

/// The parts of a write at `offset` that fall into different sectors: where, and which bytes.
fn sectors(offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, Range<usize>)> {
    let end = offset + long(data.len());
    (offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES)).map(move |sector| {
        let low = (sector * SECTOR_BYTES).max(offset);
        let high = ((sector + 1) * SECTOR_BYTES).min(end);
        (low, position(low - offset)..position(high - offset))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The obvious model: every change ever made, in order, and whether it is durable.
    #[derive(Default)]
    struct Model(Vec<(u64, bool, Change)>);

    impl Model {
        fn change(&mut self, completes_ns: u64, change: Change) {
            self.0.push((completes_ns, false, change));
        }

        fn sync(&mut self, began_ns: u64) {
            for (completes_ns, durable, _) in &mut self.0 {
                *durable |= *completes_ns <= began_ns;
            }
        }

        fn contents(&self, durable_only: bool) -> Vec<u8> {
            let mut contents = Vec::new();
            for (_, durable, change) in &self.0 {
                match change {
                    _ if durable_only && !durable => {}
                    Change::Resize { length } => contents.resize(position(*length), 0),
                    Change::Write { offset, data } => {
                        let (start, end) = (position(*offset), position(*offset) + data.len());
                        contents.resize(contents.len().max(end), 0);
                        contents[start..end].copy_from_slice(data);
                    }
                }
            }
            contents
        }
    }

    fn whole(file: &CachedFile, stale: bool) -> Vec<u8> {
        file.read(0, position(file.length()), stale)
    }

    /// Random changes and syncs, some of which overlap; then the power fails.
    fn compare(seed: u64, survival: Survival) -> (CachedFile, Model) {
        let rng = Rng::new(seed, "cached file");
        let (mut file, mut model) = (CachedFile::default(), Model::default());
        for step in 0..60 {
            let rng = rng.of(step);
            // Some changes complete only after the next syncs have begun.
            let completes_ns = step + rng.below(1, 2) * 3;
            match rng.below(0, 10) {
                0 | 1 => {
                    file.sync(step);
                    model.sync(step);
                }
                2 if step > 50 || rng.chance(9, 300_000) => {
                    let length = rng.below(2, 20_000);
                    file.resize(length, completes_ns);
                    model.change(completes_ns, Change::Resize { length });
                }
                _ => {
                    let (offset, size) = (rng.below(2, 16_000), 1 + rng.below(3, 6_000));
                    let byte = u8::try_from(step + 1).expect("few steps");
                    let data = Bytes::from(vec![byte; position(size)]);
                    file.write(offset, data.clone(), completes_ns);
                    model.change(completes_ns, Change::Write { offset, data });
                    if rng.chance(4, 300_000) {
                        file.sync_change(file.last_change().expect("a write is a change"));
                        model.0.last_mut().expect("it was added").1 = true;
                    }
                }
            }
            let seen = model.contents(false);
            assert_eq!(whole(&file, false), seen, "seed {seed}, step {step}");
        }
        file.power_loss(survival, rng);
        (file, model)
    }

    #[test]
    fn what_is_seen_and_what_survives_agree_with_a_plain_model() {
        for seed in 0..200 {
            let (file, model) = compare(seed, Survival::Nothing);
            assert_eq!(whole(&file, false), model.contents(true), "seed {seed}");
            let (file, model) = compare(seed, Survival::Everything);
            assert_eq!(whole(&file, false), model.contents(false), "seed {seed}");
        }
    }

    #[test]
    fn a_stale_read_returns_what_was_durable_before_and_a_lost_page_comes_back_by_writing() {
        let mut file = CachedFile::default();
        for byte in 1..=3 {
            file.write(0, Bytes::from(vec![byte; PAGE]), 0);
            assert!(file.is_readable(0, PAGE));
            for synced in [false, true] {
                if synced {
                    file.sync(1);
                }
                assert_eq!(file.read(0, 1, true), [byte - 1], "synced: {synced}");
                assert_eq!(file.read(0, 1, false), [byte]);
            }
            assert!(file.lose_page(1) && !file.lose_page(PAGE_BYTES));
            assert!(!file.is_readable(PAGE_BYTES - 1, 2) && file.is_readable(PAGE_BYTES, 1));
        }
    }

    #[test]
    fn a_torn_file_holds_only_what_someone_wrote() {
        for seed in 0..200 {
            let (file, model) = compare(seed, Survival::Sectors);
            for (at, byte) in whole(&file, false).iter().enumerate() {
                let written = model.0.iter().any(|(_, _, change)| match change {
                    Change::Write { offset, data } => {
                        at.checked_sub(position(*offset))
                            .and_then(|at| data.get(at))
                            == Some(byte)
                    }
                    Change::Resize { .. } => false,
                });
                assert!(written || *byte == 0, "seed {seed} at {at}");
            }
        }
    }
}
