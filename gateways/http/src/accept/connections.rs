//! [`Connections`]: whether a new connection is served, told that there are too many, or closed.
//!
//! Invariant: one source can take neither all connections nor all of the room for refusals.

use std::net::IpAddr;

use hedgerow_env::{Account, ClientMemory, Gate, GateLimits, Slot};

/// Connections past the limits that are being told so.
const REFUSALS: GateLimits = GateLimits {
    connections: 256,
    from_one_address: 128,
};

/// A connection that is answered.
pub struct Admission {
    /// Its place. The connection has to end when it is displaced.
    pub slot: Slot,
    /// Its memory. That of a refused connection, which lasts a moment only, is not counted.
    pub account: Account,
    /// It is only told that there are too many.
    pub is_refused: bool,
}

/// The open connections of one server.
pub struct Connections {
    memory: ClientMemory,
    connections_max: usize,
    served: Gate,
    refused: Gate,
}

impl Connections {
    /// Serves connections within `limits`, and within the node's `memory`.
    #[must_use]
    pub fn new(memory: &ClientMemory, limits: GateLimits) -> Self {
        Self {
            memory: memory.clone(),
            connections_max: limits.connections,
            served: memory.gate(limits),
            refused: Gate::new(REFUSALS),
        }
    }

    /// Whether so many connections keep their places that an idle one should not.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        let spare = self.memory.connections_max().min(self.connections_max) / 8;
        let may_be = self.memory.connections() >= 7 * spare as u64;
        may_be && self.served.room() < spare
    }

    /// Counts a new connection from the network `source`. `None` if it is to be closed at once.
    #[must_use]
    pub fn admit(&self, source: IpAddr) -> Option<Admission> {
        let (slot, account, is_refused) = match self.served.admit(source) {
            Ok(slot) => (slot, self.memory.connect(), false),
            Err(_) => {
                let slot = self.refused.admit(source).ok()?;
                (slot, self.memory.account(), true)
            }
        };
        Some(Admission {
            slot,
            account,
            is_refused,
        })
    }
}
