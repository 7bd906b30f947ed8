//! [`ShareVisits`]: the root's leader has detached shares attached that are not settled.
//!
//! Invariants: nothing runs before the root has had a share, and nothing is sent while all are
//! settled; visits go round, so a share that cannot be settled delays no other.
//! Does not: keep anything durable. A visit only attaches; the holder does the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hedgerow_env::{Env, Instant, VirtualDiskId, event};
use hedgerow_pages::root::{has_shares, query};
use hedgerow_pages::{GroupReplica, View};
use hedgerow_protocol::{RootAnswer, RootQuery, ShareQuery, ShareStatus};

use crate::control::{ControlSlot, RootReplica};

/// Pause between two looks at what is not settled.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Visits that begin in one round. Each costs a few log entries, and a fence for every container.
const VISITS_PER_ROUND: usize = 8;
/// A share that is still not settled after a visit waits this long for the next.
const REVISIT_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct ShareVisits {
    env: Env,
    control: Arc<dyn ControlSlot>,
    root: RootReplica,
    is_needed: AtomicBool,
    is_started: AtomicBool,
}

async fn read_unsettled(replica: &dyn GroupReplica) -> Vec<ShareStatus> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _index| {
        let question = RootQuery::Shares(ShareQuery::Unsettled);
        let found = view.and_then(|view| query::answer(view, &question));
        // The node may be stopping.
        answer.send(found).ok();
    }));
    read.await;
    match answered.await {
        Ok(Ok(RootAnswer::Shares(shares))) => shares,
        _ => Vec::new(),
    }
}

impl ShareVisits {
    pub(crate) fn new(env: Env, control: Arc<dyn ControlSlot>, root: RootReplica) -> Arc<Self> {
        Arc::new(Self {
            env,
            control,
            root,
            is_needed: AtomicBool::new(false),
            is_started: AtomicBool::new(false),
        })
    }

    /// Notes whether this state of the node's root replica has a share.
    pub(crate) fn observe(&self, view: &dyn View) {
        if !self.is_needed.load(Ordering::SeqCst) && has_shares(view).unwrap_or(false) {
            self.is_needed.store(true, Ordering::SeqCst);
        }
    }

    /// Starts the rounds, once [`ShareVisits::observe`] has seen a need for them.
    pub(crate) fn start_if_needed(self: &Arc<Self>) {
        if self.is_needed.load(Ordering::SeqCst) && !self.is_started.swap(true, Ordering::SeqCst) {
            self.env.spawn("share-visits", Arc::clone(self).run());
        }
    }

    async fn run(self: Arc<Self>) {
        let mut visited = BTreeMap::<VirtualDiskId, Instant>::new();
        loop {
            self.env.sleep(ROUND_PAUSE).await;
            let Some(replica) = (self.root)().filter(|one| one.leadership().is_leader) else {
                continue;
            };
            let mut due = read_unsettled(&*replica).await;
            let now = self.env.now();
            let is_recent = |began: &Instant| now.since(*began) < REVISIT_PAUSE;
            let is_due =
                |disk: VirtualDiskId| due.binary_search_by_key(&disk, |one| one.disk).is_ok();
            visited.retain(|disk, began| is_recent(began) || is_due(*disk));
            due.retain(|share| !visited.get(&share.disk).is_some_and(is_recent));
            due.sort_by_key(|share| visited.get(&share.disk).copied());
            for share in due.into_iter().take(VISITS_PER_ROUND) {
                visited.insert(share.disk, now);
                self.visit(share);
            }
        }
    }

    fn visit(&self, ShareStatus { disk, name, .. }: ShareStatus) {
        let (env, Some(control)) = (self.env.clone(), self.control.control()) else {
            return;
        };
        self.env.spawn("share-visit", async move {
            if let Err(cause) = control.visit_share(disk, &name).await {
                event!(env, Info, "shares", "{name}: not visited yet: {cause}");
            }
        });
    }
}
