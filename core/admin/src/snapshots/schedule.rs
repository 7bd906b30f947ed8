//! A disk's schedule of snapshots.

use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::{DiskReport, Extensions, Schedule, SnapshotRequest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::one_disk;
use crate::{AdminClient, AdminError, DiskDetails};

/// When a disk's snapshots are taken and deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSchedule {
    /// One is taken in each interval of this length; the first at once.
    #[schema(example = 86400)]
    pub every_seconds: u64,
    /// Each is deleted this long after it was taken, but never the newest.
    #[schema(example = 1209600)]
    pub keep_seconds: u64,
}

impl SnapshotSchedule {
    /// In a [`DiskReport`]: when its schedule's next interval begins, in milliseconds.
    const TAG_NEXT: u16 = 540;

    /// Adds the time of the next scheduled snapshot after `now` to the report of a disk that has a
    /// schedule.
    pub fn report_next(report: &mut DiskReport, now: WallTime) {
        if let Some(schedule) = report.ancestry().schedule {
            let every_ms = schedule.every_ms.max(1);
            let next = (now.0 - now.0 % every_ms).saturating_add(every_ms);
            report.extensions.set_number(Self::TAG_NEXT, next);
        }
    }

    /// As RFC 3339.
    pub(crate) fn reported_next(fields: &Extensions) -> Option<String> {
        let time = fields.number(Self::TAG_NEXT);
        time.map(|time| WallTime(time).to_string())
    }
}

impl From<Schedule> for SnapshotSchedule {
    fn from(schedule: Schedule) -> Self {
        Self {
            every_seconds: schedule.every_ms / 1000,
            keep_seconds: schedule.keep_ms / 1000,
        }
    }
}

impl From<SnapshotSchedule> for Schedule {
    fn from(schedule: SnapshotSchedule) -> Self {
        Self {
            every_ms: schedule.every_seconds.saturating_mul(1000),
            keep_ms: schedule.keep_seconds.saturating_mul(1000),
        }
    }
}

impl AdminClient {
    /// Sets or ends the schedule of a disk whose settings have not changed since `seen` was read.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `NeedsUpgrade`, a refusal because it has changed, or no answer.
    pub async fn set_schedule(
        &self,
        seen: &DiskDetails,
        schedule: Option<SnapshotSchedule>,
    ) -> Result<DiskDetails, AdminError> {
        let request = SnapshotRequest::SetSchedule {
            name: seen.disk.name.clone(),
            disk: VirtualDiskId(seen.disk.id),
            revision: seen.revision,
            schedule: schedule.map(Into::into),
        };
        one_disk(self.call_snapshots(request).await?)
    }
}
