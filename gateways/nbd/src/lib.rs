//! An NBD server over the block port. `docs/protocol/nbd.md` describes what clients see.
//!
//! Pure: `wire` (the codec), `handshake` (options), `transmission` (checks and replies), `steps`
//! (byte ranges to block operations). Drivers: `server`, `connection`, `execute`, `order`.
//! Quoted section names refer to `doc/proto.md` of the NetworkBlockDevice project.
//!
//! Invariants: a successful reply to a write means that it is durable; a write whose outcome is
//! unknown gets no reply; nothing that a client sends affects more than its own connection.
//! Does not: authenticate or encrypt.

pub mod client;
mod connection;
mod ending;
mod execute;
mod handshake;
mod input;
mod order;
mod server;
mod steps;
#[cfg(test)]
mod tests;
mod transmission;
mod wire;

pub use server::{CONNECTIONS_MAX, NbdServer, ServerError};
pub use wire::{Errno, PAYLOAD_BYTES_MAX};
