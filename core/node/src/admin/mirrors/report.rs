//! Reports on mirrors: their records, the time, and the space that is held for an overdue peer.
//!
//! Invariants: a list takes a bounded time, and healthy mirrors cost no request; a figure covers
//! all of a mirror's disks or is not given.
//! Does not: tell points from the disks' other snapshots, so the figure is an upper bound.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hedgerow_admin::Mirror;
use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{Extensions, MirrorRecord, MirrorReport};

use super::Mirrors;

/// For all mirrors together. A scrape waits two seconds for the list.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);
/// Mirrors that are measured at a time; each asks about several containers at once.
const MIRRORS_AT_ONCE: usize = 4;

impl Mirrors {
    /// One report for each record, in the same order.
    pub(in crate::admin) async fn report_mirrors(
        &self,
        records: Vec<MirrorRecord>,
    ) -> Vec<MirrorReport> {
        let mut reports = Vec::new();
        let mut wanted: Vec<(usize, Vec<VirtualDiskId>)> = Vec::new();
        for record in records {
            let report = MirrorReport {
                record,
                now: self.env.cluster_time().latest,
                held_bytes: None,
                extensions: Extensions::default(),
            };
            if Mirror::from(&report).holds_space() {
                let disks = report.record.members.iter().map(|member| member.disk);
                wanted.push((reports.len(), disks.collect()));
            }
            reports.push(report);
        }
        if wanted.is_empty() {
            return reports;
        }
        let asked = stream::iter(wanted)
            .map(|(index, disks)| async move { (index, self.held_bytes(disks).await) });
        let mut answers = asked.buffer_unordered(MIRRORS_AT_ONCE).boxed();
        let deadline = self.env.now() + MEASURE_TIMEOUT;
        while let Ok(Some((index, bytes))) = self.env.deadline(deadline, answers.next()).await {
            reports[index].held_bytes = bytes;
        }
        // The lag has grown during the measurement.
        for report in &mut reports {
            report.now = self.env.cluster_time().latest;
        }
        reports
    }

    async fn held_bytes(&self, disks: Vec<VirtualDiskId>) -> Option<u64> {
        let mut bytes = 0;
        for disk in disks {
            let entry = self.lookup.entry(disk).await.ok()?;
            bytes += self
                .surveyor
                .measure_snapshots(&entry.record)
                .boxed()
                .await
                .ok()?;
        }
        Some(bytes)
    }
}
