//! [`UncachedFile`]: lets a check use the code that opens a pool, with every read going to the drive.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, DiskError, File};

type Call<T> = BoxFuture<'static, Result<T, DiskError>>;

/// A file whose reads all bypass the page cache.
pub(crate) struct UncachedFile(pub(crate) Arc<dyn File>);

impl File for UncachedFile {
    fn read_at(&self, offset: u64, length: usize) -> Call<Bytes> {
        self.0.read_uncached(offset, length)
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        self.0.evict(offset, length)
    }

    fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Call<()> {
        self.0.write_at(offset, parts)
    }

    fn sync(&self) -> Call<()> {
        self.0.sync()
    }

    fn resize(&self, length: u64) -> Call<()> {
        self.0.resize(length)
    }

    fn length(&self) -> Call<u64> {
        self.0.length()
    }
}
