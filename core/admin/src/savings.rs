//! What thin provisioning, deduplication and compression each save.

use hedgerow_protocol::{
    AdminReply, AdminRequest, MonitoringReply, MonitoringRequest, SavingsReport,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ClusterStatus};

/// The space of a disk or of the cluster, in bytes of one copy. No byte is saved twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Savings {
    /// The sizes of block disks.
    pub provisioned_bytes: u64,
    /// The data of disks, buckets and snapshots. What a clone inherits counts at its parent.
    pub logical_bytes: u64,
    /// The part of that which only snapshots keep. Only the cluster's figures have it.
    pub snapshot_bytes: Option<u64>,
    /// What that data takes, with garbage that is not compacted yet.
    pub stored_bytes: u64,
    /// Saved by thin provisioning: provisioned bytes for which a disk holds no data.
    pub thin_provisioning_bytes: u64,
    /// Saved by deduplication: logical bytes that are not stored again.
    pub deduplication_bytes: u64,
    /// Saved by compression, less the garbage.
    pub compression_bytes: u64,
    /// How long ago this was measured.
    pub age_seconds: u64,
}

impl Savings {
    /// `None` if nothing has been measured yet.
    #[must_use]
    pub fn of(report: &SavingsReport) -> Option<Self> {
        let space = report.space?;
        Some(Self {
            provisioned_bytes: space.provisioned_bytes,
            logical_bytes: space.logical_bytes,
            snapshot_bytes: report.snapshot_bytes(),
            stored_bytes: space.stored_bytes,
            thin_provisioning_bytes: space.thin_saved_bytes,
            deduplication_bytes: space.deduplication_saved_bytes(),
            compression_bytes: space.compression_saved_bytes,
            age_seconds: report.age_ms / 1000,
        })
    }
}

impl AdminClient {
    /// As [`AdminClient::status`], with the savings, the overcommit and the trend if the node knows them.
    ///
    /// # Errors
    /// As [`AdminClient::status`].
    pub async fn status_with_savings(&self) -> Result<ClusterStatus, AdminError> {
        let mut status = self.status().await?;
        let request = AdminRequest::ReportSavings { disk: None };
        let reply = self.call(request).await;
        if let Ok(AdminReply::Savings(report)) = reply {
            status.savings = Savings::of(&report);
        }
        let request = AdminRequest::Monitoring(MonitoringRequest::Trend.into());
        let mut trend = None;
        if let Ok(AdminReply::Monitoring(reply)) = self.call(request).await
            && let MonitoringReply::Trend(found) = *reply
        {
            trend = found;
        }
        status.look_ahead(trend);
        Ok(status)
    }

    /// Measures the savings of the disk or bucket of this name.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn disk_savings(&self, name: &str) -> Result<Savings, AdminError> {
        let disk = Some(name.to_owned());
        let reply = self.call(AdminRequest::ReportSavings { disk }).await?;
        let savings = match &reply {
            AdminReply::Savings(report) => Savings::of(report),
            _ => None,
        };
        savings.ok_or_else(|| AdminError::unexpected(&reply))
    }
}
