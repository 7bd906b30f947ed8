//! The flags that give a disk a schedule of snapshots.
//!
//! Invariant: the cluster sets a schedule in a step of its own, so what could refuse it is checked
//! before the disk is created or changed.

use std::time::Duration;

use clap::Args;
use hedgerow_admin::{AdminError, DiskDetails, ErrorCode, RetentionTiers, SnapshotSchedule};
use hedgerow_protocol::Schedule;

use crate::client::Session;
use crate::keep_flags::TierFlags;
use crate::{confirm, duration, render};

const DAY_SECONDS: u64 = 86_400;

/// The value of `--backup`.
#[derive(Debug, Clone, Copy)]
struct Backup(Option<SnapshotSchedule>);

fn backup(text: &str) -> Result<Backup, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Backup(None));
    }
    match duration::parse_retention(text).map(|keep| keep.as_secs()) {
        Ok(keep_seconds @ DAY_SECONDS..) => Ok(Backup(Some(SnapshotSchedule {
            every_seconds: DAY_SECONDS,
            keep_seconds,
            keep_tiers: RetentionTiers::default(),
        }))),
        _ => Err("use 2w, 1mo, 2mo, 6mo, another time of at least 1d, or `none`".into()),
    }
}

/// When a disk's snapshots are taken and deleted.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct ScheduleFlags {
    /// Take a snapshot now and every day, and keep each this long: 2w, 1mo, 2mo, 6mo or any other
    /// time. `none` ends the schedule. `hedgerow backup` copies snapshots out of the cluster
    #[arg(long, value_name = "TIME", value_parser = backup)]
    #[arg(conflicts_with_all = ["snapshot_every", "snapshot_keep"])]
    backup: Option<Backup>,
    /// Take a snapshot now and then at this interval, such as 15min or 1h
    #[arg(long, value_name = "TIME", value_parser = duration::parse_long)]
    snapshot_every: Option<Duration>,
    /// Keep each scheduled snapshot this long, such as 30d. The newest is always kept
    #[arg(long, value_name = "TIME", value_parser = duration::parse_retention)]
    snapshot_keep: Option<Duration>,
    #[command(flatten)]
    tiers: TierFlags,
}

impl ScheduleFlags {
    /// The ids of the flags, for a group of a command.
    pub(super) fn ids() -> impl Iterator<Item = &'static str> {
        let own = ["backup", "snapshot_every", "snapshot_keep"];
        own.into_iter().chain(TierFlags::IDS)
    }

    pub(super) fn is_given(&self) -> bool {
        self.backup.is_some()
            || self.snapshot_every.is_some()
            || self.snapshot_keep.is_some()
            || self.tiers.is_given()
    }

    /// The schedule that a disk with `present` is to have.
    fn applied_to(
        &self,
        present: Option<SnapshotSchedule>,
    ) -> Result<Option<SnapshotSchedule>, String> {
        let present = self.backup.map_or(present, |backup| backup.0);
        if self.snapshot_every.or(self.snapshot_keep).is_none() && !self.tiers.is_given() {
            return Ok(present);
        }
        let keep_tiers =
            (self.tiers).applied_to(present.map(|it| it.keep_tiers).unwrap_or_default());
        let seconds = |given: Option<Duration>| given.map(|time| time.as_secs());
        let every = seconds(self.snapshot_every).or(present.map(|old| old.every_seconds));
        let keep = seconds(self.snapshot_keep).or(present.map(|old| old.keep_seconds));
        // With tiers, a time to keep is optional: the least there is stands for none.
        let keep = match self.snapshot_keep.is_none() && !keep_tiers.is_empty() {
            true => keep.max(every),
            false => keep,
        };
        let (every_seconds, keep_seconds) = every.zip(keep).ok_or(
            "a new schedule needs both --snapshot-every and --snapshot-keep, or the first and a \
             flag such as --keep-daily",
        )?;
        let schedule = SnapshotSchedule {
            every_seconds,
            keep_seconds,
            keep_tiers,
        };
        schedule.check()?;
        Ok(Some(schedule))
    }

    /// As [`Self::applied_to`], with the error that the cluster would give.
    pub(super) fn checked(
        &self,
        present: Option<SnapshotSchedule>,
    ) -> Result<Option<SnapshotSchedule>, AdminError> {
        (self.applied_to(present)).map_err(|why| AdminError::new(ErrorCode::Invalid, why))
    }
}

/// Gives `disk` the schedule, unless it has it. An error says that the disk was `done` before
/// (created or changed), and how to repeat the rest.
pub(super) async fn set(
    session: &Session,
    disk: DiskDetails,
    schedule: Option<SnapshotSchedule>,
    done: Option<&str>,
) -> Result<DiskDetails, AdminError> {
    if disk.schedule == schedule {
        return Ok(disk);
    }
    let setting = session.client.set_schedule(&disk, schedule);
    let result = session.wait("setting the schedule", setting).await;
    let Some(done) = done else { return result };
    let result = result.map(|scheduled| scheduled.with_warnings(disk.warnings.clone()));
    result.map_err(|error| {
        let flags = schedule.map_or("--backup none".into(), |schedule| {
            let (every, keep) = times(schedule);
            let tiers = String::from_iter(schedule.keep_tiers.flags().map(|it| format!(" {it}")));
            format!("--snapshot-every {every} --snapshot-keep {keep}{tiers}")
        });
        let name = &disk.disk.name;
        let command = session
            .options
            .command_line(&format!("disk set {name} {flags}"));
        let cause = error.message;
        let message =
            format!("{name} was {done}, but setting its schedule failed: {cause}; run `{command}`");
        AdminError::new(error.code, message)
    })
}

fn times(schedule: SnapshotSchedule) -> (String, String) {
    let Schedule { every_ms, keep_ms } = schedule.into();
    (duration::text(every_ms), duration::text(keep_ms))
}

/// Such as `every 1d, kept for 14d`, or `none`.
pub(super) fn text(schedule: Option<SnapshotSchedule>) -> String {
    schedule.map_or("none".into(), |schedule| {
        let (every, keep) = times(schedule);
        let tiers = String::from_iter(schedule.keep_tiers.phrases().map(|it| format!(", {it}")));
        format!("every {every}, kept for {keep}{tiers}")
    })
}

/// Asks a terminal before lower tiers let snapshots of `disk` expire, and warns anybody else.
pub(super) async fn confirm_lower_tiers(
    session: &Session,
    disk: &DiskDetails,
    schedule: Option<SnapshotSchedule>,
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let tiers_of = |it: Option<SnapshotSchedule>| it.map(|it| it.keep_tiers).unwrap_or_default();
    let (name, tiers) = (&disk.disk.name, tiers_of(schedule));
    if tiers == tiers_of(disk.schedule) {
        return Ok(());
    }
    let listing = session.client.list_snapshots(name, false);
    let snapshots = session.wait("listing snapshots", listing).await?;
    let released = crate::snapshot::released_by(&snapshots, tiers);
    let (Some(oldest), count) = (released.first(), released.len() as u64) else {
        return Ok(());
    };
    let count = render::count(count, "snapshot");
    let text = format!("{count} from {oldest} on will expire after the next one");
    if tiers.is_empty() {
        let stay = format!("tiers have kept {count} from {oldest} on: only you delete those now");
        confirm::warn(&[stay]);
    } else if is_confirmed || !confirm::is_interactive() {
        confirm::warn(&[text]);
    } else {
        confirm::ask(&format!("{text}."), &format!("Keep fewer of {name}?"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: ScheduleFlags,
    }

    /// The schedule after these command lines, one after another.
    fn check(lines: &[&str]) -> Result<String, String> {
        let mut schedule = None;
        for line in lines {
            let parsed = Command::try_parse_from(format!("set {line}").split(' '));
            schedule = parsed
                .map_err(|error| error.to_string())?
                .flags
                .applied_to(schedule)?;
        }
        Ok(text(schedule))
    }

    #[test]
    fn backup_is_daily_and_either_half_of_a_schedule_can_change() {
        for (lines, expected) in [
            (&["--backup 2w"][..], "every 1d, kept for 14d"),
            (
                &["--backup 6mo", "--snapshot-every 1h"],
                "every 1h, kept for 180d",
            ),
            (&["--backup 1mo", "--backup none"], "none"),
            (
                &[
                    "--snapshot-every 1h --keep-daily 7",
                    "--keep-yearly unlimited",
                ],
                "every 1h, kept for 1h, 7 daily, unlimited yearly",
            ),
            (
                &["--backup 2w --keep-monthly 12"],
                "every 1d, kept for 14d, 12 monthly",
            ),
            (
                &[
                    "--snapshot-every 1m --snapshot-keep 6min",
                    "--snapshot-every 2m",
                ],
                "every 2min, kept for 6min",
            ),
            (
                &["--snapshot-every 15m --snapshot-keep 1y"],
                "every 15min, kept for 365d",
            ),
        ] {
            assert_eq!(check(lines).unwrap(), expected);
        }
        for (line, expected) in [
            ("--backup 2m", "2mo"),
            ("--snapshot-every 1m --snapshot-keep 6m", "6mo for months"),
            ("--snapshot-every 1h", "needs both"),
            ("--snapshot-every 1h --keep-hourly unlimited", "at most"),
            (
                "--snapshot-every 1d --snapshot-keep 1h",
                "at least one interval",
            ),
            ("--backup 2w --snapshot-keep 1d", "cannot be used with"),
        ] {
            assert!(check(&[line]).unwrap_err().contains(expected), "{line}");
        }
    }
}
