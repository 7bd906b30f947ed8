//! The state of all copies, summed from the shards' reports.
//!
//! Invariant: a shard that did not report is named.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::GroupId;
use hedgerow_protocol::{ClusterView, ReplicationReport};

use crate::admin::AdminService;

/// A leader walks its containers for a report. With the other requests of a status, this stays below
/// the client's time-out of 20 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The sum of the shards' reports.
#[derive(Debug, Default)]
pub(super) struct Copies {
    pub(super) sum: ReplicationReport,
    /// Shards that the sum lacks.
    pub(super) unreported: Vec<GroupId>,
}

impl AdminService {
    /// Asks every shard for a report that goes by `view`.
    pub(super) async fn copies(&self, view: &ClusterView) -> Copies {
        let shards = self.groups.directory().shards();
        let ask = |group: &GroupId| self.groups.replication(*group, view, REPORT_TIMEOUT);
        let reports = join_all(shards.iter().map(ask)).await;
        let mut copies = Copies::default();
        for (group, report) in shards.into_iter().zip(reports) {
            match report {
                Ok(report) => copies.sum.add(report),
                Err(_) => copies.unreported.push(group),
            }
        }
        copies
    }
}
