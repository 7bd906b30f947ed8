//! Named backup targets.
//!
//! Invariant: secrets go only to the node's own process, where the REST API runs its jobs.
//! Does not: contact a target, or parse its URL (`hedgerow-backup` does).

use hedgerow_protocol::{
    BACKUP_TARGETS_MAX, BackupReply, BackupRequest, BackupSubject, BackupTargetRecord,
    LABEL_BYTES_MAX, Principal, RECORD_VALUE_BYTES_MAX, RecordTable, RefusalKind, S3Secret,
    TaskWork, check_label, encode,
};

use super::Backups;
use crate::admin::cluster::check_extensions;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::BACKUP_TARGETS;

fn no_such_target(name: &str) -> AdminError {
    let name: String = name.chars().take(LABEL_BYTES_MAX + 1).collect();
    let text = format!(
        "no backup target is called {name:?} (CLI: `hedgerow backup target list` shows \
             them)"
    );
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

fn without_secrets(mut target: BackupTargetRecord) -> BackupTargetRecord {
    if let Some(access) = &mut target.s3 {
        access.secret_access_key = S3Secret::default();
        access.session_token = None;
    }
    target
}

/// Why the target `name` cannot be removed, and what to run first.
fn still_scheduled(subject: &BackupSubject, name: &str) -> String {
    let argument = match subject {
        BackupSubject::Metadata => "--metadata".into(),
        BackupSubject::Disk(disk) | BackupSubject::Second(disk) => {
            format!("{disk} --target {name}")
        }
        BackupSubject::Class(class) => format!("--class {class}"),
    };
    format!(
        "{subject} is backed up to {name}: remove that schedule first (CLI: `hedgerow backup \
         schedule remove {argument}`)"
    )
}

impl Backups {
    pub(in crate::admin) async fn answer_backup(
        &self,
        principal: &Principal,
        request: BackupRequest,
    ) -> Result<BackupReply, AdminError> {
        Ok(match request {
            BackupRequest::OpenTarget { .. } | BackupRequest::Report { .. }
                if *principal != Principal::local() =>
            {
                let text = "only a node runs the jobs of a named target".into();
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
            }
            BackupRequest::ListTargets => {
                let targets = self.cluster.records(TABLE, &[]).await?.into_iter();
                BackupReply::Targets(targets.map(|(_, one)| without_secrets(one)).collect())
            }
            BackupRequest::OpenTarget { name } => {
                let mut target = self.backup_target(&name).await?;
                self.secrets.unwrap_secrets(&mut target).await?;
                BackupReply::Targets(vec![target])
            }
            BackupRequest::AddTarget(target) => {
                let added = self.add_backup_target(*target).await?;
                BackupReply::Targets(vec![without_secrets(added)])
            }
            BackupRequest::CheckTarget(target) => {
                check_label("backup target", &target.name, "").map_err(AdminError::invalid)?;
                BackupReply::Warnings(Box::pin(self.check_target(*target)).await?)
            }
            BackupRequest::RemoveTarget { name } => {
                self.backup_target(&name).await?;
                let schedules = self.scheduled_backups().await?.schedules;
                if let Some((subject, _)) = schedules.iter().find(|(_, it)| it.target == name) {
                    let text = still_scheduled(subject, &name);
                    return Err(AdminError::Refused(RefusalKind::IN_USE, text));
                }
                self.forget_backups_at(&name).await?;
                let remove = |_: Option<BackupTargetRecord>| Ok(None);
                self.cluster
                    .update_record(TABLE, name.as_bytes(), remove)
                    .await?;
                BackupReply::Done
            }
            BackupRequest::Start {
                nonce,
                action,
                target,
                ..
            } => {
                self.backup_target(&target).await?;
                let work = TaskWork::Backup { nonce, action };
                BackupReply::Task(Box::new(
                    self.tasks.start_job(principal, work, target).await?,
                ))
            }
            BackupRequest::Report {
                task,
                phase,
                done,
                total,
                message,
            } => {
                let reported = self.tasks.report_job(task, phase, (done, total), message);
                BackupReply::Task(Box::new(reported.await?))
            }
        })
    }

    pub(super) async fn backup_target(&self, name: &str) -> Result<BackupTargetRecord, AdminError> {
        check_label("backup target", name, "").map_err(|_| no_such_target(name))?;
        let (found, _) = self.cluster.record(TABLE, name.as_bytes()).await?;
        found.ok_or_else(|| no_such_target(name))
    }

    async fn add_backup_target(
        &self,
        mut target: BackupTargetRecord,
    ) -> Result<BackupTargetRecord, AdminError> {
        check_extensions(&target.extensions)?;
        check_label("backup target", &target.name, "").map_err(AdminError::invalid)?;
        target.created = self.env.wall();
        if target.s3.is_none() && Box::pin(self.has_repository(&target)).await? {
            let tag = hedgerow_admin::BackupTarget::HAS_REPOSITORY_TAG;
            target.extensions.set(tag, Vec::new());
        }
        self.secrets.wrap_given(&mut target).await?;
        if encode(&target).len() > RECORD_VALUE_BYTES_MAX {
            return Err(AdminError::invalid(format!(
                "a backup target has at most {RECORD_VALUE_BYTES_MAX} bytes, with its keys and \
                 its CA certificates"
            )));
        }
        let count = self
            .cluster
            .records::<BackupTargetRecord>(TABLE, &[])
            .await?
            .len();
        let add = |present: Option<BackupTargetRecord>| match present {
            Some(present) if present.nonce == target.nonce => Ok(Some(present)),
            Some(_) => {
                let text = format!("a backup target called {:?} exists", target.name);
                Err(AdminError::Refused(RefusalKind::EXISTS, text))
            }
            None if count >= BACKUP_TARGETS_MAX => Err(AdminError::invalid(format!(
                "a cluster has at most {BACKUP_TARGETS_MAX} backup targets"
            ))),
            None => Ok(Some(target.clone())),
        };
        let added = self
            .cluster
            .update_record(TABLE, target.name.as_bytes(), add);
        Ok(added.await?.unwrap_or(target))
    }
}
