//! A node's look at what schedules expire: for `doctor`, and before a schedule is set.
//!
//! Invariant: a command that it suggests names its cluster, its disks and a maker's mark, so it
//! deletes no other backup at a shared target.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_admin::{AdminClient, BackupSchedule, ScheduledBackup};
use hedgerow_backup::{BackupError, Forecast, Repository};
use hedgerow_env::Env;
use hedgerow_protocol::{BackupForecast, InspectionFinding as Finding};

use super::cluster::first_of;
use super::warning;
use crate::{duration, render};

/// Without a quorum the schedules are unknown, and the node's other findings must not wait for them.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// As long as the other checks of a target take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// Fits the client's time-out of 20 s.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(15);
/// The ids in a preview.
const EXPIRING_MAX: usize = 100;
/// Findings of one kind. The next run shows more, once these are dealt with.
const FINDINGS_MAX: usize = 10;
/// The disks in one command.
const DISKS_MAX: usize = 100;
/// The disks that one message names.
const NAMES_MAX: usize = 5;

/// The cluster's id, and a forecast for each of `jobs`. `client` acts as the node.
async fn read(
    env: &Env,
    client: &AdminClient,
    (target, jobs): (&str, &[ScheduledBackup]),
    limit: Duration,
) -> Result<(String, Vec<Forecast>), String> {
    let reading = async {
        let cluster = client.cluster_id().await?;
        let record = client.open_backup_target(target).await?;
        let repository = Repository::of_record(env.clone(), record)?;
        let forecasts = repository.forecast(&cluster, jobs).await?;
        Ok::<_, BackupError>((cluster, forecasts))
    };
    match env.timeout(limit, Box::pin(reading)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "{target} was not read within {} s",
            limit.as_secs()
        )),
    }
}

/// What `jobs` would expire at `target`.
pub(super) async fn preview(
    env: &Env,
    client: &AdminClient,
    target: &str,
    jobs: &[ScheduledBackup],
) -> Result<BackupForecast, String> {
    let mut sum = BackupForecast::default();
    for forecast in read(env, client, (target, jobs), PREVIEW_TIMEOUT).await?.1 {
        sum.expiring_count += forecast.expiring.len() as u64;
        sum.foreign_count += forecast.foreign_count;
        sum.expiring.extend(forecast.expiring);
        sum.expiring.truncate(EXPIRING_MAX);
        sum.kept.extend(forecast.kept);
        sum.kept.truncate(EXPIRING_MAX);
    }
    Ok(sum)
}

/// Finds the backups that pile up because no schedule expires them.
pub(super) async fn check(env: &Env, client: &AdminClient) -> Vec<Finding> {
    let Ok(Ok(all)) = env
        .timeout(LIST_TIMEOUT, client.scheduled_backups(None))
        .await
    else {
        return Vec::new();
    };
    let paused = all.iter().filter(|job| job.expiry_paused);
    let mut findings = Vec::from_iter(paused.take(FINDINGS_MAX).map(pause_finding));
    let mut by_target = BTreeMap::<String, Vec<ScheduledBackup>>::new();
    // The older backups of a renamed disk may be its only good ones.
    for job in all
        .into_iter()
        .filter(|it| it.mark.is_some() && !it.expiry_paused)
    {
        (by_target.entry(job.schedule.target.clone()).or_default()).push(job);
    }
    let mut checks = Vec::new();
    for (target, jobs) in by_target {
        checks.push(async move {
            // A target that cannot be read is a finding of another check.
            let found = read(
                env,
                client,
                (target.as_str(), jobs.as_slice()),
                CHECK_TIMEOUT,
            )
            .await;
            let (cluster, forecasts) = found.unwrap_or_default();
            leftover_findings(&cluster, &jobs, &forecasts)
        });
    }
    findings.extend(
        join_all(checks)
            .await
            .into_iter()
            .flatten()
            .take(FINDINGS_MAX),
    );
    findings
}

fn keep_flags(schedule: &BackupSchedule) -> String {
    let last = schedule
        .keep_last
        .map(|count| format!("--keep-last {count}"));
    let within = (schedule.keep_within_seconds).map(|it| {
        format!(
            "--keep-within {}",
            duration::text(it.max(1).saturating_mul(1000))
        )
    });
    let flags = last.into_iter().chain(within);
    Vec::from_iter(flags.chain(schedule.keep_tiers.flags())).join(" ")
}

fn pause_finding(job: &ScheduledBackup) -> Finding {
    let (name, schedule) = (&job.name, &job.schedule);
    let subject = (job.class.as_ref()).map_or(name.clone(), |class| format!("--class {class}"));
    let minutes = schedule.at_seconds / 60;
    let command = format!(
        "hedgerow backup schedule set {subject} --target {} --every {} --at {:02}:{:02} {}{}{}",
        schedule.target,
        duration::text(schedule.every_seconds.saturating_mul(1000)),
        minutes / 60,
        minutes % 60,
        keep_flags(schedule),
        if schedule.encrypt { " --encrypt" } else { "" },
        if schedule.skip_lost {
            " --skip-lost"
        } else {
            ""
        },
    );
    // A restored disk and the damaged one that it replaces are both renamed, and share their class.
    let others = match job.class {
        Some(_) => ". That also resumes the expiry of the class's other renamed disks",
        None => "",
    };
    warning(
        "backups",
        format!(
            "{name} was renamed, so its backups at {} do not expire",
            schedule.target
        ),
        format!("once you no longer need those from before the rename, run `{command}`{others}"),
    )
}

/// One finding for all disks that one command can deal with.
fn leftover_findings(
    cluster: &str,
    jobs: &[ScheduledBackup],
    forecasts: &[Forecast],
) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<(&ScheduledBackup, u64)>>::new();
    for (job, forecast) in jobs.iter().zip(forecasts) {
        for (mark, count) in &forecast.leftovers {
            let key = (mark, keep_flags(&job.schedule), job.disk_id.is_some());
            groups.entry(key).or_default().push((job, *count));
        }
    }
    let mut findings = Vec::new();
    for ((mark, keep, is_of_disks), mut members) in groups {
        // The mark is read from the target, and goes into a command line.
        if !(mark.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b":.-".contains(&byte)) {
            continue;
        }
        members.truncate(DISKS_MAX);
        let names = Vec::from_iter(members.iter().map(|(job, _)| job.name.as_str()));
        let ids = members.iter().filter_map(|(job, _)| job.disk_id);
        let ids = Vec::from_iter(ids.map(|id| id.to_string())).join(",");
        let (subject, flag) = match is_of_disks {
            true => (first_of(&names, NAMES_MAX), format!("--disk-ids {ids}")),
            false => ("the metadata".to_owned(), "--metadata".to_owned()),
        };
        let backups = render::count(members.iter().map(|(_, count)| count).sum(), "old backup");
        let target = &members[0].0.schedule.target;
        let origin = match mark.as_str() {
            "none" => "without a maker's mark",
            _ => "from a former schedule",
        };
        findings.push(warning(
            "backups",
            format!("{target} has {backups} of {subject} {origin}, which no schedule expires"),
            format!(
                "run `hedgerow backup expire {target} --cluster {cluster} {flag} --made-by {mark} \
                 {keep}`; with --dry-run it only lists them"
            ),
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use hedgerow_protocol::{BackupJob, BackupJobRecord, BackupScheduleRecord, BackupSubject};

    use super::*;

    fn job(key: &[u8], subject: BackupSubject) -> ScheduledBackup {
        let schedule = BackupScheduleRecord {
            target: "far".into(),
            every_ms: 60_000,
            keep_last: Some(7),
            keep_within_ms: Some(360_000),
            ..BackupScheduleRecord::default()
        };
        let job = BackupJob {
            key: key.to_vec(),
            subject,
            class: None,
            schedule,
            record: BackupJobRecord::default(),
        };
        ScheduledBackup::of_job(job, WallTime(0))
    }

    /// The command in the cure of `finding`, which must parse.
    fn command(finding: &Finding) -> &str {
        let line = finding.cure.split('`').nth(1).unwrap();
        let parsed = crate::command_tree::parse(line.split(' ').map(Into::into));
        assert!(parsed.is_ok(), "{line}");
        line
    }

    #[test]
    fn each_cure_is_a_command_that_names_exactly_its_backups() {
        let disk = |id: u64, name: &str| job(&id.to_be_bytes(), BackupSubject::Disk(name.into()));
        let jobs = [
            job(b"m", BackupSubject::Metadata),
            disk(3, "a"),
            disk(5, "b"),
        ];
        let mut forecast = Forecast::default();
        forecast
            .leftovers
            .extend([("none".to_owned(), 2), ("two words".to_owned(), 1)]);
        let findings = leftover_findings("c1", &jobs, &vec![forecast; 3]);
        let expected = ["--metadata", "--disk-ids 3,5"].map(|which| {
            format!(
                "hedgerow backup expire far --cluster c1 {which} --made-by none --keep-last 7 \
                 --keep-within 6min"
            )
        });
        assert_eq!(Vec::from_iter(findings.iter().map(command)), expected);
        assert!(findings[1].message.contains("4 old backups of a, b"));
        assert!(command(&pause_finding(&jobs[1])).contains("set a --target far --every 1min"));
    }

    #[test]
    fn the_cure_for_a_disk_of_a_class_says_that_it_resumes_the_others() {
        let mut disk = job(&3_u64.to_be_bytes(), BackupSubject::Disk("db".into()));
        assert!(!pause_finding(&disk).cure.contains("other renamed disks"));
        disk.class = Some("gold".into());
        let finding = pause_finding(&disk);
        assert!(command(&finding).contains("set --class gold --target far"));
        assert!(finding.cure.ends_with("other renamed disks"));
    }
}
