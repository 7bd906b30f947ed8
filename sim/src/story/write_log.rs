//! What the write log did with the write of a story: its record, drain or replay, and trim.
//!
//! The records of an encrypted disk cannot be read, so their blobs are matched by node and time.

use bytes::Bytes;
use hedgerow_env::{BlobName, ContainerId, ContainerIndex, Sequence};
use hedgerow_jepsen::check::ZEROS;
use hedgerow_protocol::{LOG_INDEX, ShardCommand, ShardOutcome, StagingCommand};

use super::exchanges::{Blob, Exchange, What};
use super::shard::commit_of;
use super::steps::{Kind, Steps, Weight};
use super::trail::{Trail, is_during, sent};
use crate::oracles::anomaly::Access;
use crate::oracles::log_record::LogRecord;
use crate::plan::locations::{BlockLocation, SECTOR_BYTES};

const SECTOR: usize = SECTOR_BYTES as usize;
const ESSENTIAL: (Kind, Weight) = (Kind::Shard, Weight::Essential);

fn record_of(blob: &Blob) -> Option<LogRecord> {
    LogRecord::decode(&blob.header, &blob.payload)
}

/// Whether one of its writes puts `tag` into the block.
fn has(record: &LogRecord, location: &BlockLocation, tag: u64) -> bool {
    let tag_in = |(container, first, data): &(ContainerIndex, u32, Bytes)| {
        let sectors = u32::try_from(data.len() / SECTOR).ok()?;
        let at = location.within(*first, sectors)? as usize * SECTOR;
        let bytes = data.get(at..at + location.sectors as usize * SECTOR)?;
        (*container == location.container).then(|| location.tag_of(bytes))
    };
    record.writes.iter().any(|write| tag_in(write) == Some(tag))
}

/// The first blob of the log of the disk of `container` that has `write`.
pub(super) fn blob_of(
    container: ContainerId,
    location: &BlockLocation,
    write: &Access<'_>,
    exchanges: &[Exchange],
) -> Option<BlobName> {
    let index = LOG_INDEX;
    let log = ContainerId { index, ..container };
    let mut blobs = sent(exchanges).filter(|(exchange, blob)| {
        blob.header.name.container == log && exchange.began_ns >= write.record.began
    });
    let (_, blob) = blobs.find(|(exchange, blob)| match record_of(blob) {
        _ if write.tag == ZEROS => false,
        Some(record) => has(&record, location, write.tag),
        None => is_during(exchange, write),
    })?;
    Some(blob.header.name)
}

pub(super) fn tell(trail: &Trail<'_>, steps: &mut Steps) {
    for (logged, write) in [(trail.logged, "the"), (trail.other_logged, "the other")] {
        let Some(logged) = logged else {
            continue;
        };
        let copies = sent(trail.exchanges).filter(|(_, blob)| blob.header.name == logged);
        if let Some((first, _)) = copies.min_by_key(|(exchange, _)| exchange.began_ns) {
            let name = trail.blob(logged);
            let text = format!("appended {write} write to the disk's write log, in {name}");
            steps.add(first.began_ns, ESSENTIAL, Some(first.caller), text);
        }
        tell_drains(trail, (logged, write), steps);
    }
    if let Some(logged) = trail.logged {
        tell_position(trail, logged, steps);
        tell_trims(trail, logged, steps);
        tell_missing_drain(trail, logged, steps);
    }
}

/// Tells of each blob in which the write has left the log.
fn tell_drains(trail: &Trail<'_>, (logged, write): (BlobName, &str), steps: &mut Steps) {
    let blobs = match Some(logged) == trail.logged {
        true => &trail.blobs,
        false => &trail.other_blobs,
    };
    for name in blobs {
        let copies = sent(trail.exchanges).filter(|(_, blob)| blob.header.name == *name);
        if let Some((first, blob)) = copies.min_by_key(|(exchange, _)| exchange.began_ns)
            && trail.during.contains(&first.began_ns)
            && super::trail::is_first_copy(blob)
        {
            let verb = match name.writer == logged.writer {
                true => "drained",
                false => "replayed",
            };
            let text = format!(
                "{verb} {write} write from the log into {}",
                trail.blob(*name)
            );
            steps.add(first.began_ns, ESSENTIAL, Some(first.caller), text);
        }
    }
}

/// Tells of the first later record which says that the write is drained.
fn tell_position(trail: &Trail<'_>, logged: BlobName, steps: &mut Steps) {
    let says_drained = |(exchange, blob): &(&Exchange, &Blob)| {
        let name = blob.header.name;
        let covers = |(index, sequence): &(ContainerIndex, Sequence)| {
            *index == trail.container.index && *sequence >= logged.sequence
        };
        (name.container, name.writer) == (logged.container, logged.writer)
            && trail.during.contains(&exchange.began_ns)
            && record_of(blob).is_some_and(|record| record.positions.iter().any(covers))
    };
    if let Some((exchange, blob)) = sent(trail.exchanges).find(says_drained) {
        let name = trail.blob(blob.header.name);
        let text = format!("recorded in {name} that the write is drained: a replay now skips it");
        steps.add(exchange.began_ns, ESSENTIAL, Some(exchange.caller), text);
    }
}

/// Tells of the first TRIM LOG after which no replay has the write.
fn tell_trims(trail: &Trail<'_>, logged: BlobName, steps: &mut Steps) {
    for exchange in trail.exchanges_during() {
        let What::Command(group, command, Ok(ShardOutcome::LogTrimmed(_))) = &exchange.what else {
            continue;
        };
        let ShardCommand::Staging(StagingCommand::TrimLog {
            container,
            id,
            below,
            closes,
            keeps,
            ..
        }) = &**command
        else {
            continue;
        };
        let (name, index) = (trail.blob(logged), trail.container.index);
        let effect = match (*below > logged.sequence, closes) {
            _ if (*container, id.writer) != (logged.container, logged.writer) => continue,
            (true, true) => format!("it closes the log, and frees {name}"),
            (true, false) => format!("it frees {name}"),
            _ if keeps.as_ref().is_some_and(|keeps| !keeps.contains(&index)) => {
                "it releases the container, so no replay writes to it".to_owned()
            }
            _ => continue,
        };
        let (leader, caller) = (exchange.server, exchange.caller);
        let text = format!("shard {group} on {leader} applied the TRIM LOG of {caller}: {effect}");
        return steps.add(exchange.at_ns, ESSENTIAL, None, text);
    }
}

/// Says so if no commit had the block between the write and the wrong read.
fn tell_missing_drain(trail: &Trail<'_>, logged: BlobName, steps: &mut Steps) {
    let Some((location, _)) = &trail.wrong_read else {
        return;
    };
    let has_block = |exchange: &Exchange| {
        let What::Command(_, command, Ok(ShardOutcome::Committed { .. })) = &exchange.what else {
            return false;
        };
        commit_of(command).is_some_and(|(_, commit)| {
            let mut extents = commit.extents.iter();
            commit.container == trail.container
                && extents.any(|one| location.within(one.first_block, one.blocks).is_some())
        })
    };
    if !trail.exchanges_during().any(has_block) {
        let name = trail.blob(logged);
        let text = format!("no drain or replay had committed the write: it was only in {name}");
        steps.add(*trail.during.end(), ESSENTIAL, None, text);
    }
}
