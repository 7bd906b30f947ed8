//! An open file. Each call takes the cheapest way that cannot hold up the runtime: in place for a
//! read from the page cache, else the pool's ring, else a blocking thread.
//!
//! Invariants: while a directory's device is stalled, its calls go to blocking threads alone; a
//! misaligned write to a direct file is refused, also where the file system has no `O_DIRECT`.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hedgerow_env::{BlockingFile, BoxFuture, DIRECT_ALIGNMENT, DiskError, File};

use super::buffers::Buffer;
use super::calls::{self, Durability};
use super::device::Device;
use super::request::{COPY_IN_PLACE_BYTES_MAX, Request, Work};
use super::ring::Outcome;
use super::{blocking, failure, shutting_down, uncached};
use crate::codec::wide;
use crate::thread_shares::Share;

/// How a file uses the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caching {
    Cached,
    /// Bypasses it if the file system can.
    Direct,
    /// Opened as a direct file, but direct I/O is switched off.
    DirectDisabled,
}

pub(super) struct Handle {
    pub(super) file: std::fs::File,
    pub(super) device: Arc<Device>,
    path: String,
    share: Share,
    caching: Caching,
    /// Whether `O_DIRECT` is set.
    direct: AtomicBool,
    /// Cleared when the file system refuses `RWF_NOWAIT`.
    reads_in_place: AtomicBool,
}

impl Handle {
    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    pub(super) fn is_direct(&self) -> bool {
        self.direct.load(Ordering::Relaxed)
    }

    /// Goes on through the page cache. False if this file was never to bypass it.
    pub(super) fn stop_direct(&self) -> bool {
        let stopped = self.caching == Caching::Direct && calls::set_direct(&self.file, false);
        self.direct.fetch_and(!stopped, Ordering::Relaxed);
        stopped
    }

    /// Whether a read of `count` bytes met the end of the file. A direct read cannot go on from the
    /// middle of a block, and ends there for no other reason.
    pub(super) fn is_at_end(&self, count: usize) -> bool {
        count == 0 || (self.is_direct() && !count.is_multiple_of(DIRECT_ALIGNMENT))
    }

    fn fail(&self, operation: &'static str) -> impl FnOnce(io::Error) -> DiskError {
        move |error| failure(&self.path, operation, &error)
    }

    async fn read(self: &Arc<Self>, offset: u64, length: usize) -> io::Result<Bytes> {
        check_range(offset, length)?;
        if length == 0 {
            return Ok(Bytes::new());
        }
        if self.is_direct() {
            let skipped = usize::try_from(offset % wide(DIRECT_ALIGNMENT)).expect("below a block");
            let covering = (skipped + length).next_multiple_of(DIRECT_ALIGNMENT);
            let blocks = self.perform(|| Work::Read {
                offset: offset - wide(skipped),
                buffer: self.device.buffers.take(covering, DIRECT_ALIGNMENT),
            });
            let blocks = blocks.await?;
            return Ok(blocks.slice(skipped.min(blocks.len())..blocks.len().min(skipped + length)));
        }
        // A task whose reads all hit the cache would otherwise never yield.
        tokio::task::coop::consume_budget().await;
        let mut buffer = self.device.buffers.take(length, 1);
        if length <= COPY_IN_PLACE_BYTES_MAX {
            self.read_cached(offset, &mut buffer);
        }
        if buffer.is_full() {
            return Ok(buffer.freeze());
        }
        self.perform(|| Work::Read { offset, buffer }).await
    }

    /// Reads what the page cache has. Errors, and the end of the file, are left to the read that
    /// follows: Linux 5.9 and 5.10 report the end where a page is missing.
    fn read_cached(&self, offset: u64, buffer: &mut Buffer) {
        // A miss starts read-ahead, which waits once the queue of a hung device is full.
        if !self.reads_in_place.load(Ordering::Relaxed) || self.share.is_stalled() {
            return;
        }
        let read = calls::read_some(&self.file, offset, buffer, libc::RWF_NOWAIT);
        if read.is_err_and(|error| calls::is_unsupported(&error)) {
            self.reads_in_place.store(false, Ordering::Relaxed);
        }
    }

    /// It blocks.
    fn read_uncached(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        check_range(offset, length)?;
        let (buffers, direct_io) = (&self.device.buffers, self.device.direct_io);
        uncached::read(&self.file, buffers, direct_io, offset, length)
    }

    async fn write(
        self: &Arc<Self>,
        offset: u64,
        mut parts: Vec<Bytes>,
        durability: Durability,
    ) -> io::Result<()> {
        let length = calls::total_length(&parts);
        check_range(offset, length)?;
        let is_aligned = (offset | wide(length)).is_multiple_of(wide(DIRECT_ALIGNMENT));
        if self.caching != Caching::Cached && !is_aligned {
            return Err(io::Error::other(format!(
                "{length} bytes at {offset} are not aligned to {DIRECT_ALIGNMENT}"
            )));
        }
        if length == 0 {
            return Ok(());
        }
        parts.retain(|part| !part.is_empty());
        let written = self.perform(|| Work::Write {
            offset,
            parts: match self.is_direct() {
                true => self.device.buffers.align(parts),
                false => parts,
            },
            durability,
        });
        written.await.map(drop)
    }

    /// `work` is made once it has its turn, so that waiting calls hold no buffers of their own.
    async fn perform(self: &Arc<Self>, work: impl FnOnce() -> Work) -> io::Result<Bytes> {
        let turn = self.share.turn().await;
        let mut request = Request {
            file: Arc::clone(self),
            work: work(),
            _turn: turn,
        };
        if !self.share.is_stalled()
            && let Some(ring) = self.device.ring()
        {
            request = match ring.perform(request).await {
                Outcome::Done(request) => return Ok(request.finish()),
                Outcome::Failed(error) => return Err(error),
                Outcome::HandedBack(request) => request,
            };
        }
        let outcome = tokio::task::spawn_blocking(move || request.run()).await;
        outcome.unwrap_or_else(|_| Err(shutting_down()))
    }
}

/// File offsets are signed, and to the kernel -1 means the file's current position.
fn check_range(offset: u64, length: usize) -> io::Result<()> {
    match offset.checked_add(wide(length)).map(i64::try_from) {
        Some(Ok(_)) => Ok(()),
        _ => Err(io::Error::other(format!("offset {offset} is out of range"))),
    }
}

/// An open file.
pub(super) struct OsFile(pub(super) Arc<Handle>);

impl std::fmt::Debug for OsFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "OsFile({})", self.0.path)
    }
}

impl OsFile {
    /// It may block.
    pub(super) fn new(
        file: std::fs::File,
        path: String,
        (device, share): (Arc<Device>, Share),
        caching: Caching,
    ) -> Self {
        calls::skip_access_times(&file);
        let direct = caching == Caching::Direct && calls::set_direct(&file, true);
        Self(Arc::new(Handle {
            file,
            device,
            path,
            share,
            caching,
            direct: AtomicBool::new(direct),
            reads_in_place: AtomicBool::new(true),
        }))
    }

    fn run<T, J>(&self, operation: &'static str, job: J) -> BoxFuture<'static, Result<T, DiskError>>
    where
        T: Send + 'static,
        J: FnOnce(&Handle) -> io::Result<T> + Send + 'static,
    {
        let handle = Arc::clone(&self.0);
        Box::pin(async move {
            let (path, share) = (handle.path.clone(), handle.share.clone());
            blocking(share, path, operation, move || job(&handle)).await
        })
    }

    fn write(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
        durability: Durability,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        let handle = Arc::clone(&self.0);
        Box::pin(async move {
            let written = handle.write(offset, parts, durability).await;
            written.map_err(handle.fail("write"))
        })
    }
}

impl File for OsFile {
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        let handle = Arc::clone(&self.0);
        Box::pin(async move {
            let read = handle.read(offset, length).await;
            read.map_err(handle.fail("read"))
        })
    }

    fn read_uncached(
        &self,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.run("read", move |handle| handle.read_uncached(offset, length))
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        let evicting = self.run("evict", move |handle| {
            check_range(offset, length).map(|()| uncached::evict(&handle.file, offset, length))
        });
        Box::pin(async move { drop(evicting.await) })
    }

    fn write_at(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        self.write(offset, parts, Durability::Later)
    }

    fn sync(&self) -> BoxFuture<'static, Result<(), DiskError>> {
        let handle = Arc::clone(&self.0);
        Box::pin(async move {
            let synced = handle.perform(|| Work::Sync).await;
            synced.map(drop).map_err(handle.fail("sync"))
        })
    }

    fn write_durably(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> Result<BoxFuture<'static, Result<(), DiskError>>, Vec<Bytes>> {
        Ok(self.write(offset, parts, Durability::WithWrite))
    }

    fn resize(&self, length: u64) -> BoxFuture<'static, Result<(), DiskError>> {
        self.run("resize", move |handle| calls::resize(&handle.file, length))
    }

    fn length(&self) -> BoxFuture<'static, Result<u64, DiskError>> {
        self.run("length", |handle| Ok(handle.file.metadata()?.len()))
    }
}

impl BlockingFile for OsFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0
            .file
            .read_exact_at(buffer, offset)
            .map_err(self.0.fail("read"))
    }

    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let bytes = self.0.read_uncached(offset, buffer.len());
        let filled = bytes.and_then(|bytes| io::Read::read_exact(&mut &bytes[..], buffer));
        filled.map_err(self.0.fail("read"))
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let write = || self.0.file.write_all_at(data, offset);
        self.0.share.counted(write).map_err(self.0.fail("write"))
    }

    fn sync(&self) -> Result<(), DiskError> {
        let sync = || self.0.file.sync_data();
        self.0.share.counted(sync).map_err(self.0.fail("sync"))
    }

    fn resize(&self, length: u64) -> Result<(), DiskError> {
        let resize = || calls::resize(&self.0.file, length);
        self.0.share.counted(resize).map_err(self.0.fail("resize"))
    }

    fn length(&self) -> Result<u64, DiskError> {
        Ok(self.0.file.metadata().map_err(self.0.fail("length"))?.len())
    }
}
