//! [`Volume`]: a disk, snapshot, bucket or share of the workload, what it may hold, and its I/O.
//!
//! Invariant: contents are a function of a tag, so a read tells which write it shows.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{
    Attributes, DeleteObject, OBJECT_PIECE_BYTES, ObjectError, ObjectRange, Precondition,
    VersionChoice,
};
use hedgerow_proxy::IoError;

use super::{SECOND, Site, share};
use crate::world::NodeIndex;

pub(super) const BLOCK_BYTES: usize = 4096;
/// The least that a recovery can take from one write or another.
const SECTOR_BYTES: usize = 512;
/// Neighbours within a container.
pub(super) const RUN: usize = 8;
/// The tag of zeros, and of an object that is not there.
pub(super) const NOTHING: u64 = 0;
/// What a read makes of a range that is lost.
pub(super) const LOST: u64 = u64::MAX;
/// The bucket's name.
pub(super) const BUCKET: &str = "photos";

/// Some blocks that are always written together, an object or a file.
#[derive(Debug, Clone)]
pub(super) struct Cell {
    /// The last acknowledged tag, and the later ones of unknown outcome.
    pub(super) possible: BTreeSet<u64>,
    /// Every tag that it may ever have had.
    pub(super) ever: BTreeSet<u64>,
}

impl Cell {
    pub(super) fn note(&mut self, tag: u64, is_acknowledged: bool) {
        if is_acknowledged {
            self.possible.clear();
        }
        self.possible.insert(tag);
        self.ever.insert(tag);
    }
}

/// A disk, a snapshot, the bucket or the share.
#[derive(Debug, Clone)]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) snapshot: Option<String>,
    pub(super) is_clone: bool,
    /// Whether each node that the cluster began with has a copy.
    pub(super) is_everywhere: bool,
    /// So many lost nodes leave a copy, or enough fragments, of all its data.
    pub(super) tolerated_losses: usize,
    /// Its creation or its deletion has an unknown outcome.
    pub(super) is_in_doubt: bool,
    /// It was written until the disaster, so the survivors may not have caught up with it.
    pub(super) is_busy: bool,
    pub(super) container_bytes: u64,
    pub(super) cell_bytes: usize,
    /// Whether all sectors of a cell differ, and all are read. Otherwise a cell repeats one block.
    is_varied: bool,
    pub(super) cells: Vec<Cell>,
}

impl Volume {
    /// A blank volume of so many `cells` of one block.
    pub(super) fn new(site: &Site, name: &str, cells: usize) -> Self {
        let blank = Cell {
            possible: [NOTHING].into(),
            ever: [NOTHING].into(),
        };
        Self {
            name: name.into(),
            snapshot: None,
            is_clone: false,
            is_everywhere: false,
            tolerated_losses: 0,
            is_in_doubt: false,
            is_busy: false,
            container_bytes: 0,
            cell_bytes: BLOCK_BYTES,
            is_varied: site.disaster.variety.is_some(),
            cells: vec![blank; cells],
        }
    }

    pub(super) fn label(&self) -> String {
        (self.snapshot.iter()).fold(self.name.clone(), |disk, name| format!("{disk}@{name}"))
    }

    pub(super) fn is_bucket(&self) -> bool {
        self.name == BUCKET
    }

    fn is_share(&self) -> bool {
        self.name == share::NAME
    }

    /// Whether its cells are objects or files, whose place only rows tell.
    pub(super) fn has_names(&self) -> bool {
        self.is_bucket() || self.is_share()
    }

    /// `cell` as a user would name it.
    pub(super) fn place(&self, cell: usize) -> String {
        let (label, Range { start, end }) = (self.label(), self.span(cell));
        match (self.is_bucket(), self.is_share()) {
            (true, _) => format!("object {cell} of bucket {label}"),
            (_, true) => format!("file {cell} of share {label}"),
            _ => format!("the range from byte {start} to {end} of disk {label}"),
        }
    }

    /// Where a write to `cell` begins.
    pub(super) fn start(&self, cell: usize) -> u64 {
        (cell / RUN) as u64 * self.container_bytes + (cell % RUN * self.cell_bytes) as u64
    }

    /// The bytes of `cell` that are read.
    pub(super) fn span(&self, cell: usize) -> Range<u64> {
        let (skipped, length) = match self.is_varied {
            true => (0, self.cell_bytes),
            false => (cell * 13 * BLOCK_BYTES % self.cell_bytes, BLOCK_BYTES),
        };
        let first = self.start(cell) + skipped as u64;
        first..first + length as u64
    }

    /// What the write `tag` puts into one cell. The varied contents of even tags are compressible.
    pub(super) fn contents(&self, tag: u64) -> Vec<u8> {
        let blocks = 1 + usize::try_from(tag % 12).expect("small");
        let (length, repeats) = match (self.is_bucket(), self.is_varied) {
            (true, _) if tag == NOTHING => (0, 1),
            (true, true) if tag.is_multiple_of(11) => (OBJECT_PIECE_BYTES + blocks * 1001, 1),
            (true, true) => (blocks.pow(4) * 7, 1),
            (true, false) => (blocks * BLOCK_BYTES, 1),
            (false, true) => (self.cell_bytes, 1),
            (false, false) => (BLOCK_BYTES, self.cell_bytes / BLOCK_BYTES),
        };
        let mut bytes = vec![0; length];
        if tag != NOTHING {
            Random::from_seed(tag).fill(&mut bytes);
        }
        if self.is_varied && tag.is_multiple_of(2) {
            for sector in bytes.as_chunks_mut::<SECTOR_BYTES>().0 {
                sector[SECTOR_BYTES / 2..].fill(0);
            }
        }
        bytes.repeat(repeats)
    }

    /// The writes that the sectors of `data` come from. `None` if one was never written there.
    fn tags_in(&self, cell: usize, data: &[u8]) -> Option<BTreeSet<u64>> {
        let mut newest_first = self.cells[cell].ever.iter().rev().copied();
        if self.is_bucket() {
            let tag = newest_first.find(|tag| self.contents(*tag) == data)?;
            return Some([tag].into());
        }
        let (mut tags, mut left) = (BTreeSet::new(), Vec::new());
        left.extend(data.chunks(SECTOR_BYTES).enumerate());
        while !left.is_empty() {
            let (tag, before) = (newest_first.next()?, left.len());
            let written = self.contents(tag);
            left.retain(|(at, sector)| !written[at * SECTOR_BYTES..].starts_with(sector));
            tags.extend((left.len() < before).then_some(tag));
        }
        Some(tags)
    }

    /// The tags that `cell` shows through `node`: `Ok(None)` for contents that were never written there.
    pub(super) async fn read(
        &self,
        site: &Site,
        node: NodeIndex,
        cell: usize,
    ) -> Result<Option<BTreeSet<u64>>, String> {
        let (name, span, is_bucket) = (self.name.clone(), self.span(cell), self.is_bucket());
        let length = u32::try_from(span.end - span.start).expect("a cell is small");
        let data = if let Some(snapshot) = &self.snapshot {
            let client = site.client(&[node]);
            let found = client.find_snapshot(&name, snapshot).await.map_err(text)?;
            match client.read_snapshot(&found, span.start, length).await {
                Err(error) if error.message.contains("it is lost") => None,
                read => Some(read.map_err(text)?.to_vec()),
            }
        } else {
            let read = move |node| async move {
                match is_bucket {
                    true => get(&node, cell).await,
                    false if name == share::NAME => share::read(&node, cell, length).await,
                    false => read(&node, &name, span).await,
                }
            };
            site.on((node, 60 * SECOND), read)
                .await
                .ok_or("no answer")??
        };
        Ok(match data {
            None => Some([LOST].into()),
            Some(data) => self.tags_in(cell, &data),
        })
    }

    /// Gives the cells from `first` on these tags, in one operation.
    pub(super) async fn write(
        &mut self,
        site: &Site,
        node: NodeIndex,
        first: usize,
        tags: Vec<u64>,
    ) -> Result<(), String> {
        let (name, offset, is_bucket) = (self.name.clone(), self.start(first), self.is_bucket());
        let data = Vec::from_iter(tags.iter().map(|tag| self.contents(*tag))).concat();
        let tag = tags[0];
        let work = move |node| async move {
            match is_bucket {
                true => put(&node, first, &data).await.map_err(text),
                false if name == share::NAME => {
                    share::write(&node, first, (tag != NOTHING).then_some(data)).await
                }
                false => write(&node, &name, offset, tag, data.into()).await,
            }
        };
        let outcome = site.on((node, 60 * SECOND), work).await;
        let outcome = outcome.unwrap_or_else(|| Err("no answer".into()));
        for (cell, tag) in self.cells[first..].iter_mut().zip(tags) {
            cell.note(tag, outcome.is_ok());
        }
        outcome
    }

    /// Gives these cells these tags, fast enough to open a write log, and keeps the disk attached.
    pub(super) async fn keep_busy(
        &mut self,
        site: &Site,
        node: NodeIndex,
        writes: &[(usize, u64)],
    ) {
        let encode = |&(cell, tag): &(usize, u64)| (self.start(cell), self.contents(tag), tag);
        let (name, own) = (self.name.clone(), Vec::from_iter(writes.iter().map(encode)));
        let work = move |node: Node| async move {
            let disk = node.proxy()?.attach(&name).await.ok()?;
            let mut acknowledged = 0;
            for (offset, data, tag) in own {
                node.env().sleep(SECOND / 10).await;
                if (disk.write(offset, data.into(), OperationTag(tag)).await).is_err() {
                    break;
                }
                acknowledged += 1;
            }
            node.env().spawn("holder", async move {
                let _attached = disk;
                std::future::pending::<()>().await;
            });
            Some(acknowledged)
        };
        let acknowledged: Option<usize> = site.on((node, 20 * SECOND), work).await.flatten();
        for (at, &(cell, tag)) in writes.iter().enumerate() {
            self.cells[cell].note(tag, at < acknowledged.unwrap_or(0));
        }
        self.mark_busy();
    }

    /// It is written until the disaster.
    pub(super) fn mark_busy(&mut self) {
        (self.is_busy, self.is_everywhere) = (true, false);
        // A write is acknowledged before its last copy is made.
        self.tolerated_losses = self.tolerated_losses.min(1);
    }
}

pub(super) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// `None` if any part of `span` is lost.
async fn read(node: &Node, name: &str, span: Range<u64>) -> Result<Option<Vec<u8>>, String> {
    let proxy = node.proxy().ok_or("no proxy runs")?;
    let disk = proxy.attach(name).await.map_err(text)?;
    let read = disk.read(span.start, span.end - span.start).await;
    drop(proxy.detach(&disk).await);
    match read {
        Err(IoError::Damaged(cause)) if cause.contains("it is lost") => Ok(None),
        read => Ok(Some(read.map_err(text)?.to_vec())),
    }
}

async fn write(node: &Node, name: &str, offset: u64, tag: u64, data: Bytes) -> Result<(), String> {
    let proxy = node.proxy().ok_or("no proxy runs")?;
    let disk = proxy.attach(name).await.map_err(text)?;
    let written = match tag {
        NOTHING => disk.zero(offset, data.len() as u64, OperationTag(1)).await,
        tag => disk.write(offset, data, OperationTag(tag)).await,
    };
    drop(proxy.detach(&disk).await);
    written.map_err(text)
}

/// Empty if there is no such object, and `None` if it is damaged.
async fn get(node: &Node, cell: usize) -> Result<Option<Vec<u8>>, String> {
    let get = async {
        let (bucket, key) = (node.objects().bucket(BUCKET).await?, cell.to_string());
        let mut download = bucket
            .get(&key, VersionChoice::Current, ObjectRange::All)
            .await?;
        let mut data = Vec::new();
        while let Some(piece) = download.next().await? {
            data.extend_from_slice(&piece);
        }
        Ok(data)
    };
    match get.await {
        Err(ObjectError::NoSuchKey) => Ok(Some(Vec::new())),
        Err(ObjectError::Damaged(_)) => Ok(None),
        got => got.map(Some).map_err(text),
    }
}

/// Deletes the object if `data` is empty.
async fn put(node: &Node, cell: usize, data: &[u8]) -> Result<(), ObjectError> {
    let (bucket, key) = (node.objects().bucket(BUCKET).await?, cell.to_string());
    if data.is_empty() {
        let deletion = DeleteObject {
            key,
            ..DeleteObject::default()
        };
        return bucket.delete(deletion).await.map(drop);
    }
    let mut staging = bucket.stage(Some(data.len() as u64))?;
    staging.write(data).await?;
    let (body, attributes) = (staging.finish().await?, Attributes::default());
    (bucket
        .put(&key, body, attributes, Precondition::default())
        .await)
        .map(drop)
}
