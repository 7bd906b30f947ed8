//! [`WorkPeriods`]: when shards were copying data, and how much the finished ones copied.
//!
//! A rebuild ends in some shards before others. Their bytes stay in the cluster's progress for as long as
//! the rebuild goes on anywhere, or its percentage would fall.
//!
//! Invariant: the periods of one kind do not overlap. Times are ages, so clocks need not agree.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Activity, ActivityKind, ReplicationReport, decode, encode};

/// The field of a [`ReplicationReport`] that holds its encoded [`WorkPeriods`].
pub const TAG_WORK_PERIODS: u16 = 178;
/// Older periods are forgotten, so that the field stays small.
const PERIODS_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Period {
    kind: ActivityKind,
    began_ms_ago: u64,
    /// 0 while the work goes on.
    ended_ms_ago: u64,
    /// What was copied in it and is in no [`Activity`].
    finished_bytes: u64,
}

/// The recent periods of background work in one shard or several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkPeriods(Vec<Period>);

impl WorkPeriods {
    /// Adds work that goes on, and began `began_ms_ago`.
    pub fn add_running(&mut self, kind: ActivityKind, began_ms_ago: u64) {
        self.add_finished(kind, (began_ms_ago, 0), 0);
    }

    /// Adds work that has ended after it copied `finished_bytes`.
    pub fn add_finished(
        &mut self,
        kind: ActivityKind,
        (began_ms_ago, ended_ms_ago): (u64, u64),
        finished_bytes: u64,
    ) {
        self.insert(Period {
            kind,
            began_ms_ago,
            ended_ms_ago,
            finished_bytes,
        });
    }

    fn insert(&mut self, mut new: Period) {
        self.0.retain(|old| {
            let overlaps = old.kind == new.kind
                && old.ended_ms_ago <= new.began_ms_ago
                && new.ended_ms_ago <= old.began_ms_ago;
            if overlaps {
                new.began_ms_ago = new.began_ms_ago.max(old.began_ms_ago);
                new.ended_ms_ago = new.ended_ms_ago.min(old.ended_ms_ago);
                new.finished_bytes += old.finished_bytes;
            }
            !overlaps
        });
        let at = self
            .0
            .partition_point(|it| it.ended_ms_ago <= new.ended_ms_ago);
        self.0.insert(at, new);
        self.0.truncate(PERIODS_MAX);
    }
}

impl ReplicationReport {
    pub(crate) fn work_periods(&self) -> WorkPeriods {
        let field = self.extensions.get(TAG_WORK_PERIODS);
        field.and_then(|it| decode(it).ok()).unwrap_or_default()
    }

    /// Adds the periods of a shard.
    pub fn add_work_periods(&mut self, periods: WorkPeriods) {
        if !periods.0.is_empty() {
            let mut sum = self.work_periods();
            periods.0.into_iter().for_each(|it| sum.insert(it));
            self.extensions.set(TAG_WORK_PERIODS, encode(&sum).to_vec());
        }
    }

    /// Its activities, with the bytes of the shards that have finished their part.
    #[must_use]
    pub fn whole_activities(&self) -> Vec<Activity> {
        let (periods, mut activities) = (self.work_periods().0, self.activities.clone());
        for activity in &mut activities {
            let running = periods
                .iter()
                .find(|it| it.kind == activity.kind && it.ended_ms_ago == 0);
            activity.done_bytes += running.map_or(0, |it| it.finished_bytes);
        }
        activities
    }
}

envelope! { WorkPeriods = 360 v 1 }
