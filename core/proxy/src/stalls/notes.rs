//! Turns the results of a proxy's steps into entries of its [`Stalls`].
//!
//! Does not: note the steps of background work on a detached disk, for which no host waits, except for
//! the recovery of its staged writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BlobName, NodeId, VirtualDiskId};
use hedgerow_net::{GroupError, GroupName};
use hedgerow_ports::Peer;
use hedgerow_protocol::{Condition, ConditionCause, ShardOutcome, ShardRefusal};

use super::jobs::Job;
use super::{Failure, Stalls, Step};
use crate::attachment::container::Container;
use crate::attachment::disk::Attachment;
use crate::place::Place;
use crate::write::ack_tracker::Shortfall;
use crate::{AttachError, Compactor, Proxy};

/// A running request is a stall from this age on: after a failing step would have given its cause,
/// and before hosts give up.
const SLOW_REQUEST: Duration = Duration::from_secs(20);
/// That stall ends when no request is older than this, and so not when a host repeats the request.
const PROMPT_REQUEST: Duration = Duration::from_secs(1);

impl Attachment {
    pub(crate) fn note_failure(&self, step: Step, cause: ConditionCause, detail: String) {
        let is_awaited = cause == ConditionCause::RECOVERY || !self.compaction.is_background();
        if let Some(stalls) = self.stalls.get().filter(|_| is_awaited) {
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
        if let Some(stalls) = self.stalls.get() {
            stalls.succeeded((self.record.disk, step));
        }
    }

    /// Notes that a step of `job` could not read some unit of each of `blobs`.
    pub(crate) fn note_skipped(&self, container: &Container, job: Job, blobs: &BTreeSet<BlobName>) {
        let job = match job {
            Job::Compaction | Job::Merge if self.compaction.is_background() => Job::Detached,
            job => job,
        };
        if let Some(stalls) = self.stalls.get() {
            for blob in blobs {
                (stalls.jobs).skipped(container.id, job, *blob, self.env.now());
            }
        }
    }

    pub(crate) fn note_pass_ended(&self, container: &Container, job: Job) {
        if let Some(stalls) = self.stalls.get() {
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
        let cause = match lack {
            Shortfall::Room => ConditionCause::SPACE,
            Shortfall::Other => ConditionCause::WRITE_QUORUM,
        };
        let step = Step::Store(container.id.index);
        self.note_failure(step, cause, self.whereabouts(container));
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
}

impl Proxy {
    /// Notes that a host could not have the disk `name` attached here.
    pub fn note_unattached(
        &self,
        (disk, name): (VirtualDiskId, &str),
        cause: ConditionCause,
        detail: String,
    ) {
        let since = self.env().now();
        let failure = Failure {
            name,
            cause,
            detail,
            since,
        };
        self.stalls().failed((disk, Step::Attach), failure, since);
    }

    /// Notes that a host wants the disk `name` here while `holder` has it.
    pub fn note_held(&self, disk: (VirtualDiskId, &str), holder: NodeId) {
        let name = self.node_name(holder);
        self.note_unattached(disk, ConditionCause::HELD, format!("{name} holds it"));
    }

    /// Notes that `host` has no path to `holder`, which keeps the disk for other clients. `None` notes
    /// that the host has a usable path.
    pub(crate) fn note_path(
        &self,
        disk: (VirtualDiskId, &str),
        host: &str,
        holder: Option<NodeId>,
    ) {
        let detail = holder.map(|holder| {
            let holder = self.node_name(holder);
            format!("{holder} holds it for other clients, and {host} has no path there")
        });
        self.note_host(disk, host, detail);
    }

    /// Notes that `host` waits behind `namesake`, another machine with the same name. `None` notes
    /// that it no longer does.
    pub(crate) fn note_namesake(
        &self,
        disk: (VirtualDiskId, &str),
        host: &Peer,
        namesake: Option<&Peer>,
    ) {
        let at = |peer: &Peer| (peer.address.map(|ip| format!(" at {ip}"))).unwrap_or_default();
        let who = format!("{}{}", host.initiator.as_deref().unwrap_or(""), at(host));
        let detail = namesake.map(|other| {
            let other = at(other);
            format!("{who} gets no path, since another machine{other} has the same host NQN")
        });
        self.note_host(disk, &format!("namesake of {who}"), detail);
    }

    /// Notes why the host that `key` stands for waits, or that it does not.
    fn note_host(&self, (disk, name): (VirtualDiskId, &str), key: &str, detail: Option<String>) {
        let mix = |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte));
        let key = (disk, Step::Path(key.bytes().fold(0, mix)));
        let Some(detail) = detail else {
            return self.stalls().succeeded(key);
        };
        let since = self.env().now();
        let failure = Failure {
            name,
            cause: ConditionCause::HELD,
            detail,
            since,
        };
        self.stalls().failed(key, failure, since);
    }

    fn node_name(&self, node: NodeId) -> String {
        self.groups().directory().node_name(node)
    }

    /// Notes that hosts are served, here or by the holder that they were sent to.
    pub fn note_attached(&self, disk: VirtualDiskId) {
        self.stalls().succeeded((disk, Step::Attach));
    }

    pub(crate) fn note_attach_error(&self, disk: (VirtualDiskId, &str), error: &AttachError) {
        let cause = match error {
            AttachError::NoSuchDisk(_) => return self.note_attached(disk.0),
            AttachError::Held { holder } => return self.note_held(disk, holder.node),
            AttachError::TryAgain(_) => ConditionCause::ATTACH,
            AttachError::Key(_) => ConditionCause::KEY,
        };
        self.note_unattached(disk, cause, error.to_string());
    }

    /// What has been blocking disks at this proxy, whose node is called `node`.
    #[must_use]
    pub fn conditions(&self, node: &str) -> Vec<Condition> {
        let now = self.env().now();
        for meter in self.metrics().meters(None) {
            let key = (meter.id(), Step::Request);
            match meter.longest_wait(now) {
                Some((began, waited, stage)) if waited >= SLOW_REQUEST => {
                    let failure = Failure {
                        name: meter.name(),
                        cause: ConditionCause::SLOW,
                        detail: format!("mostly in the stage {}", stage.name()),
                        since: began,
                    };
                    self.stalls().failed(key, failure, now);
                }
                Some((_, waited, _)) if waited > PROMPT_REQUEST => {}
                _ => self.stalls().succeeded(key),
            }
        }
        self.stalls().conditions(node, now)
    }
}

impl Compactor {
    /// Forgets what it has left undone on the disks that are no longer detached. A holder reports for itself.
    pub fn keep_notes_of(&self, is_detached: impl Fn(VirtualDiskId) -> bool) {
        let jobs = &self.stalls.jobs;
        jobs.forget(|container, job| job == Job::Detached && !is_detached(container.disk));
    }

    /// The recoveries that wait, of the detached disks that it works on.
    #[must_use]
    pub fn stalls(&self) -> Arc<Stalls> {
        Arc::clone(&self.stalls)
    }
}
