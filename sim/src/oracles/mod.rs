//! What must hold, one file each. Each answers a [`Failure`](crate::scenario::Failure) that says
//! what was seen. None knows of a plan; some ask the cluster which disks may be damaged, and expect less of those.

pub(crate) mod anomaly;
pub mod answers;
pub mod blobs;
pub(crate) mod caches;
pub(crate) mod census;
pub(crate) mod coding;
pub mod commits;
pub mod copies;
pub(crate) mod counted;
pub mod damage;
pub(crate) mod drains;
pub mod durability_audit;
pub mod electorates;
pub(crate) mod events;
pub(crate) mod fragments;
pub mod garbage;
pub(crate) mod history;
pub(crate) mod images;
pub mod invariants;
pub(crate) mod keys;
pub mod leaders;
pub mod leases;
pub mod linearizability;
pub mod logs;
pub mod losses;
pub(crate) mod map;
pub mod members;
pub(crate) mod new_disk;
pub mod openings;
pub(crate) mod place;
pub mod placement;
pub(crate) mod plaintext;
pub(crate) mod ranges;
pub(crate) mod references;
pub(crate) mod registers;
pub mod replicas;
pub(crate) mod replication;
pub(crate) mod report;
pub(crate) mod retirements;
pub mod shards;
pub(crate) mod sites;
pub(crate) mod staging;
pub(crate) mod stripes;
pub(crate) mod stuck;
pub mod takeover;
mod ticks;
pub(crate) mod tiers;
pub(crate) mod trees;
pub(crate) mod voters;

/// The former name of [`durability_audit`].
#[deprecated(note = "renamed to `durability_audit`")]
pub use durability_audit as promises;
