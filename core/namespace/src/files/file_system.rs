//! [`FileSystem`]: a share at its holder, for the length of one attachment.
//!
//! This file has what concerns the share as a whole; `operations` has the requests on files.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::PARTITIONS_MAX;
use hedgerow_proxy::VirtualDisk;

use super::disk::Attached;
use super::format::keys::Key;
use super::format::rows::{NAME_COST_BYTES, Row};
use super::holder::{Holder, LIVE, Setup};
use super::{
    FileCaches, FileCounters, FileError, FileHandle, InUse, RECORD_BYTES_MAX, ShareHost,
    ShareUsage, Statistics,
};

/// A share at its holder. Its tasks end with the attachment.
///
/// Every future may be dropped at any point: a change that has begun runs to its end. Every request
/// may fail with any [`FileError`] that POSIX would give, or that concerns the share as a whole.
#[derive(Clone)]
pub struct FileSystem(pub(super) Arc<Holder>);

/// See [`FileSystem::keep_open`].
pub struct OpenFile {
    share: InUse,
    /// Unless it is in a snapshot, and so cannot be removed.
    number: Option<u64>,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.share.0.release(number);
        }
    }
}

impl FileSystem {
    /// Begins to serve the share `disk`: 1 EiB of addresses, as a bucket, with rows in partition 0.
    /// A disk without rows is an empty share, whose root belongs to user 0 and has mode 1777.
    pub fn start(
        env: Env,
        disk: VirtualDisk,
        is_read_only: bool,
        host: Arc<dyn ShareHost>,
        caches: &FileCaches,
    ) -> Self {
        let record = disk.record();
        let setup = Setup {
            share: record.disk,
            epoch: host.epoch(),
            name: record.name.clone(),
            block_bytes: record.policy.block_size.into(),
            addresses: u64::from(PARTITIONS_MAX) * record.container_bytes..record.size_bytes,
            is_read_only,
        };
        if is_read_only {
            disk.set_read_only();
        }
        Self(Holder::start(
            env,
            setup,
            Box::new(Attached(disk)),
            host,
            caches,
        ))
    }

    /// The root directory.
    #[must_use]
    pub fn root(&self) -> FileHandle {
        FileHandle::root_in(self.0.setup.share, self.0.setup.epoch)
    }

    /// Whether the share refuses every change, as a read-only clone does.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.0.setup.is_read_only
    }

    /// The write verifier. It differs for every attachment of a share, and so identifies one.
    #[must_use]
    pub fn verifier(&self) -> [u8; 8] {
        match active(Mutant::WriteVerifierConstant) {
            true => [0; 8],
            false => self.0.first_writer.to_be_bytes(),
        }
    }

    /// Identifies the attachment among those of its share.
    #[must_use]
    pub fn attachment(&self) -> u64 {
        self.0.first_writer
    }

    /// Whether the attachment has ended, or `settle` was called.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        !self.0.is_serving()
    }

    /// Completes when `is_lost`.
    pub async fn lost(&self) {
        self.0.wait_until(|| self.is_lost()).await;
    }

    /// Keeps `is_idle` false until the guard is dropped, as for a client that has locks.
    #[must_use]
    pub fn keep_attached(&self) -> InUse {
        self.0.keep_attached()
    }

    /// Whether it has a request under way, or a guard.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.0.is_in_use()
    }

    /// Whether it has no request, guard, uncommitted change or space to free.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.0.is_idle()
    }

    /// Drops the stored replies that are old, if the node has too many. Call it now and then.
    pub fn trim_replies(&self, now: hedgerow_env::Instant) {
        self.0.state().replies.trim(now);
    }

    /// The totals, once they have been read.
    #[must_use]
    pub fn usage(&self) -> Option<ShareUsage> {
        (self.0.is_loaded()).then(|| self.0.state().counters.usage())
    }

    /// For metrics.
    #[must_use]
    pub fn counters(&self) -> FileCounters {
        let state = self.0.state();
        FileCounters {
            cache_bytes: state.cache.bytes() as u64,
            ..state.metrics
        }
    }

    /// Admits no more requests and commits what is pending. Nothing is written afterwards. Space
    /// that is still to be freed is left to the next holder.
    pub async fn settle(&self) -> Result<(), FileError> {
        self.0.settle().await
    }

    pub(super) fn is_writable(&self, file: FileHandle) -> bool {
        !self.0.setup.is_read_only && file.view == 0 && !file.is_snapshots()
    }

    /// The share's size and free space.
    pub async fn statistics(&self) -> Result<Statistics, FileError> {
        let _busy = self.0.admit().await?;
        let usage = self.0.decide(LIVE, |edit| Ok(edit.state.counters.usage()));
        let ShareUsage { used_bytes, files } = usage.await?;
        let capacity_bytes = self.0.host.capacity_bytes();
        let unused_bytes = capacity_bytes.saturating_sub(used_bytes);
        let room = self.0.host.cluster_room_bytes().await;
        let free_bytes = unused_bytes.min(room.unwrap_or(u64::MAX));
        // Clients show the difference as used.
        let total_bytes = capacity_bytes - (unused_bytes - free_bytes);
        let free_files = free_bytes / NAME_COST_BYTES;
        Ok(Statistics {
            total_bytes,
            free_bytes,
            total_files: files + free_files,
            free_files,
        })
    }

    /// Keeps `file` usable by its handle after its last name is removed, until the guard is
    /// dropped. A later holder keeps such a file for three minutes, so that it can be opened again.
    pub async fn keep_open(&self, file: FileHandle) -> Result<OpenFile, FileError> {
        let _busy = self.0.admit().await?;
        let open = OpenFile {
            share: self.keep_attached(),
            number: self.is_writable(file).then_some(file.inode),
        };
        // Held first, so that a removal either sees the hold or is seen below.
        if let Some(number) = open.number {
            *self.0.state().holds.entry(number).or_default() += 1;
        }
        self.0.inode(file).await.map(|_| open)
    }

    /// All records of this share, by key. A clone or a revert begins without any.
    pub async fn records(&self) -> Result<Vec<(Bytes, Bytes)>, FileError> {
        let _busy = self.0.admit().await?;
        let reading = self.0.decide(LIVE, |edit| {
            edit.see(edit.state.latest());
            Ok(edit.state.records.values().cloned().collect())
        });
        let mut records: Vec<_> = reading.await?;
        records.sort();
        Ok(records)
    }

    /// Stores a small record durably, or with `None` removes it. It works in a full share. A
    /// read-only share keeps its records in memory.
    pub async fn put_record(&self, key: &[u8], value: Option<Bytes>) -> Result<(), FileError> {
        let _busy = self.0.admit().await?;
        if key.len() + value.as_ref().map_or(0, Bytes::len) > RECORD_BYTES_MAX {
            return Err(FileError::Invalid("a record has at most 2 KiB"));
        }
        let is_read_only = self.0.setup.is_read_only;
        let storing = self.0.decide(LIVE, |edit| {
            edit.check_queue()?;
            let (hash, record) = edit.record(key, value.clone())?;
            if !is_read_only {
                edit.put(Key::Record(hash), record.clone().map(Row::Record));
            }
            Ok((hash, record))
        });
        let (hash, record) = storing.await?;
        if is_read_only {
            let records = &mut self.0.state().records;
            records.remove(&hash);
            records.extend(record.map(|record| (hash, (record.key, record.value))));
        }
        Ok(())
    }
}
