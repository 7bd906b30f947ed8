//! Tasks whose work runs outside the node's services, and reports its own progress: backups.
//!
//! Invariant: a job that has stopped reporting, as when its node died, ends as failed.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    BACKUP_SILENCE_MAX_MS, Principal, RefusalKind, TAG_TASK_REPORTED, TaskPhase, TaskRecord,
    TaskWork,
};

use super::progress::Observed;
use super::{TABLE, Tasks, is_running};
use crate::control::AdminError;

/// What the time of its last report says of a job.
pub(super) fn observe(task: &TaskRecord, now: WallTime) -> Observed {
    let field = task.extensions.get(TAG_TASK_REPORTED);
    let reported = field.and_then(|bytes| bytes.try_into().ok());
    let reported_ms = reported.map_or(task.started.0, u64::from_le_bytes);
    if now.0.saturating_sub(reported_ms) < BACKUP_SILENCE_MAX_MS {
        return Observed::new(TaskPhase::Running, &task.message);
    }
    let message = "the node that ran it has stopped or lost the cluster: start it again";
    Observed::new(TaskPhase::Failed, message)
}

impl Tasks {
    pub(in crate::admin) async fn start_job(
        &self,
        principal: &Principal,
        work: TaskWork,
        target: String,
    ) -> Result<TaskRecord, AdminError> {
        // Only ended tasks are pruned, so silent jobs must end even if nobody reads them.
        let jobs = self.running_tasks(|work| matches!(work, TaskWork::Backup { .. }));
        self.refresh(jobs.await?).await;
        self.start_task(principal, work, target).await
    }

    pub(in crate::admin) async fn report_job(
        &self,
        id: u64,
        phase: TaskPhase,
        (done, total): (u64, u64),
        message: String,
    ) -> Result<TaskRecord, AdminError> {
        let now = self.env.cluster_time().latest;
        let observed = Observed::new(phase, message).done_of(done, total);
        let report = |mut present: Option<TaskRecord>| {
            let is_job = |task: &&mut TaskRecord| matches!(task.work, TaskWork::Backup { .. });
            if let Some(task) = present
                .as_mut()
                .filter(is_job)
                .filter(|task| is_running(task))
            {
                observed.apply(task, now);
                (task.extensions).set(TAG_TASK_REPORTED, now.0.to_le_bytes().to_vec());
            }
            Ok(present)
        };
        let task = self
            .cluster
            .update_record(TABLE, &id.to_be_bytes(), report)
            .await?;
        let text = || format!("there is no task {id:016x}");
        task.ok_or_else(|| AdminError::Refused(RefusalKind::NOT_FOUND, text()))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{BackupAction, Extensions};

    use super::*;

    #[test]
    fn a_job_fails_when_it_has_been_silent_for_too_long() {
        let (nonce, action) = (1, BackupAction::Create);
        let mut task = TaskRecord {
            id: 1,
            work: TaskWork::Backup { nonce, action },
            target: "offsite".into(),
            actor: "local".into(),
            tenant: None,
            started: WallTime(1000),
            ended: None,
            phase: TaskPhase::Running,
            done: 0,
            total: 0,
            message: String::new(),
            extensions: Extensions::default(),
        };
        let late = WallTime(1000 + BACKUP_SILENCE_MAX_MS);
        assert_eq!(observe(&task, WallTime(0)).phase, TaskPhase::Running);
        assert_eq!(observe(&task, late).phase, TaskPhase::Failed);
        (task.extensions).set(TAG_TASK_REPORTED, 1001_u64.to_le_bytes().to_vec());
        assert_eq!(observe(&task, late).phase, TaskPhase::Running);
    }
}
