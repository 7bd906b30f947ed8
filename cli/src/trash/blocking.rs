//! [`PurgeFlag`]: `--purge` on a command that entries of the trash can block.
//!
//! Invariant: nothing is purged unless the cluster has refused the command because of the trash.

use clap::Args;
use hedgerow_admin::{AdminClient, AdminError, BlockedCommand, DiskChange, TrashedDisk};

use super::{label, purge_consequence};
use crate::render::printable;

/// `--purge`
#[derive(Args, Debug, Clone, Copy, Default)]
pub(crate) struct PurgeFlag {
    /// If deleted disks in the trash block this command, destroy them. That cannot be undone
    #[arg(long)]
    pub(crate) purge: bool,
}

impl PurgeFlag {
    /// Runs `attempt`. With the flag, each of `commands` that the trash blocks has those entries
    /// purged, and then `attempt` runs again.
    pub(crate) async fn run<T, E, F>(
        self,
        client: &AdminClient,
        commands: Vec<BlockedCommand>,
        attempt: impl Fn() -> F,
    ) -> anyhow::Result<T>
    where
        E: Into<anyhow::Error>,
        F: Future<Output = Result<T, E>>,
    {
        let mut result: anyhow::Result<T> = Box::pin(attempt()).await.map_err(Into::into);
        if !self.purge {
            return result;
        }
        for command in commands {
            let error = result.as_ref().err();
            let Some(cause) = error.and_then(|it| it.downcast_ref::<AdminError>().cloned()) else {
                break;
            };
            match client.purge_blocking(command, cause.clone()).await {
                Err(error) if error == cause => continue,
                purged => report(&purged?),
            }
            result = Box::pin(attempt()).await.map_err(Into::into);
        }
        result
    }

    /// As [`Self::run`], for a command that takes quota of `tenant`.
    pub(crate) async fn provide<T, E, F>(
        self,
        client: &AdminClient,
        tenant: Option<String>,
        attempt: impl Fn() -> F,
    ) -> anyhow::Result<T>
    where
        E: Into<anyhow::Error>,
        F: Future<Output = Result<T, E>>,
    {
        let commands = Vec::from_iter(tenant.map(BlockedCommand::Provision));
        self.run(client, commands, attempt).await
    }

    /// What the flag adds to the question of `command`: nothing, or a sentence after a space.
    pub(crate) async fn consequence(
        self,
        client: &AdminClient,
        command: BlockedCommand,
    ) -> Result<String, AdminError> {
        if !self.purge {
            return Ok(String::new());
        }
        Ok(match &client.trash_blocking(command).await?[..] {
            [] => String::new(),
            entries => format!(" {}", purge_consequence(entries)),
        })
    }

    /// The tenant of the disk `name`, for [`Self::provide`]. Without the flag nobody is asked.
    pub(crate) async fn owner_of(
        self,
        client: &AdminClient,
        name: &str,
    ) -> Result<Option<String>, AdminError> {
        match self.purge {
            true => Ok(client.show_disk(name).await?.tenant),
            false => Ok(None),
        }
    }
}

/// The ways in which the trash can block `change` of the disk `name`.
pub(crate) fn blocked_change(name: &str, change: &DiskChange) -> Vec<BlockedCommand> {
    let mut commands = vec![BlockedCommand::ChangeDisk(name.into())];
    commands.extend((change.tenant.clone().flatten()).map(BlockedCommand::Provision));
    commands
}

/// On standard error, so that the command's own output stays as scripts expect it.
fn report(purged: &[TrashedDisk]) {
    for entry in purged {
        eprintln!("purged {}", printable(&label(entry)));
    }
}
