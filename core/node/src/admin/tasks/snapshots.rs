//! The tasks of flattening a clone and of reverting a disk.

use std::time::Duration;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    Flattening, Principal, SnapshotAnswer, SnapshotQuery, TaskPhase, TaskWork,
};

use super::Tasks;
use super::progress::{self, Observed};
use crate::control::{AdminError, unexpected_answer};

/// A list of tasks waits this long for the inherited bytes, and else shows the stored progress.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

impl Tasks {
    /// Starts the task of a flatten or a revert, and records its total or its end.
    pub(super) async fn track_snapshot_work(
        &self,
        principal: &Principal,
        work: TaskWork,
        disk: String,
    ) -> Result<(), AdminError> {
        let is_repeat = matches!(work, TaskWork::Revert { .. })
            && (self.stored_tasks().await?.iter()).any(|task| task.work == work);
        if !is_repeat {
            let task = self.start_task(principal, work, disk).await?;
            self.refresh(vec![task]).await;
        }
        Ok(())
    }

    pub(super) async fn observe_flatten(
        &self,
        disk: VirtualDiskId,
    ) -> Result<Observed, AdminError> {
        let Some(entry) = self.entry_if_any(disk).await? else {
            return Ok(Observed::new(TaskPhase::Cancelled, "the disk was deleted"));
        };
        let (ancestry, mut inherited_bytes) = (entry.ancestry(), None);
        let mut is_stalled = false;
        if ancestry.flattening == Flattening::Running {
            let view = self.groups.directory().view();
            let surveyed = self
                .env
                .timeout(MEASURE_TIMEOUT, self.surveyor.conditions(&view))
                .await;
            is_stalled = surveyed.is_ok_and(|it| it.has_stalled_job(disk));
            let measured = self.surveyor.measure_mapped(&entry.record);
            if let Ok(Ok(space)) = self.env.timeout(MEASURE_TIMEOUT, measured).await {
                inherited_bytes = Some(space.inherited_bytes);
            }
        }
        Ok(progress::flatten(&ancestry, inherited_bytes, is_stalled))
    }

    pub(super) async fn observe_revert(&self, disk: VirtualDiskId) -> Result<Observed, AdminError> {
        let Some(entry) = self.entry_if_any(disk).await? else {
            return Ok(Observed::new(TaskPhase::Cancelled, "the disk was deleted"));
        };
        let (is_reverting, mut shards_left) = (entry.ancestry().is_reverting, None);
        if is_reverting {
            let work = self.lookup.ask_snapshots(SnapshotQuery::ShardWork).await?;
            let SnapshotAnswer::ShardWork { reverts, .. } = work else {
                return Err(unexpected_answer());
            };
            let pending = reverts.iter().find(|revert| revert.disk.disk == disk);
            shards_left = pending.map(|pending| pending.groups.len() as u64);
        }
        let shards = self.groups.directory().shards().len() as u64;
        Ok(progress::revert(is_reverting, shards_left, shards))
    }
}
