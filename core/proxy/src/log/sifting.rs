//! Looks up what the map has for the writes of a log after a loss, and keeps those that it lacks.
//!
//! Invariant: a container's newest gap is asked for after its map, since a hole may vanish in between.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use hedgerow_env::{ContainerIndex, WriterId};
use hedgerow_protocol::{DamageAnswer, DamageQuery, ShardReply, ShardRequest, Version};

use super::DiskLog;
use super::record::Write;
use super::replay::Replay;
use super::suspect::{Evidence, Suspect, Verdict};
use crate::container::KnownExtent;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::read::Holes;
use crate::recovery::Unfinished;
use crate::timeouts::FENCE_TIMEOUT;

/// Look-ups at a time.
const LOOK_UPS_AT_ONCE: usize = 64;

/// Leaves in `replay`, the log of `writer`, what the map lacks.
pub(super) async fn sift(
    log: &DiskLog,
    writer: WriterId,
    replay: &mut Replay,
    has_positions: bool,
) -> Result<(), Unfinished> {
    let (suspects, mut maps) = (replay.take_suspects(), Vec::new());
    for some in suspects.chunks(LOOK_UPS_AT_ONCE) {
        let look_ups = Vec::from_iter(some.iter().map(|suspect| look_up(log, suspect)));
        maps.extend(try_join_all(look_ups).await?);
    }
    let exact = suspects.iter().filter(|suspect| suspect.is_exact);
    let containers = BTreeSet::from_iter(exact.map(|suspect| suspect.write.index));
    let mut gaps = BTreeMap::new();
    for index in containers {
        gaps.insert(index, newest_gap(log, index).await?);
    }
    for (suspect, extents) in suspects.into_iter().zip(maps) {
        let evidence = Evidence {
            writer,
            has_positions,
            zeroed: gaps.get(&suspect.write.index).copied().flatten(),
        };
        for (blocks, verdict) in suspect.judge(&extents, evidence) {
            let part = suspect.write.part(&blocks);
            match verdict {
                Verdict::Replayed => replay.restore(suspect.blob, part),
                // Equal data is written again, since it has to win over an earlier suspect.
                Verdict::Undecided if is_mapped(log, &part).await? => {
                    replay.restore(suspect.blob, part);
                }
                Verdict::Undecided => replay.restore(suspect.blob, part.address().lost()),
                Verdict::Skipped => {}
            }
        }
    }
    Ok(())
}

async fn look_up(log: &DiskLog, suspect: &Suspect) -> Result<Vec<KnownExtent>, Unfinished> {
    let container = log.containers.get(suspect.write.index);
    let extents = log.reader.map_of(&container, suspect.write.blocks()).await;
    extents.map_err(unfinished)
}

/// Whether the map has the data of `write`.
async fn is_mapped(log: &DiskLog, write: &Write) -> Result<bool, Unfinished> {
    let (piece, trace) = (write.piece(), Trace::default());
    match Box::pin(log.reader.read_mapped(&piece, Holes::Zeros, &trace)).await {
        Ok((data, _)) => Ok(data == write.data),
        Err(IoError::Damaged(_)) => Ok(false),
        Err(error) => Err(unfinished(error)),
    }
}

async fn newest_gap(log: &DiskLog, index: ContainerIndex) -> Result<Option<Version>, Unfinished> {
    let container = log.containers.get(index);
    let request = ShardRequest::Damage(Box::new(DamageQuery::Zeroed(container.id)));
    if let Some(group) = log.lease.group_of(&container) {
        match log.groups.shard(group, request, FENCE_TIMEOUT).await {
            Ok(ShardReply::Damage(DamageAnswer::Zeroed(version))) => return Ok(version),
            Ok(ShardReply::Refused(refusal)) => log.lease.follow(&refusal).await,
            Ok(_) | Err(_) => {}
        }
    }
    Err(Unfinished::Waits(log.lease.silent_shard(&container)))
}

fn unfinished(error: IoError) -> Unfinished {
    match error {
        IoError::Fenced => Unfinished::Lost,
        error => Unfinished::Waits(error.to_string()),
    }
}
