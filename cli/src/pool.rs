//! The commands `hedgerow pool ...`.

mod drives;
pub(crate) mod survey;

use std::path::Path;

use clap::{Args, Subcommand, ValueEnum};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{DriveState, Pool, PoolState};
use hedgerow_protocol::{Expectation, PoolChange, PoolSettings, Residence};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, printable};
use hedgerow_env::parse_byte_count;

/// `hedgerow pool ...`
#[derive(Subcommand, Debug)]
pub(crate) enum PoolCommand {
    /// List the pools, their drives, and the unused drives
    List {
        /// Only those of this node, by its name or id
        node: Option<String>,
    },
    /// List all drives of the nodes' servers, with model, serial number, SMART health and use
    Drives {
        /// Only those of this node, by its name or id
        node: Option<String>,
        /// Only drives that are unused or not mounted
        #[arg(long)]
        unused: bool,
    },
    /// Add a drive to a node that serves, raise the capacity of a pool, or open a failed pool anew
    /// on whatever is mounted there now
    Add {
        #[command(flatten)]
        pool: Named,
        /// The most that the pool takes of its drive, such as 7TiB. A new pool needs it
        #[arg(long, value_name = "SIZE", value_parser = parse_capacity)]
        capacity: Option<u64>,
        /// The kind of drive [default: flash if all other pools of the node are, else hdd]
        #[arg(long)]
        residence: Option<Device>,
        /// A directory on flash, below the node's data directory, for the journal of an HDD pool
        #[arg(long, value_name = "DIRECTORY")]
        journal_directory: Option<String>,
    },
    /// Move all data off a pool
    Drain {
        #[command(flatten)]
        pool: Named,
        /// Stop draining, so that the pool takes data again
        #[arg(long)]
        undo: bool,
        /// Show the progress until the pool is empty. Interrupting this does not stop the drain
        #[arg(long, conflicts_with = "undo")]
        wait: bool,
    },
    /// Close a pool that is drained or has failed, so that its drive can be unmounted. Its files stay.
    /// If the drive has the node's metadata, the node restarts with that on another drive
    Remove {
        #[command(flatten)]
        pool: Named,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    /// The node's name or id
    node: String,
    /// Where the drive is mounted or linked, below the node's data directory, such as pool-3
    directory: String,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum Device {
    Hdd,
    Flash,
}

fn parse_capacity(text: &str) -> Result<u64, String> {
    Ok(parse_byte_count(text)?.0)
}

/// Runs a pool command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: PoolCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            PoolCommand::List { node } => list(session, node.as_deref()).await,
            PoolCommand::Drives { node, unused } => {
                drives::list(session, node.as_deref(), unused).await
            }
            PoolCommand::Add {
                pool,
                capacity,
                residence,
                journal_directory,
            } => {
                let mut settings = PoolSettings::default();
                (settings.capacity_bytes, settings.journal_directory) =
                    (capacity, journal_directory);
                settings.residence = residence.map(|device| match device {
                    Device::Hdd => Residence::Hdd,
                    Device::Flash => Residence::Flash,
                });
                pool.add(session, settings).await
            }
            PoolCommand::Drain { pool, undo, .. } if undo => {
                pool.change(session, PoolChange::CancelDrain).await?;
                pool.show(session, "is not draining").await
            }
            PoolCommand::Drain { pool, wait, .. } => {
                pool.change(session, PoolChange::Drain).await?;
                match wait {
                    true => pool.follow_drain(session).await,
                    false => {
                        let text = "is draining; `hedgerow pool list` tells what is left";
                        pool.show(session, text).await
                    }
                }
            }
            PoolCommand::Remove { pool } => {
                let first_pool = pool.first_pool_on_drive(session).await;
                pool.change(session, PoolChange::Remove).await?;
                if let Some(former) = first_pool {
                    let restart = session.client.wait_for_takeover(&former);
                    let what = "the node restarts, with its metadata on another drive";
                    session.wait(what, restart).await?;
                }
                pool.print(session, None, "is removed; its drive can be unmounted");
                Ok(())
            }
        }
    })
}

async fn list(session: &Session, node: Option<&str>) -> anyhow::Result<()> {
    let (client, what) = (&session.client, "listing pools");
    let pools = match node {
        Some(node) => session.wait(what, client.pools_of(node)).await?,
        None => session.wait(what, client.status()).await?.pools,
    };
    // The pools are listed even if the drives cannot be.
    let mut inventory = session.wait(what, client.drives(node)).await;
    if let Ok(all) = &mut inventory {
        all.drives.retain(|drive| drive.state != DriveState::Other);
    }
    if session.options.json {
        let (drives, unreported) = inventory.ok().map(|it| (it.drives, it.unreported)).unzip();
        let body = json!({ "pools": pools, "drives": drives, "unreported": unreported });
        say!("{}", render::json(&body));
        return Ok(());
    }
    say!("{}", crate::status::pools(&pools));
    for pool in &pools {
        let note = pool.reason.clone().or_else(|| pool.suspect.clone());
        if let Some(note) = note.or_else(|| pool.draining.then(|| left(pool))) {
            let line = format!("{} of {}: {note}", pool.label(), pool.node);
            say!("{}", printable(&line));
        }
    }
    match inventory {
        Ok(all) => say!("\n{}", drives::text(&all)),
        Err(error) => say!("\ndrives are unknown: {}", printable(&error.to_string())),
    }
    Ok(())
}

/// What a draining pool still holds.
fn left(pool: &Pool) -> String {
    match pool.containers {
        None => "not every shard tells what is left".into(),
        Some(0) => "drained".into(),
        Some(left) => format!("draining, containers left: {left}"),
    }
}

/// A disk's copy moves to the kind of pool that the disk prefers, as soon as the node has one.
fn takeover_warning(added: &Pool, others: &[Pool]) -> Option<String> {
    let (kind, node) = (added.residence.name(), &added.node);
    let is_first = !others.is_empty() && others.iter().all(|it| it.residence != added.residence);
    is_first.then(|| {
        format!(
            "{} is the only {kind} pool of {node}, so it takes that node's data of all disks with \
             the residence {kind}",
            added.label()
        )
    })
}

impl Named {
    /// Says so if the directory is a pool already, since the same command grows or reopens one.
    async fn add(&self, session: &Session, settings: PoolSettings) -> anyhow::Result<()> {
        let listing = session.client.pools_of(&self.node);
        // The change itself reports a node that is unknown or down.
        let pools = session
            .wait("asking the node", listing)
            .await
            .unwrap_or_default();
        let former = pools.iter().find(|pool| pool.label() == self.directory);
        // A failed pool may open by itself meanwhile, which is what the command asks for.
        let is_failed = former.is_some_and(|pool| pool.state == PoolState::Failed);
        let is_listed = pools.iter().any(|pool| pool.etag.is_some());
        let client = session.client.expecting(match is_listed && !is_failed {
            true => Expectation::unchanged(former.and_then(|pool| pool.etag.as_deref())),
            false => Expectation::default(),
        });
        let adding = client.change_pool(&self.node, &self.directory, PoolChange::Add(settings));
        session.wait("asking the node", adding).await?;
        let asking = session.client.pool(&self.node, &self.directory);
        let pool = session.wait("asking the node", asking).await?;
        if former.is_none() {
            crate::confirm::warn(takeover_warning(&pool, &pools).as_slice());
        }
        let mut text = format!("serves, as {}", pool.residence.name());
        if let Some(former) = former.filter(|_| is_listed && !is_failed) {
            let [before, now] = [former, &pool].map(|it| render::size(Some(it.capacity_bytes)));
            let directory = &self.directory;
            crate::confirm::warn(&[format!("{directory} was a pool already, of {before}")]);
            if now != before {
                text = format!("{text}, now with {now}");
            }
        }
        self.print(session, Some(&pool), &text);
        Ok(())
    }

    async fn change(&self, session: &Session, change: PoolChange) -> anyhow::Result<()> {
        let changing = (session.client).change_pool(&self.node, &self.directory, change);
        Ok(session.wait("asking the node", changing).await?)
    }

    /// The node's first pool, if it is on this pool's drive.
    async fn first_pool_on_drive(&self, session: &Session) -> Option<Pool> {
        let is_here = |pool: &Pool| Path::new(pool.label()).starts_with(&self.directory);
        let pools = session.wait("asking the node", session.client.pools_of(&self.node));
        let mut pools = pools.await.ok()?.into_iter();
        pools.find(|pool| pool.system && is_here(pool))
    }

    async fn show(&self, session: &Session, text: &str) -> anyhow::Result<()> {
        let asking = session.client.pool(&self.node, &self.directory);
        let pool = session.wait("asking the node", asking).await?;
        self.print(session, Some(&pool), text);
        Ok(())
    }

    fn print(&self, session: &Session, pool: Option<&Pool>, text: &str) {
        let line = format!("pool {} of {} {text}", self.directory, self.node);
        match session.options.json {
            true => say!("{}", render::json(&json!({ "pool": pool }))),
            false => say!("{}", printable(&line)),
        }
    }

    async fn follow_drain(&self, session: &Session) -> anyhow::Result<()> {
        let (node, directory) = (&self.node, &self.directory);
        let on_progress = |left: u64, obstacle: Option<&str>| {
            if !session.options.json {
                let mut line = format!("draining {directory} of {node}, containers left: {left}");
                line.extend(obstacle.map(|why| format!("; some copies cannot move: {why}")));
                say!("{}", printable(&line));
            }
        };
        let waiting = (session.client).wait_until_pool_drained(node, directory, on_progress);
        self.print(session, Some(&waiting.await?), "is drained");
        Ok(())
    }
}
