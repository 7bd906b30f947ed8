//! One run's file: opening it, reading it in name order, and writing it.
//!
//! Invariants: a page is used only if it fits the checksum in its parent; a file gets a run's name only
//! after it was synced.
//! Does not: know which of its records still count.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Buf as _, Bytes};
use hedgerow_env::{BlobName, DiskError, Env, File, OpenMode, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use super::cache::Cache;
use super::format::{
    Builder, Head, POINTER_BYTES, Pointer, Root, TRAILER_BYTES, decode_head, decode_pointer,
    decode_tail, decode_trailer,
};
use crate::blocking_file::{self, Io};
use crate::codec::{narrow, wide};
use crate::descriptors;
use crate::extent::Summary;
use crate::uncached_file::UncachedFile;

/// A device may fail a read, or read wrong, what it holds well.
const READ_ATTEMPTS: usize = 4;
/// Bytes of one write.
const WRITE_BYTES: usize = 128 << 10;
/// A long merge syncs this often, so that no journal sync waits behind all of its dirty pages.
const SYNC_BYTES: u64 = 16 << 20;

/// Pages by run and offset.
pub(super) type PageCache = Mutex<Cache<(u64, u64), Bytes>>;

pub(super) fn pages(cache: &PageCache) -> MutexGuard<'_, Cache<(u64, u64), Bytes>> {
    cache.lock().expect("no panic under this lock")
}

/// A page cannot be read, or fails its checksum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Damaged;

/// An open run.
pub(super) struct Run {
    pub(super) number: u64,
    pub(super) path: String,
    pub(super) file_bytes: u64,
    pub(super) root: Root,
    env: Env,
    file: Arc<dyn File>,
    is_damaged: AtomicBool,
}

impl Run {
    /// The run in `path` with the segments that it lists; `None` if its tail is damaged.
    pub(super) async fn open(
        env: &Env,
        store: StoreId,
        number: u64,
        path: String,
    ) -> Result<Option<(Self, Vec<Summary>)>, DiskError> {
        let file = descriptors::open(env, &path, OpenMode::Existing).await?;
        let file_bytes = file.length().await?;
        for _ in 0..READ_ATTEMPTS {
            if let Some((root, segments)) = read_tail(&*file, store, file_bytes).await {
                let run = Self {
                    number,
                    path,
                    file_bytes,
                    root,
                    env: env.clone(),
                    file,
                    is_damaged: AtomicBool::new(false),
                };
                return Ok(Some((run, segments)));
            }
        }
        Ok(None)
    }

    /// The same run, with asynchronous reads that bypass the page cache.
    pub(super) fn uncached(&self) -> Self {
        Self {
            path: self.path.clone(),
            root: self.root.clone(),
            env: self.env.clone(),
            file: Arc::new(UncachedFile(Arc::clone(&self.file))),
            is_damaged: AtomicBool::new(false),
            ..*self
        }
    }

    /// Whether its file has a tail with which it could be opened.
    pub(super) async fn has_tail(&self, store: StoreId) -> bool {
        let tail = read_tail(&*self.file, store, self.file_bytes).await;
        tail.is_some()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// True the first time.
    pub(super) fn mark_damaged(&self) -> bool {
        !self.is_damaged.swap(true, Ordering::Relaxed)
    }

    async fn read_page(&self, pointer: Pointer, io: Io) -> Result<Bytes, Damaged> {
        for _ in 0..READ_ATTEMPTS {
            let file = match io {
                Io::Async => Ok(Arc::clone(&self.file)),
                Io::Blocking => blocking_file::open(&self.env, &self.path),
            };
            let Ok(file) = file else { continue };
            let read = file.read_at(pointer.offset, narrow(u64::from(pointer.bytes)));
            match read.await {
                Ok(page) if xxh3_64(&page) == pointer.checksum => return Ok(page),
                Ok(_) | Err(_) => {}
            }
        }
        Err(Damaged)
    }
}

async fn read_tail(file: &dyn File, store: StoreId, length: u64) -> Option<(Root, Vec<Summary>)> {
    let trailer_at = length.checked_sub(wide(TRAILER_BYTES))?;
    let trailer = file.read_at(trailer_at, TRAILER_BYTES).await.ok()?;
    let tail_at = trailer_at.checked_sub(decode_trailer(store, &trailer)?)?;
    decode_tail(&file.read_at(tail_at, narrow(length - tail_at)).await.ok()?)
}

/// Reads a run's records in order.
pub(super) struct Cursor<'a> {
    run: &'a Run,
    io: Io,
    /// None for a scan, which would flush it.
    cache: Option<&'a PageCache>,
    from: BlobName,
    /// The pointers not followed yet of each page from the root down.
    path: Vec<Bytes>,
    /// The rest of the present leaf.
    leaf: Bytes,
}

impl<'a> Cursor<'a> {
    /// Begins at the first record whose name is not below `from`.
    pub(super) fn new(run: &'a Run, from: BlobName, io: Io, cache: Option<&'a PageCache>) -> Self {
        Self {
            run,
            io,
            cache,
            from,
            path: vec![run.root.page.clone()],
            leaf: Bytes::new(),
        }
    }

    /// The present record; `None` at the end.
    pub(super) async fn peek(&mut self) -> Result<Option<Head>, Damaged> {
        loop {
            while !self.leaf.is_empty() {
                let head = decode_head(&self.leaf).ok_or(Damaged)?;
                if head.name >= self.from {
                    return Ok(Some(head));
                }
                self.leaf.advance(head.bytes);
            }
            let Some(pointer) = self.next_pointer() else {
                return Ok(None);
            };
            let page = self.page(pointer).await?;
            if self.path.len() == usize::from(self.run.root.height) {
                self.leaf = page;
            } else {
                self.path.push(page);
            }
        }
    }

    /// Moves past the record that [`Cursor::peek`] returned, and returns its bytes.
    pub(super) fn take(&mut self, head: Head) -> Bytes {
        self.leaf.split_to(head.bytes)
    }

    fn next_pointer(&mut self) -> Option<Pointer> {
        loop {
            let page = self.path.last_mut()?;
            let (pointers, _) = page.as_chunks::<POINTER_BYTES>();
            let is_before = |bytes: &[u8; POINTER_BYTES]| {
                decode_pointer(bytes).is_some_and(|pointer| pointer.last < self.from)
            };
            let at = pointers.partition_point(is_before);
            if let Some(pointer) = pointers.get(at).and_then(|bytes| decode_pointer(bytes)) {
                page.advance((at + 1) * POINTER_BYTES);
                return Some(pointer);
            }
            self.path.pop();
        }
    }

    async fn page(&self, pointer: Pointer) -> Result<Bytes, Damaged> {
        let Some(cache) = self.cache else {
            return self.run.read_page(pointer, self.io).await;
        };
        let key = (self.run.number, pointer.offset);
        if let Some(page) = pages(cache).get(key) {
            return Ok(page);
        }
        // What was read may be part of a larger buffer.
        let page = Bytes::copy_from_slice(&self.run.read_page(pointer, self.io).await?);
        pages(cache).insert(key, page.clone(), wide(page.len()));
        Ok(page)
    }
}

/// A run that is being written under a temporary name.
pub(super) struct RunWriter<'a> {
    env: &'a Env,
    path: &'a str,
    file: Arc<dyn File>,
    builder: Builder,
    synced_bytes: u64,
}

impl<'a> RunWriter<'a> {
    pub(super) async fn create(
        env: &'a Env,
        path: &'a str,
        page_bytes: usize,
    ) -> Result<Self, DiskError> {
        // A cancelled writer may have left one, with a write still in flight.
        remove_if_present(env, path).await?;
        Ok(Self {
            env,
            path,
            file: descriptors::open(env, path, OpenMode::Create).await?,
            builder: Builder::new(page_bytes),
            synced_bytes: 0,
        })
    }

    /// Adds a record; names must not descend.
    pub(super) async fn push(&mut self, name: BlobName, record: &[u8]) -> Result<(), DiskError> {
        self.builder.push(name, record);
        if self.builder.output_bytes() >= WRITE_BYTES {
            let end = self.write().await?;
            if end - self.synced_bytes >= SYNC_BYTES {
                self.file.sync().await?;
                self.synced_bytes = end;
            }
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<u64, DiskError> {
        let (offset, bytes) = self.builder.take_output();
        let end = offset + wide(bytes.len());
        self.file.write_at(offset, vec![bytes]).await?;
        Ok(end)
    }

    /// Syncs the run and renames it to `path`.
    pub(super) async fn finish(
        mut self,
        store: StoreId,
        segments: &[Summary],
        (number, path): (u64, String),
    ) -> Result<Run, DiskError> {
        let root = self.builder.finish(store, segments);
        let file_bytes = self.write().await?;
        self.file.sync().await?;
        self.env.disk().rename(self.path, &path).await?;
        Ok(Run {
            number,
            path,
            file_bytes,
            root,
            env: self.env.clone(),
            file: self.file,
            is_damaged: AtomicBool::new(false),
        })
    }
}

pub(super) async fn remove_if_present(env: &Env, path: &str) -> Result<(), DiskError> {
    match env.disk().remove(path).await {
        Err(DiskError::NotFound { .. }) => Ok(()),
        removed => removed,
    }
}
