//! Live rates and slow requests, gathered from all proxies.
//!
//! Invariant: a proxy that did not answer is named, never counted as idle without notice.

mod exposition;
mod rates;
mod why;

use hedgerow_protocol::{AdminReply, AdminRequest, MetricsReply, MetricsReport, MetricsRequest};

pub use exposition::Exposition;
pub use rates::{
    DiskRates, IoRates, OperationRates, OperationSeries, ProxyRates, RateHistory, Rates,
    RatesQuery, TenantRates,
};
pub use why::{Diagnosis, SlowDiskRequest, StageShare};

use crate::{AdminClient, AdminError};

impl AdminClient {
    /// IOPS, throughput and latency of the cluster, its proxies and its busiest disks. A tenant
    /// gets its own disks and their total.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Invalid`] beyond the query's limits, [`crate::ErrorCode::NotFound`] for
    /// an unknown disk, or no answer.
    pub async fn rates(&self, query: &RatesQuery) -> Result<Rates, AdminError> {
        let (disk, span) = (query.disk.clone(), query.span());
        let report = self.metrics(MetricsRequest::Rates { disk, span }).await?;
        Ok(Rates::new(&report, span))
    }

    /// The slowest requests of `disk` in the last minutes, and the stage and node behind them.
    ///
    /// # Errors
    /// [`crate::ErrorCode::NotFound`], or no answer.
    pub async fn why(&self, disk: &str) -> Result<Diagnosis, AdminError> {
        let request = MetricsRequest::SlowRequests { disk: disk.into() };
        Ok(Diagnosis::new(disk, &self.metrics(request).await?))
    }

    async fn metrics(&self, request: MetricsRequest) -> Result<MetricsReport, AdminError> {
        match self.call(AdminRequest::Metrics(request)).await? {
            AdminReply::Metrics(reply) => match *reply {
                MetricsReply::Rates(report) | MetricsReply::SlowRequests(report) => Ok(report),
            },
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

fn node_name(report: &MetricsReport, node: hedgerow_env::NodeId) -> Option<String> {
    let named = report.node_names.iter().find(|(id, _)| *id == node);
    named.map(|(_, name)| name.clone())
}

fn seconds(microseconds: u64) -> f64 {
    microseconds as f64 / 1e6
}
