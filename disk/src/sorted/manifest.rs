//! The manifest, which lists a snapshot's tables, and the two copies of the *root*, which names the manifest.
//!
//! Invariants: a root is written only after its manifest and tables are durable; the second copy is written
//! only after the first is durable. So a crash leaves a valid root, and one damaged copy loses nothing.

use std::ops::Range;
use std::sync::Arc;

use hedgerow_env::DiskError;
use hedgerow_env::mutants::{Mutant, active};
use xxhash_rust::xxh3::xxh3_64;

use super::block::{put_varint, take_varint};
use super::device::{Allocation, Device, READ_ATTEMPTS, Read, bytes_of};
use super::snapshot::{Run, Snapshot};
use super::space::ROOT_PAGES;
use super::table::{Summary, Table};
use crate::codec::Reader;
use crate::{FileError, PAGE_BYTES};

/// The magic number and the format's version.
const MAGIC: &[u8; 8] = b"HGSR\x01\0\0\0";

/// What survives a crash. It keeps its pages allocated.
pub(super) struct Durable {
    sequence: u64,
    pub(super) snapshot: Snapshot,
    pub(super) manifest: Allocation,
}

struct Root {
    sequence: u64,
    manifest_checksum: u64,
    manifest_bytes: usize,
    extents: Vec<Range<u32>>,
}

fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(output, bytes.len());
    output.extend_from_slice(bytes);
}

fn take_bytes(input: &mut Reader<'_>) -> Option<Vec<u8>> {
    let length = take_varint(input)?;
    input.take(length).map(<[u8]>::to_vec)
}

fn put_extents(output: &mut Vec<u8>, extents: &[Range<u32>]) {
    put_varint(output, extents.len());
    for page in extents.iter().flat_map(|one| [one.start, one.end]) {
        output.extend(page.to_le_bytes());
    }
}

fn take_extents(input: &mut Reader<'_>) -> Option<Vec<Range<u32>>> {
    let count = take_varint(input)?;
    (0..count)
        .map(|_| Some(input.u32()?..input.u32()?))
        .collect()
}

impl Root {
    fn encode(&self) -> Vec<u8> {
        let mut page = MAGIC.to_vec();
        page.extend(self.sequence.to_le_bytes());
        page.extend(self.manifest_checksum.to_le_bytes());
        put_varint(&mut page, self.manifest_bytes);
        put_extents(&mut page, &self.extents);
        page.extend(xxh3_64(&page).to_le_bytes());
        page.resize(PAGE_BYTES, 0);
        page
    }

    fn decode(page: &[u8]) -> Option<Self> {
        let mut input = Reader(page.strip_prefix(MAGIC)?);
        let root = Self {
            sequence: input.u64()?,
            manifest_checksum: input.u64()?,
            manifest_bytes: take_varint(&mut input)?,
            extents: take_extents(&mut input)?,
        };
        let checksum = xxh3_64(&page[..page.len() - input.0.len()]);
        (input.u64()? == checksum).then_some(root)
    }

    fn read(device: &Device, read: Read, copy: u32) -> Result<Option<Self>, DiskError> {
        let mut page = [0; PAGE_BYTES];
        for _ in 0..READ_ATTEMPTS {
            read(device, bytes_of(copy), &mut page)?;
            if let Some(root) = Self::decode(&page) {
                return Ok(Some(root));
            }
        }
        Ok(None)
    }

    /// The second copy becomes durable with the next fsync, which precedes the next write of the first.
    fn write(&self, device: &Device) -> Result<(), DiskError> {
        let page = self.encode();
        let write = |copy| (device.write_at(bytes_of(copy), &page)).map_err(|it| device.stop(it));
        write(0)?;
        if !active(Mutant::PageLogUnsynced) {
            device.sync()?;
        }
        write(1)
    }
}

fn encode(snapshot: &Snapshot) -> Vec<u8> {
    let mut output = Vec::new();
    put_bytes(&mut output, snapshot.note());
    put_varint(&mut output, snapshot.runs().len());
    for run in snapshot.runs() {
        put_varint(&mut output, run.len());
        for Table { summary, pages } in run.iter().map(Arc::as_ref) {
            put_bytes(&mut output, &summary.first_key);
            put_bytes(&mut output, &summary.last_key);
            output.extend(summary.seed.to_le_bytes());
            for number in [
                summary.rows,
                summary.tombstones,
                summary.index_offset,
                summary.filter_offset,
                summary.filter_lines,
            ] {
                put_varint(&mut output, number);
            }
            put_extents(&mut output, &pages.extents);
        }
    }
    output
}

fn decode_table(device: &Arc<Device>, input: &mut Reader<'_>) -> Option<Arc<Table>> {
    let summary = Summary {
        first_key: take_bytes(input)?,
        last_key: take_bytes(input)?,
        seed: input.u64()?,
        rows: take_varint(input)?,
        tombstones: take_varint(input)?,
        index_offset: take_varint(input)?,
        filter_offset: take_varint(input)?,
        filter_lines: take_varint(input)?,
    };
    let pages = device.claim(take_extents(input)?)?;
    Some(Arc::new(Table { summary, pages }))
}

fn decode(device: &Arc<Device>, bytes: &[u8]) -> Option<Snapshot> {
    let input = &mut Reader(bytes);
    let (note, mut runs) = (take_bytes(input)?, Vec::new());
    for _ in 0..take_varint(input)? {
        let tables = (0..take_varint(input)?).map(|_| decode_table(device, input));
        runs.push(tables.collect::<Option<Run>>()?);
    }
    input.0.is_empty().then(|| Snapshot::new(runs, note))
}

impl Durable {
    /// Makes `snapshot` the one that survives a crash, in place of `former`.
    pub(super) fn write(
        device: &Arc<Device>,
        snapshot: Snapshot,
        former: Option<&Self>,
    ) -> Result<Self, DiskError> {
        let bytes = encode(&snapshot);
        let mut root = Root {
            sequence: former.map_or(1, |former| former.sequence + 1),
            manifest_checksum: xxh3_64(&bytes),
            manifest_bytes: bytes.len(),
            extents: Vec::new(),
        };
        let manifest = device.store(bytes)?;
        root.extents.clone_from(&manifest.extents);
        if !active(Mutant::TableBeforePages) && !active(Mutant::PageLogUnsynced) {
            device.sync()?;
        }
        root.write(device)?;
        Ok(Self {
            sequence: root.sequence,
            snapshot,
            manifest,
        })
    }

    /// Whether the drive still has both copies of its root, and its manifest.
    pub(super) fn is_intact(&self, device: &Device) -> Result<bool, FileError> {
        for copy in 0..ROOT_PAGES {
            let root = Root::read(device, Device::read_uncached, copy)?;
            let Some(root) = root.filter(|it| it.sequence == self.sequence) else {
                return Ok(false);
            };
            let manifest =
                (self.manifest).read_with(Device::read_uncached, 0..root.manifest_bytes)?;
            if xxh3_64(&manifest) != root.manifest_checksum {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `None` if the file has no valid root. What it returns is durable.
    pub(super) fn read(device: &Arc<Device>) -> Result<Option<Self>, FileError> {
        if device.length() < bytes_of(ROOT_PAGES) {
            return Ok(None);
        }
        let read = |copy| Root::read(device, Device::read_at, copy);
        let roots = [read(0)?, read(1)?];
        let Some(root) = roots.iter().flatten().max_by_key(|root| root.sequence) else {
            return Ok(None);
        };
        let damaged = || device.damaged("the manifest");
        let manifest = device.claim(root.extents.clone()).ok_or_else(damaged)?;
        let mut intact = None;
        for _ in 0..READ_ATTEMPTS {
            let bytes = manifest.read(0..root.manifest_bytes)?;
            if xxh3_64(&bytes) == root.manifest_checksum {
                intact = Some(bytes);
                break;
            }
        }
        let snapshot = intact.and_then(|bytes| decode(device, &bytes));
        let snapshot = snapshot.ok_or_else(damaged)?;
        let is_newest =
            |copy: &Option<Root>| copy.as_ref().is_some_and(|it| it.sequence == root.sequence);
        // A first copy without its second may be in the page cache alone.
        if !roots.iter().all(is_newest) {
            root.write(device)?;
        }
        Ok(Some(Self {
            sequence: root.sequence,
            snapshot,
            manifest,
        }))
    }
}
