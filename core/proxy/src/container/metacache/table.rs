//! [`Table`]: the cached extents of one container, packed into pages by address.
//!
//! Invariants: extents do not overlap; each is in the page where it begins, and may reach beyond it;
//! no page is empty; the pool is charged for exactly the pages that exist.
//! Does not: know whether an extent is current.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use hedgerow_env::{BlobName, ContainerId, Sequence, StoreId, WriterId};
use hedgerow_protocol::{Digest, MapTarget, Version};

use super::KnownExtent;

/// The unit of eviction: 1 MiB of addresses, which is 12 KiB of entries if written in 4 KiB pieces.
pub(crate) const PAGE_BLOCKS: u32 = 2048;
/// A page's share of a half-full B-tree node, and the allocator's rounding.
const PAGE_OVERHEAD_BYTES: usize = 2 * size_of::<CachedPage>() + 32;
/// Charged for a list of missing members: the allocation of a short one.
const MISSING_BYTES: usize = 48;

/// What most extents of a page have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Origin {
    /// `None` for a hole.
    blob: Option<(ContainerId, WriterId)>,
    version_writer: Option<WriterId>,
    missing: Option<Arc<[StoreId]>>,
}

/// An extent, less its [`Origin`].
#[derive(Debug, Clone, Copy)]
struct CachedExtent {
    first_block: u32,
    blocks: u32,
    /// Bytes, since the alignment of a `u128` would add padding.
    digest: [u8; 16],
    blob_sequence: Sequence,
    version_sequence: Sequence,
    unit: u16,
    unit_offset_blocks: u16,
    origin: u16,
}

impl CachedExtent {
    fn end(&self) -> u32 {
        self.first_block + self.blocks
    }
}

#[derive(Debug, Default)]
struct CachedPage {
    /// Ascending.
    entries: Vec<CachedExtent>,
    origins: Vec<Origin>,
    /// It was read since the clock hand last passed.
    is_referenced: AtomicBool,
}

impl CachedPage {
    fn bytes(&self) -> usize {
        PAGE_OVERHEAD_BYTES
            + self.entries.capacity() * size_of::<CachedExtent>()
            + self.origins.capacity() * (size_of::<Origin>() + MISSING_BYTES)
    }

    /// The positions of the entries that overlap `range`.
    fn overlapping(&self, range: &Range<u32>) -> Range<usize> {
        let entries = &self.entries;
        let start = entries.partition_point(|entry| entry.end() <= range.start);
        start..start + entries[start..].partition_point(|entry| entry.first_block < range.end)
    }

    fn unpack(&self, entry: &CachedExtent) -> KnownExtent {
        let origin = &self.origins[usize::from(entry.origin)];
        let data = |(container, writer)| MapTarget::Data {
            blob: BlobName {
                container,
                writer,
                sequence: entry.blob_sequence,
            },
            unit: entry.unit,
            unit_offset_blocks: entry.unit_offset_blocks,
            digest: Digest(u128::from_le_bytes(entry.digest)),
        };
        KnownExtent {
            first_block: entry.first_block,
            blocks: entry.blocks,
            target: origin.blob.map_or(MapTarget::Hole, data),
            version: origin.version_writer.map(|writer| Version {
                writer,
                sequence: entry.version_sequence,
            }),
            missing: origin.missing.clone(),
        }
    }

    fn insert(&mut self, extent: KnownExtent) {
        let (blob, unit, unit_offset_blocks, digest) = match extent.target {
            MapTarget::Data {
                blob,
                unit,
                unit_offset_blocks,
                digest,
            } => (Some(blob), unit, unit_offset_blocks, digest),
            MapTarget::Hole => (None, 0, 0, Digest(0)),
        };
        let origin = self.intern(Origin {
            blob: blob.map(|blob| (blob.container, blob.writer)),
            version_writer: extent.version.map(|version| version.writer),
            missing: extent.missing,
        });
        let entry = CachedExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            digest: digest.0.to_le_bytes(),
            blob_sequence: blob.map_or(Sequence(0), |blob| blob.sequence),
            version_sequence: extent.version.map_or(Sequence(0), |one| one.sequence),
            unit,
            unit_offset_blocks,
            origin,
        };
        let entries = &mut self.entries;
        let at = entries.partition_point(|other| other.first_block < entry.first_block);
        make_room(entries);
        entries.insert(at, entry);
    }

    /// The position of `origin`. A new one takes the place of one that no entry uses any more.
    fn intern(&mut self, origin: Origin) -> u16 {
        let known = self.origins.iter().position(|known| *known == origin);
        let at = known.unwrap_or_else(|| {
            let mut is_used = vec![false; self.origins.len()];
            for entry in &self.entries {
                is_used[usize::from(entry.origin)] = true;
            }
            if let Some(unused) = is_used.iter().position(|is_used| !is_used) {
                self.origins[unused] = origin;
                return unused;
            }
            make_room(&mut self.origins);
            self.origins.push(origin);
            is_used.len()
        });
        u16::try_from(at).expect("a page has no more origins than blocks")
    }
}

/// Grows a full vector by a quarter: doubling would leave a third of the cache unused.
fn make_room<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len() / 4 + 1);
    }
}

/// The extents of one container.
#[derive(Debug, Default)]
pub(super) struct Table {
    pages: BTreeMap<u32, CachedPage>,
    extents: usize,
    /// The bytes of all tables of its pool.
    charged: Arc<AtomicUsize>,
    /// The page at which eviction goes on.
    hand: u32,
    /// The last page when the hand set out. Without it the hand would follow a sequential writer for ever.
    round_end: Option<u32>,
}

impl Table {
    pub(super) fn charging(charged: Arc<AtomicUsize>) -> Self {
        Self {
            pages: BTreeMap::new(),
            extents: 0,
            charged,
            hand: 0,
            round_end: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.extents
    }

    /// The pages from the number `from` on that may have an extent in `range`: also the last one before it.
    fn pages_for(
        &self,
        from: u32,
        range: &Range<u32>,
    ) -> impl Iterator<Item = (&u32, &CachedPage)> {
        let first = (range.start / PAGE_BLOCKS).max(from);
        let last = range.end.div_ceil(PAGE_BLOCKS).max(first);
        let before = self.pages.range(from..first).next_back();
        before.into_iter().chain(self.pages.range(first..last))
    }

    /// All of `range`, clipped to it; `None` if a part is not here.
    pub(super) fn get(&self, range: &Range<u32>) -> Option<Vec<KnownExtent>> {
        let (mut found, mut at) = (Vec::new(), range.start);
        for (_, page) in self.pages_for(0, range) {
            let entries = &page.entries[page.overlapping(range)];
            found.reserve_exact(entries.len());
            for entry in entries {
                if entry.first_block > at {
                    return None;
                }
                page.is_referenced.store(true, Relaxed);
                found.push(page.unpack(entry).clip(range));
                at = entry.end();
            }
        }
        (at >= range.end).then_some(found)
    }

    /// Adds an extent that overlaps none.
    pub(super) fn insert(&mut self, extent: KnownExtent) {
        self.change(extent.first_block / PAGE_BLOCKS, |page| page.insert(extent));
    }

    /// Removes `range`, and keeps the parts of extents that lie outside it.
    pub(super) fn remove(&mut self, range: &Range<u32>) {
        let (mut from, mut kept) = (0, [None, None]);
        loop {
            let pages = self.pages_for(from, range);
            let mut hit = pages.map(|(number, page)| (*number, page.overlapping(range)));
            let Some((number, positions)) = hit.find(|(_, entries)| !entries.is_empty()) else {
                break;
            };
            drop(hit);
            self.change(number, |page| {
                let first = &page.entries[positions.start];
                let last = &page.entries[positions.end - 1];
                if first.first_block < range.start {
                    kept[0] = Some(page.unpack(first).clip(&(0..range.start)));
                }
                if range.end < last.end() {
                    kept[1] = Some(page.unpack(last).clip(&(range.end..u32::MAX)));
                }
                page.entries.drain(positions);
                if page.entries.len() < page.entries.capacity() / 2 {
                    page.entries.shrink_to_fit();
                }
            });
            from = number + 1;
            if from >= range.end.div_ceil(PAGE_BLOCKS) {
                break;
            }
        }
        for extent in kept.into_iter().flatten() {
            self.insert(extent);
        }
    }

    /// Moves the clock hand to the next page, and evicts that unless it was read since the last time.
    /// False at the end of the table, from where the hand returns to the start.
    pub(super) fn advance_hand(&mut self) -> bool {
        let last = self.pages.last_key_value().map_or(0, |(last, _)| *last);
        let end = *self.round_end.get_or_insert(last);
        let next = self.pages.range(self.hand..).next();
        let Some((&number, page)) = next.filter(|(number, _)| **number <= end) else {
            (self.hand, self.round_end) = (0, None);
            return false;
        };
        self.hand = number + 1;
        if !page.is_referenced.swap(false, Relaxed) {
            self.change(number, |page| page.entries.clear());
        }
        true
    }

    /// Changes a page, and the counts with it.
    fn change(&mut self, number: u32, change: impl FnOnce(&mut CachedPage)) {
        let bytes = |page: &CachedPage| usize::from(!page.entries.is_empty()) * page.bytes();
        let page = self.pages.entry(number).or_default();
        let before = bytes(page);
        self.extents -= page.entries.len();
        change(page);
        self.extents += page.entries.len();
        let after = bytes(page);
        if after == 0 {
            self.pages.remove(&number);
        }
        if after > before {
            self.charged.fetch_add(after - before, Relaxed);
        } else if after < before {
            self.charged.fetch_sub(before - after, Relaxed);
        }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        let bytes = self.pages.values().map(CachedPage::bytes).sum();
        self.charged.fetch_sub(bytes, Relaxed);
    }
}
