//! Sends the manifests of committed blobs to their shards, behind the writes.
//!
//! Invariants: no write waits for it; what waits is bounded in bytes for the whole node; a task runs
//! only while something waits. A manifest that is dropped hides its blob from other nodes.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::{GroupId, Knob};
use hedgerow_protocol::{
    BlobHeader, CHUNK_BLOCKS, DedupCommand, IndexBlob, MANIFEST_CHUNKS_MAX, Manifest,
    ManifestChunk, ManifestUnit, MovedRange, ShardCommand, ShardOutcome, UnitRecord,
};
use tokio::sync::Notify;

use super::cache::Indexed;
use super::chunks::{aligned, bytes_of, fingerprint, short};
use super::{Dedup, by_shard, follow, locked};
use crate::timeouts::BACKOFF_MAX;

/// Manifests gather for this long, so that small writes share a command.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// Manifests in one command.
const COMMAND_BLOBS_MAX: usize = 256;
/// A command takes no more manifests once it has this many bytes.
const COMMAND_BYTES: usize = 128 << 10;
/// A manifest is sent so often: a split or an election is over by then.
const TRIES: usize = 4;
/// How long a release waits for the manifests. They are still sent after that.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// The manifests of one attachment that wait.
#[derive(Default)]
pub(super) struct Publisher {
    /// `None` while no task runs.
    waiting: Mutex<Option<Vec<Arc<Indexed>>>>,
    hurry: Notify,
    idle: Notify,
}

/// The memory that a manifest takes outside the cache.
fn queued_bytes(indexed: &Indexed) -> usize {
    size_of::<Indexed>() + indexed.manifest.items() * size_of::<ManifestChunk>()
}

/// A blob that is being written, with its manifest.
pub(crate) struct NewBlob(Arc<Dedup>, Arc<Indexed>);

impl NewBlob {
    /// Its commit is applied, so later writes may refer to it.
    pub(crate) fn committed(self) {
        self.0.pool.remember(&self.1);
        let Self(dedup, indexed) = self;
        let (pool, bytes) = (&dedup.pool, queued_bytes(&indexed));
        if pool.queued_bytes.fetch_add(bytes, Relaxed) + bytes > pool.queue_limit_bytes {
            pool.queued_bytes.fetch_sub(bytes, Relaxed);
            return pool.counters.manifests_dropped.increment();
        }
        let mut waiting = locked(&dedup.publisher.waiting);
        let is_running = waiting.is_some();
        waiting.get_or_insert_default().push(indexed);
        drop(waiting);
        if !is_running {
            let publishing = Arc::clone(&dedup).keep_publishing();
            dedup.env.spawn("dedup-publish", publishing);
        }
    }
}

impl Dedup {
    /// `None` unless the blob has `chunks`.
    pub(crate) fn new_blob(
        self: &Arc<Self>,
        header: &BlobHeader,
        chunks: Vec<ManifestChunk>,
    ) -> Option<NewBlob> {
        if chunks.is_empty() {
            return None;
        }
        let unit = |record: &UnitRecord| ManifestUnit {
            blocks: short(record.logical_bytes / 512),
            digest: record.digest,
        };
        let units = header.units.iter().map(unit).collect();
        let manifest = Manifest { units, chunks };
        assert!(manifest.is_valid(), "chunks lie within their units");
        let indexed = Indexed::new(header.name, self.domain, manifest);
        Some(NewBlob(Arc::clone(self), indexed))
    }

    /// Returns when no manifest waits, or after [`FLUSH_TIMEOUT`].
    pub(crate) async fn flush_manifests(&self) {
        let publisher = &self.publisher;
        let idle = publisher.idle.notified();
        if locked(&publisher.waiting).is_some() {
            publisher.hurry.notify_one();
            let _idle_or_overdue = self.env.timeout(FLUSH_TIMEOUT, idle).await;
        }
    }

    async fn keep_publishing(self: Arc<Self>) {
        let (publisher, counters) = (&self.publisher, &self.pool.counters);
        loop {
            let hurried = publisher.hurry.notified();
            let _hurried_or_due = self.env.timeout(GATHER_TIME, hurried).await;
            let mut some = (locked(&publisher.waiting).replace(Vec::new())).unwrap_or_default();
            let (count, bytes) = (some.len(), some.iter().map(|one| queued_bytes(one)).sum());
            for tried in 0..TRIES {
                // A pin may have sent it already.
                some.retain(|indexed| !indexed.is_published.load(Relaxed));
                if some.is_empty() {
                    break;
                }
                if tried > 0 {
                    self.env.sleep(BACKOFF_MAX).await;
                }
                self.publish(some.clone()).await;
            }
            some.retain(|indexed| !indexed.is_published.load(Relaxed));
            counters.manifests_dropped.add(some.len() as u64);
            (counters.manifests_published).add((count - some.len()) as u64);
            self.pool.queued_bytes.fetch_sub(bytes, Relaxed);
            let emptied = locked(&publisher.waiting).take_if(|waiting| waiting.is_empty());
            if emptied.is_some() {
                return publisher.idle.notify_waiters();
            }
        }
    }

    /// Sends the manifests of committed blobs once, and marks those that arrive.
    async fn publish(&self, all: Vec<Arc<Indexed>>) {
        let send = |(group, all): (GroupId, Vec<Arc<Indexed>>)| async move {
            for (some, command) in index_commands(all) {
                let never = std::future::pending();
                match self.transport.propose_later(group, command, never).await {
                    Ok(ShardOutcome::Done) => {
                        for indexed in some {
                            indexed.is_published.store(true, Relaxed);
                        }
                    }
                    Ok(ShardOutcome::Refused(refusal)) => {
                        return follow(&self.env, &self.groups, &refusal).await;
                    }
                    Ok(_) | Err(_) => return,
                }
            }
        };
        let sorted = by_shard(&self.groups, all, |indexed| indexed.blob.container);
        join_all(sorted.into_iter().map(send)).await;
    }
}

/// The commands that store the manifests of one shard, each with those that it carries.
pub(super) fn index_commands(all: Vec<Arc<Indexed>>) -> Vec<(Vec<Arc<Indexed>>, ShardCommand)> {
    let mut parts: Vec<Vec<Arc<Indexed>>> = Vec::new();
    let mut bytes = 0;
    for indexed in all {
        let has_room = |part: &Vec<_>| {
            part.len() < Knob::ManifestPage.of(COMMAND_BLOBS_MAX) && bytes < COMMAND_BYTES
        };
        if !parts.last().is_some_and(has_room) {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += queued_bytes(&indexed);
        parts.last_mut().expect("one was added").push(indexed);
    }
    let blob = |indexed: &Arc<Indexed>| IndexBlob {
        blob: indexed.blob,
        domain: indexed.domain,
        manifest: indexed.manifest.clone(),
    };
    let with_command = |part: Vec<Arc<Indexed>>| {
        let command = DedupCommand::Index(part.iter().map(blob).collect());
        (part, ShardCommand::Dedup(command))
    };
    parts.into_iter().map(with_command).collect()
}

/// The chunks of a blob that compaction has put together from `plain` units.
pub(crate) fn moved_chunks(
    key: &[u8; 32],
    moved: &[MovedRange],
    plain: &[Bytes],
) -> Vec<ManifestChunk> {
    let is_continued = |one: &MovedRange, next: &MovedRange| {
        let end = u32::from(one.unit_offset_blocks) + one.blocks;
        (one.first_block + one.blocks, one.unit) == (next.first_block, next.unit)
            && end == u32::from(next.unit_offset_blocks)
    };
    let mut places = Vec::new();
    for run in moved.chunk_by(is_continued) {
        let (first, last) = (run[0], run[run.len() - 1]);
        let whole = aligned(&(first.first_block..last.first_block + last.blocks));
        for block in whole.step_by(CHUNK_BLOCKS as usize) {
            let offset = first.unit_offset_blocks + short(block - first.first_block);
            places.push((first.unit, offset));
        }
    }
    // Several rows can refer to the same bytes.
    places.sort_unstable();
    places.dedup();
    places.truncate(MANIFEST_CHUNKS_MAX);
    let chunk = |(unit, unit_offset_blocks): (u16, u16)| {
        let start = u32::from(unit_offset_blocks);
        let within: Range<usize> = bytes_of(start)..bytes_of(start + CHUNK_BLOCKS);
        ManifestChunk {
            fingerprint: fingerprint(key, &plain[usize::from(unit)][within]),
            unit,
            unit_offset_blocks,
        }
    };
    places.into_iter().map(chunk).collect()
}
