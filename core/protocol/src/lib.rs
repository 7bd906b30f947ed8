//! Every message, command and stored envelope of Hedgerow, and the one codec that writes them.
//!
//! Invariants: this crate alone names bincode; every encoded value begins with its kind and version
//! (bincode is not self-describing); decoding is bounded and never panics.
//! Does not: decide anything, or perform I/O.

mod access;
mod admin;
mod admin_reports;
mod alerts;
mod audit;
mod backup;
mod blob;
mod cluster_state;
mod codec;
mod digest;
mod disk_access;
mod disk_name;
mod disk_options;
mod extensions;
mod garbage;
mod hblock;
mod health_report;
mod idempotency;
mod levels;
mod lifecycle;
mod log_repair;
mod metrics;
mod node;
mod objects;
mod pki;
mod placement;
mod policy;
mod policy_change;
mod principal;
mod quiesce;
mod quorum;
mod records;
mod replication;
mod root;
mod rows;
mod scrub;
mod security;
mod services;
mod shard;
mod snapshots;
mod tasks;
mod tenancy;
mod topology;
mod watch;

pub use access::*;
pub use admin::*;
pub use admin_reports::*;
pub use alerts::*;
pub use audit::*;
pub use backup::*;
pub use blob::*;
pub use cluster_state::*;
pub use codec::{CodecError, ENCODED_BYTES_MAX, Envelope, FEATURE_LEVEL, decode, encode};
pub use digest::{Digest, digest};
pub use disk_access::*;
pub use disk_name::*;
pub use disk_options::*;
pub use extensions::*;
pub use garbage::*;
pub use hblock::*;
pub use health_report::*;
pub use idempotency::*;
pub use levels::*;
pub use lifecycle::*;
pub use log_repair::*;
pub use metrics::*;
pub use node::*;
pub use objects::*;
pub use pki::*;
pub use placement::*;
pub use policy::*;
pub use policy_change::*;
pub use principal::*;
pub use quiesce::*;
pub use quorum::Quorum;
pub use records::*;
pub use replication::*;
pub use root::*;
pub use rows::*;
pub use scrub::*;
pub use security::*;
pub use services::*;
pub use shard::*;
pub use snapshots::*;
pub use tasks::*;
pub use tenancy::*;
pub use topology::*;
pub use watch::*;

#[expect(deprecated, reason = "former names stay exported")]
pub use codec::MAXIMUM_ENCODED_BYTES;
