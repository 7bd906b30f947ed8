//! Backups that the cluster runs by itself: their schedules, and what has become of them. Level 14.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupHealth, BackupJob, BackupJobState, BackupOutcome,
    BackupScheduleRecord, BackupScheduleReply, BackupScheduleRequest, BackupSubject, Extensions,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, Alert, AlertKind, ErrorCode, Severity};

/// Where backups go, how often, and how long they stay. One that either limit covers is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupSchedule {
    /// The name of a backup target.
    #[schema(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "offsite")]
    pub target: String,
    /// The interval. The first backup begins at once.
    #[schema(minimum = 10, maximum = 31_622_400, example = 86_400)]
    pub every_seconds: u64,
    /// How long after midnight, UTC, the intervals count from.
    #[serde(default)]
    #[schema(maximum = 86_399)]
    pub at_seconds: u64,
    /// Keep this many of the newest good backups.
    #[schema(minimum = 1, example = 7)]
    pub keep_last: Option<u32>,
    /// Keep those that are younger than this. Without `keep_last`, it is at least the interval.
    pub keep_within_seconds: Option<u64>,
    /// Encrypt them under the master key. Those of an encrypted disk, and of the metadata, always are.
    #[serde(default)]
    pub encrypt: bool,
    /// Back ranges that are marked as lost up as zeros, instead of failing.
    #[serde(default)]
    pub skip_lost: bool,
}

impl BackupSchedule {
    /// Set if its age limit is shorter than its interval. Such a limit keeps none of the schedule's
    /// earlier backups, and is most often a number in the wrong unit.
    #[must_use]
    pub fn retention_warning(&self) -> Option<String> {
        let every = self.every_seconds;
        let within = self.keep_within_seconds.filter(|within| *within < every)?;
        let kept = match self.keep_last {
            None | Some(1) => "the newest backup is".to_owned(),
            Some(count) => format!("the newest {count} backups are"),
        };
        Some(format!(
            "backups are kept for {within} seconds but made every {every} seconds, so only {kept} \
             kept"
        ))
    }
}

impl From<BackupScheduleRecord> for BackupSchedule {
    fn from(record: BackupScheduleRecord) -> Self {
        Self {
            target: record.target,
            every_seconds: record.every_ms / 1000,
            at_seconds: record.offset_ms / 1000,
            keep_last: record.keep_last,
            keep_within_seconds: record.keep_within_ms.map(|ms| ms / 1000),
            encrypt: record.encrypt,
            skip_lost: record.skip_lost,
        }
    }
}

impl From<BackupSchedule> for BackupScheduleRecord {
    fn from(schedule: BackupSchedule) -> Self {
        let ms = |seconds: u64| seconds.saturating_mul(1000);
        Self {
            target: schedule.target,
            every_ms: ms(schedule.every_seconds),
            offset_ms: ms(schedule.at_seconds),
            keep_last: schedule.keep_last,
            keep_within_ms: schedule.keep_within_seconds.map(ms),
            encrypt: schedule.encrypt,
            skip_lost: schedule.skip_lost,
            extensions: Extensions::default(),
        }
    }
}

/// The schedule of a disk, a class or the metadata, and what has become of its backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ScheduledBackup {
    /// `disk` (also a share or a bucket), `class` or `metadata`.
    pub kind: &'static str,
    /// The name of the disk or the class; empty for the metadata.
    pub name: String,
    /// The class that a disk has its schedule from.
    pub class: Option<String>,
    /// The schedule.
    pub schedule: BackupSchedule,
    /// `ok`, `pending` (no backup yet), `failed` or `overdue`; `null` for a class, as is all below.
    pub state: Option<&'static str>,
    /// The id of the last good backup that the schedule has made.
    pub last_good: Option<String>,
    /// The time of its snapshot (RFC 3339).
    pub last_good_at: Option<String>,
    /// When the next attempt is due (RFC 3339).
    pub next_at: Option<String>,
    /// What the running backup is doing.
    pub progress: Option<String>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// Set if the schedule keeps backups for less than its interval.
    pub warning: Option<String>,
    /// The entity tag of its schedule, for `If-Match`; `null` if that is its class's.
    pub etag: Option<String>,
}

impl ScheduledBackup {
    fn of_schedule(subject: BackupSubject, schedule: BackupScheduleRecord) -> Self {
        let etag = Some(crate::etag::backup_schedule(&subject, &[], &schedule));
        let (kind, name) = match subject {
            BackupSubject::Metadata => ("metadata", String::new()),
            BackupSubject::Disk(name) => ("disk", name),
            BackupSubject::Class(name) => ("class", name),
        };
        let schedule = BackupSchedule::from(schedule);
        Self {
            kind,
            name,
            class: None,
            etag,
            warning: schedule.retention_warning(),
            schedule,
            state: None,
            last_good: None,
            last_good_at: None,
            next_at: None,
            progress: None,
            error: None,
        }
    }

    fn of_job(job: BackupJob, now: WallTime) -> Self {
        let (state, due) = (job.state(now), job.due_at(now).max(now));
        let etag = crate::etag::backup_schedule(&job.subject, &job.key, &job.schedule);
        let (last_good, taken) = job.record.last_good.unzip();
        Self {
            etag: job.class.is_none().then_some(etag),
            class: job.class,
            state: Some(state.name()),
            last_good,
            last_good_at: taken.map(|taken| taken.to_string()),
            next_at: Some(due.to_string()),
            progress: job.record.lease.map(|lease| lease.progress),
            error: job.record.failure.map(|failure| failure.message),
            ..Self::of_schedule(job.subject, job.schedule)
        }
    }
}

/// How many scheduled backups are in each state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BackupSummary {
    /// Their last backup is good and recent.
    pub ok: u64,
    /// They have none yet, and are not late.
    pub pending: u64,
    /// Their last attempt has failed.
    pub failed: u64,
    /// They have missed a whole interval.
    pub overdue: u64,
    /// The age of the oldest among their last good backups.
    pub oldest_age_seconds: Option<u64>,
}

/// The summary of `health`, and its alerts.
pub(crate) fn summary(health: BackupHealth) -> (BackupSummary, Vec<Alert>) {
    let [ok, pending, failed, overdue] = health.counts;
    let alert = |(subject, state, message)| {
        let kind = match state {
            BackupJobState::Overdue => AlertKind::BackupOverdue,
            _ => AlertKind::BackupFailed,
        };
        let subject = match subject {
            BackupSubject::Disk(name) => name,
            _ => "(metadata)".into(),
        };
        Alert::new(kind, Severity::Warning, &subject, message)
    };
    let mut alerts = Vec::from_iter(health.troubled.into_iter().map(alert));
    if let more @ 1.. = (failed + overdue).saturating_sub(alerts.len() as u64) {
        let text =
            format!("{more} more have failed or are overdue: see `hedgerow backup schedule list`");
        alerts.push(Alert::new(
            AlertKind::BackupFailed,
            Severity::Warning,
            "",
            text,
        ));
    }
    let oldest_age_seconds = health.oldest_age_ms.map(|ms| ms / 1000);
    (
        BackupSummary {
            ok,
            pending,
            failed,
            overdue,
            oldest_age_seconds,
        },
        alerts,
    )
}

impl AdminClient {
    async fn call_schedules(
        &self,
        request: BackupScheduleRequest,
    ) -> Result<BackupScheduleReply, AdminError> {
        match self
            .call(AdminRequest::BackupSchedules(Box::new(request)))
            .await?
        {
            AdminReply::BackupSchedules(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The metadata, the disks and then the classes that have a schedule; or only the one `disk`.
    ///
    /// # Errors
    /// `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn scheduled_backups(
        &self,
        disk: Option<&str>,
    ) -> Result<Vec<ScheduledBackup>, AdminError> {
        let request = BackupScheduleRequest::List(disk.map(str::to_owned));
        let BackupScheduleReply::Listed {
            now,
            schedules,
            jobs,
        } = self.call_schedules(request).await?
        else {
            return Err(AdminError::new(
                ErrorCode::UnknownOutcome,
                "unexpected answer",
            ));
        };
        let jobs = jobs
            .into_iter()
            .map(|job| ScheduledBackup::of_job(job, now));
        let classes =
            (schedules.into_iter()).filter(|(it, _)| matches!(it, BackupSubject::Class(_)));
        let classes =
            classes.map(|(class, schedule)| ScheduledBackup::of_schedule(class, schedule));
        Ok(jobs.chain(classes).collect())
    }

    /// The schedule that `subject` has of its own, and not from its class.
    ///
    /// # Errors
    /// As [`AdminClient::scheduled_backups`].
    pub async fn own_backup_schedule(
        &self,
        subject: &BackupSubject,
    ) -> Result<Option<ScheduledBackup>, AdminError> {
        let (kind, name) = match subject {
            BackupSubject::Metadata => ("metadata", ""),
            BackupSubject::Disk(name) => ("disk", name.as_str()),
            BackupSubject::Class(name) => ("class", name.as_str()),
        };
        let listing = self.scheduled_backups((kind == "disk").then_some(name));
        let mut all = listing.await?.into_iter();
        Ok(all.find(|it| it.kind == kind && it.name == name && it.class.is_none()))
    }

    /// Sets or removes a schedule. Backups that exist stay.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn set_backup_schedule(
        &self,
        subject: BackupSubject,
        schedule: Option<BackupSchedule>,
    ) -> Result<(), AdminError> {
        let request = BackupScheduleRequest::Set(subject, schedule.map(Into::into));
        self.call_schedules(request).await.map(drop)
    }

    /// For a node's own client: a job that is due, or how long to wait.
    ///
    /// # Errors
    /// `Forbidden` for any other client, or no answer.
    pub async fn lease_backup(&self) -> Result<BackupScheduleReply, AdminError> {
        self.call_schedules(BackupScheduleRequest::Lease).await
    }

    /// For a node's own client: renews or ends the lease of `job`.
    ///
    /// # Errors
    /// `Changed` if the lease has ended, or no answer.
    pub async fn report_backup(
        &self,
        job: &BackupJob,
        outcome: BackupOutcome,
    ) -> Result<(), AdminError> {
        let request = BackupScheduleRequest::Report {
            key: job.key.clone(),
            nonce: job.record.lease.as_ref().map_or(0, |lease| lease.nonce),
            outcome,
        };
        self.call_schedules(request).await.map(drop)
    }
}
