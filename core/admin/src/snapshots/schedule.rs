//! A disk's schedule of snapshots.

use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::{
    DiskAncestry, DiskReport, Extensions, KeepTiers, Schedule, SnapshotRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::one_disk;
use crate::{AdminClient, AdminError, DiskDetails, RetentionTiers};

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
    /// Those that these tiers select stay longer.
    #[serde(default, skip_serializing_if = "RetentionTiers::is_empty")]
    pub keep_tiers: RetentionTiers,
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

    /// The JSON form of a schedule and its tiers.
    #[must_use]
    pub fn new(schedule: Schedule, tiers: KeepTiers) -> Self {
        Self {
            every_seconds: schedule.every_ms / 1000,
            keep_seconds: schedule.keep_ms / 1000,
            keep_tiers: tiers.into(),
        }
    }

    /// That of a disk.
    #[must_use]
    pub fn of(ancestry: &DiskAncestry) -> Option<Self> {
        Some(Self::new(ancestry.schedule?, ancestry.keep_tiers()))
    }

    /// Checks that the cluster can follow it.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(self) -> Result<(), String> {
        let schedule = Schedule::from(self);
        schedule.check()?;
        KeepTiers::from(self.keep_tiers).check_for_snapshots(&schedule)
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
        let (name, disk) = (seen.disk.name.clone(), VirtualDiskId(seen.disk.id));
        let request = match schedule.filter(|it| !it.keep_tiers.is_empty()) {
            Some(schedule) => SnapshotRequest::SetTieredSchedule {
                name,
                disk,
                revision: seen.revision,
                schedule: schedule.into(),
                tiers: schedule.keep_tiers.into(),
            },
            None => SnapshotRequest::SetSchedule {
                name,
                disk,
                revision: seen.revision,
                schedule: schedule.map(Into::into),
            },
        };
        one_disk(self.call_snapshots(request).await?)
    }
}
