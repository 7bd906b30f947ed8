//! The commands `hedgerow trash ...` and `undelete`, and the trash in the output of other commands.
//!
//! Invariant: an entry is looked up once, and a purge or an undelete names that entry. What was
//! deleted after a person saw the list is therefore not purged.

mod blocking;
mod deletion;

use anyhow::Context as _;
use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminClient, AdminError, DiskKind, ErrorCode, TrashedDisk};
use hedgerow_env::ByteCount;
use serde_json::json;

pub(crate) use self::blocking::{PurgeFlag, blocked_change};
pub(crate) use self::deletion::{DeleteFlags, outcome};
use crate::client::Session;
use crate::confirm;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable};

/// Entries that one sentence names.
const ENTRIES_NAMED_MAX: usize = 5;

/// `hedgerow trash ...`
#[derive(Subcommand, Debug)]
pub(crate) enum TrashCommand {
    /// List what can be undeleted, the latest deletion first
    List {
        /// Only the entries of this tenant
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Destroy deleted disks, shares or buckets now, and free their space. This cannot be undone
    #[command(group(ArgGroup::new("entries").required(true).multiple(true)))]
    Purge {
        /// The name that it had
        #[arg(group = "entries")]
        name: Option<String>,
        /// Its id in `trash list`. Needed if several entries have the name
        #[arg(long, group = "entries")]
        id: Option<u64>,
        /// Every entry
        #[arg(long, group = "entries", conflicts_with_all = ["name", "id"])]
        all: bool,
        /// Confirm it. Without this a terminal is asked, and a script is refused
        #[arg(long, short)]
        yes: bool,
    },
}

/// `hedgerow disk undelete`, and the same for a share or a bucket.
#[derive(Args, Debug)]
pub(crate) struct Undelete {
    /// The name that it had
    name: String,
    /// Its id in `trash list`. Needed if several entries have the name
    #[arg(long)]
    id: Option<u64>,
    /// Give it this name instead
    #[arg(long = "as", value_name = "NEW")]
    new_name: Option<String>,
}

/// Runs a trash command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: TrashCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            TrashCommand::List { tenant } => list(session, tenant).await,
            TrashCommand::Purge { all: true, yes, .. } => {
                let entries = session.wait("reading the trash", client.list_trash());
                purge(session, &entries.await?, yes).await
            }
            TrashCommand::Purge { name, id, yes, .. } => {
                let finding = client.find_in_trash(name.as_deref(), id);
                let entry = session.wait("reading the trash", finding).await?;
                purge(session, &[entry], yes).await
            }
        }
    })
}

async fn list(session: &Session, tenant: Option<String>) -> anyhow::Result<()> {
    let client = &session.client;
    let listing = session.wait("reading the trash", client.list_trash());
    let mut entries = listing.await?;
    if let Some(name) = &tenant {
        // A mistyped name must not look like an empty trash.
        (session.wait("looking up the tenant", client.show_tenant(name))).await?;
        entries.retain(|entry| entry.tenant == tenant);
    }
    if session.options.json {
        say!("{}", render::json(&json!({ "trash": entries })));
    } else if entries.is_empty() {
        say!("the trash is empty");
    } else {
        say!("{}", table(&entries));
    }
    Ok(())
}

async fn purge(session: &Session, entries: &[TrashedDisk], yes: bool) -> anyhow::Result<()> {
    if !yes && !entries.is_empty() {
        confirm::require(&purge_consequence(entries), "Purge?")?;
    }
    for (done, entry) in entries.iter().enumerate() {
        let purged = session.wait("purging", session.client.purge(entry)).await;
        purged.with_context(|| format!("purged {done} of {}", entries.len()))?;
        if !session.options.json {
            say!("purged {}", printable(&label(entry)));
        }
    }
    if session.options.json {
        say!("{}", render::json(&json!({ "purged": entries })));
    } else if entries.is_empty() {
        say!("the trash is empty");
    }
    Ok(())
}

/// Runs `undelete`. With a `kind`, an entry of another kind is refused.
pub(crate) async fn undelete(
    session: &Session,
    options: Undelete,
    kind: Option<DiskKind>,
) -> anyhow::Result<()> {
    let client = &session.client;
    let finding = client.find_in_trash(Some(&options.name), options.id);
    let entry = session.wait("reading the trash", finding).await?;
    let command = undelete_command(&entry);
    if let Some(kind) = kind.filter(|kind| *kind != entry.kind) {
        let command = session.options.command_line(&command);
        let (name, is, wanted) = (&entry.name, noun(entry.kind), noun(kind));
        let message = format!("{name} is a {is}, not a {wanted}: run `{command}`");
        return Err(AdminError::new(ErrorCode::Invalid, message).into());
    }
    let undeleting = client.undelete(&entry, options.new_name.as_deref());
    let undeleted = session.wait("undeleting", undeleting).await?;
    if session.options.json {
        say!("{}", render::json(&undeleted));
        return Ok(());
    }
    let name = printable(&undeleted.disk.name);
    match entry.snapshots {
        0 => say!("undeleted {} {name}", noun(entry.kind)),
        number => {
            let snapshots = render::count(number, "snapshot");
            say!("undeleted {} {name} with {snapshots}", noun(entry.kind));
        }
    }
    confirm::warn(&undeleted.warnings);
    Ok(())
}

/// The entries, for a report. Below feature level 25 there are none.
pub(crate) async fn entries(client: &AdminClient) -> Result<Vec<TrashedDisk>, AdminError> {
    match client.list_trash().await {
        Err(error) if error.code == ErrorCode::NeedsUpgrade => Ok(Vec::new()),
        listed => listed,
    }
}

/// Such as `2 entries, 3 GiB provisioned`. Thin disks store less than that.
pub(crate) fn summary(entries: &[TrashedDisk]) -> String {
    let sizes = entries.iter().map(|entry| entry.size_bytes);
    let size = ByteCount(sizes.fold(0, u64::saturating_add));
    match entries.len() {
        1 => format!("1 entry, {size} provisioned"),
        count => format!("{count} entries, {size} provisioned"),
    }
}

/// What a person should know before `entries` are purged.
fn purge_consequence(entries: &[TrashedDisk]) -> String {
    let named = Vec::from_iter(entries.iter().take(ENTRIES_NAMED_MAX).map(label)).join(", ");
    let more = match entries.len().saturating_sub(ENTRIES_NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("This destroys {named}{more} in the trash, with all snapshots, and cannot be undone.")
}

/// The word for `kind` in the commands.
fn noun(kind: DiskKind) -> &'static str {
    match kind {
        DiskKind::Share => "share",
        DiskKind::Bucket => "bucket",
        _ => "disk",
    }
}

fn label(entry: &TrashedDisk) -> String {
    format!("{} {} (id {})", noun(entry.kind), entry.name, entry.id)
}

/// With the id, so that it stays right when another disk of that name is deleted.
fn undelete_command(entry: &TrashedDisk) -> String {
    let (noun, name, id) = (noun(entry.kind), &entry.name, entry.id);
    format!("{noun} undelete {name} --id {id}")
}

/// An RFC 3339 time in UTC, without the fraction of a second.
fn whole_seconds(time: &str) -> String {
    time.split_once('.')
        .map_or_else(|| time.to_owned(), |(seconds, _)| format!("{seconds}Z"))
}

fn table(entries: &[TrashedDisk]) -> String {
    let columns = [
        Left("NAME", 20),
        Right("ID", 4),
        Left("KIND", 6),
        Left("TENANT", 8),
        Right("SIZE", 10),
        Right("SNAPSHOTS", 9),
        Left("DELETED", 20),
        Left("KEPT UNTIL", 0),
    ];
    let row = |entry: &TrashedDisk| {
        [
            entry.name.clone(),
            entry.id.to_string(),
            noun(entry.kind).into(),
            entry.tenant.clone().unwrap_or_else(|| "-".into()),
            ByteCount(entry.size_bytes).to_string(),
            entry.snapshots.to_string(),
            whole_seconds(&entry.deleted_at),
            whole_seconds(&entry.expires_at),
        ]
    };
    render::table(columns, entries.iter().map(row))
}

#[cfg(test)]
mod tests {
    use crate::command_tree::parse;

    #[test]
    fn a_purge_names_its_entries_in_exactly_one_way() {
        for (arguments, is_valid) in [
            ("db", true),
            ("--id 7", true),
            ("db --id 7", true),
            ("--all", true),
            ("--yes", false),
            ("db --all", false),
            ("--all --id 7", false),
        ] {
            let line = format!("hedgerow trash purge {arguments}");
            let parsed = parse(line.split(' ').map(Into::into));
            assert_eq!(parsed.is_ok(), is_valid, "{line}");
        }
    }
}
