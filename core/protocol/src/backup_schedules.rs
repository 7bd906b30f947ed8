//! Backups that the cluster runs by itself, and when each is due. Feature level 14.
//!
//! Invariant: pure. A job is due once in each interval, and after a failure only when its pause is over.
//! Does not: choose the node that runs it, or reach a target.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ClusterId, NodeId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, HealthReport, decode, encode};

/// The field of a [`HealthReport`] that holds the envelope [`BackupHealth`].
pub const TAG_BACKUP_HEALTH: u16 = 172;
/// The field of a [`BackupScheduleRecord`] that holds its id, which is drawn when it is first set.
pub const TAG_BACKUP_SCHEDULE_ID: u16 = 390;
/// The field of a [`BackupJobRecord`] that holds the disk's name under which its backups may expire.
/// A rename empties it, so that renaming the disk back does not resume the expiry.
pub const TAG_BACKUP_EXPIRY_NAME: u16 = 391;
/// The field of a [`BackupJobRecord`] that holds the envelope [`BackupFault`]. Feature level 25.
pub const TAG_BACKUP_FAULT: u16 = 450;

/// The first byte of the key of a disk's second schedule, and of its job.
pub const SECOND_SCHEDULE_KEY: u8 = b'e';

/// The shortest interval of a schedule.
pub const BACKUP_EVERY_MIN_MS: u64 = 10_000;
/// The longest.
pub const BACKUP_EVERY_MAX_MS: u64 = 366 * 86_400_000;
/// The first retry comes this long after a failure; the pause then doubles.
const RETRY_FIRST_MS: u64 = 30_000;
/// The longest such pause.
const RETRY_MAX_MS: u64 = 3_600_000;
/// Beside one interval, what a backup may be late by. It outlasts the lock of a node that has died.
const GRACE_MS: u64 = 20 * 60_000;
/// A recorded time that is at most this far ahead is waited for: the nodes' clocks differ a little.
const CLOCK_LAG_MS_MAX: u64 = 10_000;

/// What a schedule is of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupSubject {
    /// The metadata of the cluster.
    Metadata,
    /// The disk, share or bucket of this name.
    Disk(String),
    /// Each disk of this class that has no schedule of its own.
    Class(String),
    /// The second schedule of the disk of this name, which has another target. Feature level 25.
    Second(String),
}

impl std::fmt::Display for BackupSubject {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Metadata => formatter.write_str("the metadata"),
            Self::Disk(name) => formatter.write_str(name),
            Self::Class(name) => write!(formatter, "class {name}"),
            Self::Second(name) => write!(formatter, "{name} (second target)"),
        }
    }
}

/// A schedule, as [`crate::RecordTable::BACKUP_SCHEDULES`] stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupScheduleRecord {
    /// The name of its target.
    pub target: String,
    /// The length of an interval. Intervals count from the Unix epoch.
    pub every_ms: u64,
    /// How much later each interval begins; less than a day.
    pub offset_ms: u64,
    /// So many of the newest good backups are kept.
    pub keep_last: Option<u32>,
    /// And those that are younger than this.
    pub keep_within_ms: Option<u64>,
    /// Whether the backups of an unencrypted disk are encrypted too.
    pub encrypt: bool,
    /// Whether ranges that are marked as lost are backed up as zeros.
    pub skip_lost: bool,
    /// Later fields: [`TAG_BACKUP_SCHEDULE_ID`], [`crate::TAG_BACKUP_TIERS`].
    pub extensions: Extensions,
}

impl BackupScheduleRecord {
    /// Tells it from earlier schedules of its subject. It is 0 if 1.0.0 has set the schedule.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.extensions.number(TAG_BACKUP_SCHEDULE_ID).unwrap_or(0)
    }

    /// It, as the successor of `stored`, whose id it keeps. A first schedule gets `new_id`.
    #[must_use]
    pub fn replacing(mut self, stored: Option<&Self>, new_id: u64) -> Self {
        match stored.map_or(new_id, Self::id) {
            0 => self.extensions.remove(TAG_BACKUP_SCHEDULE_ID),
            id => self.extensions.set_number(TAG_BACKUP_SCHEDULE_ID, id),
        }
        self
    }

    /// Checks its times and its retention.
    ///
    /// # Errors
    /// What is wrong, for people.
    pub fn check(&self) -> Result<(), &'static str> {
        if !(BACKUP_EVERY_MIN_MS..=BACKUP_EVERY_MAX_MS).contains(&self.every_ms) {
            return Err("backups are from 10 seconds to 366 days apart");
        }
        match (self.keep_last, self.keep_within_ms) {
            _ if self.offset_ms >= 86_400_000 => Err("the time of day is 00:00 to 23:59"),
            (Some(0), _) => Err("keep at least 1 backup"),
            (None, None) if self.keep_tiers().is_empty() => {
                Err("say how many backups to keep, or for how long")
            }
            _ => Ok(()),
        }
    }

    /// When the interval after that of `time` begins.
    fn next_interval(&self, time: WallTime) -> u64 {
        let every = self.every_ms.max(1);
        let into = (time.0 % every + every - self.offset_ms % every) % every;
        time.0.saturating_add(every - into)
    }
}

/// The attempts that have failed since the last one that did not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// When the last of them ended.
    pub at: WallTime,
    /// How many.
    pub count: u32,
    /// Why the last failed.
    pub message: String,
}

/// Why a backup that a job has made is no longer good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupFaultKind {
    /// One of its files is damaged. The job replaces it without waiting for its next interval.
    Damaged,
    /// It was deleted. The job replaces it likewise.
    Gone,
    /// It has zeros for data that its disk has lost, as another backup would.
    Partial,
    /// Its repository cannot be read. The backup may be intact.
    Unreachable,
}

/// What a check has found wrong with the last backup of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFault {
    /// The kind of fault.
    pub kind: BackupFaultKind,
    /// When it was found.
    pub at: WallTime,
    /// The fault, for people.
    pub message: String,
}

/// A node's lease on a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupLease {
    /// The node.
    pub node: NodeId,
    /// Drawn for each attempt.
    pub nonce: u64,
    /// When it was last renewed.
    pub renewed: WallTime,
    /// What the job was doing then.
    pub progress: String,
}

/// What has become of a job, as [`crate::RecordTable::BACKUP_JOBS`] stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJobRecord {
    /// The target that all of this is about.
    pub target: String,
    /// And the cluster: after a recovery, the backups of the former one do not count.
    pub cluster: Option<ClusterId>,
    /// When a node first saw the job.
    pub since: WallTime,
    /// The id of the last backup that was good when it was made, and the time of its snapshot.
    pub last_good: Option<(String, WallTime)>,
    /// Set unless the last attempt has succeeded.
    pub failure: Option<BackupFailure>,
    /// Set while a node runs it.
    pub lease: Option<BackupLease>,
    /// Later fields: [`TAG_BACKUP_EXPIRY_NAME`], [`TAG_BACKUP_FAULT`].
    pub extensions: Extensions,
}

impl BackupJobRecord {
    /// Keeps the job's backups from expiring, until [`BackupJob::resume_expiry`].
    pub fn pause_expiry(&mut self) {
        self.extensions.set(TAG_BACKUP_EXPIRY_NAME, Vec::new());
    }

    /// What is wrong with the backup [`Self::last_good`].
    #[must_use]
    pub fn fault(&self) -> Option<BackupFault> {
        decode(self.extensions.get(TAG_BACKUP_FAULT)?).ok()
    }

    /// Sets [`Self::fault`].
    pub fn set_fault(&mut self, fault: Option<&BackupFault>) {
        match fault {
            Some(fault) => self
                .extensions
                .set(TAG_BACKUP_FAULT, encode(fault).to_vec()),
            None => self.extensions.remove(TAG_BACKUP_FAULT),
        }
    }

    /// [`Self::last_good`], unless it is known not to restore the whole disk.
    #[must_use]
    pub fn still_good(&self) -> Option<&(String, WallTime)> {
        let may_be_intact = |fault: BackupFault| fault.kind == BackupFaultKind::Unreachable;
        (self.last_good.as_ref()).filter(|_| self.fault().is_none_or(may_be_intact))
    }

    /// What is wrong with its last backup, and why its last attempt has failed.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let failure = self.failure.as_ref().map(|it| it.message.clone());
        let mut causes =
            Vec::from_iter(self.fault().map(|it| it.message).into_iter().chain(failure));
        causes.dedup();
        (!causes.is_empty()).then(|| causes.join("; "))
    }
}

/// The verdict on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupJobState {
    /// Its last backup is good and recent.
    Ok,
    /// It has no backup yet, and is not late.
    Pending,
    /// Its last attempt has failed, or its last backup has a fault.
    Failed,
    /// It has missed a whole interval.
    Overdue,
}

impl BackupJobState {
    /// All, in the order of [`BackupHealth::counts`].
    pub const ALL: [Self; 4] = [Self::Ok, Self::Pending, Self::Failed, Self::Overdue];

    /// Its name in JSON and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Pending => "pending",
            Self::Failed => "failed",
            Self::Overdue => "overdue",
        }
    }
}

/// The scheduled backups of one disk, or of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJob {
    /// The key of its record.
    pub key: Vec<u8>,
    /// A disk or the metadata. [`BackupJob::owner`] tells whose schedule it follows.
    pub subject: BackupSubject,
    /// The class that its schedule comes from, if it has none of its own.
    pub class: Option<String>,
    /// Its schedule.
    pub schedule: BackupScheduleRecord,
    /// What has become of it.
    pub record: BackupJobRecord,
}

impl BackupJob {
    /// The id of its disk, in which its key ends.
    #[must_use]
    pub fn disk_id(&self) -> Option<u64> {
        self.key.last_chunk().copied().map(u64::from_be_bytes)
    }

    /// The subject of the schedule that it follows.
    #[must_use]
    pub fn owner(&self) -> BackupSubject {
        match (&self.class, self.subject.clone()) {
            (Some(class), _) => BackupSubject::Class(class.clone()),
            (None, BackupSubject::Disk(name)) if self.key.first() == Some(&SECOND_SCHEDULE_KEY) => {
                BackupSubject::Second(name)
            }
            (None, subject) => subject,
        }
    }

    /// The maker's mark in its backups. It expires only the backups that have this mark.
    #[must_use]
    pub fn mark(&self) -> String {
        let id = self.schedule.id();
        match &self.class {
            Some(class) => format!("class:{class}:{id:016x}"),
            None => format!("schedule:{id:016x}"),
        }
    }

    /// Whether its disk has been renamed since its schedule was set. A renamed disk is often a
    /// damaged one, whose new backups must not displace the good ones.
    #[must_use]
    pub fn is_expiry_paused(&self) -> bool {
        let recorded = self.record.extensions.get(TAG_BACKUP_EXPIRY_NAME);
        match (&self.subject, recorded) {
            (BackupSubject::Disk(name), Some(recorded)) => name.as_bytes() != recorded,
            _ => false,
        }
    }

    /// Lets its backups expire for as long as its disk keeps its present name.
    pub fn resume_expiry(&mut self) {
        if let BackupSubject::Disk(name) = &self.subject {
            (self.record.extensions).set(TAG_BACKUP_EXPIRY_NAME, name.clone().into_bytes());
        }
    }

    /// When its next attempt is to begin, if the cluster's time has never stepped back.
    #[must_use]
    pub fn due(&self) -> WallTime {
        self.due_at(WallTime(u64::MAX))
    }

    /// When its next attempt is to begin, as seen at `now`. A recorded time that lies ahead was read
    /// before the cluster's time stepped back, and is not waited for.
    #[must_use]
    pub fn due_at(&self, now: WallTime) -> WallTime {
        let record = &self.record;
        let is_past = |time: WallTime| {
            time.0.saturating_sub(now.0) <= CLOCK_LAG_MS_MAX || active(Mutant::BackupWaitsForClock)
        };
        let next = match &record.last_good {
            Some((_, taken)) if is_past(*taken) => self.schedule.next_interval(*taken),
            None if is_past(record.since) => record.since.0,
            _ => 0,
        };
        // The pause leaves time to remove the schedule of a disk whose backups are being deleted.
        let next = match record.fault().map(|fault| (fault.kind, fault.at)) {
            Some((BackupFaultKind::Damaged | BackupFaultKind::Gone, at)) => {
                next.min(at.0.saturating_add(RETRY_FIRST_MS))
            }
            _ => next,
        };
        let failure = record.failure.as_ref().filter(|it| is_past(it.at));
        let retry = failure.map_or(0, |failure| {
            let pause = RETRY_FIRST_MS << failure.count.saturating_sub(1).min(16);
            let pause = pause.min(RETRY_MAX_MS).min(self.schedule.every_ms);
            failure.at.0.saturating_add(pause)
        });
        WallTime(next.max(retry))
    }

    /// The verdict at `now`.
    #[must_use]
    pub fn state(&self, now: WallTime) -> BackupJobState {
        let (record, schedule) = (&self.record, &self.schedule);
        let good = record.last_good.as_ref();
        let due = good.map_or(record.since.0, |(_, taken)| schedule.next_interval(*taken));
        // After a step back of the time, the age of the last backup is unknown until the next one.
        let recorded = good.map_or(record.since, |(_, taken)| *taken);
        let off_ms = (now.0.saturating_sub(due)).max(recorded.0.saturating_sub(now.0));
        match good {
            _ if off_ms > schedule.every_ms + GRACE_MS => BackupJobState::Overdue,
            _ if record.problem().is_some() => BackupJobState::Failed,
            Some(_) => BackupJobState::Ok,
            None => BackupJobState::Pending,
        }
    }
}

/// How an attempt goes on, or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupOutcome {
    /// It is doing this.
    Running(String),
    /// It has ended.
    Ended {
        /// The id of the backup that it made, and the time of its snapshot.
        good: Option<(String, WallTime)>,
        /// Why there is none, or why old ones were not deleted.
        error: Option<String>,
    },
}

/// A request on scheduled backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupScheduleRequest {
    /// The schedules and the jobs, or only the job of one disk; answered [`BackupScheduleReply::Listed`].
    List(Option<String>),
    /// Sets or removes a schedule.
    Set(BackupSubject, Option<BackupScheduleRecord>),
    /// From the node's own process, which runs no job: leases one that is due. Answered
    /// [`BackupScheduleReply::Leased`] or [`BackupScheduleReply::Idle`].
    Lease,
    /// From there: renews or ends a lease. Refused if it has passed to another.
    Report {
        /// The job's key.
        key: Vec<u8>,
        /// The lease's nonce.
        nonce: u64,
        /// The news.
        outcome: BackupOutcome,
    },
    /// What setting this schedule would do; answered [`BackupScheduleReply::Previewed`]. Protocol
    /// version 28.
    Preview(BackupSubject, BackupScheduleRecord),
    /// From the node's own process: the jobs whose last backups it is to check. These are the jobs
    /// at the named target, or else all jobs on one node and none on the others. Answered
    /// [`BackupScheduleReply::Listed`]. Protocol version 28, as are the next two.
    ToCheck(Option<String>),
    /// From there: what a check has found.
    Checked {
        /// The job's key.
        key: Vec<u8>,
        /// The backup's id. The news is ignored if the job has a later backup.
        id: String,
        /// Its fault, if any.
        fault: Option<(BackupFaultKind, String)>,
    },
    /// From there: the target of this name has a repository, whose absence is an error from now on.
    FoundRepository(String),
}

impl BackupScheduleRequest {
    /// The protocol version that brought this request.
    pub(crate) const fn since_version(&self) -> u16 {
        match self {
            Self::Preview(..)
            | Self::Set(BackupSubject::Second(_), _)
            | Self::ToCheck(_)
            | Self::Checked { .. }
            | Self::FoundRepository(_) => 28,
            _ => crate::OLDEST_PROTOCOL_VERSION,
        }
    }
}

/// What a schedule would do to the backups at its target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupForecast {
    /// The ids of the first backups that would expire after the next one.
    pub expiring: Vec<String>,
    /// How many would.
    pub expiring_count: u64,
    /// The backups of its disks that it has not made, and so never deletes.
    pub foreign_count: u64,
    /// The ids of its first backups that would stay, each with the reasons.
    pub kept: Vec<(String, Vec<String>)>,
}

/// What setting a schedule would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPreview {
    /// The schedule that is in force.
    pub replaces: Option<BackupScheduleRecord>,
    /// The class that a disk has that schedule from.
    pub replaces_class: Option<String>,
    /// The entity tag of the subject's own schedule, if it has one.
    pub etag: Option<String>,
    /// The first disks whose paused expiry would resume.
    pub resumes: Vec<String>,
    /// `None` if the target could not be read, and the schedule may have backups there.
    pub forecast: Option<BackupForecast>,
    /// Why the target could not be read.
    pub problem: Option<String>,
}

/// The answer to a [`BackupScheduleRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupScheduleReply {
    /// It is done.
    Done,
    /// By subject.
    Listed {
        /// The cluster's time.
        now: WallTime,
        /// The schedules.
        schedules: Vec<(BackupSubject, BackupScheduleRecord)>,
        /// The jobs.
        jobs: Vec<BackupJob>,
    },
    /// A job, with its lease.
    Leased {
        /// The job.
        job: Box<BackupJob>,
        /// Whether it is to free the chunks of deleted backups, which reads the whole repository.
        collects: bool,
    },
    /// Nothing is due: ask again after so many milliseconds.
    Idle(u64),
    /// What setting a schedule would do. Protocol version 28.
    Previewed(Box<BackupPreview>),
}

/// The scheduled backups of a cluster, in short.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHealth {
    /// Jobs in each of [`BackupJobState::ALL`].
    pub counts: [u64; 4],
    /// The age of the oldest among the jobs' last good backups.
    pub oldest_age_ms: Option<u64>,
    /// The first jobs that have failed or are overdue, each with a sentence.
    pub troubled: Vec<(BackupSubject, BackupJobState, String)>,
}

impl BackupHealth {
    const TROUBLED_MAX: usize = 8;
    const CAUSE_BYTES_MAX: usize = 200;

    /// Of `jobs` at `now`.
    #[must_use]
    pub fn of(jobs: &[BackupJob], now: WallTime) -> Self {
        let mut health = Self::default();
        for job in jobs {
            let (state, record) = (job.state(now), &job.record);
            let taken = record.still_good().map(|(_, taken)| *taken);
            health.counts[state as usize] += 1;
            health.oldest_age_ms = health
                .oldest_age_ms
                .max(taken.map(|it| now.0.saturating_sub(it.0)));
            if state >= BackupJobState::Failed && health.troubled.len() < Self::TROUBLED_MAX {
                let cause = record.problem().map_or(String::new(), |it| {
                    format!(": {}", &it[..it.floor_char_boundary(Self::CAUSE_BYTES_MAX)])
                });
                let verdict = if state == BackupJobState::Failed {
                    "has failed"
                } else {
                    "is overdue"
                };
                let last = taken.map_or("none".into(), |taken| taken.to_string());
                let (subject, target) = (&job.subject, &job.schedule.target);
                let text = format!(
                    "the backup of {subject} to {target} {verdict} (last good: {last}){cause}"
                );
                health.troubled.push((subject.clone(), state, text));
            }
        }
        health
    }
}

impl HealthReport {
    /// Empty if no backup is scheduled.
    #[must_use]
    pub fn backups(&self) -> BackupHealth {
        let field = self.extensions.get(TAG_BACKUP_HEALTH);
        field.and_then(|it| decode(it).ok()).unwrap_or_default()
    }

    /// Sets [`HealthReport::backups`].
    pub fn set_backups(&mut self, health: &BackupHealth) {
        (self.extensions).set(TAG_BACKUP_HEALTH, encode(health).to_vec());
    }
}

envelope! { BackupScheduleRecord = 343 v 1, BackupJobRecord = 344 v 1, BackupHealth = 345 v 1 }
envelope! { BackupFault = 595 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;

    fn nightly(taken: Option<u64>) -> BackupJob {
        BackupJob {
            key: Vec::new(),
            subject: BackupSubject::Disk("db".into()),
            class: None,
            schedule: BackupScheduleRecord {
                target: "offsite".into(),
                every_ms: DAY,
                offset_ms: 2 * HOUR,
                ..BackupScheduleRecord::default()
            },
            record: BackupJobRecord {
                since: WallTime(10 * DAY),
                last_good: taken.map(|taken| ("id".into(), WallTime(taken))),
                ..BackupJobRecord::default()
            },
        }
    }

    #[test]
    fn a_job_is_due_at_once_and_then_at_its_time_of_day() {
        assert_eq!(nightly(None).due().0, 10 * DAY);
        assert_eq!(nightly(Some(10 * DAY + HOUR)).due().0, 10 * DAY + 2 * HOUR);
        assert_eq!(
            nightly(Some(10 * DAY + 2 * HOUR)).due().0,
            11 * DAY + 2 * HOUR
        );
    }

    #[test]
    fn no_recorded_time_is_waited_for_after_the_time_has_stepped_back() {
        let (taken, now) = (11 * DAY + 3 * HOUR, WallTime(5 * DAY));
        let mut job = nightly(Some(taken));
        assert_eq!(job.due_at(WallTime(taken - 1000)), job.due(), "a mere lag");
        assert!(job.due_at(now) <= now && nightly(None).due_at(now) <= now);
        assert_eq!(job.state(now), BackupJobState::Overdue);
        for (at, due) in [(WallTime(taken), 0), (now, now.0 + RETRY_FIRST_MS)] {
            let (count, message) = (1, String::new());
            job.record.failure = Some(BackupFailure { at, count, message });
            assert_eq!(job.due_at(now).0, due);
        }
    }

    #[test]
    fn retries_slow_down_to_one_an_hour() {
        let pause = |count| {
            let mut job = nightly(None);
            let (at, message) = (WallTime(11 * DAY), String::new());
            job.record.failure = Some(BackupFailure { at, count, message });
            job.due().0 - at.0
        };
        assert_eq!([1, 2, 8, u32::MAX].map(pause), [30_000, 60_000, HOUR, HOUR]);
    }

    #[test]
    fn a_job_that_misses_a_whole_interval_is_overdue_without_any_failure() {
        let jobs = [nightly(None), nightly(Some(10 * DAY + 3 * HOUR))];
        let at = |now| BackupHealth::of(&jobs, WallTime(now));
        assert_eq!(at(11 * DAY).counts, [1, 1, 0, 0]);
        assert_eq!(at(12 * DAY).counts, [1, 0, 0, 1]);
        let late = at(12 * DAY + 3 * HOUR);
        assert_eq!(
            (late.counts, late.oldest_age_ms),
            ([0, 0, 0, 2], Some(2 * DAY))
        );
        assert!(
            late.troubled[0]
                .2
                .ends_with("db to offsite is overdue (last good: none)")
        );
    }
}
