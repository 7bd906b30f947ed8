//! Backups that the cluster runs by itself: their schedules, and what has become of them.

use hedgerow_env::{WallTime, duration};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupFaultKind, BackupHealth, BackupJob, BackupJobState,
    BackupOutcome, BackupPreview, BackupScheduleRecord, BackupScheduleReply, BackupScheduleRequest,
    BackupSubject, Extensions,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, Alert, AlertKind, ErrorCode, RetentionTiers, Severity};

/// Where backups go, how often, and how long they stay. One that any limit covers is kept.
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
    /// Keep those that these tiers select.
    #[serde(default, skip_serializing_if = "RetentionTiers::is_empty")]
    pub keep_tiers: RetentionTiers,
    /// Encrypt them under the master key. Those of an encrypted disk, and of the metadata, always are.
    #[serde(default)]
    pub encrypt: bool,
    /// Back ranges that are marked as lost up as zeros, instead of failing.
    #[serde(default)]
    pub skip_lost: bool,
}

impl BackupSchedule {
    /// Such as `1d from 02:30 UTC`.
    #[must_use]
    pub fn every_text(&self) -> String {
        let every = duration::text(self.every_seconds.saturating_mul(1000));
        match self.at_seconds / 60 {
            0 => every,
            minutes => format!("{every} from {:02}:{:02} UTC", minutes / 60, minutes % 60),
        }
    }

    /// Such as `last 7 and 30d`.
    #[must_use]
    pub fn keep_text(&self) -> String {
        let last = self.keep_last.map(|count| format!("last {count}"));
        let within = (self.keep_within_seconds).map(|it| duration::text(it.saturating_mul(1000)));
        let rules = last.into_iter().chain(within);
        Vec::from_iter(rules.chain(self.keep_tiers.phrases())).join(" and ")
    }

    /// Such as `to offsite every 1d, keeping last 7`.
    #[must_use]
    pub fn summary(&self) -> String {
        let encrypted = if self.encrypt { ", encrypted" } else { "" };
        let (target, every, keep) = (&self.target, self.every_text(), self.keep_text());
        format!("to {target} every {every}{encrypted}, keeping {keep}")
    }

    /// Set if its age limit is shorter than its interval. Such a limit keeps none of the schedule's
    /// earlier backups, and is most often a number in the wrong unit.
    #[must_use]
    pub fn retention_warning(&self) -> Option<String> {
        let every = self.every_seconds;
        let within = self.keep_within_seconds.filter(|within| *within < every)?;
        let kept = match self.keep_last {
            _ if !self.keep_tiers.is_empty() => return None,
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
            keep_tiers: record.keep_tiers().into(),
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
        let mut record = Self {
            target: schedule.target,
            every_ms: ms(schedule.every_seconds),
            offset_ms: ms(schedule.at_seconds),
            keep_last: schedule.keep_last,
            keep_within_ms: schedule.keep_within_seconds.map(ms),
            encrypt: schedule.encrypt,
            skip_lost: schedule.skip_lost,
            extensions: Extensions::default(),
        };
        record.set_keep_tiers(schedule.keep_tiers.into());
        record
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
    /// The id of the schedule's last backup; `null` while that is damaged or gone.
    pub last_good: Option<String>,
    /// The time of its snapshot (RFC 3339).
    pub last_good_at: Option<String>,
    /// When the next attempt is due (RFC 3339).
    pub next_at: Option<String>,
    /// What the running backup is doing.
    pub progress: Option<String>,
    /// What is wrong with the last backup, and why the last attempt has failed.
    pub error: Option<String>,
    /// Set if its expiry is paused, or the schedule keeps backups for less than its interval.
    pub warning: Option<String>,
    /// The entity tag of its schedule, for `If-Match`; `null` if that is its class's.
    pub etag: Option<String>,
    /// The id of the disk.
    pub disk_id: Option<u64>,
    /// The `made_by` of the backups that it makes. It expires no others.
    pub mark: Option<String>,
    /// Whether the disk was renamed, so that no backup expires until the schedule is set again.
    pub expiry_paused: bool,
    /// Whether it is the disk's second schedule, whose subject is `second:NAME`.
    pub second: bool,
}

impl ScheduledBackup {
    /// Whose schedule it is. `None` for a disk that has its class's.
    #[must_use]
    pub fn subject(&self) -> Option<BackupSubject> {
        let name = self.name.clone();
        self.class.is_none().then_some(match self.kind {
            "metadata" => BackupSubject::Metadata,
            "class" => BackupSubject::Class(name),
            _ if self.second => BackupSubject::Second(name),
            _ => BackupSubject::Disk(name),
        })
    }

    fn of_schedule(subject: BackupSubject, schedule: BackupScheduleRecord) -> Self {
        let etag = Some(crate::etag::backup_schedule(&subject, &[], &schedule));
        let (kind, name) = match subject {
            BackupSubject::Metadata => ("metadata", String::new()),
            BackupSubject::Disk(name) | BackupSubject::Second(name) => ("disk", name),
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
            disk_id: None,
            mark: None,
            expiry_paused: false,
            second: false,
        }
    }

    /// What `job` looks like at `now`.
    #[must_use]
    pub fn of_job(job: BackupJob, now: WallTime) -> Self {
        let (state, due) = (job.state(now), job.due_at(now).max(now));
        let owner = job.owner();
        let etag = crate::etag::backup_schedule(&owner, &job.key, &job.schedule);
        let (disk_id, mark, expiry_paused) = (job.disk_id(), job.mark(), job.is_expiry_paused());
        let (last_good, taken) = job.record.still_good().cloned().unzip();
        let error = job.record.problem();
        let plain = Self::of_schedule(job.subject, job.schedule);
        let pause = expiry_paused.then(|| {
            "the disk was renamed, so no backup expires until its schedule is set again".to_owned()
        });
        Self {
            etag: job.class.is_none().then_some(etag),
            second: matches!(owner, BackupSubject::Second(_)),
            disk_id,
            mark: Some(mark),
            expiry_paused,
            warning: pause.or_else(|| plain.warning.clone()),
            class: job.class,
            state: Some(state.name()),
            last_good,
            last_good_at: taken.map(|taken| taken.to_string()),
            next_at: Some(due.to_string()),
            progress: job.record.lease.map(|lease| lease.progress),
            error,
            ..plain
        }
    }
}

/// The backups that one sentence names.
const IDS_SHOWN_MAX: usize = 3;

/// A backup that an expiry leaves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct KeptBackup {
    /// Its id.
    pub id: String,
    /// Why, such as `last`, `within 30d`, `daily` or `oldest monthly`.
    pub reasons: Vec<String>,
}

/// What setting a schedule replaces, and which backups then expire.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BackupSchedulePreview {
    /// The schedule that is in force.
    pub replaces: Option<BackupSchedule>,
    /// The class that a disk has that schedule from.
    pub replaces_class: Option<String>,
    /// The entity tag of the subject's own schedule, for `If-Match`; `null` if it has none.
    pub etag: Option<String>,
    /// The ids of up to 100 backups that expire after the next one.
    pub expiring: Vec<String>,
    /// How many do; `null` if that is unknown, because the target could not be read.
    pub expiring_count: Option<u64>,
    /// Up to 100 of the schedule's backups that stay after the next one.
    pub kept: Vec<KeptBackup>,
    /// What changes, in sentences: the schedule that is replaced, and the backups that expire.
    pub warnings: Vec<String>,
    /// What stays, in sentences.
    pub notes: Vec<String>,
}

impl BackupSchedulePreview {
    /// Whether setting the schedule deletes backups, or may.
    #[must_use]
    pub fn may_delete(&self) -> bool {
        self.expiring_count != Some(0)
    }

    fn new(preview: BackupPreview, new: &BackupSchedule) -> Self {
        let replaces = preview.replaces.map(BackupSchedule::from);
        let (mut warnings, mut notes) = (Vec::new(), Vec::new());
        match (&replaces, &preview.replaces_class) {
            (Some(old), Some(class)) => warnings.push(format!(
                "this replaces the schedule of class {class}: {}. The backups that it has made \
                 stay, and no longer expire",
                old.summary()
            )),
            (Some(old), None) if old.target != new.target => warnings.push(format!(
                "this replaces the schedule {}. The backups at {} stay, and no longer expire",
                old.summary(),
                old.target
            )),
            (Some(old), None) if old != new => {
                warnings.push(format!("this replaces the schedule {}", old.summary()));
            }
            _ => {}
        }
        if !preview.resumes.is_empty() {
            let names = preview.resumes.join(", ");
            warnings.push(format!(
                "this resumes the expiry of {names}, which a rename had paused"
            ));
        }
        match &preview.forecast {
            Some(forecast) if forecast.expiring_count > 0 => {
                warnings.push(expiry_warning(&forecast.expiring, forecast.expiring_count));
            }
            Some(_) => notes.push("no backup expires after the next one".to_owned()),
            None => warnings.push(format!(
                "it is unknown which backups expire after the next one: {}",
                preview.problem.as_deref().unwrap_or_default()
            )),
        }
        let foreign = preview.forecast.as_ref().map_or(0, |it| it.foreign_count);
        match foreign {
            0 => {}
            1 => notes.push("1 backup that this schedule has not made stays".to_owned()),
            _ => notes.push(format!(
                "{foreign} backups that this schedule has not made stay"
            )),
        }
        let kept = preview.forecast.iter().flat_map(|it| it.kept.clone());
        Self {
            kept: kept
                .map(|(id, reasons)| KeptBackup { id, reasons })
                .collect(),
            replaces,
            replaces_class: preview.replaces_class,
            etag: preview.etag,
            expiring_count: preview.forecast.as_ref().map(|it| it.expiring_count),
            expiring: preview.forecast.map(|it| it.expiring).unwrap_or_default(),
            warnings,
            notes,
        }
    }
}

fn expiry_warning(ids: &[String], count: u64) -> String {
    let shown = &ids[..ids.len().min(IDS_SHOWN_MAX)];
    let more = match count.saturating_sub(shown.len() as u64) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let backups = match count {
        1 => "1 backup expires".to_owned(),
        _ => format!("{count} backups expire"),
    };
    format!("{backups} after the next one: {}{more}", shown.join(", "))
}

/// How many scheduled backups are in each state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BackupSummary {
    /// Their last backup is good and recent.
    pub ok: u64,
    /// They have none yet, and are not late.
    pub pending: u64,
    /// Their last attempt has failed, or their last backup is damaged or gone.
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
        let disk = match subject {
            BackupSubject::Disk(name) | BackupSubject::Second(name) => Some(name.as_str()),
            BackupSubject::Metadata | BackupSubject::Class(_) => None,
        };
        let mut all = self.scheduled_backups(disk).await?.into_iter();
        Ok(all.find(|it| it.subject().as_ref() == Some(subject)))
    }

    /// What [`Self::set_backup_schedule`] would do. It changes nothing.
    ///
    /// # Errors
    /// Those of setting the schedule.
    pub async fn preview_backup_schedule(
        &self,
        subject: BackupSubject,
        schedule: &BackupSchedule,
    ) -> Result<BackupSchedulePreview, AdminError> {
        let request = BackupScheduleRequest::Preview(subject, schedule.clone().into());
        let preview = match self.call_schedules(request).await {
            Ok(BackupScheduleReply::Previewed(preview)) => *preview,
            Ok(other) => {
                let reply = AdminReply::BackupSchedules(Box::new(other));
                return Err(AdminError::unexpected(&reply));
            }
            // A node of 1.0.0 can still set the schedule.
            Err(error) if error.code == ErrorCode::NeedsUpgrade => BackupPreview {
                replaces: None,
                replaces_class: None,
                etag: None,
                resumes: Vec::new(),
                forecast: None,
                problem: Some(error.message),
            },
            Err(error) => return Err(error),
        };
        Ok(BackupSchedulePreview::new(preview, schedule))
    }

    /// Says what the rename of the disk `former` to `name` means for its scheduled backups. `None`
    /// without any, and if the caller may not see them.
    pub async fn backup_rename_warning(&self, former: &str, name: &str) -> Option<String> {
        let job = self.scheduled_backups(Some(name)).await.ok()?.pop()?;
        let pause = match job.expiry_paused {
            true => ", and deletes no backup until it is set again",
            false => "",
        };
        (former != name).then(|| {
            format!(
                "the backup schedule follows the disk to {name}{pause}. A disk that takes the name \
                 {former} does not inherit it"
            )
        })
    }

    /// Sets or removes a schedule. A schedule keeps its backups when it is changed; one that is
    /// removed and set again is a new schedule.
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

    /// For a node's own client: the jobs at `target`, or those that this node is to watch.
    ///
    /// # Errors
    /// `Forbidden` for any other client, or no answer.
    pub async fn backups_to_check(
        &self,
        target: Option<&str>,
    ) -> Result<Vec<BackupJob>, AdminError> {
        let request = BackupScheduleRequest::ToCheck(target.map(str::to_owned));
        match self.call_schedules(request).await? {
            BackupScheduleReply::Listed { jobs, .. } => Ok(jobs),
            other => {
                let reply = AdminReply::BackupSchedules(Box::new(other));
                Err(AdminError::unexpected(&reply))
            }
        }
    }

    /// For a node's own client: records the `fault` of the backup `id`, if that is the last of `job`.
    ///
    /// # Errors
    /// `Forbidden` for any other client, `NeedsUpgrade`, or no answer.
    pub async fn report_backup_check(
        &self,
        job: &BackupJob,
        id: &str,
        fault: Option<(BackupFaultKind, String)>,
    ) -> Result<(), AdminError> {
        let (key, id) = (job.key.clone(), id.to_owned());
        let request = BackupScheduleRequest::Checked { key, id, fault };
        self.call_schedules(request).await.map(drop)
    }

    /// For a node's own client: sets [`crate::BackupTarget::has_repository`].
    ///
    /// # Errors
    /// `Forbidden` for any other client, or no answer.
    pub async fn report_repository(&self, target: &str) -> Result<(), AdminError> {
        let request = BackupScheduleRequest::FoundRepository(target.to_owned());
        self.call_schedules(request).await.map(drop)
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
