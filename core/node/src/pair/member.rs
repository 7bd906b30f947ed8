//! [`Member`]: sends a pair's heartbeats, and follows their answers with the gate and the address.
//!
//! Invariants: a tenure belongs to one session; the gate is open only within the lease of a
//! heartbeat whose answer called that session active; no tenure begins while a connection of an
//! earlier one is open; the root is asked to end a session only after the proxy has given it up.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::{AddressAction, Drain, Env, Instant, event};
use hedgerow_protocol::{
    Handover, PairCommand, PairConnections, PairHeartbeat, PairIntent, PairMember, ProxySession,
    RootCommand, RootOutcome, RootRefusal,
};
use hedgerow_proxy::{Gate, Proxy};

use super::connections::Connections;
use super::route_keeper::RouteKeeper;
use super::watch::{Watch, takeover_wait};
use super::{Pair, Served};
use crate::config::pair::PairConfig;

/// So a lease outlasts a heartbeat that is slow, or two that are lost.
const HEARTBEATS_PER_LEASE: u32 = 4;
/// How long one command to the root is tried.
const ROOT_TIMEOUT: Duration = Duration::from_secs(1);
/// The least pause between heartbeats, and a standby's pause while it expects a handover.
pub(super) const HANDOVER_PAUSE: Duration = Duration::from_millis(20);
/// A handover waits this long for requests in flight. The operator's request waits 8 s for it.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a refusal, which lasts until an operator acts.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
/// The address outlasts the lease by this, so that a short lapse does not take it away.
const ADDRESS_GRACE: Duration = Duration::from_secs(1);
/// The former holder's host may answer for the address this long after its lifetime: the kernel
/// counts whole seconds, and looks late. Until then every heartbeat announces it.
const ADDRESS_LINGER: Duration = Duration::from_secs(3);
/// Later announcements, for neighbours that have missed those or were misled.
const ANNOUNCE_PERIOD: Duration = Duration::from_secs(5);
/// A cloud applies a route for seconds after its API has confirmed it. Tickles go on that long.
const ROUTE_LINGER: Duration = Duration::from_secs(30);
/// The pause between those tickles.
const ROUTE_TICKLE_PERIOD: Duration = Duration::from_secs(1);

struct Tenure {
    session: ProxySession,
    /// The connections that the root has. `None` if that is not known.
    reported: Option<PairConnections>,
    /// The predecessor's connections.
    inherited: PairConnections,
    contested_until: Instant,
    /// Until then clients' answers to tickles may still be routed elsewhere.
    rerouted_until: Instant,
    announced: Instant,
    draining_since: Option<Instant>,
}

pub(super) struct Member {
    env: Env,
    config: PairConfig,
    gate: Gate,
    drain: Drain,
    /// The node stops, and keeps the drain until it has resigned.
    pub(super) is_leaving: bool,
    connections: Connections,
    proxy: Proxy,
    served: Served,
    watch: Watch,
    keeper: Option<Arc<RouteKeeper>>,
    tenure: Option<Tenure>,
    /// The host is known not to have the address, not even from an earlier process.
    is_released: bool,
    /// Why the last action on the address failed.
    pub(super) problem: Option<String>,
    /// Logged last, and not again until something has succeeded.
    warned: Option<String>,
}

impl Member {
    pub(super) fn new(pair: &Pair, proxy: Proxy, served: Served) -> Self {
        Self {
            env: proxy.env().clone(),
            config: pair.config.clone(),
            gate: pair.gate.clone(),
            drain: pair.drain.clone(),
            is_leaving: false,
            connections: pair.connections.clone(),
            proxy,
            served,
            watch: Watch::new(pair.config.lease / HEARTBEATS_PER_LEASE),
            keeper: pair.keeper.clone(),
            tenure: None,
            is_released: false,
            problem: None,
            warned: None,
        }
    }

    /// Sends one heartbeat and acts on its answer. Returns when the next is due.
    pub(super) async fn round(&mut self) -> Instant {
        let session = self.proxy.session();
        if (self.tenure.as_ref()).is_some_and(|tenure| tenure.session != session) {
            self.step_down("its lease was ended").await;
        }
        let beat = self.next_heartbeat(session).await;
        let (sent, is_ready) = (self.env.now(), beat.member.problem.is_none());
        let next = sent + self.config.lease / HEARTBEATS_PER_LEASE;
        let (status, inherited) = match self.proxy.heartbeat(beat, ROOT_TIMEOUT).await {
            Ok(RootOutcome::Pair(status, inherited)) => (status, inherited),
            Ok(RootOutcome::Refused(RootRefusal::LeaseEnded)) => return sent,
            Ok(RootOutcome::Refused(refusal)) => {
                self.warn(format!("the root refuses this node: {refusal}"));
                return sent + REFUSAL_PAUSE;
            }
            unanswered => {
                if let Some(tenure) = &mut self.tenure {
                    tenure.reported = None;
                }
                let reason = unanswered.err().map(|error| error.to_string());
                self.warn(reason.unwrap_or_else(|| "unexpected answer of the root".into()));
                return next;
            }
        };
        self.warned.take_if(|_| is_ready);
        let is_handing_over = status.record.handover == Handover::Accepted;
        if !status.is_active(session) {
            self.step_down("another proxy has taken over").await;
            self.watch.observe(self.env.now(), &status);
            let holder = status.record.active.as_ref();
            let is_vacant = holder.is_none_or(|it| status.renewed_at(it.session).is_none());
            if let Some(keeper) = self.keeper.as_ref().filter(|_| is_vacant) {
                keeper.route().try_again();
            }
            let due = self.watch.due().filter(|_| is_ready).unwrap_or(next);
            let soonest = sent + HANDOVER_PAUSE;
            return if is_handing_over {
                soonest
            } else {
                due.clamp(soonest, next)
            };
        }
        let is_draining = self.drain(is_handing_over && is_ready);
        if (is_handing_over && !is_draining) || (self.tenure.is_none() && !is_ready) {
            self.resign().await;
        } else {
            self.serve(session, sent, inherited).await;
        }
        if is_draining {
            sent + HANDOVER_PAUSE
        } else {
            next
        }
    }

    /// Admits no new request if that `is_wanted`. Returns whether to wait for those in flight.
    fn drain(&mut self, is_wanted: bool) -> bool {
        let (Some(tenure), now) = (&mut self.tenure, self.env.now()) else {
            return false;
        };
        self.drain.set(is_wanted || self.is_leaving);
        tenure.draining_since = is_wanted.then(|| tenure.draining_since.unwrap_or(now));
        (tenure.draining_since)
            .is_some_and(|since| !self.drain.is_empty(now) && now.since(since) < DRAIN_TIMEOUT)
    }

    async fn next_heartbeat(&mut self, session: ProxySession) -> PairHeartbeat {
        let (intent, is_draining) = if let Some(tenure) = &mut self.tenure {
            let open = Some(self.connections.list());
            let is_new = std::mem::replace(&mut tenure.reported, open.clone()) != open;
            (PairIntent::Serve(open.filter(|_| is_new)), false)
        } else {
            self.is_released = self.is_released || self.act(AddressAction::Release).await;
            if self.is_released {
                self.act(AddressAction::Check).await;
            }
            (self.watch.intent(), !self.connections.is_empty())
        };
        let draining = is_draining.then(|| "it is closing its former connections".to_owned());
        let unrouted = (self.keeper.as_ref()).and_then(|keeper| keeper.route().problem());
        PairHeartbeat {
            pair: self.config.name.clone(),
            address: self.config.address.ip,
            member: PairMember {
                session,
                lease_ms: self.config.lease_ms(),
                problem: self.problem.clone().or(draining).or(unrouted),
            },
            intent,
        }
    }

    /// The heartbeat that was sent at `sent` has found `session` active.
    async fn serve(&mut self, session: ProxySession, sent: Instant, inherited: PairConnections) {
        let (now, lifetime) = (
            self.env.now(),
            takeover_wait(self.config.lease) + ADDRESS_GRACE,
        );
        let (name, ip) = (&self.config.name, self.config.address.ip);
        let tenure = self.tenure.get_or_insert_with(|| {
            event!(self.env, Warn, "pair", "{name}: active at {ip}");
            Tenure {
                session,
                reported: None,
                inherited,
                contested_until: now + lifetime + ADDRESS_LINGER,
                rerouted_until: now,
                announced: now,
                draining_since: None,
            }
        });
        self.gate.open_until(sent + self.config.lease);
        if !self.gate.is_open() {
            return;
        }
        if (self.keeper.as_ref()).is_some_and(|keeper| keeper.route().is_moving()) {
            tenure.rerouted_until = now + ROUTE_LINGER;
        }
        let period = if now < tenure.contested_until {
            Duration::ZERO
        } else if now < tenure.rerouted_until {
            ROUTE_TICKLE_PERIOD
        } else {
            tenure.inherited = PairConnections::default();
            ANNOUNCE_PERIOD
        };
        let is_due = now.since(tenure.announced) >= period;
        let announcement = is_due.then(|| {
            tenure.announced = now;
            AddressAction::Announce(tenure.inherited.0.clone())
        });
        self.is_released = false;
        if !self.act(AddressAction::Hold(lifetime)).await {
            return;
        }
        self.keep_route(true);
        if let Some(announcement) = announcement {
            self.act(announcement).await;
        }
    }

    fn keep_route(&self, is_active: bool) {
        if let Some(keeper) = &self.keeper {
            keeper.set_active(is_active);
        }
    }

    /// Ends the tenure, if there is one. The address goes first, so that clients hear of the end
    /// from the successor, and do not reconnect to this host.
    async fn step_down(&mut self, reason: &str) {
        if self.tenure.take().is_some() {
            let name = &self.config.name;
            event!(self.env, Warn, "pair", "{name}: no longer active: {reason}");
            self.keep_route(false);
            self.is_released = self.act(AddressAction::Release).await;
            self.gate.close();
            self.drain.set(false);
        }
    }

    /// Gives the session up, so that the standby need not wait for its lease.
    pub(super) async fn resign(&mut self) {
        let session = (self.tenure.as_ref()).map_or_else(|| self.proxy.session(), |it| it.session);
        self.step_down("it hands over").await;
        // What is not released in time is fenced and recovered, as after a crash.
        let _released_or_not = (self.env.timeout(self.config.lease / 2, self.release())).await;
        self.proxy.abandon(session);
        let pair = self.config.name.clone();
        let command = RootCommand::Pair(PairCommand::Resign { pair, session });
        // If this is lost, the standby takes over when the lease has lapsed.
        let _done_or_lost = (self.proxy.groups().root_command(command, ROOT_TIMEOUT)).await;
    }

    /// Settles and releases the shares and the disks of this node's clients.
    async fn release(&self) {
        let Served { volumes, shares } = &self.served;
        let mut disks = self.proxy.attached();
        disks.retain(|disk| volumes.as_ref().is_some_and(|all| all.uses(disk)));
        let detached = join_all(disks.iter().map(|disk| self.proxy.detach(disk)));
        let settled = async {
            if let Some(shares) = shares {
                shares.release_all().await;
            }
        };
        drop(join(detached, settled).await);
    }

    /// Returns whether it succeeded.
    async fn act(&mut self, action: AddressAction) -> bool {
        let acting = (self.env.network()).virtual_address(&self.config.address, action);
        self.problem = acting.await.err().map(|error| error.to_string());
        if let Some(problem) = self.problem.clone() {
            self.warn(problem);
        }
        self.problem.is_none()
    }

    fn warn(&mut self, text: String) {
        if self.warned.as_ref() != Some(&text) {
            event!(self.env, Warn, "pair", "{}: {text}", self.config.name);
            self.warned = Some(text);
        }
    }
}
