//! [`Workload`]: what the actors share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{ClusterId, Random, VirtualDiskId};
use hedgerow_protocol::SnapshotRecord;

use super::nfs4::Client4;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::oracles::trees::History;
use crate::plan::nanoseconds;
use crate::plan::streams::identity_seed;
use crate::view::asking::cluster_of;
use crate::world::NodeIndex;

/// A share, or the snapshot of it with this name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct View {
    pub(super) share: VirtualDiskId,
    /// The share's. It is never used again.
    pub(super) name: String,
    pub(super) snapshot: Option<String>,
}

pub(super) struct Share {
    pub(super) view: View,
    /// Where its clients go, as to an address that moves.
    pub(super) server: NodeIndex,
    /// By client.
    pub(super) trees: Vec<History>,
    pub(super) snapshots: BTreeMap<String, Snapshot>,
    /// Each write verifier, with when its attachment was known to have ended.
    pub(super) verifiers: BTreeMap<[u8; 8], Option<u64>>,
    pub(super) is_clone: bool,
    /// The operator is filling or reverting it, so clients begin no step.
    pub(super) is_busy: bool,
    /// Every session has a clone.
    pub(super) sessions: Arc<()>,
    /// The clients of version 4 that no session is using.
    pub(super) idle_clients: Vec<Client4>,
}

pub(super) struct Snapshot {
    pub(super) record: SnapshotRecord,
    /// By client.
    pub(super) trees: Vec<History>,
}

/// A share or snapshot is removed from here before the operator asks for its deletion.
#[derive(Default)]
pub(super) struct State {
    pub(super) shares: BTreeMap<VirtualDiskId, Share>,
    /// How often each kind of step has succeeded.
    pub(super) counts: BTreeMap<&'static str, u64>,
    numbers: u64,
}

pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    /// Of the cluster that has the shares.
    cluster_id: Option<ClusterId>,
    ends_ns: u64,
    state: Mutex<State>,
    /// Every running task has a clone.
    tasks: Arc<()>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            cluster_id: (cluster.nodes().iter()).find_map(|(_, node)| cluster_of(node)),
            ends_ns: cluster.world().now_ns() + nanoseconds(cluster.plan().safety),
            state: Mutex::default(),
            tasks: Arc::default(),
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// Reads or changes what is known of the view's share, unless the operator is deleting it.
    pub(super) fn share<T>(&self, view: &View, act: impl FnOnce(&mut Share) -> T) -> Option<T> {
        self.with(|state| state.shares.get_mut(&view.share).map(act))
    }

    /// The same for the trees of the view itself.
    pub(super) fn trees<T>(&self, view: &View, act: impl FnOnce(&mut [History]) -> T) -> Option<T> {
        self.share(view, |share| match &view.snapshot {
            Some(name) => Some(act(&mut share.snapshots.get_mut(name)?.trees)),
            None => Some(act(&mut share.trees)),
        })?
    }

    /// The shares that clients may use.
    pub(super) fn shares(&self) -> Vec<View> {
        self.with(|state| {
            let usable = state.shares.values().filter(|share| !share.is_busy);
            usable.map(|share| share.view.clone()).collect()
        })
    }

    /// Their snapshots.
    pub(super) fn snapshots(&self) -> Vec<View> {
        let mut views = Vec::new();
        for view in self.shares() {
            let names = self.share(&view, |share| {
                Vec::from_iter(share.snapshots.keys().cloned())
            });
            views.extend(names.into_iter().flatten().map(|name| View {
                snapshot: Some(name),
                ..view.clone()
            }));
        }
        views
    }

    /// Whether the node is in a second cluster, which seeds found when all have lost their disks.
    /// It does not know the shares, and rightly calls their handles stale.
    pub(super) fn is_in_other_cluster(&self, index: NodeIndex) -> bool {
        let theirs = self.cluster.node(index).and_then(|node| cluster_of(&node));
        (theirs.zip(self.cluster_id)).is_some_and(|(theirs, ours)| theirs != ours)
    }

    /// Sends the share's clients to the next node that runs, unless they have left `from` already.
    pub(super) fn move_on(&self, view: &View, from: NodeIndex) {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|(index, node)| node.proxy().is_some() && !self.cluster.is_gone(*index));
        let next = nodes.iter().find(|(index, _)| *index > from);
        if let Some((next, _)) = next.or(nodes.first()) {
            self.share(view, |share| {
                if share.server == from {
                    share.server = *next;
                }
            });
        }
    }

    pub(super) fn count(&self, step: &'static str) {
        self.with(|state| *state.counts.entry(step).or_default() += 1);
    }

    /// A number from 1 that is used once in the run: for contents, names and transaction ids.
    pub(super) fn number(&self) -> u64 {
        self.with(|state| {
            state.numbers += 1;
            state.numbers
        })
    }

    /// The choices of one actor.
    pub(super) fn random(&self, actor: &str, number: u64) -> Random {
        Random::from_seed(identity_seed(self.cluster.plan().seed, actor, [number]))
    }

    pub(super) fn nonce(&self) -> u64 {
        identity_seed(self.cluster.plan().seed, "files", [self.number()])
    }

    pub(super) async fn sleep_ms(&self, ms: u64) {
        self.cluster.world().sleep(Duration::from_millis(ms)).await;
    }

    /// Pauses an actor; false once the faults have ended.
    pub(super) async fn next_step(&self, random: &mut Random, pause_ms_max: u64) -> bool {
        self.sleep_ms(1 + random.below(pause_ms_max)).await;
        self.cluster.world().now_ns() < self.ends_ns
    }

    /// Runs `task` on the clients' machine.
    pub(super) fn spawn<T>(&self, task: impl Future<Output = T> + Send + 'static) {
        let busy = Arc::clone(&self.tasks);
        self.cluster.spawn("files", async move {
            task.await;
            drop(busy);
        });
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.tasks) == 1
    }
}
