//! [`Workload`]: what the actors share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Env, Random};
use hedgerow_protocol::Policy;

use super::gatherings::Attendance;
use super::operator::Snapshot;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::pair::MEMBERS;
use crate::failure::Failure;
use crate::oracles::registers::{Access, Registers};
use crate::plan::nanoseconds;
use crate::plan::streams::identity_seed;
use crate::workloads::snapshots::any_policy;
use crate::world::NodeIndex;

pub(super) const DISK: &str = "shared";
/// The blocks in use: the last two of one container, and the first two of the next.
pub(super) const BLOCKS: usize = 4;
pub(super) const CONTAINER_BYTES: u64 = 1 << 20;
/// Long enough for a snapshot or a preemption on a sound cluster.
const HURRY: Duration = Duration::from_millis(120);

/// The addresses of a host in three networks, of the ranges that are reserved for documentation.
pub(super) fn addresses_of(host: u64) -> [IpAddr; 3] {
    let last = 2 + u8::try_from(host % 250).expect("below 250");
    [
        Ipv4Addr::new(192, 0, 2, last).into(),
        Ipv4Addr::new(198, 51, 100, last).into(),
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last.into()).into(),
    ]
}

/// Some of `blocks` that are adjacent: at least one.
pub(super) fn any_within(blocks: &Range<usize>, random: &mut Random) -> Range<usize> {
    let count = 1 + random.index(blocks.len());
    let first = blocks.start + random.index(blocks.len() - count + 1);
    first..first + count
}

/// One command in the history, where it is one operation for each of its blocks.
pub(super) struct Recorded {
    access: Access,
    /// The number of each operation, and the value that it writes.
    operations: Vec<(usize, i64)>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) history: Registers,
    pub(super) has_disk: bool,
    /// The keys whose registration has been answered.
    pub(super) registered: BTreeSet<u64>,
    /// The keys whose preemption has been requested.
    pub(super) preempted: BTreeSet<u64>,
    pub(super) snapshots: Vec<Snapshot>,
    /// Until then hosts do not pause, so that their writes race with another command.
    pub(super) hurry_until_ns: u64,
    /// How often each kind of step has succeeded.
    pub(super) counts: BTreeMap<&'static str, u64>,
}

pub(super) struct Workload {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    /// Of the hosts' machine.
    pub(super) env: Env,
    pub(super) disk: &'static str,
    pub(super) policy: Policy,
    /// When the faults end.
    pub(super) ends_ns: u64,
    seed: u64,
    state: Mutex<State>,
    /// Every running task has a clone.
    tasks: Arc<()>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster, disk: &'static str) -> Self {
        let (plan, world) = (cluster.plan(), cluster.world());
        let seed = match disk {
            DISK => plan.seed,
            other => identity_seed(plan.seed, other, [0]),
        };
        let mut random = Random::from_seed(identity_seed(seed, "shared disk", [0]));
        let env = world.env(cluster.machine());
        Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            env: env.expect("the machine of the initiators runs as long as the world"),
            disk,
            seed,
            policy: Policy {
                clustered: plan.clustered && disk == DISK,
                ..any_policy(plan, &mut random)
            },
            ends_ns: world.now_ns() + nanoseconds(plan.safety),
            state: Mutex::default(),
            tasks: Arc::default(),
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().expect("no panic under this lock");
        state.history.ticks.set_time(self.cluster.world().now_ns());
        act(&mut state)
    }

    pub(super) fn has_wide_draws(&self) -> bool {
        self.cluster.plan().wide_draws
    }

    /// The hosts' machine, with connections from `address`.
    pub(super) fn env_at(&self, address: IpAddr) -> Env {
        let env = (self.cluster.world()).env_at(self.cluster.machine(), address);
        env.expect("the machine of the initiators runs as long as the world")
    }

    /// Records that `host` is about to send one command for `blocks`.
    pub(super) fn begin(&self, host: u64, blocks: &[usize], access: Access) -> Recorded {
        let begin = |block: &usize| self.with(|state| state.history.begin(host, *block, access));
        let operations = blocks.iter().map(begin).collect();
        Recorded { access, operations }
    }

    /// What the command writes.
    pub(super) fn data_of(&self, command: &Recorded) -> Vec<u8> {
        let values = command.operations.iter().map(|(_, value)| *value);
        values.flat_map(|value| self.contents(value)).collect()
    }

    /// Records that the command has succeeded. `data` is what a read has returned.
    pub(super) fn succeed(&self, command: &Recorded, data: &[u8]) {
        let mut blocks = data.chunks(self.policy.block_size as usize);
        for (number, written) in &command.operations {
            let value = match command.access {
                Access::Read => self.value(blocks.next().unwrap_or_default()),
                _ => *written,
            };
            self.with(|state| state.history.succeed(*number, value));
        }
        if command.operations.len() > 1 {
            self.count("several-blocks");
        }
    }

    /// Records that the command has had no effect, and will have none.
    pub(super) fn withdraw(&self, command: &Recorded) {
        for (number, _) in &command.operations {
            self.with(|state| state.history.fail(*number));
        }
    }

    /// The nodes that may serve the disk.
    pub(super) fn portals(&self) -> Vec<NodeIndex> {
        let cluster = &self.cluster;
        let mut nodes = cluster.indexes();
        nodes.retain(|node| cluster.has_appeared(*node) && !cluster.is_gone(*node));
        let uses_pair = self.disk == DISK && !self.policy.clustered;
        nodes.retain(|node| !uses_pair || MEMBERS.contains(node));
        nodes
    }

    /// Where the hosts may have sessions now.
    pub(super) fn attendance(&self) -> Attendance {
        let plan = self.cluster.plan();
        let began_ns = self.ends_ns - nanoseconds(plan.safety);
        Attendance::of(plan, self.now_ns() - began_ns)
    }

    /// The logical block address of a block in use.
    pub(super) fn address(&self, block: usize) -> u64 {
        CONTAINER_BYTES / u64::from(self.policy.block_size) - BLOCKS as u64 / 2 + block as u64
    }

    /// A block that holds `value`.
    pub(super) fn contents(&self, value: i64) -> Vec<u8> {
        (value.to_be_bytes()).repeat(self.policy.block_size as usize / size_of::<i64>())
    }

    /// The value of a block. A torn one has -1, which nobody writes.
    pub(super) fn value(&self, block: &[u8]) -> i64 {
        let first = block.first_chunk().map(|bytes| i64::from_be_bytes(*bytes));
        (first.filter(|value| self.contents(*value) == block)).unwrap_or(-1)
    }

    pub(super) fn count(&self, step: &'static str) {
        self.with(|state| *state.counts.entry(step).or_default() += 1);
    }

    pub(super) fn fail(&self, oracle: &'static str, text: String) {
        let failure = Failure::correctness(oracle, text);
        self.cluster.alarm().raise(failure);
    }

    /// The history's time, which is also a number that is used once.
    pub(super) fn tick(&self) -> u64 {
        self.with(|state| state.history.tick())
    }

    /// The choices of one actor.
    pub(super) fn random(&self, actor: &str, number: u64) -> Random {
        Random::from_seed(identity_seed(self.seed, actor, [number]))
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.cluster.world().now_ns()
    }

    /// Pauses an actor; false once the faults have ended.
    pub(super) async fn pause(&self, ms: u64) -> bool {
        self.cluster.world().sleep(Duration::from_millis(ms)).await;
        self.has_faults()
    }

    pub(super) fn has_faults(&self) -> bool {
        self.now_ns() < self.ends_ns
    }

    /// Has the hosts write without pauses, and returns when they have begun to.
    pub(super) async fn hurry(&self) {
        let beat_ms = super::clients::until_beat_ms(self.now_ns());
        let until_ns = self.now_ns() + beat_ms * 1_000_000 + nanoseconds(HURRY);
        self.with(|state| state.hurry_until_ns = until_ns);
        self.pause(beat_ms + 5).await;
    }

    /// Runs `task` on the hosts' machine.
    pub(super) fn spawn<T>(&self, task: impl Future<Output = T> + Send + 'static) {
        let busy = Arc::clone(&self.tasks);
        self.cluster.spawn("hosts", async move {
            task.await;
            drop(busy);
        });
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.tasks) == 1
    }
}
