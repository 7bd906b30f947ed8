//! The state of all copies, summed from the shards' reports.
//!
//! Invariant: a shard that did not report is named; a report goes by every change of a policy that
//! was acknowledged before it was asked for.

use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::GroupId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{ClusterView, DiskEntry, ReplicationReport, RootAnswer, RootQuery};

use super::Surveyor;
use super::sources::DataHealth;

/// A leader walks its containers for a report. With the other requests of a status, this stays below
/// the client's time-out of 20 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The sum of the shards' reports.
#[derive(Debug, Default)]
pub(in crate::admin) struct Copies {
    pub(in crate::admin) sum: ReplicationReport,
    /// Shards that the sum lacks.
    pub(in crate::admin) unreported: Vec<GroupId>,
}

impl Surveyor {
    /// Asks every shard for a report that goes by `view`.
    pub(in crate::admin) async fn copies(&self, view: &ClusterView) -> Copies {
        let directory = self.groups.directory();
        let mut copies = Copies::default();
        let asked = directory.shards();
        self.add_reports(&mut copies, &asked, view).await;
        // A shard leaves out what a split has handed to a new one, which a newer table shows.
        let table = self.groups.root_query(RootQuery::Table, REPORT_TIMEOUT);
        if let Ok(RootAnswer::Table(table)) = table.await {
            directory.learn_table(table);
        }
        let mut new = directory.shards();
        new.retain(|group| !asked.contains(group));
        self.add_reports(&mut copies, &new, view).await;
        copies
    }

    /// The state of the data that each of `entries` reads; empty if a shard or the root is silent.
    pub(in crate::admin) async fn health_of(&self, entries: &[DiskEntry]) -> Vec<DataHealth> {
        // The cached view may lack the last change of a policy, and the shards would report by the old one.
        let view = match active(Mutant::ReportByCachedView) {
            true => Ok(self.groups.directory().view()),
            false => self.groups.cluster_view(REPORT_TIMEOUT).await,
        };
        let Ok(view) = view else {
            return Vec::new();
        };
        let (mut copies, conditions) = join(self.copies(&view), self.conditions(&view)).await;
        self.add_corruption(&view, &conditions, &mut copies.sum)
            .await;
        if !copies.unreported.is_empty() {
            return Vec::new();
        }
        let health = self.data_health(entries, &view, &copies.sum);
        let health = self.env.timeout(REPORT_TIMEOUT, health).await;
        health.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn add_reports(&self, copies: &mut Copies, shards: &[GroupId], view: &ClusterView) {
        let ask = |group: &GroupId| self.groups.replication(*group, view, REPORT_TIMEOUT);
        for (group, report) in shards.iter().zip(join_all(shards.iter().map(ask)).await) {
            match report {
                Ok(report) => copies.sum.add(report),
                Err(_) => copies.unreported.push(*group),
            }
        }
    }
}
