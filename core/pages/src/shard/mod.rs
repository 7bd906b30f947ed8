//! A shard group's state machine and the questions to it.
//!
//! `machine` takes one log entry apart; `place`, `fence`, `commit`, `relocate`, `merge`, `staging`,
//! `blobs` and `drop` hold one family of commands each, `attempt` what commits and relocations share; `split` and
//! `moving` make two shards of one; `query` answers;
//! `work` finds what the leader's driver has to propose, `survey` reads containers for the
//! reconciler, and `forget` clears what a removed store leaves behind. `garbage` finds what
//! is to be compacted, `history` keeps what snapshots see, `partition` holds a disk's rows, and `dedup`
//! what disks share. `counting` keeps the rows of blobs, with the counts of their `grains`,
//! and `counters` the sums over all rows. `damage` finds data without a copy, `loss` marks it, and
//! `recovery` repairs a state that has survived a lost majority.
//!
//! Invariants: docs/protocol/pages.md. Every command is a pure function of (command, state).
//! Does not: know of time, nodes' liveness, Raft or the network.

mod apply;
mod attempt;
mod blobs;
mod change_log;
pub(crate) mod coding;
mod commit;
mod condition;
pub(crate) mod copies;
pub(crate) mod counters;
mod counting;
pub(crate) mod damage;
pub mod dedup;
mod drop;
pub(crate) mod feeds;
mod fence;
pub(crate) mod forget;
pub mod garbage;
mod grain_audit;
mod grains;
pub mod history;
pub mod inspect;
mod join;
mod keys;
pub(crate) mod loss;
mod lost_blocks;
mod machine;
mod map;
mod marks;
pub mod merge;
pub mod moving;
pub mod partition;
mod place;
pub mod query;
pub(crate) mod recovery;
mod relocate;
mod rows;
pub mod split;
mod staging;
pub(crate) mod survey;
mod tables;
pub mod usage;
pub mod work;

pub use machine::{ShardApplied, ShardMachine};

#[cfg(test)]
mod tests;
