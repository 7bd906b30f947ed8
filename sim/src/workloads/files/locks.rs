//! Contests for one byte of a share's common file: two hosts with NFSv4.1 and one with NLM, each
//! through a gateway of its own, while the share changes its holder. Each host has two lock owners.
//!
//! Oracle `file-locks`: no two owners hold conflicting locks, and a client that is within its lease keeps its
//! lock through every restart and move. One whose lock has gone to another can no longer read under it.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{join, join4};
use hedgerow_env::{Env, Random};
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::Transport;

use super::clients::SHARED;
use super::mount::{DENIED, Failed, LOSSES, Lock, Mount, OPENMODE};
use super::session::Session;
use super::workload::{View, Workload};
use super::{failovers, nlm, operator};
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::plan::streams::any;

pub(super) const ORACLE: &str = "file-locks";
const PAUSE_MS_MAX: u64 = 8_000;
/// No new lock is asked for after this, and no request is repeated after the next.
const CONTEST_TIME: Duration = Duration::from_secs(6);
pub(super) const GIVE_UP_TIME: Duration = Duration::from_secs(40);
/// Less than a lease by any node's clock.
pub(super) const ASSURED_TIME: Duration = Duration::from_secs(45);
const HOLD_MS_MAX: u64 = 1_200;
const TURN_MS_MAX: u64 = 500;
/// The host that speaks NLM. Its locks have no lease.
pub(super) const NLM: usize = 2;
/// The processes of one host that contend.
const OWNERS: usize = 2;
/// With wide draws, one of so many contests gives way to a trial of `failovers`.
const ONE_IS_TRIAL_OF: u64 = 3;
/// A contestant is a lock owner. They are numbered through all hosts.
const CONTESTANTS: usize = 3 * OWNERS;

/// A lock that a client believes to hold.
#[derive(Debug, Clone, Copy)]
struct Belief {
    is_write: bool,
    /// When the last request began that showed the lock to be held.
    confirmed_ns: u64,
    /// Its lease may have expired, and another has got the lock.
    is_superseded: bool,
}

struct Contest<'a> {
    workload: &'a Workload,
    view: View,
    env: Env,
    file: FileHandle,
    /// The byte, and the clients' names. No other contest has it.
    number: u64,
    began_ns: u64,
    beliefs: Mutex<[Option<Belief>; CONTESTANTS]>,
}

pub(super) async fn work(workload: std::sync::Arc<Workload>) {
    let mut random = workload.random("lock contests", 0);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        if workload.cluster.plan().wide_draws && random.chance(1, ONE_IS_TRIAL_OF) {
            Box::pin(failovers::under_faults(&workload, &mut random)).await;
        } else {
            Box::pin(contest(&workload, &mut random)).await;
        }
    }
}

async fn contest(workload: &Workload, random: &mut Random) -> Option<()> {
    let (view, cluster) = (any(random, workload.shares().iter())?, &workload.cluster);
    // It keeps the operator from reverting the share.
    let session = Session::open(workload, &view, 0)?;
    let contest = Contest {
        file: session.tree()?.file(SHARED).handle?,
        env: cluster.world().env(cluster.machine())?,
        number: workload.number(),
        began_ns: cluster.world().now_ns(),
        beliefs: Mutex::default(),
        workload,
        view,
    };
    let mut nodes = cluster.nodes();
    nodes.retain(|(_, node)| node.proxy().is_some() && node.is_active());
    (!nodes.is_empty()).then_some(())?;
    let first = random.index(nodes.len());
    let gateway = |host: usize| cluster.nfs_address(nodes[(first + host) % nodes.len()].0);
    let [one, other] = [0, 1].map(|host| contest.contend(host, gateway(host)));
    let by_nlm = |owner| contest.contend_by_nlm(NLM * OWNERS + owner, gateway(NLM));
    join4(one, other, join(by_nlm(0), by_nlm(1)), contest.move_share()).await;
    Some(())
}

fn describe(client: usize) -> String {
    let (host, owner) = (client / OWNERS, client % OWNERS);
    let protocol = if host == NLM { "NLM" } else { "NFSv4.1" };
    format!("owner {owner} of host {host} ({protocol})")
}

impl Contest<'_> {
    fn now_ns(&self) -> u64 {
        self.workload.cluster.world().now_ns()
    }

    fn is_within(&self, time: Duration) -> bool {
        self.now_ns() < self.began_ns + nanoseconds(time)
            && self.workload.share(&self.view, |_| ()).is_some()
    }

    fn random(&self, client: usize) -> Random {
        (self.workload).random("locker", self.number * 8 + client as u64)
    }

    fn byte(&self, is_write: bool) -> Lock {
        Lock {
            file: self.file,
            offset: self.number,
            length: 1,
            is_write,
        }
    }

    fn believe<T>(&self, change: impl FnOnce(&mut [Option<Belief>; CONTESTANTS]) -> T) -> T {
        change(&mut self.beliefs.lock().expect("no panic under this lock"))
    }

    fn note(&self, client: usize, text: &str) -> String {
        let (name, number) = (&self.view.name, self.number);
        let line = format!(
            "{name}, lock on byte {number}, {}: {text}",
            describe(client)
        );
        self.workload.console.note(line.clone());
        line
    }

    fn fail(&self, client: usize, text: &str) {
        let line = self.note(client, text);
        if self.workload.share(&self.view, |_| ()).is_some() {
            (self.workload.cluster.alarm()).raise(Failure::correctness(ORACLE, line));
        }
    }

    fn is_assured(&self, client: usize, belief: Belief) -> bool {
        client / OWNERS == NLM || self.now_ns() < belief.confirmed_ns + nanoseconds(ASSURED_TIME)
    }

    fn granted(&self, client: usize, is_write: bool, asked_ns: u64) {
        self.note(client, if is_write { "locked" } else { "locked to read" });
        self.workload
            .count(["lock", "lock", "nlm-lock"][client / OWNERS]);
        let mut beliefs = self.believe(|beliefs| *beliefs);
        let own = Belief {
            is_write,
            confirmed_ns: asked_ns,
            is_superseded: false,
        };
        for (other, belief) in beliefs.iter_mut().enumerate() {
            if let Some(belief) = belief.as_mut().filter(|it| it.is_write || is_write) {
                if self.is_assured(other, *belief) && self.is_assured(client, own) {
                    let other = describe(other);
                    self.fail(
                        client,
                        &format!("got a lock that conflicts with one held by {other}"),
                    );
                }
                belief.is_superseded |= self.is_assured(client, own);
            }
        }
        beliefs[client] = Some(own);
        self.believe(|all| *all = beliefs);
    }

    async fn move_share(&self) {
        let mut random = self.random(CONTESTANTS);
        for _ in 0..random.below(3) {
            self.workload.sleep_ms(random.below(2_500)).await;
            operator::release(self.workload, &self.view).await;
        }
    }

    async fn contend(&self, host: usize, gateway: String) {
        let (name, goes_on) = (format!("{}-{host}", self.number), || {
            self.is_within(GIVE_UP_TIME)
        });
        let mut mount = Mount::new(&self.env, (&gateway, name), &goes_on);
        match self.take_turns(host, &mut mount).await {
            Err(Failed::Status(status)) if LOSSES.contains(&status) => {
                for client in host * OWNERS..(host + 1) * OWNERS {
                    let belief = self.believe(|beliefs| beliefs[client].take());
                    if belief.is_some_and(|belief| self.is_assured(client, belief)) {
                        self.fail(
                            client,
                            &format!("lost its lock while its lease was valid: status {status}"),
                        );
                    }
                }
            }
            Err(failed) => drop(self.note(host * OWNERS, &format!("ends: {failed:?}"))),
            Ok(()) => _ = mount.close().await,
        }
    }

    /// In each turn one of the host's owners asks for the lock, or releases it.
    async fn take_turns(&self, host: usize, mount: &mut Mount<'_>) -> Result<(), Failed> {
        let mut random = self.random(host * OWNERS);
        while self.is_within(CONTEST_TIME) {
            self.workload.sleep_ms(random.below(TURN_MS_MAX)).await;
            let (owner, is_write) = (random.index(OWNERS), random.chance(1, 2));
            let (client, asked_ns) = (host * OWNERS + owner, self.now_ns());
            if mount.holds(self.file, owner) {
                self.unlock(client, mount).await?;
                continue;
            }
            match mount.lock(owner, self.byte(is_write)).await {
                Ok(()) => self.granted(client, is_write, asked_ns),
                Err(Failed::Status(DENIED)) => self.workload.count("lock-denied"),
                Err(failed) => return Err(failed),
            }
        }
        for owner in 0..OWNERS {
            if mount.holds(self.file, owner) {
                self.unlock(host * OWNERS + owner, mount).await?;
            }
        }
        mount.downgrade(self.file).await?;
        let is_write = true;
        match mount.lock(0, self.byte(is_write)).await {
            Ok(()) => self.fail(host * OWNERS, "got a write lock through a read-only open"),
            Err(Failed::Status(OPENMODE)) => self.workload.count("downgrade"),
            Err(failed) => return Err(failed),
        }
        Ok(())
    }

    async fn unlock(&self, client: usize, mount: &mut Mount<'_>) -> Result<(), Failed> {
        let belief = self.believe(|beliefs| beliefs[client]);
        mount.read(self.file, client % OWNERS).await?;
        if belief.is_some_and(|belief| belief.is_superseded) {
            self.fail(
                client,
                "could still read under a lock that another client had taken over",
            );
        }
        self.believe(|beliefs| beliefs[client] = None);
        self.note(client, "unlocks");
        mount
            .unlock((self.file, self.number), client % OWNERS)
            .await
    }

    async fn contend_by_nlm(&self, client: usize, gateway: String) {
        let (mut random, mut transport) =
            (self.random(client), Transport::new(&self.env, &gateway, 1));
        transport.timeout = GIVE_UP_TIME;
        while self.is_within(CONTEST_TIME) {
            self.workload.sleep_ms(random.below(800)).await;
            let (is_write, asked_ns) = (random.chance(1, 2), self.now_ns());
            match self
                .nlm(&mut transport, (client, nlm::LOCK), is_write)
                .await
            {
                Some(0) => {
                    self.granted(client, is_write, asked_ns);
                    self.ask_in_vain(&mut transport, client, &mut random).await;
                    self.workload.sleep_ms(random.below(HOLD_MS_MAX)).await;
                    self.believe(|beliefs| beliefs[client] = None);
                    self.note(client, "unlocks");
                }
                // It cancels and unlocks, as Linux does after a signal. The other owner's lock stays.
                Some(_) => {
                    _ = self
                        .nlm(&mut transport, (client, nlm::CANCEL), is_write)
                        .await
                }
                None => return,
            }
            self.nlm(&mut transport, (client, nlm::UNLOCK), false).await;
        }
    }

    /// Sends a procedure that must neither grant anything nor release the lock that `client` holds.
    async fn ask_in_vain(&self, transport: &mut Transport, client: usize, random: &mut Random) {
        let procedures = [
            nlm::CANCEL,
            nlm::SHARE,
            nlm::UNSHARE,
            nlm::NM_LOCK,
            nlm::FREE_ALL,
        ];
        let procedure = procedures[random.index(procedures.len())];
        let status = self.nlm(transport, (client, procedure), true).await;
        if status == Some(0) && matches!(procedure, nlm::SHARE | nlm::NM_LOCK) {
            self.fail(
                client,
                "got a DOS share or an unmonitored lock, which nothing enforces",
            );
        }
    }

    /// The status, once a call has been answered.
    async fn nlm(
        &self,
        transport: &mut Transport,
        (client, procedure): (usize, u32),
        is_write: bool,
    ) -> Option<u32> {
        let (host, lock) = (self.number.to_string(), self.byte(is_write));
        while self.is_within(GIVE_UP_TIME) {
            let calling = nlm::call(transport, procedure, (&host, client % OWNERS), lock);
            if let Ok(status) = calling.await {
                return status;
            }
            self.workload.sleep_ms(300).await;
        }
        None
    }
}
