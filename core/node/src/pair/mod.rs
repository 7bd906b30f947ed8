//! A node's part in an active/passive pair of proxies. docs/protocol/clustered.md has the protocol.
//!
//! `member` sends the heartbeats and moves the address, `watch` decides when a standby takes over,
//! and `connections` puts the gateways' clients behind the proxy's gate. `route` and `route_keeper`
//! move the address in networks that ignore ARP.

mod connections;
mod member;
mod route;
mod route_keeper;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{Drain, Env};
use hedgerow_protocol::{Condition, ConditionCause};
use hedgerow_proxy::{Gate, Proxy, Volumes};

use self::connections::Connections;
use self::member::{DRAIN_TIMEOUT, HANDOVER_PAUSE, Member};
use self::route::Trouble;
use self::route_keeper::RouteKeeper;
use crate::config::pair::PairConfig;
use crate::config::route::RouteConfig;
use crate::shares::Shares;

/// The disks and shares of a node's clients, which a handover releases.
pub(crate) struct Served {
    pub(crate) volumes: Option<Volumes>,
    pub(crate) shares: Option<Shares>,
}

/// One node's part in a pair.
pub(crate) struct Pair {
    pub(crate) config: PairConfig,
    pub(crate) gate: Gate,
    /// The requests of the HTTP gateways, which a client cannot resume elsewhere.
    pub(crate) drain: Drain,
    /// For the gateways.
    pub(crate) client_env: Env,
    connections: Connections,
    keeper: Option<Arc<RouteKeeper>>,
    /// Why the member's last action on its interface failed.
    interface_trouble: Mutex<Option<Trouble>>,
    /// Locked for each round. `None` before the proxy runs, and once the node has left.
    member: tokio::sync::Mutex<Option<Member>>,
}

impl Pair {
    /// A standby that sends nothing yet.
    pub(crate) fn new(env: &Env, config: PairConfig, route: Option<RouteConfig>) -> Arc<Self> {
        let gate = Gate::new(env.clone());
        let connections = Connections::new(env.clone(), gate.clone());
        Arc::new(Self {
            keeper: route.map(|route| RouteKeeper::new(env, &config.name, route)),
            interface_trouble: Mutex::default(),
            config,
            gate,
            drain: Drain::default(),
            client_env: env.with_network(Arc::new(connections.clone())),
            connections,
            member: tokio::sync::Mutex::default(),
        })
    }

    /// Takes part until [`Pair::leave`].
    pub(crate) async fn run(self: Arc<Self>, proxy: Proxy, served: Served) {
        let env = proxy.env().clone();
        *self.member.lock().await = Some(Member::new(&self, proxy, served));
        if let Some(keeper) = &self.keeper {
            env.spawn("pair-route", Arc::clone(keeper).run(self.gate.clone()));
        }
        loop {
            let (next, problem) = match &mut *self.member.lock().await {
                Some(member) => (member.round().await, member.problem.clone()),
                None => return,
            };
            self.note_interface(problem);
            env.sleep_until(next).await;
        }
    }

    fn interface_trouble(&self) -> MutexGuard<'_, Option<Trouble>> {
        (self.interface_trouble.lock()).expect("no panic under this lock")
    }

    fn note_interface(&self, problem: Option<String>) {
        let (mut known, now) = (self.interface_trouble(), self.client_env.now());
        let since = known.as_ref().map_or(now, |trouble| trouble.since);
        *known = problem.map(|text| Trouble {
            is_critical: self.gate.is_open(),
            since,
            text,
        });
    }

    /// What keeps this member, which is called `node`, from having or moving the address.
    pub(crate) fn condition(&self, node: &str) -> Option<Condition> {
        let now = self.client_env.now();
        let of_route = || self.keeper.as_ref()?.route().trouble(now);
        let of_interface = self.interface_trouble().clone();
        let trouble = of_interface.or_else(of_route)?;
        let detail = format!("pair {}: {}", self.config.name, trouble.text);
        let seconds = now.since(trouble.since).as_secs();
        let mut condition = Condition::new(ConditionCause::ADDRESS, node, seconds, &detail);
        condition.is_critical = trouble.is_critical;
        Some(condition)
    }

    /// Hands over to the standby, and takes no part any more. Idempotent.
    pub(crate) async fn leave(&self) {
        let env = &self.client_env;
        let give_up = env.now() + DRAIN_TIMEOUT;
        if let Some(member) = &mut *self.member.lock().await {
            member.is_leaving = true;
            self.drain.set(true);
        }
        // Heartbeats go on meanwhile.
        while self.gate.is_open() && !self.drain.is_empty(env.now()) && env.now() < give_up {
            env.sleep(HANDOVER_PAUSE).await;
        }
        let mut member = self.member.lock().await;
        if let Some(mut member) = member.take() {
            member.resign().await;
        }
    }
}
