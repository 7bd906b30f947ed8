//! [`Visits`]: the root's leader has detached buckets attached that are not settled, or are due.
//!
//! Invariants: nothing runs before the root has had a bucket, and nothing is sent while none is due;
//! visits go round by name, so a bucket that cannot be settled delays no other.
//! Does not: keep anything durable. A visit only attaches; the holder does the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, Instant, VirtualDiskId, WallTime, event};
use hedgerow_net::GroupClient;
use hedgerow_pages::root::{has_buckets, query};
use hedgerow_pages::{GroupReplica, View};
use hedgerow_protocol::{BucketEntry, BucketQuery, ObjectAction, RootAnswer, RootQuery};

use super::Objects;
use super::holder::any_proxy;
use super::router::Router;
use crate::control::RootReplica;

/// Pause between two looks at what is due.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Visits that begin in one round. Each costs a few log entries, and a fence for every container.
const VISITS_PER_ROUND: usize = 8;
/// A bucket that is still due after a visit waits this long for the next.
const REVISIT_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct Visits {
    env: Env,
    groups: GroupClient,
    router: Arc<Router>,
    root: RootReplica,
    is_needed: AtomicBool,
    is_started: AtomicBool,
}

async fn read_due(replica: &dyn GroupReplica, now: WallTime, after: String) -> Vec<BucketEntry> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _index| {
        let question = RootQuery::Buckets(BucketQuery::Due { now, after });
        // The node may be stopping.
        answer
            .send(view.and_then(|view| query::answer(view, &question)))
            .ok();
    }));
    read.await;
    match answered.await {
        Ok(Ok(RootAnswer::Buckets(page))) => page.buckets,
        _ => Vec::new(),
    }
}

impl Visits {
    pub(crate) fn new(objects: &Objects, groups: GroupClient, root: RootReplica) -> Arc<Self> {
        Arc::new(Self {
            env: objects.store.env().clone(),
            groups,
            router: Arc::clone(&objects.router),
            root,
            is_needed: AtomicBool::new(false),
            is_started: AtomicBool::new(false),
        })
    }

    /// Notes whether this state of the node's root replica has a bucket.
    pub(crate) fn observe(&self, view: &dyn View) {
        if !self.is_needed.load(Ordering::SeqCst) && has_buckets(view).unwrap_or(false) {
            self.is_needed.store(true, Ordering::SeqCst);
        }
    }

    /// Starts the rounds, once [`Visits::observe`] has seen a need for them.
    pub(crate) fn start_if_needed(self: &Arc<Self>) {
        if self.is_needed.load(Ordering::SeqCst) && !self.is_started.swap(true, Ordering::SeqCst) {
            self.env.spawn("bucket-visits", Arc::clone(self).run());
        }
    }

    async fn run(self: Arc<Self>) {
        let mut visited = BTreeMap::<VirtualDiskId, Instant>::new();
        let mut after = String::new();
        loop {
            self.env.sleep(ROUND_PAUSE).await;
            let Some(replica) = (self.root)().filter(|one| one.leadership().is_leader) else {
                continue;
            };
            if (self.groups.directory().view().state.settings.settings).is_held() {
                continue;
            }
            let mut due = read_due(
                &*replica,
                self.env.cluster_time().earliest,
                std::mem::take(&mut after),
            )
            .await;
            let now = self.env.now();
            visited.retain(|_, began| now.since(*began) < REVISIT_PAUSE);
            due.retain(|bucket| !visited.contains_key(&bucket.disk.record.disk));
            due.retain(|bucket| !bucket.disk.ancestry().is_reverting);
            if due.len() > VISITS_PER_ROUND {
                due.truncate(VISITS_PER_ROUND);
                after.clone_from(&due[VISITS_PER_ROUND - 1].disk.record.name);
            }
            for bucket in due {
                visited.insert(bucket.disk.record.disk, now);
                self.visit(&bucket);
            }
        }
    }

    fn visit(&self, bucket: &BucketEntry) {
        let proxy = any_proxy(&self.env, &self.groups, |_| true);
        let (action, trace) = (
            ObjectAction::Maintain,
            hedgerow_protocol::RequestTrace::default(),
        );
        let visit = (self.router).call(bucket, proxy, action, Bytes::new(), trace);
        let (env, name) = (self.env.clone(), bucket.disk.record.name.clone());
        self.env.spawn("bucket-visit", async move {
            if let Err(error) = visit.await {
                event!(env, Info, "objects", "{name}: not visited yet: {error}");
            }
        });
    }
}
