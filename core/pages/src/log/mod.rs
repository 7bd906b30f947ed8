//! A replica's log in the journal, and the application of its entries to the state.
//!
//! `core` decides which records are live, `storage` and `machine` are openraft's log storage and state machine,
//! and `recovery` reads a log at the start. What is durable when: `docs/protocol/raft.md`.
//! Does not: talk to other replicas.

pub(crate) mod archive;
pub(crate) mod copy_forward;
pub(crate) mod core;
pub(crate) mod counters;
pub(crate) mod durability_audit;
pub(crate) mod machine;
pub(crate) mod record;
pub(crate) mod recovery;
mod refill;
mod replay;
pub(crate) mod spool;
pub(crate) mod steps;
pub(crate) mod storage;

pub use durability_audit::{Promises, ReplicaLife};
pub use steps::{Promotion, SeenEntry, SnapshotInstall, Steps};
