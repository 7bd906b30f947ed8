//! The state of all copies, summed from the shards' reports.
//!
//! Invariant: a shard that did not report is named; a report goes by every change of a policy that
//! was acknowledged before it was asked for.

use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{FamilyId, GroupId, VirtualDiskId};
use hedgerow_protocol::{ClusterView, DiskEntry, ReplicationReport, RootAnswer, RootQuery};

use super::Surveyor;
use super::sources::DataHealth;

/// A leader walks its containers for a report. With the other requests of a status, this stays below
/// the client's time-out of 20 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The most disks that are reported on without a walk over all containers.
const NAMED_DISKS_MAX: usize = 256;

/// The view that reports go by, and the disks that they have to have; `None` for all.
type Scope<'a> = (&'a ClusterView, Option<&'a [(FamilyId, VirtualDiskId)]>);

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
        self.copies_of((view, None)).await
    }

    async fn copies_of(&self, view: Scope<'_>) -> Copies {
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
        let read = self.disks_read_by(entries).await;
        let copies = self.copies_of((&view, read.as_deref()));
        let (mut copies, conditions) = join(copies, self.conditions(&view)).await;
        self.add_corruption(&view, &conditions, &mut copies.sum)
            .await;
        if !copies.unreported.is_empty() {
            return Vec::new();
        }
        let health = self.data_health(entries, &view, &copies.sum);
        let health = self.env.timeout(REPORT_TIMEOUT, health).await;
        health.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The disks whose containers `entries` read: themselves and their ancestors. `None` if those are
    /// too many, or not known: a deduplicated disk may read any disk of its domain.
    async fn disks_read_by(&self, entries: &[DiskEntry]) -> Option<Vec<(FamilyId, VirtualDiskId)>> {
        let mut ancestors = Vec::new();
        if !active(Mutant::ReportOmitsAncestors) {
            let none = ReplicationReport::default();
            let found = self
                .env
                .timeout(REPORT_TIMEOUT, self.sources_of(entries, &none));
            ancestors = found.await.ok()?.ok()?;
        }
        let records = entries.iter().chain(&ancestors).map(|entry| &entry.record);
        let is_plain = records.clone().all(|record| !record.policy.deduplication);
        let disks = Vec::from_iter(records.map(|record| (record.family, record.disk)));
        (is_plain && disks.len() <= NAMED_DISKS_MAX).then_some(disks)
    }

    async fn add_reports(&self, copies: &mut Copies, shards: &[GroupId], view: Scope<'_>) {
        let ask = |group: &GroupId| self.groups.replication_of(*group, view, REPORT_TIMEOUT);
        for (group, report) in shards.iter().zip(join_all(shards.iter().map(ask)).await) {
            match report {
                Ok(report) => copies.sum.add(report),
                Err(_) => copies.unreported.push(*group),
            }
        }
    }
}
