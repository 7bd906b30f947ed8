//! [`Workload`]: the aged disk, what its blocks may hold, and how much of the pools is live.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{NodeId, Random};
use hedgerow_node::Node;
use hedgerow_protocol::{DiskRecord, Policy, RootCommand, RootOutcome};
use hedgerow_proxy::{AttachError, VirtualDisk};

use super::METADATA_BYTES;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::requests::ask;
use crate::failure::Failure;
use crate::plan::streams::identity_seed;
use crate::plan::{Aged, nanoseconds};
use crate::view::asking::LOOK_PAUSE;

pub(super) const DISK: &str = "aged";
pub(super) const BLOCK_BYTES: u64 = 4096;
/// A request's outcome is unknown after this time.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// By then every node has told its pool what Pages takes of it.
const MEASURED_AFTER: Duration = Duration::from_secs(6);
/// What Pages will take and reserve beyond that, about.
const METADATA_GROWTH_BYTES: u64 = 6 << 20;
/// Live data fits up to this percentage of a pool's room. The rest is for headers and the cleaner.
const FITTING_PERCENT: u64 = 82;
/// A snapshot is taken whenever one of so many parts of the disk has been overwritten.
pub(super) const ROTATIONS: u64 = 12;

/// The incompressible bytes of a block.
pub(super) fn random_bytes(policy: &Policy) -> u64 {
    BLOCK_BYTES - u64::from(policy.compression) * BLOCK_BYTES / 4
}

#[derive(Default)]
pub(super) struct State {
    pub(super) record: Option<DiskRecord>,
    /// By block: the tag that was acknowledged last, 0 for zeros.
    pub(super) tags: Vec<u64>,
    /// By block: the tags of unknown outcome.
    pub(super) loose: Vec<Vec<u64>>,
    /// Counts the blocks of acknowledged changes.
    pub(super) written_blocks: u64,
    /// No snapshot is older than this count; `None` if there is no snapshot.
    pub(super) kept_since: Option<u64>,
    holder: Option<NodeId>,
    numbers: u64,
}

pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    pub(super) aged: Aged,
    ends_ns: u64,
    state: Mutex<State>,
    /// Every running task has a clone.
    tasks: Arc<()>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster, aged: Aged) -> Self {
        Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            aged,
            ends_ns: cluster.world().now_ns() + nanoseconds(cluster.plan().safety),
            state: Mutex::default(),
            tasks: Arc::default(),
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// A number from 1 that is used once in the run.
    pub(super) fn number(&self) -> u64 {
        self.with(|state| {
            state.numbers += 1;
            state.numbers
        })
    }

    pub(super) fn random(&self) -> Random {
        let seed = self.cluster.plan().seed;
        Random::from_seed(identity_seed(seed, "aged", [self.number()]))
    }

    pub(super) fn blocks(&self) -> u64 {
        self.with(|state| state.tags.len() as u64)
    }

    pub(super) fn has_faults(&self) -> bool {
        self.cluster.world().now_ns() < self.ends_ns
    }

    pub(super) async fn pause(&self) {
        self.cluster.world().sleep(LOOK_PAUSE).await;
    }

    pub(super) fn fail(&self, oracle: &'static str, text: String) {
        let failure = Failure::correctness(oracle, text);
        self.cluster.alarm().raise(failure);
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let busy = Arc::clone(&self.tasks);
        self.cluster.spawn("aged", async move {
            task.await;
            drop(busy);
        });
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.tasks) == 1
    }

    /// The room for blobs in the tightest pool that runs.
    fn room_bytes(&self) -> Option<u64> {
        let stores = self
            .cluster
            .nodes()
            .into_iter()
            .flat_map(|(_, node)| node.stores());
        // A node that has just started has not looked at Pages yet.
        let rooms = stores
            .filter(|store| store.usage().others > 0)
            .map(|store| {
                let usage = store.usage();
                // Metadata that outgrows its allowance excuses no refusal.
                let metadata = (usage.others + store.reserve_bytes()).min(METADATA_BYTES);
                let taken = usage.journal_capacity + metadata;
                usage.capacity.saturating_sub(taken)
            });
        rooms.min()
    }

    /// What takes the space of each pool that runs, and its blobs' count and bytes by disk.
    pub(super) async fn spaces(&self) -> String {
        let mut text = String::new();
        for (_, node) in self.cluster.nodes() {
            for store in node.stores() {
                let listing = async move {
                    let mut disks = BTreeMap::<_, (u64, u64)>::new();
                    for name in store.list(None, usize::MAX).await.unwrap_or_default() {
                        let (blobs, bytes) = disks.entry(name.container.disk).or_default();
                        *blobs += 1;
                        *bytes += u64::from(store.blob_length(name).unwrap_or(0));
                    }
                    format!("\n{:?} {disks:?}", store.space())
                };
                text.extend(self.console.run_on(&node, PATIENCE, listing).await);
            }
        }
        text
    }

    /// What the plan's own clients may keep.
    fn first_disk_bytes(&self) -> u64 {
        let plan = self.cluster.plan();
        plan.hot_blocks * u64::from(plan.policy.block_size)
    }

    /// What a block takes once it is stored. Snappy needs 64 bytes for a quarter of zeros.
    fn stored_block_bytes(&self) -> u64 {
        BLOCK_BYTES.min(random_bytes(&self.cluster.plan().policy) + 64)
    }

    /// The live bytes and the room for them, if they fit.
    pub(super) fn fitting(&self) -> Option<(u64, u64)> {
        let blocks = self.with(|state| {
            let blocks = state.tags.iter().zip(&state.loose);
            let mapped = blocks.filter(|(tag, loose)| **tag != 0 || !loose.is_empty());
            let kept = (state.kept_since).map_or(0, |since| state.written_blocks - since);
            mapped.count() as u64 + kept
        });
        let (live, room) = (
            blocks * self.stored_block_bytes() + self.first_disk_bytes(),
            self.room_bytes()?,
        );
        (live * 100 <= room * FITTING_PERCENT).then_some((live, room))
    }

    /// Returns once the disk exists. It is sized by the room that the pools will have.
    pub(super) async fn create_disk(&self) {
        self.cluster.world().sleep(MEASURED_AFTER).await;
        let room = loop {
            match self.room_bytes() {
                Some(room) => break room,
                None => self.pause().await,
            }
        };
        let room = room.saturating_sub(METADATA_GROWTH_BYTES);
        let live = room * u64::from(self.aged.live_percent) / 100;
        let mut blocks = live.saturating_sub(self.first_disk_bytes()) / self.stored_block_bytes();
        if self.aged.snapshots {
            blocks = blocks * ROTATIONS / (ROTATIONS + 1);
        }
        let blocks = blocks.max(64);
        let command = RootCommand::CreateDisk {
            nonce: self.random().bits(),
            name: DISK.into(),
            size_bytes: blocks * BLOCK_BYTES,
            container_bytes: 1 << 20,
            policy: Policy {
                block_size: 4096,
                ..self.cluster.plan().policy.clone()
            },
            description: String::new(),
        };
        (self.console).note(format!(
            "{DISK} has {blocks} blocks; a pool has room for {room} bytes"
        ));
        loop {
            if let Some(node) = self.console.any_node()
                && let Some(RootOutcome::Disk(record)) =
                    ask(self.cluster.world(), &node, command.clone()).await
            {
                let count = usize::try_from(blocks).expect("few blocks");
                return self.with(|state| {
                    (state.tags, state.loose) = (vec![0; count], vec![Vec::new(); count]);
                    state.record = Some(record);
                });
            }
            self.pause().await;
        }
    }

    /// The disk's attachment at its holder, or at any node if it has none.
    pub(super) async fn attach(&self) -> Option<(Node, VirtualDisk)> {
        let (id, holder) = self.with(|state| Some((state.record.as_ref()?.disk, state.holder)))?;
        let mut nodes = self.cluster.nodes().into_iter().map(|(_, node)| node);
        let node = nodes.find(|node| Some(node.id()) == holder);
        let node = node.or_else(|| self.console.any_node())?;
        let proxy = node.proxy()?;
        if let Some(attached) = proxy.attachment_of(id).filter(|disk| !disk.is_lost()) {
            return Some((node, attached));
        }
        let attaching = async move { proxy.attach(DISK).await };
        let attached = self.console.run_on(&node, PATIENCE, attaching).await;
        let holder = match &attached {
            Some(Ok(_)) => Some(node.id()),
            Some(Err(AttachError::Held { holder })) => Some(holder.node),
            _ => None,
        };
        self.with(|state| state.holder = holder);
        Some((node, attached?.ok()?))
    }

    /// Notes that `blocks` have become `tag`, or may yet.
    pub(super) fn note(&self, blocks: &Range<u64>, tag: u64, is_acknowledged: bool) {
        self.with(|state| {
            for block in blocks.clone() {
                let block = usize::try_from(block).expect("few blocks");
                match is_acknowledged {
                    true => {
                        (state.tags[block], state.written_blocks) = (tag, state.written_blocks + 1)
                    }
                    false => state.loose[block].push(tag),
                }
            }
        });
    }
}
