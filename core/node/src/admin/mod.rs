//! Operators' requests: any node answers them, by asking the groups and the other nodes.
//!
//! Each folder is one layer: a type with private fields, which holds the layers below it.
//! ARCHITECTURE.md lists them from `cluster` at the bottom to `service` at the top.
//!
//! Invariant: a layer imports and calls only layers below it.

mod access;
mod backups;
mod buckets;
mod cluster;
mod damage;
mod disks;
mod guards;
mod health;
mod holders;
mod kms;
mod lookup;
mod mirrors;
mod nodes;
pub(crate) mod peers;
pub(crate) mod pki;
mod secrets;
mod service;
mod snapshots;
mod survey;
mod tasks;
mod tenancy;
mod trash;

#[cfg(test)]
pub(crate) use self::cluster::ClusterClient;
pub(crate) use self::kms::answer_call;
pub(crate) use self::nodes::Nodes;
pub(crate) use self::service::{
    AdminEndpoint, AdminParts, AdminService, AdminState, PeerEndpoint, Scheduler,
};
pub(crate) use self::tasks::ScrubRequests;
