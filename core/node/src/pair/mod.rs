//! A node's part in an active/passive pair of proxies. docs/protocol/pairs.md has the protocol.
//!
//! `member` sends the heartbeats and moves the address, `watch` decides when a standby takes over,
//! and `connections` puts the gateways' clients behind the proxy's gate.

mod connections;
mod member;
mod watch;

use std::sync::Arc;

use hedgerow_env::{Drain, Env};
use hedgerow_proxy::{Gate, Proxy};

use self::connections::Connections;
use self::member::{DRAIN_TIMEOUT, HANDOVER_PAUSE, Member};
use crate::config::pair::PairConfig;
use crate::roles::Running;

/// One node's part in a pair.
pub(crate) struct Pair {
    pub(crate) config: PairConfig,
    pub(crate) gate: Gate,
    /// The requests of the HTTP gateways, which a client cannot resume elsewhere.
    pub(crate) drain: Drain,
    /// For the gateways.
    pub(crate) client_env: Env,
    connections: Connections,
    /// Locked for each round. `None` before the proxy runs, and once the node has left.
    member: tokio::sync::Mutex<Option<Member>>,
}

impl Pair {
    /// A standby that sends nothing yet.
    pub(crate) fn new(env: &Env, config: PairConfig) -> Arc<Self> {
        let gate = Gate::new(env.clone());
        let connections = Connections::new(env.clone(), gate.clone());
        Arc::new(Self {
            config,
            gate,
            drain: Drain::default(),
            client_env: env.with_network(Arc::new(connections.clone())),
            connections,
            member: tokio::sync::Mutex::default(),
        })
    }

    /// Takes part until [`Pair::leave`].
    pub(crate) async fn run(self: Arc<Self>, proxy: Proxy, running: Arc<Running>) {
        let env = proxy.env().clone();
        *self.member.lock().await = Some(Member::new(&self, proxy, running));
        loop {
            let next = match &mut *self.member.lock().await {
                Some(member) => member.round().await,
                None => return,
            };
            env.sleep_until(next).await;
        }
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
