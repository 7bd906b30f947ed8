//! [`Session`]: a proxy's standing with the root: its lease, and the attachments under that lease.
//!
//! Invariants: one lease covers all disks of a proxy; when it ends, every attachment is lost and the
//! next session has a new incarnation.
//! Does not: build attachments, or decide when one is released (`proxy` does).

mod abandon;
mod grants;
mod in_doubt;
mod reclaim;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, NodeId, Phase, Random, VirtualDiskId, event};
use hedgerow_net::{GroupClient, GroupError};
use hedgerow_protocol::{LEASE_RENEW_MS, ProxySession, RootCommand, RootOutcome, RootRefusal};

use self::in_doubt::InDoubt;
use crate::attachment::VirtualDisk;
use crate::lease::Lease;
use crate::operation::InflightOperations;

/// Times of a proxy.
#[derive(Debug, Clone)]
pub struct ProxyConfig {
    /// How long an attach or detach is tried.
    pub attach_limit: Duration,
    /// How long one renewal is tried; the next begins when it ends.
    pub renew_limit: Duration,
}

impl Default for ProxyConfig {
    fn default() -> Self {
        Self {
            attach_limit: Duration::from_secs(10),
            renew_limit: Duration::from_secs(2),
        }
    }
}

struct SessionState {
    session: ProxySession,
    lease: Arc<Mutex<Lease>>,
    disks: BTreeMap<VirtualDiskId, VirtualDisk>,
    inflight: BTreeMap<VirtualDiskId, Weak<InflightOperations>>,
    in_doubt: BTreeMap<VirtualDiskId, InDoubt>,
    random: Random,
    /// Attaches asked for so far, under whichever session.
    attaches: u64,
    stopping: bool,
}

/// The present session of one proxy.
pub(crate) struct Session {
    env: Env,
    groups: GroupClient,
    config: ProxyConfig,
    state: Mutex<SessionState>,
}

impl Session {
    /// Draws the first session of `node`.
    pub(crate) fn new(env: Env, groups: GroupClient, node: NodeId, config: ProxyConfig) -> Self {
        let mut random = env.random("proxy-session");
        let state = Mutex::new(SessionState {
            session: ProxySession {
                node,
                incarnation: random.bits(),
            },
            lease: Arc::default(),
            disks: BTreeMap::new(),
            inflight: BTreeMap::new(),
            in_doubt: BTreeMap::new(),
            random,
            attaches: 0,
            stopping: false,
        });
        Self {
            env,
            groups,
            config,
            state,
        }
    }

    fn with<T>(&self, act: impl FnOnce(&mut SessionState) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// What outlasts attachments of this disk; forgotten when nobody has one or changes anything.
    pub(crate) fn inflight(&self, disk: VirtualDiskId) -> Arc<InflightOperations> {
        self.with(|state| {
            state.inflight.retain(|_, known| known.strong_count() > 0);
            let known = state.inflight.get(&disk).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let fresh = Arc::<InflightOperations>::default();
                state.inflight.insert(disk, Arc::downgrade(&fresh));
                fresh
            })
        })
    }

    /// The attachment that the root still counts for this session, even a lost one.
    pub(crate) fn unreleased(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        self.with(|state| state.disks.get(&disk).cloned())
    }

    pub(crate) fn config(&self) -> &ProxyConfig {
        &self.config
    }

    pub(crate) fn id(&self) -> ProxySession {
        self.with(|state| state.session)
    }

    /// Its id and its lease, at one moment.
    pub(crate) fn current(&self) -> (ProxySession, Arc<Mutex<Lease>>) {
        self.with(|state| (state.session, Arc::clone(&state.lease)))
    }

    /// Has each renewal extend the lease by `term`, for a member of a pair.
    pub(crate) fn shorten_lease(&self, term: Duration) {
        self.with(|state| {
            assert_eq!(state.attaches, 0, "its longer lease may be in use");
            state.lease = Arc::new(Mutex::new(Lease::lasting(term)));
        });
    }

    /// From now on no disk is attached.
    pub(crate) fn begin_stop(&self) {
        self.with(|state| state.stopping = true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.with(|state| state.stopping)
    }

    /// The attachments that the root still counts, also lost ones.
    pub(crate) fn attached(&self) -> Vec<VirtualDisk> {
        self.with(|state| state.disks.values().cloned().collect())
    }

    /// The attachment of `disk`, unless it is lost or only replays the log of a disk in the trash.
    pub(crate) fn attachment_of(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        self.unreleased(disk)
            .filter(|disk| !disk.is_lost() && !disk.is_in_trash())
    }

    /// Keeps `disk`, which was granted to `session`, in place of an earlier attachment.
    pub(crate) fn insert(&self, disk: &VirtualDisk, session: ProxySession) {
        let (replaced, is_current) = self.with(|state| {
            (
                state.disks.insert(disk.id(), disk.clone()),
                state.session == session,
            )
        });
        if let Some(replaced) = replaced {
            replaced.lose("attached anew");
        }
        if !is_current {
            disk.lose("its session has ended");
        }
    }

    fn remove_if(&self, disk: VirtualDiskId, is_meant: impl FnOnce(&VirtualDisk) -> bool) {
        self.with(|state| {
            if state.disks.get(&disk).is_some_and(is_meant) {
                state.disks.remove(&disk);
            }
        });
    }

    /// Forgets `disk`, which has ended, and tells the root.
    pub(crate) async fn release(&self, disk: &VirtualDisk) -> Result<(), GroupError> {
        self.remove_if(disk.id(), |kept| kept.writer() == disk.writer());
        let (disk, writer) = (disk.id(), disk.writer());
        let end = InDoubt::Release(writer);
        self.mark_in_doubt(disk, end);
        self.root(RootCommand::Detach { disk, writer }).await?;
        self.resolved(disk, end);
        Ok(())
    }

    /// Ends `session`, unless it has ended already, and loses its attachments.
    pub(crate) fn end(&self, session: ProxySession) {
        let ended = self.with(|state| {
            if state.session != session {
                return Vec::new();
            }
            let mut lease = state.lease.lock().expect("no panic under this lock");
            lease.ended();
            let next = *lease;
            drop(lease);
            state.session.incarnation = state.random.bits();
            state.lease = Arc::new(Mutex::new(next));
            // Whatever the root had of it is gone.
            state.in_doubt.clear();
            std::mem::take(&mut state.disks).into_values().collect()
        });
        if active(Mutant::EndedLeaseKeepsDisks) {
            return;
        }
        for disk in ended {
            disk.lose("the lease was ended");
        }
    }

    /// Renews the lease while a disk is attached, until the proxy has stopped.
    pub(crate) async fn keep_lease(&self) {
        let period = Duration::from_millis(LEASE_RENEW_MS);
        loop {
            let began = self.env.now();
            let (session, lease, wanted) = self.with(|state| {
                let wanted = !state.disks.is_empty();
                (state.session, Arc::clone(&state.lease), wanted)
            });
            if self.with(|state| state.stopping && state.disks.is_empty()) {
                return;
            }
            if wanted {
                self.renew(session, &lease).await;
            }
            self.env.sleep_until(began + period).await;
        }
    }

    async fn renew(&self, session: ProxySession, lease: &Mutex<Lease>) {
        let _phase = self.env.phase(Phase::Renewal);
        let sent = self.env.now();
        let renewed = self
            .groups
            .root_command(RootCommand::Renew(session), self.config.renew_limit);
        match renewed.await {
            Ok(RootOutcome::Renewed { .. }) => {
                let received = self.env.now();
                lease
                    .lock()
                    .expect("no panic under this lock")
                    .renewed(sent, received);
            }
            Ok(RootOutcome::Refused(RootRefusal::LeaseEnded)) => {
                // It ended between the sending and now: by then it must have run out.
                let now = self.env.now();
                let stood = lease.lock().expect("no panic under this lock").holds(now);
                if stood {
                    let text = "the lease was ended while it stood";
                    event!(self.env, Error, "proxy", "{session:?}: {text}");
                }
                self.end(session);
            }
            Ok(other) => event!(self.env, Warn, "proxy", "renewal: {other:?}"),
            Err(error) => event!(self.env, Warn, "proxy", "renewal: {error}"),
        }
    }
}
