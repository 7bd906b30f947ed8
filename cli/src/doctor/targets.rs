//! A node's check of the named backup targets, for `doctor` and `backup target add`.
//!
//! Invariant: nothing is written to a target.
//! Does not: tell whether all nodes see the same directory while it holds no scheduled backup.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::join_all;
use hedgerow_admin::AdminClient;
use hedgerow_backup::{Repository, Target};
use hedgerow_env::Env;
use hedgerow_protocol::InspectionFinding as Finding;
use rustix::fs::Access;

use super::warning;

/// Without a quorum the targets are unknown, and the node's other findings must not wait for them.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// A hung mount or S3 service must not hang the checks.
const TARGET_TIMEOUT: Duration = Duration::from_secs(8);
const CURE: &str = "every proxy node must reach it. Mount a directory on each, give it to the \
                    node's user, and add it to ReadWritePaths with `systemctl edit hedgerow`";

/// How a finding about the target `name` begins.
pub(super) fn subject(name: &str) -> String {
    format!("the backup target {name} is unusable on ")
}

/// `client` acts as the node `node`, in whose process this runs.
pub(super) async fn check(env: &Env, client: &AdminClient, node: &str) -> Vec<Finding> {
    let Ok(Ok(targets)) = env.timeout(LIST_TIMEOUT, client.backup_targets()).await else {
        return Vec::new();
    };
    let used = env.timeout(LIST_TIMEOUT, used_targets(client)).await;
    let (used, mut checks) = (used.unwrap_or_default(), Vec::new());
    for name in targets.into_iter().map(|target| target.name) {
        let has_backups = used.contains(&name);
        checks.push(async move {
            let probing = Box::pin(probe(env, client, &name, has_backups));
            let problem = match env.timeout(TARGET_TIMEOUT, probing).await {
                Ok(result) => format!("{:#}", result.err()?),
                Err(_) => "it does not answer".into(),
            };
            let message = format!("{}{node}: {problem}", subject(&name));
            Some(warning("backups", message, CURE))
        });
    }
    join_all(checks).await.into_iter().flatten().collect()
}

/// The targets that hold a scheduled backup.
async fn used_targets(client: &AdminClient) -> Vec<String> {
    let schedules = client.scheduled_backups(None).await.unwrap_or_default();
    let used = schedules.into_iter().filter(|it| it.last_good.is_some());
    used.map(|it| it.schedule.target).collect()
}

async fn probe(
    env: &Env,
    client: &AdminClient,
    name: &str,
    has_backups: bool,
) -> anyhow::Result<()> {
    let record = client.open_backup_target(name).await?;
    if !Target::is_s3(&record.url) {
        let path = PathBuf::from(&record.url);
        env.blocking("doctor", move || check_directory(&path))
            .await?;
    }
    let repository = Repository::new(env.clone(), &Target::new(&record.url, record.s3)?);
    ensure!(
        repository.exists().await? || !has_backups,
        "{} lacks the backups that were made to it, so it is not mounted or not shared",
        repository.location()
    );
    Ok(())
}

/// The first backup creates the directory, but not its parent.
fn check_directory(path: &Path) -> anyhow::Result<()> {
    let parent = path.parent().filter(|_| !path.exists());
    let path = parent.unwrap_or(path);
    let shown = path.display();
    let metadata = path.metadata().with_context(|| shown.to_string())?;
    ensure!(metadata.is_dir(), "{shown} is not a directory");
    rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK)
        .with_context(|| format!("the node cannot write to {shown}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_or_its_parent_must_exist() {
        let existing = std::env::temp_dir();
        let new = existing.join("hedgerow-no-such-target");
        check_directory(&existing).unwrap();
        check_directory(&new).unwrap();
        assert!(check_directory(&new.join("backups")).is_err());
        assert!(check_directory(Path::new("/dev/null/backups")).is_err());
    }
}
