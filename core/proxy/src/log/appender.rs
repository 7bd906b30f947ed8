//! [`Appender`]: one range of a disk's log, at its stores and its shard.
//!
//! Invariant: a blob is sent only while the lease holds. So a range that was opened after a successor
//! has looked for the log stays empty.
//! Does not: retry an append, or replace a member. The log closes, and opens anew.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hedgerow_env::{BlobName, Generation, PlacementEpoch, Sequence, StoreId};
use hedgerow_protocol::{
    HBlockRefusal, Liveness, LogScope, Quorum, RangeId, ShardCommand, ShardOutcome, StagingCommand,
};

use super::DiskLog;
use super::record::{Address, Record, Write};
use super::write_log::Trim;
use crate::error::IoError;
use crate::recovery::{StagingStep, leave_step};
use crate::stalls::Step;
use crate::timeouts::BACKOFF;
use crate::unit::Format;

/// How the opening of a range has ended.
pub(super) enum Opening<'a> {
    /// The log has no placement with a quorum that is up.
    NotAsked,
    /// The range has to be closed, whatever became of the request.
    Asked {
        appender: Appender<'a>,
        is_open: bool,
    },
}

pub(super) struct Appender<'a> {
    log: &'a DiskLog,
    id: RangeId,
    generation: Generation,
    epoch: PlacementEpoch,
    quorum: Quorum,
    /// The writable members of the placement, and whether each is in the range because it was up.
    members: Vec<(StoreId, bool)>,
    /// The sequence of the last blob.
    appended: AtomicU64,
    /// The writes of that blob.
    addresses: Mutex<Vec<Address>>,
    write_quorum: usize,
}

impl<'a> Appender<'a> {
    pub(super) async fn open(log: &'a DiskLog) -> Opening<'a> {
        let container = log.containers.log();
        if !log.lease.holds() || log.fence_log().await.is_err() {
            return Opening::NotAsked;
        }
        let Ok(Some(placement)) = log.placer.ensure_placed(container).await else {
            return Opening::NotAsked;
        };
        // Only the log uses it, so the next opening asks for it again.
        container.forget_placement();
        let Some((epoch, members, quorum)) = log.placer.range_members(&placement) else {
            return Opening::NotAsked;
        };
        let is_member = |store| members.iter().any(|member| member.store == store);
        let stores = placement.writable().map(|member| member.store);
        let appender = Self {
            log,
            id: RangeId {
                writer: log.lease.writer(),
                number: log.ranges.fetch_add(1, Ordering::Relaxed) + 1,
            },
            generation: log.lease.generation(),
            members: stores.map(|store| (store, is_member(store))).collect(),
            epoch,
            quorum,
            appended: AtomicU64::new(0),
            addresses: Mutex::default(),
            write_quorum: placement.write_quorum.into(),
        };
        let open = StagingCommand::Open {
            container: container.id,
            id: appender.id,
            generation: appender.generation,
            epoch,
            members,
        };
        let is_open = propose(log, open).await == Ok(Some(ShardOutcome::Done));
        Opening::Asked { appender, is_open }
    }

    /// Whether a new range would have the same members.
    pub(super) fn has_same_members(&self) -> bool {
        let view = self.log.groups.directory().view();
        let mut members = self.members.iter();
        members.all(|(store, was_up)| (view.store_liveness(*store) == Liveness::Up) == *was_up)
    }

    fn name(&self, sequence: Sequence) -> BlobName {
        BlobName {
            container: self.log.containers.log().id,
            writer: self.id.writer,
            sequence,
        }
    }

    /// The last blob that was appended.
    pub(super) fn last(&self) -> Sequence {
        Sequence(self.appended.load(Ordering::Relaxed))
    }

    pub(super) fn may_append(&self) -> bool {
        self.log.lease.holds() && !self.log.lease.is_lost()
    }

    /// Sends the blob to every member. The future says whether a quorum has stored it.
    pub(super) fn append(
        &self,
        sequence: Sequence,
        mut record: Record,
    ) -> impl Future<Output = bool> + use<'_, 'a> {
        let (log, last) = (self.log, self.appended.swap(sequence.0, Ordering::Relaxed));
        // A replay applies the blobs in the order of their sequences.
        assert!(last < sequence.0, "log blob {sequence} follows {last}");
        let own = record.writes.iter().map(Write::address).collect();
        let addresses = self.addresses.lock();
        let previous = std::mem::replace(&mut *addresses.expect("no panic under this lock"), own);
        if record.is_exact && last + 1 == sequence.0 {
            record.previous = previous;
        }
        let name = self.name(sequence);
        let encoded = log.keys.encode(&record.encode(), Format::default());
        let frame = log
            .writer
            .frame(name, std::slice::from_ref(&(0..0)), encoded);
        let may_append = self.may_append();
        let members = self
            .members
            .iter()
            .filter(|(_, is_up)| *is_up && may_append);
        let send = |&(store, _): &(StoreId, bool)| {
            let answer = log
                .transport
                .send_blob(store, &frame, self.generation, self.epoch);
            answer.map(move |answer| (store, answer))
        };
        let mut answers = FuturesUnordered::from_iter(members.map(send));
        async move {
            let mut stored = BTreeSet::new();
            while let Some((store, answer)) = answers.next().await {
                match answer {
                    Ok(Ok(())) => _ = stored.insert(store),
                    // A member that is to leave waits for the close.
                    Ok(Err(HBlockRefusal::StaleEpoch { .. })) => return false,
                    Ok(Err(_)) | Err(_) => {}
                }
                if self.quorum.is_met(|store| stored.contains(&store)) {
                    assert!(
                        stored.len() >= self.write_quorum,
                        "a logged write is acknowledged only once a quorum has stored it"
                    );
                    return true;
                }
            }
            false
        }
    }

    /// Returns when the shard has applied `trim`. It never returns once the attachment is lost.
    pub(super) async fn trim(&self, trim: Trim) {
        // Released containers count as freed too.
        let sequence = trim
            .keeps
            .as_ref()
            .map_or(trim.below, |_| Sequence(self.last().0 + 1));
        let below = self.name(sequence);
        leave_step(&self.log.env, || StagingStep::Trim(below));
        if self::trim(self.log, self.id, trim).await.is_err() {
            std::future::pending().await
        }
    }
}

/// Repeats the trim of the range `id` until the shard has applied it. Returns what is left to replay.
pub(super) async fn trim(
    log: &DiskLog,
    id: RangeId,
    trim: Trim,
) -> Result<Option<LogScope>, IoError> {
    let command = StagingCommand::TrimLog {
        container: log.containers.log().id,
        id,
        from: trim.from,
        below: trim.below,
        closes: trim.closes,
        keeps: trim.keeps,
    };
    let mut backoff = BACKOFF;
    loop {
        if let Some(ShardOutcome::LogTrimmed(scope)) = propose(log, command.clone()).await? {
            return Ok(scope);
        }
        log.lease.pause(&mut backoff, None).await;
    }
}

/// Proposes `command` to the log's shard once. `None`: its outcome is unknown.
async fn propose(log: &DiskLog, command: StagingCommand) -> Result<Option<ShardOutcome>, IoError> {
    let command = ShardCommand::Staging(command);
    let container = log.containers.log();
    if log.lease.is_lost() {
        return Err(IoError::Fenced);
    }
    let Some(group) = log.lease.group_of(container) else {
        return Ok(None);
    };
    let outcome = log.transport.propose(group, command).await;
    log.lease
        .note_outcome(Step::Commit(container.id.index), &outcome);
    if let Ok(ShardOutcome::Refused(refusal)) = &outcome {
        log.lease.refused(refusal)?;
        log.lease.follow(refusal).await;
    }
    Ok(outcome.ok())
}
