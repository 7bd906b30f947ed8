//! A node's runner of scheduled backups, against a cluster that leases it one job at a time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_admin::{AdminClient, LocalNode};
use hedgerow_env::{BoxFuture, WallTime};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupJob, BackupJobRecord, BackupOutcome, BackupReply,
    BackupRequest, BackupScheduleRecord, BackupScheduleReply, BackupScheduleRequest, BackupSubject,
    BackupTargetRecord, Extensions, Principal, decode,
};

use super::cluster::Cluster;
use super::{M, Rig};
use crate::run_scheduled;

/// The id of the good backup, and the error.
type Ended = (Option<String>, Option<String>);

/// Answers the requests about schedules and targets, and passes the others on.
struct Scheduler {
    cluster: Arc<Cluster>,
    url: String,
    due: Mutex<Option<BackupJob>>,
    ended: Mutex<Option<Ended>>,
}

impl Scheduler {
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
            _ => BackupScheduleReply::Listed {
                now: WallTime(0),
                schedules: Vec::new(),
                jobs: Vec::new(),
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

/// Has a runner do the job of the disk with this `id`, called `db`, which keeps one backup.
async fn run(rig: &Rig, id: u64, last_good: Option<&str>) -> Ended {
    let job = BackupJob {
        key: id.to_be_bytes().to_vec(),
        subject: BackupSubject::Disk("db".into()),
        class: None,
        schedule: BackupScheduleRecord {
            target: "vault".into(),
            keep_last: Some(1),
            ..BackupScheduleRecord::default()
        },
        record: BackupJobRecord {
            last_good: last_good.map(|id| (id.to_owned(), WallTime(0))),
            ..BackupJobRecord::default()
        },
    };
    let scheduler = Arc::new(Scheduler {
        cluster: Arc::clone(&rig.cluster),
        url: rig.root.to_str().unwrap().into(),
        due: Mutex::new(Some(job)),
        ended: Mutex::default(),
    });
    let env = &rig.repository.env;
    let client = AdminClient::local(env.clone(), scheduler.clone(), Principal::local());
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
