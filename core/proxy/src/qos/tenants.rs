//! [`Tenants`]: what one node serves of each tenant, and its part of each tenant's speed limits.
//!
//! Invariants: a node keeps its allotment until it is told another; without one it has an equal part
//! of the limits; an amount is taken out once.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use hedgerow_env::{Env, Instant, TenantId};
use hedgerow_net::Directory;
use hedgerow_protocol::{Allotment, Amounts, FIGURES, Figure, OwnerTerms, Roles};
use tokio::sync::{Notify, SetOnce};

use super::turnstile::Turnstile;

/// A node gives its allotment up once it has had no request for this long.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// The tenants that one node serves. Clones share them.
#[derive(Clone)]
pub struct Tenants(Arc<Registry>);

struct Registry {
    node: Arc<Shared>,
    meters: RwLock<BTreeMap<TenantId, Arc<TenantMeter>>>,
    is_serving: SetOnce<()>,
}

/// What the meters need of their node.
struct Shared {
    env: Env,
    directory: Arc<Directory>,
    is_busy: Notify,
}

/// One tenant at one node.
pub struct TenantMeter {
    node: Arc<Shared>,
    turnstile: Turnstile,
    standing: Mutex<Standing>,
    amounts: [AtomicU64; FIGURES],
}

#[derive(Default)]
struct Standing {
    terms: OwnerTerms,
    allotment: Option<Allotment>,
    /// When a request last met the limits; `None` while the node is idle.
    used: Option<Instant>,
    /// The next demand is the first since the node was idle.
    is_new: bool,
}

impl Tenants {
    /// Those of the node that knows the cluster from `directory`.
    #[must_use]
    pub fn new(env: Env, directory: Arc<Directory>) -> Self {
        let is_busy = Notify::new();
        Self(Arc::new(Registry {
            node: Arc::new(Shared {
                env,
                directory,
                is_busy,
            }),
            meters: RwLock::default(),
            is_serving: SetOnce::new(),
        }))
    }

    pub(super) fn env(&self) -> &Env {
        &self.0.node.env
    }

    fn meters(&self) -> RwLockReadGuard<'_, BTreeMap<TenantId, Arc<TenantMeter>>> {
        self.0.meters.read().expect("no panic under this lock")
    }

    fn meters_mut(&self) -> RwLockWriteGuard<'_, BTreeMap<TenantId, Arc<TenantMeter>>> {
        self.0.meters.write().expect("no panic under this lock")
    }

    /// The meter of `tenant`.
    #[must_use]
    pub fn meter(&self, tenant: TenantId) -> Arc<TenantMeter> {
        if let Some(meter) = self.meters().get(&tenant) {
            return Arc::clone(meter);
        }
        let new = || TenantMeter {
            node: Arc::clone(&self.0.node),
            turnstile: Turnstile::default(),
            standing: Mutex::default(),
            amounts: Default::default(),
        };
        let meter = Arc::clone(
            self.meters_mut()
                .entry(tenant)
                .or_insert_with(|| new().into()),
        );
        let _first_or_later = self.0.is_serving.set(());
        meter
    }

    /// Resolves once the node has had a meter for any tenant.
    pub async fn until_serving(&self) {
        self.0.is_serving.wait().await;
    }

    /// Resolves when a request has met a tenant's limits on an idle node. It is for one caller.
    pub async fn until_busy(&self) {
        self.0.node.is_busy.notified().await;
    }

    /// Takes out what was counted since the last call, and forgets the tenants that are not served.
    #[must_use]
    pub fn take_amounts(&self) -> Vec<(TenantId, Amounts)> {
        let mut taken = Vec::new();
        self.meters_mut().retain(|tenant, meter| {
            // First, since whoever still has the meter may count more.
            let is_served = Arc::get_mut(meter).is_none() || meter.standing().used.is_some();
            let amounts = Amounts(meter.amounts.each_ref().map(|count| count.swap(0, Relaxed)));
            taken.extend((!amounts.is_zero()).then_some((*tenant, amounts)));
            is_served
        });
        taken
    }

    /// What the node could have used of each tenant's limits since the last call. It leaves out the
    /// tenants for which it is idle.
    #[must_use]
    pub fn demands(&self) -> Vec<(TenantId, Allotment)> {
        let meters = self.meters();
        let demands = (meters.iter()).filter_map(|(tenant, it)| Some((*tenant, it.demand()?)));
        demands.collect()
    }

    /// Gives the node this part of the limits of `tenant`.
    pub fn allot(&self, tenant: TenantId, allotment: Allotment) {
        if let Some(meter) = self.meters().get(&tenant) {
            let mut standing = meter.standing();
            standing.allotment = Some(allotment);
            meter.apply(&standing);
        }
    }
}

impl TenantMeter {
    fn standing(&self) -> MutexGuard<'_, Standing> {
        self.standing.lock().expect("no panic under this lock")
    }

    fn apply(&self, standing: &Standing) {
        let part = standing.allotment.unwrap_or_else(|| {
            let topology = self.node.directory.topology();
            let proxies = (topology.nodes.iter()).filter(|it| it.roles.contains(Roles::PROXY));
            let proxies = u32::try_from(proxies.count()).unwrap_or(u32::MAX);
            Allotment([Allotment::WHOLE / proxies.max(1); 2])
        });
        (self.turnstile).set_limits(standing.terms.limits, part, self.node.env.now());
    }

    /// Takes in the tenant's `terms`, unless it knows later ones.
    pub fn follow(&self, terms: OwnerTerms) {
        let mut standing = self.standing();
        if terms != standing.terms && terms.revision >= standing.terms.revision {
            standing.terms = terms;
            self.apply(&standing);
        }
    }

    /// Notes that the node is busy for the tenant; false if that has no limits.
    fn note_use(&self) -> bool {
        let (mut standing, now) = (self.standing(), self.node.env.now());
        if !standing.terms.limits.has_any() {
            return false;
        }
        if standing.used.replace(now).is_none() {
            standing.is_new = true;
            self.apply(&standing);
            self.node.is_busy.notify_one();
        }
        true
    }

    /// Waits until the node's part of the limits allows so many `requests` and `bytes`.
    /// Dropping the future charges nothing.
    pub async fn wait(&self, requests: u64, bytes: u64) {
        if self.note_use() {
            let nothing_else = std::future::ready(());
            (self
                .turnstile
                .pass(&self.node.env, (requests, bytes), nothing_else))
            .await;
        }
    }

    /// Charges bytes that were not known when their request started.
    pub fn charge(&self, bytes: u64) {
        if self.note_use() {
            self.turnstile.limiter().pay(0, bytes, self.node.env.now());
        }
    }

    pub(super) fn debt(&self) -> Duration {
        self.turnstile.limiter().delay(self.node.env.now())
    }

    /// Adds to the tenant's usage.
    pub fn count(&self, figure: Figure, amount: u64) {
        self.amounts[figure as usize].fetch_add(amount, Relaxed);
    }

    /// As [`TenantMeter::count`], for every figure.
    pub fn add(&self, amounts: Amounts) {
        for (count, amount) in self.amounts.iter().zip(amounts.0).filter(|(_, it)| *it > 0) {
            count.fetch_add(amount, Relaxed);
        }
    }

    fn demand(&self) -> Option<Allotment> {
        let (mut standing, now) = (self.standing(), self.node.env.now());
        let used = standing.used?;
        let demand = self.turnstile.limiter().take_demand(now);
        if std::mem::take(&mut standing.is_new) {
            return Some(Allotment([Allotment::WHOLE; 2]));
        }
        if now.since(used) >= IDLE_TIME && demand == Allotment([0; 2]) {
            (standing.used, standing.allotment) = (None, None);
            return None;
        }
        Some(demand)
    }
}
