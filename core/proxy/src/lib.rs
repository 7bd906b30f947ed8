//! The Storage Proxy: turns ranges of a virtual disk into blobs, map commits and reads.
//!
//! | folder | job |
//! | --- | --- |
//! | `volumes` | [`Volumes`]: serves disks to gateways through the block port |
//! | `change` | a client's write or zeroing: claims its range, cuts it into pieces, and batches them |
//! | `log` | the write log of a busy disk, its overlay, drains and replay |
//! | `write` | stores one blob on a quorum and commits it to the map |
//! | `read` | looks ranges up and fetches their units; [`SnapshotReader`] |
//! | `proxy` | [`Proxy`]: the session of a process; attaches, renews the lease, detaches |
//! | `attachment` | [`VirtualDisk`]: one attachment, with its state, fences and pauses |
//! | `recovery` | seals and reads the open range that a dead holder has left |
//! | `staging` | what acknowledges writes early below feature level 17 |
//! | `compaction` | relocates, merges and flattens; [`Compactor`] does so for detached disks |
//! | `metacache`, `cache` | map entries in memory; units and pages of the map on flash |
//! | `dedup`, `cipher` | deduplication and encryption |
//! | `metrics` | [`IoMetrics`]: counts and times clients' requests |
//! | `stalls` | [`Stalls`]: what keeps failing for each disk, for the cluster's health |
//!
//! A write goes down the first four rows.
//!
//! A public `async fn` awaits a private `*_boxed` function. Otherwise rustc would compile its body and
//! drop glue again in every crate that awaits it.
//!
//! Invariants: a write is acknowledged only after its map commit, or under an open range (`staging`, `log`);
//! nothing of a container is read or
//! cached before it is fenced under this attachment; a cached entry answers only while the lease
//! holds, checked after the look-up; an outcome that is unknown stays so until the shard tells it.
//! Does not: decide placements or quorums (the shard and HBlock do), or speak a client protocol.

mod attachment;
mod cache;
mod change;
mod cipher;
mod codecs;
mod compaction;
mod dedup;
mod log;
mod metacache;
mod metrics;
mod pieces;
mod place;
mod proxy;
mod read;
mod recovery;
mod rows;
mod staging;
mod stalls;
mod unit;
mod volumes;
mod write;

#[cfg(test)]
mod tests;

pub use attachment::disk::{IoError, VirtualDisk};
pub use attachment::inflight::OperationTag;
pub use attachment::lease::Lease;
pub use attachment::standby::StandbyWriter;
pub use cache::{CacheAudit, ClientCacheConfig};
pub use change::loan::Borrower;
pub use change::{ChangeError, WriteRequest};
pub use cipher::{KeyRings, RingError, RowCipher, SecretKeys, ask_proxies};
pub use compaction::budget::SharedLimit;
pub use compaction::compactor::{CompactError, Compacted, Compactor};
pub use compaction::flattener::{FlattenProgress, Flattened};
pub use metacache::{CommitToken, FillToken, KnownExtent, Metacache};
pub use metrics::{DiskTotals, IoMetrics};
pub use pieces::{Piece, pieces};
pub use proxy::gate::{Gate, NotActive, Ticket};
pub use proxy::{AttachError, Proxy, ProxyConfig};
pub use read::snapshot_reader::{SnapshotReadError, SnapshotReader};
pub use recovery::audit::StagingStep;
pub use rows::Transacted;
pub use stalls::Stalls;
pub use unit::{UnitError, decode_unit, encode_units};
pub use volumes::path_client::PathClient;
pub use volumes::{Listed, MeteredRequest, Traffic, VolumeCatalog, Volumes};
pub use write::NO_SPACE_TIMEOUT;
pub use write::sequences::Sequences;

#[expect(deprecated, reason = "former names stay exported")]
pub use write::ROOM_LIMIT;

/// The former name of [`WriteRequest`].
#[deprecated(note = "renamed to `WriteRequest`")]
pub type Change = WriteRequest;
