//! A drain: commits one container's logged writes as ordinary batches.
//!
//! Invariant: its writes were acknowledged, so it ends only when all are committed or the attachment is
//! lost. It takes no claim, and does not obey compaction's pace, which its writers have obeyed.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::Knob;
use hedgerow_protocol::{BLOB_BYTES_MAX, MOVED_MAX, UNIT_BYTES_MAX};

use super::record::{BLOCK_BYTES, Write};
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::dedup::Mixed;
use crate::write::contents::{Contents, Payload, Prepared, concatenate};
use crate::write::{Ended, Rounds};

/// How long full stores are offered a batch before it may use their reserve.
const SPACE_TIMEOUT: Duration = Duration::from_millis(500);
/// Commits of one drain at a time.
const COMMITS_AT_ONCE: usize = 8;

/// What a drain has needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Space {
    Ordinary,
    Reserve,
}

/// Which members have to store a drain's blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Copies {
    Quorum,
    /// Or else all that the cluster still has: the log itself has survived on less than a quorum, and
    /// nothing can be read before it is drained.
    Survivors,
}

/// The writes of one commit.
enum Job {
    Batch(Contents),
    Mixed(Box<Mixed>),
}

/// Commits `writes`, which ascend in one container. Poll it to its end.
pub(super) async fn drain(
    attachment: &Attachment,
    writes: Vec<Write>,
    copies: Copies,
) -> Result<Space, IoError> {
    let container = attachment.container(writes[0].index);
    let jobs = prepare(attachment, writes.iter().flat_map(units).collect()).await;
    // A small drain may wait for others to share its log entry, until somebody waits for it.
    let may_wait = jobs.len() == 1;
    let commits = Vec::from_iter(
        jobs.into_iter()
            .map(|job| commit(attachment, &container, job, copies, may_wait)),
    );
    let ends = stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE);
    let ends: Vec<Result<Space, IoError>> = ends.collect().await;
    (ends.into_iter()).try_fold(Space::Ordinary, |most, end| Ok(most.max(end?)))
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
async fn prepare(attachment: &Attachment, writes: Vec<Write>) -> Vec<Job> {
    let operation = Operation::default();
    let prepared = match attachment.dedup.get() {
        Some(dedup) => {
            let find = |it: &Write| {
                attachment.find_duplicates(dedup, it.blocks(), it.data.clone(), &operation)
            };
            join_all(Vec::from_iter(writes.iter().map(find))).await
        }
        None => Vec::from_iter(
            writes
                .iter()
                .map(|it| Prepared::Data(attachment.encode(&it.data))),
        ),
    };
    let (mut jobs, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    let end_batch = |batch: Vec<(_, Payload)>| {
        let (ranges, parts): (Vec<_>, _) = batch.into_iter().unzip();
        let data = (!ranges.is_empty()).then(|| concatenate(parts))?;
        Some(Job::Batch(Contents {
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
                    bytes = 0;
                }
                bytes += length;
                batch.push((blocks, payload));
            }
            Prepared::Mixed(mixed) => jobs.push(Job::Mixed(mixed)),
            Prepared::Zeros => unreachable!("a logged write has data"),
        }
    }
    jobs.extend(end_batch(batch));
    jobs
}

async fn commit(
    attachment: &Attachment,
    container: &Container,
    job: Job,
    copies: Copies,
    may_wait: bool,
) -> Result<Space, IoError> {
    let (mut operation, mut space) = (Operation::default(), Space::Ordinary);
    operation.set_space_timeout(SPACE_TIMEOUT);
    if copies == Copies::Survivors {
        operation = Operation::in_reserve();
        operation.excuses_removed = true;
    }
    loop {
        let ended = match &job {
            Job::Batch(contents) => {
                let naming = attachment.name_contents(container, contents.clone(), &operation);
                let (named, mut rounds) = (naming.await?, Rounds::default());
                rounds.commit_may_wait = may_wait;
                Box::pin(attachment.finish(named, rounds)).await?
            }
            Job::Mixed(mixed) => {
                Box::pin(attachment.write_mixed(container, mixed, &operation)).await?
            }
        };
        match ended {
            Ended::Applied => return Ok(space),
            Ended::NoSpace => (operation, space) = (Operation::in_reserve(), Space::Reserve),
            Ended::Void => {}
        }
    }
}
