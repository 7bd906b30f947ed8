//! A node's runner of scheduled backups, against a cluster that leases it one job at a time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_admin::{AdminClient, LocalNode, ScheduledBackup};
use hedgerow_env::{BoxFuture, WallTime};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupFault, BackupFaultKind, BackupJob, BackupJobRecord,
    BackupOutcome, BackupReply, BackupRequest, BackupScheduleRecord, BackupScheduleReply,
    BackupScheduleRequest, BackupSubject, BackupTargetRecord, DamagedBytes, Extensions, Principal,
    decode,
};

use super::cluster::Cluster;
use super::{BLOCK, M, Rig};
use crate::manifest::Manifest;
use crate::{ExpiryRule, Forecast, Progress, check_schedules, run_scheduled};

/// The id of the good backup, and the error.
type Ended = (Option<String>, Option<String>);

/// Answers the requests about schedules and targets, and passes the others on.
struct Scheduler {
    cluster: Arc<Cluster>,
    url: String,
    due: Mutex<Option<BackupJob>>,
    /// The jobs as they are once the backup has ended.
    listed: Vec<BackupJob>,
    ended: Mutex<Option<Ended>>,
    /// The job whose last backup is to be checked.
    watched: Mutex<Option<BackupJob>>,
}

impl Scheduler {
    fn new(rig: &Rig, due: Option<BackupJob>, listed: Vec<BackupJob>) -> (Arc<Self>, AdminClient) {
        let scheduler = Arc::new(Self {
            cluster: Arc::clone(&rig.cluster),
            url: rig.root.to_str().unwrap().into(),
            due: Mutex::new(due),
            listed,
            ended: Mutex::default(),
            watched: Mutex::default(),
        });
        let env = rig.repository.env.clone();
        let client = AdminClient::local(env, scheduler.clone(), Principal::local());
        (scheduler, client)
    }

    fn fault(&self) -> Option<BackupFaultKind> {
        let job = self.watched.lock().unwrap().clone().unwrap();
        job.record.fault().map(|fault| fault.kind)
    }

    fn answer(&self, request: BackupScheduleRequest) -> BackupScheduleReply {
        match request {
            BackupScheduleRequest::Lease => match self.due.lock().unwrap().take() {
                Some(job) => BackupScheduleReply::Leased {
                    job: Box::new(job),
                    collects: true,
                },
                None => BackupScheduleReply::Idle(1_000),
            },
            BackupScheduleRequest::Report { outcome, .. } => {
                if let BackupOutcome::Ended { good, error } = outcome {
                    *self.ended.lock().unwrap() = Some((good.map(|(id, _)| id), error));
                }
                BackupScheduleReply::Done
            }
            BackupScheduleRequest::ToCheck(_) => BackupScheduleReply::Listed {
                now: WallTime(0),
                schedules: Vec::new(),
                jobs: Vec::from_iter(self.watched.lock().unwrap().clone()),
            },
            BackupScheduleRequest::Checked { fault, .. } => {
                let at = WallTime(0);
                let fault = fault.map(|(kind, message)| BackupFault { kind, at, message });
                let mut watched = self.watched.lock().unwrap();
                watched.as_mut().unwrap().record.set_fault(fault.as_ref());
                BackupScheduleReply::Done
            }
            _ => BackupScheduleReply::Listed {
                now: WallTime(0),
                schedules: Vec::new(),
                jobs: self.listed.clone(),
            },
        }
    }
}

impl LocalNode for Scheduler {
    fn admin(&self, caller: Principal, coded: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let AdminRequest::WithErrorCodes { request } = &coded else {
            panic!("no error codes");
        };
        let reply = match decode(request).unwrap() {
            AdminRequest::BackupSchedules(request) => {
                AdminReply::BackupSchedules(Box::new(self.answer(*request)))
            }
            AdminRequest::Backup(BackupRequest::OpenTarget { name }) => {
                let target = BackupTargetRecord {
                    name,
                    nonce: 1,
                    url: self.url.clone(),
                    s3: None,
                    created: WallTime(0),
                    extensions: Extensions::default(),
                };
                AdminReply::Backup(Box::new(BackupReply::Targets(vec![target])))
            }
            _ => return self.cluster.admin(caller, coded),
        };
        Box::pin(async { reply })
    }
}

/// The job of the disk with this `id`, called `db`, which keeps one backup.
fn job(id: u64) -> BackupJob {
    BackupJob {
        key: id.to_be_bytes().to_vec(),
        subject: BackupSubject::Disk("db".into()),
        class: None,
        schedule: BackupScheduleRecord {
            target: "vault".into(),
            keep_last: Some(1),
            ..BackupScheduleRecord::default()
        },
        record: BackupJobRecord::default(),
    }
}

async fn run(rig: &Rig, id: u64, last_good: Option<&str>) -> Ended {
    let mut job = job(id);
    job.record.last_good = last_good.map(|id| (id.to_owned(), WallTime(0)));
    run_job(rig, job.clone(), vec![job]).await
}

/// The id of the backup that `job` makes.
async fn made_by(rig: &Rig, job: &BackupJob) -> String {
    let (good, error) = run_job(rig, job.clone(), vec![job.clone()]).await;
    assert_eq!(error, None);
    good.unwrap()
}

/// Has a runner do `job`.
async fn run_job(rig: &Rig, job: BackupJob, listed: Vec<BackupJob>) -> Ended {
    let (scheduler, client) = Scheduler::new(rig, Some(job), listed);
    let env = &rig.repository.env;
    let runner = run_scheduled(env.clone(), client);
    env.timeout(Duration::from_secs(300), runner)
        .await
        .unwrap_err();
    let ended = scheduler.ended.lock().unwrap().take();
    ended.expect("the job has ended")
}

fn disk_id(rig: &Rig) -> u64 {
    rig.cluster.state().disk("db").unwrap().record.disk.0
}

#[tokio::test(start_paused = true)]
async fn old_backups_expire_only_after_a_good_one_of_the_same_disk() {
    let rig = Rig::new(M);
    let id = disk_id(&rig);
    rig.write(0, M, 1);
    let first = run(&rig, id, None).await.0.unwrap();

    rig.write(0, M, 2);
    rig.cluster.state().fail_from = Some(0);
    let (good, error) = run(&rig, id, Some(&first)).await;
    assert!(good.is_none() && error.is_some());
    rig.restore(&first).await.unwrap();

    rig.cluster.state().fail_from = None;
    let (good, error) = run(&rig, id, Some(&first)).await;
    assert_eq!(error, None);
    let (second, expected) = (good.unwrap(), rig.cluster.state().image("db"));
    assert!(!rig.manifest(&first).exists() && !rig.chunk(1).exists());
    assert_eq!(rig.restore(&second).await.unwrap(), expected);

    // Another disk has taken the name since the job was leased.
    rig.cluster.state().create("db", M);
    let (good, error) = run(&rig, id, Some(&second)).await;
    assert!(good.is_none() && error.unwrap().contains("another disk"));
    assert!(rig.manifest(&second).exists());
}

#[tokio::test(start_paused = true)]
async fn a_schedule_begins_no_new_repository_where_its_last_backup_is_missing() {
    let rig = Rig::new(M);
    let (good, error) = run(&rig, disk_id(&rig), Some("earlier")).await;
    assert!(good.is_none() && error.unwrap().contains("Mount its file system"));
    assert_eq!(rig.repository.exists().await, Ok(false));
}

/// The backup of `job`, as 1.0.0 would have written it.
async fn unmarked(rig: &Rig, job: &BackupJob) -> String {
    let id = made_by(rig, job).await;
    let mut manifest = Manifest::decode(&std::fs::read(rig.manifest(&id)).unwrap(), &id).unwrap();
    manifest.made_by = None;
    std::fs::write(rig.manifest(&id), manifest.encode()).unwrap();
    id
}

fn exist<const N: usize>(rig: &Rig, ids: [&String; N]) -> [bool; N] {
    ids.map(|id| rig.manifest(id).exists())
}

async fn forecast(rig: &Rig, job: &BackupJob) -> Forecast {
    let cluster = rig.client.cluster_id().await.unwrap();
    let jobs = [ScheduledBackup::of_job(job.clone(), WallTime(0))];
    rig.repository
        .forecast(&cluster, &jobs)
        .await
        .unwrap()
        .remove(0)
}

#[tokio::test(start_paused = true)]
async fn a_schedule_deletes_only_its_own_backups_as_its_forecast_says() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    let own = job(disk_id(&rig));
    let (mut former, mut of_class) = (own.clone(), own.clone());
    former.schedule = former.schedule.replacing(None, 7);
    of_class.class = Some("gold".into());
    let manual = rig.back_up().await.backup.id;
    let old = unmarked(&rig, &own).await;
    let (former, of_class) = (made_by(&rig, &former).await, made_by(&rig, &of_class).await);
    let first = made_by(&rig, &own).await;

    let said = forecast(&rig, &own).await;
    assert_eq!(
        (said.expiring, said.foreign_count),
        (vec![first.clone()], 4)
    );
    let marks = [
        "class:gold:0000000000000000",
        "none",
        "schedule:0000000000000007",
    ];
    assert_eq!(Vec::from_iter(said.leftovers.into_keys()), marks);
    let second = made_by(&rig, &own).await;
    assert_eq!(
        exist(&rig, [&manual, &old, &former, &of_class, &second]),
        [true; 5]
    );
    assert!(!rig.manifest(&first).exists());
}

#[tokio::test(start_paused = true)]
async fn a_schedule_leaves_another_clusters_disk_of_its_name_and_id_alone() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    let job = job(disk_id(&rig));
    let theirs = made_by(&rig, &job).await;
    let their_old = unmarked(&rig, &job).await;
    let their_new = made_by(&rig, &job).await;
    assert!(!rig.manifest(&theirs).exists());
    rig.cluster.state().id = "another".into();
    let our_old = unmarked(&rig, &job).await;
    made_by(&rig, &job).await;

    // The command that `doctor` gives.
    let rule = ExpiryRule {
        keep_last: Some(1),
        cluster: Some("another".into()),
        disk_ids: vec![disk_id(&rig)],
        made_by: Some("none".into()),
        ..ExpiryRule::default()
    };
    let removal = rig.repository.expire(&rule, &Progress::default()).await;
    assert_eq!(removal.unwrap().deleted, [our_old]);
    assert_eq!(exist(&rig, [&their_old, &their_new]), [true; 2]);
    assert!(forecast(&rig, &job).await.leftovers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_backup_that_is_also_asked_for_by_hand_stays() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    let job = job(disk_id(&rig));
    let first = made_by(&rig, &job).await;
    let listed = rig.repository.list(None).await.unwrap().remove(0);
    let snapshot = listed.snapshot.unwrap();
    let again = rig
        .try_back_up(&format!("db@{snapshot}"), false)
        .await
        .unwrap();
    assert!(again.existed && again.backup.id == first);
    made_by(&rig, &job).await;
    rig.restore(&first).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_schedule_expires_by_what_it_is_when_its_backup_has_ended() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    let leased = job(disk_id(&rig));
    let first = made_by(&rig, &leased).await;
    let (mut renamed, mut longer) = (leased.clone(), leased.clone());
    renamed.record.pause_expiry();
    longer.schedule.keep_last = Some(9);
    for listed in [vec![renamed], vec![longer], Vec::new()] {
        let (good, error) = run_job(&rig, leased.clone(), listed).await;
        assert!(good.is_some() && error.is_none() && rig.manifest(&first).exists());
    }
    made_by(&rig, &leased).await;
    assert_eq!(rig.states().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_keeps_its_last_intact_backup() {
    let rig = Rig::new(M);
    let mut job = job(disk_id(&rig));
    job.schedule.keep_last = Some(2);
    rig.write(0, M, 1);
    let intact = made_by(&rig, &job).await;
    rig.write(0, M, 2);
    job.record.last_good = Some((made_by(&rig, &job).await, WallTime(0)));
    // The next backup shares this chunk without reading it.
    std::fs::write(rig.chunk(2), "rot").unwrap();
    let (good, error) = run_job(&rig, job.clone(), vec![job]).await;
    assert!(good.is_none() && error.unwrap().contains("is damaged"));
    rig.restore(&intact).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_schedule_reads_back_what_is_new_in_its_backup() {
    let rig = Rig::new(2 * M);
    let mut job = job(disk_id(&rig));
    // So that no expiry reads anything.
    job.schedule.keep_last = Some(9);
    rig.write(0, M, 1);
    job.record.last_good = Some((made_by(&rig, &job).await, WallTime(0)));
    rig.write(M, M, 2);
    // The target has the new chunk from a backup that the schedule has never read.
    rig.back_up().await;
    std::fs::write(rig.chunk(2), "rot").unwrap();
    let (good, error) = run_job(&rig, job.clone(), vec![job.clone()]).await;
    assert!(good.is_none() && error.unwrap().contains("is damaged"));
    let retried = made_by(&rig, &job).await;
    rig.restore(&retried).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_backup_with_zeros_is_a_failure_and_displaces_no_whole_one() {
    let rig = Rig::new(M);
    let mut job = job(disk_id(&rig));
    job.schedule.skip_lost = true;
    rig.write(0, M, 1);
    let whole = made_by(&rig, &job).await;
    rig.write(0, M, 2);
    rig.cluster.state().corrupt = vec![DamagedBytes {
        offset: 0,
        length: BLOCK,
        is_lost: false,
    }];
    for _ in 0..2 {
        let (made, error) = run_job(&rig, job.clone(), vec![job.clone()]).await;
        assert!(error.unwrap().contains("has zeros"));
        let (scheduler, client) = watching(&rig, made.unwrap());
        let env = &rig.repository.env;
        check_schedules(env, &client, "vault").await.unwrap();
        assert_eq!(scheduler.fault(), Some(BackupFaultKind::Partial));
    }
    rig.restore(&whole).await.unwrap();
}

/// A cluster whose job has the last backup `id`.
fn watching(rig: &Rig, id: String) -> (Arc<Scheduler>, AdminClient) {
    let (scheduler, client) = Scheduler::new(rig, None, Vec::new());
    let mut job = job(disk_id(rig));
    job.record.last_good = Some((id, WallTime(0)));
    *scheduler.watched.lock().unwrap() = Some(job);
    (scheduler, client)
}

#[tokio::test(start_paused = true)]
async fn a_node_notices_what_others_do_to_the_last_backup() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    let id = made_by(&rig, &job(disk_id(&rig))).await;
    let (scheduler, client) = watching(&rig, id.clone());
    let env = &rig.repository.env;
    let mut runner = run_scheduled(env.clone(), client);
    let mut fault = async || {
        let running = env.timeout(Duration::from_secs(60), &mut runner);
        running.await.unwrap_err();
        scheduler.fault()
    };
    assert_eq!(fault().await, None);

    let aside = rig.root.with_extension("aside");
    std::fs::rename(&rig.root, &aside).unwrap();
    assert_eq!(fault().await, Some(BackupFaultKind::Unreachable));
    std::fs::rename(&aside, &rig.root).unwrap();
    assert_eq!(fault().await, None);

    std::fs::write(rig.chunk(1), "rot").unwrap();
    assert_eq!(rig.damaged().await, std::slice::from_ref(&id));
    assert_eq!(fault().await, Some(BackupFaultKind::Damaged));
    rig.delete(&id).await;
    assert_eq!(fault().await, Some(BackupFaultKind::Gone));
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_backup_is_not_good_without_the_chunks_that_it_takes_over() {
    let rig = Rig::new(M);
    let mut job = job(disk_id(&rig));
    // So that no expiry reads anything.
    job.schedule.keep_last = Some(9);
    rig.write(0, M, 1);
    job.record.last_good = Some((made_by(&rig, &job).await, WallTime(0)));
    std::fs::remove_file(rig.chunk(1)).unwrap();
    let (good, error) = run_job(&rig, job.clone(), vec![job.clone()]).await;
    assert!(good.is_none() && error.unwrap().contains("is missing"));
    let retried = made_by(&rig, &job).await;
    rig.restore(&retried).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_notices_a_missing_chunk_of_the_last_backup() {
    let rig = Rig::new(M);
    let job = job(disk_id(&rig));
    rig.write(0, M, 1);
    let (scheduler, client) = watching(&rig, made_by(&rig, &job).await);
    std::fs::remove_file(rig.chunk(1)).unwrap();
    let env = &rig.repository.env;
    check_schedules(env, &client, "vault").await.unwrap();
    assert_eq!(scheduler.fault(), Some(BackupFaultKind::Damaged));
    let next = made_by(&rig, &job).await;
    rig.restore(&next).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_verify_of_the_whole_target_covers_its_backups_of_metadata() {
    let rig = Rig::new(M);
    rig.write(0, M, 1);
    rig.back_up().await;
    let (folder, id) = (rig.root.join("metadata"), "0123456789abcdef_1_0000");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join(id), "rot").unwrap();
    assert_eq!(rig.damaged().await, [id]);
}
