//! Pages, the metadata service: the root group and the shard groups.
//!
//! `root/` and `shard/` hold the state machines: pure functions of (command, state). `placement`
//! holds the placement rules, and `reconcile` plans the moves that restore them.
//! `service` and the drivers answer requests and keep the cluster's promises in time; they see a
//! group only through [`GroupReplica`]. `raft` implements it with openraft, over a `log` and a `store`;
//! `repair` looks after replicas that cannot run, and `host` starts all replicas of a node.
//! `recovery` makes a new cluster of what survives a lost majority. `import` converts the states of older releases.
//!
//! The modules are layers; ARCHITECTURE.md has their order.

mod fields;
mod raft_types;
mod read_graph;
mod reconcile;
mod replica;
mod state;
mod store;

pub mod drivers;
pub mod host;
pub mod import;
pub mod log;
pub mod placement;
pub mod raft;
pub mod recovery;
pub mod repair;
pub mod root;
pub mod service;
pub mod shard;

pub use read_graph::ReadGraph;
pub use replica::{Follower, GroupReplica, Leadership, ProposeError, Proposed, ReadJob};
pub use state::{Machine, MemoryState, Pair, StateError, Update, View};
