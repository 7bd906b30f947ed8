//! `hedgerow disk list`.
//!
//! Invariant: without a flag it needs only requests that every release knows.

use std::collections::BTreeSet;

use clap::Args;
use hedgerow_admin::{AdminError, Disk, DiskDetails, DiskFilter, ErrorCode};
use serde_json::json;

use super::text;
use crate::client::Session;
use crate::out::say;
use crate::render;

const ACTIVITY: &str = "listing disks";

/// `hedgerow disk list`
#[derive(Args, Debug)]
pub(crate) struct ListDisks {
    /// Only the disks of this tenant
    #[arg(long)]
    tenant: Option<String>,
    /// Only disks whose names contain this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Show usage, tenant, class, access rules and limits instead of policy and URLs
    #[arg(long, short)]
    long: bool,
}

pub(super) async fn run(session: &Session, options: ListDisks) -> anyhow::Result<()> {
    let is_filtered = options.tenant.is_some() || options.search.is_some();
    let (client, is_json) = (&session.client, session.options.json);
    let whole = if is_filtered {
        None
    } else if is_json || options.long {
        unless_too_long(session.wait(ACTIVITY, client.show_disks()).await)?
    } else {
        match unless_too_long(session.wait(ACTIVITY, client.list_disks()).await)? {
            // Only the details tell a bucket from a disk of its size.
            Some(disks) if disks.iter().any(Disk::may_be_bucket) => {
                unless_too_long(session.wait(ACTIVITY, client.show_disks()).await)?
            }
            Some(disks) => {
                say!("{}", text::table(&disks));
                note_mirrors(session, disks.iter().map(|it| &*it.name).collect()).await;
                return Ok(());
            }
            None => None,
        }
    };
    let disks = match whole {
        Some(disks) => disks,
        None => {
            let filter = DiskFilter {
                search: options.search,
                tenant: options.tenant,
                ..DiskFilter::default()
            };
            session.wait(ACTIVITY, all_pages(session, filter)).await?
        }
    };
    if is_json {
        say!("{}", render::json(&json!({ "disks": disks })));
        return Ok(());
    }
    if options.long {
        say!("{}", text::long_table(&disks));
    } else {
        say!("{}", text::table_with_buckets(&disks));
    }
    text::warn_of_unhealthy(&disks);
    note_mirrors(session, disks.iter().map(|it| &*it.disk.name).collect()).await;
    Ok(())
}

/// Writes to standard error, which leaves the table as scripts know it.
async fn note_mirrors(session: &Session, listed: BTreeSet<&str>) {
    let notes = match session.client.list_mirrors().await {
        Ok(mirrors) => crate::mirror::text::notes(&mirrors, &listed),
        Err(error) if error.code == ErrorCode::Forbidden => Vec::new(),
        Err(error) => vec![format!("the mirrors are unknown: {error}")],
    };
    for note in notes {
        eprintln!("note: {}", render::printable(&note));
    }
}

/// `None` if the list does not fit one answer.
fn unless_too_long<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Err(error) if error.code == ErrorCode::QuotaExceeded => Ok(None),
        other => other.map(Some),
    }
}

/// Every disk that passes `filter`.
pub(crate) async fn all_pages(
    session: &Session,
    filter: DiskFilter,
) -> Result<Vec<DiskDetails>, AdminError> {
    session.client.all_disks(filter).await
}
