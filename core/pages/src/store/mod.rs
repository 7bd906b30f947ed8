//! A replica's state: its committed rows on the drive, and the changed ones in memory.
//!
//! `state_store` is the state. Its rows are in sorted runs (`runs`), or in redb (`btree/`).
//! This folder alone names redb.
//! Does not: know the log, other replicas, or what keys mean.

pub(crate) mod btree;
pub(crate) mod chunks;
pub(crate) mod health;
pub(crate) mod memory;
pub(crate) mod merging;
mod row_key;
mod rows;
pub(crate) mod runs;
pub(crate) mod staging;
pub(crate) mod state_names;
pub(crate) mod state_store;
mod views;

pub use state_names::RUNS_SUFFIX;
