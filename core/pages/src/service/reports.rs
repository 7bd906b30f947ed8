//! Answers *replication* with the result of a walk of the shard's reconciler.
//!
//! Invariants: a report comes from a walk that began with a read-index round, by a view at least as
//! new as the request names, after every placement chosen by an older view was applied. That walk
//! began after the request, unless it takes longer than a request waits: then it has just ended.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use hedgerow_env::{ContainerId, FamilyId, Instant, VirtualDiskId};
use hedgerow_protocol::{ReplicationReport, ShardRefusal, ShardReply};

use super::demand::Demand;
use super::{Asked, Failure};
use crate::reconcile::Heat;

/// How long a request waits for its walk: less than one attempt of a client.
const WALK_WAIT: Duration = Duration::from_millis(1200);
/// How long a report serves requests whose own walk takes too long: a client retries within this.
const REPORT_LIFE: Duration = Duration::from_secs(2);

/// How new a view of the cluster is, or has to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Indexes {
    pub(crate) topology: u64,
    pub(crate) state: u64,
}

impl Indexes {
    pub(crate) fn are_met_by(self, topology: u64, state: u64) -> bool {
        topology >= self.topology && state >= self.state
    }
}

/// A request for a report.
pub(crate) struct Wanted {
    pub(crate) view: Indexes,
    /// The disks that it has to have; `None` for all.
    pub(crate) disks: Option<Vec<(FamilyId, VirtualDiskId)>>,
}

/// What the service and the reconciler of one shard share.
#[derive(Default)]
pub(crate) struct ReportDesk {
    /// Answered with `None` by a shard that is still receiving a split.
    pub(crate) requests: Demand<Wanted, Option<Arc<ReplicationReport>>>,
    newest: Mutex<Option<(Instant, Arc<ReplicationReport>)>>,
    /// One for each placement that the service has chosen and not yet seen applied.
    deciding: Mutex<Vec<Weak<()>>>,
    placements: AtomicU64,
    heat: Mutex<Heat>,
}

impl ReportDesk {
    /// Held from before the service reads the view until its PLACE has an outcome.
    pub(super) fn deciding(&self) -> Arc<()> {
        let guard = Arc::new(());
        let mut deciding = self.deciding.lock().expect("no panic under this lock");
        deciding.retain(|guard| guard.strong_count() > 0);
        deciding.push(Arc::downgrade(&guard));
        guard
    }

    /// The placements that are being decided now; each can no longer be upgraded once it is done.
    pub(crate) fn undecided(&self) -> Vec<Weak<()>> {
        self.deciding
            .lock()
            .expect("no panic under this lock")
            .clone()
    }

    pub(super) fn note_placement(&self) {
        self.placements.fetch_add(1, Ordering::SeqCst);
    }

    /// Rises whenever the service has proposed a placement.
    pub(crate) fn placements(&self) -> u64 {
        self.placements.load(Ordering::SeqCst)
    }

    /// What proxies have reported of the containers' use.
    pub(crate) fn heat(&self) -> MutexGuard<'_, Heat> {
        self.heat.lock().expect("no panic under this lock")
    }

    pub(crate) fn publish(&self, now: Instant, report: Arc<ReplicationReport>) {
        *self.newest.lock().expect("no panic under this lock") = Some((now, report));
    }

    fn recent(&self, now: Instant) -> Option<Arc<ReplicationReport>> {
        let newest = self.newest.lock().expect("no panic under this lock");
        let (ended, report) = newest.as_ref()?;
        (now.since(*ended) <= REPORT_LIFE).then(|| Arc::clone(report))
    }
}

impl Asked<'_> {
    pub(super) fn note_heat(&self, report: &[(ContainerId, u32)]) -> ShardReply {
        let service = &self.service.0;
        let settings = service.directory.view().state.settings.settings.tiers();
        let mut heat = self.front.reports.heat();
        heat.record(service.env.now(), &settings, report);
        ShardReply::Outcomes(Vec::new())
    }

    pub(super) async fn replication(
        &self,
        (topology, state): (u64, u64),
        disks: Option<Vec<(FamilyId, VirtualDiskId)>>,
    ) -> Result<ShardReply, Failure> {
        let (env, desk) = (&self.service.0.env, &self.front.reports);
        let wanted = Indexes { topology, state };
        let asked = desk.requests.ask(Wanted {
            view: wanted,
            disks,
        });
        let report = match env.timeout(WALK_WAIT, asked).await {
            Ok(Some(None)) => return Ok(ShardReply::Refused(ShardRefusal::NotServing)),
            Ok(answer) => answer.flatten(),
            Err(_) => desk.recent(env.now()),
        };
        match report {
            Some(report) if wanted.are_met_by(report.topology_index, report.state_index) => {
                Ok(ShardReply::Replication((*report).clone()))
            }
            Some(_) => Err(Failure::Busy("the leader is behind the root's view".into())),
            None => Err(Failure::Busy(
                "the walk over the containers is not complete".into(),
            )),
        }
    }
}
