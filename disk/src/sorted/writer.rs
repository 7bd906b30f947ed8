//! [`RunWriter`]: cuts ascending rows into tables, and writes those.
//!
//! A long stretch of tombstones gets tables of its own, which a merge can push down at little cost.
//! Does not: fsync.

use std::sync::Arc;

use hedgerow_env::DiskError;
use xxhash_rust::xxh3::xxh3_64;

use super::block::{BlockBuilder, Change};
use super::device::Device;
use super::table::{CHECKSUM_BYTES, KeyHash, LINE_BYTES, PART_LINES, Summary, Table, checksum};
use crate::PAGE_BYTES;
use crate::codec::{wide, word};

const FILTER_BITS_PER_KEY: usize = 10;

/// The sizes that follow from that of a table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) table_bytes: usize,
}

impl Sizes {
    fn block_bytes(self) -> usize {
        (self.table_bytes / 4).min(PAGE_BYTES)
    }

    /// Rows that encode in a few bytes would otherwise take much memory in a merge.
    fn table_rows(self) -> usize {
        self.table_bytes / 32
    }

    fn stretch_rows(self) -> usize {
        (self.table_bytes / 4096).max(4)
    }

    /// Whether a merge should join `table` with its neighbour.
    pub(super) fn is_small(self, table: &Table) -> bool {
        table.summary.index_offset < self.table_bytes / 4
            && table.summary.rows < self.table_rows() / 4
    }

    /// What one step of a merge rewrites, and so the free space that it needs.
    pub(super) fn step_bytes(self) -> u64 {
        6 * wide(self.table_bytes)
    }
}

/// One table, in memory.
#[derive(Default)]
struct TableBuilder {
    summary: Summary,
    bytes: Vec<u8>,
    block: BlockBuilder,
    /// Where each part ends, behind the room for its checksum.
    part_ends: Vec<usize>,
    index_entries: Vec<u8>,
    index_keys: Vec<u8>,
    hashes: Vec<KeyHash>,
    plain_bytes: usize,
}

impl TableBuilder {
    fn end_part(&mut self) {
        self.bytes.extend([0; CHECKSUM_BYTES]);
        self.part_ends.push(self.bytes.len());
    }

    fn end_block(&mut self) {
        self.block.finish(&mut self.bytes);
        self.end_part();
        self.index_keys.extend_from_slice(self.block.last_key());
        for end in [self.index_keys.len(), self.bytes.len()] {
            self.index_entries.extend(word(end).to_le_bytes());
        }
    }

    fn add_filter(&mut self) {
        let lines = (self.hashes.len() * FILTER_BITS_PER_KEY).div_ceil(8 * LINE_BYTES);
        let mut filter = vec![0; lines * LINE_BYTES];
        for hash in &self.hashes {
            for (byte, mask) in hash.bits() {
                filter[hash.line(lines) * LINE_BYTES + byte] |= mask;
            }
        }
        for part in filter.chunks(PART_LINES * LINE_BYTES) {
            self.bytes.extend_from_slice(part);
            self.end_part();
        }
        self.summary.filter_lines = lines;
    }

    fn finish(mut self) -> (Summary, Vec<u8>) {
        if self.block.bytes() > 0 {
            self.end_block();
        }
        self.summary.last_key = self.block.last_key().to_vec();
        self.summary.index_offset = self.bytes.len();
        self.bytes.append(&mut self.index_entries);
        self.bytes.append(&mut self.index_keys);
        self.bytes.extend(word(self.part_ends.len()).to_le_bytes());
        self.end_part();
        self.summary.filter_offset = self.bytes.len();
        self.add_filter();
        self.summary.seed = xxh3_64(&self.bytes);
        let mut start = 0;
        for end in self.part_ends {
            let (part, sum) = self.bytes[start..end].split_at_mut(end - start - CHECKSUM_BYTES);
            sum.copy_from_slice(&checksum(self.summary.seed, start, part));
            start = end;
        }
        (self.summary, self.bytes)
    }
}

/// Writes the tables of a run, or of a part of one.
pub(super) struct RunWriter {
    device: Arc<Device>,
    sizes: Sizes,
    /// The oldest run hides nothing and is searched last, so it needs neither tombstones nor filters.
    is_oldest: bool,
    builder: TableBuilder,
    /// The keys of the latest tombstones, while those are too few for a stretch.
    tombstones: Vec<Vec<u8>>,
    is_in_stretch: bool,
    tables: Vec<Arc<Table>>,
}

impl RunWriter {
    pub(super) fn new(device: &Arc<Device>, sizes: Sizes, is_oldest: bool) -> Self {
        Self {
            device: Arc::clone(device),
            sizes,
            is_oldest,
            builder: TableBuilder::default(),
            tombstones: Vec::new(),
            is_in_stretch: false,
            tables: Vec::new(),
        }
    }

    /// Adds a row whose key is above all earlier ones.
    pub(super) fn add(&mut self, row: Change<'_>) -> Result<(), DiskError> {
        match row.1 {
            None if self.is_oldest => Ok(()),
            None if self.is_in_stretch => self.append(row),
            None => {
                self.tombstones.push(row.0.to_vec());
                if self.tombstones.len() >= self.sizes.stretch_rows() {
                    self.end_table()?;
                    self.is_in_stretch = true;
                    self.append_tombstones()?;
                }
                Ok(())
            }
            Some(_) => {
                if std::mem::take(&mut self.is_in_stretch) {
                    self.end_table()?;
                }
                self.append_tombstones()?;
                self.append(row)
            }
        }
    }

    /// Adds an existing table whose keys are above all earlier ones.
    pub(super) fn keep(&mut self, table: &Arc<Table>) -> Result<(), DiskError> {
        self.flush()?;
        self.tables.push(Arc::clone(table));
        Ok(())
    }

    /// Writes what was added, and returns all tables so far.
    pub(super) fn flush(&mut self) -> Result<&[Arc<Table>], DiskError> {
        self.append_tombstones()?;
        self.end_table()?;
        self.is_in_stretch = false;
        Ok(&self.tables)
    }

    fn append_tombstones(&mut self) -> Result<(), DiskError> {
        let mut keys = std::mem::take(&mut self.tombstones).into_iter();
        keys.try_for_each(|key| self.append((&key, None)))
    }

    fn append(&mut self, row @ (key, value): Change<'_>) -> Result<(), DiskError> {
        let (builder, sizes) = (&mut self.builder, self.sizes);
        if builder.summary.rows == 0 {
            builder.summary.first_key = key.to_vec();
        } else {
            assert!(builder.block.last_key() < key, "keys ascend");
        }
        builder.summary.rows += 1;
        builder.summary.tombstones += usize::from(value.is_none());
        builder.plain_bytes += key.len() + value.map_or(0, <[u8]>::len);
        (builder.hashes).extend((!self.is_oldest).then(|| KeyHash::of(key)));
        builder.block.add(row);
        if builder.block.bytes() >= sizes.block_bytes() {
            builder.end_block();
        }
        if builder.bytes.len() >= sizes.table_bytes
            || builder.summary.rows >= sizes.table_rows()
            || builder.plain_bytes >= 4 * sizes.table_bytes
        {
            self.end_table()?;
        }
        Ok(())
    }

    fn end_table(&mut self) -> Result<(), DiskError> {
        if self.builder.summary.rows > 0 {
            let (summary, bytes) = std::mem::take(&mut self.builder).finish();
            let pages = self.device.store(bytes)?;
            self.tables.push(Arc::new(Table { summary, pages }));
        }
        Ok(())
    }
}
