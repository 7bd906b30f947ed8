//! Trials of locks through failovers: the processes of three hosts hold many locks at once in two
//! files, while the share changes its holder twice. Two hosts speak NFSv4.1 and one NLM.
//!
//! Oracle `file-locks`: after each failover and each unlock, every lock that is held still excludes
//! another process of its host and a process of another host, and no reclaim is refused. On the
//! healed cluster a range that nobody holds is also free.
//!
//! Invariant: a trial has files of its own, and takes no lock again that it has released. So a
//! delayed copy of a call can add a lock, but cannot remove or weaken one that is held.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::Random;
use hedgerow_namespace::files::{CreateMode, FileHandle, NewFile};
use hedgerow_nfs::client::Transport;

use super::calls::Call;
use super::locks::{ASSURED_TIME, GIVE_UP_TIME, NLM, ORACLE};
use super::mount::{DENIED, Failed, LOSSES, Lock, Mount};
use super::session::Session;
use super::workload::{View, Workload};
use super::{nlm, operator};
use crate::cluster::pair::pair_of;
use crate::failure::Failure;
use crate::plan::ground::may_lose_writes;
use crate::plan::nanoseconds;
use crate::plan::streams::any;
use crate::world::{FaultAction, NodeStatus};

const HOSTS: usize = 3;
const PROCESSES: usize = 3;
const FILES: usize = 2;
/// The first move tests what was granted, and the second what was reclaimed and unlocked.
const FAILOVERS: usize = 2;
/// Each range of a host lies in a slot of its own. Those that fill their slot touch the next.
const SLOT_BYTES: u64 = 16;
const SLOTS_PER_HOST: u64 = 5;
/// Hosts notice a failover up to so late, so that the others meet its grace period.
const NOTICE_MS_MAX: u64 = 800;
/// Longer than a share's lease and an election together.
const PAUSE_MS: u64 = 8_000;
const RETRY_PAUSE_MS: u64 = 300;
/// Longer than a gateway keeps a call waiting for the end of a grace period.
const NLM_TIMEOUT: Duration = Duration::from_secs(15);

/// A lock that was granted, and whose release has not been asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Held {
    host: usize,
    process: usize,
    lock: Lock,
}

/// What all hosts do at the same time. A phase begins when the last has ended the one before.
#[derive(Clone, Copy)]
enum Phase {
    Lock,
    Check,
    Unlock,
}

#[derive(Debug, Clone, Copy)]
enum Request {
    Lock,
    Test,
    Unlock,
}

struct Trial<'a> {
    workload: &'a Workload,
    view: View,
    files: Vec<FileHandle>,
    /// It is in the names of the files and hosts.
    number: u64,
    began_ns: u64,
    held: Mutex<Vec<Held>>,
    /// No call can have been delayed, so nobody has a lock that `held` lacks.
    is_calm: AtomicBool,
}

enum Client<'a> {
    Version4(Box<Mount<'a>>),
    Nlm(Box<Transport>),
}

struct Host<'a> {
    trial: &'a Trial<'a>,
    number: usize,
    client: Client<'a>,
    random: Random,
}

/// One trial beside the seed's faults, which add failovers of their own and may end it early.
pub(super) async fn under_faults(workload: &Workload, random: &mut Random) {
    run(workload, false, random).await;
}

/// Returns once a trial on the healed cluster has had all its steps.
pub(super) async fn after_faults(workload: Arc<Workload>) {
    let mut random = workload.random("last lock trial", 0);
    while Box::pin(run(&workload, true, &mut random)).await.is_none() {
        workload.sleep_ms(RETRY_PAUSE_MS).await;
    }
    workload.count("healed-lock-trial");
}

async fn run(workload: &Workload, is_healed: bool, random: &mut Random) -> Option<()> {
    let (view, cluster) = (any(random, workload.shares().iter())?, &workload.cluster);
    // It keeps the operator from reverting the share.
    let mut session = Session::open(workload, &view, 0)?;
    let (number, root, mut files) = (workload.number(), session.mount().await?, Vec::new());
    for file in 0..FILES {
        let entry = (root, format!("locked-{number}-{file}"));
        let create = Call::Create(entry, NewFile::Regular(CreateMode::Unchecked));
        files.push(session.ask(&create).await?.handle());
    }
    let trial = Trial {
        workload,
        view,
        files,
        number,
        began_ns: cluster.world().now_ns(),
        held: Mutex::default(),
        is_calm: AtomicBool::new(is_healed),
    };
    let goes_on = || trial.is_within(GIVE_UP_TIME);
    let mut hosts = trial.hosts(&goes_on, random)?;
    let ended = trial.fail_over(&mut hosts, is_healed, random).await;
    join_all(hosts.iter_mut().map(Host::leave).collect::<Vec<_>>()).await;
    ended
}

/// Runs `phase` on all hosts. `None` if one of them has failed or given up.
async fn together(hosts: &mut [Host<'_>], phase: Phase) -> Option<()> {
    let (busy, mut running) = (AtomicUsize::new(hosts.len()), Vec::new());
    for host in hosts {
        running.push(host.run(phase, &busy));
    }
    join_all(running).await.into_iter().collect()
}

fn describe(host: usize, process: usize) -> String {
    let protocol = if host == NLM { "NLM" } else { "NFSv4.1" };
    format!("process {process} of host {host} ({protocol})")
}

fn in_words(lock: Lock) -> String {
    let kind = if lock.is_write { "write" } else { "read" };
    let (bytes, file) = (lock.offset..lock.offset + lock.length, lock.file.inode);
    format!("a {kind} lock on bytes {bytes:?} of file {file}")
}

impl<'a> Trial<'a> {
    fn held(&self) -> MutexGuard<'_, Vec<Held>> {
        self.held.lock().expect("no panic under this lock")
    }

    fn is_within(&self, time: Duration) -> bool {
        self.workload.cluster.world().now_ns() < self.began_ns + nanoseconds(time)
            && self.workload.share(&self.view, |_| ()).is_some()
    }

    fn note(&self, text: &str) -> String {
        let line = format!("{}, lock trial {}: {text}", self.view.name, self.number);
        self.workload.console.note(line.clone());
        line
    }

    /// Raises a failure, unless a lease may have expired by now.
    fn fail<T>(&self, text: &str) -> Option<T> {
        let line = self.note(text);
        if self.is_within(ASSURED_TIME) {
            (self.workload.cluster.alarm()).raise(Failure::correctness(ORACLE, line));
        }
        None
    }

    /// Each has an address of its own and any gateway, so two may share one.
    fn hosts(
        &'a self,
        goes_on: &'a (dyn Fn() -> bool + Sync),
        random: &mut Random,
    ) -> Option<Vec<Host<'a>>> {
        let cluster = &self.workload.cluster;
        let (mut nodes, mut hosts) = (cluster.nodes(), Vec::new());
        nodes.retain(|(index, node)| {
            node.proxy().is_some() && node.is_active() && !cluster.is_gone(*index)
        });
        for (number, last) in (0..HOSTS).zip(1..) {
            let gateway = cluster.nfs_address(any(random, nodes.iter().map(|(index, _)| index))?);
            let address = Ipv4Addr::new(203, 0, 113, last).into();
            let env = cluster.world().env_at(cluster.machine(), address)?;
            let client = if number == NLM {
                let mut transport = Transport::new(&env, &gateway, 1);
                transport.timeout = NLM_TIMEOUT;
                Client::Nlm(Box::new(transport))
            } else {
                let name = format!("{}-{number}", self.number);
                Client::Version4(Box::new(Mount::new(&env, (&gateway, name), goes_on)))
            };
            hosts.push(Host {
                trial: self,
                number,
                client,
                random: Random::from_seed(random.bits()),
            });
        }
        Some(hosts)
    }

    async fn fail_over(
        &self,
        hosts: &mut [Host<'_>],
        is_healed: bool,
        random: &mut Random,
    ) -> Option<()> {
        let workload = self.workload;
        together(hosts, Phase::Lock).await?;
        // Under the faults, holders crash and are cut off anyway.
        let paused_at = is_healed.then(|| random.index(2 * FAILOVERS));
        for failover in 0..FAILOVERS {
            let has_moved = match paused_at == Some(failover) {
                true => self.pause_holder(hosts).await,
                false => operator::release(workload, &self.view).await,
            };
            (has_moved.is_some() || !is_healed).then_some(())?;
            together(hosts, Phase::Check).await?;
            has_moved.inspect(|()| workload.count("locks-after-failover"));
            together(hosts, Phase::Unlock).await?;
        }
        together(hosts, Phase::Check).await
    }

    /// The holder stands still until its lease has ended, while the hosts ask for the share.
    async fn pause_holder(&self, hosts: &mut [Host<'_>]) -> Option<()> {
        let (cluster, world) = (&self.workload.cluster, self.workload.cluster.world());
        let (node, _) = operator::holder(self.workload, &self.view).await?;
        let is_paired = pair_of(cluster.plan(), node).is_some();
        let is_up = world.status(node) == NodeStatus::Up;
        (is_up && !is_paired && !may_lose_writes(&cluster.plan().faults, node)).then_some(())?;
        self.is_calm.store(false, Relaxed);
        world.apply(&FaultAction::Pause(node));
        let resuming = async {
            self.workload.sleep_ms(PAUSE_MS).await;
            world.apply(&FaultAction::Resume(node));
        };
        let (checked, ()) = join(together(hosts, Phase::Check), resuming).await;
        checked.inspect(|()| self.workload.count("pause-holder"))
    }

    /// Whether a request of NFSv4.1 was granted. `None` if its host cannot go on.
    fn outcome(&self, host: usize, result: Result<(), Failed>) -> Option<bool> {
        let has_locks = self.held().iter().any(|held| held.host == host);
        match result {
            Ok(()) => Some(true),
            Err(Failed::Status(DENIED)) => Some(false),
            Err(Failed::Status(status)) if has_locks && LOSSES.contains(&status) => self.fail(
                &format!("host {host} lost a lock while its lease was valid: status {status}"),
            ),
            Err(failed) => {
                self.note(&format!("host {host} ends: {failed:?}"));
                None
            }
        }
    }

    async fn ask_nlm(
        &self,
        transport: &mut Transport,
        request: Request,
        process: usize,
        lock: Lock,
    ) -> Option<bool> {
        let procedure = match request {
            Request::Lock => nlm::LOCK,
            Request::Test => nlm::TEST,
            Request::Unlock => nlm::UNLOCK,
        };
        let name = self.number.to_string();
        while self.is_within(GIVE_UP_TIME) {
            match nlm::call(transport, procedure, (&name, process), lock).await {
                Ok(Some(nlm::GRANTED)) => return Some(true),
                Ok(Some(nlm::DENIED)) => return Some(false),
                Ok(Some(nlm::DENIED_GRACE_PERIOD)) => {}
                Ok(status) => {
                    self.note(&format!("the NLM host ends: status {status:?}"));
                    return None;
                }
                Err(_) => self.is_calm.store(false, Relaxed),
            }
            self.workload.sleep_ms(RETRY_PAUSE_MS).await;
        }
        None
    }
}

impl Host<'_> {
    /// A host that is done keeps using its locks, since the others wait for it in a grace period.
    async fn run(&mut self, phase: Phase, busy: &AtomicUsize) -> Option<()> {
        let done = match phase {
            Phase::Lock => self.lock().await,
            Phase::Check => self.check().await,
            Phase::Unlock => self.unlock().await,
        };
        busy.fetch_sub(1, Relaxed);
        done?;
        while busy.load(Relaxed) > 0 {
            self.trial.workload.sleep_ms(RETRY_PAUSE_MS).await;
            self.confirm(1).await?;
        }
        Some(())
    }

    /// Each process gets a lock, some get several, and two share a read lock.
    async fn lock(&mut self) -> Option<()> {
        let first_slot = self.number as u64 * SLOTS_PER_HOST;
        for (turn, slot) in (first_slot..first_slot + SLOTS_PER_HOST).enumerate() {
            let lock = Lock {
                file: self.trial.files[self.random.index(FILES)],
                offset: slot * SLOT_BYTES,
                length: (1 + self.random.below(2 * SLOT_BYTES)).min(SLOT_BYTES),
                is_write: turn > 0 && self.random.chance(3, 4),
            };
            let processes = match turn {
                0 => vec![0, 1],
                1 => vec![2],
                _ => vec![self.random.index(PROCESSES)],
            };
            for process in processes {
                self.expect_free(Request::Lock, process, lock).await?;
                let host = self.number;
                self.trial.held().push(Held {
                    host,
                    process,
                    lock,
                });
            }
        }
        Some(())
    }

    /// Reclaims if it has to. Then it tries its own locks, and those of one other host.
    async fn check(&mut self) -> Option<()> {
        let notice_ms = self.random.below(NOTICE_MS_MAX);
        self.trial.workload.sleep_ms(notice_ms).await;
        self.confirm(usize::MAX).await?;
        let other = (self.number + 1 + self.random.index(HOSTS - 1)) % HOSTS;
        let all = self.trial.held().clone();
        for held in all {
            if held.host == self.number || held.host == other {
                self.expect_excluded(held).await?;
            }
        }
        Some(())
    }

    /// Has another process ask for a byte of `held`, in a way that conflicts.
    async fn expect_excluded(&mut self, held: Held) -> Option<()> {
        let random = &mut self.random;
        // At another host it may have the same number as the owner.
        let process = match held.host == self.number {
            true => (held.process + 1 + random.index(PROCESSES - 1)) % PROCESSES,
            false => random.index(PROCESSES),
        };
        let wanted = Lock {
            offset: held.lock.offset + [0, held.lock.length - 1][random.index(2)],
            length: 1,
            is_write: !held.lock.is_write || random.chance(1, 2),
            ..held.lock
        };
        let request = [Request::Lock, Request::Test][random.index(2)];
        if !self.ask(request, process, wanted).await? {
            return Some(());
        }
        let how = match request {
            Request::Lock => "got",
            _ => "was told that it could get",
        };
        self.trial.fail(&format!(
            "{} {how} {}, while {} holds {}",
            describe(self.number, process),
            in_words(wanted),
            describe(held.host, held.process),
            in_words(held.lock)
        ))
    }

    /// Releases one lock. The next check shows whether the others have stayed.
    async fn unlock(&mut self) -> Option<()> {
        let mut own = self.trial.held().clone();
        own.retain(|held| held.host == self.number);
        let released = own.remove(self.random.index(own.len()));
        self.trial.held().retain(|held| *held != released);
        let Held { process, lock, .. } = released;
        self.ask(Request::Unlock, process, lock).await?;
        if own.iter().any(|held| held.lock == lock) {
            self.trial.workload.count("unlock-shared");
            return Some(());
        }
        let (other, is_write) = ((process + 1) % PROCESSES, true);
        (self.expect_free(Request::Test, other, Lock { is_write, ..lock })).await
    }

    async fn expect_free(&mut self, request: Request, process: usize, lock: Lock) -> Option<()> {
        if self.ask(request, process, lock).await? {
            return Some(());
        }
        let (who, what) = (describe(self.number, process), in_words(lock));
        let text = format!("{who} was denied {what}, which no lock is in the way of");
        if self.trial.is_calm.load(Relaxed) {
            return self.trial.fail(&text);
        }
        self.trial.note(&text);
        None
    }

    /// Reads under up to `count` of its stateids. That makes it notice a failover, and reclaim.
    async fn confirm(&mut self, count: usize) -> Option<()> {
        let Client::Version4(mount) = &mut self.client else {
            return Some(());
        };
        for (file, process) in mount.holdings().into_iter().take(count) {
            let read = mount.read(file, process).await;
            self.trial.outcome(self.number, read)?;
        }
        Some(())
    }

    /// Whether the request is granted, once any grace period is over.
    async fn ask(&mut self, request: Request, process: usize, lock: Lock) -> Option<bool> {
        let (trial, host) = (self.trial, self.number);
        let is_granted = match &mut self.client {
            Client::Version4(mount) => {
                let result = match request {
                    Request::Lock => mount.lock(process, lock).await,
                    Request::Test => mount.test(process, lock).await,
                    Request::Unlock => mount.unlock((lock.file, lock.offset), process).await,
                };
                trial.outcome(host, result)
            }
            Client::Nlm(transport) => trial.ask_nlm(transport, request, process, lock).await,
        };
        let (who, what) = (describe(host, process), in_words(lock));
        trial.note(&format!("{who}: {request:?} of {what}: {is_granted:?}"));
        is_granted
    }

    /// Releases all that it has, so that the share need not stay attached.
    async fn leave(&mut self) {
        if let Client::Version4(mount) = &mut self.client {
            let _closed_or_left_to_expire = mount.close().await;
            return;
        }
        for file in self.trial.files.clone() {
            for process in 0..PROCESSES {
                let everything = Lock {
                    file,
                    offset: 0,
                    length: HOSTS as u64 * SLOTS_PER_HOST * SLOT_BYTES,
                    is_write: true,
                };
                self.ask(Request::Unlock, process, everything).await;
            }
        }
    }
}
