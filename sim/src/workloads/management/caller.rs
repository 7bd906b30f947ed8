//! [`Caller`]: makes administrative requests as a principal, and records the answers to changes.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{
    AccessReply, AccessRequest, AdminReply, AdminRequest, Principal, RefusalKind, Role,
    TenancyReply, TenancyRequest, encode,
};

use super::audit::Answered;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::plan::streams::identity_seed;
use crate::view::asking::{LOOK_PAUSE, on_node};

/// The longest pause between two steps of an actor.
const PAUSE_MS_MAX: u64 = 1500;

/// A definite answer: the reply, or why the request was refused.
pub(super) type Answer<T = AdminReply> = Result<T, (RefusalKind, String)>;

/// What the actors of a run share.
pub(super) struct Caller {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    ends_ns: u64,
    numbers: AtomicU64,
    /// By the source address, which is different for each request.
    answered: Mutex<BTreeMap<String, Answered>>,
}

impl Caller {
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            ends_ns: cluster.world().now_ns() + nanoseconds(cluster.plan().safety),
            numbers: AtomicU64::new(1),
            answered: Mutex::default(),
        }
    }

    /// The choices of one actor.
    pub(super) fn random(&self, actor: &str, number: u64) -> Random {
        Random::from_seed(identity_seed(self.cluster.plan().seed, actor, [number]))
    }

    /// A number that is used once in the run.
    pub(super) fn nonce(&self) -> u64 {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        identity_seed(self.cluster.plan().seed, "management", [number])
    }

    /// Pauses an actor; false once the faults have ended.
    pub(super) async fn next_step(&self, random: &mut Random) -> bool {
        let world = self.cluster.world();
        world
            .sleep(Duration::from_millis(random.below(PAUSE_MS_MAX)))
            .await;
        world.now_ns() < self.ends_ns
    }

    pub(super) async fn pause(&self) {
        self.cluster.world().sleep(LOOK_PAUSE).await;
    }

    pub(super) fn fail(&self, oracle: &'static str, text: String) {
        self.cluster
            .alarm()
            .raise(Failure::correctness(oracle, text));
    }

    pub(super) fn last(&self) -> String {
        self.console.last()
    }

    pub(super) fn answered(&self) -> BTreeMap<String, Answered> {
        self.answered
            .lock()
            .expect("no panic under this lock")
            .clone()
    }

    /// Asks some node once. `None`: the outcome is unknown.
    pub(super) async fn call(&self, role: Role, request: AdminRequest) -> Option<Answer> {
        let (world, node) = (self.cluster.world(), self.console.any_node()?);
        let principal = Principal {
            name: format!("token:{role:?}"),
            role,
            source: format!("request-{:x}", self.nonce()),
        };
        let coded = AdminRequest::WithErrorCodes {
            request: encode(&request).to_vec(),
        };
        crate::sent::note_admin(&coded);
        let (asked, asker, began_ns) = (node.clone(), principal.clone(), world.now_ns());
        let reply = on_node(
            world,
            &node,
            async move { asked.admin_as(&asker, coded).await },
        )
        .await;
        self.console
            .note(format!("{role:?} {request:?}: {reply:?}"));
        let answer = match reply? {
            AdminReply::TryAgain(_) | AdminReply::Unknown(_) => return None,
            AdminReply::RefusedWithCode { kind, message } => Err((kind.general(), message)),
            AdminReply::Refused(message) => Err((RefusalKind::OTHER, message)),
            reply => Ok(reply),
        };
        if !request.is_read_only() {
            let took = Duration::from_nanos(world.now_ns() - began_ns);
            let change = Answered::new(principal.name, request, &answer, took);
            let mut answered = self.answered.lock().expect("no panic under this lock");
            answered.insert(principal.source, change);
        }
        Some(answer)
    }

    /// Repeats an idempotent request until it is answered.
    pub(super) async fn insist(&self, role: Role, request: AdminRequest) -> Answer {
        loop {
            match self.call(role, request.clone()).await {
                Some(answer) => return answer,
                None => self.pause().await,
            }
        }
    }

    pub(super) async fn tenancy(
        &self,
        role: Role,
        request: TenancyRequest,
    ) -> Answer<TenancyReply> {
        match self.insist(role, AdminRequest::Tenancy(request)).await? {
            AdminReply::Tenancy(reply) => Ok(*reply),
            other => panic!("unexpected reply to a request on tenants: {other:?}"),
        }
    }

    pub(super) async fn access(&self, request: AccessRequest) -> Answer<AccessReply> {
        match self
            .insist(Role::Admin, AdminRequest::Access(request))
            .await?
        {
            AdminReply::Access(reply) => Ok(*reply),
            other => panic!("unexpected reply to a request on access: {other:?}"),
        }
    }
}
