//! A node's check of the named backup targets, for `doctor` and `backup target add`.
//!
//! Invariant: `doctor` writes nothing to a target.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::join_all;
use hedgerow_admin::AdminClient;
use hedgerow_backup::{Repository, Target};
use hedgerow_env::Env;
use hedgerow_protocol::{BackupTargetRecord, InspectionFinding as Finding, ProbeStep, TargetProbe};
use rustix::fs::Access;

use super::warning;

/// Without a quorum the targets are unknown, and the node's other findings must not wait for them.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// A hung mount or S3 service must not hang the checks.
const TARGET_TIMEOUT: Duration = Duration::from_secs(6);
const CURE: &str = "every proxy node must reach it. Mount a directory on each, give it to the \
                    node's user, and add it to ReadWritePaths with `systemctl edit hedgerow`";

/// `client` acts as the node `node`, in whose process this runs.
pub(super) async fn check(env: &Env, client: &AdminClient, node: &str) -> Vec<Finding> {
    let Ok(Ok(targets)) = env.timeout(LIST_TIMEOUT, client.backup_targets()).await else {
        return Vec::new();
    };
    let used = env.timeout(LIST_TIMEOUT, used_targets(client)).await;
    let (used, mut checks) = (used.unwrap_or_default(), Vec::new());
    for target in targets {
        let name = target.name;
        let has_backups = target.has_repository || used.contains(&name);
        checks.push(async move {
            let record = env.timeout(LIST_TIMEOUT, client.open_backup_target(&name));
            let problem =
                match Box::pin(probe(env, record.await.ok()?.ok()?, ProbeStep::Read)).await {
                    TargetProbe::Unusable(problem) => problem,
                    TargetProbe::Reached {
                        repository: None, ..
                    } if has_backups => {
                        "it lacks its repository, so it is not mounted or not shared".into()
                    }
                    TargetProbe::Reached { write_error, .. } => write_error?,
                    _ => return None,
                };
            let message = format!("the backup target {name} is unusable on {node}: {problem}");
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

/// Takes `step` at the target, and returns the id of its repository.
pub(super) async fn probe(env: &Env, target: BackupTargetRecord, step: ProbeStep) -> TargetProbe {
    let probing = async {
        let mut write_error = None;
        if !Target::is_s3(&target.url) {
            let path = PathBuf::from(&target.url);
            write_error = env
                .blocking("doctor", move || check_directory(&path))
                .await?;
        }
        let repository = Repository::new(env.clone(), &Target::new(&target.url, target.s3)?);
        let (mut id, mut is_new) = (repository.identify(false).await?, false);
        match (step, &id, &write_error) {
            (_, None, Some(error)) => bail!("{error}"),
            (ProbeStep::Create, None, _) => (id, is_new) = (repository.identify(true).await?, true),
            (ProbeStep::Discard, ..) => repository.discard_if_empty().await?,
            _ => {}
        }
        Ok(TargetProbe::Reached {
            repository: id,
            is_new,
            write_error,
        })
    };
    match env.timeout(TARGET_TIMEOUT, Box::pin(probing)).await {
        Ok(found) => found.unwrap_or_else(|error| TargetProbe::Unusable(format!("{error:#}"))),
        Err(_) => TargetProbe::Unusable("it cannot be reached, or does not answer".into()),
    }
}

/// Returns why it is only readable. A new repository creates the directory, but not its parent.
fn check_directory(path: &Path) -> anyhow::Result<Option<String>> {
    let parent = path.parent().filter(|_| !path.exists());
    let path = parent.unwrap_or(path);
    let shown = path.display();
    let metadata = path.metadata().with_context(|| shown.to_string())?;
    ensure!(metadata.is_dir(), "{shown} is not a directory");
    let error = rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK).err();
    Ok(error.map(|error| format!("the node cannot write to {shown}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_or_its_parent_must_exist() {
        let existing = tempfile::tempdir().unwrap();
        let new = existing.path().join("new");
        check_directory(existing.path()).unwrap();
        check_directory(&new).unwrap();
        assert!(check_directory(&new.join("backups")).is_err());
        assert!(check_directory(Path::new("/dev/null/backups")).is_err());
    }
}
