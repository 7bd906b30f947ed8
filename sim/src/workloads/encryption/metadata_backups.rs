//! [`MetadataBackups`]: backs up the cluster's metadata under faults, and expires older backups.
//!
//! Oracle `backups`: an expiry leaves the newest backup and no more than it is to keep, and all that
//! it leaves are intact, whichever attempts failed or were cancelled before.
//! Does not: recover from them; the class `disaster` recovers from dumps.

use std::time::Duration;

use hedgerow_admin::AdminClient;
use hedgerow_backup::{BackupError, ExpiryRule, Progress, Repository};
use hedgerow_env::Env;

use crate::cluster::console::Console;
use crate::failure::Failure;

/// An attempt is then cancelled, and leaves its lock behind for a while.
const ATTEMPT_TIME: Duration = Duration::from_secs(10);

pub(crate) struct MetadataBackups {
    console: Console,
    env: Env,
    client: AdminClient,
    repository: Repository,
}

impl MetadataBackups {
    /// With an empty repository. Call it in a task of the clients' machine.
    pub(crate) fn new(console: &Console) -> Self {
        let cluster = console.cluster();
        let env = cluster.world().env(cluster.machine());
        let env = env.expect("the clients' machine never fails");
        let addresses = cluster.indexes().into_iter();
        let addresses = addresses.map(|index| cluster.address(index)).collect();
        Self {
            console: console.clone(),
            client: AdminClient::new(env.clone(), addresses).expect("a client does not listen"),
            repository: Repository::in_memory(env.clone(), "metadata"),
            env,
        }
    }

    /// Makes one backup, and expires all but the `keep_last` newest.
    pub(crate) async fn round(&self, keep_last: u32) {
        let attempt = Box::pin(self.attempt(keep_last));
        let ended = self.env.timeout(ATTEMPT_TIME, attempt).await;
        (self.console).note(format!("a backup of the metadata: {ended:?}"));
        if let Ok(Err(BackupError::Damaged(problem))) = ended {
            let failure = Failure::correctness("backups", problem);
            self.console.cluster().alarm().raise(failure);
        }
    }

    /// Returns the ids of the backups that have expired.
    async fn attempt(&self, keep_last: u32) -> Result<Vec<String>, BackupError> {
        let (repository, progress) = (&self.repository, Progress::default());
        let made = repository.back_up_metadata(&self.client, &progress).await?;
        let rule = ExpiryRule {
            keep_last: Some(keep_last),
            ..ExpiryRule::default()
        };
        let expired = repository.expire_metadata(&made, &rule, &progress).await?;
        let left = repository.list_metadata(true, &progress).await?;
        let is_right = left.len() <= keep_last as usize
            && left.iter().any(|backup| backup.id == made.id)
            && left.iter().all(|backup| backup.problem.is_none());
        is_right.then_some(expired).ok_or_else(|| {
            BackupError::Damaged(format!(
                "after the metadata backup {}, an expiry that keeps {keep_last} left {left:?}",
                made.id
            ))
        })
    }
}
