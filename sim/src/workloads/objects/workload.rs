//! [`Workload`]: what the actors share, and how a step runs on a node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{ClusterId, Random, VirtualDiskId};
use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::{SnapshotRecord, Stamp};

use super::bodies::Bodies;
use super::calls::Session;
use super::locks::Locked;
use super::{ORACLE, events};
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::Failure;
use crate::oracles::events::Events;
use crate::oracles::images::{DiskKey, ImageKey};
use crate::oracles::keys::Keys;
use crate::plan::nanoseconds;
use crate::plan::streams::{any, identity_seed};
use crate::view::asking::cluster_of;

/// An actor then turns to its next step, and this one goes on by itself.
const PATIENCE: Duration = Duration::from_secs(6);

/// What a bucket is used for. A clone is of its parent's kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Objects also expire in it.
    Plain,
    /// It keeps versions.
    Versioned,
    /// Its deletion races with writes; other actors leave it alone.
    Doomed,
    /// It keeps versions, and has object lock; other actors leave it alone.
    Locked,
}

/// A bucket that the workload has created.
#[derive(Debug, Clone)]
pub(super) struct Known {
    pub(super) id: VirtualDiskId,
    /// Never used again.
    pub(super) name: String,
    pub(super) key: DiskKey,
    pub(super) kind: Kind,
    pub(super) is_clone: bool,
    /// The operator needs it detached, so clients leave it alone.
    pub(super) is_busy: bool,
    /// The tag that each shared key was last seen to hold.
    pub(super) seen: BTreeMap<u64, u64>,
    /// The acknowledged versions of shared keys, if it keeps them: key, stamp and tag.
    pub(super) versions: Vec<(u64, Stamp, u64)>,
    /// Those that its last revert has undone.
    pub(super) undone: Vec<(u64, Stamp, u64)>,
    /// Counts the beginnings and the known ends of reverts: it is odd while one may take effect.
    pub(super) reverts: u64,
}

/// A snapshot of such a bucket.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) record: SnapshotRecord,
    pub(super) image: ImageKey,
    /// The bucket as it was known before the request.
    pub(super) of: Known,
    /// Bodies with a higher tag were staged after the answer.
    pub(super) last_tag: u64,
    /// The model's time before the request.
    pub(super) asked: u64,
}

/// A bucket or snapshot is removed from here before the operator asks for its deletion.
#[derive(Default)]
pub(super) struct State {
    pub(super) keys: Keys,
    pub(super) events: Events,
    /// The destinations of events have been set.
    pub(super) has_destinations: bool,
    pub(super) bodies: Bodies,
    pub(super) buckets: BTreeMap<VirtualDiskId, Known>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The versions that are certainly locked.
    pub(super) locked: Vec<Locked>,
    /// The versions that expire when their short retention ends, by key and stamp.
    pub(super) expiring: Vec<(String, Stamp)>,
    /// How often each kind of step has succeeded.
    pub(super) counts: BTreeMap<&'static str, u64>,
    numbers: u64,
}

impl State {
    /// The buckets that clients and the operator choose from.
    pub(super) fn shared(&self) -> impl Iterator<Item = &Known> {
        (self.buckets.values())
            .filter(|bucket| matches!(bucket.kind, Kind::Plain | Kind::Versioned))
    }
}

/// What the actors of a run share.
pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    cluster_id: Option<ClusterId>,
    pub(super) ends_ns: u64,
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
        let mut state = self.state.lock().expect("no panic under this lock");
        state
            .keys
            .images
            .ticks
            .set_time(self.cluster.world().now_ns());
        act(&mut state)
    }

    /// Reads or changes what is known of a bucket, unless the operator is deleting it.
    pub(super) fn of<T>(&self, bucket: &Known, act: impl FnOnce(&mut Known) -> T) -> Option<T> {
        self.with(|state| state.buckets.get_mut(&bucket.id).map(act))
    }

    pub(super) fn any_bucket(&self, random: &mut Random) -> Option<Known> {
        self.with(|state| any(random, state.shared().filter(|bucket| !bucket.is_busy)))
    }

    pub(super) fn buckets(&self) -> Vec<Known> {
        self.with(|state| state.buckets.values().cloned().collect())
    }

    /// The model's time.
    pub(super) fn tick(&self) -> u64 {
        self.with(|state| state.keys.tick())
    }

    pub(super) fn count(&self, step: &'static str) {
        self.with(|state| *state.counts.entry(step).or_default() += 1);
    }

    /// A number from 1 that is used once in the run: for tags and names.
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
        identity_seed(self.cluster.plan().seed, "objects", [self.number()])
    }

    /// Pauses an actor; false once the faults have ended.
    pub(super) async fn next_step(&self, random: &mut Random, pause_ms_max: u64) -> bool {
        let world = self.cluster.world();
        let pause = Duration::from_millis(1 + random.below(pause_ms_max));
        world.sleep(pause).await;
        world.now_ns() < self.ends_ns
    }

    /// The workload is not idle while this lives.
    pub(super) fn busy(&self) -> Arc<()> {
        Arc::clone(&self.tasks)
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.tasks) == 1
    }

    /// Whether the calls on every key so far are linearizable, and their events are right.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let judged = self.with(|state| state.keys.check());
        judged.map_err(|text| Failure::correctness(ORACLE, text))?;
        events::check(self)
    }

    /// Runs `step` as a task of some node, as a gateway does a request.
    pub(super) async fn on_any_node<F>(&self, step: impl FnOnce(ObjectStore) -> F) -> Option<()>
    where
        F: Future<Output = Option<()>> + Send + 'static,
    {
        let node = self.console.any_node()?;
        let (step, busy) = (step(node.objects()), self.busy());
        let task = async move {
            let _busy = busy;
            step.await
        };
        self.console.run_on(&node, PATIENCE, task).await?
    }

    /// Whether the seeds have all lost their disks and founded another cluster, which has no buckets.
    pub(super) fn has_second_cluster(&self) -> bool {
        let is_other = |theirs| self.cluster_id.is_some_and(|ours| ours != theirs);
        (self.cluster.nodes().iter()).any(|(_, node)| cluster_of(node).is_some_and(is_other))
    }

    /// Looks `bucket` up on some node, and runs `step` there.
    pub(super) async fn in_session<F>(
        self: &Arc<Self>,
        bucket: &Known,
        step: impl FnOnce(Session) -> F + Send + 'static,
    ) -> Option<()>
    where
        F: Future<Output = Option<()>> + Send + 'static,
    {
        let (workload, bucket) = (Arc::clone(self), bucket.clone());
        let step = async move |store| match Session::open(workload, &store, bucket).await? {
            Some(session) => step(session).await,
            None => Some(()),
        };
        self.on_any_node(|store| async move { step(store).await })
            .await
    }
}
