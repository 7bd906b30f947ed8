//! Moves a disk from a live holder to another port: when a SCSI host asks for that, and when an
//! NVMe host, which cannot ask, has lost its path to the holder.
//!
//! Invariants: a holder yields only to a node at which all of its hosts have a session, so no host
//! has a reason to take the disk back; a node that cannot keep the disk asks ever less often.
//! Does not: keep late writes out. A hand-over ends the attachment, and every `claim` ends with it.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, Instant, NodeId, event};
use hedgerow_ports::BlockError;
use hedgerow_protocol::{PathAction, PathUse};

use super::access_state::PROBE_TIMEOUT;
use super::volume::{ATTACH_TIMEOUT, Volume};

/// How long a host must be absent from the holder. One that only reconnects is back within it.
const ABSENCE_TIME: Duration = Duration::from_secs(5);
/// How long the requester waits for the holder's answer.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the holder waits for its running requests, before it abandons the disk. It leaves time
/// to answer within [`HAND_OVER_TIMEOUT`].
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pauses after the hand-overs that a node has asked for. Each hand-over interrupts the other
/// hosts, for half a minute if no request succeeds at this node.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));
/// The pauses start again after this long without a hand-over: twice the longest pause.
const QUIET_TIME: Duration = Duration::from_secs(1200);

/// The hand-overs of one disk from and to this node. Pure: time is an argument.
pub(super) struct HandOvers {
    backoff: Backoff,
    /// When the last hand-over to this node was requested, and the pause that follows it.
    last: Option<(Instant, Duration)>,
    /// Until then, at most, this node is releasing the disk for another.
    releases_until: Option<Instant>,
}

impl Default for HandOvers {
    fn default() -> Self {
        Self {
            backoff: BACKOFF,
            last: None,
            releases_until: None,
        }
    }
}

impl HandOvers {
    fn may_request(&self, now: Instant) -> bool {
        self.last.is_none_or(|(at, pause)| now >= at + pause)
            || active(Mutant::HandOverWithoutBackoff)
    }

    /// The holder may have yielded. Concurrent requests for several hosts count once.
    fn requested(&mut self, now: Instant) {
        if !self.may_request(now) {
            return;
        }
        if self.last.is_some_and(|(at, _)| now >= at + QUIET_TIME) {
            self.backoff.reset();
        }
        self.last = Some((now, self.backoff.next_pause()));
    }

    /// While this holds, the disk counts as in use here, so that no third node races the requester.
    pub(super) fn is_releasing(&self, now: Instant) -> bool {
        self.releases_until.is_some_and(|until| now < until)
    }
}

impl Volume {
    /// Takes the disk from its holder, or waits for the lease of one that does not answer.
    pub(super) async fn activate(&self) -> Result<(), BlockError> {
        self.stand_by(Duration::ZERO);
        if self.attached().is_none()
            && let Some(holder) = self.holder_at_root().await?
        {
            self.request_hand_over(holder).await;
        }
        self.attach_for(true).await.map(drop)
    }

    /// Asks for the disk if `host`, which waits here, lacks a session at the node that uses the
    /// disk, and still lacks one after [`ABSENCE_TIME`].
    pub(super) async fn check_path(&self, host: &str) {
        let Some(holder) = self.holder_without(host).await else {
            return;
        };
        self.env().sleep(ABSENCE_TIME).await;
        let is_stranded = self.holder_without(host).await == Some(holder)
            && self.clients().iter().any(|client| client == host);
        let (ports, now) = (&self.ports, self.env().now());
        let may_request = ports.hand_overs(|it| it.may_request(now)) && !ports.is_yielding(now);
        if !is_stranded || !may_request || self.check_keys().await.is_err() {
            return;
        }
        // Another node may have got the disk for this host meanwhile. And without an answer of the
        // root, this node could not attach the disk.
        if self.holder_at_root().await != Ok(Some(holder))
            || self.request_hand_over(holder).await == Some(PathUse::InUse)
        {
            return;
        }
        (self.ports).hand_overs(|it| it.requested(self.env().now()));
        // At once, since the other nodes' controllers also ask for a free disk every second.
        if self.attach_for(true).await.is_ok() {
            let (env, name) = (self.env(), self.name());
            let why = format!("{host} has no path to {holder}");
            event!(env, Info, "volumes", "{name}: took it over, since {why}");
            self.proxy.hosts().note_path((self.id(), name), host, None);
        }
    }

    /// The other node that uses the disk, if `host` has no session there. The cluster's health is
    /// told too. The list of disks cannot say, since it keeps a lost client for an hour.
    async fn holder_without(&self, host: &str) -> Option<NodeId> {
        let (mut stranded_by, disk) = (None, (self.id(), self.name()));
        if let Some(user) = self.ports.user().filter(|user| *user != self.node()) {
            let (client, action) = (self.path_client(), PathAction::HasSession(host.to_owned()));
            let answer = client.call(user, disk, action, PROBE_TIMEOUT).await;
            stranded_by = (answer == Some(PathUse::Unused)).then_some(user);
        }
        self.proxy.hosts().note_path(disk, host, stranded_by);
        stranded_by
    }

    /// The node of another port that holds the disk alone. The last list may be older than the last
    /// hand-over, so the root is asked.
    async fn holder_at_root(&self) -> Result<Option<NodeId>, BlockError> {
        let found = (self.env()).timeout(ATTACH_TIMEOUT, self.proxy.find(self.name()));
        let record = found.await.ok().and_then(Result::ok);
        let record = record.ok_or(BlockError::Unavailable)?;
        let record = record.filter(|record| !record.policy.clustered);
        let holder = record.and_then(|record| Some(record.attachments.first()?.session.node));
        Ok(holder.filter(|holder| self.is_other_port(*holder)))
    }

    /// Returns the answer of `holder`, which is [`PathUse::InUse`] for a refusal.
    async fn request_hand_over(&self, holder: NodeId) -> Option<PathUse> {
        let (client, disk) = (self.path_client(), (self.id(), self.name()));
        let (to, clients) = (self.node(), self.clients());
        let action = PathAction::HandOver { to, clients };
        client.call(holder, disk, action, HAND_OVER_TIMEOUT).await
    }

    /// Releases the disk for the node `to`, if that strands none of the hosts here.
    pub(super) async fn hand_over(self: &Arc<Self>, to: NodeId, clients: &[String]) {
        let is_safe = self.clients().iter().all(|own| clients.contains(own))
            || active(Mutant::HandOverStrandsHost);
        if !is_safe || self.is_clustered() || self.attached().is_none() {
            return;
        }
        // The request may be dropped at any time, and the release must not stop half-way.
        let this = Arc::clone(self);
        let releasing = async move { this.release_for(to).await };
        self.env().to_the_end("volume-hand-over", releasing).await;
    }

    async fn release_for(self: &Arc<Self>, to: NodeId) {
        // A request that comes now waits, and does not begin under the attachment that is ending.
        let Ok(_no_attach) = self.attaching.try_lock() else {
            return;
        };
        let (env, name) = (self.env(), self.name());
        event!(env, Info, "volumes", "{name}: handing it over to {to}");
        let until = env.now() + HAND_OVER_TIMEOUT;
        self.ports.hand_overs(|it| it.releases_until = Some(until));
        self.ports.yield_to(to, env.now());
        if let Some(disk) = self.take_attachment() {
            // A write that hangs here would otherwise keep the disk from every host.
            let detached = env.timeout(RELEASE_TIMEOUT, self.proxy.detach(&disk)).await;
            if !matches!(detached, Ok(Ok(()))) {
                self.proxy.current_session().abandon_disk(&disk).await;
            }
        }
        self.ports.yield_to(to, env.now());
        self.ports.hand_overs(|it| it.releases_until = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a node gets the disk, if it wants it at each of `seconds`.
    fn granted(hand_overs: &mut HandOvers, seconds: impl Iterator<Item = u64>) -> Vec<u64> {
        let is_granted = |second: &u64| {
            let now = Instant::default() + Duration::from_secs(*second);
            let may_request = hand_overs.may_request(now);
            hand_overs.requested(now);
            may_request
        };
        seconds.filter(is_granted).collect()
    }

    #[test]
    fn the_pause_between_hand_overs_doubles_until_a_quiet_time_has_passed() {
        let mut hand_overs = HandOvers::default();
        let expected = [0, 30, 90, 210, 450, 930, 1530, 2130];
        assert_eq!(granted(&mut hand_overs, 0..2200), expected);
        assert_eq!(granted(&mut hand_overs, 3400..3450), [3400, 3430]);
    }
}
