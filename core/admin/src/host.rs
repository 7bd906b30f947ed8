//! [`NodeHost`]: a node's program, and the load of its machine.

use hedgerow_protocol::HostReport;
use serde::Serialize;
use utoipa::ToSchema;

/// A node's program, and the load of its machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct NodeHost {
    /// Its release.
    pub version: String,
    /// The newest feature level that it knows.
    pub feature_level: u16,
    /// Since its process began.
    pub uptime_seconds: u64,
    /// The machine's load average over a minute, for each processor. Above 100, work waits.
    pub load_percent: Option<u32>,
    /// The processors that it may use.
    pub processors: u32,
    /// The memory of its process.
    pub resident_bytes: Option<u64>,
    /// The client protocols that it is configured for: `iscsi`, `nbd`, `nvme`, `nfs`, `s3` and
    /// `swift`. Null if it does not say.
    pub gateways: Option<Vec<String>>,
}

impl From<HostReport> for NodeHost {
    fn from(report: HostReport) -> Self {
        Self {
            gateways: report.gateways(),
            version: report.version,
            feature_level: report.feature_level,
            uptime_seconds: report.uptime_seconds,
            load_percent: report.load_percent,
            processors: report.processors,
            resident_bytes: report.resident_bytes,
        }
    }
}
