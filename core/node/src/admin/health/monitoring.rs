//! The history of load and space in the root's records, and the other requests on monitoring.
//!
//! Invariant: a tenant learns only of the traffic of its own disks.
//! Does not: decide when to sample. The process of the root's leader asks once a minute.

use hedgerow_env::{TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    Expectation, Extensions, HISTORY_DISKS_MAX, HistorySample, HistorySpan, MetricsQuery,
    MonitoringReply, MonitoringRequest, Principal, RateSpan, RecordTable, RefusalKind, SpaceSample,
    SpaceTrend, Traffic,
};

use super::Health;
use super::alerts::AlertReceiver;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::HISTORY;
const TREND_KEY: &[u8] = b"t";
/// A week evens out the weekend.
const TREND_MS: u64 = 7 * 86_400_000;
/// An older trend says nothing of today.
const TREND_AGE_MS_MAX: u64 = 86_400_000;

/// `sample` with only the traffic of `disks`; `None` if that is not known.
fn of_disks(sample: HistorySample, disks: &[VirtualDiskId]) -> Option<HistorySample> {
    let mut own = sample
        .disks
        .iter()
        .filter(|(disk, _)| disks.contains(disk))
        .peekable();
    if !sample.has_all_disks {
        own.peek()?;
    }
    let mut total = Traffic::default();
    own.for_each(|(_, traffic)| total.add(traffic));
    Some(HistorySample {
        total,
        disks: Vec::new(),
        space: None,
        ..sample
    })
}

impl Health {
    pub(in crate::admin) async fn monitoring(
        &self,
        principal: &Principal,
        request: MonitoringRequest,
        expected: &Expectation,
    ) -> Result<MonitoringReply, AdminError> {
        let now = self.env.cluster_time().estimate;
        Ok(match request {
            MonitoringRequest::History { span, disk } => {
                let samples = self
                    .history_for(principal.tenant(), span, disk, now)
                    .await?;
                MonitoringReply::History { now, samples }
            }
            MonitoringRequest::Trend => {
                let (trend, _) = self.cluster.record::<SpaceTrend>(TABLE, TREND_KEY).await?;
                let is_recent = |it: &SpaceTrend| it.last.0.0.abs_diff(now.0) < TREND_AGE_MS_MAX;
                MonitoringReply::Trend(trend.filter(is_recent))
            }
            MonitoringRequest::Sample(space) if *principal == Principal::local() => {
                let minute = self.record_minute(space, now).await?;
                let trend = self.record_trend(&minute, now).await?;
                self.nodes.record_last_known(now).await?;
                MonitoringReply::Trend(trend)
            }
            MonitoringRequest::Mail(request) => {
                let answer = self.answer_alerts(principal, AlertReceiver::Mail, request, expected);
                MonitoringReply::Mail(Box::pin(answer).await?)
            }
            // The endpoint answers it, once the process has given it an inspector.
            MonitoringRequest::Inspect { .. } => {
                return Err(AdminError::TryAgain("the node is starting".into()));
            }
            MonitoringRequest::Sample(_) => {
                let text = "only a node records its samples".into();
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
            }
        })
    }

    async fn history(
        &self,
        span: HistorySpan,
        now: WallTime,
    ) -> Result<Vec<HistorySample>, AdminError> {
        let rows = self
            .cluster
            .records::<HistorySample>(TABLE, &span.key(now)[..1])
            .await?;
        let mut samples = Vec::from_iter(rows.into_iter().map(|(_, sample)| sample));
        samples.retain(|sample| span.range(now).contains(&sample.start));
        samples.sort_by_key(|sample| sample.start);
        Ok(samples)
    }

    async fn history_for(
        &self,
        tenant: Option<TenantId>,
        span: HistorySpan,
        disk: Option<String>,
        now: WallTime,
    ) -> Result<Vec<HistorySample>, AdminError> {
        let disks = self.measured_disks(disk, tenant).await?;
        let shown = |sample| match &disks {
            Some(disks) => of_disks(sample, disks),
            None => Some(HistorySample {
                disks: Vec::new(),
                ..sample
            }),
        };
        Ok(self
            .history(span, now)
            .await?
            .into_iter()
            .filter_map(shown)
            .collect())
    }

    async fn record_minute(
        &self,
        space: Option<SpaceSample>,
        now: WallTime,
    ) -> Result<HistorySample, AdminError> {
        let span = RateSpan {
            window_seconds: 60,
            history_seconds: 0,
            disks: HISTORY_DISKS_MAX,
        };
        let sum = self
            .gather(MetricsQuery::Rates { disks: None, span }, None)
            .await
            .sum;
        let busiest = sum.disks.iter().take(HISTORY_DISKS_MAX.into());
        let minute = HistorySample {
            start: *HistorySpan::Hour.range(now).end(),
            end: HistorySpan::Hour.start_of(now),
            minutes: 1,
            total: Traffic::from(&sum.total),
            disks: busiest
                .map(|one| (one.disk, Traffic::from(&one.counts)))
                .collect(),
            has_all_disks: sum.active_disks <= HISTORY_DISKS_MAX.into() && !sum.disk_metrics_off,
            space,
            extensions: Extensions::default(),
        };
        for span in HistorySpan::ALL {
            let merge = |row| Ok(Some(minute.merged_into(span, row)));
            self.cluster
                .update_record(TABLE, &span.key(minute.start), merge)
                .await?;
        }
        Ok(minute)
    }

    async fn record_trend(
        &self,
        minute: &HistorySample,
        now: WallTime,
    ) -> Result<Option<SpaceTrend>, AdminError> {
        let Some(last) = minute.space.map(|space| (minute.end, space)) else {
            return Ok(None);
        };
        let mut first = last;
        for span in HistorySpan::ALL {
            let samples = self.history(span, now).await?;
            let mut points = samples.iter().filter_map(|it| Some((it.end, it.space?)));
            let oldest = points.find(|(time, _)| time.0 + TREND_MS >= now.0);
            first = oldest.filter(|oldest| oldest.0 < first.0).unwrap_or(first);
        }
        let trend = SpaceTrend {
            first,
            last,
            extensions: Extensions::default(),
        };
        self.cluster
            .update_record(TABLE, TREND_KEY, |_| Ok(Some(trend.clone())))
            .await
    }
}
