//! [`PeerProbe`]: whether the machine at the other end of a stream still answers.
//!
//! A machine that loses power closes nothing, so its streams look open for a long time.

use std::time::Duration;

use crate::{BoxFuture, Instant};

/// What is known of a stream's peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerState {
    /// A packet has come from it within [`PeerState::SILENCE_MAX`].
    Alive,
    /// None has. It is being probed, and may still answer.
    Silent,
    /// None has, and the stream is closed.
    Gone,
}

impl PeerState {
    /// The shortest time after which TCP can send a keepalive probe.
    pub const SILENCE_MAX: Duration = Duration::from_secs(1);
}

/// Watches the peer of one stream. It does not keep the stream open.
pub trait PeerProbe: Send + Sync {
    /// Cheap, and does not block. It starts to probe a peer that it finds silent.
    fn state(&self) -> PeerState;

    /// Whether the peer's FIN or reset has arrived, even behind data that has not been read yet.
    fn has_closed(&self) -> bool {
        false
    }

    /// Pings the client program, since its kernel also answers for a socket that it has given up.
    /// The future resolves when the client has answered a ping that was sent at or after `since`.
    /// `None`: it has answered one already, or its protocol has no ping.
    fn echo(&self, _since: Instant) -> Option<BoxFuture<'static, ()>> {
        None
    }
}
