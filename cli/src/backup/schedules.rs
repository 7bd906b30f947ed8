//! The commands `hedgerow backup schedule ...`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use hedgerow_admin::{AdminError, BackupSchedule, ErrorCode, ScheduledBackup};
use hedgerow_protocol::BackupSubject;
use serde_json::{Value, json};

use super::ContentFlags;
use crate::client::Session;
use crate::keep_flags::TierFlags;
use crate::out::say;
use crate::render::{self, Column};
use crate::{confirm, duration};

/// `hedgerow backup schedule ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ScheduleCommand {
    /// Set or replace a schedule. The first backup begins at once. It expires only its own backups
    Set(SetSchedule),
    /// List the schedules, and each disk's last good backup
    List,
    /// Remove a schedule. Its backups stay, and a later schedule does not expire them
    Remove {
        #[command(flatten)]
        subject: Subject,
        /// Of a disk's two schedules, only the one with this target
        #[arg(long, value_name = "NAME", conflicts_with_all = ["class", "metadata"])]
        target: Option<String>,
    },
}

/// What a schedule is of.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Subject {
    /// A disk, share or bucket
    disk: Option<String>,
    /// Each disk of this class, now and later, that has no schedule of its own
    #[arg(long)]
    class: Option<String>,
    /// The cluster's metadata, for `hedgerow recover`. It is always encrypted
    #[arg(long)]
    metadata: bool,
}

impl From<Subject> for BackupSubject {
    fn from(subject: Subject) -> Self {
        let named = (subject.disk.map(Self::Disk)).or(subject.class.map(Self::Class));
        named
            .filter(|_| !subject.metadata)
            .unwrap_or(Self::Metadata)
    }
}

/// `hedgerow backup schedule set`
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keep").required(true).multiple(true).args(TierFlags::IDS)))]
pub(crate) struct SetSchedule {
    #[command(flatten)]
    subject: Subject,
    /// The name of a target, from `backup target add`
    #[arg(long, value_name = "NAME")]
    target: String,
    /// The interval, such as 1h or 1d
    #[arg(long, value_name = "TIME", value_parser = duration::parse_long)]
    every: Duration,
    /// The time of day, in UTC, that the intervals count from
    #[arg(long, value_name = "HH:MM", value_parser = time_of_day, default_value = "00:00")]
    at: u64,
    /// Keep this many of the newest good backups
    #[arg(long, value_name = "N", group = "keep")]
    keep_last: Option<u32>,
    /// Keep the backups that are younger than this, such as 30d or 6mo. Without --keep-last, it is
    /// at least the interval
    #[arg(long, value_name = "TIME", group = "keep", value_parser = duration::parse_retention)]
    keep_within: Option<Duration>,
    #[command(flatten)]
    tiers: TierFlags,
    /// Add a second schedule with this target to the disk, and leave its present schedule
    #[arg(long, conflicts_with_all = ["class", "metadata"])]
    add: bool,
    #[command(flatten)]
    flags: ContentFlags,
    /// Only say what it would replace, which backups would expire, and why each other stays
    #[arg(long)]
    dry_run: bool,
    /// Do not ask, although backups will expire
    #[arg(long, short = 'y')]
    yes: bool,
}

/// In seconds after midnight.
fn time_of_day(text: &str) -> Result<u64, &'static str> {
    let numbers = text
        .split_once(':')
        .filter(|(_, minutes)| minutes.len() == 2);
    match numbers.map(|(hours, minutes)| (hours.parse::<u64>(), minutes.parse::<u64>())) {
        Some((Ok(hours @ ..24), Ok(minutes @ ..60))) => Ok(hours * 3600 + minutes * 60),
        _ => Err("write a time from 00:00 to 23:59"),
    }
}

pub(super) async fn run(session: &Session, command: ScheduleCommand) -> anyhow::Result<()> {
    let client = &session.client;
    let (document, text) = match command {
        ScheduleCommand::Set(flags) => set(session, flags).await?,
        ScheduleCommand::List => {
            let all = session
                .wait("listing the schedules", client.scheduled_backups(None))
                .await?;
            (json!({ "schedules": all }), table(&all))
        }
        ScheduleCommand::Remove { subject, target } => {
            remove(session, subject.into(), target.as_deref()).await?;
            (json!({}), "done".to_owned())
        }
    };
    match session.options.json {
        true => say!("{}", render::json(&document)),
        false => say!("{text}"),
    }
    Ok(())
}

/// The one or two jobs of a disk; none for another subject.
async fn jobs(session: &Session, subject: &BackupSubject) -> anyhow::Result<Vec<ScheduledBackup>> {
    let BackupSubject::Disk(name) = subject else {
        return Ok(Vec::new());
    };
    let listing = session.client.scheduled_backups(Some(name));
    Ok(session.wait("listing the schedules", listing).await?)
}

async fn remove(session: &Session, of: BackupSubject, target: Option<&str>) -> anyhow::Result<()> {
    let jobs = jobs(session, &of).await?.into_iter();
    let chosen = jobs.filter(|job| target.is_none_or(|name| name == job.schedule.target));
    let mut subjects = Vec::from_iter(chosen.filter_map(|job| job.subject()));
    match target {
        None if subjects.len() > 1 => {
            let text = format!("{of} has two backup schedules: say which with --target");
            anyhow::bail!(AdminError::new(ErrorCode::Invalid, text));
        }
        _ if !subjects.is_empty() => {}
        Some(name) => {
            let text = format!("{of} has no backup schedule of its own with the target {name}");
            anyhow::bail!(AdminError::new(ErrorCode::NotFound, text));
        }
        None => subjects.push(of),
    }
    for subject in subjects {
        let removing = session.client.set_backup_schedule(subject, None);
        session.wait("removing the schedule", removing).await?;
    }
    Ok(())
}

/// Which schedule of `subject` is meant: the one that has `target`, or else the first or only one,
/// unless the command `adds` one.
fn choose(
    subject: BackupSubject,
    jobs: &[ScheduledBackup],
    (target, adds): (&str, bool),
) -> Result<BackupSubject, AdminError> {
    let BackupSubject::Disk(name) = &subject else {
        return Ok(subject);
    };
    let second = BackupSubject::Second(name.clone());
    match (jobs.iter().find(|job| job.schedule.target == target), jobs) {
        (Some(same), _) if same.second => Ok(second),
        (Some(_), _) if adds => Err(AdminError::new(
            ErrorCode::Exists,
            format!("{name} is backed up to {target} already: leave --add out to change that"),
        )),
        (None, [only]) if adds != only.second => Ok(second),
        (None, [one, other]) => Err(AdminError::new(
            ErrorCode::Invalid,
            format!(
                "{name} is backed up to {} and {}, and a disk has at most two targets: remove one \
                 with `hedgerow backup schedule remove {name} --target NAME`",
                one.schedule.target, other.schedule.target
            ),
        )),
        _ => Ok(subject),
    }
}

/// Returns its result as JSON and as text.
async fn set(session: &Session, set: SetSchedule) -> anyhow::Result<(Value, String)> {
    let mut schedule = BackupSchedule::default();
    (schedule.target, schedule.keep_last) = (set.target, set.keep_last);
    (schedule.every_seconds, schedule.at_seconds) = (set.every.as_secs(), set.at);
    schedule.keep_within_seconds = set.keep_within.map(|time| time.as_secs());
    (schedule.encrypt, schedule.skip_lost) = (set.flags.encrypt, set.flags.skip_lost);
    schedule.keep_tiers = set.tiers.tiers();
    let (client, subject) = (&session.client, BackupSubject::from(set.subject));
    let present = jobs(session, &subject).await?;
    let subject = choose(subject, &present, (&schedule.target, set.add))?;
    let previewing = client.preview_backup_schedule(subject.clone(), &schedule);
    let preview = session.wait("reading the target", previewing).await?;
    let mut warnings = preview.warnings.clone();
    warnings.extend(schedule.retention_warning());
    let asks = preview.may_delete() && !set.dry_run && !set.yes && confirm::is_interactive();
    if asks {
        let question = format!("Back {subject} up {}?", schedule.summary());
        confirm::ask_warned(
            &warnings,
            "An expired backup cannot be restored.",
            &question,
        )?;
    }
    if !set.dry_run {
        let client = client.if_unchanged(preview.etag.as_deref());
        let setting = client.set_backup_schedule(subject.clone(), Some(schedule.clone()));
        session.wait("setting the schedule", setting).await?;
    }
    let verb = if set.dry_run { "would be" } else { "is" };
    let mut lines = vec![format!("{subject} {verb} backed up {}", schedule.summary())];
    if set.dry_run {
        lines.extend(super::text::plan(&preview.expiring, &preview.kept));
    }
    lines.extend(preview.notes.iter().cloned());
    let mut text = Vec::from_iter(lines.iter().map(|line| render::printable(line))).join("\n");
    if !asks {
        text += &render::warnings(&warnings);
    }
    let document = json!({
        "schedule": schedule, "preview": preview, "dry_run": set.dry_run, "warnings": warnings,
    });
    Ok((document, text))
}

/// The lines of `disk show` and `bucket show`, each after a line break.
pub(crate) fn fields(backup: &ScheduledBackup) -> String {
    let class = (backup.class.as_ref()).map_or(String::new(), |class| format!(" (class {class})"));
    let last = backup.last_good.clone().unwrap_or_else(|| "none".into());
    let state = backup.state.unwrap_or_default();
    let mut fields = vec![
        (
            "backups",
            format!("{state}; {}{class}", backup.schedule.summary()),
        ),
        ("last good backup", last),
    ];
    let next = backup.next_at.as_deref().map(render::time);
    let next = backup.progress.clone().or(next);
    fields.extend(next.map(|text| ("next backup", text)));
    fields.extend(backup.error.clone().map(|error| ("backup error", error)));
    fields.extend(backup.warning.clone().map(|text| ("backup warning", text)));
    format!("\n{}", render::fields(fields))
}

/// The scheduled backups of a disk, by its first and its second schedule. `None` without any, and
/// if the caller may not see them.
pub(crate) async fn of_disk(session: &Session, name: &str) -> [Option<ScheduledBackup>; 2] {
    let listed = session.client.scheduled_backups(Some(name)).await;
    let mut jobs = listed.unwrap_or_default().into_iter();
    [jobs.next(), jobs.next()]
}

fn label(backup: &ScheduledBackup) -> String {
    match backup.kind {
        "disk" => backup.name.clone(),
        "class" => format!("(class {})", backup.name),
        other => format!("({other})"),
    }
}

fn table(all: &[ScheduledBackup]) -> String {
    let columns = [
        "OF",
        "TARGET",
        "EVERY",
        "KEEP",
        "STATE",
        "LAST GOOD",
        "NEXT",
    ];
    let time = |time: &Option<String>| match time.as_ref().and_then(|it| it.split_once('.')) {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => "-".into(),
    };
    let row = |backup: &ScheduledBackup| {
        let schedule = &backup.schedule;
        [
            label(backup),
            schedule.target.clone(),
            schedule.every_text(),
            schedule.keep_text(),
            backup.state.unwrap_or("-").into(),
            time(&backup.last_good_at),
            (backup.progress.clone()).unwrap_or_else(|| time(&backup.next_at)),
        ]
    };
    let mut problems = Vec::new();
    for backup in all {
        // A class's own row has the warning about its schedule.
        let is_own = backup.class.is_none() || backup.expiry_paused;
        let warning = backup.warning.as_ref().filter(|_| is_own);
        let texts = backup.error.iter().chain(warning);
        problems.extend(texts.map(|text| format!("{}: {text}", label(backup))));
    }
    render::table(
        columns.map(|name| Column::Left(name, 7)),
        all.iter().map(row),
    ) + &render::warnings(&problems)
}
