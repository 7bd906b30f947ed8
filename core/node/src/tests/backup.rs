//! Named backup targets, the tasks of their jobs, and the leases of scheduled ones.

use hedgerow_admin::{AdminClient, BackupSchedule, ErrorCode, RoleName, TaskState};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupAction, BackupFaultKind, BackupJob, BackupOutcome,
    BackupRequest, BackupScheduleReply, BackupSubject, Principal, S3Access, S3Secret, TaskPhase,
};

use super::access::{audited, log_in};
use super::cluster::{A_WHILE, Cluster, Machine};

#[tokio::test(start_paused = true)]
async fn only_the_node_itself_gets_a_targets_secret_and_reports_on_its_jobs() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = log_in(&n1, "ana", RoleName::Admin).await;
    let operator = log_in(&n2, "olga", RoleName::Operator).await;
    let access = S3Access {
        secret_access_key: S3Secret("hunter2".into()),
        session_token: Some(S3Secret("token".into())),
        ..S3Access::default()
    };
    let add = async |nonce| {
        let (name, url, access) = ("far".into(), "s3://b".into(), Some(access.clone()));
        let added = admin.add_backup_target(name, url, access, Some(nonce));
        added.await.map(drop).map_err(|error| error.code)
    };
    let added = [add(1).await, add(1).await, add(2).await];
    assert_eq!(added, [Ok(()), Ok(()), Err(ErrorCode::Exists)]);

    let list = AdminRequest::Backup(BackupRequest::ListTargets);
    let listed = n2.node.admin_as(&Principal::local(), list).await;
    assert!(matches!(listed, AdminReply::Backup(_)));
    let bytes = hedgerow_protocol::encode(&listed);
    assert!(!String::from_utf8_lossy(&bytes).contains("hunter2"));
    let refusal = admin.open_backup_target("far").await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Forbidden);
    let own = n2.admin();
    let opened = own.open_backup_target("far").await.unwrap();
    assert_eq!(opened.s3, Some(access.clone()));

    let start = operator.start_backup_task(BackupAction::Verify, "far", Vec::new(), None);
    let task = start.await.unwrap();
    let forged = admin.report_backup_task(&task, TaskPhase::Succeeded, (0, 0), String::new());
    assert_eq!(forged.await.unwrap_err().code, ErrorCode::Forbidden);
    let report = own.report_backup_task(&task, TaskPhase::Running, (1, 4), "reading".into());
    report.await.unwrap();
    let seen = admin.task(&task.id).await.unwrap();
    assert_eq!((seen.state, seen.progress.done), (TaskState::Running, 1));
    let entry = audited(&admin).await.pop().unwrap();
    assert_eq!(entry, "token:olga backup.verify far done");
}

/// The job that a node is given, if any.
async fn lease(client: &AdminClient) -> Option<BackupJob> {
    match client.lease_backup().await.unwrap() {
        BackupScheduleReply::Leased { job, .. } => Some(*job),
        _ => None,
    }
}

async fn schedule_by_class(first: &AdminClient) {
    let spec = serde_json::json!({ "name": "db", "size_bytes": 1 << 20, "class": "bronze" });
    (first
        .provision_disk(serde_json::from_value(spec).unwrap(), None)
        .await)
        .unwrap();
    (first
        .add_backup_target("far".into(), "/far".into(), None, None)
        .await)
        .unwrap();
    let schedule = serde_json::json!({ "target": "far", "every_seconds": 600, "keep_last": 2 });
    let schedule: BackupSchedule = serde_json::from_value(schedule).unwrap();
    let set = async |subject| {
        first
            .set_backup_schedule(subject, Some(schedule.clone()))
            .await
    };
    let refusal = set(BackupSubject::Metadata).await.unwrap_err();
    assert!(refusal.message.contains("[kms]"), "{refusal}");
    set(BackupSubject::Class("bronze".into())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_backup_has_one_runner_and_passes_on_when_that_dies() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (first, second) = (n1.admin(), n2.admin());
    schedule_by_class(&first).await;
    let stranger = log_in(&n1, "ana", RoleName::Admin).await;
    assert_eq!(
        stranger.lease_backup().await.unwrap_err().code,
        ErrorCode::Forbidden
    );

    let dying = lease(&n3.admin()).await.unwrap();
    assert_eq!(lease(&first).await, None);
    n3.process.kill();
    cluster.network.unlisten("n3:1");
    cluster.env.sleep(A_WHILE).await;
    let job = lease(&second).await.unwrap();
    let ended = |good: Option<&str>, error: Option<&str>| BackupOutcome::Ended {
        good: good.map(|id| (id.into(), n1.node.env().wall())),
        error: error.map(Into::into),
    };
    let late = first.report_backup(&dying, ended(Some("late"), None)).await;
    assert_eq!(late.unwrap_err().code, ErrorCode::Changed);

    let alerts = async || {
        let ids = first
            .alerts()
            .await
            .unwrap()
            .into_iter()
            .map(|alert| alert.id);
        Vec::from_iter(ids.filter(|id| id.starts_with("backup")))
    };
    (second
        .report_backup(&job, ended(None, Some("no room")))
        .await)
        .unwrap();
    assert_eq!(
        (alerts().await, lease(&first).await),
        (vec!["backup_failed:db".into()], None)
    );
    cluster.env.sleep(2 * A_WHILE).await;
    let job = lease(&first).await.unwrap();
    (first.report_backup(&job, ended(Some("good"), None)).await).unwrap();
    let shown = second
        .scheduled_backups(Some("db"))
        .await
        .unwrap()
        .remove(0);
    assert_eq!(
        (shown.last_good.as_deref(), alerts().await.len()),
        (Some("good"), 0)
    );

    cluster.set_clock(1, 3_600_000);
    cluster.set_clock(2, 3_600_000);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(alerts().await, ["backup_overdue:db"]);
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_backup_goes_on_after_every_clock_has_stepped_back() {
    let cluster = Cluster::empty();
    (1..=3).for_each(|node| cluster.set_clock(node, 86_400_000));
    let (cluster, [n1, _n2, _n3]) = cluster.with_three().await;
    let admin = n1.admin();
    schedule_by_class(&admin).await;
    let back_up = async || {
        let job = lease(&admin).await.expect("the job is due");
        let (good, error) = (Some(("id".into(), n1.node.env().wall())), None);
        let report = admin.report_backup(&job, BackupOutcome::Ended { good, error });
        report.await.unwrap();
        assert_eq!(lease(&admin).await, None);
    };
    back_up().await;
    (1..=3).for_each(|node| cluster.set_clock(node, 0));
    cluster.env.sleep(A_WHILE).await;
    back_up().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_schedule_keeps_at_least_one_interval() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    schedule_by_class(&admin).await;
    let set = async |keep_last, keep_within_seconds| {
        let mut schedule = BackupSchedule::default();
        (schedule.target, schedule.every_seconds) = ("far".into(), 86_400);
        (schedule.keep_last, schedule.keep_within_seconds) = (keep_last, Some(keep_within_seconds));
        let subject = BackupSubject::Disk("db".into());
        let set = admin.set_backup_schedule(subject, Some(schedule)).await;
        set.map_err(|error| error.code)?;
        let listed = admin.scheduled_backups(Some("db")).await.unwrap();
        Ok::<_, ErrorCode>(listed[0].warning.is_some())
    };
    assert_eq!(set(None, 86_400).await, Ok(false));
    assert_eq!(set(None, 30).await, Err(ErrorCode::Invalid));
    assert_eq!(set(Some(7), 30).await, Ok(true));
}

async fn rename(admin: &AdminClient, from: &str, to: &str) {
    let seen = admin.show_disk(from).await.unwrap();
    admin.rename_disk(&seen, to).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rename_pauses_the_expiry_until_the_schedule_is_set_again() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    schedule_by_class(&admin).await;
    let listed = async |name: &str| admin.scheduled_backups(Some(name)).await.unwrap().remove(0);
    assert!(!lease(&admin).await.unwrap().is_expiry_paused());
    let before = listed("db").await;

    rename(&admin, "db", "old").await;
    assert!(listed("old").await.warning.unwrap().contains("renamed"));
    rename(&admin, "old", "db").await;
    assert!(lease(&admin).await.unwrap().is_expiry_paused());

    let class = BackupSubject::Class("bronze".into());
    let preview = admin.preview_backup_schedule(class.clone(), &before.schedule);
    assert!(preview.await.unwrap().warnings[0].contains("resumes the expiry of db"));
    assert!(listed("db").await.expiry_paused);
    let setting = admin.set_backup_schedule(class, Some(before.schedule));
    setting.await.unwrap();
    let after = listed("db").await;
    assert_eq!((after.expiry_paused, after.mark), (false, before.mark));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_keeps_its_mark_until_it_is_removed_and_a_preview_names_the_replaced_one() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    schedule_by_class(&admin).await;
    let listed = async || admin.scheduled_backups(Some("db")).await.unwrap().remove(0);
    let (inherited, db) = (listed().await, BackupSubject::Disk("db".into()));
    let set = async |schedule: Option<&BackupSchedule>| {
        let setting = admin.set_backup_schedule(db.clone(), schedule.cloned());
        setting.await.unwrap();
        listed().await.mark
    };
    let mut schedule = inherited.schedule.clone();
    let preview = admin
        .preview_backup_schedule(db.clone(), &schedule)
        .await
        .unwrap();
    assert!(preview.warnings[0].contains("class bronze") && !preview.may_delete());
    let first = set(Some(&schedule)).await;
    assert_ne!(first, inherited.mark);

    schedule.keep_last = Some(1);
    let preview = admin
        .preview_backup_schedule(db.clone(), &schedule)
        .await
        .unwrap();
    assert!(preview.warnings[0].ends_with("to far every 10min, keeping last 2"));
    assert_eq!(preview.expiring_count, None, "this node reads no target");
    assert_eq!(set(Some(&schedule)).await, first);
    assert_eq!(set(None).await, inherited.mark);
    assert_ne!(set(Some(&schedule)).await, first);
}

/// Runs the job that is due, which makes the backup `id`.
async fn back_up(node: &Machine, id: &str) -> BackupJob {
    let admin = node.admin();
    let job = lease(&admin).await.expect("the job is due");
    let (good, error) = (Some((id.into(), node.node.env().wall())), None);
    let report = admin.report_backup(&job, BackupOutcome::Ended { good, error });
    report.await.unwrap();
    job
}

/// The state of the schedule of `db`, its last good backup, and whether it has an alert.
async fn verdict(admin: &AdminClient) -> (&'static str, Option<String>, bool) {
    let listing = admin.with_retries(|| admin.scheduled_backups(Some("db")));
    let shown = listing.await.unwrap().remove(0);
    let alerts = admin.alerts().await.unwrap();
    let has_alert = alerts.iter().any(|it| it.id == "backup_failed:db");
    (shown.state.unwrap(), shown.last_good, has_alert)
}

#[tokio::test(start_paused = true)]
async fn a_schedule_fails_until_its_damaged_backup_is_replaced_also_across_a_restart() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    schedule_by_class(&n1.admin()).await;
    let job = back_up(&n1, "first").await;
    let damage = || Some((BackupFaultKind::Damaged, "first is damaged".to_owned()));
    let admin = n1.admin();
    (admin.report_backup_check(&job, "first", damage()).await).unwrap();
    assert_eq!(verdict(&admin).await, ("failed", None, true));

    drop(admin);
    let n1 = cluster.restart(1, n1).await;
    cluster.env.sleep(2 * A_WHILE).await;
    let admin = n1.admin();
    assert_eq!(verdict(&admin).await, ("failed", None, true));
    back_up(&n1, "second").await;
    (admin.report_backup_check(&job, "first", damage()).await).unwrap();
    assert_eq!(verdict(&admin).await, ("ok", Some("second".into()), false));
}

#[tokio::test(start_paused = true)]
async fn one_node_watches_the_targets_and_an_absent_target_fails_its_schedules_until_it_is_back() {
    let (_cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    schedule_by_class(&admin).await;
    let job = back_up(&n1, "first").await;
    let mut watched = 0;
    for node in [&n1, &n2, &n3] {
        watched += node.admin().backups_to_check(None).await.unwrap().len();
        let at_target = node.admin().backups_to_check(Some("far")).await;
        assert_eq!(at_target.unwrap().len(), 1);
    }
    assert_eq!(watched, 1);

    let absent = || Some((BackupFaultKind::Unreachable, "no repository".to_owned()));
    let stranger = log_in(&n1, "ana", RoleName::Admin).await;
    let forged = stranger.report_backup_check(&job, "first", absent()).await;
    assert_eq!(forged.unwrap_err().code, ErrorCode::Forbidden);
    (admin.report_backup_check(&job, "first", absent()).await).unwrap();
    assert_eq!(
        verdict(&admin).await,
        ("failed", Some("first".into()), true)
    );
    (admin.report_backup_check(&job, "first", None).await).unwrap();
    assert_eq!(verdict(&admin).await, ("ok", Some("first".into()), false));

    admin.report_repository("far").await.unwrap();
    assert!(admin.backup_target("far").await.unwrap().has_repository);
}
