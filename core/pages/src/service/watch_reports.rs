//! The watchers' reports between their arrival and the leader's next round.

use std::collections::BTreeMap;
use std::sync::Mutex;

use hedgerow_env::{Instant, NodeId};
use hedgerow_protocol::WatchReport;

/// Watchers whose reports wait at one time: far beyond the nodes of a cluster.
const WATCHERS_MAX: usize = 8192;
/// Findings kept of one report: every store of eight nodes, with room for nodes that are down.
const FINDINGS_MAX: usize = 1024;

/// The newest report of each watcher, with its time of arrival.
#[derive(Default)]
pub(super) struct WatchReports(Mutex<BTreeMap<NodeId, (Instant, WatchReport)>>);

impl WatchReports {
    pub(super) fn put(&self, now: Instant, mut report: WatchReport) {
        report.findings.truncate(FINDINGS_MAX);
        let mut waiting = self.0.lock().expect("no panic under this lock");
        if waiting.len() < WATCHERS_MAX {
            waiting.insert(report.from, (now, report));
        }
    }

    pub(super) fn take(&self) -> Vec<(Instant, WatchReport)> {
        let mut waiting = self.0.lock().expect("no panic under this lock");
        std::mem::take(&mut *waiting).into_values().collect()
    }
}
