//! Schedules of backups, and the leases by which the nodes' processes share their jobs.
//!
//! Invariants: a job has one lease at a time, and a report under an older one changes nothing; a lease
//! ends when its node is down, silent or asks for another; one target is given one job at a time.
//! Does not: run a job (`hedgerow-backup` does).

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{NodeId, WallTime};
use hedgerow_protocol::{
    AdminReply, BACKUP_SILENCE_MAX_MS, BackupFailure, BackupJob, BackupJobRecord, BackupLease,
    BackupOutcome, BackupScheduleRecord, BackupScheduleReply, BackupScheduleRequest, BackupSubject,
    Encryption, Expectation, Liveness, Principal, RECORDS_MAX, RecordTable, RefusalKind, Roles,
    is_unfinished,
};

use super::Backups;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::lookup::{BACKUP_SCHEDULES, schedule_keys};
use crate::control::AdminError;

pub(super) const JOBS: RecordTable = RecordTable::BACKUP_JOBS;
pub(super) const METADATA_KEY: &[u8] = b"m";
const CLASS_PREFIX: &[u8] = b"c";
/// All proxies together ask for work once in this time, however many they are.
const POLL_MS: u64 = 3000;
/// Records that one request for work adds or deletes.
const UPKEEP_MAX: usize = 32;
/// What is kept of a job's texts.
const TEXT_BYTES_MAX: usize = 512;

pub(super) fn class_key(name: &str) -> Vec<u8> {
    [CLASS_PREFIX, name.as_bytes()].concat()
}

pub(super) fn clipped(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// The two tables, joined with the disks.
#[derive(Default)]
pub(in crate::admin) struct ScheduledBackups {
    pub(in crate::admin) schedules: Vec<(BackupSubject, BackupScheduleRecord)>,
    pub(in crate::admin) jobs: Vec<BackupJob>,
    /// The keys of the jobs that need a key service.
    encrypted: BTreeSet<Vec<u8>>,
    /// The keys of the jobs whose record is not stored yet.
    unrecorded: BTreeSet<Vec<u8>>,
    /// The records of what is deleted, or no longer scheduled.
    orphans: Vec<(RecordTable, Vec<u8>)>,
}

impl ScheduledBackups {
    /// Takes the schedules that no disk has: those of classes, and orphans.
    fn add_unclaimed(&mut self, schedules: BTreeMap<Vec<u8>, BackupScheduleRecord>) {
        for (key, schedule) in schedules {
            match key.strip_prefix(CLASS_PREFIX).map(String::from_utf8_lossy) {
                Some(name) => (self.schedules).push((BackupSubject::Class(name.into()), schedule)),
                None => self.orphans.push((BACKUP_SCHEDULES, key)),
            }
        }
    }
}

impl Backups {
    pub(in crate::admin) async fn reply_on_backup_schedules(
        &self,
        principal: &Principal,
        request: BackupScheduleRequest,
        expected: &Expectation,
    ) -> Result<AdminReply, AdminError> {
        let reply = self
            .answer_backup_schedules(principal, request, expected)
            .await?;
        Ok(AdminReply::BackupSchedules(Box::new(reply)))
    }

    async fn answer_backup_schedules(
        &self,
        principal: &Principal,
        request: BackupScheduleRequest,
        expected: &Expectation,
    ) -> Result<BackupScheduleReply, AdminError> {
        use BackupScheduleRequest as R;
        match request {
            R::List(disk) => {
                let mut all = self.scheduled_backups().await?;
                if let Some(subject) = disk.map(BackupSubject::Disk) {
                    all.jobs.retain(|job| job.subject == subject);
                    all.schedules.retain(|(own, _)| *own == subject);
                }
                // The command line of 1.0.0 cannot decode their subject, and their jobs show them.
                (all.schedules).retain(|(own, _)| !matches!(own, BackupSubject::Second(_)));
                let (now, schedules, jobs) = (self.backup_time(), all.schedules, all.jobs);
                Ok(BackupScheduleReply::Listed {
                    now,
                    schedules,
                    jobs,
                })
            }
            R::Set(subject, schedule) => {
                self.set_backup_schedule(&subject, schedule, expected).await
            }
            R::Preview(subject, schedule) => self.preview_backup_schedule(&subject, schedule).await,
            _ if *principal != Principal::local() => {
                let text = "only a node runs scheduled backups".into();
                Err(AdminError::Refused(RefusalKind::FORBIDDEN, text))
            }
            R::Lease => self.lease_backup().await,
            R::Report {
                key,
                nonce,
                outcome,
            } => self.report_backup(&key, nonce, &outcome).await,
            R::ToCheck(target) => self.jobs_to_check(target.as_deref()).await,
            R::Checked { key, id, fault } => self.record_check(&key, &id, fault).await,
            R::FoundRepository(target) => self.expect_repository(&target).await,
        }
    }

    /// The time that dates snapshots. Two nodes whose clocks disagree share it, so neither takes the
    /// other's last backup for one from the future.
    pub(in crate::admin) fn backup_time(&self) -> WallTime {
        self.env.cluster_time().latest
    }

    /// Without a schedule it costs one small query.
    pub(in crate::admin) async fn scheduled_backups(&self) -> Result<ScheduledBackups, AdminError> {
        self.scheduled_backups_with(None).await
    }

    /// As if the `proposed` schedule were stored under its key.
    pub(super) async fn scheduled_backups_with(
        &self,
        proposed: Option<(Vec<u8>, BackupScheduleRecord)>,
    ) -> Result<ScheduledBackups, AdminError> {
        let (mut all, now) = (ScheduledBackups::default(), self.backup_time());
        let reading = self.cluster.records(BACKUP_SCHEDULES, &[]);
        let mut schedules: BTreeMap<_, BackupScheduleRecord> = BTreeMap::from_iter(reading.await?);
        schedules.extend(proposed);
        if schedules.is_empty() {
            return Ok(all);
        }
        let records = self.cluster.records::<BackupJobRecord>(JOBS, &[]);
        let mut records = BTreeMap::from_iter(records.await?);
        let cluster = self.rpc.identity().cluster;
        let is_full = records.len() as u64 >= RECORDS_MAX;
        // Last, so that a record without a disk is that of a deleted one.
        let listed = self.groups.disk_entries(None, GROUP_TIMEOUT).await?;
        let disks = listed.entries.into_iter().flat_map(|entry| {
            let is_filled = !is_unfinished(&entry.record.description);
            let class = entry.labels().class.filter(|_| is_filled);
            let is_encrypted = entry.record.policy.encryption != Encryption::None;
            let ([first, second], name) = (schedule_keys(entry.record.disk), entry.record.name);
            let subject = BackupSubject::Disk(name.clone());
            let second = (second, BackupSubject::Second(name), None, is_encrypted);
            [(first, subject, class, is_encrypted), second]
        });
        let metadata = (METADATA_KEY.to_vec(), BackupSubject::Metadata, None, true);
        for (key, subject, class, is_encrypted) in std::iter::once(metadata).chain(disks) {
            let own = schedules.remove(&key);
            (all.schedules).extend(own.clone().map(|own| (subject.clone(), own)));
            let class = class.filter(|_| own.is_none());
            let inherited = || schedules.get(&class_key(class.as_ref()?)).cloned();
            let Some(schedule) = own.or_else(inherited) else {
                continue;
            };
            (all.encrypted).extend((is_encrypted || schedule.encrypt).then(|| key.clone()));
            let stored = records
                .remove(&key)
                .filter(|it| it.target == schedule.target && it.cluster == cluster);
            (all.unrecorded).extend((stored.is_none() && !is_full).then(|| key.clone()));
            let record = stored.unwrap_or_else(|| BackupJobRecord {
                target: schedule.target.clone(),
                cluster,
                since: now,
                failure: is_full.then(|| BackupFailure {
                    at: now,
                    count: 1,
                    message: format!("a cluster runs at most {RECORDS_MAX} scheduled backups"),
                }),
                ..BackupJobRecord::default()
            });
            all.jobs.push(BackupJob {
                key,
                subject: match subject {
                    BackupSubject::Second(name) => BackupSubject::Disk(name),
                    other => other,
                },
                class,
                schedule,
                record,
            });
        }
        all.add_unclaimed(schedules);
        (all.orphans).extend(records.into_keys().map(|key| (JOBS, key)));
        self.lookup.spare_trashed(&mut all.orphans).await?;
        all.schedules.sort_by(|one, other| one.0.cmp(&other.0));
        (all.jobs).sort_by(|one, other| one.subject.cmp(&other.subject));
        Ok(all)
    }

    /// The nodes that are up and can run a job.
    pub(super) fn runners(&self) -> BTreeSet<NodeId> {
        let view = self.groups.directory().view();
        let nodes = view.topology.nodes.iter();
        BTreeSet::from_iter(nodes.filter_map(|node| {
            let is_up = view.liveness_of(node) == Liveness::Up;
            (is_up && node.roles.contains(Roles::PROXY)).then_some(node.node)
        }))
    }

    async fn lease_backup(&self) -> Result<BackupScheduleReply, AdminError> {
        let (view, own) = (self.groups.directory().view(), self.rpc.identity().node);
        let up = self.runners();
        let idle = BackupScheduleReply::Idle(POLL_MS * up.len().max(1) as u64);
        let is_held = view.state.settings.settings.is_held();
        if self.holders.proxy().is_none() {
            return Ok(idle);
        }
        let (all, now) = (self.scheduled_backups().await?, self.backup_time());
        self.keep_backup_records(&all).await?;
        let is_live = |lease: &BackupLease| {
            let is_recent = now.0.abs_diff(lease.renewed.0) < BACKUP_SILENCE_MAX_MS;
            is_recent && lease.node != own && up.contains(&lease.node)
        };
        let is_running = |job: &&BackupJob| job.record.lease.as_ref().is_some_and(is_live);
        let running = all.jobs.iter().filter(is_running);
        let busy = BTreeSet::from_iter(running.map(|it| &it.record.target));
        let has_keys = self.env.key_service().is_ok();
        // A held cluster may have only one replica of its metadata, and no backup of it yet.
        let may_run = |job: &&BackupJob| !is_held || job.key == METADATA_KEY;
        let due = (all.jobs.iter())
            .filter(|job| job.due_at(now) <= now && !busy.contains(&job.record.target));
        let able = due
            .clone()
            .filter(|job| has_keys || !all.encrypted.contains(&job.key));
        let Some(mut job) = able
            .filter(may_run)
            .min_by_key(|job| job.due_at(now))
            .cloned()
        else {
            return Ok(idle);
        };
        // The last job of a round, and the first disk of its target in case rounds never end.
        let is_beside =
            |it: &&BackupJob| it.record.target == job.record.target && it.key != METADATA_KEY;
        let collects = due.filter(is_beside).count() == 1
            || all
                .jobs
                .iter()
                .find(is_beside)
                .is_some_and(|first| first.key == job.key);
        let seen = job.record.clone();
        if !job.is_expiry_paused() {
            // Records the disk's name before a backup is made, so that any rename is noticed.
            job.resume_expiry();
        }
        job.record.lease = Some(BackupLease {
            node: own,
            nonce: self.env.random("backup-lease").bits(),
            renewed: now,
            progress: "starting".into(),
        });
        let take = |present: Option<BackupJobRecord>| {
            Ok(if present.as_ref() == Some(&seen) {
                Some(job.record.clone())
            } else {
                present
            })
        };
        let leased = self.cluster.update_record(JOBS, &job.key, take);
        Ok(match leased.await? {
            Some(stored) if stored == job.record => BackupScheduleReply::Leased {
                job: Box::new(job),
                collects,
            },
            _ => idle,
        })
    }

    /// Stores the records of new jobs, which become overdue from then on, and deletes the orphans.
    async fn keep_backup_records(&self, all: &ScheduledBackups) -> Result<(), AdminError> {
        for (table, key) in all.orphans.iter().take(UPKEEP_MAX) {
            if *table == JOBS {
                self.cluster
                    .update_record(JOBS, key, |_| Ok(None::<BackupJobRecord>))
                    .await?;
            } else {
                self.cluster
                    .update_record(*table, key, |_| Ok(None::<BackupScheduleRecord>))
                    .await?;
            }
        }
        let new = (all.jobs.iter()).filter(|job| all.unrecorded.contains(&job.key));
        for job in new.take(UPKEEP_MAX) {
            let add = |present: Option<BackupJobRecord>| {
                let present = present.filter(|it| {
                    (&it.target, it.cluster) == (&job.record.target, job.record.cluster)
                });
                Ok(present.or_else(|| Some(job.record.clone())))
            };
            self.cluster.update_record(JOBS, &job.key, add).await?;
        }
        Ok(())
    }

    /// What was backed up to a target says nothing of a later one of its name.
    pub(super) async fn forget_backups_at(&self, target: &str) -> Result<(), AdminError> {
        for (key, record) in self.cluster.records::<BackupJobRecord>(JOBS, &[]).await? {
            if record.target == target {
                self.cluster
                    .update_record(JOBS, &key, |_| Ok(None::<BackupJobRecord>))
                    .await?;
            }
        }
        Ok(())
    }

    async fn report_backup(
        &self,
        key: &[u8],
        nonce: u64,
        outcome: &BackupOutcome,
    ) -> Result<BackupScheduleReply, AdminError> {
        let now = self.backup_time();
        let apply = |present: Option<BackupJobRecord>| {
            let mut record = present.unwrap_or_default();
            let Some(lease) = record.lease.as_mut().filter(|lease| lease.nonce == nonce) else {
                let text = "the job's lease has ended".into();
                return Err(AdminError::Refused(RefusalKind::CHANGED, text));
            };
            match outcome {
                BackupOutcome::Running(text) => {
                    (lease.renewed, lease.progress) = (now, clipped(text))
                }
                BackupOutcome::Ended { good, error } => {
                    let earlier = record.failure.take().filter(|_| good.is_none());
                    record.failure = error.as_ref().map(|message| BackupFailure {
                        at: now,
                        count: earlier.map_or(1, |it| it.count.saturating_add(1)),
                        message: clipped(message),
                    });
                    if good.is_some() {
                        record.set_fault(None);
                    }
                    record.last_good = good.clone().or(record.last_good);
                    record.lease = None;
                }
            }
            Ok(Some(record))
        };
        self.cluster.update_record(JOBS, key, apply).await?;
        Ok(BackupScheduleReply::Done)
    }
}
