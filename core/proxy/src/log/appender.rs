//! [`Appender`]: one range of a disk's log, at its stores and its shard.
//!
//! Invariant: a blob is sent only while the lease holds. So a range that was opened after a successor
//! has looked for the log stays empty.
//! Does not: retry an append, or replace a member. The log closes, and opens anew.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hedgerow_env::{BlobName, Generation, PlacementEpoch, Sequence, StoreId};
use hedgerow_protocol::{
    BlobToStore, HBlockRefusal, Liveness, LogScope, Quorum, RangeId, ShardCommand, ShardOutcome,
    StagingCommand,
};

use super::record::Record;
use super::write_log::Trim;
use crate::attachment::disk::{Attachment, BACKOFF, IoError};
use crate::stalls::Step;
use crate::unit::Format;
use crate::write::domains::range_members;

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
    attachment: &'a Attachment,
    id: RangeId,
    generation: Generation,
    epoch: PlacementEpoch,
    quorum: Quorum,
    /// The writable members of the placement, and whether each is in the range because it was up.
    members: Vec<(StoreId, bool)>,
}

impl<'a> Appender<'a> {
    pub(super) async fn open(attachment: &'a Attachment) -> Opening<'a> {
        let (log, container) = (&attachment.log, &attachment.log.container);
        if !attachment.lease_holds() || attachment.ensure_fenced(container).await.is_err() {
            return Opening::NotAsked;
        }
        let Ok(Some(placement)) = attachment.ensure_placed(container).await else {
            return Opening::NotAsked;
        };
        // Only the log uses it, so the next opening asks for it again.
        container.forget_placement();
        let Some((epoch, members, quorum)) = range_members(attachment, &placement) else {
            return Opening::NotAsked;
        };
        let is_member = |store| members.iter().any(|member| member.store == store);
        let stores = placement.writable().map(|member| member.store);
        let appender = Self {
            attachment,
            id: RangeId {
                writer: attachment.writer(),
                number: log.ranges.fetch_add(1, Ordering::Relaxed) + 1,
            },
            generation: attachment.generation(),
            members: stores.map(|store| (store, is_member(store))).collect(),
            epoch,
            quorum,
        };
        let open = StagingCommand::Open {
            container: container.id,
            id: appender.id,
            generation: appender.generation,
            epoch,
            members,
        };
        let is_open = propose(attachment, open).await == Ok(Some(ShardOutcome::Done));
        Opening::Asked { appender, is_open }
    }

    /// Whether a new range would have the same members.
    pub(super) fn has_same_members(&self) -> bool {
        let view = self.attachment.groups.directory().view();
        let mut members = self.members.iter();
        members.all(|(store, was_up)| (view.store_liveness(*store) == Liveness::Up) == *was_up)
    }

    pub(super) fn may_append(&self) -> bool {
        self.attachment.lease_holds() && !self.attachment.is_lost()
    }

    /// Sends the blob to every member. The future says whether a quorum has stored it.
    pub(super) fn append(
        &self,
        sequence: Sequence,
        record: &Record,
    ) -> impl Future<Output = bool> + use<'_, 'a> {
        let attachment = self.attachment;
        let name = BlobName {
            container: attachment.log.container.id,
            writer: self.id.writer,
            sequence,
        };
        let encoded = attachment.keys.encode(&record.encode(), Format::default());
        let frame = attachment.frame(name, std::slice::from_ref(&(0..0)), encoded);
        let may_append = self.may_append();
        let members = self
            .members
            .iter()
            .filter(|(_, is_up)| *is_up && may_append);
        let send = |&(store, _): &(StoreId, bool)| {
            let blob = BlobToStore::new(frame.header.clone(), self.generation, self.epoch);
            let answer = (attachment.committers.stores).send(store, blob, frame.payload.clone());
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
                    return true;
                }
            }
            false
        }
    }

    /// Returns when the shard has applied `trim`. It never returns once the attachment is lost.
    pub(super) async fn trim(&self, trim: Trim) {
        if self::trim(self.attachment, self.id, trim).await.is_err() {
            std::future::pending().await
        }
    }
}

/// Repeats the trim of the range `id` until the shard has applied it. Returns what is left to replay.
pub(super) async fn trim(
    attachment: &Attachment,
    id: RangeId,
    trim: Trim,
) -> Result<Option<LogScope>, IoError> {
    let command = StagingCommand::TrimLog {
        container: attachment.log.container.id,
        id,
        from: trim.from,
        below: trim.below,
        closes: trim.closes,
        keeps: trim.keeps,
    };
    let mut backoff = BACKOFF;
    loop {
        if let Some(ShardOutcome::LogTrimmed(scope)) = propose(attachment, command.clone()).await? {
            return Ok(scope);
        }
        attachment.pause(&mut backoff, None).await;
    }
}

/// Proposes `command` to the log's shard once. `None`: its outcome is unknown.
async fn propose(
    attachment: &Attachment,
    command: StagingCommand,
) -> Result<Option<ShardOutcome>, IoError> {
    let command = ShardCommand::Staging(command);
    let container = &attachment.log.container;
    if attachment.is_lost() {
        return Err(IoError::Fenced);
    }
    let Some(group) = attachment.group_of(container) else {
        return Ok(None);
    };
    let outcome = attachment.committers.propose(group, command).await;
    attachment.note_outcome(Step::Commit(container.id.index), &outcome);
    if let Ok(ShardOutcome::Refused(refusal)) = &outcome {
        attachment.refused(refusal)?;
        attachment.follow(refusal).await;
    }
    Ok(outcome.ok())
}
