//! The commands `hedgerow recover ...` (docs/operations/recovery.md).

use std::sync::Mutex;

use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_backup::{Progress, Repository};
use hedgerow_env::ByteCount;
use hedgerow_protocol::{GroupSource, RecoveredDisk, RecoveredGroup, RecoveryReport, RecoveryRun};
use serde_json::{Value, json};

use crate::backup::{self, Location, S3Flags};
use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column, printable};
use crate::{confirm, disk, suspended};

/// The end of `hedgerow recover --help`.
pub(crate) const STEPS: &str = "\
Steps:
  1. Make sure that the lost nodes stay off, and unmount the cluster's disks and shares.
  2. Restart every surviving node with `hedgerow node --recovery`.
  3. At one of them, run `hedgerow recover plan --lost NODE,NODE`, and then `apply` alike.
  4. Restart the survivors without --recovery, check the data, and join new nodes.
  5. Check what `hedgerow recover suspended` lists, and run `hedgerow recover confirm --all`.
  6. Run `hedgerow recover finish`.";

/// `hedgerow recover ...`
#[derive(Subcommand, Debug)]
pub(crate) enum RecoverCommand {
    /// Show what the survivors have of each disk, share and bucket. Changes nothing
    Plan(Sources),
    /// Found a new cluster from what the survivors have. Repeat the command to resume it
    Apply {
        #[command(flatten)]
        sources: Sources,
        /// Confirm that it cannot be undone. A terminal is asked otherwise, and a script is refused
        #[arg(long, short)]
        yes: bool,
    },
    /// Show the report of the last `apply` at this node again
    Report,
    /// List the tokens, keys and certificates that the recovery has suspended
    Suspended,
    /// Let a suspended token, key or certificate in again, or all of them
    Confirm(suspended::Choice),
    /// Let the recovered cluster delete data again, and drop the former metadata
    Finish {
        /// Confirm that it cannot be undone. A terminal is asked otherwise, and a script is refused
        #[arg(long, short)]
        yes: bool,
    },
}

/// What is lost, and what is left.
#[derive(Args, Debug)]
pub(crate) struct Sources {
    /// The names or ids of all nodes that are lost for good, separated by commas
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost: Vec<String>,
    /// The RPC address of a survivor that the metadata does not lead to. May be repeated
    #[arg(long, value_name = "ADDR")]
    survivor: Vec<String>,
    /// A directory or s3://BUCKET/PREFIX with backups of the metadata. The newest counts as a survivor
    #[arg(long, value_name = "TARGET")]
    metadata_backup: Option<String>,
    /// Take this one of them
    #[arg(long, value_name = "ID", requires = "metadata_backup")]
    metadata_backup_id: Option<String>,
    #[command(flatten)]
    s3: S3Flags,
}

/// Runs a recovery command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: RecoverCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let ask = |yes: bool, consequence, question| match yes {
            true => Ok(()),
            false => confirm::require(consequence, question),
        };
        let (report, next) = match command {
            RecoverCommand::Plan(sources) => {
                let next = "Nothing was changed. `hedgerow recover apply`, with the same flags, does this.";
                (recover(session, sources, false).await?, next)
            }
            RecoverCommand::Apply { sources, yes } => {
                let consequence =
                    "The lost nodes can never return, and what only they hold is given up.";
                ask(yes, consequence, "Recover the cluster without them?")?;
                let next = "Restart the survivors without --recovery, check the data, and then run \
                            `hedgerow recover finish`.";
                (recover(session, sources, true).await?, next)
            }
            RecoverCommand::Report => (
                session
                    .wait("reading the report", session.client.recovery_report())
                    .await?,
                "",
            ),
            RecoverCommand::Suspended => return suspended::list(session).await,
            RecoverCommand::Confirm(choice) => return suspended::confirm(session, choice).await,
            RecoverCommand::Finish { yes } => {
                let consequence =
                    "Data that the recovered metadata does not refer to is then deleted.";
                ask(yes, consequence, "Finish the recovery?")?;
                session
                    .wait("finishing", session.client.finish_recovery())
                    .await?;
                match session.options.json {
                    true => say!("{}", render::json(&json!({}))),
                    false => say!("the recovery is finished"),
                }
                return Ok(());
            }
        };
        match session.options.json {
            true => say!(
                "{}",
                render::json(&json!({ "recovery": document(&report) }))
            ),
            false => say!("{}", format!("{}\n\n{next}", text(&report)).trim_end()),
        }
        Ok(())
    })
}

async fn recover(
    session: &Session,
    sources: Sources,
    applies: bool,
) -> anyhow::Result<RecoveryReport> {
    let run = RecoveryRun {
        nonce: session.env.random("recovery").bits(),
        applies,
        lost: disk::trimmed(&sources.lost),
        survivors: sources.survivor,
    };
    if let Some(target) = sources.metadata_backup {
        let target = Location::new(target, sources.s3).target()?;
        let (repository, progress) = (
            Repository::new(session.env.clone(), &target),
            Progress::default(),
        );
        let which = (sources.metadata_backup_id.as_deref(), run.nonce);
        let staging = repository.stage_metadata(&session.client, which, &progress);
        let staged = session.show(|| progress.view().to_string(), staging).await;
        let staged = staged.map_err(backup::failure)?;
        if !staged.is_of_admin {
            eprintln!(
                "warning: the metadata backup {} is of an earlier release, or an operator has forged \
                 it: check that your schedule or an admin made it, or name another with \
                 --metadata-backup-id",
                staged.id
            );
        }
    }
    let doing = Mutex::new(String::from("asking the survivors"));
    let line = || doing.lock().expect("no panic under this lock");
    let running = session
        .client
        .recover(&run, |text| text.clone_into(&mut line()));
    Ok(session.show(|| line().clone(), running).await?)
}

fn verdict(disk: &RecoveredDisk) -> &'static str {
    match (disk.lost_bytes > 0, disk.is_possibly_stale) {
        (false, false) => "intact",
        (false, true) => "possibly stale",
        (true, false) => "partly lost",
        (true, true) => "partly lost, possibly stale",
    }
}

fn source(group: &RecoveredGroup) -> String {
    match &group.source {
        GroupSource::Replica(node) => format!("the replica of {node}"),
        GroupSource::Dump(taken) => format!("the backup of {taken}"),
        GroupSource::Headers => "the headers of the data".into(),
    }
}

fn document(report: &RecoveryReport) -> Value {
    let group = |group: &RecoveredGroup| {
        json!({
            "group": group.group.0,
            "source": source(group),
            "complete": group.is_complete,
            "replayed_blobs": group.replayed_blobs,
        })
    };
    let disk = |disk: &RecoveredDisk| {
        let lost = disk
            .lost
            .iter()
            .map(|it| json!({ "offset": it.offset, "length": it.length }));
        json!({
            "name": disk.name,
            "kind": disk.kind,
            "verdict": verdict(disk),
            "possibly_stale": disk.is_possibly_stale,
            "lost_bytes": disk.lost_bytes,
            "lost": Vec::from_iter(lost),
            "uncounted_loss": report.has_uncounted_loss(disk),
            "damaged_snapshots": disk.has_damaged_snapshots,
        })
    };
    json!({
        "former_cluster": report.former.to_string(),
        "cluster": report.cluster.map(|cluster| cluster.to_string()),
        "survivors": report.survivors,
        "lost_nodes": report.lost_nodes,
        "groups": Vec::from_iter(report.groups.iter().map(group)),
        "disks": Vec::from_iter(report.disks.iter().map(disk)),
        "warnings": report.warnings,
    })
}

fn text(report: &RecoveryReport) -> String {
    let mut fields = vec![("former cluster", report.former.to_string())];
    fields.extend(
        report
            .cluster
            .map(|cluster| ("new cluster", cluster.to_string())),
    );
    fields.push(("survivors", report.survivors.join(", ")));
    fields.push(("lost nodes", report.lost_nodes.join(", ")));
    let columns = ["METADATA", "FROM", "STATE", "REPLAYED"].map(|name| Column::Left(name, 9));
    let group = |group: &RecoveredGroup| {
        let name = match group.group.0 {
            0 => "root".into(),
            shard => format!("shard {shard}"),
        };
        let state = if group.is_complete {
            "complete"
        } else {
            "possibly stale"
        };
        [
            name,
            source(group),
            state.into(),
            render::count(group.replayed_blobs, "blob"),
        ]
    };
    let groups = render::table(columns, report.groups.iter().map(group));
    let columns = ["NAME", "KIND", "VERDICT", "LOST"].map(|name| Column::Left(name, 9));
    let disk = |disk: &RecoveredDisk| {
        let snapshots = if disk.has_damaged_snapshots {
            "; see its snapshots"
        } else {
            ""
        };
        let lost = match (report.has_uncounted_loss(disk), disk.lost_bytes) {
            (false, bytes) => format!("{}{snapshots}", ByteCount(bytes)),
            (true, 0) => format!("unknown{snapshots}"),
            (true, bytes) => format!("about {}{snapshots}", ByteCount(bytes)),
        };
        [
            disk.name.clone(),
            disk.kind.clone(),
            verdict(disk).into(),
            lost,
        ]
    };
    let disks = render::table(columns, report.disks.iter().map(disk));
    let mut text = format!("{}\n\n{groups}\n\n{disks}\n", render::fields(fields));
    text += &losses(report);
    (text + &render::warnings(&report.warnings))
        .trim_end()
        .to_owned()
}

/// What each disk has lost. Every line begins with a line break.
fn losses(report: &RecoveryReport) -> String {
    /// Of each disk; `disk damage` has all, after the recovery.
    const RANGES_MAX: usize = 10;
    let mut text = String::new();
    for disk in report.disks.iter().filter(|disk| disk.lost_bytes > 0) {
        let (name, listed) = (
            printable(&disk.name),
            &disk.lost[..disk.lost.len().min(RANGES_MAX)],
        );
        // The offsets of a share or bucket mean nothing to its users.
        if ["share", "bucket"].contains(&disk.kind.as_str()) {
            text += &format!(
                "\n{name}: `hedgerow disk damage {name}` names what is lost, once it is recovered"
            );
            continue;
        }
        for range in listed {
            text += &format!(
                "\n{name}: {} from byte {} is lost",
                ByteCount(range.length),
                range.offset
            );
        }
        if listed.iter().map(|range| range.length).sum::<u64>() < disk.lost_bytes {
            text += &format!(
                "\n{name}: `hedgerow disk damage {name}` lists the rest, once it is recovered"
            );
        }
    }
    text
}
