//! The commands `hedgerow share ...`. `disk` does the work of those that disks have too.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, DiskDetails, DiskFilter, DiskKind, Export, ExportTls, FileLock};
use serde_json::json;

use crate::client::Session;
use crate::disk::{self, Accepted};
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, size, word};
use crate::trash::{self, DeleteFlags, PurgeFlag};

/// The exports of a closed share.
const CLOSED: &str = "none: it is closed, so no address may mount it";

/// `hedgerow share ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ShareCommand {
    /// Create an NFS share, and wait until clients can mount it. The same as `disk create --type nfs`
    Create(Box<disk::CreateShare>),
    /// List the shares, with their use and the commands that mount them
    List {
        /// Only the shares of this tenant
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Grow a share, or shrink it as far as its files allow
    Resize {
        /// The share's name
        name: String,
        /// The new size, such as 200GiB
        size: String,
        #[command(flatten)]
        purge: PurgeFlag,
        /// Confirm a shrink. A terminal is asked otherwise, and a script is refused
        #[arg(long, short)]
        yes: bool,
    },
    /// Rename a share that no host uses
    #[command(visible_alias = "mv")]
    Rename {
        /// The share's name
        name: String,
        /// Its new name, under which hosts must mount it from now on
        new_name: String,
    },
    /// Move a share with its files and snapshots to the trash, which keeps them for a day by default.
    /// Its clones keep their data
    Delete {
        /// The share's name
        name: String,
        #[command(flatten)]
        flags: DeleteFlags,
    },
    /// Bring a deleted share back from the trash, with its snapshots
    Undelete(trash::Undelete),
    /// Show who may mount a share
    Exports {
        /// The share's name
        name: String,
    },
    /// Add exports, or replace those for the same ranges. A share's first export ends the access of
    /// all other addresses
    Export {
        /// The share's name
        name: String,
        /// An address, a range or `*`, with options after commas: ro, no-root-squash, all-squash,
        /// anon-uid=N, anon-gid=N, insecure or secure, tls, mtls, host=NAME
        #[arg(value_name = "EXPORT", required = true)]
        exports: Vec<Export>,
    },
    /// Remove exports. Removing the last one closes the share
    Unexport {
        /// The share's name
        name: String,
        /// The address, range or `*` of each
        #[arg(value_name = "RANGE", required = true)]
        ranges: Vec<String>,
    },
    /// List the locks that hosts hold in a share, or may reclaim
    Locks {
        /// The share's name
        name: String,
    },
}

/// Runs a share command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: ShareCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        const CHANGING: &str = "changing the exports";
        let client = &session.client;
        let details = match command {
            ShareCommand::Create(options) => return disk::create(session, (*options).into()).await,
            ShareCommand::Resize {
                name,
                size,
                purge,
                yes,
            } => {
                return disk::resize(session, &name, Accepted::Share, &size, purge, yes).await;
            }
            ShareCommand::Rename { name, new_name } => {
                return disk::rename(session, &name, Accepted::Share, &new_name).await;
            }
            ShareCommand::Delete { name, flags } => {
                return disk::delete(session, &name, Accepted::Share, flags).await;
            }
            ShareCommand::Undelete(options) => {
                return trash::undelete(session, options, Some(DiskKind::Share)).await;
            }
            ShareCommand::List { tenant } => return list(session, tenant).await,
            ShareCommand::Locks { name } => return locks(session, &name).await,
            ShareCommand::Exports { name } => show(session, &name).await?,
            ShareCommand::Export { name, exports } => {
                let seen = show(session, &name).await?;
                (session.wait(CHANGING, client.add_exports(&seen, exports))).await?
            }
            ShareCommand::Unexport { name, ranges } => {
                let seen = show(session, &name).await?;
                (session.wait(CHANGING, client.remove_exports(&seen, &ranges))).await?
            }
        };
        if !details.warnings.is_empty() && !session.options.json {
            eprintln!("{}", render::warnings(&details.warnings).trim_start());
        }
        let exports = &details.access.exports;
        match session.options.json {
            true => say!(
                "{}",
                render::json(&json!({ "exports": exports, "warnings": details.warnings }))
            ),
            false => say!("{}", exports_table(&details)),
        }
        Ok(())
    })
}

async fn show(session: &Session, name: &str) -> Result<DiskDetails, AdminError> {
    let showing = session.client.show_disk(name);
    let details = session.wait("looking up the share", showing).await?;
    details.as_share()?;
    Ok(details)
}

async fn list(session: &Session, tenant: Option<String>) -> anyhow::Result<()> {
    let filter = DiskFilter {
        tenant,
        ..DiskFilter::default()
    };
    let listing = disk::all_pages(session, filter);
    let mut shares = session.wait("listing shares", listing).await?;
    shares.retain(|details| details.share.is_some());
    match session.options.json {
        true => say!("{}", render::json(&json!({ "shares": shares }))),
        false => {
            say!("{}", table(&shares));
            disk::warn_of_unhealthy(&shares);
        }
    }
    Ok(())
}

async fn locks(session: &Session, name: &str) -> anyhow::Result<()> {
    let listing = session.client.share_locks(name);
    let list = session.wait("listing locks", listing).await?;
    match list.locks.as_slice() {
        _ if session.options.json => say!("{}", render::json(&list)),
        [] => say!("No file is locked."),
        locks => say!("{}", locks_table(locks)),
    }
    if list.truncated {
        eprintln!(
            "warning: there are more locks than these {}",
            list.locks.len()
        );
    }
    Ok(())
}

fn locks_table(locks: &[FileLock]) -> String {
    let columns =
        ["HOST", "NODE", "NFS", "STATE", "TYPE", "BYTES", "FILE"].map(|name| Left(name, 0));
    let row = |lock: &FileLock| {
        [
            match (&lock.address, &lock.host_name) {
                (Some(address), Some(name)) => format!("{address} ({name})"),
                (address, _) => address.clone().unwrap_or("-".into()),
            },
            lock.node.clone().unwrap_or("-".into()),
            format!("v{}", lock.nfs_version),
            lock.state.into(),
            if lock.exclusive { "write" } else { "read" }.into(),
            match (lock.first_byte, lock.last_byte) {
                (None, _) => "-".into(),
                (Some(first), None) => format!("{first}-end"),
                (Some(first), Some(last)) => format!("{first}-{last}"),
            },
            match (&lock.path, lock.inode) {
                (Some(path), _) => path.clone(),
                (None, Some(inode)) => format!("(inode {inode})"),
                (None, None) => "(any file)".into(),
            },
        ]
    };
    render::table(columns, locks.iter().map(row))
}

fn table(shares: &[DiskDetails]) -> String {
    let columns = [
        Left("NAME", 20),
        Right("SIZE", 10),
        Right("USED", 10),
        Right("FILES", 9),
        Right("EXPORTS", 7),
        Left("MOUNT", 0),
    ];
    let row = |details: &DiskDetails| {
        let share = details.share.as_ref()?;
        Some([
            details.disk.name.clone(),
            size(Some(details.disk.size_bytes)),
            size(share.used_bytes),
            files(share.files),
            match details.access.exports.len() {
                0 => "closed".into(),
                _ if !details.access.has_rule() => "open".into(),
                count => count.to_string(),
            },
            mount_text(details),
        ])
    };
    render::table(columns, shares.iter().filter_map(row))
}

fn exports_table(details: &DiskDetails) -> String {
    let columns = [
        Left("CLIENTS", 20),
        Left("ACCESS", 10),
        Left("SQUASH", 6),
        Left("ANONYMOUS", 11),
        Left("PORTS", 10),
        Left("TLS", 0),
    ];
    let row = |export: &Export| {
        [
            export.clients.clone(),
            match export.read_only || details.read_only {
                true => "read-only".into(),
                false => "read-write".into(),
            },
            word(export.squash),
            format!("{}:{}", export.anonymous_uid, export.anonymous_gid),
            match export.insecure == Some(true) || export.tls == ExportTls::Mutual {
                true => "any".into(),
                false => "below 1024".into(),
            },
            match &export.hosts[..] {
                [] => word(export.tls),
                hosts => format!("{}, for {}", word(export.tls), hosts.join(", ")),
            },
        ]
    };
    let mut text = match details.access.exports.as_slice() {
        [] => CLOSED.to_owned(),
        exports => render::table(columns, exports.iter().map(row)),
    };
    if !details.access.ip_ranges.is_empty() {
        let ranges = details.access.ip_ranges.join(", ");
        text += &format!("\nClients must also be in the disk's IP ranges: {ranges}");
    }
    text
}

fn files(count: Option<u64>) -> String {
    count.map_or("unknown".into(), |count| count.to_string())
}

/// The command that mounts a share, or why there is none.
pub(crate) fn mount_text(details: &DiskDetails) -> String {
    let share = details.share.as_ref();
    match share.and_then(|share| share.mount_command.clone()) {
        _ if share.is_some_and(|share| share.restoring) => "(it is being restored)".into(),
        Some(command) => command,
        None if details.tenant.is_some() => {
            "(no node serves it: resume its tenant, or add [nfs] to one of its proxies)".into()
        }
        None => "(no node serves it: add [nfs] to a proxy's configuration)".into(),
    }
}

/// The lines of `disk show` that only a share has.
pub(crate) fn fields(details: &DiskDetails) -> Vec<(&'static str, String)> {
    let Some(share) = &details.share else {
        return Vec::new();
    };
    let mut fields = vec![("kind", "share".into()), ("mount", mount_text(details))];
    match details.access.exports.as_slice() {
        [] => fields.push(("exports", CLOSED.into())),
        exports => fields.extend(exports.iter().map(|one| ("export", one.to_string()))),
    }
    fields.push(("files", files(share.files)));
    fields.push(("used by files", size(share.used_bytes)));
    fields
}
