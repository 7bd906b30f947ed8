//! A drain: commits one container's logged writes as ordinary batches.
//!
//! Invariant: its writes were acknowledged, so it ends only when all are committed or the attachment is
//! lost. It takes no range lock, and does not obey compaction's pace, which its writers have obeyed.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{Knob, Timeslice};
use hedgerow_protocol::{BLOB_BYTES_MAX, MOVED_MAX, UNIT_BYTES_MAX};

use super::DiskLog;
use super::record::{BLOCK_BYTES, Write};
use crate::container::Container;
use crate::dedup::Mixed;
use crate::error::IoError;
use crate::operation::Operation;
use crate::write::{BlobData, Contents, Ended, Original, Prepared, concatenate};

/// How long full stores are offered a batch before it may use their reserve.
const SPACE_TIMEOUT: Duration = Duration::from_millis(500);
/// Commits of one drain at a time.
const COMMITS_AT_ONCE: usize = 8;
/// Compressing takes about as long as so many passes that hash or copy.
const COMPRESSION_PASSES: usize = 8;

/// What a drain has needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Space {
    Ordinary,
    Reserve,
}

/// Which members have to store a drain's blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainQuorum {
    Quorum,
    /// Or else all that the cluster still has: the log is replayed after a loss, and nothing can be
    /// read before it is drained.
    Survivors,
}

/// The writes of one commit.
enum DrainCommit {
    Batch(Contents),
    Mixed(Box<Mixed>),
}

/// Commits `writes`, which ascend in one container. Poll it to its end.
pub(super) async fn drain(
    log: &DiskLog,
    mut writes: Vec<Write>,
    copies: DrainQuorum,
) -> Result<Space, IoError> {
    let follows =
        |one: &Write, next: &Write| one.index == next.index && one.blocks().end <= next.first_block;
    // Its commits run side by side, so two that overlap could be applied in either order.
    assert!(
        writes.is_sorted_by(follows),
        "a drain ascends in one container"
    );
    let container = log.containers.get(writes[0].index);
    for lost in Vec::from_iter(writes.extract_if(.., |write| write.is_lost)) {
        Box::pin(mark_lost(log, &container, &lost)).await?;
    }
    let jobs = prepare(log, writes.iter().flat_map(units).collect()).await;
    // A small drain may wait for others to share its log entry, until somebody waits for it.
    let may_wait = jobs.len() == 1;
    let commits = Vec::from_iter(
        jobs.into_iter()
            .map(|job| commit(log, &container, job, copies, may_wait)),
    );
    let ends = stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE);
    let ends: Vec<Result<Space, IoError>> = ends.collect().await;
    (ends.into_iter()).try_fold(Space::Ordinary, |most, end| Ok(most.max(end?)))
}

async fn mark_lost(log: &DiskLog, container: &Container, write: &Write) -> Result<(), IoError> {
    let (piece, operation) = (write.piece(), Operation::default());
    loop {
        let loss = Original::lost();
        let marking = (log.writer).write_references((container, &piece), &loss, &operation);
        marking.await?;
        if !loss.is_declined() {
            return Ok(());
        }
    }
}

/// Cuts a write into units, since each range of a batch is one.
fn units(write: &Write) -> impl Iterator<Item = Write> {
    let (blocks, unit_blocks) = (write.blocks(), UNIT_BYTES_MAX as usize / BLOCK_BYTES);
    let starts = blocks.clone().step_by(unit_blocks);
    let ends = starts.clone().skip(1).chain([blocks.end]);
    starts
        .zip(ends)
        .map(|(start, end)| write.part(&(start..end)))
}

/// Deduplicates and compresses the writes, and groups them into batches.
async fn prepare(log: &DiskLog, writes: Vec<Write>) -> Vec<DrainCommit> {
    let (operation, mut slice) = (Operation::default(), Timeslice::new(&log.env));
    let prepared = if log.writer.is_deduplicating() {
        let find = |it: &Write| {
            log.writer
                .deduplicate(it.blocks(), it.data.clone(), &operation)
        };
        join_all(Vec::from_iter(writes.iter().map(find))).await
    } else {
        let (format, mut prepared) = (log.writer.format(), Vec::with_capacity(writes.len()));
        let passes = if format.compression {
            COMPRESSION_PASSES
        } else {
            1
        };
        for write in &writes {
            prepared.push(Prepared::Data(log.writer.encode_as(format, &write.data)));
            slice.spend_on(write.data.len() * passes).await;
        }
        prepared
    };
    let (mut jobs, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    let end_batch = |batch: Vec<(_, BlobData)>| {
        let (ranges, parts): (Vec<_>, _) = batch.into_iter().unzip();
        let data = (!ranges.is_empty()).then(|| concatenate(parts))?;
        Some(DrainCommit::Batch(Contents {
            ranges,
            data: Some(data),
        }))
    };
    for (blocks, prepared) in writes.iter().map(Write::blocks).zip(prepared) {
        match prepared {
            Prepared::Data(payload) => {
                let length = blocks.len() * BLOCK_BYTES;
                if batch.len() == Knob::BatchWrites.of(MOVED_MAX)
                    || bytes + length > BLOB_BYTES_MAX as usize
                {
                    jobs.extend(end_batch(std::mem::take(&mut batch)));
                    slice.spend_on(bytes).await;
                    bytes = 0;
                }
                bytes += length;
                batch.push((blocks, payload));
            }
            Prepared::Mixed(mixed) => jobs.push(DrainCommit::Mixed(mixed)),
            Prepared::Zeros => unreachable!("a logged write has data"),
        }
    }
    jobs.extend(end_batch(batch));
    slice.spend_on(bytes).await;
    jobs
}

async fn commit(
    log: &DiskLog,
    container: &Container,
    job: DrainCommit,
    copies: DrainQuorum,
    may_wait: bool,
) -> Result<Space, IoError> {
    let (mut operation, mut space) = (Operation::default(), Space::Ordinary);
    operation.set_space_timeout(SPACE_TIMEOUT);
    if copies == DrainQuorum::Survivors {
        operation = Operation::in_reserve();
        operation.excuses_removed = true;
    }
    loop {
        let ended = match &job {
            DrainCommit::Batch(contents) => {
                let naming = log
                    .writer
                    .name_contents(container, contents.clone(), &operation);
                let mut named = naming.await?;
                Timeslice::new(&log.env).spend(contents.ranges.len()).await;
                if may_wait {
                    named.let_commit_wait();
                }
                Box::pin(log.writer.finish(named)).await?
            }
            DrainCommit::Mixed(mixed) => {
                Box::pin(log.writer.write_mixed(container, mixed, &operation)).await?
            }
        };
        match ended {
            Ended::Applied => return Ok(space),
            Ended::NoSpace => (operation, space) = (Operation::in_reserve(), Space::Reserve),
            Ended::Void => {}
        }
    }
}
