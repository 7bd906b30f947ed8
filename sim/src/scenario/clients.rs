//! The clients of a run: tasks beside a node's proxy that write, zero and read single blocks and
//! ranges with unique contents, and note what they see.
//!
//! One node at a time is *designated* to hold the disk; when the designation moves the former holder
//! either releases it or goes on reading from what it believes to hold, as a proxy does whose
//! network or clock failed. An operation whose node dies stays open: its outcome is unknown.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::{Env, Random, event};
use hedgerow_jepsen::check::{BlockHistory, BlockOp, OpId, Outcome};
use hedgerow_node::Node;
use hedgerow_proxy::{IoError, OperationTag, VirtualDisk};
use tokio::sync::Notify;

use crate::oracles::anomaly::seconds;
use crate::world::{NodeIndex, World};

use super::contents::{Contents, GARBAGE};
use super::operations::{ClientId, ClientOperation, Op, Operations, identity_seed};
use super::other_disks::{self, OtherDisk};
use super::plan::{Move, Plan};
use super::run::Journal;

/// A client that waits looks this often whether its disk is lost.
const CLIENT_LOOK_NS: u64 = 250_000_000;

/// A former holder's client gives an operation up after this time and turns to the next: what its
/// proxy answers at once, from what it believes, must not wait behind what it cannot answer.
const FORMER_HOLDER_PATIENCE: Duration = Duration::from_millis(120);

/// A host that recovers goes on reading for so long at most before its first write, unless the plan
/// says for how long.
const RECOVERY_MS_MAX: u64 = 1_500;

/// The disk of a run.
pub(crate) const DISK: &str = "d0";
/// Blocks are read back in pieces of this size where a plan has large operations: it has thousands.
const READ_BACK_BYTES: u64 = 256 << 10;

/// What the clients of all nodes share.
pub struct Agents {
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
    pub(super) fn new(world: &World, plan: &Plan, journal: &Journal) -> Arc<Self> {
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

    pub(super) fn operations(&self) -> std::sync::MutexGuard<'_, Operations> {
        self.journal
            .operations
            .lock()
            .expect("no panic under this lock")
    }

    /// The safety phase begins: clients run, and their times count from here.
    pub fn begin_safety(&self) {
        let now_ns = self.world.now_ns();
        self.with(|state| {
            state.running = true;
            state.began_ns = now_ns;
        });
        self.turned.notify_waiters();
    }

    /// Lets the clients run, or has them pause.
    pub fn run(&self, running: bool) {
        self.with(|state| state.running = running);
        self.turned.notify_waiters();
    }

    /// Clients whose lists end go on with operations of their own: to show that they are served.
    pub fn go_on_after_list(&self) {
        self.operations().generate_after_list();
    }

    /// Whether listed operations are still to come.
    #[must_use]
    pub fn awaits_listed(&self) -> bool {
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
    pub(super) fn holder(&self) -> Option<NodeIndex> {
        self.with(|state| (state.running && !state.recovering).then_some(state.designated))
    }

    /// Who is to hold the disk while clients run.
    pub(super) fn designated(&self) -> Option<NodeIndex> {
        self.with(|state| state.running.then_some(state.designated))
    }

    /// Whether clients of whoever holds the disk were to change something, or to read, between two true times.
    pub(super) fn asked_between(&self, reads: bool, from_ns: u64, to_ns: u64) -> bool {
        let (from_ns, to_ns) = (self.since_began(from_ns), self.since_began(to_ns));
        let designated = self.with(|state| state.designated);
        let operations = self.operations();
        operations.are_asked_for(designated, reads, from_ns..=to_ns)
    }

    /// They were not served, which a tape is to tell.
    pub(super) fn note_wait(&self, reads: bool, from_ns: u64, to_ns: u64) {
        let (from_ns, to_ns) = (self.since_began(from_ns), self.since_began(to_ns));
        let designated = self.with(|state| state.designated);
        let mut operations = self.operations();
        operations.note_wait(designated, reads, &(from_ns..=to_ns));
    }

    /// How many blocks clients use.
    pub(super) fn hot_blocks(&self) -> u64 {
        self.plan.hot_blocks
    }

    /// How many initiators there are.
    pub(super) fn initiators(&self) -> u32 {
        self.plan.initiators
    }

    /// Whether initiator `number` speaks NBD instead of iSCSI.
    pub(super) fn speaks_nbd(&self, number: u32) -> bool {
        self.plan.nbd && number.is_multiple_of(2)
    }

    /// Bytes of a block.
    pub(super) fn block_bytes(&self) -> u32 {
        self.plan.policy.block_size
    }

    /// Bytes of the disk when it was made; it only grows.
    pub(super) fn disk_bytes(&self) -> u64 {
        u64::from(self.plan.containers) * self.plan.container_bytes
    }

    /// Moves the disk to another node; the former holder goes on for a while, unless that is zero.
    pub fn designate(&self, one: &Move) {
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
    pub fn history(&self) -> BlockHistory {
        self.noted().clone()
    }

    /// How many operations were begun so far.
    pub(super) fn begun(&self) -> u64 {
        u64::try_from(self.noted().len()).expect("usize fits 64 bits")
    }

    /// Who is to hold the disk, and what clients wait for of all that began after the first `begun` operations.
    pub(super) fn waits(&self, begun: u64) -> String {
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
    pub(super) fn complain(&self, client: ClientId, answer: &str) {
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
    pub fn wrong_answer(&self) -> Option<String> {
        self.with(|state| state.wrong_answer.clone())
    }

    /// Operations that changed something, and such as read, that succeeded so far.
    pub(super) fn changed_and_read(&self) -> [u64; 2] {
        let changed = self.with(|state| state.changed);
        [changed, self.succeeded() - changed]
    }

    /// Operations that succeeded so far.
    #[must_use]
    pub fn succeeded(&self) -> u64 {
        self.journal.succeeded.load(Ordering::Relaxed)
    }

    /// Where the operation's range begins, and its bytes.
    pub(super) fn range(&self, operation: &ClientOperation) -> (u64, u64) {
        let size = u64::from(self.plan.policy.block_size);
        (self.plan.offset(operation.block), operation.count * size)
    }

    fn filling(&self) -> Contents {
        Contents::of(&self.plan)
    }

    /// The least that an initiator offers as its MaxBurstLength.
    pub(super) fn burst_bytes_min(&self) -> u32 {
        // Bursts of 512 bytes would take a large write thousands of round trips.
        if self.plan.large_io { 48 << 10 } else { 0 }
    }

    /// The bytes that the operation writes.
    pub(super) fn contents(&self, operation: &ClientOperation) -> Bytes {
        let size = usize::try_from(self.plan.policy.block_size).expect("a small size");
        let blocks = operation.block..operation.block + operation.count;
        let mut bytes = Vec::with_capacity(size * blocks.clone().count());
        for block in blocks {
            bytes.extend(self.filling().block(operation.tag(), block, size));
        }
        bytes.into()
    }

    /// The tags of the blocks that a read returned.
    pub(super) fn tags(&self, env: &Env, operation: &ClientOperation, bytes: &Bytes) -> Vec<u64> {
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
    pub(super) fn with_others<T>(&self, act: impl FnOnce(&mut BTreeMap<u32, OtherDisk>) -> T) -> T {
        self.with(|state| act(&mut state.others))
    }

    /// The blocks that the last read of the whole disk found to hold data.
    pub(super) fn mapped_blocks(&self) -> u64 {
        self.with(|state| state.mapped_blocks)
    }

    /// Whether clients are to work.
    pub(super) fn is_running(&self) -> bool {
        self.with(|state| state.running)
    }

    /// The plan's seed.
    pub(super) fn seed(&self) -> u64 {
        self.plan.seed
    }

    /// As [`Agents::finish`], of an operation that does not show whether the first disk is served.
    pub(super) fn finish_aside(&self, id: OpId, outcome: Outcome) {
        self.finish_at(id, self.world.now_ns(), outcome);
    }

    /// As [`Agents::finish_aside`], of an operation that ended at `time` and whose result is known only now.
    pub(super) fn finish_at(&self, id: OpId, time: u64, outcome: Outcome) {
        let ended = self.noted().finish(id, time, outcome);
        ended.expect("an operation ends once, in time");
    }

    pub(super) fn begin(&self, process: u64, op: BlockOp) -> OpId {
        let time = self.world.now_ns();
        self.noted().begin(process, time, op)
    }

    pub(super) fn finish(&self, id: OpId, outcome: Outcome) {
        let succeeded = u64::from(matches!(outcome, Outcome::Ok(_)));
        self.with(|state| state.changed += u64::from(matches!(outcome, Outcome::Ok(None))));
        self.journal
            .succeeded
            .fetch_add(succeeded, Ordering::Relaxed);
        self.finish_aside(id, outcome);
    }
}

/// Runs the clients of one node for as long as it lives.
pub(super) async fn run_agents(agents: &Arc<Agents>, index: NodeIndex, node: Node) {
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
    pub(super) fn holds(&self, index: NodeIndex) -> bool {
        self.with(|state| state.running && state.designated == index)
    }

    /// The node has read what it wants to know before it writes.
    fn recovered(&self, index: NodeIndex) {
        self.with(|state| state.recovering &= state.designated != index);
    }

    /// Whether the node goes on although the disk has moved.
    pub(super) fn haunts(&self, index: NodeIndex) -> bool {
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
pub(super) async fn turn(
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

pub(super) fn fresh_process(agents: &Agents) -> u64 {
    agents.with(|state| {
        state.next_process += 1;
        state.next_process
    })
}

/// One operation; false when its outcome is unknown, so that the process must not go on.
pub(super) async fn operate(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    match operation.deed {
        Op::Read => read(agents, env, disk, operation, process).await,
        Op::Zero => zero(agents, env, disk, operation, process).await,
        Op::Write => write(agents, env, disk, operation, process, None).await,
        Op::WriteThenCancel { after_us } => {
            let after = Duration::from_micros(after_us);
            write(agents, env, disk, operation, process, Some(after)).await
        }
    }
}

async fn write(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
    cancel_after: Option<Duration>,
) -> bool {
    let tag = operation.tag();
    let id = agents.begin(process, operation.recorded());
    let (offset, _) = agents.range(operation);
    let writing = disk.write(offset, agents.contents(operation), OperationTag(tag));
    let result = match cancel_after {
        None => patiently(env, operation, writing).await,
        Some(after) => {
            let cancelling = async {
                env.sleep(after).await;
                disk.cancel(OperationTag(tag)).await;
            };
            let both = async { futures_util::future::join(writing, cancelling).await.0 };
            patiently(env, operation, both).await
        }
    };
    settle(agents, operation, id, result)
}

async fn zero(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    let id = agents.begin(process, operation.recorded());
    let (offset, length) = agents.range(operation);
    let tag = OperationTag(operation.tag());
    let result = patiently(env, operation, disk.zero(offset, length, tag)).await;
    settle(agents, operation, id, result)
}

fn settle(
    agents: &Agents,
    operation: &ClientOperation,
    id: OpId,
    result: Result<(), IoError>,
) -> bool {
    match result {
        Ok(()) => {
            agents.finish(id, Outcome::Ok(None));
            true
        }
        // A cancelled write of several blocks may have been done in part.
        Err(IoError::Cancelled) if operation.count > 1 => {
            agents.finish(id, Outcome::Info);
            false
        }
        Err(
            IoError::Cancelled
            | IoError::OutOfRange
            | IoError::Misaligned { .. }
            | IoError::NoRoom { in_part: false },
        ) => {
            agents.finish(id, Outcome::Fail);
            true
        }
        Err(
            IoError::Fenced
            | IoError::Unavailable(_)
            | IoError::Damaged(_)
            | IoError::NoRoom { in_part: true },
        ) => {
            agents.finish(id, Outcome::Info);
            false
        }
    }
}

/// Says which runs of (tag, block) a wrong block holds.
fn describe_garbage(env: &Env, block: u64, bytes: &[u8]) {
    let mut runs: Vec<(u64, u64, usize)> = Vec::new();
    for pair in bytes.as_chunks::<16>().0 {
        let word = |at: usize| u64::from_le_bytes(pair[at..at + 8].try_into().expect("eight"));
        match runs.last_mut() {
            Some((tag, of, count)) if *tag == word(0) && *of == word(8) => *count += 1,
            _ => runs.push((word(0), word(8), 1)),
        }
    }
    let run = |(tag, of, count): &(u64, u64, usize)| {
        format!("{} bytes that write {tag} meant for block {of}", count * 16)
    };
    let runs = Vec::from_iter(runs.iter().take(8).map(run)).join(", then ");
    event!(
        env,
        Error,
        "client",
        "block {block} is garbage: it has {runs}"
    );
}

async fn read(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    let id = agents.begin(process, operation.recorded());
    let (offset, length) = agents.range(operation);
    let outcome = match patiently(env, operation, disk.read(offset, length)).await {
        Ok(bytes) => Outcome::Ok(Some(agents.tags(env, operation, &bytes))),
        // A read that failed says nothing.
        Err(_) => Outcome::Fail,
    };
    agents.finish(id, outcome);
    true
}

/// Waits for what `work` comes to, or for as long as the operation's client has patience.
async fn patiently<T>(
    env: &Env,
    operation: &ClientOperation,
    work: impl Future<Output = Result<T, IoError>>,
) -> Result<T, IoError> {
    if operation.client != ClientId::FORMER_HOLDER {
        return work.await;
    }
    let given_up = || IoError::Unavailable("given up".into());
    let ended = env.timeout(FORMER_HOLDER_PATIENCE, work).await;
    ended.unwrap_or_else(|_| Err(given_up()))
}

/// Reads that cover every block in use once, and belong to no client's list.
fn reads_of_all(plan: &Plan) -> impl Iterator<Item = ClientOperation> + use<> {
    let step = match plan.large_io {
        true => READ_BACK_BYTES / u64::from(plan.policy.block_size),
        false => 1,
    };
    let (blocks, window) = (plan.hot_blocks, plan.window_blocks());
    let firsts = (0..blocks).filter(move |block| (block % window).is_multiple_of(step));
    firsts.map(move |block| ClientOperation {
        at_ns: 0,
        node: NodeIndex(0),
        client: ClientId::FIRST_INITIATOR - 1,
        number: 0,
        block,
        count: step.min(window - block % window).min(blocks - block),
        deed: Op::Read,
    })
}

/// Reads every hot block once; false when some could not be read, where it ends unless it is to go on.
pub(super) async fn read_all(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    goes_on: bool,
) -> bool {
    let process = fresh_process(agents);
    let (mut complete, mut mapped_blocks) = (true, 0);
    for operation in reads_of_all(&agents.plan) {
        let id = agents.begin(process, operation.recorded());
        let (offset, length) = agents.range(&operation);
        match disk.read(offset, length).await {
            Ok(bytes) => {
                let tags = agents.tags(env, &operation, &bytes);
                mapped_blocks += tags.iter().filter(|tag| **tag != 0).count() as u64;
                agents.finish(id, Outcome::Ok(Some(tags)));
            }
            Err(_) => {
                agents.finish(id, Outcome::Fail);
                complete = false;
                if !goes_on {
                    break;
                }
            }
        }
    }
    agents.with(|state| state.mapped_blocks = mapped_blocks);
    complete
}
