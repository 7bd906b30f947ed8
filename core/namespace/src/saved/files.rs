//! [`ShareWalk`]: a file of a saved share, or a folder and all that is below it.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    MalformedRows, SavedContents, SavedEntry, SavedFile, SavedInode, SavedRows, SavedRun, get, scan,
};
use crate::files::format::keys::{ChunkId, Key};
use crate::files::format::rows::{BLOCK_BYTES_MIN, Format, Inode, Name, Row};
use crate::files::{FILE_BYTES_MAX, FileHandle, FileKind};

/// Returns a folder before its entries. It follows no symbolic link.
pub struct ShareWalk<'a, R> {
    rows: &'a R,
    format: Format,
    /// Paths and inodes; the last is next.
    waiting: Vec<(Vec<Bytes>, u64)>,
    folders: BTreeSet<u64>,
}

impl<'a, R: SavedRows> ShareWalk<'a, R> {
    /// The walk from `path`, which is relative to the share's root. `None` if there is no such file.
    ///
    /// # Errors
    /// Those of `rows`, or the rows are malformed.
    pub async fn new(rows: &'a R, path: &[u8]) -> Result<Option<Self>, R::Error> {
        let mut walk = Self {
            rows,
            format: Format::default(),
            waiting: Vec::new(),
            folders: BTreeSet::new(),
        };
        if let Some(Row::Format(format)) = walk.row(Key::Format).await? {
            walk.format = format;
        }
        if walk.format.block_bytes < BLOCK_BYTES_MIN {
            return Err(MalformedRows::of("the share's block size is too small").into());
        }
        let names = path.split(|byte| *byte == b'/');
        let names = names.filter(|name| !matches!(*name, b"" | b"."));
        let (path, mut number) = (
            Vec::from_iter(names.map(Bytes::copy_from_slice)),
            FileHandle::ROOT_INODE,
        );
        for wanted in &path {
            let key = Key::Names(number, walk.format.hash(number, wanted));
            let Some(Row::Names(names)) = walk.row(key).await? else {
                return Ok(None);
            };
            match names.iter().find(|name| name.name == wanted) {
                Some(name) => number = name.inode,
                None => return Ok(None),
            }
        }
        match path.is_empty() {
            true => walk.enter(&path, number).await?,
            false => walk.waiting.push((path, number)),
        }
        Ok(Some(walk))
    }

    /// `None` at the end.
    ///
    /// # Errors
    /// As [`ShareWalk::new`].
    pub async fn next(&mut self) -> Result<Option<SavedEntry>, R::Error> {
        let Some((path, number)) = self.waiting.pop() else {
            return Ok(None);
        };
        let lacks = |what: &str| MalformedRows(format!("file {number} has no {what}"));
        let Some(Row::Inode(inode)) = self.row(Key::Inode(number)).await? else {
            return Err(lacks("inode").into());
        };
        let contents = match inode.kind {
            FileKind::Regular => SavedContents::File(self.file(number, inode.size).await?),
            FileKind::Directory => {
                self.enter(&path, number).await?;
                SavedContents::Folder
            }
            FileKind::Symlink => match self.row(Key::Target(number)).await? {
                Some(Row::Target(target)) => SavedContents::Link(target),
                _ => return Err(lacks("target").into()),
            },
            _ => SavedContents::Special,
        };
        Ok(Some(SavedEntry {
            path,
            contents,
            modified: inode.mtime,
            inode: Some(self.inode(number, &inode).await?),
        }))
    }

    async fn row(&self, key: Key) -> Result<Option<Row>, R::Error> {
        let key = key.encode();
        let Some(value) = get(self.rows, 0, &key).await? else {
            return Ok(None);
        };
        Ok(Some(Row::read(&key, &value).map_err(MalformedRows::of)?.1))
    }

    /// All rows of the table and the inode of `any`.
    async fn rows_like(&self, any: Key) -> Result<Vec<(Key, Row)>, R::Error> {
        let rows = scan(self.rows, 0, &any.encode()[..Key::INODE_PREFIX_BYTES]).await?;
        let read = rows.iter().map(|(key, value)| Row::read(key, value));
        Ok(read.collect::<Result<_, _>>().map_err(MalformedRows::of)?)
    }

    async fn enter(&mut self, path: &[Bytes], folder: u64) -> Result<(), R::Error> {
        if !self.folders.insert(folder) {
            return Err(MalformedRows(format!("folder {folder} has several names")).into());
        }
        let mut entries = Vec::<Name>::new();
        for (_, row) in self.rows_like(Key::Names(folder, 0)).await? {
            if let Row::Names(names) = row {
                entries.extend(names);
            }
        }
        // The order of creation is that of the other rows, and of the data.
        entries.sort_by_key(|name| std::cmp::Reverse(name.inode));
        let waiting = |name: Name| ([path, &[name.name]].concat(), name.inode);
        self.waiting.extend(entries.into_iter().map(waiting));
        Ok(())
    }

    async fn inode(&self, number: u64, inode: &Inode) -> Result<SavedInode, R::Error> {
        let mut xattrs = Vec::new();
        if inode.xattr_bytes() > 0
            && let Some(Row::Xattrs(all)) = self.row(Key::Xattrs(number)).await?
        {
            xattrs = all;
        }
        Ok(SavedInode {
            linked_as: (inode.links > 1 && !inode.is_directory()).then_some(number),
            mode: inode.mode,
            owner: (inode.uid, inode.gid),
            xattrs,
        })
    }

    async fn file(&self, inode: u64, size: u64) -> Result<SavedFile, R::Error> {
        if size > FILE_BYTES_MAX {
            return Err(MalformedRows(format!("file {inode} is too large")).into());
        }
        let (block_bytes, mut runs) = (self.format.block_bytes, Vec::new());
        for row in self.rows_like(Key::Chunk(ChunkId::at(inode, 0))).await? {
            let (Key::Chunk(id), Row::Chunk(chunk)) = row else {
                continue;
            };
            let start = id.range().start;
            for blocks in chunk.blocks.runs(0..id.bytes() / block_bytes, true) {
                let (first, end) = (blocks.start * block_bytes, blocks.end * block_bytes);
                runs.push(SavedRun {
                    range: start + first..size.min(start + end),
                    address: chunk.address.saturating_add(first),
                });
            }
        }
        // A truncated file keeps the blocks beyond its size until they are trimmed.
        runs.retain(|run| !run.range.is_empty());
        let seal = None;
        Ok(SavedFile { size, runs, seal })
    }
}
