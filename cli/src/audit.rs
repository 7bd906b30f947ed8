//! The command `hedgerow audit`.

use clap::Args;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AuditEntry, AuditFilter};

use crate::client::Session;
use crate::out::say;
use crate::render;
use crate::render::Column::{Left, Right};

/// `hedgerow audit`
#[derive(Args, Debug)]
pub(crate) struct AuditOptions {
    /// Only the entries of this token or credential
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Only the entries on the disk, node or other object of this name
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    /// Only the entries of this action, such as disk.delete, or of one half of it: disk, delete
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// How many entries to show, up to 500
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=500))]
    limit: u32,
    /// Only entries older than the one with this id
    #[arg(long, value_name = "ID")]
    before: Option<u64>,
}

/// Prints a page of the audit log.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    options: AuditOptions,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let filter = AuditFilter {
            before: options.before,
            limit: Some(options.limit),
            actor: options.actor,
            target: options.target,
            action: options.action,
        };
        let reading = session.client.audit(&filter);
        let page = session.wait("reading the audit log", reading).await?;
        if session.options.json {
            say!("{}", render::json(&page));
            return Ok(());
        }
        if page.entries.is_empty() {
            match filter.actor.or(filter.target).or(filter.action) {
                Some(_) => say!("no audit entry matches; names and actions must match in full"),
                None => say!("no audit entries"),
            }
            return Ok(());
        }
        let columns = [
            Right("ID", 4),
            Left("TIME", 24),
            Left("ACTOR", 10),
            Left("FROM", 10),
            Left("ACTION", 12),
            Left("TARGET", 8),
            Left("OUTCOME", 9),
            Left("DETAILS", 7),
        ];
        say!("{}", render::table(columns, page.entries.iter().map(row)));
        if let Some(before) = page.next_before {
            say!("for older entries, add `--before {before}`");
        }
        Ok(())
    })
}

fn row(entry: &AuditEntry) -> [String; 8] {
    let or_dash = |text: &Option<String>| text.as_deref().unwrap_or("-").to_owned();
    let details = match &entry.reason {
        Some(reason) => format!("{} ({reason})", entry.parameters),
        None => entry.parameters.clone(),
    };
    [
        entry.id.to_string(),
        entry.time.clone(),
        entry.actor.clone(),
        or_dash(&entry.source),
        entry.action.clone(),
        or_dash(&entry.target),
        entry.outcome.to_string(),
        details.trim_start().to_owned(),
    ]
}
