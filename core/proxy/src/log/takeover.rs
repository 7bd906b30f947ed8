//! The takeover of a former holder's log: seal it, fence its containers, drain it and close it.
//!
//! Invariant: the log's mark is read after the containers are fenced. Until then the former holder may
//! trim or close the log, and write on without it.

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BlobName, Sequence, StoreId, WriterId};
use hedgerow_protocol::{
    BlobHeader, GrainMask, NameState, RangeId, ShardReply, ShardRequest, Unrecovered,
};

use super::appender::trim;
use super::drain::{Copies, drain};
use super::record::{Record, Write};
use super::replay::{Replay, unreplaced};
use super::write_log::Trim;
use crate::attachment::disk::{Attachment, BACKOFF, IoError};
use crate::attachment::fence::{FENCE_TIMEOUT, FENCES_AT_ONCE};
use crate::recovery::Unfinished;

/// Whether the disk's log has a row in its shard. A disk that was never busy needs none.
pub(super) async fn has_log(attachment: &Attachment) -> Result<bool, IoError> {
    let (container, mut backoff) = (&attachment.log.container, BACKOFF);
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
    while !attachment.is_lost() {
        match attachment.group_of(container) {
            None => attachment.refresh_directory().await,
            Some(group) => {
                let reply = attachment
                    .groups
                    .shard(group, request.clone(), FENCE_TIMEOUT)
                    .await;
                attachment.note_look_up(container, reply.is_ok());
                match reply {
                    Ok(ShardReply::Names(states)) => return Ok(states != [NameState::Unknown]),
                    Ok(ShardReply::Refused(refusal)) => attachment.follow(&refusal).await,
                    Ok(_) | Err(_) => {}
                }
            }
        }
        attachment.pause(&mut backoff, None).await;
    }
    Err(IoError::Fenced)
}

/// Replays and closes the range, whose `blobs` were read from its sealed members. Unless they are
/// `is_whole`, the map decides which writes are out of date. Returns how many writes it has drained.
/// Poll it to its end.
pub(crate) async fn replay_range(
    attachment: &Attachment,
    unrecovered: &Unrecovered,
    blobs: Vec<(BlobHeader, Bytes)>,
    is_whole: bool,
) -> Result<usize, Unfinished> {
    let (id, mut replay) = (unrecovered.range.id, Replay::default());
    for (header, payload) in blobs {
        let unreadable =
            || Unfinished::Waits(format!("{} is no record of a write log", header.name));
        let mut record = open(attachment, &header, payload).ok_or_else(unreadable)?;
        if !is_whole || id.number == RangeId::DOUBTFUL {
            record.writes = without_replaced(attachment, id.writer, &record.writes).await?;
        }
        replay.add(header.name.sequence, record);
    }
    let fence = |index| async move { attachment.ensure_fenced(&attachment.container(index)).await };
    all(replay.containers().into_iter().map(fence).collect()).await?;

    let (from, below) = replay.span();
    // A trim that frees nothing only returns the scope.
    let drains = replay.drains(trim(attachment, id, Trim::default()).await?);
    let writes = drains.iter().map(Vec::len).sum();
    let _waiter = attachment.inflight.waiter();
    let copies = match is_whole {
        true => Copies::Quorum,
        false => Copies::Survivors,
    };
    let drains = drains.into_iter().map(|it| drain(attachment, it, copies));
    all(drains.collect()).await?;
    let close = Trim {
        from,
        below,
        closes: true,
        keeps: None,
    };
    trim(attachment, id, close).await?;
    Ok(writes)
}

/// The parts of `writes` for which the map has nothing newer.
async fn without_replaced(
    attachment: &Attachment,
    writer: WriterId,
    writes: &[Write],
) -> Result<Vec<Write>, Unfinished> {
    let mut look_ups = Vec::with_capacity(writes.len());
    for write in writes {
        look_ups.push(async move {
            let container = attachment.container(write.index);
            let extents = attachment.map_of(&container, write.blocks()).await;
            extents.map(|extents| unreplaced(write, writer, &extents))
        });
    }
    match try_join_all(look_ups).await {
        Ok(parts) => Ok(parts.concat()),
        Err(IoError::Fenced) => Err(Unfinished::Lost),
        Err(error) => Err(Unfinished::Waits(error.to_string())),
    }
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
fn open(attachment: &Attachment, header: &BlobHeader, mut payload: Bytes) -> Option<Record> {
    let mut plain = Vec::with_capacity(payload.len());
    for (unit, record) in (0..).zip(&header.units) {
        let stored = payload.split_to(record.stored_bytes as usize);
        let wanted = (record.digest, GrainMask::ALL);
        plain.extend_from_slice(
            &attachment
                .keys
                .open((header.name, unit), record, stored, wanted)
                .ok()?,
        );
    }
    Record::decode(plain.into())
}
