//! [`BackupJobs`]: runs work on named backup targets in this process, as tasks.
//!
//! Invariants: a job starts only after the node has authorized and audited it, and uses the
//! cluster with its caller's rights; a target's secrets never leave this file.
//! Does not: survive the process. The node fails a task that gets no reports.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::{Either, select};
use hedgerow_admin::{AdminClient, Task, TaskState};
use hedgerow_backup::{
    Backup, BackupError, BackupOptions, ExpiryRule, NewBackup, Progress, Repository,
    check_schedules,
};
use hedgerow_env::{Backoff, Env, event};
use hedgerow_protocol::{BACKUP_REPORT_INTERVAL_MS, BackupAction, TaskPhase};
use tokio::sync::Semaphore;

use crate::problem::Problem;

/// Jobs of one node. Each takes about 30 MiB and a processor, beside the node's own work.
const JOBS_MAX: usize = 4;
/// Lists that one node reads at once. Further ones wait.
const LISTS_MAX: usize = 4;
/// For one list, with its wait.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// What a job does.
pub(crate) enum Job {
    Create(NewBackup, BackupOptions),
    Verify(Option<String>),
    /// With `true`, it skips damage.
    Restore(String, Box<hedgerow_backup::RestoreRequest>, bool),
    Delete(String),
    Expire(ExpiryRule),
}

impl Job {
    /// For the audit log.
    fn describe(&self) -> (BackupAction, Vec<(String, String)>) {
        let text = |text: &String| Some(text.clone());
        let flag = |is_set: bool| is_set.then(|| "true".to_owned());
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let (action, parameters) = match self {
            Self::Create(new, options) => (
                BackupAction::Create,
                vec![
                    ("disk", text(&new.disk)),
                    ("snapshot", new.snapshot.clone()),
                    ("full", flag(new.full)),
                    ("encrypt", flag(options.encrypt)),
                    ("skip_lost", flag(options.skip_lost)),
                ],
            ),
            Self::Verify(id) => (BackupAction::Verify, vec![("backup", id.clone())]),
            Self::Restore(id, spec, skips) => (
                BackupAction::Restore,
                vec![
                    ("backup", text(id)),
                    ("disk", text(&spec.disk.name)),
                    ("tenant", spec.disk.tenant.clone()),
                    ("keep_access", flag(spec.keep_access)),
                    ("drop_access", flag(spec.drop_access)),
                    ("skip_damaged", flag(*skips)),
                ],
            ),
            Self::Delete(id) => (BackupAction::Delete, vec![("backup", text(id))]),
            Self::Expire(rule) => (
                BackupAction::Expire,
                vec![
                    ("keep_last", number(rule.keep_last.map(u64::from))),
                    ("keep_within_seconds", number(rule.keep_within_seconds)),
                    ("keep_tiers", tiers_text(rule.keep_tiers)),
                    ("disk", rule.disk.clone()),
                    ("cluster", rule.cluster.clone()),
                    (
                        "disk_ids",
                        (!rule.disk_ids.is_empty()).then(|| format!("{:?}", rule.disk_ids)),
                    ),
                    ("made_by", rule.made_by.clone()),
                    ("dry_run", flag(rule.dry_run)),
                ],
            ),
        };
        let given = |(key, value): (&str, Option<String>)| Some((key.to_owned(), value?));
        (action, parameters.into_iter().filter_map(given).collect())
    }

    /// Returns the task's last message.
    async fn run(
        self,
        repository: &Repository,
        client: &AdminClient,
        progress: &Progress,
    ) -> Result<String, BackupError> {
        let (summary, warnings) = match self {
            Self::Create(new, options) => {
                let created = repository
                    .create_with(client, &new, options, progress)
                    .await?;
                (created.summary(), created.warnings)
            }
            Self::Verify(id) => {
                let verified = repository.verify(id.as_deref(), progress).await?;
                (verified.verdict()?, verified.warnings)
            }
            Self::Restore(id, spec, skips) => {
                let restored = match skips {
                    true => {
                        (repository.restore_skipping_damage(client, &id, *spec, progress)).await
                    }
                    false => repository.restore(client, &id, *spec, progress).await,
                }?;
                let (id, name) = (restored.backup.id, restored.disk.disk.name);
                let notice = restored.disk.access_notice.map(|notice| notice.to_string());
                let warnings = restored.disk.warnings.into_iter().chain(notice);
                (format!("restored {id} as {name}"), warnings.collect())
            }
            Self::Delete(id) => {
                let removal = repository.delete(&id, progress).await?;
                (removal.summary(), removal.warnings)
            }
            Self::Expire(rule) => {
                let removal = repository.expire(&rule, progress).await?;
                (removal.summary(), removal.warnings)
            }
        };
        Ok([vec![summary], warnings].concat().join("; "))
    }
}

fn tiers_text(tiers: hedgerow_admin::RetentionTiers) -> Option<String> {
    (!tiers.is_empty()).then(|| Vec::from_iter(tiers.phrases()).join(", "))
}

pub(crate) struct BackupJobs {
    env: Env,
    /// Acts as the node.
    own: AdminClient,
    jobs: Arc<Semaphore>,
    lists: Semaphore,
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Request(error) => error.into(),
            other => {
                let status = StatusCode::SERVICE_UNAVAILABLE;
                Self::new(status, "target_failed", other.to_string())
            }
        }
    }
}

impl BackupJobs {
    pub(crate) fn new(env: Env, own: AdminClient) -> Arc<Self> {
        Arc::new(Self {
            env,
            own,
            jobs: Arc::new(Semaphore::new(JOBS_MAX)),
            lists: Semaphore::new(LISTS_MAX),
        })
    }

    async fn repository(&self, name: &str) -> Result<Repository, BackupError> {
        let record = self.own.open_backup_target(name).await?;
        Repository::of_record(self.env.clone(), record)
    }

    /// The backups at a target, if `client` may see it. One that was never used has none,
    /// and one that has lost its repository fails.
    pub(crate) async fn list(
        &self,
        client: &AdminClient,
        target: &str,
        disk: Option<&str>,
    ) -> Result<Vec<Backup>, BackupError> {
        let is_expected = client.backup_target(target).await?.has_repository;
        let listing = async {
            let _turn = self.lists.acquire().await;
            let repository = self.repository(target).await?;
            match (repository.exists().await?, is_expected) {
                (false, false) => return Ok(Vec::new()),
                (false, true) => return Err(repository.missing()),
                (true, false) => drop(self.own.report_repository(target).await),
                (true, true) => {}
            }
            repository.list(disk).await
        };
        let seconds = LIST_TIMEOUT.as_secs();
        let late = |_| BackupError::Store(format!("the target gave no list within {seconds} s"));
        (self.env.timeout(LIST_TIMEOUT, Box::pin(listing)).await).map_err(late)?
    }

    /// Starts `job` for the caller of `client`, and returns its task.
    pub(crate) async fn start(
        self: Arc<Self>,
        client: Arc<AdminClient>,
        target: String,
        job: Job,
        nonce: Option<u64>,
    ) -> Result<Task, Problem> {
        let turn = Arc::clone(&self.jobs).try_acquire_owned().map_err(|_| {
            let detail = format!("this node runs {JOBS_MAX} backup jobs: retry when one has ended");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "too_many_jobs", detail)
        })?;
        let env = self.env.clone();
        let starting = async move {
            let (action, parameters) = job.describe();
            let task = (client.start_backup_task(action, &target, parameters, nonce)).await?;
            let (env, own_task) = (self.env.clone(), task.clone());
            env.spawn("backup-job", async move {
                let progress = Progress::default();
                let work = async {
                    let repository = self.repository(&target).await?;
                    let result = job.run(&repository, &client, &progress).await;
                    // Before the task ends, so that its caller sees the schedules' new state.
                    // After a failure here, the periodic check follows.
                    drop(check_schedules(&self.env, &self.own, &target).await);
                    result
                };
                let reports = pin!(self.keep_reporting(&own_task, &progress));
                let (Either::Left((result, _)) | Either::Right((result, _))) =
                    select(Box::pin(work), reports).await;
                drop(turn);
                self.finish(&own_task, &progress, result).await;
            });
            Ok::<Task, Problem>(task)
        };
        // A client that disconnects must not leave a task without its job.
        env.to_the_end("backup-start", starting).await
    }

    /// Never returns.
    async fn keep_reporting<T>(&self, task: &Task, progress: &Progress) -> T {
        let mut backoff = Backoff::new(
            Duration::from_secs(1),
            Duration::from_millis(BACKUP_REPORT_INTERVAL_MS),
        );
        loop {
            self.env.sleep(backoff.next_pause()).await;
            let view = progress.view();
            let (phase, amount) = (TaskPhase::Running, (view.done_bytes, view.total_bytes));
            let report = (self.own).report_backup_task(task, phase, amount, view.activity);
            // It was silent for too long. Whoever sees it as failed may start it again.
            if (report.await).is_ok_and(|task| task.state != TaskState::Running) {
                progress.interrupt();
            }
        }
    }

    async fn finish(&self, task: &Task, progress: &Progress, result: Result<String, BackupError>) {
        let (phase, message) = match result {
            Ok(message) => (TaskPhase::Succeeded, message),
            Err(error) => (TaskPhase::Failed, error.to_string()),
        };
        let (kind, target) = (task.kind, &task.target);
        if phase == TaskPhase::Failed {
            event!(self.env, Warn, "backup", "{kind} at {target}: {message}");
        }
        let view = progress.view();
        let amount = (view.done_bytes, view.total_bytes);
        let report = || (self.own).report_backup_task(task, phase, amount, message.clone());
        if let Err(error) = self.own.with_retries(report).await {
            let text = format!("the end of a {kind} at {target} was not recorded: {error}");
            event!(self.env, Warn, "backup", "{text}");
        }
    }
}
