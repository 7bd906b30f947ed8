//! Erasure coding in the background: the node that leads a shard hands out turns at that shard's jobs.
//!
//! Invariants: a shard without erasure coding is asked only after a policy has changed; listing takes at most
//! a twentieth of the time.
//! Does not: keep anything durable. A new leader begins new passes, which skip what was moved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, GroupId, Instant, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    CodingCursor, CodingJob, CodingJobs, CodingQuery, CodingTurn, ROOT_GROUP, ShardReply,
    ShardRequest,
};
use hedgerow_proxy::Compactor;
use tokio::sync::mpsc;

use super::claims::Claims;
use super::coding_queue::CodingQueue;
use super::{LIST_TIMEOUT, Running};

/// The least pause between two listings. Stores report their fill level no more often.
const LIST_PAUSE: Duration = Duration::from_secs(1);
/// The pause in multiples of the time that a listing took, up to [`LIST_PAUSE_MAX`].
const REST_FACTOR: u32 = 20;
const LIST_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Turns at once. Each has about 4 MiB in memory, at the proxy that takes it.
const LANES: usize = 4;

/// The jobs of one shard, and what they were found by.
struct Listing {
    found: CodingJobs,
    policy_index: u64,
    /// The indices of the shard's log, the cluster state and the topology.
    inputs: [u64; 3],
}

#[derive(Clone)]
pub(super) struct Coder {
    pub(super) env: Env,
    pub(super) groups: GroupClient,
    pub(super) compactor: Arc<Compactor>,
    pub(super) claims: Claims,
}

impl Coder {
    /// Works for as long as the node lives.
    pub(super) async fn run(self, running: Arc<Running>) {
        let (mut listings, mut queue) = (BTreeMap::new(), CodingQueue::default());
        let (mut list_at, mut turns) = (Instant::default(), 0);
        let (end, mut ended) = mpsc::channel(LANES);
        loop {
            let began = self.env.now();
            if began >= list_at {
                listings = self.list_all(&running, listings).await;
                let now = self.env.now();
                queue.list(
                    now,
                    listings.values().flat_map(|it| &it.found.jobs).copied(),
                );
                list_at = now + (now.since(began) * REST_FACTOR).clamp(LIST_PAUSE, LIST_PAUSE_MAX);
            }
            while turns < LANES
                && let Some((job, from)) = queue.begin(self.env.now())
            {
                turns += 1;
                let (coder, end) = (self.clone(), end.clone());
                self.env.spawn("coder-turn", async move {
                    // The node may be stopping.
                    end.send((job, coder.take_turn(job, from).await)).await.ok();
                });
            }
            if let Ok(Some((job, turn))) = self.env.deadline(list_at, ended.recv()).await {
                turns -= 1;
                queue.end(self.env.now(), job, turn);
            }
        }
    }

    /// The listings of the shards that are led here. Those of `former` are kept while they cannot have changed.
    async fn list_all(
        &self,
        running: &Running,
        mut former: BTreeMap<GroupId, Listing>,
    ) -> BTreeMap<GroupId, Listing> {
        let (view, mut listings) = (self.groups.directory().view(), BTreeMap::new());
        let policy_index = view.state.policy_index;
        for replica in running.replicas() {
            let group = replica.group();
            if group == ROOT_GROUP || !replica.leadership().is_leader {
                continue;
            }
            let inputs = [
                replica.applied_index(),
                view.state.index,
                view.topology.index,
            ];
            let kept = former.remove(&group).filter(|it| {
                it.policy_index == policy_index
                    && !it.found.is_waiting
                    && !running.has_rewrites()
                    && (!it.found.is_in_use || it.inputs == inputs)
            });
            let listing = match kept {
                Some(kept) => Some(kept),
                None => self.list(group).await.map(|found| Listing {
                    found,
                    policy_index,
                    inputs,
                }),
            };
            listings.extend(listing.map(|it| (group, it)));
        }
        listings
    }

    async fn list(&self, group: GroupId) -> Option<CodingJobs> {
        let mut all = CodingJobs::default();
        loop {
            let request = ShardRequest::Coding(CodingQuery::Jobs { after: all.next });
            let Ok(ShardReply::CodingJobs(page)) =
                self.groups.shard(group, request, LIST_TIMEOUT).await
            else {
                return None;
            };
            all.jobs.extend(page.jobs);
            all.is_in_use |= page.is_in_use;
            all.is_waiting |= page.is_waiting;
            all.next = page.next;
            if all.next.is_none() {
                return Some(all);
            }
        }
    }

    async fn take_turn(&self, job: CodingJob, from: CodingCursor) -> Option<CodingTurn> {
        let _claim = self.claims.take(job.target.home())?;
        let turn = self.compactor.code(job, from).await;
        let note = |error| {
            event!(
                self.env,
                Info,
                "compactor",
                "{} is left for later: {error}",
                job.target
            )
        };
        turn.map_err(note).ok()
    }
}
