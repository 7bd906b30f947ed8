//! The nodes' clocks: the alert for a wrong one, and the cluster's time for a tool outside it.

use hedgerow_env::{ClockReading, WallTime};
use hedgerow_protocol::{AdminReply, AdminRequest, CLOCK_SKEW_MS_MAX, ClockReport, ClusterReport};

use crate::healing::counted;
use crate::{AdminClient, AdminError, Alert, AlertKind, Severity};

/// `ms` in the largest unit of which it has two, rounded.
fn roughly(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let fitting = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms);
    let (unit_ms, unit) = fitting.unwrap_or((1000, "second"));
    counted((ms + unit_ms / 2) / unit_ms, unit)
}

/// An alert for each node whose clock is wrong.
pub(crate) fn skewed(report: &ClusterReport) -> Vec<Alert> {
    let alerts = report.pools.iter().filter_map(|(id, pools)| {
        let offset_ms = ClockReport::attached_to(pools)?.offset_ms()?;
        let size_ms = Some(offset_ms.unsigned_abs()).filter(|ms| *ms > CLOCK_SKEW_MS_MAX)?;
        let mut nodes = report.status.view.nodes.iter();
        let name = &nodes.find(|node| node.node == *id)?.name;
        let side = if offset_ms > 0 { "ahead of" } else { "behind" };
        let message = format!(
            "the clock of node {name} is {} {side} the cluster's time: synchronise the nodes' \
             clocks (NTP)",
            roughly(size_ms)
        );
        let (kind, severity) = (AlertKind::ClockSkew, Severity::Warning);
        Some(Alert::new(kind, severity, name, message))
    });
    alerts.collect()
}

impl AdminClient {
    /// A time that the cluster has reached, to set against this machine's clock. `None` if no
    /// node has reported its clock.
    ///
    /// # Errors
    /// As [`AdminClient::status`].
    pub async fn read_clock(&self) -> Result<Option<ClockReading>, AdminError> {
        let pools = match self.call(AdminRequest::ReportCluster).await? {
            AdminReply::ClusterReport(report) => report.pools,
            other => return Err(AdminError::unexpected(&other)),
        };
        let reports = pools.iter();
        let reports = reports.filter_map(|(_, pools)| ClockReport::attached_to(pools));
        let mut times: Vec<WallTime> = reports.map(|report| report.earliest).collect();
        times.sort_unstable();
        let median = times.get(times.len().saturating_sub(1) / 2);
        Ok(median.map(|time| ClockReading::new(*time, self.env.now())))
    }
}
