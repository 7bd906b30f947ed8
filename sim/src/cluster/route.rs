//! [`CloudRoute`]: the route to a pair's address, behind a cloud's API.
//!
//! Until the faults end, calls are slow, fail or hang. A move that was cancelled or got no answer
//! still lands, up to many seconds later.
//!
//! Does not: carry packets. Hosts try both members.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Random};
use hedgerow_node::{AddressRouter, RouteConfig};

use super::pair::MEMBERS;
use crate::failure::demand;
use crate::plan::Plan;
use crate::plan::streams::identity_seed;
use crate::world::{NodeIndex, World};

const TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How long a sound API takes.
const CALL_MS: u64 = 100;
/// The longest time until a move lands. Some thus land after the caller's time-out.
const LATE_MS_MAX: u64 = 12_000;

#[derive(Default)]
struct State {
    target: Option<NodeIndex>,
    /// The moves that have yet to land, with their times.
    pending: Vec<(u64, NodeIndex)>,
    calls: u64,
    faults_end_ns: u64,
}

#[derive(Default)]
pub(crate) struct CloudRoute(Mutex<State>);

impl CloudRoute {
    /// The state, once the moves that are due at `now_ns` have landed.
    fn at(&self, now_ns: u64) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().expect("no panic under this lock");
        let landed = state.pending.iter().filter(|(at_ns, _)| *at_ns <= now_ns);
        state.target = landed.max().map(|(_, node)| *node).or(state.target);
        state.pending.retain(|(at_ns, _)| *at_ns > now_ns);
        state
    }

    /// The member that the route leads to, unless a move has yet to land.
    pub(crate) fn settled_target(&self, now_ns: u64) -> Option<NodeIndex> {
        let state = self.at(now_ns);
        state.target.filter(|_| state.pending.is_empty())
    }

    /// Somebody outside the cluster moves the route.
    pub(crate) fn divert(&self, now_ns: u64, target: Option<NodeIndex>) {
        self.at(now_ns).target = target;
    }

    pub(crate) fn misbehave_until(&self, end_ns: u64) {
        self.at(0).faults_end_ns = end_ns;
    }

    /// For the node at `index`, if it is a member of a routed pair.
    pub(crate) fn config(
        self: &Arc<Self>,
        (world, plan): (&World, &Plan),
        index: NodeIndex,
    ) -> Option<RouteConfig> {
        (plan.pair && plan.routed && MEMBERS.contains(&index)).then(|| {
            let mut config = RouteConfig::new(Arc::new(Api {
                route: Arc::clone(self),
                world: world.clone(),
                seed: plan.seed,
                caller: index,
            }));
            (config.timeout, config.check_period) = (TIMEOUT, CHECK_PERIOD);
            config
        })
    }
}

/// One member's client of the cloud.
struct Api {
    route: Arc<CloudRoute>,
    world: World,
    seed: u64,
    caller: NodeIndex,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the cloud's API at {:?}", self.caller)
    }
}

impl Api {
    /// How long the next call takes, and whether it is carried out.
    fn draw(&self) -> (u64, bool) {
        let now_ns = self.world.now_ns();
        let mut state = self.route.at(now_ns);
        state.calls += 1;
        let mut random = Random::from_seed(identity_seed(self.seed, "route", [state.calls]));
        if now_ns >= state.faults_end_ns || random.chance(1, 3) {
            return (CALL_MS, true);
        }
        (random.below(LATE_MS_MAX), random.chance(1, 2))
    }

    async fn answer(&self, (ms, is_done): (u64, bool)) -> Result<(), String> {
        self.world.sleep(Duration::from_millis(ms)).await;
        demand(is_done, "the cloud's API is unavailable")
    }
}

impl AddressRouter for Api {
    fn move_here(&self) -> BoxFuture<'_, Result<(), String>> {
        let (now_ns, (ms, is_done)) = (self.world.now_ns(), self.draw());
        let landing = is_done.then_some((now_ns + ms * 1_000_000, self.caller));
        self.route.at(now_ns).pending.extend(landing);
        Box::pin(self.answer((ms, is_done)))
    }

    fn is_here(&self) -> BoxFuture<'_, Result<bool, String>> {
        // A slow answer tells how the route was.
        let is_here = self.route.at(self.world.now_ns()).target == Some(self.caller);
        Box::pin(async move { self.answer(self.draw()).await.map(|()| is_here) })
    }
}
