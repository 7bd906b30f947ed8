//! Pages, the metadata service: the root group and the shard groups.
//!
//! `root/` and `shard/` hold the state machines: pure functions of (command, state). `placement`
//! holds the placement rules, and `reconcile` plans the moves that restore them.
//! `service` and the drivers answer requests and keep the cluster's promises in time; they see a
//! group only through [`GroupReplica`]. `raft/` alone names openraft and redb, and implements
//! [`GroupReplica`]. `recovery` makes a new cluster of what survives a lost majority.

mod fields;
mod read_graph;
mod reconcile;
mod replica;
mod state;

pub mod drivers;
pub mod placement;
pub mod raft;
pub mod recovery;
pub mod root;
pub mod service;
pub mod shard;

pub use read_graph::ReadGraph;
pub use replica::{Follower, GroupReplica, Leadership, ProposeError, Proposed, ReadJob};
pub use state::{Machine, MemoryState, Pair, StateError, Update, View};
