//! [`Spool`]: temporary files for what waits to be sent to another replica.
//!
//! Invariants: a file has no name, so its room comes back with its last [`Piece`], or with a crash; what is
//! read was verified; nothing is synced, and whoever meets a failure does without the spool.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{Env, File, OpenMode};
use xxhash_rust::xxh3::xxh3_64;

/// A new file begins after so many bytes, so that the oldest pieces can be freed.
const FILE_BYTES: u64 = 32 << 20;

/// Appends pieces.
pub(crate) struct Spool {
    env: Env,
    directory: String,
    /// The name that each file has for a moment. A start removes it, as a state that nobody owns.
    name: String,
    open: Option<(Arc<dyn File>, u64)>,
}

/// Bytes in a spool.
#[derive(Clone)]
pub(crate) struct Piece {
    file: Arc<dyn File>,
    offset: u64,
    length: usize,
    checksum: u64,
}

impl Spool {
    /// `owner` tells it from the other spools in `directory`.
    pub(crate) fn new(env: &Env, directory: &str, owner: &str) -> Self {
        Self {
            env: env.clone(),
            directory: directory.to_owned(),
            name: format!("spool-{owner}.state"),
            open: None,
        }
    }

    /// Lets the open file go with its pieces.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    pub(crate) async fn append(&mut self, bytes: Bytes) -> io::Result<Piece> {
        let (file, offset) = match self.open.take().filter(|(_, end)| *end < FILE_BYTES) {
            Some(open) => open,
            None => (self.create().await?, 0),
        };
        let (length, checksum) = (bytes.len(), xxh3_64(&bytes));
        (file.write_at(offset, vec![bytes]).await).map_err(io::Error::other)?;
        self.open = Some((Arc::clone(&file), offset + length as u64));
        Ok(Piece {
            file,
            offset,
            length,
            checksum,
        })
    }

    async fn create(&self) -> io::Result<Arc<dyn File>> {
        let (disk, path) = (
            self.env.disk_handle(),
            format!("{}/{}", self.directory, self.name),
        );
        let free_bytes = disk.free_bytes(&self.directory).await;
        if free_bytes.map_err(io::Error::other)? < 4 * FILE_BYTES {
            return Err(io::Error::other("the file system is nearly full"));
        }
        let file = (disk.open(&path, OpenMode::Create).await).map_err(io::Error::other)?;
        disk.remove(&path).await.map_err(io::Error::other)?;
        Ok(file)
    }
}

impl Piece {
    pub(crate) fn bytes(&self) -> u64 {
        self.length as u64
    }

    pub(crate) async fn read(&self) -> io::Result<Bytes> {
        let read = self.file.read_at(self.offset, self.length).await;
        let bytes = read.map_err(io::Error::other)?;
        match xxh3_64(&bytes) == self.checksum {
            true => Ok(bytes),
            false => Err(io::Error::other("a temporary file is damaged")),
        }
    }
}
