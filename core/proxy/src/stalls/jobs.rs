//! [`StalledJobs`]: the background jobs that cannot finish on a disk, for the cluster's health.
//!
//! A pass skips a blob that was freed after it was listed just as it skips a corrupt one. Only a blob
//! that is skipped again after [`PATIENCE`] is therefore reported, and only a failure that lasts as long.
//!
//! Invariant: a note ends with the first pass that does not repeat it.
//! Does not: know the names of disks. The node that answers an operator adds them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerId, Instant, VirtualDiskId};
use hedgerow_protocol::{Condition, ConditionCause};

/// Longer than the restart of a node, or an election.
const PATIENCE: Duration = Duration::from_secs(20);
/// Blobs that are noted for one job in one container. One that stays is enough for a report.
const BLOBS_MAX: usize = 8;
/// Bounds the table to about a MiB.
const NOTES_MAX: usize = 8192;

/// A job that walks over the data of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    /// By the disk's holder.
    Compaction,
    /// By the disk's holder.
    Merge,
    /// Compaction and merging of a detached disk.
    Detached,
    Conversion,
    Flattening,
}

impl Job {
    const fn name(self) -> &'static str {
        match self {
            Self::Compaction | Self::Detached => "compaction",
            Self::Merge => "merging",
            Self::Conversion => "the conversion to or from fragments",
            Self::Flattening => "flattening",
        }
    }

    /// How long a note lasts, in case the job has ended or moved to another node. That is longer than
    /// the job's longest backoff. A holder's notes end with its attachment.
    const fn linger(self) -> Duration {
        match self {
            Self::Compaction | Self::Merge => Duration::MAX,
            Self::Detached => Duration::from_mins(15),
            Self::Conversion | Self::Flattening => Duration::from_mins(3),
        }
    }
}

/// With the skipped blob, or without one for a failure.
type Key = (ContainerId, Job, Option<BlobName>);

struct Note {
    detail: String,
    since: Instant,
    last: Instant,
    is_of_this_pass: bool,
}

/// What the jobs of this node have left undone.
#[derive(Default)]
pub(crate) struct StalledJobs(Mutex<BTreeMap<Key, Note>>);

impl StalledJobs {
    fn notes(&self) -> MutexGuard<'_, BTreeMap<Key, Note>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn note(&self, key: Key, detail: String, now: Instant) {
        let (mut notes, (container, job, blob)) = (self.notes(), key);
        let from = notes.range((container, job, None)..);
        let count = from
            .take_while(|(it, _)| (it.0, it.1) == (container, job))
            .count();
        let has_room = notes.len() < NOTES_MAX && (blob.is_none() || count < BLOBS_MAX);
        if let Some(since) = (notes.get(&key).map(|it| it.since)).or(has_room.then_some(now)) {
            let note = Note {
                detail,
                since,
                last: now,
                is_of_this_pass: true,
            };
            notes.insert(key, note);
        }
    }

    /// A step could not read some unit of `blob`.
    pub(crate) fn skipped(&self, container: ContainerId, job: Job, blob: BlobName, now: Instant) {
        let detail = format!("{} skips unreadable data", job.name());
        self.note((container, job, Some(blob)), detail, now);
    }

    /// Forgets the blobs that the pass has not skipped.
    pub(crate) fn pass_ended(&self, container: ContainerId, job: Job) {
        self.notes().retain(|key, note| {
            let is_other = (key.0, key.1) != (container, job) || key.2.is_none();
            is_other || std::mem::take(&mut note.is_of_this_pass)
        });
    }

    /// A turn at the job has failed for `reason`.
    pub(crate) fn failed(&self, container: ContainerId, job: Job, reason: &str, now: Instant) {
        let detail = format!("{} stops because {reason}", job.name());
        self.note((container, job, None), detail, now);
    }

    /// A turn at the job has succeeded.
    pub(crate) fn advanced(&self, container: ContainerId, job: Job) {
        self.notes().remove(&(container, job, None));
    }

    /// Forgets the jobs that `has_ended` names.
    pub(crate) fn forget(&self, has_ended: impl Fn(ContainerId, Job) -> bool) {
        self.notes().retain(|key, _| !has_ended(key.0, key.1));
    }

    pub(super) fn expire(&self, now: Instant) {
        (self.notes()).retain(|key, note| now.since(note.last) <= key.1.linger());
    }

    /// One for each disk, which has its id for a name.
    pub(super) fn conditions(&self, node: &str, now: Instant) -> Vec<Condition> {
        let notes = self.notes();
        let mut disks = BTreeMap::<VirtualDiskId, (Instant, BTreeSet<&str>)>::new();
        for ((container, ..), note) in notes.iter() {
            if note.last.since(note.since) >= PATIENCE {
                let (since, details) = (disks.entry(container.disk)).or_insert((now, [].into()));
                *since = note.since.min(*since);
                details.insert(&note.detail);
            }
        }
        let mut conditions = Vec::new();
        for (disk, (since, details)) in disks {
            let (seconds, detail) = (
                now.since(since).as_secs(),
                Vec::from_iter(details).join("; "),
            );
            let mut condition = Condition::new(ConditionCause::JOB, node, seconds, &detail);
            condition.disk = Some((disk, disk.0.to_string()));
            conditions.push(condition);
        }
        conditions
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Sequence;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    /// A pass at `second` that skips these blobs. Returns the number of conditions.
    fn pass(jobs: &StalledJobs, second: u64, sequences: &[u64]) -> usize {
        let container = ContainerId::default();
        for sequence in sequences {
            let blob = BlobName {
                sequence: Sequence(*sequence),
                ..BlobName::default()
            };
            jobs.skipped(container, Job::Compaction, blob, at(second));
        }
        jobs.pass_ended(container, Job::Compaction);
        jobs.conditions("n1", at(second)).len()
    }

    #[test]
    fn only_a_blob_that_later_passes_skip_again_is_reported() {
        let jobs = StalledJobs::default();
        for second in 0..100 {
            assert_eq!(
                pass(&jobs, second, &[second]),
                0,
                "each was freed meanwhile"
            );
        }
        assert_eq!(pass(&jobs, 100, &[1]), 0);
        assert_eq!(pass(&jobs, 130, &[1, 2]), 1);
        assert_eq!(pass(&jobs, 160, &[]), 0);
    }

    #[test]
    fn a_failure_is_forgotten_when_nobody_tries_any_more() {
        let jobs = StalledJobs::default();
        for second in [0, 30] {
            jobs.failed(
                ContainerId::default(),
                Job::Flattening,
                "it must",
                at(second),
            );
        }
        jobs.expire(at(150));
        let found = jobs.conditions("n1", at(150));
        assert_eq!(found[0].detail, "flattening stops because it must");
        jobs.expire(at(300));
        assert_eq!(jobs.conditions("n1", at(300)), []);
    }
}
