//! [`History`]: load and space over an hour, a day or a month.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AdminReply, AdminRequest, HistorySample, HistorySpan, Inspection, MonitoringReply,
    MonitoringRequest, SpaceSample,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::outlook::live_bytes;
use crate::{AdminClient, AdminError, ClusterStatus, Pool};

/// How far a history goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Period {
    /// In steps of a minute.
    Hour,
    /// In steps of ten minutes.
    Day,
    /// 31 days, in steps of four hours.
    Month,
}

/// One value for each step, oldest first; `null` where nothing is known.
#[derive(Debug, Clone, Default, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct History {
    /// When the first step began.
    pub start: String,
    /// The length of a step.
    pub step_seconds: u64,
    /// Reads.
    pub read: HistorySeries,
    /// Writes.
    pub write: HistorySeries,
    /// The cluster's live data at each step's end, with all of its copies. All `null` for a disk
    /// or a tenant.
    pub used_bytes: Vec<Option<u64>>,
    /// The same of its free space.
    pub available_bytes: Vec<Option<u64>>,
}

/// The history of one class of request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct HistorySeries {
    /// The average.
    pub iops: Vec<Option<f64>>,
    /// The average.
    pub bytes_per_second: Vec<Option<u64>>,
    /// The 99th percentile in the step's worst minute.
    pub latency_p99_seconds: Vec<Option<f64>>,
}

impl History {
    fn new(span: HistorySpan, now: WallTime, samples: &[HistorySample]) -> Self {
        let start = *span.range(now).start();
        let mut history = Self {
            start: start.to_string(),
            step_seconds: span.step_ms() / 1000,
            ..Self::default()
        };
        for step in 0..span.samples() {
            let time = WallTime(start.0 + step * span.step_ms());
            let sample = samples.iter().find(|it| it.start == time && it.minutes > 0);
            for (class, series) in [&mut history.read, &mut history.write]
                .into_iter()
                .enumerate()
            {
                let totals = sample.map(|it| (it.total.0[class], u64::from(it.minutes) * 60));
                series
                    .iops
                    .push(totals.map(|(it, seconds)| it.operations as f64 / seconds as f64));
                series
                    .bytes_per_second
                    .push(totals.map(|(it, seconds)| it.bytes / seconds));
                let latency_us = totals.map(|(it, _)| it.latency_p99_us).filter(|us| *us > 0);
                series
                    .latency_p99_seconds
                    .push(latency_us.map(|us| us as f64 / 1e6));
            }
            let space = sample.and_then(|it| it.space);
            history.used_bytes.push(space.map(|it| it.used_bytes));
            history
                .available_bytes
                .push(space.map(|it| it.available_bytes));
        }
        history
    }
}

/// The space to record, if every pool with data has reported. Only live data counts as used: the
/// journal and the metadata replicas of a node that joins are no growth.
pub(crate) fn space_sample(status: &ClusterStatus) -> Option<SpaceSample> {
    let is_empty = |pool: &Pool| !pool.holds_data || pool.containers == Some(0);
    let is_whole = (status.pools.iter()).all(|pool| pool.used_bytes.is_some() || is_empty(pool));
    let pools = status.pools.iter().filter(|pool| pool.holds_data);
    Some(SpaceSample {
        used_bytes: pools.filter_map(live_bytes).fold(0, u64::saturating_add),
        available_bytes: status.available_bytes.filter(|_| is_whole)?,
    })
}

impl AdminClient {
    /// The history of the cluster, or of one disk. A tenant gets that of its own disks.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn history(
        &self,
        period: Period,
        disk: Option<String>,
    ) -> Result<History, AdminError> {
        let span = HistorySpan::ALL[period as usize];
        match self
            .monitoring(MonitoringRequest::History { span, disk })
            .await?
        {
            MonitoringReply::History { now, samples } => Ok(History::new(span, now, &samples)),
            other => Err(unexpected(other)),
        }
    }

    /// For a node's sampler: adds the last minute to the history.
    ///
    /// # Errors
    /// A refusal, or no answer.
    pub async fn record_history(&self) -> Result<(), AdminError> {
        let space = space_sample(&self.status().await?);
        self.monitoring(MonitoringRequest::Sample(space))
            .await
            .map(drop)
    }

    /// What the first node that answers knows of itself. It needs no quorum.
    ///
    /// # Errors
    /// `Forbidden` for files without the role admin, or no answer.
    pub async fn inspect(&self, with_files: bool) -> Result<Inspection, AdminError> {
        match self
            .monitoring(MonitoringRequest::Inspect { with_files })
            .await?
        {
            MonitoringReply::Inspection(inspection) => Ok(inspection),
            other => Err(unexpected(other)),
        }
    }

    pub(crate) async fn monitoring(
        &self,
        request: MonitoringRequest,
    ) -> Result<MonitoringReply, AdminError> {
        match self.call(AdminRequest::Monitoring(request.into())).await? {
            AdminReply::Monitoring(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

pub(crate) fn unexpected(reply: MonitoringReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Monitoring(reply.into()))
}
