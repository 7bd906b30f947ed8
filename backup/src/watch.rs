//! Checks that the last backup of each schedule is still at its target, and that no damage is known.
//!
//! Invariant: it takes no lock and reads no chunk. It looks for a few of them in each round, and
//! learns of other damage from the marks that a verify, a restore or an expiry has left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_admin::{AdminClient, BackupTarget};
use hedgerow_env::{BoxFuture, Env};
use hedgerow_protocol::{BackupFaultKind, BackupJob, BackupSubject};

use crate::repository::Marks;
use crate::{BackupError, Repository, Result};

/// Between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(15);
/// Added to that for each job, so that a cluster reads at most one manifest a second on average.
const JOB_PAUSE: Duration = Duration::from_secs(1);

/// The kind of a backup's fault, and a sentence.
type Fault = (BackupFaultKind, String);

/// Says that the last backup, `id`, has a `flaw`.
pub(crate) fn flaw_text(id: &str, flaw: &str) -> String {
    format!("the last backup, {id}, is damaged: {flaw}")
}

/// Runs for ever. `client` acts as the node in whose process this is.
pub(crate) async fn watch(env: &Env, client: &AdminClient) {
    let mut targets = BTreeMap::<String, TargetWatch>::new();
    loop {
        let jobs = client.backups_to_check(None).await.unwrap_or_default();
        let names = BTreeSet::from_iter(jobs.iter().map(|job| job.schedule.target.clone()));
        targets.retain(|name, _| names.contains(name));
        for name in names {
            let target = targets.entry(name.clone()).or_default();
            // The cluster has not answered, and the next round makes up for this one.
            drop(target.check(env, client, &name, &jobs).await);
        }
        let count = u32::try_from(jobs.len()).unwrap_or(u32::MAX);
        env.sleep(ROUND_PAUSE + JOB_PAUSE * count).await;
    }
}

/// Checks the schedules at the named `target` now, after a job that may have deleted a backup or found
/// damage. `client` acts as the node in whose process this is.
///
/// # Errors
/// The cluster does not answer.
pub fn check_schedules<'a>(
    env: &'a Env,
    client: &'a AdminClient,
    target: &'a str,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let jobs = client.backups_to_check(Some(target)).await?;
        TargetWatch::default()
            .check(env, client, target, &jobs)
            .await
    })
}

/// Spares the search of a backup's pages while the target's marks stay the same.
#[derive(Default)]
struct TargetWatch {
    marks: Marks,
    /// By job: its last backup, and the damage that the marks mean for that backup.
    searched: BTreeMap<Vec<u8>, (String, Option<String>)>,
    /// The rounds so far, which choose the files that are looked for.
    turn: usize,
}

impl TargetWatch {
    /// Reports each change in the faults of those `jobs` that are at the target `name`.
    async fn check(
        &mut self,
        env: &Env,
        client: &AdminClient,
        name: &str,
        jobs: &[BackupJob],
    ) -> Result<()> {
        let record = client.open_backup_target(name).await?;
        let is_expected = BackupTarget::expects_repository(&record);
        let repository = Repository::of_record(env.clone(), record)?;
        self.turn = self.turn.wrapping_add(1);
        let mut reached = self.read_marks(&repository).await;
        if reached.is_ok() && !is_expected {
            client.report_repository(name).await?;
        }
        for job in jobs.iter().filter(|job| job.schedule.target == name) {
            let Some((id, _)) = &job.record.last_good else {
                continue;
            };
            let found = match &reached {
                Ok(()) => self.fault_of(&repository, job, id).await,
                Err(error) => Err(error.clone()),
            };
            let fault = found.unwrap_or_else(|error| {
                let text = format!("the last backup cannot be read: {error}");
                // Each further request might wait for the same time-out.
                reached = Err(error);
                Some((BackupFaultKind::Unreachable, text))
            });
            let (found, known) = (fault.as_ref().map(|it| it.0), job.record.fault());
            // An outage does not disprove what is known.
            let is_outage = found == Some(BackupFaultKind::Unreachable) && known.is_some();
            if found != known.map(|it| it.kind) && !is_outage {
                client.report_backup_check(job, id, fault).await?;
            }
        }
        Ok(())
    }

    async fn read_marks(&mut self, repository: &Repository) -> Result<()> {
        if !repository.exists().await? {
            return Err(repository.missing());
        }
        let marks = repository.marks().await?;
        if marks != self.marks {
            (self.marks, self.searched) = (marks, BTreeMap::new());
        }
        Ok(())
    }

    /// The fault of `id`, which is the last backup of `job`.
    async fn fault_of(
        &mut self,
        repository: &Repository,
        job: &BackupJob,
        id: &str,
    ) -> Result<Option<Fault>> {
        let gone = Some((
            BackupFaultKind::Gone,
            format!("the last backup, {id}, is gone"),
        ));
        if job.subject == BackupSubject::Metadata {
            return match repository.check_metadata(id, self.turn).await {
                Err(BackupError::Request(_)) => Ok(gone),
                Err(BackupError::Damaged(text)) => Ok(Some((BackupFaultKind::Damaged, text))),
                checked => checked.map(|()| None),
            };
        }
        let Some(mut item) = repository.item(id.to_owned(), true).await? else {
            return Ok(gone);
        };
        if item.problem.is_none() {
            match self.searched.get(&job.key).filter(|known| known.0 == id) {
                Some((_, problem)) => item.problem.clone_from(problem),
                None => {
                    let items = std::slice::from_mut(&mut item);
                    repository.apply_marks(items, &self.marks).await?;
                    let found = (id.to_owned(), item.problem.clone());
                    self.searched.insert(job.key.clone(), found);
                }
            }
        }
        if let Some(manifest) = item.good() {
            let sampled = repository.require_sample(manifest, self.turn).await;
            match sampled {
                Err(BackupError::Damaged(problem)) => {
                    let found = (id.to_owned(), Some(problem.clone()));
                    self.searched.insert(job.key.clone(), found);
                    item.problem = Some(problem);
                }
                other => other?,
            }
        }
        let kind = match item.problem {
            Some(_) => BackupFaultKind::Damaged,
            None => BackupFaultKind::Partial,
        };
        Ok(item.flaw().map(|flaw| (kind, flaw_text(id, &flaw))))
    }
}
