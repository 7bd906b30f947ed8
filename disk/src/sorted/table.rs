//! [`Table`]: an immutable piece of a run. It has blocks of rows, their index, and a Bloom filter.
//!
//! Invariant: every part is verified when it is read from the file. Its checksum is seeded with a hash of
//! the whole table and with the part's offset, so stale and misplaced pages fail too.
//! Does not: decide where a table ends (`writer` does).

use std::ops::Range;
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::block::{Block, Change, Decoded, number_at, partition};
use super::device::{Allocation, Device, READ_ATTEMPTS, Read, locked};
use crate::codec::{narrow, wide};
use crate::{FileError, Finding};

/// Behind each part.
pub(super) const CHECKSUM_BYTES: usize = 8;
/// All bits of one key lie in one line of the filter.
pub(super) const LINE_BYTES: usize = 64;
/// The filter is read in parts of so many lines: just under a page.
pub(super) const PART_LINES: usize = 63;
/// At ten bits for each key, about one absent key in a hundred passes.
const PROBES: usize = 6;

pub(super) fn checksum(seed: u64, offset: usize, part: &[u8]) -> [u8; CHECKSUM_BYTES] {
    xxh3_64_with_seed(part, seed.wrapping_add(wide(offset))).to_le_bytes()
}

/// The hash of a key, for filters.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    pub(super) fn line(self, lines: usize) -> usize {
        narrow(((self.0 >> 32) * wide(lines)) >> 32)
    }

    /// Its bits within its line, each as a byte's offset and a mask.
    pub(super) fn bits(self) -> impl Iterator<Item = (usize, u8)> {
        let mixed = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let bits = (0..PROBES).map(move |probe| narrow((mixed >> (10 + 9 * probe)) & 511));
        bits.map(|bit| (bit / 8, 1 << (bit % 8)))
    }
}

/// What the manifest records of a table, beside its pages.
#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    pub(super) first_key: Vec<u8>,
    pub(super) last_key: Vec<u8>,
    pub(super) seed: u64,
    /// With the tombstones.
    pub(super) rows: usize,
    pub(super) tombstones: usize,
    pub(super) index_offset: usize,
    pub(super) filter_offset: usize,
    /// Zero if it has no filter.
    pub(super) filter_lines: usize,
}

/// For each block the end of its last key and its own end; then the keys; then the count.
pub(super) struct Index {
    bytes: Arc<[u8]>,
    pub(super) blocks: usize,
}

impl Index {
    fn parse(bytes: Arc<[u8]>) -> Option<Self> {
        let blocks = number_at(&bytes, bytes.len().saturating_sub(4))?;
        (blocks > 0).then_some(Self { bytes, blocks })
    }

    /// The range of block `number`'s key (`field` 0) or bytes (`field` 4).
    fn range(&self, number: usize, field: usize) -> Option<Range<usize>> {
        let end_of = |number: usize| number_at(&self.bytes, 8 * number + field);
        Some(number.checked_sub(1).map_or(Some(0), end_of)?..end_of(number)?)
    }

    /// The first block whose last key is at least `key`; the count of blocks if there is none.
    pub(super) fn block_of(&self, key: &[u8]) -> Option<usize> {
        let keys = self.bytes.get(8 * self.blocks..)?;
        partition(self.blocks, |at| Some(keys.get(self.range(at, 0)?)? < key))
    }
}

pub(super) struct Table {
    pub(super) summary: Summary,
    pub(super) pages: Allocation,
}

impl Table {
    pub(super) fn bytes(&self) -> u64 {
        self.pages.bytes()
    }

    /// Turns a failure to decode into the error for damage.
    pub(super) fn sound<T>(&self, decoded: Option<T>) -> Result<T, FileError> {
        decoded.ok_or_else(|| self.pages.device.damaged("a table"))
    }

    /// The contents of the part at `offset`, if they have their checksum.
    fn verified<'a>(&self, offset: usize, part: &'a [u8]) -> Option<&'a [u8]> {
        let (contents, stored) = part.split_last_chunk()?;
        let is_intact = *stored == checksum(self.summary.seed, offset, contents);
        (is_intact || active(Mutant::PageUnverified)).then_some(contents)
    }

    fn read_part(&self, range: Range<usize>) -> Result<Arc<[u8]>, FileError> {
        for _ in 0..READ_ATTEMPTS {
            if let Some(contents) = self.verified(range.start, &self.pages.read(range.clone())?) {
                return Ok(contents.into());
            }
        }
        self.sound(None)
    }

    fn cached_part(&self, range: Range<usize>) -> Result<Arc<[u8]>, FileError> {
        let (cache, key) = (&self.pages.device.cache, (self.summary.seed, range.start));
        if let Some(part) = locked(cache).get(key) {
            return Ok(part);
        }
        let part = self.read_part(range)?;
        locked(cache).insert(key, Arc::clone(&part), wide(part.len()));
        Ok(part)
    }

    pub(super) fn index(&self) -> Result<Index, FileError> {
        self.sound(Index::parse(self.cached_part(self.index_part())?))
    }

    fn index_part(&self) -> Range<usize> {
        self.summary.index_offset..self.summary.filter_offset
    }

    pub(super) fn block(&self, index: &Index, number: usize) -> Result<Arc<[u8]>, FileError> {
        self.cached_part(self.sound(index.range(number, 4))?)
    }

    fn filter_part(&self, number: usize) -> Range<usize> {
        let (summary, full_bytes) = (&self.summary, PART_LINES * LINE_BYTES + CHECKSUM_BYTES);
        let start = summary.filter_offset + number * full_bytes;
        let lines = (summary.filter_lines - number * PART_LINES).min(PART_LINES);
        start..start + lines * LINE_BYTES + CHECKSUM_BYTES
    }

    fn may_have(&self, hash: KeyHash) -> Result<bool, FileError> {
        let lines = self.summary.filter_lines;
        if lines == 0 {
            return Ok(true);
        }
        let (part, line) = (hash.line(lines) / PART_LINES, hash.line(lines) % PART_LINES);
        let part = self.cached_part(self.filter_part(part))?;
        let mut bits = hash.bits();
        Ok(bits.all(|(byte, mask)| part[line * LINE_BYTES + byte] & mask != 0))
    }

    /// The row or tombstone of `key`, which is at most the table's last key. `rows` is the group of this run
    /// that was decoded last, so that neighbouring keys share the work.
    pub(super) fn get<'a>(
        &self,
        key: &[u8],
        hash: KeyHash,
        rows: &'a mut Decoded,
    ) -> Result<Option<Option<&'a [u8]>>, FileError> {
        if !rows.spans(key) {
            if key < &self.summary.first_key[..] || !self.may_have(hash)? {
                return Ok(None);
            }
            let index = self.index()?;
            let bytes = self.block(&index, self.sound(index.block_of(key))?)?;
            let group = Block::parse(&bytes).and_then(|block| block.group(block.group_of(key)?));
            rows.clear();
            self.sound(group.and_then(|group| rows.add_group(group)))?;
        }
        let found = Some(rows.count_below(key)).filter(|at| *at < rows.len());
        let found = found.map(|at| rows.row(at)).filter(|row| row.0 == key);
        Ok(found.map(|(_, value)| value))
    }

    /// The ranges of all its parts, ascending.
    fn parts(&self, index: &Index) -> Option<Vec<Range<usize>>> {
        let blocks = (0..index.blocks).map(|number| index.range(number, 4));
        let mut parts = blocks.collect::<Option<Vec<_>>>()?;
        parts.push(self.index_part());
        let filters = 0..self.summary.filter_lines.div_ceil(PART_LINES);
        parts.extend(filters.map(|number| self.filter_part(number)));
        Some(parts)
    }

    /// The contents of the part at `range` of `image`, which is all of the table's bytes.
    fn part_of<'a>(&self, image: &'a [u8], range: &Range<usize>) -> Option<&'a [u8]> {
        self.verified(range.start, image.get(range.clone())?)
    }

    fn parts_of(&self, image: &[u8]) -> Option<Vec<Range<usize>>> {
        self.parts(&Index::parse(
            self.part_of(image, &self.index_part())?.into(),
        )?)
    }

    /// Its bytes on the drive, if they are damaged.
    fn damaged_image(&self) -> Result<Option<Vec<u8>>, FileError> {
        let read: Read = match active(Mutant::StateScrubReadsCache) {
            true => Device::read_at,
            false => Device::read_uncached,
        };
        let mut image = Vec::new();
        for _ in 0..READ_ATTEMPTS {
            image = self.pages.read_with(read, 0..narrow(self.bytes()))?;
            let is_intact = |range: &Range<usize>| self.part_of(&image, range).is_some();
            if self
                .parts_of(&image)
                .is_some_and(|all| all.iter().all(is_intact))
            {
                return Ok(None);
            }
        }
        Ok(Some(image))
    }

    /// Makes the part at `range` of `image` intact, from the block cache or the page cache.
    fn restore_part(&self, image: &mut [u8], range: Range<usize>) -> Option<()> {
        if self.part_of(image, &range).is_none() {
            let (seed, contents) = (self.summary.seed, self.cached_part(range.clone()).ok()?);
            let part = [&contents[..], &checksum(seed, range.start, &contents)].concat();
            let target = image.get_mut(range).filter(|it| it.len() == part.len())?;
            target.copy_from_slice(&part);
        }
        Some(())
    }

    /// Verifies it on the drive, and writes damaged pages again if a cache has their bytes. An intact
    /// table changes no cache.
    pub(super) fn scrub(&self) -> Result<Finding, FileError> {
        let Some(stored) = self.damaged_image()? else {
            return Ok(Finding::Intact);
        };
        let mut image = stored.clone();
        let restored = self
            .restore_part(&mut image, self.index_part())
            .and_then(|()| {
                let mut parts = self.parts_of(&image)?.into_iter();
                parts.try_for_each(|range| self.restore_part(&mut image, range))
            });
        if restored.is_none() {
            return Ok(Finding::Damaged);
        }
        self.pages.restore(&stored, &image)?;
        Ok((self.damaged_image()?).map_or(Finding::Rewritten, |_| Finding::Damaged))
    }

    /// Its bytes as they are stored, for a copy.
    pub(super) fn verified_bytes(&self) -> Result<Vec<u8>, FileError> {
        let (summary, parts) = (&self.summary, self.sound(self.parts(&self.index()?))?);
        let mut bytes = Vec::with_capacity(narrow(self.bytes()));
        for range in parts {
            let part = self.read_part(range.clone())?;
            bytes.extend_from_slice(&part);
            bytes.extend(checksum(summary.seed, range.start, &part));
        }
        Ok(bytes)
    }

    /// All rows, from one read that bypasses the cache.
    pub(super) fn rows(&self) -> Result<Rows<'_>, FileError> {
        let mut rows = Rows {
            table: self,
            encoded: self.pages.read(0..self.summary.index_offset)?,
            next_block: 0,
            block: Decoded::default(),
            next_row: 0,
        };
        rows.decode_block()?;
        Ok(rows)
    }
}

/// The rows of a table, in key order. Similar rows decode to many times their size, so only one block
/// is decoded at a time.
pub(super) struct Rows<'a> {
    table: &'a Table,
    encoded: Vec<u8>,
    next_block: usize,
    block: Decoded,
    next_row: usize,
}

impl Rows<'_> {
    /// The present row; `None` at the end.
    pub(super) fn peek(&self) -> Option<Change<'_>> {
        (self.next_row < self.block.len()).then(|| self.block.row(self.next_row))
    }

    pub(super) fn advance(&mut self) -> Result<(), FileError> {
        self.next_row += 1;
        match self.next_row < self.block.len() {
            true => Ok(()),
            false => self.decode_block(),
        }
    }

    fn decode_block(&mut self) -> Result<(), FileError> {
        let (table, index) = (self.table, self.table.index()?);
        self.block.clear();
        self.next_row = 0;
        while self.block.len() == 0 && self.next_block < index.blocks {
            let range = table.sound(index.range(self.next_block, 4))?;
            let again;
            let part = self.encoded.get(range.clone());
            let bytes = match part.and_then(|part| table.verified(range.start, part)) {
                Some(bytes) => bytes,
                None => {
                    again = table.read_part(range)?;
                    &again
                }
            };
            let block = table.sound(Block::parse(bytes))?;
            for group in 0..block.groups() {
                table.sound(block.group(group).and_then(|it| self.block.add_group(it)))?;
            }
            self.next_block += 1;
        }
        Ok(())
    }
}
