//! Contests for one byte of a share's common file: two clients of NFSv4.1 and one of NLM, each through
//! a gateway of its own, while the share changes its holder.
//!
//! Oracle `file-locks`: no two hold conflicting locks, and a client that is within its lease keeps its
//! lock through every restart and move. One whose lock has gone to another can no longer read under it.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join4;
use hedgerow_env::{Env, Random};
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::Transport;
use hedgerow_nfs::rpc::program;
use hedgerow_nfs::xdr::Encoder;

use super::clients::SHARED;
use super::nfs4::{DENIED, Failed, LOSSES, Lock, Mount};
use super::operator;
use super::session::Session;
use super::workload::{View, Workload};
use crate::scenario::failure::Failure;
use crate::scenario::requests::any;
use crate::scenario::run::nanoseconds;
use crate::scenario::upgrades::Release;

const ORACLE: &str = "file-locks";
const PAUSE_MS_MAX: u64 = 8_000;
/// No new lock is asked for after this, and no request is repeated after the next.
const CONTEST_TIME: Duration = Duration::from_secs(6);
const GIVE_UP_TIME: Duration = Duration::from_secs(40);
/// Less than a lease by any node's clock.
const ASSURED_TIME: Duration = Duration::from_secs(45);
const HOLD_MS_MAX: u64 = 1_200;
/// The contestant that speaks NLM. Its locks have no lease.
const NLM: usize = 2;
const NLM_LOCK: u32 = 2;
const NLM_UNLOCK: u32 = 4;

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
    beliefs: Mutex<[Option<Belief>; 3]>,
}

pub(super) async fn work(workload: std::sync::Arc<Workload>) {
    let mut random = workload.random("lock contests", 0);
    while workload.cluster.plan().release == Release::Newest
        && workload.next_step(&mut random, PAUSE_MS_MAX).await
    {
        Box::pin(contest(&workload, &mut random)).await;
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
    let gateway = |client: usize| cluster.nfs_address(nodes[(first + client) % nodes.len()].0);
    let mounts = [0, 1].map(|client| contest.contend(client, gateway(client)));
    let [one, other] = mounts;
    join4(
        one,
        other,
        contest.contend_by_nlm(gateway(NLM)),
        contest.move_share(),
    )
    .await;
    Some(())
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
        (self.workload).random("locker", self.number * 4 + client as u64)
    }

    fn believe<T>(&self, change: impl FnOnce(&mut [Option<Belief>; 3]) -> T) -> T {
        change(&mut self.beliefs.lock().expect("no panic under this lock"))
    }

    fn note(&self, client: usize, text: &str) -> String {
        let (name, number) = (&self.view.name, self.number);
        let line = format!("{name}, contest {number}, client {client}: {text}");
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
        client == NLM || self.now_ns() < belief.confirmed_ns + nanoseconds(ASSURED_TIME)
    }

    fn granted(&self, client: usize, is_write: bool, asked_ns: u64) {
        self.note(client, if is_write { "locked" } else { "locked to read" });
        self.workload.count(["lock", "lock", "nlm-lock"][client]);
        let mut beliefs = self.believe(|beliefs| *beliefs);
        let own = Belief {
            is_write,
            confirmed_ns: asked_ns,
            is_superseded: false,
        };
        for (other, belief) in beliefs.iter_mut().enumerate() {
            if let Some(belief) = belief.as_mut().filter(|it| it.is_write || is_write) {
                if self.is_assured(other, *belief) && self.is_assured(client, own) {
                    self.fail(client, &format!("granted against the lock of {other}"));
                }
                belief.is_superseded |= self.is_assured(client, own);
            }
        }
        beliefs[client] = Some(own);
        self.believe(|all| *all = beliefs);
    }

    async fn move_share(&self) {
        let mut random = self.random(3);
        for _ in 0..random.below(3) {
            self.workload.sleep_ms(random.below(2_500)).await;
            operator::release(self.workload, &self.view).await;
        }
    }

    async fn contend(&self, client: usize, gateway: String) {
        let (name, goes_on) = (format!("{}-{client}", self.number), || {
            self.is_within(GIVE_UP_TIME)
        });
        let mut mount = Mount::new(&self.env, (&gateway, name), self.file, &goes_on);
        let (mut random, mut result) = (self.random(client), Ok(()));
        while result.is_ok() && self.is_within(CONTEST_TIME) {
            self.workload.sleep_ms(random.below(400)).await;
            result = self.lock_once(client, &mut mount, &mut random).await;
        }
        let belief = self.believe(|beliefs| beliefs[client]);
        match result {
            Err(Failed::Status(status)) if LOSSES.contains(&status) => {
                if belief.is_some_and(|belief| self.is_assured(client, belief)) {
                    self.fail(client, &format!("has lost its lock: status {status}"));
                }
                self.believe(|beliefs| beliefs[client] = None);
            }
            Err(failed) => drop(self.note(client, &format!("ends: {failed:?}"))),
            Ok(()) => _ = mount.close().await,
        }
    }

    async fn lock_once(
        &self,
        client: usize,
        mount: &mut Mount<'_>,
        random: &mut Random,
    ) -> Result<(), Failed> {
        let (offset, is_write, asked_ns) = (self.number, random.chance(3, 4), self.now_ns());
        match mount.lock(Lock { offset, is_write }).await {
            Err(Failed::Status(DENIED)) => return Ok(()),
            result => result?,
        }
        self.granted(client, is_write, asked_ns);
        self.workload.sleep_ms(random.below(HOLD_MS_MAX)).await;
        let belief = self.believe(|beliefs| beliefs[client]);
        mount.read().await?;
        if belief.is_some_and(|belief| belief.is_superseded) {
            self.fail(client, "has read under a lock that another has got");
        }
        self.believe(|beliefs| beliefs[client] = None);
        self.note(client, "unlocks");
        mount.unlock().await
    }

    async fn contend_by_nlm(&self, gateway: String) {
        let (mut random, mut transport) =
            (self.random(NLM), Transport::new(&self.env, &gateway, 1));
        transport.timeout = GIVE_UP_TIME;
        while self.is_within(CONTEST_TIME) {
            self.workload.sleep_ms(random.below(800)).await;
            let (is_write, asked_ns) = (random.chance(3, 4), self.now_ns());
            match self.nlm(&mut transport, NLM_LOCK, is_write).await {
                Some(0) => self.granted(NLM, is_write, asked_ns),
                Some(_) => continue,
                None => return,
            }
            self.workload.sleep_ms(random.below(HOLD_MS_MAX)).await;
            self.believe(|beliefs| beliefs[NLM] = None);
            self.note(NLM, "unlocks");
            self.nlm(&mut transport, NLM_UNLOCK, false).await;
        }
    }

    /// The status, once a call has been answered.
    async fn nlm(&self, transport: &mut Transport, procedure: u32, is_write: bool) -> Option<u32> {
        let mut arguments = Encoder::new();
        arguments.opaque(b"");
        if procedure == NLM_LOCK {
            arguments.bool(false).bool(is_write);
        }
        arguments.opaque(self.number.to_string().as_bytes());
        arguments.opaque(&self.file.to_bytes()).opaque(b"");
        arguments.u32(1).u64(self.number).u64(1).bool(false).u32(1);
        while self.is_within(GIVE_UP_TIME) {
            let called = transport.call((program::NLM, 4, procedure), arguments.clone());
            if let Ok(mut results) = called.await {
                return results.opaque(0).and_then(|_| results.u32()).ok();
            }
            self.workload.sleep_ms(300).await;
        }
        None
    }
}
