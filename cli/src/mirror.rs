//! The commands `hedgerow mirror ...`.
//!
//! Invariant: interrupting a wait does not undo the request before it.

mod members;
pub(crate) mod text;

use std::cell::RefCell;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Mirror, MirrorGoal, MirrorSpec};
use hedgerow_protocol::{DifferenceKind, MirrorAction};
use serde_json::{Value, json};

use crate::client::Session;
use crate::out::say;
use crate::render::{self, printable};
use crate::{confirm, duration, failure};

pub(crate) const SCENARIOS: &str = "\
Scenarios, for the clusters ams and fra, paired with `hedgerow peer`:
  Keep a copy in fra     ams$ hedgerow mirror create db db-log --to fra --every 5m
  Try the copy           fra$ hedgerow mirror drill db
  Fail over, as planned  ams$ hedgerow mirror demote db
                         fra$ hedgerow mirror promote db
  Fail over without ams  fra$ hedgerow mirror promote db --force
  When ams is back       ams$ hedgerow mirror demote db
                         ams$ hedgerow mirror resync db --wait";

/// A mirror is shown without its lost data if the cluster's status takes longer.
const LOSS_TIMEOUT: Duration = Duration::from_secs(3);
const CLOSED: &str = "Access rules do not travel: disks and shares that were created as standby \
    copies are closed until access is set, with `hedgerow disk set NAME --allow-ip RANGE`, or \
    --export for a share.";

/// `hedgerow mirror ...`
#[derive(Subcommand, Debug)]
pub(crate) enum MirrorCommand {
    /// Keep a crash-consistent copy of disks, shares or buckets at a peer
    Create(CreateMirror),
    /// List the mirrors, with their state and lag
    List,
    /// Show a mirror's state, lag, rounds and errors
    Show {
        /// The mirror's name
        name: String,
    },
    /// Change the interval, at the primary
    Set {
        /// The mirror's name
        name: String,
        /// The interval between points, from 1s to 30d
        #[arg(long, value_name = "TIME", value_parser = duration::parse_long)]
        every: Duration,
    },
    /// Add disks, shares or buckets, at the primary. Only they are copied in full
    Add(members::AddMembers),
    /// Remove disks, shares or buckets, at the primary. Both clusters keep them as ordinary disks
    Remove(members::RemoveMembers),
    /// Take a point now, at the primary
    Sync {
        /// The mirror's name
        name: String,
        /// Wait until the peer has the point
        #[arg(long)]
        wait: bool,
    },
    /// Stop serving the disks here, and take a final point. Disconnect their hosts, and stop the
    /// clients that write to its buckets, first
    Demote {
        /// The mirror's name
        name: String,
    },
    /// Make this cluster the primary. After `demote` at the peer, this loses nothing
    Promote {
        /// The mirror's name
        name: String,
        /// Do without the peer, and without the writes after the newest finished point
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation of `--force` (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// Follow the peer again, and keep what only this cluster has as snapshots
    Resync(ResyncMirror),
    /// Compare the two clusters' copies. Fails if they differ
    Verify {
        /// The mirror's name
        name: String,
    },
    /// Clone the newest finished point, to try the copy while mirroring goes on
    Drill {
        /// The mirror's name
        name: String,
        /// What is appended to each disk's name to name its clone
        #[arg(long, default_value = "-drill", allow_hyphen_values = true)]
        suffix: String,
    },
    /// Delete the mirror and its points in this cluster. The peer keeps its copy
    Delete {
        /// The mirror's name
        name: String,
        /// Delete the standby disks too. Needed unless this cluster serves the disks
        #[arg(long)]
        with_disks: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
}

/// `hedgerow mirror create`
#[derive(Args, Debug)]
pub(crate) struct CreateMirror {
    /// Up to 64 disks, shares or buckets, which are snapshotted together
    #[arg(required = true, value_name = "DISK")]
    disks: Vec<String>,
    /// The peer, from `hedgerow peer list`
    #[arg(long, value_name = "PEER")]
    to: String,
    /// The interval between points, from 1s to 30d
    #[arg(long, value_name = "TIME", value_parser = duration::parse_long, default_value = "5m")]
    every: Duration,
    /// The mirror's name [default: that of the first disk]
    #[arg(long)]
    name: Option<String>,
    /// Wait until the first copy is finished
    #[arg(long)]
    wait: bool,
}

/// `hedgerow mirror resync`
#[derive(Args, Debug)]
pub(crate) struct ResyncMirror {
    /// The mirror's name
    name: String,
    /// Copy everything, and not only the changes since the newest common point
    #[arg(long)]
    full: bool,
    /// Wait until this cluster has caught up
    #[arg(long)]
    wait: bool,
    /// Do not ask for confirmation (only a terminal is asked)
    #[arg(long, short)]
    yes: bool,
}

/// Runs `hedgerow mirror ...`.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: MirrorCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    use MirrorCommand as C;
    Box::pin(async move {
        let mirror = match command {
            C::Create(options) => return create(session, options).await,
            C::Add(options) => return members::add(session, options).await,
            C::Remove(options) => return members::remove(session, options).await,
            C::Show { name } => return show(session, &name).await,
            C::Set { name, every } => {
                let action = MirrorAction::SetInterval(every.as_secs().saturating_mul(1000));
                change(session, &find(session, &name).await?, action).await?
            }
            C::Sync { name, wait } => {
                let seen = find(session, &name).await?;
                let mirror = change(session, &seen, MirrorAction::Sync).await?;
                match wait {
                    true => follow(session, mirror, MirrorGoal::Copied).await?,
                    false => mirror,
                }
            }
            C::Demote { name } => {
                let seen = find(session, &name).await?;
                let mirror = change(session, &seen, MirrorAction::Demote).await?;
                follow(session, mirror, MirrorGoal::Demoted).await?
            }
            C::Resync(options) => resync(session, options).await?,
            C::Promote {
                name,
                force: true,
                yes,
            } => return force(session, &name, yes).await,
            C::Promote { name, .. } => return promote(session, &name).await,
            C::List => return list(session).await,
            C::Verify { name } => return verify(session, &name).await,
            C::Drill { name, suffix } => return drill(session, &name, &suffix).await,
            C::Delete {
                name,
                with_disks,
                yes,
            } => return delete(session, &name, with_disks, yes).await,
        };
        print(
            session,
            &json!({ "mirror": mirror }),
            &text::details(&mirror),
        );
        Ok(())
    })
}

async fn show(session: &Session, name: &str) -> anyhow::Result<()> {
    let mirror = find(session, name).await?;
    let warnings = loss_warnings(session, &mirror).await;
    let text = text::details_and_choices(&mirror) + &render::warnings(&warnings);
    print(
        session,
        &json!({ "mirror": mirror, "warnings": warnings }),
        &text,
    );
    Ok(())
}

/// Names the mirror's disks that have lost ranges in this cluster, as far as its shards answer.
async fn loss_warnings(session: &Session, mirror: &Mirror) -> Vec<String> {
    let asking = session.env.timeout(LOSS_TIMEOUT, session.client.status());
    let disks = asking
        .await
        .ok()
        .and_then(|status| status.ok()?.disk_health);
    let mut warnings = Vec::new();
    for disk in disks.into_iter().flatten() {
        if disk.copies.lost_bytes > 0 && mirror.disks.contains(&disk.name) {
            let (name, bytes) = (disk.name, hedgerow_env::ByteCount(disk.copies.lost_bytes));
            warnings.push(format!(
                "{name} has {bytes} of lost data in this cluster, which cannot be read; see \
                 `hedgerow disk damage`"
            ));
        }
    }
    warnings
}

fn print(session: &Session, document: &Value, text: &str) {
    match session.options.json {
        true => say!("{}", render::json(document)),
        false => say!("{text}"),
    }
}

fn ask(yes: bool, warnings: &[String], consequence: &str, question: &str) -> anyhow::Result<()> {
    match yes || !confirm::is_interactive() {
        true => Ok(()),
        false => confirm::ask_warned(warnings, consequence, question),
    }
}

async fn find(session: &Session, name: &str) -> anyhow::Result<Mirror> {
    let finding = session.client.show_mirror(name);
    Ok(session.wait("looking up the mirror", finding).await?)
}

async fn change(session: &Session, seen: &Mirror, action: MirrorAction) -> anyhow::Result<Mirror> {
    let changing = session.client.change_mirror(seen, action);
    Ok(session.wait("changing the mirror", changing).await?)
}

async fn follow(session: &Session, mirror: Mirror, goal: MirrorGoal) -> anyhow::Result<Mirror> {
    let line = RefCell::new(text::progress(&mirror));
    let note = |mirror: &Mirror| *line.borrow_mut() = text::progress(mirror);
    let waiting = Box::pin(session.client.await_mirror(mirror, goal, note));
    Ok(session.show(|| line.borrow().clone(), waiting).await?)
}

async fn list(session: &Session) -> anyhow::Result<()> {
    let listing = session.client.list_mirrors();
    let mirrors = session.wait("listing the mirrors", listing).await?;
    let text = text::table(&mirrors) + &text::warnings(&mirrors);
    print(session, &json!({ "mirrors": mirrors }), &text);
    Ok(())
}

async fn create(session: &Session, options: CreateMirror) -> anyhow::Result<()> {
    let mut spec = MirrorSpec::default();
    (spec.name, spec.disks, spec.peer) = (options.name, options.disks, options.to);
    spec.every_seconds = Some(options.every.as_secs());
    let creating = session.client.create_mirror(spec, None);
    let mut mirror = session.wait("creating the mirror", creating).await?;
    let warnings = take_warnings(session, &mut mirror);
    let goal = match options.wait {
        true => MirrorGoal::MembersCopied,
        false => MirrorGoal::Accepted,
    };
    let followed = follow(session, mirror, goal).await;
    let mirror = followed.map_err(|error| failure::with_note(error, "the mirror was created"))?;
    let document = json!({ "mirror": mirror, "warnings": warnings });
    print(session, &document, &text::details(&mirror));
    Ok(())
}

/// Takes the warnings of a request, and shows them before a wait that may fail or be interrupted.
fn take_warnings(session: &Session, mirror: &mut Mirror) -> Vec<String> {
    let warnings = std::mem::take(&mut mirror.warnings);
    if !session.options.json {
        confirm::warn(&warnings);
    }
    warnings
}

async fn promote(session: &Session, name: &str) -> anyhow::Result<()> {
    let seen = find(session, name).await?;
    // A change of role clears the warning until the driver's next poll.
    let warning = seen.warning.clone();
    let line = RefCell::new(text::progress(&seen));
    let note = |mirror: &Mirror| *line.borrow_mut() = text::progress(mirror);
    let requesting = Box::pin(session.client.request_promotion(seen, note));
    let mut mirror = session.show(|| line.borrow().clone(), requesting).await?;
    let warnings = take_warnings(session, &mut mirror);
    let mut mirror = follow(session, mirror, MirrorGoal::Serving).await?;
    mirror.warning = mirror.warning.or(warning);
    let text = format!("{}\n\n{CLOSED}", text::details(&mirror));
    print(
        session,
        &json!({ "mirror": mirror, "warnings": warnings }),
        &text,
    );
    Ok(())
}

async fn force(session: &Session, name: &str, yes: bool) -> anyhow::Result<()> {
    let seen = find(session, name).await?;
    let peer = printable(&seen.peer);
    let risk = format!(
        "If {peer} still serves the disks, there are two primaries: keep hosts away from it."
    );
    let consequence = format!("{} {risk}", text::starting_point(&seen));
    let lacking = text::lacking_warnings(&seen);
    let warnings = Vec::from_iter(seen.warning.iter().cloned().chain(lacking));
    let question = format!("Promote {name} by force?");
    ask(yes, &warnings, &consequence, &question)?;
    // A round may have finished while the question was open. The change still names `seen`.
    let asked = session.env.now();
    let mut start = find(session, name).await?;
    let mut mirror = change(session, &seen, MirrorAction::Promote { force: true }).await?;
    let lacking = std::mem::take(&mut mirror.warnings);
    let mirror = follow(session, mirror, MirrorGoal::Serving).await?;
    let passed_seconds = session.env.now().since(asked).as_secs() + 1;
    start.lag_seconds = start.lag_seconds.map(|lag| lag + passed_seconds);
    if mirror.point.is_some() {
        (start.point, start.lag_seconds) = (mirror.point.clone(), mirror.lag_seconds);
    }
    let point = printable(&text::starting_point(&start));
    let text = format!(
        "This cluster is the primary of {}.\n{point}\n{risk}\n{CLOSED}",
        printable(name)
    );
    let age_seconds = start.lag_seconds.filter(|_| text::is_copy(&start));
    let mut warnings = loss_warnings(session, &mirror).await;
    warnings.extend(seen.warning.into_iter().chain(lacking));
    print(
        session,
        &json!({ "mirror": mirror, "age_seconds": age_seconds, "warnings": warnings }),
        &(text + &render::warnings(&warnings)),
    );
    Ok(())
}

async fn resync(session: &Session, options: ResyncMirror) -> anyhow::Result<Mirror> {
    let ResyncMirror {
        name,
        full,
        wait,
        yes,
    } = options;
    let seen = find(session, &name).await?;
    let (disks, peer) = (seen.disks.join(", "), &seen.peer);
    let consequence = format!(
        "The data of {peer} replaces that of {disks}. What only this cluster has is kept as \
         snapshots, and a disk that the mirror lacks at {peer} leaves it."
    );
    ask(yes, &[], &consequence, &format!("Resync {name}?"))?;
    let mut mirror = change(session, &seen, MirrorAction::Resync { full }).await?;
    let warnings = take_warnings(session, &mut mirror);
    if wait {
        mirror = follow(session, mirror, MirrorGoal::Resynced).await?;
    }
    if session.options.json {
        mirror.warnings = warnings;
    }
    Ok(mirror)
}

async fn verify(session: &Session, name: &str) -> anyhow::Result<()> {
    let line = RefCell::new("comparing".to_owned());
    let verifying =
        (session.client).verify_mirror(name, |sum| *line.borrow_mut() = text::compared(sum));
    let sum = session.show(|| line.borrow().clone(), verifying).await?;
    let mut lines = Vec::from_iter(sum.differences.iter().map(|it| printable(it)));
    lines.push(text::compared(&sum));
    if sum.next_cursor.is_some() {
        lines.push("the rest was not compared".into());
    }
    print(session, &json!({ "verification": sum }), &lines.join("\n"));
    if sum.differences.is_empty() {
        return Ok(());
    }
    let kinds = || sum.differences.iter().map(|it| DifferenceKind::of(it));
    ensure!(
        !kinds().all(|kind| kind == DifferenceKind::LeftOut),
        "the copy is incomplete: `hedgerow mirror show {name}` says why"
    );
    // The differences decide the exit code, even if the mirror cannot be looked up.
    let resync = match find(session, name).await {
        Ok(mirror) => mirror.full_resync_advice(),
        Err(_) => format!("see `hedgerow mirror show {name}`"),
    };
    // A resync from a primary with unreadable data would replace the secondary's intact copy.
    ensure!(
        !kinds().any(|kind| kind == DifferenceKind::Unreadable),
        "some data cannot be read: see `hedgerow disk damage` in both clusters. Overwrite what the \
         primary lacks; if only the secondary lacks it, {resync}"
    );
    anyhow::bail!("the copies differ: {resync}")
}

async fn drill(session: &Session, name: &str, suffix: &str) -> anyhow::Result<()> {
    let cloning = Box::pin(session.client.drill_mirror(name, suffix));
    let drill = session.wait("cloning the point", cloning).await?;
    print(session, &json!({ "drill": drill }), &text::drill(&drill));
    Ok(())
}

async fn delete(session: &Session, name: &str, with_disks: bool, yes: bool) -> anyhow::Result<()> {
    let seen = find(session, name).await?;
    let (disks, peer) = (seen.disks.join(", "), &seen.peer);
    let consequence = match with_disks {
        true => crate::trash::outcome(session, &format!("this cluster's copy of {disks}")).await,
        false => {
            format!("This ends the mirroring of {disks}. A new mirror starts with a full copy.")
        }
    };
    let mut warnings = Vec::new();
    if with_disks {
        let looking = session.client.mirror_deletion_warnings(&seen);
        warnings = session.wait("looking for holds and locks", looking).await;
    }
    // These disks may have the only key of objects that the peer cannot read.
    let shown = Vec::from_iter(seen.warning.iter().chain(&warnings).cloned());
    ask(yes, &shown, &consequence, &format!("Delete mirror {name}?"))?;
    change(session, &seen, MirrorAction::Delete { with_disks }).await?;
    let text = format!("deleted mirror {name} in this cluster; nothing was deleted at {peer}");
    let document = json!({ "deleted": name, "warnings": warnings });
    print(session, &document, &printable(&text));
    if !session.options.json {
        confirm::warn(&warnings);
    }
    Ok(())
}
