//! [`Store`]: one pool of a node, whole by itself: superblock, journal, extent store, blob index.
//!
//! A blob is acknowledged from the journal; a background task flushes it to the extent store in
//! order and frees the journal. Large blobs can bypass it (`direct`). Names are the owner's business:
//! a put replaces what had the name.
//!
//! Invariants: whatever a completed receipt promised is found by every later open, or reported
//! damaged; a deletion's record outlives every copy that it must hide; data is refused (retryable)
//! before it could take the room of control records, deletions, compaction, or of what the pool's
//! other users ([`Others`]) need next.
//! Does not: halt the node (await [`Store::stopped`]), or wait for room: [`Store::admit`] does.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{AbortOnDrop, BlobName, Env};
use hedgerow_protocol::PoolSpace;
use tokio::sync::Notify;

use crate::admission::Admission;
use crate::blob_record::{DELETE, PUT, encode_delete, encode_put};
use crate::blocking_file::{Io, complete};
use crate::direct::Direct;
use crate::extent::{CHUNK_BYTES, Extents, Meta, Place, Stream, chunk_sums};
use crate::incarnation::Tombstones;
use crate::index::{DiskIndex, Garbage, Index, Location};
use crate::journal::{
    AppendError, CopyForward, Journal, Position, Receipt, Record, Stopped, StreamTag,
};
use crate::journal_place::witness::{self, Witness};
use crate::maintenance::{self, Worker};
use crate::reuse::Reuse;
use crate::room::{Capacity, Contents, Others, Room, WriteClass};
use crate::store_config::StoreConfig;
use crate::superblock::{Superblock, SuperblockError};

/// Names returned by one [`Store::blobs`] call at most, so that a listing never holds the index
/// long.
pub const BLOBS_PAGE_MAX: usize = 4096;
/// The largest owner header: with its name and chunk sums it must fit a record's header.
pub const BLOB_HEADER_BYTES_MAX: usize = 48 * 1024;
/// How often, and how long, [`Store::ready`] waits for the flush to take entries out of the memtable.
const INDEX_ROOM_POLLS: usize = 10;
const INDEX_ROOM_PAUSE: Duration = Duration::from_millis(5);
/// The largest blob.
pub const BLOB_BYTES_MAX: usize = 16 << 20;

/// Why a store call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The configuration cannot work.
    #[error("store configuration: {0}")]
    Configuration(String),
    /// The superblock could not be read or written.
    #[error(transparent)]
    Superblock(#[from] SuperblockError),
    /// The pool belongs to another node or has another number.
    #[error("{directory}: this store belongs to {found}, not to {expected}")]
    Foreign {
        /// The pool's directory.
        directory: String,
        /// Whose it is.
        found: String,
        /// Whose it was taken for.
        expected: String,
    },
    /// The journal was written before and none of it is left.
    #[error(
        "{directory}: the journal's files are gone or wholly damaged; acknowledged writes are \
         missing. Empty the pool's folder and run `hedgerow pool add`: the cluster rebuilds its \
         contents"
    )]
    JournalLost {
        /// The pool's directory.
        directory: String,
    },
    /// Too much is queued: wait for [`Store::ready`] and try again.
    #[error("store is busy")]
    Busy,
    /// Free space, then try again; nothing of the call took effect.
    #[error("store is full")]
    Full,
    /// The blob or record can never fit.
    #[error("{bytes} bytes exceed the limit of {limit}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The largest allowed.
        limit: usize,
    },
    /// The pool stopped after a disk failure or was closed; outcomes not yet reported are unknown.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The disk failed a call while the store was opened, or a read of its index.
    #[error(transparent)]
    Disk(#[from] hedgerow_env::DiskError),
    /// The journal is on another device, and what is there does not belong to the pool as it is.
    #[error(
        "{directory}: {reason}. Mount the right device and run `hedgerow pool add`. If it is lost, \
         so is this store: empty the pool's folder first, and the cluster rebuilds its contents"
    )]
    JournalUnusable {
        /// The pool's directory.
        directory: String,
        /// What was found.
        reason: String,
    },
}

impl From<AppendError> for StoreError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Busy => Self::Busy,
            AppendError::Full => Self::Full,
            AppendError::TooLarge { bytes, limit } => Self::TooLarge { bytes, limit },
            AppendError::Stopped(stopped) => Self::Stopped(stopped),
        }
    }
}

/// Why a blob could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is no such blob here.
    #[error("{0} is not here")]
    Missing(BlobName),
    /// The range does not lie within the blob.
    #[error("{name} has {bytes} bytes only")]
    OutOfRange {
        /// The blob.
        name: BlobName,
        /// Its payload's length.
        bytes: u32,
    },
    /// The bytes fail their checksum: read another copy, and put this blob again.
    #[error("{0} is damaged")]
    Damaged(BlobName),
    /// The device failed the read.
    #[error(transparent)]
    Device(hedgerow_env::DiskError),
}

/// How full a store is, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The most that the pool may take.
    pub capacity: u64,
    /// What its files take now.
    pub used: u64,
    /// Payload of live blobs, without their dead grains.
    pub live: u64,
    /// Data that nothing refers to, dead grains included: the cleaner frees it.
    pub dead: u64,
    /// Blobs in the journal alone.
    pub unflushed: u64,
    /// The journal's files, also where they are not in the pool.
    pub journal_capacity: u64,
    /// The part of the journal that is not free.
    pub journal_used: u64,
    /// How many blobs there are.
    pub blobs: u64,
    /// Whether a put would be refused now.
    pub is_full: bool,
    /// What blobs can still take before the pool is full.
    pub available: u64,
    /// What the files of the pool's other users take: see [`Others`].
    pub others: u64,
    /// The payload that the cleaner has copied since the pool was opened.
    pub copied: u64,
}

/// What one scrub step found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScrubReport {
    /// Bytes read.
    pub bytes: u64,
    /// Blobs whose copy on the drive was damaged: see [`Store::scrub_blob`].
    pub bad: Vec<BlobName>,
    /// The step ended the pass: the next one begins anew.
    pub wrapped: bool,
}

pub(crate) struct Inner {
    pub(crate) env: Env,
    pub(crate) directory: String,
    pub(crate) superblock: Superblock,
    pub(crate) journal: Journal,
    pub(crate) witness: Witness,
    pub(crate) extents: Arc<Extents>,
    pub(crate) direct: Direct,
    pub(crate) reuse: Reuse,
    pub(crate) config: StoreConfig,
    pub(crate) index: DiskIndex,
    pub(crate) capacity: Mutex<Capacity>,
    pub(crate) admission: Admission,
    /// The payload that flush and compaction copy at once.
    pub(crate) copy_batch_bytes: std::sync::atomic::AtomicU64,
    pub(crate) worker: tokio::sync::Mutex<Worker>,
    pub(crate) scrubbed: Mutex<crate::scrub::Bookmark>,
    /// Wakes the background task before its time.
    pub(crate) work: Notify,
    /// Has it remove the segments in which nothing lives.
    pub(crate) reclaim: Notify,
    /// Damaged blobs that flush and compaction have met, until the owner has heard of them.
    pub(crate) untold: Mutex<BTreeSet<BlobName>>,
    /// Wakes the owner for these.
    pub(crate) to_tell: Notify,
    /// Extent entries to be killed once the record that replaces or deletes them is durable: a dead
    /// map on disk must never be ahead of the journal.
    pub(crate) doomed: Mutex<Vec<(Position, Place)>>,
    /// Their bytes.
    pub(crate) doomed_bytes: AtomicU64,
    /// Deletions whose records must stay until the dead maps are durable.
    pub(crate) tombstones: Arc<Mutex<Tombstones>>,
    /// How often a blob was found damaged.
    pub(crate) damage: Arc<AtomicU64>,
    pub(crate) session: u64,
    pub(crate) start_nonce: u64,
    pub(crate) began_at: Position,
}

impl Inner {
    /// The memtable.
    pub(crate) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.memtable()
    }

    /// What the segments and their index take on disk.
    pub(crate) fn extent_file_bytes(&self) -> u64 {
        self.extents.file_bytes() + self.index.file_bytes()
    }

    /// What the journal takes of the pool's own disk.
    pub(crate) fn journal_file_bytes(&self) -> u64 {
        u64::from(!self.witness.is_outside()) * self.journal.usage().capacity_bytes
    }

    /// Whether unflushed blobs, or deletions that the dead maps lack, have used up their memory.
    fn is_index_full(&self) -> bool {
        let budget = self.index.budget();
        let unflushed = self.index().unflushed_memory_bytes();
        unflushed >= budget.unflushed_bytes() || self.tombstones().len() >= budget.deletions()
    }

    pub(crate) fn capacity(&self) -> MutexGuard<'_, Capacity> {
        self.capacity
            .lock()
            .expect("nobody panics while holding the capacity")
    }

    pub(crate) fn tombstones(&self) -> MutexGuard<'_, Tombstones> {
        self.tombstones
            .lock()
            .expect("nobody panics while holding the tombstones")
    }

    pub(crate) fn discard(&self, garbage: Option<Garbage>) {
        match garbage {
            None => {}
            Some(Garbage::Journal(position)) => self.journal.release(position),
            Some(Garbage::Extent(place)) => self.extents.kill(place),
        }
    }

    /// Discards what the record at `position` replaced or deleted, in its time.
    fn discard_after(&self, position: Position, garbage: Option<Garbage>) {
        match garbage {
            // The replaced record's segment may be freed before the newer record is durable: until
            // its receipt completes, a crash may leave neither of them.
            None | Some(Garbage::Journal(_)) => self.discard(garbage),
            Some(Garbage::Extent(_)) if active(Mutant::DeadMapAheadOfJournal) => {
                self.discard(garbage);
            }
            Some(Garbage::Extent(place)) => {
                (self.doomed_bytes).fetch_add(place.bytes.into(), Ordering::Relaxed);
                self.doomed().push((position, place));
            }
        }
    }

    pub(crate) fn doomed(&self) -> MutexGuard<'_, Vec<(Position, Place)>> {
        self.doomed
            .lock()
            .expect("nobody panics while holding the doomed")
    }

    /// Takes in what the file system could still give. A pool that may take all that is free may take
    /// what has become free since it was opened.
    pub(crate) fn see_free(&self, free_bytes: u64) {
        let free_bytes = free_bytes + self.extents.spare_bytes();
        let (files, journal) = (self.extent_file_bytes(), self.journal_file_bytes());
        let segment_bytes = self.extents.largest_segment_bytes();
        let mut capacity = self.capacity();
        (capacity.ceiling_bytes, capacity.segment_bytes) = (files + free_bytes, segment_bytes);
        if self.config.capacity_bytes.is_none() {
            let present = files + journal + capacity.others.used_bytes + free_bytes;
            capacity.capacity_bytes = capacity.capacity_bytes.max(present);
        }
    }

    pub(crate) fn room(&self) -> Room {
        let (unflushed, unflushed_dead) = {
            let index = self.index();
            (index.unflushed_bytes(), index.unflushed_dead_bytes())
        };
        let (written, dead) = self.extents.written_and_dead_bytes();
        let contents = Contents {
            journal: self.journal_file_bytes(),
            stored: written + self.index.file_bytes() + unflushed + self.direct.queued_bytes(),
            dead: dead + unflushed_dead + self.doomed_bytes.load(Ordering::Relaxed),
        };
        let capacity = *self.capacity();
        Room { capacity, contents }
    }

    /// Whether enough blobs wait in the journal for a flush to begin before its time.
    pub(crate) fn is_flush_due(&self, index: &Index) -> bool {
        index.unflushed_bytes() - index.unflushed_log_bytes() >= self.config.flush_bytes
            || self.needs_memory(index)
    }

    pub(crate) fn needs_memory(&self, index: &Index) -> bool {
        index.unflushed_memory_bytes() >= self.index.budget().unflushed_bytes() / 3
    }

    /// Payload of live blobs, without their dead grains.
    fn live_bytes(&self) -> u64 {
        let overcounted = self.extents.overcounted_bytes();
        let index = self.index();
        let live = index.live_bytes() - overcounted - index.unflushed_dead_bytes().cast_signed();
        live.max(0).cast_unsigned()
    }
}

/// One pool of a node; a cheap handle. Dropping the last handle stops its tasks at once.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
    pub(crate) _tasks: Arc<[Option<AbortOnDrop>; 3]>,
}

impl Store {
    /// The journal, for Raft logs.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.inner.journal
    }

    /// The superblock.
    #[must_use]
    pub fn superblock(&self) -> &Superblock {
        &self.inner.superblock
    }

    /// This store's identity.
    #[must_use]
    pub fn id(&self) -> hedgerow_env::StoreId {
        self.inner.superblock.store()
    }

    /// The pool's directory, below which Pages keeps its files too.
    #[must_use]
    pub fn directory(&self) -> &str {
        &self.inner.directory
    }

    /// The start count of this start: the journal's session.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.inner.session
    }

    /// The nonce that was drawn for this start.
    #[must_use]
    pub fn start_nonce(&self) -> u64 {
        self.inner.start_nonce
    }

    /// The journal position at which this start began (a peer that knows more saw a later state).
    #[must_use]
    pub fn began_at(&self) -> Position {
        self.inner.began_at
    }

    /// Stores a blob under `name`, replacing what had that name. It can be read at once.
    ///
    /// Blocks if the index has to be read: call [`Store::load`] first.
    ///
    /// # Errors
    /// See [`StoreError`]; nothing of the blob is kept then.
    pub fn put_blob(
        &self,
        name: BlobName,
        header: Bytes,
        payload: Bytes,
    ) -> Result<Receipt, StoreError> {
        self.put_blob_as(WriteClass::Client, name, header, payload)
    }

    /// As [`Store::put_blob`], with the room that `class` may take.
    ///
    /// # Errors
    /// See there.
    pub fn put_blob_as(
        &self,
        class: WriteClass,
        name: BlobName,
        header: Bytes,
        payload: Bytes,
    ) -> Result<Receipt, StoreError> {
        let inner = &self.inner;
        inner.check_blob_size(header.len(), payload.len())?;
        inner.check_room(class, crate::codec::wide(payload.len()))?;
        let mut meta = Meta {
            name,
            origin: Position(0),
            header,
            sums: chunk_sums(&payload),
            payload_bytes: crate::codec::word(payload.len()),
            is_paged: false,
        };
        let record = Record {
            stream: StreamTag::BLOBS,
            kind: PUT,
            header: encode_put(&meta),
            payload,
        };
        let memory_max = inner.index.budget().unflushed_bytes();
        // The index is locked over the append: the order of one name's records is its history.
        let append = |index: &mut Index| {
            inner.direct.check_idle(name)?;
            let appended = match index.unflushed_memory_bytes() < memory_max {
                true => inner.journal.append_data(record),
                false => Err(AppendError::Busy),
            };
            let receipt = appended.inspect_err(|_| inner.work.notify_one())?;
            meta.origin = receipt.position();
            inner.forget_trims(index, name);
            let garbage = index.insert(Arc::new(meta), Location::Journal);
            Ok::<_, StoreError>((receipt, garbage, inner.is_flush_due(index)))
        };
        let (receipt, garbage, flush_now) =
            complete(inner.index.with(name, Io::Blocking, append))??;
        inner.discard_after(receipt.position(), garbage);
        if flush_now {
            inner.work.notify_one();
        }
        Ok(receipt)
    }

    /// Waits for the journal to have room for blobs again, for `limit` at most: the flush frees it
    /// all the time. False when there is no use in waiting: the disk itself is full.
    pub async fn journal_room(&self, limit: Duration) -> bool {
        let inner = &self.inner;
        if inner.room().is_full(WriteClass::Recovery, 0) {
            return false;
        }
        inner.work.notify_one();
        let room = inner.journal.data_room();
        inner.env.timeout(limit, room).await.is_ok()
    }

    /// Forgets a blob at once; the receipt says when that is durable. Deleting nothing is recorded
    /// too.
    ///
    /// Blocks if the index has to be read: call [`Store::load`] first.
    ///
    /// # Errors
    /// See [`StoreError`]; the blob is still there then.
    pub fn delete_blob(&self, name: BlobName) -> Result<Receipt, StoreError> {
        let inner = &self.inner;
        let record = Record {
            stream: StreamTag::BLOBS,
            kind: DELETE,
            header: encode_delete(name),
            payload: Bytes::new(),
        };
        let (waiting, waiting_max) = (inner.tombstones().len(), inner.index.budget().deletions());
        if waiting >= waiting_max / 3 {
            inner.work.notify_one();
        }
        if waiting >= waiting_max {
            return Err(StoreError::Busy);
        }
        let append = |index: &mut Index| {
            inner.direct.check_idle(name)?;
            let receipt = inner.journal.append(record)?;
            let durable = inner.journal.durable();
            inner.direct.deleted(name, receipt.position(), durable);
            inner.forget_trims(index, name);
            Ok::<_, StoreError>((receipt, index.remove(name)))
        };
        let (receipt, garbage) = complete(inner.index.with(name, Io::Blocking, append))??;
        // Doomed first: whoever takes the tombstone from its list kills the entry before.
        inner.discard_after(receipt.position(), garbage);
        inner.tombstones().push((receipt.position(), name));
        Ok(receipt)
    }

    /// Soon frees the segments that durable deletions have left without a live blob.
    pub fn reclaim(&self) {
        self.inner.reclaim.notify_one();
    }

    /// Blobs whose copy here is damaged: put them again or delete them.
    #[must_use]
    pub fn damaged_blobs(&self) -> Vec<BlobName> {
        self.inner.index().lost()
    }

    /// Completes when flush or compaction have met damaged blobs, with their names: they are to be put again. For one
    /// caller at a time.
    ///
    /// # Panics
    /// If another thread panicked while it noted one.
    pub async fn damage_met(&self) -> BTreeSet<BlobName> {
        self.inner.to_tell.notified().await;
        std::mem::take(&mut self.inner.untold.lock().expect("no panic under this lock"))
    }

    /// Appends a control record of `stream`.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn append_control(
        &self,
        stream: StreamTag,
        kind: u8,
        bytes: Bytes,
    ) -> Result<Receipt, StoreError> {
        Ok(self
            .inner
            .journal
            .append(Record::new(stream, kind, bytes))?)
    }

    /// Control records that are superseded.
    pub fn release_control(&self, positions: impl IntoIterator<Item = Position>) {
        self.inner.journal.release_all(positions);
    }

    /// See [`Journal::copy_forward_requests`].
    #[must_use]
    pub fn copy_forward_requests(
        &self,
        stream: StreamTag,
    ) -> tokio::sync::mpsc::Receiver<CopyForward> {
        self.inner.journal.copy_forward_requests(stream)
    }

    /// Completes when the queue has room, and the index has or was waited for briefly.
    pub async fn ready(&self) {
        let inner = &self.inner;
        inner.journal.ready().await;
        for _ in 0..INDEX_ROOM_POLLS {
            if !inner.is_index_full() {
                break;
            }
            inner.env.sleep(INDEX_ROOM_PAUSE).await;
        }
    }

    /// Completes when the pool has stopped after a disk failure: halt the node.
    pub async fn stopped(&self) -> Stopped {
        self.inner.journal.stopped().await
    }

    /// How full the store is.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let inner = &self.inner;
        let journal = inner.journal.usage();
        let (room, live) = (inner.room(), inner.live_bytes());
        let used = inner.extent_file_bytes() + room.contents.journal;
        let index = inner.index();
        Usage {
            capacity: room.capacity.capacity_bytes,
            used,
            live,
            dead: room.contents.dead,
            unflushed: index.unflushed_bytes(),
            journal_capacity: journal.capacity_bytes,
            journal_used: journal.used_bytes,
            blobs: index.count(),
            is_full: room.is_full(WriteClass::Client, 0),
            available: room.available(WriteClass::Client),
            others: room.capacity.others.used_bytes,
            copied: inner.admission.all_copied_bytes.load(Ordering::Relaxed),
        }
    }

    /// What takes the pool's space.
    #[must_use]
    pub fn space(&self) -> PoolSpace {
        self.inner.room().space(self.inner.live_bytes())
    }

    /// The room that no client's blob takes: for the cleaner, recovery, and what [`Others`] need next.
    #[must_use]
    pub fn reserve_bytes(&self) -> u64 {
        self.inner.room().reserve()
    }

    /// Raises the pool's capacity to `capacity_bytes`. Its journal and its segments keep their sizes.
    pub fn raise_capacity(&self, capacity_bytes: u64) {
        let mut capacity = self.inner.capacity();
        capacity.capacity_bytes = capacity.capacity_bytes.max(capacity_bytes);
    }

    /// Tells what the pool's other users keep and need, and looks how much space is left. Whoever
    /// knows them calls this every few seconds.
    ///
    /// # Errors
    /// The disk's; nothing changed then.
    pub async fn observe_room(&self, others: Others) -> Result<(), hedgerow_env::DiskError> {
        let inner = &self.inner;
        let free_bytes = inner.env.disk().free_bytes(&inner.directory).await?;
        let before = std::mem::replace(&mut inner.capacity().others, others);
        let spare_bytes = &inner.index.spare_bytes;
        spare_bytes.store(others.growth_bytes, Ordering::Relaxed);
        inner.see_free(free_bytes);
        let overrun_bytes = inner.room().overrun_since(before);
        inner.capacity().overrun_bytes = overrun_bytes;
        Ok(())
    }

    /// Flushes everything that is durable, makes deletions durable in the extents, compacts what is
    /// worth it. The background task does the same when it is due.
    ///
    /// # Errors
    /// [`StoreError::Full`] when the extent store has no room; else the pool stopped.
    pub async fn flush(&self) -> Result<(), StoreError> {
        maintenance::flush_all(&self.inner).await
    }

    /// Verifies about `budget_bytes` on the drive, going on where the last call ended. A pass covers the blobs in
    /// the extents, and then [the pool's structures](Store::scrub_structures).
    ///
    /// # Errors
    /// [`StoreError::Stopped`].
    pub async fn scrub(&self, budget_bytes: u64) -> Result<ScrubReport, StoreError> {
        crate::scrub::stretch(&self.inner, budget_bytes).await
    }

    /// Lowers the pool's memory to its shares of `tuning`, and its open segment files to `files`, so that
    /// another pool can have the rest.
    pub fn limit_resources(&self, tuning: &hedgerow_env::Tuning, files: usize) {
        let (inner, mut config) = (&self.inner, self.inner.config.clone());
        config.limit_memory(tuning);
        inner.journal.limit_memory(&config.journal);
        inner.index.limit_memory(tuning);
        inner.extents.limit_open_files(files);
        let batch_bytes = crate::store_config::copy_batch_bytes(tuning);
        (inner.copy_batch_bytes).fetch_min(batch_bytes, Ordering::Relaxed);
    }

    /// Stops in order: everything queued is durable and the journal's closing mark is written.
    pub async fn close(&self) {
        // A flush, compaction or direct write that is under way ends first; none begins afterwards.
        let _worker = self.inner.worker.lock().await;
        let _fresh = self.inner.extents.turn(Stream::Fresh).await;
        let _paged = self.inner.extents.turn(Stream::Paged).await;
        self.inner.journal.close().await;
        self.inner.index.close().await;
        witness::close(&self.inner).await;
    }
}

/// Room for a blob's name, chunk sums and framing beside its header and payload in a record.
const BLOB_OVERHEAD_BYTES: usize = 256;

impl Inner {
    pub(crate) fn check_blob_size(&self, header: usize, payload: usize) -> Result<(), StoreError> {
        let too_large = |bytes, limit| Err(StoreError::TooLarge { bytes, limit });
        if header > BLOB_HEADER_BYTES_MAX {
            return too_large(header, BLOB_HEADER_BYTES_MAX);
        }
        let sums = payload.div_ceil(CHUNK_BYTES) * 8;
        let record_limit = self.journal.record_bytes_max() - BLOB_OVERHEAD_BYTES;
        let limit = BLOB_BYTES_MAX.min(record_limit.saturating_sub(header + sums));
        if payload > limit {
            return too_large(payload, limit);
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "store_tests.rs"]
pub(crate) mod tests;

#[cfg(test)]
#[path = "store_damage_tests.rs"]
mod damage_tests;
