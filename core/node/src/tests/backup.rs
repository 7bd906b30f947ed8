//! Named backup targets, and the tasks of their jobs.

use hedgerow_admin::{ErrorCode, RoleName, TaskState};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupAction, BackupRequest, Principal, S3Access, S3Secret, TaskPhase,
};

use super::access::{audited, log_in};
use super::cluster::Cluster;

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
