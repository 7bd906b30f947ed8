//! [`AlignedFile`]: makes a simulated or test file as strict as one opened with `O_DIRECT`.
//!
//! Invariant: a misaligned write panics. An error would pass for a failing device, which tests tolerate.
//! Does not: run in production, where the kernel checks.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, DIRECT_ALIGNMENT, DiskError, File};

use crate::codec::wide;

type Opening = BoxFuture<'static, Result<Arc<dyn File>, DiskError>>;

/// A file that asserts the alignment of its writes.
pub struct AlignedFile(Arc<dyn File>);

impl AlignedFile {
    /// Wraps the file that `opening` yields.
    pub fn wrap(opening: Opening) -> Opening {
        Box::pin(async move { Ok(Arc::new(Self(opening.await?)) as Arc<dyn File>) })
    }
}

fn check(offset: u64, parts: &[Bytes]) {
    let length: usize = parts.iter().map(Bytes::len).sum();
    assert!(
        offset.is_multiple_of(wide(DIRECT_ALIGNMENT)) && length.is_multiple_of(DIRECT_ALIGNMENT),
        "misaligned direct write of {length} bytes at {offset}"
    );
}

impl File for AlignedFile {
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.0.read_at(offset, length)
    }

    fn read_uncached(
        &self,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.0.read_uncached(offset, length)
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        self.0.evict(offset, length)
    }

    fn write_at(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        check(offset, &parts);
        self.0.write_at(offset, parts)
    }

    fn sync(&self) -> BoxFuture<'static, Result<(), DiskError>> {
        self.0.sync()
    }

    fn write_durably(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> Result<BoxFuture<'static, Result<(), DiskError>>, Vec<Bytes>> {
        check(offset, &parts);
        self.0.write_durably(offset, parts)
    }

    fn resize(&self, length: u64) -> BoxFuture<'static, Result<(), DiskError>> {
        self.0.resize(length)
    }

    fn length(&self) -> BoxFuture<'static, Result<u64, DiskError>> {
        self.0.length()
    }
}
