//! The clients of a run: tasks beside a node's proxy that write, zero and read single blocks and
//! ranges with unique contents, and note what they see.
//!
//! One node at a time is *designated* to hold the disk; when the designation moves the former holder
//! either releases it or goes on reading from what it believes to hold, as a proxy does whose
//! network or clock failed. An operation whose node dies stays open: its outcome is unknown.

pub(crate) mod abandonment;
pub(crate) mod initiators;
pub(crate) mod last_reads;
pub(crate) mod nbd_clients;
pub(crate) mod operations;
pub(crate) mod other_disks;
mod requests;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::{BoxFuture, Env, Random, event};
use hedgerow_jepsen::check::{BlockHistory, BlockOp, OpId, Outcome};
use hedgerow_node::Node;
use hedgerow_proxy::VirtualDisk;
use tokio::sync::Notify;

use self::operations::Operations;
use self::other_disks::OtherDisk;
use self::requests::{describe_garbage, read, reads_of_all};
pub(crate) use self::requests::{operate, read_all};
use super::journal::Journal;
use crate::cluster::Clients;
use crate::oracles::anomaly::seconds;
use crate::plan::contents::{Contents, GARBAGE};
use crate::plan::streams::identity_seed;
use crate::plan::{ClientId, ClientOperation, DISK, Move, Plan};
use crate::world::{NodeIndex, World};

/// A client that waits looks this often whether its disk is lost.
const CLIENT_LOOK_NS: u64 = 250_000_000;

/// A host that recovers goes on reading for so long at most before its first write, unless the plan
/// says for how long.
const RECOVERY_MS_MAX: u64 = 1_500;

/// What the clients of all nodes share.
pub(crate) struct Agents {
    world: World,
    plan: Plan,
    journal: Journal,
    /// Tells everybody who waits that it may be another node's turn, or the end.
    turned: Notify,
    state: Mutex<State>,
}

struct State {
    /// The blocks that the last read of the whole disk found to hold data.
    mapped_blocks: u64,
    designated: NodeIndex,
    /// Until when a former holder goes on; others release the disk when the designation moves.
    goes_on_until_ns: BTreeMap<NodeIndex, u64>,
    /// The designated holder takes the disk from one that goes on, and writes nothing yet.
    recovering: bool,
    /// For how long it does so, where the plan says.
    recovery_ns: Option<u64>,
    running: bool,
    /// The beginning of the safety phase.
    began_ns: u64,
    next_process: u64,
    /// Changes that succeeded, of all operations that did.
    changed: u64,
    /// The first answer that no target may give.
    wrong_answer: Option<String>,
    /// The disks that operators make.
    others: BTreeMap<u32, OtherDisk>,
}

impl Agents {
    /// Clients that begin when [`Agents::begin_safety`] is called, do what `journal` has for them, and note there what
    /// they see.
    #[must_use]
    pub(crate) fn new(world: &World, plan: &Plan, journal: &Journal) -> Arc<Self> {
        Arc::new(Self {
            world: world.clone(),
            plan: plan.clone(),
            journal: journal.clone(),
            turned: Notify::new(),
            state: Mutex::new(State {
                mapped_blocks: 0,
                designated: NodeIndex(0),
                goes_on_until_ns: BTreeMap::new(),
                recovering: false,
                recovery_ns: None,
                running: false,
                began_ns: 0,
                next_process: 1,
                changed: 0,
                wrong_answer: None,
                others: other_disks::planned(plan),
            }),
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    pub(crate) fn operations(&self) -> std::sync::MutexGuard<'_, Operations> {
        self.journal
            .operations
            .lock()
            .expect("no panic under this lock")
    }

    /// The safety phase begins: clients run, and their times count from here.
    pub(crate) fn begin_safety(&self) {
        let now_ns = self.world.now_ns();
        self.with(|state| {
            state.running = true;
            state.began_ns = now_ns;
        });
        self.turned.notify_waiters();
    }

    /// Lets the clients run, or has them pause.
    pub(crate) fn run(&self, running: bool) {
        self.with(|state| state.running = running);
        self.turned.notify_waiters();
    }

    /// Clients whose lists end go on with operations of their own: to show that they are served.
    pub(crate) fn go_on_after_list(&self) {
        self.operations().generate_after_list();
    }

    /// Whether listed operations are still to come.
    #[must_use]
    pub(crate) fn awaits_listed(&self) -> bool {
        let now_ns = self.since_began(self.world.now_ns());
        let until_ns = self.operations().listed_until_ns();
        until_ns.is_some_and(|until_ns| now_ns <= until_ns)
    }

    fn since_began(&self, at_ns: u64) -> u64 {
        at_ns.saturating_sub(self.with(|state| state.began_ns))
    }

    /// How long the safety phase has lasted.
    pub(super) fn safety_ns(&self) -> u64 {
        self.since_began(self.world.now_ns())
    }

    /// Who holds the disk by plan while clients run; none while they do not, or it recovers.
    pub(crate) fn holder(&self) -> Option<NodeIndex> {
        self.with(|state| (state.running && !state.recovering).then_some(state.designated))
    }

    /// Who is to hold the disk while clients run.
    pub(crate) fn designated(&self) -> Option<NodeIndex> {
        self.with(|state| state.running.then_some(state.designated))
    }

    /// Whether clients of whoever holds the disk were to change something, or to read, between two true times.
    pub(crate) fn asked_between(&self, reads: bool, from_ns: u64, to_ns: u64) -> bool {
        let (from_ns, to_ns) = (self.since_began(from_ns), self.since_began(to_ns));
        let designated = self.with(|state| state.designated);
        let operations = self.operations();
        operations.are_asked_for(designated, reads, from_ns..=to_ns)
    }

    /// They were not served, which a tape is to tell.
    pub(crate) fn note_wait(&self, reads: bool, from_ns: u64, to_ns: u64) {
        let (from_ns, to_ns) = (self.since_began(from_ns), self.since_began(to_ns));
        let designated = self.with(|state| state.designated);
        let mut operations = self.operations();
        operations.note_wait(designated, reads, &(from_ns..=to_ns));
    }

    /// How many blocks clients use.
    pub(crate) fn hot_blocks(&self) -> u64 {
        self.plan.hot_blocks
    }

    /// How many initiators there are.
    pub(crate) fn initiators(&self) -> u32 {
        self.plan.initiators
    }

    /// Whether initiator `number` speaks NBD instead of iSCSI.
    fn speaks_nbd(&self, number: u32) -> bool {
        self.plan.nbd && number.is_multiple_of(2)
    }

    /// Bytes of a block.
    pub(crate) fn block_bytes(&self) -> u32 {
        self.plan.policy.block_size
    }

    /// Bytes of the disk when it was made; it only grows.
    pub(crate) fn disk_bytes(&self) -> u64 {
        u64::from(self.plan.containers) * self.plan.container_bytes
    }

    /// Moves the disk to another node; the former holder goes on for a while, unless that is zero.
    pub(crate) fn designate(&self, one: &Move) {
        let until_ns = self.world.now_ns() + one.former_goes_on_ns;
        self.with(|state| {
            if state.designated != one.to {
                state.goes_on_until_ns.insert(state.designated, until_ns);
                state.designated = one.to;
                state.recovering = one.former_goes_on_ns > 0 && one.recovery_ns != Some(0);
                state.recovery_ns = one.recovery_ns;
            }
        });
        self.turned.notify_waiters();
    }

    /// Waits until it may be another node's turn, or until `until_ns`.
    async fn turned_or(&self, until_ns: u64) {
        let turned = std::pin::pin!(self.turned.notified());
        let later = std::pin::pin!(self.world.sleep_until_ns(until_ns));
        select(turned, later).await;
    }

    fn noted(&self) -> MutexGuard<'_, BlockHistory> {
        self.journal
            .history
            .lock()
            .expect("no panic under this lock")
    }

    /// The history so far.
    #[must_use]
    pub(crate) fn history(&self) -> BlockHistory {
        self.noted().clone()
    }

    /// How many operations were begun so far.
    pub(crate) fn begun(&self) -> u64 {
        u64::try_from(self.noted().len()).expect("usize fits 64 bits")
    }

    /// Who is to hold the disk, and what clients wait for of all that began after the first `begun` operations.
    pub(crate) fn waits(&self, begun: u64) -> String {
        let holder = self.with(|state| state.designated);
        let since = self.begun() - begun;
        let history = self.noted();
        let open: Vec<OpId> = history.open().filter(|id| id.0 >= begun).collect();
        let first = history.records().find(|one| open.first() == Some(&one.id));
        let first = first.map_or_else(String::new, |first| {
            format!(
                ", the oldest since {}: {:?}",
                seconds(first.began, 3),
                first.op
            )
        });
        let waiting = open.len();
        format!(
            "clients use node {holder}; {waiting} of their {since} new operations still wait{first}"
        )
    }

    /// Notes an answer to an initiator that no target may give.
    pub(crate) fn complain(&self, client: ClientId, answer: &str) {
        let number = client.client - ClientId::FIRST_INITIATOR;
        let (node, at) = (client.node, Duration::from_nanos(self.world.now_ns()));
        let seconds = at.as_secs_f64();
        let answer = format!(
            "initiator {number} got an invalid answer from node {node} at {seconds:.3} s: \
             {answer}"
        );
        self.with(|state| state.wrong_answer.get_or_insert(answer).len());
    }

    /// The first answer that no target may give, if there was one.
    #[must_use]
    pub(crate) fn wrong_answer(&self) -> Option<String> {
        self.with(|state| state.wrong_answer.clone())
    }

    /// Operations that changed something, and such as read, that succeeded so far.
    pub(crate) fn changed_and_read(&self) -> [u64; 2] {
        let changed = self.with(|state| state.changed);
        [changed, self.succeeded() - changed]
    }

    /// Operations that succeeded so far.
    #[must_use]
    pub(crate) fn succeeded(&self) -> u64 {
        self.journal.succeeded.load(Ordering::Relaxed)
    }

    /// Where the operation's range begins, and its bytes.
    pub(crate) fn range(&self, operation: &ClientOperation) -> (u64, u64) {
        let size = u64::from(self.plan.policy.block_size);
        (self.plan.offset(operation.block), operation.count * size)
    }

    fn filling(&self) -> Contents {
        Contents::of(&self.plan)
    }

    /// The least that an initiator offers as its MaxBurstLength.
    fn burst_bytes_min(&self) -> u32 {
        // Bursts of 512 bytes would take a large write thousands of round trips.
        if self.plan.large_io { 48 << 10 } else { 0 }
    }

    /// The bytes that the operation writes.
    pub(crate) fn contents(&self, operation: &ClientOperation) -> Bytes {
        let size = usize::try_from(self.plan.policy.block_size).expect("a small size");
        let blocks = operation.block..operation.block + operation.count;
        let mut bytes = Vec::with_capacity(size * blocks.clone().count());
        for block in blocks {
            bytes.extend(self.filling().block(operation.tag(), block, size));
        }
        bytes.into()
    }

    /// The tags of the blocks that a read returned.
    pub(crate) fn tags(&self, env: &Env, operation: &ClientOperation, bytes: &Bytes) -> Vec<u64> {
        let size = usize::try_from(self.plan.policy.block_size).expect("a small size");
        let tag = |(block, bytes): (u64, &[u8])| {
            let tag = self.filling().tag_of(bytes, block);
            if tag == GARBAGE {
                describe_garbage(env, block, bytes);
            }
            tag
        };
        (operation.block..)
            .zip(bytes.chunks(size))
            .map(tag)
            .collect()
    }

    /// Looks at the disks that operators make.
    pub(crate) fn with_others<T>(&self, act: impl FnOnce(&mut BTreeMap<u32, OtherDisk>) -> T) -> T {
        self.with(|state| act(&mut state.others))
    }

    /// The blocks that the last read of the whole disk found to hold data.
    pub(crate) fn mapped_blocks(&self) -> u64 {
        self.with(|state| state.mapped_blocks)
    }

    /// Whether clients are to work.
    pub(super) fn is_running(&self) -> bool {
        self.with(|state| state.running)
    }

    /// The plan's seed.
    pub(crate) fn seed(&self) -> u64 {
        self.plan.seed
    }

    /// As [`Agents::finish`], of an operation that does not show whether the first disk is served.
    pub(crate) fn finish_aside(&self, id: OpId, outcome: Outcome) {
        self.finish_at(id, self.world.now_ns(), outcome);
    }

    /// As [`Agents::finish_aside`], of an operation that ended at `time` and whose result is known only now.
    pub(super) fn finish_at(&self, id: OpId, time: u64, outcome: Outcome) {
        let ended = self.noted().finish(id, time, outcome);
        ended.expect("an operation ends once, in time");
    }

    pub(crate) fn begin(&self, process: u64, op: BlockOp) -> OpId {
        let time = self.world.now_ns();
        self.noted().begin(process, time, op)
    }

    pub(crate) fn finish(&self, id: OpId, outcome: Outcome) {
        let succeeded = u64::from(matches!(outcome, Outcome::Ok(_)));
        self.with(|state| state.changed += u64::from(matches!(outcome, Outcome::Ok(None))));
        self.journal
            .succeeded
            .fetch_add(succeeded, Ordering::Relaxed);
        self.finish_aside(id, outcome);
    }
}

impl Clients for Agents {
    fn on_machine(self: Arc<Self>, env: Env) -> BoxFuture<'static, ()> {
        Box::pin(initiators::run_initiators(self, env))
    }

    fn beside(self: Arc<Self>, index: NodeIndex, node: Node) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let others = other_disks::run_clients(&self, index, &node);
            futures_util::future::join(run_agents(&self, index, node.clone()), others).await;
        })
    }
}

/// Runs the clients of one node for as long as it lives.
async fn run_agents(agents: &Arc<Agents>, index: NodeIndex, node: Node) {
    let env = node.env().clone();
    let mut held: Option<VirtualDisk> = None;
    loop {
        if !agents.holds(index) {
            if let Some(disk) = held.take() {
                let former = [ClientId::FORMER_HOLDER];
                session(agents, &env, index, &disk, former, || agents.haunts(index)).await;
                if let Some(proxy) = node.proxy() {
                    let proxy = proxy.clone();
                    let release = async move {
                        if proxy.detach(&disk).await.is_err() {
                            proxy.release(disk);
                        }
                    };
                    match agents.plan.patience {
                        // It goes on when nobody waits for it any more.
                        Some(patience) => {
                            let release = env.to_the_end("release", release);
                            let _ended = env.timeout(patience, release).await;
                        }
                        None => release.await,
                    }
                }
            }
            let turned = agents.turned.notified();
            if !agents.holds(index) {
                turned.await;
            }
            continue;
        }
        held = held.filter(|disk| !disk.is_lost());
        if held.is_none()
            && let Some(proxy) = node.proxy()
        {
            match before_patience_ends(agents, &env, proxy.attach(DISK)).await {
                Some(Ok(disk)) => {
                    if agents.with(|state| state.recovering) {
                        recover(agents, &env, index, &disk).await;
                    }
                    held = Some(disk);
                }
                Some(Err(error)) => event!(env, Debug, "client", "attach: {error}"),
                None => event!(env, Debug, "client", "attach: given up"),
            }
        }
        match &held {
            Some(disk) => {
                agents.recovered(index);
                let clients = 1..=agents.plan.clients;
                let rightful = session(agents, &env, index, disk, clients, || agents.holds(index));
                // A rightful client may hang in a write when the disk moves; this one goes on.
                let former = outstay(agents, &env, index, disk);
                futures_util::future::join(rightful, former).await;
            }
            None => env.sleep(Duration::from_millis(200)).await,
        }
    }
}

/// Waits for an answer as long as the plan's clients do.
async fn before_patience_ends<T>(
    agents: &Agents,
    env: &Env,
    answer: impl Future<Output = T>,
) -> Option<T> {
    match agents.plan.patience {
        Some(patience) => env.timeout(patience, answer).await.ok(),
        None => Some(answer.await),
    }
}

impl Agents {
    /// Whether the node's clients are those of the rightful holder.
    pub(crate) fn holds(&self, index: NodeIndex) -> bool {
        self.with(|state| state.running && state.designated == index)
    }

    /// The node has read what it wants to know before it writes.
    fn recovered(&self, index: NodeIndex) {
        self.with(|state| state.recovering &= state.designated != index);
    }

    /// Whether the node goes on although the disk has moved.
    fn haunts(&self, index: NodeIndex) -> bool {
        let now_ns = self.world.now_ns();
        self.with(|state| {
            let until_ns = state.goes_on_until_ns.get(&index);
            state.running
                && state.designated != index
                && until_ns.is_some_and(|until_ns| now_ns < *until_ns)
        })
    }
}

/// What a host does first with a disk whose former user did not let go of it: it reads all of it,
/// and more than once, before it writes anything, as a file system or a database does to recover.
async fn recover(agents: &Arc<Agents>, env: &Env, index: NodeIndex, disk: &VirtualDisk) {
    let drawn_ns = || {
        let identity = [u64::from(index.0), disk.writer().0];
        let seed = identity_seed(agents.plan.seed, "recovery", identity);
        1_000_000 * Random::from_seed(seed).below(RECOVERY_MS_MAX)
    };
    let length_ns = agents
        .with(|state| state.recovery_ns)
        .unwrap_or_else(drawn_ns);
    let until = env.now() + Duration::from_nanos(length_ns);
    let process = fresh_process(agents);
    loop {
        for operation in reads_of_all(&agents.plan) {
            if disk.is_lost() || !agents.holds(index) {
                return;
            }
            read(agents, env, disk, &operation, process).await;
        }
        if env.now() >= until {
            return;
        }
        env.sleep(agents.plan.pause).await;
    }
}

/// The client that goes on with the disk when it has moved, as long as the plan says.
async fn outstay(agents: &Arc<Agents>, env: &Env, index: NodeIndex, disk: &VirtualDisk) {
    while agents.holds(index) && !disk.is_lost() {
        agents
            .turned_or(agents.world.now_ns() + CLIENT_LOOK_NS)
            .await;
    }
    let former = [ClientId::FORMER_HOLDER];
    session(agents, env, index, disk, former, || agents.haunts(index)).await;
}

/// Some clients of a node, until the disk is lost or they are not to go on.
async fn session(
    agents: &Arc<Agents>,
    env: &Env,
    index: NodeIndex,
    disk: &VirtualDisk,
    clients: impl IntoIterator<Item = u32>,
    may: impl Fn() -> bool,
) {
    let go_on = || !disk.is_lost() && may();
    let clients = clients.into_iter().map(|client| {
        let id = ClientId {
            node: index,
            client,
        };
        let go_on = &go_on;
        async move {
            let mut process = fresh_process(agents);
            while let Some(operation) = turn(agents, id, go_on).await {
                agents.operations().performs(&operation);
                if !operate(agents, env, disk, &operation, process).await {
                    process = fresh_process(agents);
                }
            }
        }
    });
    all_of(clients).await;
}

/// Waits for all of `futures`. Each is polled for itself: joined, all would be with every event of one.
pub(super) async fn all_of(futures: impl IntoIterator<Item: Future<Output = ()>>) {
    let mut rest: FuturesUnordered<_> = futures.into_iter().collect();
    while rest.next().await.is_some() {}
}

/// Waits for the client's next operation; none when it is to stop first.
pub(crate) async fn turn(
    agents: &Agents,
    client: ClientId,
    go_on: impl Fn() -> bool,
) -> Option<ClientOperation> {
    let world = &agents.world;
    let mut drawn = None;
    loop {
        if !go_on() {
            return None;
        }
        let now_ns = world.now_ns();
        if drawn.is_none() {
            let since_began_ns = agents.since_began(now_ns);
            drawn = agents.operations().next(client, since_began_ns);
        }
        let look_ns = now_ns + CLIENT_LOOK_NS;
        let due_ns = match &drawn {
            Some(operation) => agents.with(|state| state.began_ns) + operation.at_ns,
            // Its list is at its end, unless the service phase lets it go on.
            None => look_ns,
        };
        if due_ns <= now_ns {
            return drawn;
        }
        agents.turned_or(due_ns.min(look_ns)).await;
    }
}

pub(crate) fn fresh_process(agents: &Agents) -> u64 {
    agents.with(|state| {
        state.next_process += 1;
        state.next_process
    })
}
