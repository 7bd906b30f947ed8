//! The command `hedgerow scrub`.
//!
//! Invariant: the report is printed whatever the exit code.

use std::cell::RefCell;

use anyhow::bail;
use clap::Args;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Scrub, ScrubCounts, ScrubState, ScrubbedMetadata, ScrubbedPool};
use hedgerow_env::ByteCount;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable};

/// `hedgerow scrub`
#[derive(Args, Debug)]
pub(crate) struct ScrubOptions {
    /// Only this node's pools: its name or id
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Start the scrub and return
    #[arg(long)]
    no_wait: bool,
    /// Show the running or last scrub; start nothing
    #[arg(long, conflicts_with = "no_wait")]
    status: bool,
}

/// Starts or shows a scrub. Fails if damage remains, or a pool or a node's metadata was not checked.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    options: ScrubOptions,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, node) = (&session.client, options.node.as_deref());
        let scrub = if options.status {
            let reading = client.scrub_status(node);
            session.wait("reading the scrub", reading).await?
        } else {
            let starting = client.start_scrub(node);
            let started = session.wait("starting the scrub", starting).await?;
            if options.no_wait {
                started.report()
            } else {
                let line = RefCell::new(String::new());
                let observe = |scrub: &Scrub| drop(line.replace(progress(&scrub.counts)));
                let waiting = client.wait_for_scrub(started, observe);
                session.show(|| line.borrow().clone(), waiting).await?
            }
        };
        if session.options.json {
            say!("{}", render::json(&scrub));
        } else {
            say!("{}", text(&scrub));
            if scrub.running && !options.status {
                say!(
                    "follow it: {}",
                    session.options.command_line("scrub --status")
                );
            }
        }
        // Before the first scrub there is no result to judge.
        if options.status && !has_begun(&scrub) {
            return Ok(());
        }
        let of_metadata: u64 = scrub.metadata.iter().map(|it| it.unrepaired).sum();
        match (
            scrub.counts.unrepaired,
            scrub.not_checked + scrub.metadata_not_checked,
        ) {
            (0, 0) => Ok(()),
            (0, _) => bail!("the scrub is incomplete: {}", not_checked(&scrub)),
            (unrepaired, _) if of_metadata > 0 => bail!(
                "damaged copies that could not be repaired: {unrepaired}, {of_metadata} of them of \
                 metadata. Stop no node, and see `hedgerow status`"
            ),
            (unrepaired, _) => bail!(
                "damaged copies that could not be repaired: {unrepaired}. No sound copy could be \
                 fetched or stored; the repair is retried in the background. `hedgerow disk damage` lists \
                 the data that cannot be read"
            ),
        }
    })
}

fn has_begun(scrub: &Scrub) -> bool {
    scrub.pools.iter().any(|pool| pool.started.is_some())
}

fn not_checked(scrub: &Scrub) -> String {
    let pools = scrub.pools.iter();
    let pools = pools.filter(|pool| pool.state == ScrubState::NotChecked);
    let mut nodes: Vec<String> = pools.map(|pool| printable(&pool.node)).collect();
    let metadata = scrub.metadata.iter().filter(|it| it.reason.is_some());
    nodes.extend(metadata.map(|it| printable(&it.node)));
    nodes.sort();
    nodes.dedup();
    format!("not everything on {} was checked", nodes.join(", "))
}

fn progress(counts: &ScrubCounts) -> String {
    let percent = (counts.blobs_checked * 100).checked_div(counts.blobs_total);
    let percent = percent.unwrap_or(0).min(100);
    format!("scrubbing: {percent}%, {}", findings(counts))
}

fn findings(counts: &ScrubCounts) -> String {
    format!(
        "{} checked, {} damaged, {} repaired, {} not repaired",
        ByteCount(counts.bytes_checked),
        counts.damaged,
        counts.repaired,
        counts.unrepaired
    )
}

fn text(scrub: &Scrub) -> String {
    let columns = [
        Left("NODE", 9),
        Left("POOL", 9),
        Left("STATE", 11),
        Right("CHECKED", 10),
        Right("BLOBS", 8),
        Right("DAMAGED", 8),
        Right("REPAIRED", 9),
        Right("UNREPAIRED", 11),
    ];
    let table = render::table(columns, scrub.pools.iter().map(row));
    let mut warnings: Vec<String> = scrub.pools.iter().flat_map(warnings).collect();
    warnings.extend(
        scrub
            .metadata
            .iter()
            .flat_map(|it| metadata_warnings(it, scrub)),
    );
    let columns = [
        Left("NODE", 9),
        Left("METADATA", 11),
        Right("CHECKED", 10),
        Right("REPLICAS", 9),
        Right("DAMAGED", 8),
        Right("REPAIRED", 9),
        Right("UNREPAIRED", 11),
    ];
    let metadata = render::table(columns, scrub.metadata.iter().map(metadata_row));
    let started = scrub.pools.iter().filter_map(|pool| pool.started.as_ref());
    let summary = match (started.min(), scrub.running) {
        (None, _) => "no scrub to report".to_owned(),
        (Some(_), true) => progress(&scrub.counts),
        (Some(started), false) => format!("scrub of {started}: {}", findings(&scrub.counts)),
    };
    format!(
        "{table}\n\n{metadata}\n{}\n{summary}",
        render::warnings(&warnings)
    )
}

fn row(pool: &ScrubbedPool) -> [String; 8] {
    let figure = |of: fn(ScrubCounts) -> String| pool.counts.map_or("-".into(), of);
    [
        pool.node.clone(),
        pool.directory.as_deref().unwrap_or("-").to_owned(),
        render::word(pool.state).replace('_', " "),
        figure(|counts| ByteCount(counts.bytes_checked).to_string()),
        figure(|counts| counts.blobs_checked.to_string()),
        figure(|counts| counts.damaged.to_string()),
        figure(|counts| counts.repaired.to_string()),
        figure(|counts| counts.unrepaired.to_string()),
    ]
}

fn warnings(pool: &ScrubbedPool) -> Vec<String> {
    let place = match pool.directory.as_deref() {
        Some(name) => format!("{name} of {}", pool.node),
        None => pool.node.clone(),
    };
    let reason = pool.reason.iter();
    let reason = reason.map(|reason| format!("{place} was not checked: {reason}"));
    let blobs = pool.unrepaired_blobs.iter();
    let blobs = blobs.map(|blob| format!("{place} still has a damaged copy of {blob}"));
    reason.chain(blobs).collect()
}

fn metadata_row(metadata: &ScrubbedMetadata) -> [String; 7] {
    let figure = |text: String| metadata.reason.as_ref().map_or(text, |_| "-".into());
    [
        metadata.node.clone(),
        render::word(metadata.state).replace('_', " "),
        figure(ByteCount(metadata.bytes_checked).to_string()),
        figure(metadata.replicas_checked.to_string()),
        figure(metadata.damaged.to_string()),
        figure(metadata.repaired.to_string()),
        figure(metadata.unrepaired.to_string()),
    ]
}

/// Leaves out a reason that the node's pools have given already.
fn metadata_warnings(metadata: &ScrubbedMetadata, scrub: &Scrub) -> Vec<String> {
    let node = &metadata.node;
    let is_same =
        |pool: &ScrubbedPool| pool.node_id == metadata.node_id && pool.reason == metadata.reason;
    let reason = metadata
        .reason
        .iter()
        .filter(|_| !scrub.pools.iter().any(is_same));
    let reason = reason.map(|reason| format!("the metadata of {node} was not checked: {reason}"));
    let parts = metadata.unrepaired_parts.iter();
    let parts = parts.map(|part| format!("{part} on {node} is still damaged, or does not run"));
    reason.chain(parts).collect()
}
