//! The Storage Proxy: turns ranges of a virtual disk into blobs, map commits and reads.
//!
//! The modules are layers, declared below from the bottom to the top. Each uses only those before it,
//! and `cargo xtask tidy` checks that. ARCHITECTURE.md shows them, with the way of a write and a read.
//!
//! A public `async fn` awaits a private `*_boxed` function. Otherwise rustc would compile its body and
//! drop glue again in every crate that awaits it.
//!
//! Invariants: a write is acknowledged only after its map commit, or from the write log;
//! nothing of a container is read or
//! cached before it is fenced under this attachment; a cached entry answers only while the lease
//! holds, checked after the look-up; an outcome that is unknown stays so until the shard tells it.
//! Does not: decide placements or quorums (the shard and HBlock do), or speak a client protocol.

// No state of an attachment.
mod error;

mod timeouts;

mod pieces;

mod place;

mod blob;

mod codecs;

mod unit;

mod metrics;

mod qos;

mod stalls;

mod gate;

mod cipher;

// What the layers of a grant share.
mod operation;

mod container;

mod transport;

// The layers of every grant.
mod lease;

mod placement;

mod recovery;

mod cache;

mod fence;

mod pacing;

mod dedup;

mod read;

mod write;

mod stack;

// The layers that build on those.
mod rows;

mod compaction;

mod log;

mod io;

mod attachment;

// One of each for a process.
mod compactor;

mod session;

mod proxy;

mod volumes;

#[cfg(test)]
mod tests;

pub use attachment::VirtualDisk;
pub use cache::ClientCacheConfig;
pub use cipher::{KeyRings, RingError, RowCipher, SecretKeys, ask_proxies};
pub use compaction::SharedLimit;
pub use compactor::{Compacted, Compactor, FlattenProgress, Flattened};
pub use container::{CommitToken, FillToken, KnownExtent, Metacache, Sequences};
pub use error::{AttachError, ChangeError, CompactError, IoError};
pub use gate::{Gate, NotActive, Ticket};
pub use hedgerow_ports::OperationTag;
pub use io::WriteRequest;
pub use lease::Lease;
pub use metrics::{DiskTotals, GatewayMeter, IoMetrics};
pub use pieces::{Piece, pieces};
pub use proxy::{Proxy, StandbyWriter};
pub use qos::{DiskTerms, TenantMeter, Tenants};
pub use read::{CacheAudit, SnapshotReadError, SnapshotReader};
pub use recovery::StagingStep;
pub use rows::Transacted;
pub use session::ProxyConfig;
pub use stalls::Stalls;
pub use timeouts::NO_SPACE_TIMEOUT;
pub use unit::{UnitError, decode_unit, encode_units};
pub use volumes::path_client::PathClient;
pub use volumes::{
    ExclusionReader, Listed, MeteredRequest, NOBODY, Traffic, VolumeCatalog, Volumes,
};
pub use write::Borrower;
