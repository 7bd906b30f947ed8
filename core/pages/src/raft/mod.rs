//! Running replicas: openraft's core over a log, a state and RPC.
//!
//! `replica` is one replica, `network` and `serve` carry its messages, and `host` holds all that run on a node.
//! Does not: repair a replica that cannot run (`repair` does).

mod describe;
mod failover;
pub(crate) mod host;
pub(crate) mod host_config;
mod network;
mod peers;
pub(crate) mod quiesce;
pub(crate) mod registry;
pub(crate) mod replica;
pub(crate) mod serve;
pub(crate) mod state_files;
mod timing;
mod transfer;

pub use describe::describe;
pub use host_config::{DamagedReplica, HostConfig, HostError, Machines};
pub use network::Addresses;
pub use timing::RaftTiming;
