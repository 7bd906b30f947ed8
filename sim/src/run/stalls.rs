//! Oracle `stall`: clients wait no longer than [`Plan::stall_max`](crate::plan::Plan::stall_max),
//! whatever strikes. Unlike the oracle `availability` it excuses nothing.
//!
//! A stall is a time in which clients want the first disk and no request succeeds, or one request to
//! any disk that takes that long. It counts until clients are served again after the faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_jepsen::check::{BlockHistory, BlockOp};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::locations::block_name;
use crate::plan::nanoseconds;
use crate::workloads::blocks::Agents;

const ORACLE: &str = "stall";
/// The resolution of a stall's length.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// Clients of a new cluster need nearly this long to attach the disk, also without a fault.
const ATTACH_TIME: Duration = Duration::from_secs(3);

/// The watch of one run.
pub(super) struct Stalls {
    cluster: Cluster,
    began_ns: u64,
    stopped_ns: Arc<AtomicU64>,
}

impl Stalls {
    /// Watches the clients from now on, if the plan has a bound.
    pub(super) fn watch(cluster: &Cluster, agents: &Arc<Agents>) -> Self {
        let stopped_ns = Arc::new(AtomicU64::new(u64::MAX));
        if let Some(bound) = cluster.plan().stall_max {
            let (watched, agents) = (cluster.clone(), Arc::clone(agents));
            let stopped_ns = Arc::clone(&stopped_ns);
            cluster.spawn("stall-watch", async move {
                if let Err(failure) = watch_gaps(&watched, &agents, bound, &stopped_ns).await {
                    watched.alarm().raise(failure);
                }
            });
        }
        Self {
            cluster: cluster.clone(),
            began_ns: cluster.world().now_ns(),
            stopped_ns,
        }
    }

    /// The faults have ended, and clients are served again.
    pub(super) fn stop(&self) {
        let now_ns = self.cluster.world().now_ns();
        self.stopped_ns.store(now_ns, Ordering::Relaxed);
    }

    /// Judges the requests that began before [`Stalls::stop`], once they have ended.
    pub(super) fn check_requests(&self, agents: &Agents) -> Result<(), Failure> {
        let Some(bound) = self.cluster.plan().stall_max else {
            return Ok(());
        };
        let times_ns = self.began_ns..self.stopped_ns.load(Ordering::Relaxed);
        check_requests(&agents.history(), times_ns, bound)
    }
}

async fn watch_gaps(
    cluster: &Cluster,
    agents: &Agents,
    bound: Duration,
    stopped_ns: &AtomicU64,
) -> Result<(), Failure> {
    let world = cluster.world();
    let began_ns = world.now_ns();
    let (mut succeeded, mut since_ns) = (agents.succeeded(), began_ns + nanoseconds(ATTACH_TIME));
    while world.now_ns() < stopped_ns.load(Ordering::Relaxed) {
        world.sleep(LOOK_PAUSE).await;
        if std::mem::replace(&mut succeeded, agents.succeeded()) != succeeded {
            since_ns = world.now_ns();
        }
        // A tape may list no request for a while, which is no stall.
        let due_ns = world.now_ns().saturating_sub(nanoseconds(bound));
        let is_asked = |reads| agents.asked_between(reads, since_ns, due_ns);
        if due_ns > since_ns && (is_asked(false) || is_asked(true)) {
            agents.note_wait(false, since_ns, due_ns);
            let from = into_the_faults(since_ns - began_ns);
            let text = format!("no request succeeded for over {bound:?}, from {from}");
            return Err(Failure::liveness(ORACLE, text));
        }
    }
    Ok(())
}

fn check_requests(
    history: &BlockHistory,
    times_ns: std::ops::Range<u64>,
    bound: Duration,
) -> Result<(), Failure> {
    let records = history.records().filter(|it| times_ns.contains(&it.began));
    let lengths = records.filter_map(|it| Some((it.end?.0 - it.began, it)));
    let longest = lengths.max_by_key(|(length_ns, _)| *length_ns);
    let Some((length_ns, record)) = longest.filter(|it| it.0 > nanoseconds(bound)) else {
        return Ok(());
    };
    let (what, block) = match *record.op {
        BlockOp::Read { first_block, .. } => ("read", first_block),
        BlockOp::Write { first_block, .. } => ("write", first_block),
        BlockOp::Zero { first_block, .. } => ("zeroing", first_block),
    };
    let text = format!(
        "a {what} of {} took {:.1?}, over {bound:?}, from {}",
        block_name(block),
        Duration::from_nanos(length_ns),
        into_the_faults(record.began - times_ns.start)
    );
    Err(Failure::liveness(ORACLE, text))
}

fn into_the_faults(at_ns: u64) -> String {
    format!(
        "{:.1} s into the faults",
        Duration::from_nanos(at_ns).as_secs_f64()
    )
}

#[cfg(test)]
mod tests {
    use hedgerow_jepsen::check::Outcome;

    use super::*;

    #[test]
    fn one_slow_request_is_a_stall_unless_its_client_died_or_it_began_later() {
        let verdict = |began_s: u64, ended_s: Option<u64>| {
            let (mut history, second) = (BlockHistory::new(), 1_000_000_000);
            let (first_block, count) = (7, 1);
            let id = history.begin(1, began_s * second, BlockOp::Zero { first_block, count });
            if let Some(ended_s) = ended_s {
                history.finish(id, ended_s * second, Outcome::Info).unwrap();
            }
            check_requests(&history, second..30 * second, Duration::from_secs(10))
        };
        let text = verdict(5, Some(16)).unwrap_err().text;
        assert!(
            text.ends_with("took 11.0s, over 10s, from 4.0 s into the faults"),
            "{text}"
        );
        for (began_s, ended_s) in [(5, Some(15)), (5, None), (30, Some(50))] {
            assert_eq!(verdict(began_s, ended_s), Ok(()));
        }
    }
}
