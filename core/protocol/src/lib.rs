//! Every message, command and stored envelope of Hedgerow, and the one codec that writes them.
//!
//! Invariants: this crate alone names bincode; every encoded value begins with its kind and version
//! (bincode is not self-describing); decoding is bounded and never panics.
//! Does not: decide anything, or perform I/O.

mod admin;
mod admin_reports;
mod blob;
mod cluster_state;
mod codec;
mod digest;
mod disk_name;
mod disk_options;
mod extensions;
mod garbage;
mod hblock;
mod health_report;
mod levels;
mod lifecycle;
mod log_repair;
mod node;
mod placement;
mod policy;
mod policy_change;
mod quiesce;
mod quorum;
mod replication;
mod root;
mod scrub;
mod services;
mod shard;
mod topology;
mod watch;

pub use admin::*;
pub use admin_reports::*;
pub use blob::*;
pub use cluster_state::*;
pub use codec::{CodecError, ENCODED_BYTES_MAX, Envelope, FEATURE_LEVEL, decode, encode};
pub use digest::{Digest, digest};
pub use disk_name::*;
pub use disk_options::*;
pub use extensions::*;
pub use garbage::*;
pub use hblock::*;
pub use health_report::*;
pub use levels::*;
pub use lifecycle::*;
pub use log_repair::*;
pub use node::*;
pub use placement::*;
pub use policy::*;
pub use policy_change::*;
pub use quiesce::*;
pub use quorum::Quorum;
pub use replication::*;
pub use root::*;
pub use scrub::*;
pub use services::*;
pub use shard::*;
pub use topology::*;
pub use watch::*;

#[expect(deprecated, reason = "former names stay exported")]
pub use codec::MAXIMUM_ENCODED_BYTES;
