//! Records what checks of the targets have found: faults of the jobs' last backups, and repositories.
//!
//! Invariant: a fault belongs to one backup, and news of an earlier backup changes nothing.
//! Does not: read a target (`hedgerow-backup` does).

use hedgerow_admin::BackupTarget;
use hedgerow_protocol::{
    BackupFault, BackupFaultKind, BackupJobRecord, BackupScheduleReply, BackupTargetRecord,
    LEVEL_SAFE_DEFAULTS, RecordTable,
};

use super::Backups;
use super::schedules::{JOBS, clipped};
use crate::control::AdminError;

impl Backups {
    /// Without a `target`, only the first of the runners gets any, so that targets are read once.
    pub(super) async fn jobs_to_check(
        &self,
        target: Option<&str>,
    ) -> Result<BackupScheduleReply, AdminError> {
        let is_first = self.runners().first() == Some(&self.rpc.identity().node);
        let level = self.groups.directory().view().state.feature_level;
        let mut jobs = Vec::new();
        if level >= LEVEL_SAFE_DEFAULTS && (is_first || target.is_some()) {
            jobs = self.scheduled_backups().await?.jobs;
            jobs.retain(|job| target.is_none_or(|name| name == job.schedule.target));
        }
        Ok(BackupScheduleReply::Listed {
            now: self.backup_time(),
            schedules: Vec::new(),
            jobs,
        })
    }

    pub(super) async fn record_check(
        &self,
        key: &[u8],
        id: &str,
        fault: Option<(BackupFaultKind, String)>,
    ) -> Result<BackupScheduleReply, AdminError> {
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        let fault = fault.map(|(kind, message)| BackupFault {
            kind,
            at: self.backup_time(),
            message: clipped(&message),
        });
        let is_gone = (fault.as_ref()).is_some_and(|it| it.kind == BackupFaultKind::Gone);
        let apply = |present: Option<BackupJobRecord>| {
            Ok(present.map(|mut record| {
                let is_last = (record.last_good.as_ref()).is_some_and(|(last, _)| last == id);
                // A job expires its last backup before it reports the new one.
                let may_have_expired = is_gone && record.lease.is_some();
                if is_last && !may_have_expired {
                    record.set_fault(fault.as_ref());
                }
                record
            }))
        };
        self.cluster.update_record(JOBS, key, apply).await?;
        Ok(BackupScheduleReply::Done)
    }

    pub(super) async fn expect_repository(
        &self,
        target: &str,
    ) -> Result<BackupScheduleReply, AdminError> {
        let mark = |present: Option<BackupTargetRecord>| {
            Ok(present.map(|mut record| {
                (record.extensions).set(BackupTarget::HAS_REPOSITORY_TAG, Vec::new());
                record
            }))
        };
        self.cluster
            .update_record(RecordTable::BACKUP_TARGETS, target.as_bytes(), mark)
            .await?;
        Ok(BackupScheduleReply::Done)
    }
}
