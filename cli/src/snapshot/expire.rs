//! `hedgerow snapshot expire`: applies tiers of retention to a disk's snapshots, once.
//!
//! Invariant: it deletes no snapshot with a hold, never the newest that it considers, and none
//! that was taken by hand unless a prefix names it.

use clap::{ArgGroup, Args};
use hedgerow_admin::{AdminError, ErrorCode, RetentionTiers, Snapshot};
use hedgerow_env::WallTime;
use hedgerow_protocol::KeepTiers;
use serde_json::json;

use crate::client::Session;
use crate::confirm;
use crate::keep_flags::TierFlags;
use crate::out::say;
use crate::render::{self, printable};

/// `hedgerow snapshot expire`
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keep").required(true).multiple(true).args(TierFlags::IDS)))]
pub(crate) struct ExpireSnapshots {
    /// The disk's name
    disk: String,
    /// Keep this many of the newest
    #[arg(long, value_name = "N", group = "keep", value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: Option<u32>,
    #[command(flatten)]
    tiers: TierFlags,
    /// Consider the snapshots whose names begin with this [default: those of the disk's schedule]
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Only say which would be deleted, and why each other stays
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation (only a terminal is asked)
    #[arg(long, short)]
    yes: bool,
}

/// Why each of `snapshots` stays, newest first. One without a reason goes.
fn reasons(snapshots: &[&Snapshot], keep_last: u32, tiers: RetentionTiers) -> Vec<Vec<String>> {
    let times = Vec::from_iter(snapshots.iter().map(|it| WallTime(it.created_ms)));
    let verdicts = KeepTiers::from(tiers).select(&times);
    let reasons = snapshots
        .iter()
        .zip(verdicts)
        .zip(0..)
        .map(|((snapshot, by), age)| {
            let last = (age < keep_last).then(|| "last".to_owned());
            let holds = snapshot.holds.iter().map(|hold| format!("held by {hold}"));
            last.into_iter().chain(by.reasons()).chain(holds).collect()
        });
    reasons.collect()
}

/// The scheduled snapshots that stay only for their tiers, and that `tiers` would not keep.
pub(crate) fn released_by(snapshots: &[Snapshot], tiers: RetentionTiers) -> Vec<&str> {
    let own = Vec::from_iter(snapshots.iter().rev().filter(|it| it.scheduled));
    let verdicts = own.iter().zip(reasons(&own, 1, tiers));
    let released = verdicts.filter(|(it, reasons)| reasons.is_empty() && !it.kept_by.is_empty());
    released.rev().map(|(it, _)| it.name.as_str()).collect()
}

pub(super) async fn run(session: &Session, options: ExpireSnapshots) -> anyhow::Result<()> {
    let (client, disk, dry_run) = (&session.client, &options.disk, options.dry_run);
    if options.keep_last.is_none() && options.tiers.tiers().is_empty() {
        let text = "say how many snapshots to keep: every count is 0";
        anyhow::bail!(AdminError::new(ErrorCode::Invalid, text));
    }
    let all = (session.wait("listing snapshots", client.list_snapshots(disk, false))).await?;
    let is_considered = |snapshot: &&Snapshot| match &options.prefix {
        Some(prefix) => snapshot.name.starts_with(prefix),
        None => snapshot.scheduled,
    };
    let considered = Vec::from_iter(all.iter().rev().filter(is_considered));
    let verdicts = reasons(
        &considered,
        options.keep_last.unwrap_or(1),
        options.tiers.tiers(),
    );
    let verdicts = Vec::from_iter(considered.iter().zip(verdicts).rev());
    let (gone, kept): (Vec<_>, Vec<_>) = verdicts.iter().partition(|it| it.1.is_empty());
    let count = render::count(gone.len() as u64, "snapshot");
    if !dry_run && !options.yes && !gone.is_empty() && confirm::is_interactive() {
        let consequence = "A deleted snapshot cannot be restored. --dry-run lists them.";
        confirm::ask(consequence, &format!("Delete {count} of {disk}?"))?;
    }
    for (snapshot, reasons) in &verdicts {
        let name = printable(&snapshot.name);
        if reasons.is_empty() && !dry_run {
            let deleting = client.delete_snapshot(snapshot, false);
            session.wait("deleting snapshots", deleting).await?;
        }
        match (reasons.is_empty(), dry_run) {
            _ if session.options.json => {}
            (true, true) => say!("delete  {name}"),
            (true, false) => say!("deleted {name}"),
            (false, true) => say!("keep    {name}  {}", printable(&reasons.join(", "))),
            (false, false) => {}
        }
    }
    if session.options.json {
        let deleted = Vec::from_iter(gone.iter().map(|it| &it.0.name));
        let kept = Vec::from_iter(
            kept.iter()
                .map(|it| json!({"name": it.0.name, "reasons": it.1})),
        );
        let document = json!({ "deleted": deleted, "kept": kept, "dry_run": dry_run });
        say!("{}", render::json(&document));
        return Ok(());
    }
    let verb = if dry_run { "would delete" } else { "deleted" };
    match (all.len() - considered.len(), &options.prefix) {
        (0, _) => say!("{verb} {count}"),
        (others, Some(_)) => say!("{verb} {count}; {others} with other names stay"),
        (others, None) => {
            say!("{verb} {count}; {others} that no schedule took stay (see --prefix)")
        }
    }
    Ok(())
}
