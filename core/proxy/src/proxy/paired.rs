//! What differs for a proxy of a pair: a short lease, which heartbeats renew, and a [`Gate`].
//!
//! Invariant: the lease is short from before the first attach, so a standby may always count on it.
//! Does not: decide who is active (`core/node/src/pair` does).

use std::time::Duration;

use hedgerow_env::BoxFuture;
use hedgerow_net::GroupError;
use hedgerow_protocol::{
    PairCommand, PairHeartbeat, ProxySession, RootCommand, RootOutcome, RootRefusal,
};

use super::Proxy;
use crate::gate::Gate;

impl Proxy {
    /// Makes it a member of a pair.
    ///
    /// # Panics
    /// If it has asked for a disk already.
    pub fn join_pair(&self, gate: Gate, lease: Duration) {
        self.0.session.shorten_lease(lease);
        self.0.gate.get_or_init(|| gate);
    }

    /// Its gate, if it is a member of a pair.
    #[must_use]
    pub fn gate(&self) -> Option<&Gate> {
        self.0.gate.get()
    }

    /// Sends a heartbeat, and takes in what the answer says of the lease.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn heartbeat(
        &self,
        beat: PairHeartbeat,
        limit: Duration,
    ) -> Result<RootOutcome, GroupError> {
        self.heartbeat_boxed(beat, limit).await
    }

    #[inline(never)]
    fn heartbeat_boxed(
        &self,
        beat: PairHeartbeat,
        limit: Duration,
    ) -> BoxFuture<'_, Result<RootOutcome, GroupError>> {
        Box::pin(async move {
            let (session, sent) = (beat.member.session, self.env().now());
            let (current, lease) = self.0.session.current();
            let lease = (current == session).then_some(lease);
            let command = RootCommand::Pair(PairCommand::Heartbeat(Box::new(beat)));
            let outcome = self.groups().root_command(command, limit).await?;
            match (&outcome, lease) {
                (RootOutcome::Pair(..), Some(lease)) => {
                    let mut lease = lease.lock().expect("no panic under this lock");
                    lease.renewed(sent, self.env().now());
                }
                (RootOutcome::Refused(RootRefusal::LeaseEnded), _) => self.0.session.end(session),
                _ => {}
            }
            Ok(outcome)
        })
    }

    /// Gives `session` up with all that it holds, so that the root may end it at once.
    pub fn abandon(&self, session: ProxySession) {
        self.0.session.end(session);
    }
}
