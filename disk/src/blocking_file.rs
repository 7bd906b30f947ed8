//! Lets synchronous callers share code with asynchronous ones: a [`File`] whose futures are always ready.
//!
//! Does not: belong on the data path, where a blocked thread stalls other requests.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_env::{BlockingFile, BoxFuture, DiskError, Env, File, OpenMode};

/// How a caller waits for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Io {
    Async,
    /// The thread blocks, and the future is ready at its first poll: see [`complete`].
    Blocking,
}

/// The result of a call that was made with [`Io::Blocking`].
pub(crate) fn complete<T>(call: impl Future<Output = T>) -> T {
    call.now_or_never().expect("blocking calls do not wait")
}

/// Opens a file that exists.
pub(crate) fn open(env: &Env, path: &str) -> Result<Arc<dyn File>, DiskError> {
    let file = env.disk().open_blocking(path, OpenMode::Existing)?;
    Ok(Arc::new(Ready(file)))
}

struct Ready(Arc<dyn BlockingFile>);

impl Ready {
    fn read(
        &self,
        offset: u64,
        length: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<(), DiskError>,
    ) -> Result<Bytes, DiskError> {
        let left = self.0.length()?.saturating_sub(offset);
        let mut bytes = vec![0; length.min(crate::codec::narrow(left))];
        fill(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl File for Ready {
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        let fill = |bytes: &mut [u8]| self.0.read_at(offset, bytes);
        Box::pin(ready(self.read(offset, length, fill)))
    }

    fn read_uncached(
        &self,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        let fill = |bytes: &mut [u8]| self.0.read_uncached(offset, bytes);
        Box::pin(ready(self.read(offset, length, fill)))
    }

    fn write_at(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        Box::pin(ready(self.0.write_at(offset, &parts.concat())))
    }

    fn sync(&self) -> BoxFuture<'static, Result<(), DiskError>> {
        Box::pin(ready(self.0.sync()))
    }

    fn resize(&self, length: u64) -> BoxFuture<'static, Result<(), DiskError>> {
        Box::pin(ready(self.0.resize(length)))
    }

    fn length(&self) -> BoxFuture<'static, Result<u64, DiskError>> {
        Box::pin(ready(self.0.length()))
    }
}
