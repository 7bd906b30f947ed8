//! Turns the results of an attachment's steps into entries of its proxy's [`crate::stalls::Stalls`].
//!
//! Does not: note the steps of background work on a detached disk, for which no host waits, except for
//! the recovery of an open range.

use std::collections::BTreeSet;
use std::pin::Pin;

use hedgerow_env::BlobName;
use hedgerow_net::{GroupError, GroupName};
use hedgerow_protocol::{ConditionCause, IoStage, ShardOutcome, ShardRefusal};

use super::{DiskLease, Role};
use crate::container::Container;
use crate::metrics::Trace;
use crate::place::Place;
use crate::stalls::{Failure, Job, Step};
use crate::transport::Shortfall;

impl DiskLease {
    pub(crate) fn note_failure(&self, step: Step, cause: ConditionCause, detail: String) {
        let is_awaited = cause == ConditionCause::RECOVERY || self.role == Role::Holder;
        if let Some(stalls) = self.stalls.as_ref().filter(|_| is_awaited) {
            let (name, since) = (self.record.name.as_str(), self.env.now());
            let failure = Failure {
                name,
                cause,
                detail,
                since,
            };
            stalls.failed((self.record.disk, step), failure, since);
        }
    }

    pub(crate) fn note_success(&self, step: Step) {
        if let Some(stalls) = self.stalls.as_ref() {
            stalls.succeeded((self.record.disk, step));
        }
    }

    /// Notes that a step of `job` could not read some unit of each of `blobs`.
    pub(crate) fn note_skipped(&self, container: &Container, job: Job, blobs: &BTreeSet<BlobName>) {
        let job = match job {
            Job::Compaction | Job::Merge if self.role != Role::Holder => Job::Detached,
            job => job,
        };
        if let Some(stalls) = self.stalls.as_ref() {
            for blob in blobs {
                (stalls.jobs).skipped(container.id, job, *blob, self.env.now());
            }
        }
    }

    /// Forgets what compaction and merging have left undone, when the attachment ends.
    pub(crate) fn forget_jobs(&self) {
        if let Some(stalls) = &self.stalls {
            stalls.jobs.forget(|container, job| {
                container.disk == self.record.disk && matches!(job, Job::Compaction | Job::Merge)
            });
        }
    }

    pub(crate) fn note_pass_ended(&self, container: &Container, job: Job) {
        if let Some(stalls) = self.stalls.as_ref() {
            stalls.jobs.pass_ended(container.id, job);
        }
    }

    /// Notes what a shard made of a command.
    pub(crate) fn note_outcome(&self, step: Step, outcome: &Result<ShardOutcome, GroupError>) {
        let detail = match outcome {
            // The recovery that follows has its own result.
            Ok(ShardOutcome::Refused(ShardRefusal::Staged(_))) => return,
            Ok(ShardOutcome::Refused(refusal)) if !matches!(refusal, ShardRefusal::Void) => {
                refusal.to_string()
            }
            Ok(_) => return self.note_success(step),
            Err(error) => error.to_string(),
        };
        self.note_failure(step, ConditionCause::METADATA, detail);
    }

    /// Notes whether the shard of `container` answered a look-up of blocks or rows.
    pub(crate) fn note_look_up(&self, container: &Container, is_answered: bool) {
        let step = Step::LookUp(container.id.index);
        if is_answered {
            return self.note_success(step);
        }
        let detail = self.silent_shard(container);
        self.note_failure(step, ConditionCause::METADATA, detail);
    }

    /// Notes whether data of `container` was read from its members.
    pub(crate) fn note_fetch(&self, container: &Container, is_read: bool) {
        let step = Step::Fetch(container.id.index);
        if is_read {
            return self.note_success(step);
        }
        self.note_failure(step, ConditionCause::READ, self.whereabouts(container));
    }

    /// Notes that a blob got no quorum.
    pub(crate) fn note_shortfall(&self, container: &Container, lack: Shortfall) {
        let (cause, remark) = match lack {
            Shortfall::Room => (ConditionCause::SPACE, ""),
            Shortfall::RoomAndOther => (ConditionCause::WRITE_QUORUM, "; some pools are full"),
            Shortfall::Other => (ConditionCause::WRITE_QUORUM, ""),
        };
        let step = Step::Store(container.id.index);
        self.note_failure(step, cause, self.whereabouts(container) + remark);
    }

    /// Names `container` in a message.
    pub(crate) fn place_of(&self, container: &Container) -> Place {
        Place::new(container.id.index, self.record.container_bytes)
    }

    /// Says that the shard of `container` does not answer.
    pub(crate) fn silent_shard(&self, container: &Container) -> String {
        match self.groups.directory().shard_of(container.id) {
            Some(group) => format!("{} does not answer", GroupName(group)),
            None => "the table of metadata shards is not known".into(),
        }
    }

    /// The nodes of `container`, or why it has none.
    fn whereabouts(&self, container: &Container) -> String {
        let place = self.place_of(container);
        let Some(placement) = container.placement() else {
            let reason = container.why_waiting();
            let reason = reason.as_deref().unwrap_or("its placement is not known");
            return format!("{place}: {reason}");
        };
        let name = |node| self.groups.directory().node_name(node);
        let members = placement.members.iter();
        let names: Vec<String> = members.map(|member| name(member.node)).collect();
        format!("{place} is on {}", names.join(", "))
    }

    /// Awaits `future` as a wait for the leader of the shard of `container`.
    pub(crate) fn at_shard<F: Future>(
        &self,
        trace: &Trace,
        stage: IoStage,
        container: &Container,
        future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let leader = || {
            let leader = self.groups.directory().leader_of(self.group_of(container)?);
            leader.map(|leader| leader.node)
        };
        trace.during_at(stage, leader, future)
    }
}
