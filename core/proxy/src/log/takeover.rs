//! The takeover of a former holder's log: seal it, fence its containers, drain it and close it.
//!
//! Invariant: the log's mark is read after the containers are fenced. Until then the former holder may
//! trim or close the log, and write on without it.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BlobName, Sequence, StoreId, WriterId};
use hedgerow_protocol::{
    BlobHeader, GrainMask, NameState, RangeId, ShardReply, ShardRequest, Unrecovered,
};

use super::DiskLog;
use super::appender::trim;
use super::drain::{DrainQuorum, drain};
use super::record::Record;
use super::replay::Replay;
use super::sifting::sift;
use super::write_log::Trim;
use crate::error::IoError;
use crate::fence::FENCES_AT_ONCE;
use crate::recovery::Unfinished;
use crate::timeouts::{BACKOFF, FENCE_TIMEOUT};

impl DiskLog {
    /// Replays a former holder's log, if there is one. Poll it to its end.
    pub(crate) async fn take_over(&self) -> Result<(), IoError> {
        if self.is_enabled {
            if has_log(self).await? {
                self.fence_log().await?;
            }
            self.is_replayed.store(true, Ordering::SeqCst);
            self.changed.notify_waiters();
        }
        Ok(())
    }

    /// Makes sure that some fence of this attachment stands on the log's container, which exists.
    /// Where logs are switched off, this is what replays one.
    pub(crate) async fn fence_existing_log(&self) -> Result<(), IoError> {
        match self.containers.log().with(|state| state.fence) {
            Some(_) => Ok(()),
            None => self.fence_log().await,
        }
    }

    /// Makes sure that the current term's fence stands on the log's container. A former holder's
    /// open range refuses the fence until it is replayed.
    pub(super) async fn fence_log(&self) -> Result<(), IoError> {
        let container = self.containers.log();
        if self.fences.is_fenced(container) {
            return Ok(());
        }
        let mut fencing = self.fences.begin_fencing(container).await;
        while let Some(open) = fencing.try_fence().await? {
            let recovery = self.recovery.begin(container, &open);
            let writes = Box::pin(async {
                let (blobs, is_whole) = recovery.read_log().await?;
                replay_range(self, &open, blobs, is_whole).await
            })
            .await;
            if !recovery.end(writes)? {
                fencing.back_off().await;
            }
        }
        Ok(())
    }
}

/// Whether the disk's log has a row in its shard. A disk that was never busy needs none.
async fn has_log(log: &DiskLog) -> Result<bool, IoError> {
    let (container, mut backoff) = (log.containers.log(), BACKOFF);
    // No writer has this id, so the name is unknown only if its container is.
    let name = BlobName {
        container: container.id,
        writer: WriterId(0),
        sequence: Sequence(1),
    };
    let request = ShardRequest::Names {
        store: StoreId(0),
        names: vec![name],
    };
    while !log.lease.is_lost() {
        match log.lease.group_of(container) {
            None => log.lease.refresh_directory().await,
            Some(group) => {
                let reply = log
                    .groups
                    .shard(group, request.clone(), FENCE_TIMEOUT)
                    .await;
                log.lease.note_look_up(container, reply.is_ok());
                match reply {
                    Ok(ShardReply::Names(states)) => return Ok(states != [NameState::Unknown]),
                    Ok(ShardReply::Refused(refusal)) => log.lease.follow(&refusal).await,
                    Ok(_) | Err(_) => {}
                }
            }
        }
        log.lease.pause(&mut backoff, None).await;
    }
    Err(IoError::Fenced)
}

/// Replays and closes the range, whose `blobs` were read from its sealed members. Unless they are
/// `is_whole`, and after `recover`, the map decides which writes are out of date. Returns how many
/// writes it has drained. Poll it to its end.
async fn replay_range(
    log: &DiskLog,
    unrecovered: &Unrecovered,
    blobs: Vec<(BlobHeader, Bytes)>,
    is_whole: bool,
) -> Result<usize, Unfinished> {
    let (id, mut replay) = (unrecovered.range.id, Replay::default());
    for (header, payload) in blobs {
        let unreadable =
            || Unfinished::Waits(format!("{} is no record of a write log", header.name));
        let record = open(log, &header, payload).ok_or_else(unreadable)?;
        replay.add(header.name.sequence, record);
    }
    if !is_whole {
        replay.add_missing();
    }
    let fence = |index| async move { log.fences.ensure_fenced(&log.containers.get(index)).await };
    all(replay.containers().into_iter().map(fence).collect()).await?;
    // `recover` gives its ranges the two highest numbers.
    let follows_loss = !is_whole || id.number >= RangeId::DOUBTFUL;
    if follows_loss {
        let has_positions = is_whole && id.number != RangeId::DOUBTFUL;
        sift(log, id.writer, &mut replay, has_positions).await?;
    }

    let (from, below) = replay.span();
    // A trim that frees nothing only returns the scope.
    let drains = replay.drains(trim(log, id, Trim::default()).await?);
    let writes = drains.iter().map(Vec::len).sum();
    let _waiter = log.inflight.waiter();
    let copies = match follows_loss {
        true => DrainQuorum::Survivors,
        false => DrainQuorum::Quorum,
    };
    let drains = drains.into_iter().map(|it| drain(log, it, copies));
    all(drains.collect()).await?;
    let close = Trim {
        from,
        below,
        closes: true,
        keeps: None,
    };
    trim(log, id, close).await?;
    Ok(writes)
}

/// Runs `steps` to their ends, many at a time.
async fn all<T>(steps: Vec<impl Future<Output = Result<T, IoError>>>) -> Result<(), IoError> {
    let ends: Vec<_> = stream::iter(steps)
        .buffer_unordered(FENCES_AT_ONCE)
        .collect()
        .await;
    ends.into_iter().try_for_each(|end| end.map(drop))
}

/// Decrypts and decodes a log blob.
fn open(log: &DiskLog, header: &BlobHeader, mut payload: Bytes) -> Option<Record> {
    let mut plain = Vec::with_capacity(payload.len());
    for (unit, record) in (0..).zip(&header.units) {
        let stored = payload.split_to(record.stored_bytes as usize);
        let wanted = (record.digest, GrainMask::ALL);
        plain.extend_from_slice(
            &log.keys
                .open((header.name, unit), record, stored, wanted)
                .ok()?,
        );
    }
    Record::decode(plain.into())
}
