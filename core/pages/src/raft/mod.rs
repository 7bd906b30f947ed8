//! openraft over Env, RPC, the journal and redb. This folder alone names openraft and redb.
//!
//! [`PagesHost`] runs every replica of a node. A replica is openraft's core with a log in the
//! journal (`log`), a state in sorted runs or redb (`store`), a network over RPC (`network`) and a runtime over
//! Env (`runtime`). What is durable when: `docs/protocol/raft.md`.

mod archive;
mod backend;
mod btree;
mod changes;
mod channels;
mod compaction;
mod conversion;
mod copy_forward;
mod counters;
mod describe;
pub(crate) mod draft;
pub(crate) mod dump;
mod durability_audit;
mod engine;
mod failover;
mod host;
mod host_config;
mod initialize;
mod log;
mod log_core;
mod log_record;
mod log_repair;
mod log_repair_core;
mod machine;
mod memory;
mod network;
mod peers;
mod quiesce;
mod recovery;
mod registry;
mod replica;
mod reserve;
mod retire;
mod row_key;
mod rows;
mod runs;
mod runtime;
mod salvage;
mod scrub;
mod serve;
mod spool;
mod staging;
mod state_files;
mod state_names;
mod state_repair;
mod state_scrub;
mod state_source;
mod status;
mod steps;
mod store;
mod supersede;
mod timing;
mod transfer;
mod types;
mod views;
mod watch;

pub use describe::describe;
pub use draft::StateFiles;
pub use dump::Dump;
pub use durability_audit::{Promises, ReplicaLife};
pub use host::PagesHost;
pub use host_config::{DamagedReplica, HostConfig, HostError, Machines};
pub use network::Addresses;
pub use reserve::RESERVE_NAME;
pub use salvage::Salvage;
pub use state_names::RUNS_SUFFIX;
pub use state_repair::Voters;
pub use steps::{Promotion, SeenEntry, SnapshotInstall, Steps};
pub use supersede::{remove_former_states, supersede};
pub use timing::RaftTiming;

#[cfg(test)]
mod tests;
