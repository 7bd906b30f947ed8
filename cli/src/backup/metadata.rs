//! The commands `hedgerow backup metadata ...`.

use clap::Subcommand;
use hedgerow_backup::{ExpiryRule, MetadataBackup};
use serde_json::json;

use super::{Location, Runner};
use crate::render::{self, Column};

/// `hedgerow backup metadata ...`
#[derive(Subcommand, Debug)]
pub(crate) enum MetadataCommand {
    /// Copy the maps, names, settings and secrets to a target, encrypted under the master key
    Create {
        #[command(flatten)]
        location: Location,
        /// Then delete all but this many of the cluster's newest
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        keep_last: Option<u32>,
    },
    /// List the backups of metadata at a target. Needs no cluster
    List {
        #[command(flatten)]
        location: Location,
    },
    /// Read them, and fail if one is damaged. Needs no cluster
    Verify {
        #[command(flatten)]
        location: Location,
    },
}

impl Runner {
    pub(super) async fn metadata(&self, command: MetadataCommand) -> anyhow::Result<()> {
        match command {
            MetadataCommand::Create {
                location,
                keep_last,
            } => self.create_metadata(&location, keep_last).await,
            MetadataCommand::List { location } => self.list_metadata(&location, false).await,
            MetadataCommand::Verify { location } => self.list_metadata(&location, true).await,
        }
    }

    async fn create_metadata(
        &self,
        location: &Location,
        keep_last: Option<u32>,
    ) -> anyhow::Result<()> {
        let ((repository, doubt), client) = (self.look_up(location).await?, self.client()?);
        doubt.map_or(Ok(()), Err)?;
        let made = self
            .wait(repository.back_up_metadata(&client, &self.progress))
            .await?;
        let rule = ExpiryRule {
            keep_last,
            ..ExpiryRule::default()
        };
        let deleted = match keep_last {
            Some(_) => {
                self.wait(repository.expire_metadata(&made, &rule, &self.progress))
                    .await?
            }
            None => Vec::new(),
        };
        let (at, size) = (
            render::printable(repository.location()),
            render::size(made.stored_bytes),
        );
        let mut text = format!("{at}: {}: stored {size}", made.id);
        text.extend(deleted.iter().map(|id| format!("\ndeleted {id}")));
        self.print(&json!({ "backup": made, "deleted": deleted }), &text, &[]);
        Ok(())
    }

    async fn list_metadata(&self, location: &Location, verifies: bool) -> anyhow::Result<()> {
        let repository = self.repository(location).await?;
        let backups = self
            .wait(repository.list_metadata(verifies, &self.progress))
            .await?;
        let problems = Vec::from_iter(backups.iter().filter_map(|it| it.problem.clone()));
        self.print(
            &json!({ "backups": backups }),
            &table(&backups, verifies),
            &problems,
        );
        let damaged = render::count(problems.len() as u64, "damaged backup");
        anyhow::ensure!(!verifies || problems.is_empty(), "found {damaged}");
        Ok(())
    }
}

fn table(backups: &[MetadataBackup], is_verified: bool) -> String {
    let columns = [
        Column::Left("ID", 38),
        Column::Left("STATE", 9),
        Column::Right("SIZE", 9),
        Column::Left("MADE BY", 7),
        Column::Left("MASTER KEY", 0),
    ];
    let row = |backup: &MetadataBackup| {
        let state = match backup.problem {
            Some(_) => "damaged",
            None if is_verified => "good",
            None => "complete",
        };
        let key = backup.master_key.clone().unwrap_or_else(|| "-".into());
        [
            backup.id.clone(),
            state.into(),
            render::size(backup.stored_bytes),
            backup.made_by.clone().unwrap_or_else(|| "none".into()),
            key,
        ]
    };
    render::table(columns, backups.iter().map(row))
}
