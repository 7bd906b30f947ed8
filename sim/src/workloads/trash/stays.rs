//! Watches the entries of the trash, and judges each that leaves it unasked.
//!
//! Oracle `trash`: such an entry has expired after its trash time, or was purged early while a pool
//! was past 80 %. The operator of erasure coding may also have purged it. The audit log says which.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_protocol::TrashFilter;

use super::workload::Workload;
use crate::cluster::deletions::{EARLY_PURGE, EXPIRY, FULL_PERCENT, PURGE};
use crate::plan::survival::with_nested;
use crate::plan::{Plan, nanoseconds};
use crate::world::FaultAction;

/// Covers the clocks that count as equal, and the drift of a peer's reading.
const SLACK: Duration = Duration::from_secs(4);
/// Pools are sampled, so the cluster may have seen one a little fuller than it is seen here.
const NEARLY_FULL_PERCENT: u64 = FULL_PERCENT - 2;
/// Between two listings of the trash.
const LIST_PAUSE_MS: u64 = 1_500;

/// One stay of a volume in the trash.
#[derive(Debug, Clone)]
pub(super) struct Stay {
    pub(super) name: String,
    /// When its deletion was first requested.
    pub(super) asked_ns: u64,
    /// The shortest trash time that the deletion may have met.
    pub(super) trash_time: Duration,
}

/// A stay that no operator has ended.
#[derive(Debug, Clone)]
pub(super) struct Departure {
    stay: Stay,
    /// When the entry was first missed.
    missed_ns: u64,
    /// When a pool was last seen full before that.
    full_ns: Option<u64>,
}

impl Departure {
    /// The audited actions that may have ended the stay, if clocks are wrong by at most `skew`.
    fn allowed_actions(&self, skew: Duration) -> Vec<&'static str> {
        let (stay, mut actions) = (&self.stay, Vec::new());
        let lasted = Duration::from_nanos(self.missed_ns - stay.asked_ns);
        if lasted + skew + SLACK >= stay.trash_time {
            actions.push(EXPIRY);
        }
        if (self.full_ns).is_some_and(|full_ns| full_ns + nanoseconds(SLACK) >= stay.asked_ns) {
            actions.push(EARLY_PURGE);
        }
        actions
    }
}

/// The most that the plan's faults can move the cluster's time. Workloads step slow clocks forward
/// again, so each step counts twice.
pub(super) fn skew(plan: &Plan) -> Duration {
    let faults = [with_nested(&plan.formation), with_nested(&plan.faults)].concat();
    let steps = faults.iter().map(|fault| match fault.action.innermost() {
        FaultAction::StepWall(_, step_ms) => step_ms.unsigned_abs(),
        _ => 0,
    });
    Duration::from_millis(2 * steps.sum::<u64>())
}

/// Notes that the entry of `stay` is gone.
pub(super) fn miss(workload: &Workload, stay: Stay) {
    let missed_ns = workload.now_ns();
    let is_full = workload.cluster.fullest_pool_percent() >= NEARLY_FULL_PERCENT;
    workload.with(|state| {
        state.departures.push(Departure {
            stay,
            missed_ns,
            full_ns: is_full.then_some(missed_ns).or(state.full_ns),
        });
    });
}

/// Runs for the rest of the run, and sends nothing.
pub(super) async fn watch_pools(workload: Arc<Workload>) {
    loop {
        if workload.cluster.fullest_pool_percent() >= NEARLY_FULL_PERCENT {
            let now_ns = workload.now_ns();
            workload.with(|state| state.full_ns = Some(now_ns));
        }
        workload.pause().await;
    }
}

/// Lists the trash again and again until the faults end.
pub(super) async fn watch(workload: &Workload) {
    while workload.has_faults() {
        workload.sleep_ms(LIST_PAUSE_MS).await;
        look(workload).await;
    }
}

/// Lists the trash once, and notes what is missing.
pub(super) async fn look(workload: &Workload) -> Option<()> {
    let expected = workload.with(|state| Vec::from_iter(state.stays.keys().copied()));
    let listed = workload.console.list_trash(TrashFilter::All).await?;
    for id in expected {
        if listed.iter().all(|entry| entry.record.id != id)
            && let Some(stay) = workload.with(|state| state.stays.remove(&id))
        {
            miss(workload, stay);
        }
    }
    Some(())
}

/// Judges the departures so far. `None` if the audit log cannot be read.
pub(super) async fn judge(workload: &Workload) -> Option<()> {
    let skew = skew(workload.cluster.plan());
    while let Some(departure) = workload.with(|state| state.departures.last().cloned()) {
        let stay = &departure.stay;
        let audited = workload.console.audited_actions(&stay.name).await?;
        let mut allowed = departure.allowed_actions(skew);
        // `erasure::give_way` purges coded entries whose fragments have too few nodes left.
        allowed.extend(workload.cluster.plan().has_erasure().then_some(PURGE));
        match allowed.iter().copied().find(|it| audited.contains(*it)) {
            Some(action) => workload.count(action),
            None => workload.fail(format!(
                "{} is not in the trash {:?} after its deletion, though no operator has purged it\n  \
                 its trash time: {:?}\n  allowed by its age and the pools: {allowed:?}\n  in the \
                 audit log: {audited:?}",
                stay.name,
                Duration::from_nanos(departure.missed_ns - stay.asked_ns),
                stay.trash_time
            ))?,
        }
        workload.with(|state| state.departures.pop());
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_may_leave_only_after_its_time_or_beside_a_full_pool() {
        let at = |seconds| nanoseconds(Duration::from_secs(seconds));
        let allowed = |missed, full: Option<u64>, skew| {
            let departure = Departure {
                stay: Stay {
                    name: "db".into(),
                    asked_ns: at(100),
                    trash_time: Duration::from_secs(30),
                },
                missed_ns: at(missed),
                full_ns: full.map(at),
            };
            departure.allowed_actions(Duration::from_secs(skew))
        };
        assert!(allowed(110, None, 0).is_empty());
        assert!(allowed(110, Some(50), 0).is_empty());
        assert_eq!(allowed(110, Some(105), 0), [EARLY_PURGE]);
        assert_eq!(allowed(130, None, 0), [EXPIRY]);
        assert_eq!(allowed(110, None, 3_600), [EXPIRY]);
    }
}
