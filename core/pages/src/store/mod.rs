//! A replica's state: its committed rows on the drive, and the changed ones in memory.
//!
//! `state_store` is the state. Its rows are in sorted runs (`runs`).
//! Does not: know the log, other replicas, or what keys mean.

pub(crate) mod changes;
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
