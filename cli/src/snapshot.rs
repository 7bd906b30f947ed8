//! The commands `hedgerow snapshot ...`.
//!
//! Invariant: a snapshot is looked up by name once, and the change names it by its id. What a
//! person confirms is therefore the snapshot that is deleted or reverted to.

mod diff;
mod expire;
mod names;
mod text;

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, ErrorCode, NewSnapshot, Snapshot, TaskKind};
use serde_json::json;

pub(crate) use self::expire::released_by;
use self::names::SnapshotName;
pub(crate) use self::names::Source;
use crate::client::Session;
use crate::out::say;
use crate::{confirm, disk, duration, render, task};

/// The name of a hold, unless one is given.
const HOLD_DEFAULT: &str = "operator";

/// `hedgerow snapshot ...`
#[derive(Subcommand, Debug)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot of a disk, or of several at one instant. They may be in use
    Create(CreateSnapshot),
    /// List a disk's snapshots, oldest first, with the space that each alone holds
    List {
        /// The disk's name
        disk: String,
        /// Do not measure their space, which reads the disk's whole map
        #[arg(long)]
        no_space: bool,
    },
    /// Show one snapshot
    Show(SnapshotName),
    /// Delete a snapshot, and free what it alone holds. Its clones keep their data
    Delete {
        #[command(flatten)]
        snapshot: SnapshotName,
        /// Also if it has holds
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete a disk's old snapshots now, except those that a flag selects and those with holds
    Expire(expire::ExpireSnapshots),
    /// Give a detached disk the contents of one of its snapshots. It first takes a snapshot that
    /// undoes this, and expires like the trash. Interrupting this does not stop the revert
    Revert {
        #[command(flatten)]
        snapshot: SnapshotName,
        /// Take no snapshot first: what was written since the newest one is lost
        #[arg(long)]
        no_undo: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// List the byte ranges that differ between two snapshots, or that hold data in one
    Diff(diff::DiffSnapshots),
    /// Keep a snapshot from expiring, and from being deleted without --force
    Hold(Hold),
    /// Remove a hold
    Release {
        #[command(flatten)]
        hold: Hold,
        /// Confirm the release of an expired snapshot's last hold, which deletes the snapshot
        #[arg(long, short)]
        yes: bool,
    },
    /// Serve a snapshot as a read-only disk, until `disk delete` deletes that disk
    Export {
        #[command(flatten)]
        snapshot: SnapshotName,
        #[command(flatten)]
        export: Box<disk::ExportFlags>,
    },
}

/// `hedgerow snapshot create`
#[derive(Args, Debug)]
#[command(override_usage = "hedgerow snapshot create [OPTIONS] <DISK>... <NAME>")]
pub(crate) struct CreateSnapshot {
    /// Up to 64 disks and then the snapshot's name, or DISK@NAME. A name has 1 to 128 letters,
    /// digits, hyphens, underscores, dots and colons
    #[arg(value_name = "DISK... NAME", required = true)]
    words: Vec<String>,
    /// Free text that `snapshot list` prints
    #[arg(long, default_value = "")]
    description: String,
    /// Delete the snapshot after this time, such as 12h, 7d, 2w or 6mo [default: never]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_retention)]
    keep: Option<Duration>,
}

/// `hedgerow snapshot hold` and `release`
#[derive(Args, Debug)]
pub(crate) struct Hold {
    #[command(flatten)]
    snapshot: SnapshotName,
    /// The hold's name. A snapshot can have several holds
    #[arg(long, value_name = "HOLDER", default_value = HOLD_DEFAULT)]
    by: String,
}

/// Runs a snapshot command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: SnapshotCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            SnapshotCommand::Create(options) => create(session, options).await?,
            SnapshotCommand::List { disk, no_space } => {
                let listing = client.list_snapshots(&disk, !no_space);
                let snapshots = session.wait("listing snapshots", listing).await?;
                match session.options.json {
                    true => say!("{}", render::json(&json!({ "snapshots": snapshots }))),
                    false => {
                        let size_bytes = snapshots.first().map_or(0, |first| first.size_bytes);
                        let is_bucket = crate::disk::is_bucket(session, &disk, size_bytes).await;
                        say!("{}", text::table(&snapshots, is_bucket));
                    }
                }
            }
            SnapshotCommand::Show(snapshot) => {
                let (disk, name) = snapshot.split()?;
                let showing = client.show_snapshot(disk, name);
                let snapshot = session.wait("measuring the snapshot", showing).await?;
                let is_bucket =
                    crate::disk::is_bucket(session, &snapshot.disk, snapshot.size_bytes);
                print(
                    session,
                    &snapshot,
                    &text::details(&snapshot, is_bucket.await),
                );
            }
            SnapshotCommand::Delete {
                snapshot,
                force,
                yes,
            } => delete(session, &snapshot, force, yes).await?,
            SnapshotCommand::Revert {
                snapshot,
                no_undo,
                yes,
            } => revert(session, &snapshot, !no_undo, yes).await?,
            SnapshotCommand::Expire(options) => expire::run(session, options).await?,
            SnapshotCommand::Diff(options) => diff::run(session, &options).await?,
            SnapshotCommand::Hold(hold) => add_hold(session, &hold).await?,
            SnapshotCommand::Release { hold, yes } => release(session, &hold, yes).await?,
            SnapshotCommand::Export { snapshot, export } => {
                let (disk, name) = snapshot.split()?;
                disk::export_snapshot(session, disk, name, *export).await?;
            }
        }
        Ok(())
    })
}

async fn create(session: &Session, options: CreateSnapshot) -> anyhow::Result<()> {
    let (disks, name) = names::group(&options.words)?;
    let new = NewSnapshot {
        name,
        description: options.description,
        keep_seconds: options.keep.map(|keep| keep.as_secs()),
    };
    let creating = session.client.create_snapshots(disks, new, None);
    let snapshots = session.wait("taking the snapshot", creating).await?;
    if session.options.json {
        say!("{}", render::json(&json!({ "snapshots": snapshots })));
    } else {
        snapshots
            .iter()
            .for_each(|one| say!("{}", text::created(one)));
    }
    Ok(())
}

async fn delete(
    session: &Session,
    name: &SnapshotName,
    force: bool,
    yes: bool,
) -> anyhow::Result<()> {
    let (disk, name) = name.split()?;
    let snapshot = find(session, disk, name).await?;
    let label = snapshot.label();
    // The root enforces the holds too, but cannot name the flags.
    if let Some(hold) = snapshot.holds.first().filter(|_| !force) {
        let release = format!("snapshot release {label} --by {hold}");
        let message = format!(
            "{label} is held by {}: run `{}`, or add --force",
            snapshot.holds.join(", "),
            session.options.command_line(&release)
        );
        bail!(AdminError::new(ErrorCode::Protected, message));
    }
    if !yes && confirm::is_interactive() {
        let question = format!("Delete {label}?");
        confirm::ask(&text::delete_consequence(&snapshot), &question)?;
    }
    let deleting = session.client.delete_snapshot(&snapshot, force);
    session.wait("deleting the snapshot", deleting).await?;
    print(
        session,
        &snapshot,
        &format!("deleted {}", render::printable(&label)),
    );
    Ok(())
}

async fn revert(
    session: &Session,
    name: &SnapshotName,
    takes_undo: bool,
    yes: bool,
) -> anyhow::Result<()> {
    let (client, (disk, name)) = (&session.client, name.split()?);
    let snapshot = find(session, disk, name).await?;
    let looking = client.revert_warnings(&snapshot);
    let warnings = session.wait("looking for locks", looking).await;
    if !yes && confirm::is_interactive() {
        let question = format!("Revert {disk}?");
        let consequence = text::revert_consequence(&snapshot, takes_undo);
        confirm::ask_warned(&warnings, &consequence, &question)?;
    }
    let begun = session
        .wait("reverting", client.revert_with(&snapshot, None, takes_undo))
        .await?;
    if begun.reverting {
        task::follow_newest(session, TaskKind::Revert, disk).await?;
    }
    // Only the first answer says what the revert does to a bucket's grants, and what undoes it.
    let (notes, undo) = (begun.warnings.clone(), begun.undo_snapshot.clone());
    let waiting = client.wait_for_disk(begun, |now| !now.reverting);
    let mut details = session.wait("reverting", waiting).await?;
    details.warnings.retain(|warning| !notes.contains(warning));
    details.warnings.extend(notes);
    details.undo_snapshot = undo;
    if session.options.json {
        let document = json!({ "disk": details, "snapshot": snapshot, "warnings": warnings });
        say!("{}", render::json(&document));
    } else {
        say!(
            "{}",
            render::printable(&format!("reverted {disk} to {}", snapshot.label()))
        );
        if let Some(undo) = &details.undo_snapshot {
            let command = (session.options).command_line(&format!("snapshot revert {disk}@{undo}"));
            say!("{}", render::printable(&format!("`{command}` undoes this")));
        }
        details
            .warnings
            .retain(|warning| !warnings.contains(warning));
        confirm::warn(&warnings);
        disk::print_refusals(&session.options, &details);
    }
    Ok(())
}

async fn add_hold(session: &Session, hold: &Hold) -> anyhow::Result<()> {
    let (disk, name) = hold.snapshot.split()?;
    let before = find(session, disk, name).await?;
    let changing = session.client.set_hold(&before, &hold.by, true);
    let after = session.wait("changing the holds", changing).await?;
    print(session, &after, &text::holds(&after));
    Ok(())
}

async fn release(session: &Session, hold: &Hold, yes: bool) -> anyhow::Result<()> {
    let (disk, name) = hold.snapshot.split()?;
    let before = find(session, disk, name).await?;
    if !yes && let Some(consequence) = session.client.release_consequence(&before, &hold.by) {
        confirm::require(&consequence, "Release it?")?;
    }
    let changing = session.client.set_hold(&before, &hold.by, false);
    let after = session.wait("changing the holds", changing).await?;
    if !before.holds.contains(&hold.by) && !session.options.json {
        let warning = format!("{} had no hold called {}", before.label(), hold.by);
        eprintln!("{}", render::warnings(&[warning]).trim_start());
    }
    print(session, &after, &text::holds(&after));
    Ok(())
}

/// The snapshot of this name, without its space.
pub(crate) async fn find(
    session: &Session,
    disk: &str,
    name: &str,
) -> Result<Snapshot, AdminError> {
    let finding = session.client.find_snapshot(disk, name);
    session.wait("looking up the snapshot", finding).await
}

fn print(session: &Session, snapshot: &Snapshot, text: &str) {
    match session.options.json {
        true => say!("{}", render::json(&json!({ "snapshot": snapshot }))),
        false => say!("{text}"),
    }
}
