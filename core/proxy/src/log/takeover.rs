//! The takeover of a former holder's log: seal it, fence its containers, drain it and close it.
//!
//! Invariant: the log's mark is read after the containers are fenced. Until then the former holder may
//! trim or close the log, and write on without it.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BlobName, Sequence, StoreId, WriterId};
use hedgerow_protocol::{
    BlobHeader, GrainMask, NameState, ShardOutcome, ShardRefusal, ShardReply, ShardRequest,
    Unrecovered,
};

use super::appender::{ask_shard, trim};
use super::drain::drain;
use super::record::Record;
use super::replay::Replay;
use super::write_log::Trim;
use crate::attachment::disk::{Attachment, BACKOFF, IoError};
use crate::attachment::fence::{FENCE_TIMEOUT, FENCES_AT_ONCE};
use crate::staging::Unfinished;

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

/// Replays and closes the range, whose `blobs` were read from its sealed members. Returns how many
/// writes it has drained. Poll it to its end.
pub(crate) async fn replay_range(
    attachment: &Attachment,
    unrecovered: &Unrecovered,
    blobs: Vec<(BlobHeader, Bytes)>,
) -> Result<usize, Unfinished> {
    let mut replay = Replay::default();
    for (header, payload) in blobs {
        let unreadable =
            || Unfinished::Waits(format!("{} is no record of a write log", header.name));
        let record = open(attachment, &header, payload).ok_or_else(unreadable)?;
        replay.add(header.name.sequence, record);
    }
    let fence = |index| async move { attachment.ensure_fenced(&attachment.container(index)).await };
    all(replay.containers().into_iter().map(fence).collect()).await?;

    let (id, (from, below)) = (unrecovered.range.id, replay.span());
    let command = attachment.fence_command(&attachment.log.container, &attachment.term());
    let mark = match ask_shard(attachment, command).await? {
        Some(ShardOutcome::Fenced { .. }) => None,
        Some(ShardOutcome::Refused(ShardRefusal::Staged(now))) => {
            (now.range.id == id).then_some(now.low_water)
        }
        other => return Err(Unfinished::Waits(format!("the shard answered {other:?}"))),
    };
    let drains = replay.drains(mark);
    let writes = drains.iter().map(Vec::len).sum();
    all(drains.into_iter().map(|it| drain(attachment, it)).collect()).await?;
    trim(
        attachment,
        id,
        Trim {
            from,
            below,
            closes: true,
        },
    )
    .await?;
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
