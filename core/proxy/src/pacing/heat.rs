//! Counts clients' reads and writes of tiered disks by container, and reports them to the shards'
//! leaders, which decide what moves (docs/protocol/tiers.md).
//!
//! Invariants: a read counts for the container that stores the bytes, which for a clone or a
//! duplicate is another disk's; nothing is counted or sent for other disks.
//! Does not: retry a report, or count compaction, flattening and backups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, Env, GroupId, Instant};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{HEAT_REPORT_CONTAINERS_MAX, MapTarget, Policy, Residence, ShardRequest};

use crate::container::KnownExtent;

/// Containers that are counted between two reports, in about 1 MiB. More than that share so few
/// requests that the rest is not hot.
const CONTAINERS_MAX: usize = 16_384;
/// Outlasts an election.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Requests by container.
#[derive(Default)]
struct RequestCounts(Mutex<BTreeMap<ContainerId, u32>>);

impl RequestCounts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, u32>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn add(&self, container: ContainerId, requests: u32) {
        let mut counts = self.lock();
        if counts.len() < CONTAINERS_MAX || counts.contains_key(&container) {
            let count = counts.entry(container).or_default();
            *count = count.saturating_add(requests);
        }
    }

    fn take(&self) -> BTreeMap<ContainerId, u32> {
        std::mem::take(&mut self.lock())
    }
}

/// The requests of one attachment.
pub(crate) struct DiskHeat {
    is_tiered: AtomicBool,
    counts: RequestCounts,
}

impl DiskHeat {
    pub(crate) fn new(policy: &Policy) -> Self {
        Self {
            is_tiered: AtomicBool::new(policy.residence == Residence::Auto),
            counts: RequestCounts::default(),
        }
    }

    pub(crate) fn note_write(&self, container: ContainerId) {
        if self.is_tiered.load(Ordering::Relaxed) {
            self.counts.add(container, 1);
        }
    }

    pub(crate) fn note_read(&self, extents: &[KnownExtent]) {
        if !self.is_tiered.load(Ordering::Relaxed) || active(Mutant::ReadsLeaveCold) {
            return;
        }
        let mut last = None;
        for extent in extents {
            if let MapTarget::Data { blob, .. } = extent.target
                && last.replace(blob.container) != Some(blob.container)
            {
                self.counts.add(blob.container, 1);
            }
        }
    }
}

/// What a proxy has yet to report.
#[derive(Default)]
pub(crate) struct UnreportedHeat {
    counts: RequestCounts,
    due_at: Mutex<Instant>,
}

impl UnreportedHeat {
    /// Takes over what `disk` has counted, and has it follow its policy.
    pub(crate) fn collect(&self, disk: &DiskHeat, policy: &Policy) {
        let is_tiered = policy.residence == Residence::Auto;
        disk.is_tiered.store(is_tiered, Ordering::Relaxed);
        for (container, requests) in disk.counts.take() {
            self.counts.add(container, requests);
        }
    }

    fn take_due(&self, now: Instant, period: Duration) -> BTreeMap<ContainerId, u32> {
        let mut due_at = self.due_at.lock().expect("no panic under this lock");
        // The period may have been shortened since.
        if now < *due_at && due_at.since(now) <= period {
            return BTreeMap::new();
        }
        *due_at = now + period;
        self.counts.take()
    }

    /// Sends the reports that are due, in the background.
    pub(crate) fn report(&self, env: &Env, groups: &GroupClient) {
        if self.counts.lock().is_empty() {
            return;
        }
        let groups = groups.clone();
        let period = groups
            .directory()
            .view()
            .state
            .settings
            .settings
            .tiers()
            .period();
        let mut reports = BTreeMap::<GroupId, Vec<(ContainerId, u32)>>::new();
        for (container, requests) in self.take_due(env.now(), period) {
            if let Some(group) = groups.directory().shard_of(container) {
                reports
                    .entry(group)
                    .or_default()
                    .push((container, requests));
            }
        }
        if reports.is_empty() {
            return;
        }
        env.spawn("proxy-heat", async move {
            let mut calls = Vec::new();
            for (group, counts) in &reports {
                for some in counts.chunks(HEAT_REPORT_CONTAINERS_MAX) {
                    let request = ShardRequest::Heat(some.to_vec());
                    calls.push(groups.shard(*group, request, REPORT_TIMEOUT));
                }
            }
            // A container in use is reported again.
            drop(join_all(calls).await);
        });
    }
}
