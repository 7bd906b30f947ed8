//! The root group's state machine and the questions to it.
//!
//! `machine` takes one log entry apart; `cluster`, `lifecycle`, `settings`, `disks`, `options`,
//! `clients`, `leases`, `snapshots`, `buckets`, `shares`, `split`, `tenancy`, `trash` and `usage`
//! hold one family of commands each; `query` answers.
//!
//! Invariants: docs/protocol/pages.md. Every command is a pure function of (command, state).
//! Does not: know of time, Raft or the network; hold the authority over placements.

pub mod absence;
mod audit;
mod buckets;
mod clients;
mod cluster;
mod disks;
mod domains;
mod erasure;
mod guards;
mod key_rings;
mod keys;
mod leases;
mod lifecycle;
mod list_changes;
mod listing;
mod machine;
mod mirrors;
mod options;
mod pairs;
mod paths;
mod policy;
pub mod query;
mod records;
pub(crate) mod recovery;
mod rename;
mod settings;
mod shares;
mod sites;
pub(crate) mod snapshots;
mod sole_holder;
pub(crate) mod split;
mod status;
pub mod stop_check;
pub(crate) mod suspension;
mod tables;
mod tenancy;
mod trash;
mod usage;
pub(crate) mod verdicts;

pub use buckets::has_buckets;
pub use disks::{CONTAINER_BYTES, DESCRIPTION_BYTES_MAX};
pub use listing::DISKS_MAX;
pub use machine::RootMachine;
pub use policy::check_policy_change;
pub use shares::has_shares;
pub use snapshots::{flattens, scheduled_name};
pub use trash::choose_purges;

#[cfg(test)]
mod tests;
