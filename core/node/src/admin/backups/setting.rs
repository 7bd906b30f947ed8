//! Sets and removes schedules of backups, and tells beforehand what that would do.
//!
//! Invariants: a schedule keeps its id, and so its backups, until it is removed; only setting a
//! schedule resumes an expiry that a rename has paused.

use hedgerow_admin::{BackupSchedule, ScheduledBackup, etag};
use hedgerow_env::WallTime;
use hedgerow_protocol::{
    BackupForecast, BackupJob, BackupJobRecord, BackupPreview, BackupScheduleRecord,
    BackupScheduleReply, BackupSubject, Expectation, LEVEL_SAFE_DEFAULTS, RefusalKind,
    TAG_BACKUP_TIERS,
};

use super::Backups;
use super::schedules::{JOBS, METADATA_KEY, class_key};
use crate::admin::lookup::{BACKUP_SCHEDULES, schedule_keys};
use crate::control::AdminError;

/// The disks that a preview names, so that its sentence stays readable.
const RESUMED_MAX: usize = 20;

/// Refuses a retention that keeps less than one interval, unless the `stored` schedule has it.
fn check_retention(
    new: &BackupScheduleRecord,
    stored: Option<&BackupScheduleRecord>,
) -> Result<(), AdminError> {
    let retention = |it: &BackupScheduleRecord| (it.every_ms, it.keep_last, it.keep_within_ms);
    let is_new = stored.map(retention) != Some(retention(new));
    match BackupSchedule::from(new.clone()).retention_warning() {
        Some(problem) if is_new && new.keep_last.is_none() => Err(AdminError::invalid(format!(
            "{problem}: keep them for at least one interval, or say how many to keep"
        ))),
        _ => Ok(()),
    }
}

impl Backups {
    /// Refuses what cannot be set, or with `None` be removed. Returns the key of the subject's
    /// schedule, and what is stored there.
    async fn check_backup_schedule(
        &self,
        subject: &BackupSubject,
        schedule: Option<&BackupScheduleRecord>,
    ) -> Result<(Vec<u8>, Option<BackupScheduleRecord>), AdminError> {
        let is_second = matches!(subject, BackupSubject::Second(_));
        let key = match subject {
            BackupSubject::Metadata => METADATA_KEY.to_vec(),
            BackupSubject::Disk(name) | BackupSubject::Second(name) => {
                let [first, second] = schedule_keys(self.lookup.find(name).await?.disk);
                if is_second { second } else { first }
            }
            // Disks keep the name of a class that is deleted, and so its schedule.
            BackupSubject::Class(name) if schedule.is_none() => class_key(name),
            BackupSubject::Class(name) => class_key(&self.lookup.class_named(name).await?.name),
        };
        let (stored, _) = self
            .cluster
            .record::<BackupScheduleRecord>(BACKUP_SCHEDULES, &key)
            .await?;
        if let Some(schedule) = schedule {
            (schedule.extensions.check(&[TAG_BACKUP_TIERS]))
                .map_err(|it| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, it.to_string()))?;
            // A node of 1.0.0 would expire what tiers keep, and delete a second schedule.
            if is_second || !schedule.keep_tiers().is_empty() {
                self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
            }
            self.check_targets_differ(subject, &schedule.target).await?;
            schedule.check().map_err(AdminError::invalid)?;
            check_retention(schedule, stored.as_ref())?;
            self.backup_target(&schedule.target).await?;
            if schedule.encrypt || *subject == BackupSubject::Metadata {
                self.kms.require_key_service().await?;
            }
        } else if stored.is_none() {
            let text = format!("{subject} has no backup schedule of its own");
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
        }
        Ok((key, stored))
    }

    /// Refuses to back a disk up to one target by both of its schedules.
    async fn check_targets_differ(
        &self,
        subject: &BackupSubject,
        target: &str,
    ) -> Result<(), AdminError> {
        let (BackupSubject::Disk(name) | BackupSubject::Second(name)) = subject else {
            return Ok(());
        };
        let is_second = |subject: &BackupSubject| matches!(subject, BackupSubject::Second(_));
        let is_other = |job: &BackupJob| {
            job.subject == BackupSubject::Disk(name.clone())
                && is_second(&job.owner()) != is_second(subject)
        };
        let mut others = self
            .scheduled_backups()
            .await?
            .jobs
            .into_iter()
            .filter(is_other);
        match others.any(|job| job.schedule.target == target) {
            true => Err(AdminError::invalid(format!(
                "the other schedule of {name} has the target {target}: change that one"
            ))),
            false => Ok(()),
        }
    }

    /// The subject's own schedule. It is refused as not found if there is none.
    pub(in crate::admin) async fn stored_backup_schedule(
        &self,
        subject: &BackupSubject,
    ) -> Result<Option<BackupScheduleRecord>, AdminError> {
        Ok(self.check_backup_schedule(subject, None).await?.1)
    }

    /// Never 0, which stands for a schedule of 1.0.0.
    fn new_schedule_id(&self) -> u64 {
        self.env.random("backup-schedule").bits().max(1)
    }

    pub(super) async fn set_backup_schedule(
        &self,
        subject: &BackupSubject,
        schedule: Option<BackupScheduleRecord>,
        expected: &Expectation,
    ) -> Result<BackupScheduleReply, AdminError> {
        let (key, stored) = self
            .check_backup_schedule(subject, schedule.as_ref())
            .await?;
        let schedule = schedule.map(|new| new.replacing(stored.as_ref(), self.new_schedule_id()));
        let what = format!("the backup schedule of {subject}");
        let tag_of = |present: Option<BackupScheduleRecord>| {
            present.map(|it| etag::backup_schedule(subject, &key, &it))
        };
        let row = (BACKUP_SCHEDULES, key.as_slice());
        self.cluster
            .replace_record(row, schedule.clone(), (expected, &what), tag_of)
            .await?;
        // An operator who has mended the cause need not wait for the retry.
        let retried = |record: Option<BackupJobRecord>| {
            Ok(record.filter(|_| schedule.is_some()).map(|mut record| {
                (record.failure.iter_mut()).for_each(|failure| failure.at = WallTime(0));
                record
            }))
        };
        self.cluster.update_record(JOBS, &key, retried).await?;
        if schedule.is_some() {
            self.resume_expiries(subject).await?;
        }
        Ok(BackupScheduleReply::Done)
    }

    async fn resume_expiries(&self, subject: &BackupSubject) -> Result<(), AdminError> {
        let mut jobs = self.scheduled_backups().await?.jobs;
        jobs.retain(|job| job.owner() == *subject && job.is_expiry_paused());
        for job in jobs {
            let resume = |present: Option<BackupJobRecord>| {
                Ok(present.map(|record| {
                    let mut job = BackupJob {
                        record,
                        ..job.clone()
                    };
                    job.resume_expiry();
                    job.record
                }))
            };
            self.cluster.update_record(JOBS, &job.key, resume).await?;
        }
        Ok(())
    }

    pub(super) async fn preview_backup_schedule(
        &self,
        subject: &BackupSubject,
        schedule: BackupScheduleRecord,
    ) -> Result<BackupScheduleReply, AdminError> {
        let (key, stored) = self.check_backup_schedule(subject, Some(&schedule)).await?;
        let mut present = self.scheduled_backups().await?.jobs.into_iter();
        let inherited = present.find(|job| job.subject == *subject && job.class.is_some());
        let etag = (stored.as_ref()).map(|it| etag::backup_schedule(subject, &key, it));
        let target = schedule.target.clone();
        let proposed = schedule.replacing(stored.as_ref(), self.new_schedule_id());
        let mut jobs = self
            .scheduled_backups_with(Some((key, proposed)))
            .await?
            .jobs;
        jobs.retain(|job| job.owner() == *subject);
        let paused = (jobs.iter()).filter(|job| stored.is_some() && job.is_expiry_paused());
        let resumes = Vec::from_iter(paused.take(RESUMED_MAX).map(|job| job.subject.to_string()));
        let now = self.backup_time();
        let jobs = Vec::from_iter(
            jobs.into_iter()
                .map(|job| ScheduledBackup::of_job(job, now)),
        );
        let read = match self.inspector.get() {
            Some(inspector) => inspector.forecast_expiry(target, jobs).await,
            None => Err("this node reads no target".to_owned()),
        };
        // A new schedule has made no backup, whatever the target holds.
        let of_new = stored.is_none().then(BackupForecast::default);
        let preview = BackupPreview {
            problem: read.as_ref().err().cloned(),
            forecast: read.ok().or(of_new),
            resumes,
            etag,
            replaces_class: inherited.as_ref().and_then(|job| job.class.clone()),
            replaces: stored.or(inherited.map(|job| job.schedule)),
        };
        Ok(BackupScheduleReply::Previewed(Box::new(preview)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_schedule_that_keeps_too_little_can_be_set_again_and_has_a_warning() {
        let schedule = |target: &str, keep_within_seconds| {
            let mut schedule = BackupSchedule::default();
            (schedule.target, schedule.every_seconds) = (target.into(), 86_400);
            schedule.keep_within_seconds = Some(keep_within_seconds);
            schedule
        };
        let stored = schedule("far", 30);
        let warning = stored.retention_warning().unwrap();
        assert!(warning.ends_with("only the newest backup is kept"));
        let stored = BackupScheduleRecord::from(stored);
        assert!(check_retention(&schedule("near", 30).into(), Some(&stored)).is_ok());
        assert!(check_retention(&schedule("far", 31).into(), Some(&stored)).is_err());
    }
}
