//! [`StatusCache`]: the cluster's status for scrapes.
//!
//! Collecting it asks every node and shard, and takes many seconds when a shard has no leader. So
//! it runs in a task of its own, and a result that misses its scrape serves the next one.
//!
//! Invariants: one collection runs at a time, and only after a scrape; a healthy status that was
//! collected in time never stands in for one that is overdue.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_admin::ClusterStatus;
use hedgerow_env::{Env, Instant};
use tokio::sync::Notify;

use crate::control::ControlPlane;

/// How long a scrape waits: well within Prometheus's default time-out of 10 s.
const WAIT: Duration = Duration::from_secs(2);
/// Scrapes within this time share a result, which bounds the load that they put on the cluster.
const FRESH: Duration = Duration::from_secs(1);
/// How long a late result may be used: longer than the usual scrape intervals.
const LATE_MAX: Duration = Duration::from_secs(90);

#[derive(Default)]
pub(crate) struct StatusCache {
    state: Mutex<State>,
    collected: Notify,
}

#[derive(Default)]
struct State {
    is_collecting: bool,
    last: Option<Collected>,
}

#[derive(Clone)]
struct Collected {
    began: Instant,
    ended: Instant,
    /// `None` if the root did not answer.
    status: Option<Arc<ClusterStatus>>,
}

impl StatusCache {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// The status, if it can be had within [`WAIT`].
    pub(super) async fn get(
        self: &Arc<Self>,
        env: &Env,
        control: &Arc<dyn ControlPlane>,
    ) -> Option<Arc<ClusterStatus>> {
        let collected = self.collected.notified();
        {
            let mut state = self.state();
            if let Some(last) = &state.last
                && env.now().since(last.ended) < FRESH
            {
                return last.status.clone();
            }
            if !std::mem::replace(&mut state.is_collecting, true) {
                env.spawn(
                    "metrics-status",
                    Arc::clone(self).collect(env.clone(), Arc::clone(control)),
                );
            }
        }
        let is_in_time = env.timeout(WAIT, collected).await.is_ok();
        let last = self.state().last.clone()?;
        let was_late = last.ended.since(last.began) >= WAIT;
        let stands_in = was_late && env.now().since(last.ended) < LATE_MAX;
        last.status.filter(|_| is_in_time || stands_in)
    }

    async fn collect(self: Arc<Self>, env: Env, control: Arc<dyn ControlPlane>) {
        let began = env.now();
        let report = control.health().await.ok();
        let last = Some(Collected {
            began,
            status: report.map(|report| Arc::new(report.into())),
            ended: env.now(),
        });
        *self.state() = State {
            is_collecting: false,
            last,
        };
        self.collected.notify_waiters();
    }
}
