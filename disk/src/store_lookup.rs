//! What a [`Store`] answers from its index.
//!
//! Most of the index is on disk. The asynchronous calls wait for its pages; the synchronous ones block
//! their thread for them, and are meant for tools, or to follow [`Store::load`].
//!
//! Invariant: a listing is never short for a failed read: it fails, or stops the pool.

use bytes::Bytes;
use hedgerow_env::{BlobName, ContainerId, DiskError, event};

use crate::blocking_file::{Io, complete};
use crate::index::{Entry, LAST_NAME, Location, successor};
use crate::store::{BLOBS_PAGE_MAX, Inner, ReadError, Store};

impl Inner {
    /// The entry of a blob that is to be read.
    pub(crate) async fn entry(&self, name: BlobName) -> Result<Entry, ReadError> {
        let entry = self.index.get(name, Io::Async).await;
        (entry.map_err(ReadError::Device)?).ok_or(ReadError::Missing(name))
    }
}

fn names_after(after: Option<BlobName>) -> Option<(BlobName, BlobName)> {
    let from = after.map_or(Some(BlobName::default()), successor)?;
    Some((from, LAST_NAME))
}

impl Store {
    /// The owner's header of a blob, if it is here. Synchronous calls that name it next find it in memory.
    ///
    /// # Errors
    /// Neither the index nor the segments can be read.
    pub async fn load(&self, name: BlobName) -> Result<Option<Bytes>, DiskError> {
        let entry = self.inner.index.get(name, Io::Async).await?;
        Ok(entry.map(|entry| entry.meta.header.clone()))
    }

    /// As [`Store::load`], blocking.
    ///
    /// # Errors
    /// See there.
    pub fn load_blocking(&self, name: BlobName) -> Result<Option<Bytes>, DiskError> {
        Ok(self.entry(name)?.map(|entry| entry.meta.header.clone()))
    }

    /// The next blobs after `after`, in name order, at most [`BLOBS_PAGE_MAX`].
    ///
    /// # Errors
    /// Neither the index nor the segments can be read.
    pub async fn list(
        &self,
        after: Option<BlobName>,
        limit: usize,
    ) -> Result<Vec<BlobName>, DiskError> {
        let Some(names) = names_after(after) else {
            return Ok(Vec::new());
        };
        let limit = limit.min(BLOBS_PAGE_MAX);
        self.inner.index.list(names, limit, Io::Async).await
    }

    /// The bytes that the index holds in memory, its caches included.
    #[must_use]
    pub fn index_memory_bytes(&self) -> u64 {
        self.inner.index.memory_bytes()
    }

    fn entry(&self, name: BlobName) -> Result<Option<Entry>, DiskError> {
        complete(self.inner.index.get(name, Io::Blocking))
    }

    /// For calls that cannot return an error, and must not deny a blob while the pool serves.
    fn or_stop<T: Default>(&self, read: Result<T, DiskError>) -> T {
        read.unwrap_or_else(|error| {
            let inner = &self.inner;
            event!(inner.env, Error, "disk", "{}: {error}", inner.directory);
            inner.journal.stop(&error.to_string());
            T::default()
        })
    }

    fn list_blocking(&self, names: (BlobName, BlobName), limit: usize) -> Vec<BlobName> {
        self.or_stop(complete(self.inner.index.list(names, limit, Io::Blocking)))
    }

    /// Whether the blob is here (perhaps damaged), or may be on a device that fails reads. May block.
    #[must_use]
    pub fn contains(&self, name: BlobName) -> bool {
        // The simulator asks this of every blob every second, and its reads would slow the node.
        let audited = self.inner.index().audited_contains(name);
        audited.unwrap_or_else(|| !matches!(self.entry(name), Ok(None)))
    }

    /// Whether the next open would find the blob as it is here now; none of one that is not here. May block.
    #[must_use]
    pub fn is_durable(&self, name: BlobName) -> Option<bool> {
        // What is not in the memtable is in a finished segment.
        let Ok(entry) = self.entry(name) else {
            return Some(true);
        };
        let Entry { meta, location } = entry?;
        Some(location != Location::Journal || meta.origin < self.inner.journal.durable())
    }

    /// The owner's header of a blob. May block.
    #[must_use]
    pub fn blob_header(&self, name: BlobName) -> Option<Bytes> {
        self.or_stop(self.load_blocking(name))
    }

    /// The payload's length of a blob. May block.
    #[must_use]
    pub fn blob_length(&self, name: BlobName) -> Option<u32> {
        Some(self.or_stop(self.entry(name))?.meta.payload_bytes)
    }

    /// As [`Store::byte_place`], of the payload's first byte.
    #[must_use]
    pub fn payload_place(&self, name: BlobName) -> Option<(String, u64)> {
        self.byte_place(name, 0)
    }

    /// The file that holds a blob's payload, and where in it the byte `at` of that lies, for whoever examines disks.
    /// Each 4 KiB of a payload lie together. None while it is in the journal, or when its copy is known to be
    /// damaged. May block.
    #[must_use]
    pub fn byte_place(&self, name: BlobName, at: u64) -> Option<(String, u64)> {
        let entry = self.entry(name).ok()??;
        match entry.location {
            Location::Extent(place) => self.inner.extents.payload_place(place, &entry.meta, at),
            Location::Journal | Location::Lost(_) => None,
        }
    }

    /// Every blob of a container, in name order. May block.
    #[must_use]
    pub fn blobs_of(&self, container: ContainerId) -> Vec<BlobName> {
        let names = [BlobName::default(), LAST_NAME].map(|name| BlobName { container, ..name });
        self.list_blocking(names.into(), usize::MAX)
    }

    /// As [`Store::list`], blocking.
    #[must_use]
    pub fn blobs(&self, after: Option<BlobName>, limit: usize) -> Vec<BlobName> {
        let list = |names| self.list_blocking(names, limit.min(BLOBS_PAGE_MAX));
        names_after(after).map(list).unwrap_or_default()
    }

    /// Every container with a blob here. May block.
    #[must_use]
    pub fn containers(&self) -> Vec<ContainerId> {
        let (mut found, mut after) = (Vec::new(), None);
        while let Some(BlobName { container, .. }) = self.blobs(after, 1).pop() {
            found.push(container);
            after = Some(BlobName {
                container,
                ..LAST_NAME
            });
        }
        found
    }
}
