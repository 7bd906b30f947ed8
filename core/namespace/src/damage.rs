//! [`NameSearch`]: which files of a share, or objects of a bucket, have bytes in some ranges of its disk.
//! Pure: the caller reads the rows that it asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hedgerow_protocol::RowPage;

use crate::files::FileKind;
use crate::files::format::keys::Key;
use crate::files::format::rows::Row;
use crate::format::keys::{self, Table};
use crate::format::records::{Body, Extent, PartRecord, Version, read};

/// The inode of a share's root.
const ROOT: u64 = 1;
/// No path has more directories; rows that were read at different times may form a circle.
const DEPTH_MAX: usize = 2048;

/// A search through the rows, one table of one partition at a time.
#[derive(Debug)]
pub struct NameSearch {
    /// Ascending and disjoint.
    ranges: Vec<Range<u64>>,
    is_share: bool,
    /// Each partition with the first key that is still to be read, whose first byte is the table's.
    scans: Vec<(u32, Bytes)>,
    /// The prefixes of the parts of damaged uploads.
    uploads: BTreeSet<Bytes>,
    keys: BTreeSet<String>,
    block_bytes: u64,
    inodes: BTreeSet<u64>,
    /// The parent and name of every directory.
    directories: BTreeMap<u64, (u64, Bytes)>,
    /// Those of the damaged files.
    files: Vec<(u64, Bytes)>,
}

impl NameSearch {
    /// In a bucket with so many `partitions`, or else in a share. `ranges` ascend.
    #[must_use]
    pub fn new(ranges: Vec<Range<u64>>, partitions: Option<u16>) -> Self {
        let tables = |partition| [Table::Part, Table::Version].map(|it| (partition, it.prefix()));
        let mut scans: Vec<_> = match partitions {
            Some(count) => (0..count.into()).flat_map(tables).collect(),
            // The format, the chunks, the names.
            None => [b"f", b"c", b"e"]
                .map(|it| (0, Bytes::from_static(it)))
                .into(),
        };
        scans.reverse();
        Self {
            ranges,
            is_share: partitions.is_none(),
            scans,
            uploads: BTreeSet::new(),
            keys: BTreeSet::new(),
            block_bytes: 0,
            inodes: BTreeSet::new(),
            directories: BTreeMap::new(),
            files: Vec::new(),
        }
    }

    /// The partition and the first key of the page that it needs; `None` when it has ended.
    #[must_use]
    pub fn wanted(&self) -> Option<(u32, Bytes)> {
        self.scans.last().cloned()
    }

    /// Takes that page, with its values unsealed.
    ///
    /// # Errors
    /// A row is malformed.
    pub fn take(&mut self, page: &RowPage) -> Result<(), String> {
        let Some((partition, from)) = self.scans.pop() else {
            return Ok(());
        };
        let is_of_table = |key: &Bytes| key.first() == from.first();
        for (key, value) in page.rows.iter().filter(|(key, _)| is_of_table(key)) {
            match self.is_share {
                true => self.take_of_share(key, value)?,
                false => self
                    .take_of_bucket(key, value)
                    .map_err(|it| it.to_string())?,
            }
        }
        let next = page.next.clone().filter(is_of_table);
        self.scans.extend(next.map(|next| (partition, next)));
        Ok(())
    }

    fn touches(&self, range: Range<u64>) -> bool {
        let first = self.ranges.partition_point(|it| it.end <= range.start);
        self.ranges
            .get(first)
            .is_some_and(|it| it.start < range.end)
    }

    fn take_of_bucket(
        &mut self,
        key: &Bytes,
        value: &[u8],
    ) -> Result<(), hedgerow_protocol::ObjectError> {
        let touches = |extents: &[Extent]| extents.iter().any(|it| self.touches(it.range()));
        if Table::Part.holds(key) {
            if touches(&read::<PartRecord>(value)?.extents) {
                (self.uploads).insert(key.slice(..key.len().saturating_sub(size_of::<u32>())));
            }
            return Ok(());
        }
        let is_damaged = match read::<Version>(value)?.body {
            Body::Marker => false,
            Body::Extents(extents) => touches(&extents),
            Body::Parts { upload, .. } => self.uploads.contains(&keys::parts_of(upload)),
        };
        self.keys
            .extend(keys::object_key(key).filter(|_| is_damaged));
        Ok(())
    }

    fn take_of_share(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        match Row::read(key, value).map_err(|error| error.to_string())? {
            (_, Row::Format(format)) => self.block_bytes = format.block_bytes,
            (Key::Chunk(id), Row::Chunk(chunk)) => {
                let address = |block: u64| chunk.address + block * self.block_bytes;
                let runs = chunk.blocks.runs(0..chunk.blocks.end(), true);
                if runs
                    .iter()
                    .any(|run| self.touches(address(run.start)..address(run.end)))
                {
                    self.inodes.insert(id.inode);
                }
            }
            (Key::Names(parent, _), Row::Names(names)) => {
                for name in names {
                    if name.kind == FileKind::Directory {
                        self.directories.insert(name.inode, (parent, name.name));
                    } else if self.inodes.contains(&name.inode) {
                        self.files.push((parent, name.name));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The keys of the objects with a damaged version, or the paths of the damaged files. Sorted.
    #[must_use]
    pub fn names(mut self) -> Vec<String> {
        for file in &self.files {
            let parent = |(parent, _): &&(u64, Bytes)| self.directories.get(parent);
            let parts = Vec::from_iter(std::iter::successors(Some(file), parent).take(DEPTH_MAX));
            let is_whole = parts.last().is_some_and(|(parent, _)| *parent == ROOT);
            let names = parts.iter().rev().map(|it| String::from_utf8_lossy(&it.1));
            let path = Vec::from_iter(names).join("/");
            (self.keys).insert(format!("{}/{path}", if is_whole { "" } else { "..." }));
        }
        self.keys.into_iter().collect()
    }
}
