//! Where the stores keep their units and journal records, and which of those the drives have intact.
//!
//! Invariant: only the places come from the stores. The bytes come from the simulated drives, past the
//! page cache and the product's read path, and a survey takes no virtual time.

use std::collections::BTreeMap;
use std::ops::Range;

use hedgerow_disk::{BLOBS_PAGE_MAX, PAGE_BYTES, Position, Store, StreamTag};
use hedgerow_env::BlobName;
use hedgerow_protocol::{BlobHeader, LOG_INDEX, decode};
use xxhash_rust::xxh3::xxh3_64;

use crate::plan::large_io::JOURNAL_SEGMENT_PAGES;
use crate::workloads::site::Site;
use crate::world::{NodeIndex, World};

/// The journal's own header of a record (docs/format/journal.md).
const RECORD_HEADER_BYTES: usize = 32;
/// The kind of a blob's record. Its owner's header begins with the blob's name.
const PUT: u8 = 1;
const NAME_BYTES: usize = 36;

/// Bytes on one drive that have one checksum: a unit, or the payload of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) node: NodeIndex,
    pub(super) path: String,
    pub(super) offset: u64,
    pub(super) bytes: u64,
    /// Of its fragment; `None` in a copy.
    pub(super) position: Option<u8>,
    pub(super) is_intact: bool,
}

/// Pieces that stand in for each other: the copies of a unit or a record, or a row of a coded blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) pieces: Vec<Piece>,
    /// So many intact pieces give all the others.
    pub(super) needed: usize,
}

impl Row {
    fn new(needed: usize) -> Self {
        let pieces = Vec::new();
        Self { pieces, needed }
    }
}

/// By blob and row. Each unit of a blob in copies is a row of its own.
pub(super) type Rows = BTreeMap<(BlobName, u16), Row>;

pub(super) fn stores(site: &Site) -> Vec<(NodeIndex, Store)> {
    let nodes = site.cluster.nodes().into_iter();
    let stores =
        nodes.flat_map(|(index, node)| node.stores().into_iter().map(move |it| (index, it)));
    stores.collect()
}

pub(super) fn blobs(store: &Store) -> Vec<BlobName> {
    let mut names = Vec::new();
    loop {
        let page = store.blobs(names.last().copied(), BLOBS_PAGE_MAX);
        if page.is_empty() {
            return names;
        }
        names.extend(page);
    }
}

/// The units in extents. A copy that its store knows to be damaged is left out.
pub(super) fn units(site: &Site) -> Rows {
    let mut rows = Rows::new();
    for (node, store) in stores(site) {
        for name in blobs(&store) {
            if let Some((_, header)) = store.payload_place(name).zip(store.blob_header(name)) {
                let header = decode(&header).expect("no header rots");
                add_units(&mut rows, &site.world, (node, &store), &header);
            }
        }
    }
    rows
}

/// Where each run of the bytes `range` of a blob's payload lies: its file, its offset and its length.
fn runs(store: &Store, name: BlobName, range: Range<u64>) -> Vec<(String, u64, u64)> {
    let (mut runs, mut at) = (Vec::<(String, u64, u64)>::new(), range.start);
    while at < range.end {
        let bytes = (at + 1).next_multiple_of(PAGE_BYTES as u64).min(range.end) - at;
        let (path, offset) = store.byte_place(name, at).expect("it is in an extent");
        match runs.last_mut() {
            Some((_, start, length)) if *start + *length == offset => *length += bytes,
            _ => runs.push((path, offset, bytes)),
        }
        at += bytes;
    }
    runs
}

/// A unit whose pages are scattered counts as its first run.
fn add_units(
    rows: &mut Rows,
    world: &World,
    (node, store): (NodeIndex, &Store),
    header: &BlobHeader,
) {
    let (width, mut at) = (usize::from(header.name.container.read_quorum()), 0);
    for (row, unit) in (0..).zip(&header.units) {
        // It was trimmed, or is only listed in a fragment.
        if unit.stored_bytes == 0 {
            continue;
        }
        // The last row of a coded blob may be short.
        let needed = width.min(header.blob_units().len() - usize::from(row) * width);
        let mut runs = runs(store, header.name, at..at + u64::from(unit.stored_bytes));
        let read = |(path, offset, bytes): &(String, u64, u64)| {
            let bytes = usize::try_from(*bytes).expect("a unit is small");
            world.drive_bytes(node, path, *offset, bytes)
        };
        let stored = Vec::from_iter(runs.iter().flat_map(read));
        let (path, offset, bytes) = runs.swap_remove(0);
        let row = rows.entry((header.name, row));
        row.or_insert_with(|| Row::new(needed)).pieces.push(Piece {
            node,
            path,
            offset,
            bytes,
            position: header.position(),
            is_intact: unit.digest_of(&stored) == unit.digest,
        });
        at += u64::from(unit.stored_bytes);
    }
}

/// A live and durable record of a journal.
pub(super) struct Record {
    pub(super) kind: u8,
    /// Its owner's.
    header: Vec<u8>,
    pub(super) payload: Piece,
}

/// The records of one stream that have a payload.
pub(super) fn records(
    world: &World,
    node: NodeIndex,
    store: &Store,
    stream: StreamTag,
) -> Vec<Record> {
    let segment_bytes = JOURNAL_SEGMENT_PAGES * PAGE_BYTES as u64;
    let read = |Position(at)| {
        let path = format!(
            "{}/journal/{:016x}.journal",
            store.directory(),
            at / segment_bytes
        );
        let offset = at % segment_bytes;
        let head = world.drive_bytes(node, &path, offset, RECORD_HEADER_BYTES);
        let head: [u8; RECORD_HEADER_BYTES] = head.try_into().expect("a live record has its file");
        let [_, _, _, _, _, kind, h0, h1, p0, p1, p2, p3, ..] = head;
        let header_bytes = u16::from_le_bytes([h0, h1]);
        let bytes = u32::from_le_bytes([p0, p1, p2, p3]);
        let offset = offset + RECORD_HEADER_BYTES as u64;
        let length = usize::from(header_bytes) + bytes as usize;
        let mut content = world.drive_bytes(node, &path, offset, length);
        let is_intact = head.ends_with(&xxh3_64(&content).to_le_bytes());
        content.truncate(header_bytes.into());
        let payload = Piece {
            node,
            path,
            offset: offset + u64::from(header_bytes),
            bytes: bytes.into(),
            position: None,
            is_intact,
        };
        Record {
            kind,
            header: content,
            payload,
        }
    };
    let (live, durable) = (
        store.journal().live_positions(stream),
        store.journal().durable(),
    );
    let records = live.into_iter().filter(|at| *at < durable).map(read);
    records.filter(|it| it.payload.bytes > 0).collect()
}

/// The copies of each write log's records in journals, the oldest record of a log first.
pub(super) fn log_records(site: &Site) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    for (node, store) in stores(site) {
        for record in records(&site.world, node, &store, StreamTag::BLOBS) {
            // Family, disk, container index, writer, sequence.
            let name = record
                .header
                .get(..NAME_BYTES)
                .filter(|_| record.kind == PUT);
            if let Some(name) = name.filter(|name| name[16..20] == LOG_INDEX.0.to_le_bytes()) {
                let (writer, sequence) = name.split_last_chunk().expect("a whole name");
                let row = rows.entry((writer.to_vec(), u64::from_le_bytes(*sequence)));
                row.or_insert_with(|| Row::new(1))
                    .pieces
                    .push(record.payload);
            }
        }
    }
    rows.into_values().collect()
}

/// The first unit in an extent that is not intact, in words.
pub(super) fn rotten_unit(site: &Site) -> Option<String> {
    for (node, store) in stores(site) {
        if let Some(name) = store.damaged_blobs().first() {
            return Some(format!("node {node} has a damaged copy of blob {name}"));
        }
    }
    units(site).into_iter().find_map(|((name, number), row)| {
        let Piece { node, path, .. } = row.pieces.into_iter().find(|it| !it.is_intact)?;
        Some(format!(
            "row {number} of blob {name} is rotten in {path} of node {node}"
        ))
    })
}

/// The first live record of a blob or a Raft log that is not intact, in words.
pub(super) fn rotten_record(site: &Site) -> Option<String> {
    for (index, node) in site.cluster.nodes() {
        let logs = node
            .replicas()
            .into_iter()
            .map(|it| StreamTag::raft(it.group()));
        for stream in logs.chain([StreamTag::BLOBS]) {
            let stores = node.stores();
            let mut all = stores
                .iter()
                .flat_map(|it| records(&site.world, index, it, stream));
            if let Some(record) = all.find(|it| !it.payload.is_intact) {
                let Piece { path, offset, .. } = record.payload;
                return Some(format!(
                    "a live record of {stream:?} is rotten at {offset} in {path} of node {index}"
                ));
            }
        }
    }
    None
}
