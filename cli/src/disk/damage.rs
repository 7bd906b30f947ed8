//! `hedgerow disk damage`, and the step of `cluster remove` that accepts a loss.

use std::cell::RefCell;
use std::sync::Mutex;

use clap::Args;
use hedgerow_admin::{
    AdminError, DamagedRange, DiskDetails, DiskFilter, DiskKind, ErrorCode, GivenUp,
    NamedDiskHealth,
};
use hedgerow_env::ByteCount;
use serde::Serialize;
use serde_json::json;

use crate::client::Session;
use crate::confirm;
use crate::out::say;
use crate::render::{self, printable};
use crate::shard::group_name;
use crate::snapshot::Source;

/// Of each disk, when all are listed as text.
const LINES_MAX: usize = 10;

/// `hedgerow disk damage`
#[derive(Args, Debug)]
pub(crate) struct DamageOptions {
    /// A disk, share or bucket, or one of its snapshots [default: all]
    #[arg(value_name = "NAME[@SNAPSHOT]")]
    source: Option<Source>,
    /// Look at every snapshot, also those of disks whose health shows no damage
    #[arg(long)]
    snapshots: bool,
    /// First mark as lost, in every disk, what is corrupt beyond repair and what only failed and removed
    /// pools held. Its reads then fail at once, and it can be overwritten. `cluster remove --accept-loss`
    /// gives up what only one node held
    #[arg(long, conflicts_with = "source")]
    accept_loss: bool,
    /// Also count these dead nodes as lost, separated by commas: for data that is on several of them
    #[arg(
        long,
        value_name = "NODES",
        value_delimiter = ',',
        requires = "accept_loss"
    )]
    nodes: Vec<String>,
    /// Confirm that it cannot be undone
    #[arg(long, short, requires = "accept_loss")]
    yes: bool,
    /// End the alert that the disk may lack acknowledged writes, once it is checked or restored
    #[arg(long, requires = "source", conflicts_with = "snapshots")]
    dismiss: bool,
}

/// What an acceptance gives up beside the data of failed pools and named nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    NothingElse,
    CorruptData,
}

#[derive(Debug, Serialize)]
struct Damage {
    /// `DISK` or `DISK@SNAPSHOT`.
    name: String,
    kind: DiskKind,
    /// Marked as lost.
    lost_bytes: u64,
    /// Corrupt, or only on nodes and pools that are away.
    unavailable_bytes: u64,
    /// Of those, the corrupt ones.
    corrupt_bytes: u64,
    /// That is how a write log without a quorum shows.
    #[serde(skip)]
    is_all_unavailable: bool,
    ranges: Vec<DamagedRange>,
    /// The paths of a share's files, or the keys of a bucket's objects. `None` for a block disk, and
    /// with an `error`.
    names: Option<Vec<String>>,
    /// Why the names are not known.
    error: Option<String>,
}

pub(super) async fn run(session: &Session, options: DamageOptions) -> anyhow::Result<()> {
    if options.accept_loss {
        let nodes = super::trimmed(&options.nodes);
        give_up(session, &nodes, Scope::CorruptData, options.yes).await?;
    }
    if let Some(source) = options.source.as_ref().filter(|_| options.dismiss) {
        let dismissing = session.client.dismiss_missing_writes(&source.disk);
        let outcome = match session.wait("dismissing the alert", dismissing).await? {
            true => "its alert about missing writes has ended",
            false => "it has no alert about missing writes",
        };
        eprintln!("{}: {outcome}", printable(&source.disk));
    }
    let found = survey(session, options.source.as_ref(), options.snapshots).await?;
    let (deleted, lines_max) = match options.source {
        Some(_) => (Vec::new(), usize::MAX),
        None => (deleted_disks(session).await, LINES_MAX),
    };
    match session.options.json {
        true => say!(
            "{}",
            render::json(&json!({ "damage": found, "deleted": deleted }))
        ),
        false => say!("{}", text(&found, &deleted, lines_max)),
    }
    Ok(())
}

/// The damaged disks that are in the trash, or are kept for other disks. Their names have a remark.
async fn deleted_disks(session: &Session) -> Vec<NamedDiskHealth> {
    let mut disks = session.client.damaged_disks().await.unwrap_or_default();
    disks.retain(|disk| disk.name.contains(' '));
    disks
}

fn given_up_text(given_up: Option<Vec<GivenUp>>) -> String {
    let line = |disk: &GivenUp| {
        let (bytes, name) = (ByteCount(disk.lost_bytes), printable(&disk.name));
        format!("marked as lost: {bytes} of {name} or its snapshots")
    };
    match given_up {
        None => "what was marked as lost is not known: see `hedgerow disk damage`".into(),
        Some(disks) if disks.is_empty() => "no data was marked as lost".into(),
        Some(disks) => Vec::from_iter(disks.iter().map(line)).join("\n"),
    }
}

/// Marks what only `nodes`, or failed and removed pools, held as lost. Without `yes` a person is asked, and
/// a script refused.
pub(crate) async fn accept_loss(
    session: &Session,
    nodes: &[String],
    yes: bool,
) -> anyhow::Result<()> {
    give_up(session, nodes, Scope::NothingElse, yes).await
}

async fn give_up(
    session: &Session,
    nodes: &[String],
    scope: Scope,
    yes: bool,
) -> anyhow::Result<()> {
    if !yes {
        if !confirm::is_interactive() {
            let text =
                "--accept-loss cannot be undone: look at `hedgerow disk damage`, and add --yes";
            return Err(AdminError::new(ErrorCode::Invalid, text).into());
        }
        let found = survey(session, None, false).await?;
        eprintln!("{}", text(&found, &deleted_disks(session).await, LINES_MAX));
        let what = match scope {
            Scope::NothingElse => "What only the named nodes and failed pools hold is",
            Scope::CorruptData => {
                "Corrupt data, and what only the named nodes and failed pools hold, are"
            }
        };
        let consequence = &format!(
            "{what} given up, also in snapshots and clones. It does not come back with its node or its drive."
        );
        confirm::ask(consequence, "Accept the loss?")?;
    }
    let before = session.client.damaged_disks().await;
    let shard = Mutex::new(String::new());
    let at = || shard.lock().expect("no panic under this lock");
    let accept = || {
        session.client.accept_loss(nodes, |group| {
            *at() = format!(", in {}", group_name(group.0))
        })
    };
    let line = || format!("marking what is lost{}", at());
    session
        .show(line, session.client.with_retries(accept))
        .await?;
    let replayed = match scope {
        Scope::CorruptData => give_up_corrupt(session, nodes).await?,
        Scope::NothingElse => Vec::new(),
    };
    let after = session.client.damaged_disks().await;
    eprintln!("{}", given_up_text(GivenUp::between(before, after)));
    for damage in survey(session, None, false).await? {
        if damage.is_all_unavailable && !replayed.contains(&damage.name) {
            eprintln!(
                "warning: all of {} is still unavailable. Nothing is given up that a down node outside --nodes \
                 could bring back. If its write log was on the lost nodes, it is served \
                 again once `hedgerow cluster remove` has removed them all. It may then lack writes of its last \
                 30 s: restart its hosts, and check it as after a power loss",
                printable(&damage.name)
            );
        }
    }
    Ok(())
}

/// Returns the disks whose write logs it has given up.
async fn give_up_corrupt(session: &Session, nodes: &[String]) -> anyhow::Result<Vec<String>> {
    let blob = Mutex::new(String::new());
    let at = || blob.lock().expect("no panic under this lock");
    let accept =
        || (session.client).accept_corruption(nodes, |name| *at() = format!(", at {name}"));
    let line = || format!("reading corrupt data again{}", at());
    let accepted = session
        .show(line, session.client.with_retries(accept))
        .await?;
    if !accepted.awaited.is_empty() {
        eprintln!(
            "warning: corrupt data that may be intact on {} is not marked as lost: start each such node, or name \
             it in --nodes if it is lost for good",
            printable(&accepted.awaited.join(", "))
        );
    }
    let when = match nodes {
        [] => "now",
        _ => "once `hedgerow cluster remove` has removed the named nodes",
    };
    for disk in &accepted.logs {
        eprintln!(
            "warning: the write log of {} is replayed without its corrupt records {when}. The disk may then \
             lack writes of its last 30 s: restart its hosts, and check it as after a power loss",
            printable(disk)
        );
    }
    Ok(accepted.logs)
}

async fn survey(
    session: &Session,
    only: Option<&Source>,
    snapshots: bool,
) -> Result<Vec<Damage>, AdminError> {
    let (client, at) = (&session.client, RefCell::new(String::from("the disks")));
    let work = async {
        let disks = match only {
            Some(source) => vec![client.show_disk(&source.disk).await?],
            None => super::all_pages(session, DiskFilter::default()).await?,
        };
        let mut found = Vec::new();
        for details in disks {
            let disk = &details.disk.name;
            let mut labels = vec![match only.and_then(|it| it.snapshot.as_ref()) {
                Some(snapshot) => format!("{disk}@{snapshot}"),
                None => disk.clone(),
            }];
            if labels[0] == *disk && (snapshots || details.may_have_damaged_snapshot()) {
                labels.extend(
                    client
                        .list_snapshots(disk, false)
                        .await?
                        .iter()
                        .map(|it| it.label()),
                );
            }
            for label in labels {
                at.replace(label.clone());
                match damage_of(session, label, &details).await {
                    Err(error) if error.code == ErrorCode::NotFound && only.is_none() => {}
                    damage => found.extend(damage?),
                }
            }
        }
        Ok(found)
    };
    session
        .show(|| format!("looking at {}", at.borrow()), work)
        .await
}

async fn damage_of(
    session: &Session,
    name: String,
    details: &DiskDetails,
) -> Result<Option<Damage>, AdminError> {
    let kind = details.kind;
    let ranges = session.client.damaged_ranges(&name).await?;
    if ranges.is_empty() {
        return Ok(None);
    }
    let names = match kind {
        DiskKind::Block => None,
        _ => Some(hedgerow_api::damaged_names(&session.client, &name, &ranges).await),
    };
    let ranges = session.client.explain_damage(&name, &ranges).await?;
    let lost_bytes = DamagedRange::sum(&ranges, |it| it.is_lost);
    let unavailable_bytes = DamagedRange::sum(&ranges, |it| !it.is_lost);
    Ok(Some(Damage {
        is_all_unavailable: !name.contains('@')
            && unavailable_bytes > 0
            && unavailable_bytes + lost_bytes >= details.disk.size_bytes,
        name,
        kind,
        lost_bytes,
        unavailable_bytes,
        corrupt_bytes: DamagedRange::sum(&ranges, |it| it.is_corrupt),
        error: names
            .as_ref()
            .and_then(|names| Some(names.as_ref().err()?.to_string())),
        names: names.and_then(Result::ok),
        ranges,
    }))
}

/// "4 KiB lost and 64 KiB corrupt". `unavailable` includes `corrupt`.
fn sums(lost: u64, unavailable: u64, corrupt: u64) -> String {
    let away = unavailable.saturating_sub(corrupt);
    let sums = [(lost, "lost"), (corrupt, "corrupt"), (away, "unavailable")];
    let sums = sums.into_iter().filter(|(bytes, _)| *bytes > 0);
    Vec::from_iter(sums.map(|(bytes, word)| format!("{} {word}", ByteCount(bytes)))).join(" and ")
}

fn text(found: &[Damage], deleted: &[NamedDiskHealth], lines_max: usize) -> String {
    if found.is_empty() && deleted.is_empty() {
        return "no data lacks a copy that can be read".into();
    }
    let mut lines = Vec::new();
    for damage in found {
        let sums = sums(
            damage.lost_bytes,
            damage.unavailable_bytes,
            damage.corrupt_bytes,
        );
        let range = |range: &DamagedRange| {
            let word = match (range.is_lost, range.is_corrupt) {
                (true, _) => "lost",
                (false, true) => "corrupt",
                (false, false) => "unavailable",
            };
            format!(
                "{} from byte {}: {word}",
                ByteCount(range.length),
                range.offset
            )
        };
        let (items, noun) = match (&damage.names, damage.kind) {
            (Some(names), DiskKind::Bucket) => (names.clone(), "object"),
            (Some(names), _) => (names.clone(), "file"),
            (None, _) => (damage.ranges.iter().map(range).collect(), "range"),
        };
        let (name, count) = (&damage.name, render::count(items.len() as u64, noun));
        lines.push(format!("{name}: {sums}, in {count}"));
        lines.extend(
            damage
                .error
                .iter()
                .map(|error| format!("  its names are unknown: {error}")),
        );
        lines.extend(items.iter().take(lines_max).map(|item| format!("  {item}")));
        if items.len() > lines_max {
            lines.push(format!("  `hedgerow disk damage {name}` lists all"));
        }
    }
    for NamedDiskHealth { name, copies, .. } in deleted {
        let sums = sums(
            copies.lost_bytes,
            copies.unavailable_bytes,
            copies.corrupt_bytes,
        );
        lines.push(format!("{name}: {sums}"));
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
