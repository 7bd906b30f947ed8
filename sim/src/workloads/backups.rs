//! [`Backups`]: the production backup code, run on the clients' machine against a repository in memory.
//!
//! A workload says what each backup holds, and judges the restored disk, bucket or share with its own
//! model. Oracle `backups`: nothing in the repository is ever found damaged or missing, whichever jobs
//! failed before, and an expiry keeps a backup of every disk.
//! Does not: fail the repository's store; the tests of `hedgerow-backup` do.

use hedgerow_admin::{AdminClient, DiskSpec};
use hedgerow_backup::{BackupError, ExpiryRule, NewBackup, Progress, Repository};
use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_protocol::DiskRecord;

use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::Failure;
use crate::plan::streams::{any, identity_seed};

const ORACLE: &str = "backups";
/// Before each round.
pub(super) const PAUSE_MS_MAX: u64 = 8_000;
/// A round moves some megabytes, so a run has few: enough for an incremental backup and an expiry.
const ROUNDS_MAX: u32 = 3;
/// One of so many backups stores every chunk again, beside the backups that share them.
const ONE_IS_FULL_OF: u64 = 5;

/// A finished backup.
#[derive(Clone)]
struct Kept<T> {
    id: String,
    disk: String,
    /// What the workload's model says that it holds.
    contents: Option<T>,
}

pub(crate) struct Backups<T> {
    console: Console,
    client: AdminClient,
    repository: Repository,
    kept: Vec<Kept<T>>,
    /// The disk of the last attempt.
    last_disk: Option<String>,
    rounds: u32,
}

impl<T: Clone> Backups<T> {
    /// With an empty repository of this name. Call it in a task of the clients' machine.
    pub(crate) fn new(cluster: &Cluster, name: &str) -> Self {
        let env = cluster.world().env(cluster.machine());
        let env = env.expect("the clients' machine never fails");
        let addresses = cluster.indexes().into_iter();
        let addresses = addresses.map(|index| cluster.address(index)).collect();
        Self {
            console: Console::new(cluster),
            client: AdminClient::new(env.clone(), addresses).expect("a client does not listen"),
            repository: Repository::in_memory(env, name),
            kept: Vec::new(),
            last_disk: None,
            rounds: 0,
        }
    }

    pub(super) fn has_rounds_left(&self) -> bool {
        self.rounds < ROUNDS_MAX
    }

    /// One of `snapshots`. The last disk comes first, so that backups are incremental or resume.
    pub(crate) fn choose<S: Clone>(
        &self,
        random: &mut Random,
        snapshots: &[S],
        disk_of: impl Fn(&S) -> &String,
    ) -> Option<S> {
        let is_of_last = |snapshot: &&S| Some(disk_of(snapshot)) == self.last_disk.as_ref();
        let newest = snapshots.iter().rfind(is_of_last).cloned();
        newest.or_else(|| any(random, snapshots.iter()))
    }

    /// Backs up a snapshot, and returns the name of the step. `contents` is asked afterwards, and
    /// has none if the snapshot was deleted: a delayed request may then have made another of its name.
    pub(super) async fn back_up(
        &mut self,
        (disk, snapshot): (&str, &str),
        contents: impl FnOnce() -> Option<T>,
    ) -> Option<&'static str> {
        self.rounds += 1;
        self.last_disk = Some(disk.to_owned());
        let plan = self.console.cluster().plan();
        let choice = identity_seed(plan.seed, "full backup", [self.rounds.into()]);
        let new = NewBackup {
            disk: disk.to_owned(),
            snapshot: Some(snapshot.to_owned()),
            full: plan.wide_draws && choice.is_multiple_of(ONE_IS_FULL_OF),
        };
        let progress = Progress::default();
        let created = self.repository.create(&self.client, &new, &progress).await;
        let backup = (self.outcome(&format!("the backup of {disk}@{snapshot}"), created)?).backup;
        self.kept.retain(|kept| kept.id != backup.id);
        self.kept.push(Kept {
            id: backup.id,
            disk: backup.disk,
            contents: contents(),
        });
        Some(["backup", "backup-incremental"][usize::from(backup.base.is_some())])
    }

    /// Restores some backup as `name`, mostly after an expiry or a deletion.
    pub(crate) async fn restore(
        &mut self,
        name: String,
        random: &mut Random,
    ) -> Option<(DiskRecord, T)> {
        let is_wide = self.console.cluster().plan().wide_draws;
        if random.chance(1, 2) {
            let keeps_two = is_wide && random.chance(1, 4);
            self.expire(1 + u32::from(keeps_two)).await?;
        } else if is_wide && self.kept.len() > 1 && random.chance(1, 2) {
            self.delete(random.index(self.kept.len())).await?;
        }
        let known = self
            .kept
            .iter()
            .rev()
            .filter(|kept| kept.contents.is_some());
        let kept = any(random, known.take(2))?;
        let what = format!("the restore of {} as {name}", kept.id);
        let spec = DiskSpec {
            name,
            ..DiskSpec::default()
        };
        let progress = Progress::default();
        let restoring = (self.repository).restore(&self.client, &kept.id, spec, &progress);
        let disk = self.outcome(&what, restoring.await)?.disk.disk;
        let report = self.console.show(&disk.name, VirtualDiskId(disk.id));
        Some((report.await?.view.record, kept.contents?))
    }

    /// Deletes all but the `keep_last` newest backups of each disk, and verifies the rest.
    async fn expire(&mut self, keep_last: u32) -> Option<()> {
        let rule = ExpiryRule {
            keep_last: Some(keep_last),
            ..ExpiryRule::default()
        };
        let progress = Progress::default();
        let removal = self.repository.expire(&rule, &progress).await;
        let deleted = self.outcome("an expiry", removal)?.deleted;
        let is_deleted = |kept: &mut Kept<T>| deleted.contains(&kept.id);
        for gone in Vec::from_iter(self.kept.extract_if(.., is_deleted)) {
            if !self.kept.iter().any(|kept| kept.disk == gone.disk) {
                let (id, disk) = (gone.id, gone.disk);
                self.fail(format!("an expiry deleted {id}, the last backup of {disk}"));
            }
        }
        self.verify("the check after an expiry").await
    }

    /// Deletes one backup, which may be the base of others, and verifies the rest.
    async fn delete(&mut self, index: usize) -> Option<()> {
        let (id, progress) = (&self.kept[index].id, Progress::default());
        let removal = self.repository.delete(id, &progress).await;
        self.outcome(&format!("the deletion of {id}"), removal)?;
        self.kept.remove(index);
        self.verify("the check after a deletion").await
    }

    async fn verify(&self, what: &str) -> Option<()> {
        let verified = self.repository.verify(None, &Progress::default()).await;
        let verdict = verified.and_then(|verified| verified.verdict());
        self.outcome(what, verdict).map(drop)
    }

    fn outcome<R>(&self, what: &str, result: Result<R, BackupError>) -> Option<R> {
        match &result {
            Ok(_) => self.console.note(format!("{what}: done")),
            Err(BackupError::Damaged(problem)) => self.fail(format!(
                "{what} found damage in a repository that no fault has touched: {problem}"
            )),
            Err(error) => self.console.note(format!("{what}: {error}")),
        }
        result.ok()
    }

    fn fail(&self, text: String) {
        let failure = Failure::correctness(ORACLE, text);
        self.console.cluster().alarm().raise(failure);
    }
}
