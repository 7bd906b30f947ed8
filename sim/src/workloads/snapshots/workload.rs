//! [`Workload`]: what the actors share, and their requests to the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{NodeId, Random, VirtualDiskId};
use hedgerow_node::Node;
use hedgerow_protocol::{
    DiskRecord, DiskReport, SnapshotId, SnapshotRecord, SnapshotRef, SnapshotReply, SnapshotRequest,
};

use super::duplicates::Originals;
use super::first_disk::FirstSnapshot;
use super::layout::Layout;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::deletions::Disposal;
use crate::failure::Failure;
use crate::oracles::images::{DiskKey, ImageKey, Images};
use crate::plan::nanoseconds;
use crate::plan::streams::{any, identity_seed};
use crate::view::asking::LOOK_PAUSE;
use crate::workloads::blocks::Agents;

/// The names of the workload's disks begin with this, and are never used again.
pub(super) const PREFIX: &str = "family-";

/// A disk that the workload has created.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    pub(super) id: VirtualDiskId,
    pub(super) name: String,
    pub(super) key: DiskKey,
    pub(super) size_bytes: u64,
    pub(super) is_clone: bool,
    /// An operator needs it detached, so clients and the other operator leave it alone.
    pub(super) is_busy: bool,
    /// The node that is believed to hold it.
    pub(super) holder: Option<NodeId>,
    /// The model's time before the first request for a schedule.
    pub(super) scheduled_since: Option<u64>,
}

/// A snapshot of such a disk.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) record: SnapshotRecord,
    pub(super) disk_name: String,
    pub(super) image: ImageKey,
}

impl Snapshot {
    pub(super) fn reference(&self) -> SnapshotRef {
        reference(&self.disk_name, &self.record)
    }
}

pub(crate) fn reference(disk_name: &str, record: &SnapshotRecord) -> SnapshotRef {
    SnapshotRef {
        id: record.id,
        label: format!("{disk_name}@{}", record.name),
    }
}

/// What exists for certain, apart from scheduled snapshots. An object is removed from here before
/// its deletion is requested.
#[derive(Default)]
pub(super) struct State {
    pub(super) model: Images,
    pub(super) disks: BTreeMap<VirtualDiskId, Disk>,
    pub(super) snapshots: BTreeMap<SnapshotId, Snapshot>,
    pub(super) of_first_disk: BTreeMap<SnapshotId, FirstSnapshot>,
    pub(super) originals: Originals,
    /// How often each kind of step has succeeded.
    pub(super) counts: BTreeMap<&'static str, u64>,
    numbers: u64,
}

impl State {
    pub(super) fn add_disk(&mut self, record: &DiskRecord, key: DiskKey, is_clone: bool) {
        let disk = Disk {
            id: record.disk,
            name: record.name.clone(),
            key,
            size_bytes: record.size_bytes,
            is_clone,
            is_busy: false,
            holder: None,
            scheduled_since: None,
        };
        self.disks.insert(disk.id, disk);
    }

    /// Keeps a snapshot, unless its disk is being deleted.
    pub(super) fn add_snapshot(&mut self, record: SnapshotRecord, image: ImageKey) {
        if let Some(disk) = self.disks.get(&record.id.disk) {
            let snapshot = Snapshot {
                record,
                disk_name: disk.name.clone(),
                image,
            };
            self.snapshots.insert(snapshot.record.id, snapshot);
        }
    }

    /// Whether nobody has asked for the snapshot's deletion, and it does not expire.
    pub(super) fn must_exist(&self, id: SnapshotId) -> bool {
        let snapshot = self.snapshots.get(&id);
        snapshot.is_some_and(|one| one.record.expires.is_none())
            || self.of_first_disk.contains_key(&id)
    }
}

/// What the actors of a run share.
pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) agents: Arc<Agents>,
    pub(super) console: Console,
    pub(super) layout: Layout,
    ends_ns: u64,
    state: Mutex<State>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster, agents: &Arc<Agents>) -> Self {
        Self {
            cluster: cluster.clone(),
            agents: Arc::clone(agents),
            console: Console::new(cluster),
            layout: Layout::of(cluster.plan()),
            ends_ns: cluster.world().now_ns() + nanoseconds(cluster.plan().safety),
            state: Mutex::default(),
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().expect("no panic under this lock");
        state.model.ticks.set_time(self.cluster.world().now_ns());
        act(&mut state)
    }

    /// Changes what is known of a disk, unless it is being deleted.
    pub(super) fn update(&self, id: VirtualDiskId, change: impl FnOnce(&mut Disk)) {
        self.with(|state| state.disks.get_mut(&id).map(change));
    }

    pub(super) fn any_disk(&self, random: &mut Random) -> Option<Disk> {
        self.with(|state| any(random, state.disks.values().filter(|disk| !disk.is_busy)))
    }

    pub(super) fn any_snapshot(&self, random: &mut Random) -> Option<Snapshot> {
        self.with(|state| any(random, state.snapshots.values()))
    }

    /// The model's time.
    pub(super) fn tick(&self) -> u64 {
        self.with(|state| state.model.tick())
    }

    pub(super) fn count(&self, step: &'static str) {
        self.with(|state| *state.counts.entry(step).or_default() += 1);
    }

    /// The choices of one actor.
    pub(super) fn random(&self, actor: &str, number: u64) -> Random {
        Random::from_seed(identity_seed(self.cluster.plan().seed, actor, [number]))
    }

    /// A number from 1 that is used once in the run: for tags and names.
    pub(super) fn number(&self) -> u64 {
        self.with(|state| {
            state.numbers += 1;
            state.numbers
        })
    }

    pub(super) fn nonce(&self) -> u64 {
        identity_seed(self.cluster.plan().seed, "snapshots", [self.number()])
    }

    /// Pauses an actor; false once the faults have ended.
    pub(super) async fn next_step(&self, random: &mut Random, pause_ms_max: u64) -> bool {
        let world = self.cluster.world();
        let pause = Duration::from_millis(1 + random.below(pause_ms_max));
        world.sleep(pause).await;
        world.now_ns() < self.ends_ns
    }

    pub(super) async fn pause(&self) {
        self.cluster.world().sleep(LOOK_PAUSE).await;
    }

    pub(super) fn fail(&self, oracle: &'static str, text: String) {
        let failure = Failure::correctness(oracle, text);
        self.cluster.alarm().raise(failure);
    }

    /// The running node with this id.
    pub(super) fn node(&self, id: NodeId) -> Option<Node> {
        let mut nodes = self.cluster.nodes().into_iter();
        nodes.find_map(|(_, node)| (node.id() == id).then_some(node))
    }

    /// The disk as the root has it.
    pub(super) async fn show(&self, disk: &Disk) -> Option<DiskReport> {
        self.console.show(&disk.name, disk.id).await
    }

    /// Snapshots these disks at one instant.
    pub(super) async fn create(&self, disks: Vec<String>) -> Option<Vec<SnapshotRecord>> {
        let request = SnapshotRequest::Create {
            nonce: self.nonce(),
            disks,
            name: format!("s{}", self.number()),
            description: String::new(),
            keep_ms: None,
        };
        match self.console.snapshots(request).await.done()? {
            SnapshotReply::Snapshots(made) => {
                Some(made.into_iter().map(|one| one.record).collect())
            }
            other => panic!("unexpected reply to creating a snapshot: {other:?}"),
        }
    }

    pub(super) async fn delete(&self, snapshot: SnapshotRef) {
        self.with(|state| {
            state.snapshots.remove(&snapshot.id);
            state.of_first_disk.remove(&snapshot.id);
        });
        if self.console.delete_snapshot(snapshot).await.is_some() {
            self.count("delete-snapshot");
        }
    }

    pub(super) async fn delete_disk(&self, disk: VirtualDiskId, disposal: Disposal) {
        self.with(|state| {
            state.disks.remove(&disk);
            state.snapshots.retain(|id, _| id.disk != disk);
        });
        if self.console.delete_disk(disk, disposal).await.is_some() {
            self.count("delete-disk");
        }
    }
}
