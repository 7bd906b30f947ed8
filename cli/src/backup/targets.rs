//! The commands `hedgerow backup target ...`.

use clap::Subcommand;
use hedgerow_admin::BackupTarget;
use hedgerow_backup::Target;
use serde_json::json;

use super::location::Location;
use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column};

/// `hedgerow backup target ...`
#[derive(Subcommand, Debug)]
pub(crate) enum TargetCommand {
    /// Add a named target. The cluster stores its S3 keys. A directory is an absolute path that
    /// every node with the API must share
    Add {
        /// Its name: lower-case letters, digits, hyphens and dots
        name: String,
        #[command(flatten)]
        location: Location,
        /// Add it even if some proxy node cannot use it
        #[arg(long)]
        no_check: bool,
    },
    /// List the named targets
    List,
    /// Remove a named target. Its backups stay where they are
    Remove {
        /// Its name
        name: String,
    },
}

pub(super) async fn run(session: &Session, command: TargetCommand) -> anyhow::Result<()> {
    let client = &session.client;
    let (document, text) = match command {
        TargetCommand::Add {
            name,
            location,
            no_check,
        } => {
            let (url, s3) = location.parts()?;
            Target::new(&url, s3.clone()).map_err(super::failure)?;
            if !no_check {
                let checking = client.check_backup_target(name.clone(), url.clone(), s3.clone());
                for warning in session.wait("checking the target", checking).await? {
                    eprintln!("warning: {}", render::printable(&warning));
                }
            }
            let adding = client.add_backup_target(name, url, s3, None);
            let target = session.wait("adding the target", adding).await?;
            (json!({ "target": target }), table(&[target]))
        }
        TargetCommand::List => {
            let listing = client.backup_targets();
            let targets = session.wait("listing the targets", listing).await?;
            (json!({ "targets": targets }), table(&targets))
        }
        TargetCommand::Remove { name } => {
            let removing = client.remove_backup_target(&name);
            session.wait("removing the target", removing).await?;
            (json!({}), "done".to_owned())
        }
    };
    match session.options.json {
        true => say!("{}", render::json(&document)),
        false => say!("{text}"),
    }
    Ok(())
}

fn table(targets: &[BackupTarget]) -> String {
    let columns = ["NAME", "URL", "ENDPOINT", "REGION"].map(|name| Column::Left(name, 8));
    let row = |target: &BackupTarget| {
        let shown = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".into());
        let (name, url) = (target.name.clone(), target.url.clone());
        [name, url, shown(&target.endpoint), shown(&target.region)]
    };
    render::table(columns, targets.iter().map(row))
}
