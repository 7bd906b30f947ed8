//! Runs scheduled backups in a node's process, one at a time, under leases from the cluster.
//!
//! Invariants: a backup counts as good only after what it wrote was read back; old backups are
//! deleted only after a good one, and by the schedule as it is then; a job whose lease has ended stops.
//! Does not: decide what is due (the node does), or keep anything: the next attempt, on any node, goes on
//! from the repository's checkpoint.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use hedgerow_admin::{AdminClient, ErrorCode, ScheduledBackup};
use hedgerow_env::{BoxFuture, Env, WallTime, event};
use hedgerow_protocol::{BackupJob, BackupOutcome, BackupScheduleReply, BackupSubject};

use crate::expire::Scope;
use crate::watch::{flaw_text, watch};
use crate::{
    Backup, BackupError, BackupOptions, ExpiryRule, NewBackup, Progress, Repository, Result,
};

/// Before the first request for work, and after one that has failed.
const PAUSE: Duration = Duration::from_secs(5);
/// Between two renewals of a lease.
const RENEWAL_PERIOD: Duration = Duration::from_secs(10);

/// Runs jobs and watches their backups for ever. `client` acts as the node of this process.
pub fn run_scheduled(env: Env, client: AdminClient) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        env.sleep(PAUSE).await;
        join(run_jobs(&env, &client), watch(&env, &client)).await;
    })
}

async fn run_jobs(env: &Env, client: &AdminClient) {
    loop {
        match client.lease_backup().await {
            Ok(BackupScheduleReply::Leased { job, collects }) => {
                let attempt = Attempt {
                    env,
                    client,
                    job: &job,
                    collects,
                    progress: Progress::default(),
                };
                attempt.run().await;
            }
            Ok(BackupScheduleReply::Idle(pause_ms)) => {
                env.sleep(Duration::from_millis(pause_ms)).await;
            }
            _ => env.sleep(PAUSE).await,
        }
    }
}

struct Attempt<'a> {
    env: &'a Env,
    client: &'a AdminClient,
    job: &'a BackupJob,
    collects: bool,
    progress: Progress,
}

impl Attempt<'_> {
    async fn run(&self) {
        let (mut good, mut gap) = (None, None);
        let result = {
            let (work, renewals) = (
                Box::pin(self.work(&mut good, &mut gap)),
                pin!(self.keep_lease()),
            );
            let (Either::Left((result, _)) | Either::Right((result, _))) =
                select(work, renewals).await;
            result
        };
        let error = match (result, &good) {
            (Ok(()), _) => None,
            // Somebody reads the repository. The next backup's expiry makes up for this one.
            (Err(BackupError::Request(error)), Some(_)) if error.code == ErrorCode::InUse => None,
            (Err(error), Some(_)) => Some(format!("old backups were not deleted: {error}")),
            (Err(error), None) => Some(error.to_string()),
        };
        let error = gap.or(error);
        let (subject, target) = (&self.job.subject, &self.job.schedule.target);
        match &error {
            Some(error) => event!(self.env, Warn, "backup", "{subject} to {target}: {error}"),
            None => event!(
                self.env,
                Info,
                "backup",
                "{subject} is backed up to {target}"
            ),
        }
        let outcome = BackupOutcome::Ended { good, error };
        let report = || self.client.report_backup(self.job, outcome.clone());
        // Unrecorded, the job is due again.
        drop(self.client.with_retries(report).await);
    }

    /// Never returns.
    async fn keep_lease<T>(&self) -> T {
        loop {
            self.env.sleep(RENEWAL_PERIOD).await;
            let doing = BackupOutcome::Running(self.progress.view().to_string());
            let renewed = self.client.report_backup(self.job, doing).await;
            if renewed.is_err_and(|error| error.code == ErrorCode::Changed) {
                self.progress.interrupt();
            }
        }
    }

    /// A backup that this or another schedule has made at the target.
    async fn earlier_backup(&self) -> Result<Option<String>> {
        if let Some((id, _)) = &self.job.record.last_good {
            return Ok(Some(id.clone()));
        }
        let schedules = self.client.scheduled_backups(None).await?.into_iter();
        let mut here = schedules.filter(|it| it.schedule.target == self.job.schedule.target);
        Ok(here.find_map(|it| it.last_good))
    }

    /// A backup finds its disk by name. The job knows the id of the disk that is meant.
    fn check_is_of_job(&self, backup: &Backup) -> Result<()> {
        match backup.disk_id == self.job.disk_id() {
            true => Ok(()),
            false => Err(BackupError::invalid(
                "another disk took this disk's name as its backup began",
            )),
        }
    }

    /// The rule to expire by. During a long backup, the schedule may have been changed or removed, or
    /// its disk renamed.
    async fn expiry(
        &self,
        disk: Option<&str>,
        cluster: Option<&str>,
    ) -> Result<(ExpiryRule, Scope)> {
        let (client, cluster) = (self.client, cluster.unwrap_or_default());
        let leased = ScheduledBackup::of_job(self.job.clone(), WallTime(0));
        let listed = client
            .with_retries(|| client.scheduled_backups(disk))
            .await?;
        let present = listed.iter().find(|it| {
            (it.disk_id, &it.mark) == (leased.disk_id, &leased.mark)
                && it.schedule.target == leased.schedule.target
        });
        Ok(match present.filter(|it| !it.expiry_paused) {
            Some(present) => (ExpiryRule::of_job(present, cluster), Scope::Schedule),
            None => (ExpiryRule::of_job(&leased, cluster), Scope::Paused),
        })
    }

    /// Sets `good` before it deletes old backups.
    async fn back_up_metadata(
        &self,
        repository: &Repository,
        good: &mut Option<(String, WallTime)>,
    ) -> Result<()> {
        let (mark, progress) = (self.job.mark(), &self.progress);
        let made = repository
            .back_up_metadata_as(self.client, &mark, progress)
            .await?;
        repository.verify_metadata(&made.id, progress).await?;
        *good = Some((made.id.clone(), made.taken));
        let (rule, scope) = self.expiry(None, made.cluster.as_deref()).await?;
        let removal = repository
            .expire_metadata_in(scope, Some(&made.id), &rule, progress)
            .await;
        if matches!(removal, Err(BackupError::Damaged(_))) {
            *good = None;
        }
        removal.map(drop)
    }

    /// The target's repository. None is begun where an earlier one is missing.
    async fn repository(&self) -> Result<Repository> {
        let opening = self.client.open_backup_target(&self.job.schedule.target);
        let repository = Repository::of_record(self.env.clone(), opening.await?)?;
        if !repository.exists().await?
            && let Some(id) = self.earlier_backup().await?
        {
            return Err(BackupError::Store(format!(
                "{} held {id}, but this node finds no repository there. `hedgerow doctor` \
                 names such nodes. Mount its file system, or begin a new one with `hedgerow \
                 backup create --full`",
                repository.location()
            )));
        }
        Ok(repository)
    }

    /// Sets `good` before it deletes old backups, and `gap` if that backup has zeros for lost data.
    async fn work(
        &self,
        good: &mut Option<(String, WallTime)>,
        gap: &mut Option<String>,
    ) -> Result<()> {
        let (client, schedule, progress) = (self.client, &self.job.schedule, &self.progress);
        let repository = self.repository().await?;
        let BackupSubject::Disk(disk) = &self.job.subject else {
            return self.back_up_metadata(&repository, good).await;
        };
        let new = NewBackup {
            disk: disk.clone(),
            ..NewBackup::default()
        };
        let options = BackupOptions {
            encrypt: schedule.encrypt,
            skip_lost: schedule.skip_lost,
        };
        let mark = self.job.mark();
        let made = repository
            .create_boxed(client, &new, (options, mark.as_str()), progress)
            .await?;
        self.check_is_of_job(&made.backup)?;
        let id = &made.backup.id;
        // A backup without a base may have stored any of its chunks again.
        let checked = (self.job.record.last_good.as_ref()).filter(|_| made.backup.base.is_some());
        let checked = checked.map(|(earlier, _)| earlier.as_str());
        repository.verify_written(id, checked, progress).await?;
        *good = Some((id.clone(), made.taken));
        *gap = made.backup.problem.as_deref().map(|it| flaw_text(id, it));
        let (rule, scope) = self
            .expiry(Some(disk), made.backup.cluster.as_deref())
            .await?;
        let expiry = repository.expire_boxed(&rule, scope, self.collects, progress);
        let removal = expiry.await;
        let mut notes = made.warnings;
        notes.extend(removal.iter().flat_map(|it| it.warnings.clone()));
        for note in &notes {
            event!(
                self.env,
                Warn,
                "backup",
                "{disk} to {}: {note}",
                schedule.target
            );
        }
        // It shares chunks and pages with its base, which only an expiry has read.
        let is_sound = |it: &Backup| it.id == *id && it.problem == made.backup.problem;
        if (removal.is_err() || !notes.is_empty())
            && !repository.list(Some(disk)).await?.iter().any(is_sound)
        {
            (*good, *gap) = (None, None);
            let text = format!("{id} is damaged; the next backup reads all data");
            return Err(BackupError::Damaged(text));
        }
        removal.map(drop)
    }
}
