//! An NVMe/TCP target: each disk is a subsystem with one namespace, and each node offers a path to it.
//!
//! `pdu`, `queue`, `connect`, `auth`, `io`, `discovery` and `controller` decide, and do no I/O. `server`,
//! `connection`, `target`, `association`, `turn` and `path` drive them through `Env`.
//! docs/protocol/nvme.md has the rules that keep an abandoned write from landing after its retry.
//!
//! Does not: encrypt, or keep reservations.

mod association;
mod auth;
mod catalog;
mod command;
mod connect;
mod connection;
mod controller;
mod discovery;
mod ending;
pub mod host;
mod io;
mod path;
mod pdu;
mod queue;
mod server;
mod target;
#[cfg(test)]
mod tests;
mod turn;

pub use auth::{Secret, Secrets};
pub use catalog::{Catalog, DISCOVERY_NQN, Listing, Opened, Refusal, Subsystem, subsystem_nqn};
pub use server::NvmeServer;
