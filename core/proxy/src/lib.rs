//! The Storage Proxy: turns ranges of a virtual disk into blobs, map commits and reads.
//!
//! Pure cores: `lease` (until when a cache may answer), `pieces` (cutting ranges), `unit` (encoding),
//! `metacache` (which cached map entries may be used), `sequences` (names and low-water marks),
//! `range_locks` (which changes wait for which), `ack_tracker` (when the acknowledgements of several members
//! are enough), `suspects` (which copies are silently missing), `nearest` (which member is asked first),
//! `hedge` (when a read asks a second one), `pacer`, `crowding` and `merge_plan` (what is compacted when),
//! `batcher` (which writes share a blob). `dedup` finds the chunks that need not be stored.
//! Drivers: [`Proxy`] (attach, renew, detach; changes that outlast an attachment) and [`VirtualDisk`]
//! (read, write, zero). [`Volumes`] serves disks to gateways through the block port; [`Compactor`] compacts
//! detached disks and flattens clones; [`IoMetrics`] counts and times clients' requests.
//! [`Proxy::hold`] pauses a disk for a snapshot, and [`SnapshotReader`] reads one. `clustered` lets
//! several proxies hold one disk, and `loan` lets other proxies store a holder's blobs.
//!
//! Invariants: a write is acknowledged only after its map commit, or under an open range (`staging`);
//! nothing of a container is read or
//! cached before it is fenced under this attachment; a cached entry answers only while the lease
//! holds, checked after the look-up; an outcome that is unknown stays so until the shard tells it.
//! Does not: decide placements or quorums (the shard and HBlock do), or speak a client protocol.

mod ack_tracker;
mod allocation;
mod batch;
mod batcher;
mod blame;
mod budget;
mod cache;
mod change;
mod cipher;
mod clustered;
mod commit;
mod compaction;
mod compactor;
mod container;
mod crowding;
mod cursor;
mod dedup;
mod disk;
mod domains;
mod early_reply;
mod fence;
mod fetch;
mod flatten;
mod flattener;
mod gate;
mod heat;
mod hedge;
mod holder;
mod in_doubt;
mod inflight;
mod lease;
mod loan;
mod map_update;
mod merge;
mod merge_plan;
mod metacache;
mod metrics;
mod nearest;
mod pacer;
mod pack;
mod path_client;
mod pause;
mod pieces;
mod policy;
mod proxy;
mod range_locks;
mod read;
mod reclaim;
mod relocate;
mod rewrite;
mod rows;
mod sequences;
mod snapshot_reader;
mod staging;
mod suspects;
mod term;
mod unit;
mod volumes;
mod write;
mod write_piece;

#[cfg(test)]
mod tests;

pub use budget::SharedLimit;
pub use cache::{CacheAudit, ClientCacheConfig};
pub use change::{ChangeError, WriteRequest};
pub use cipher::{KeyRings, RingError, RowCipher, ask_proxies};
pub use compactor::{CompactError, Compacted, Compactor};
pub use disk::{IoError, VirtualDisk};
pub use flattener::{FlattenProgress, Flattened};
pub use gate::{Gate, NotActive, Ticket};
pub use inflight::OperationTag;
pub use lease::Lease;
pub use loan::Borrower;
pub use metacache::{CommitToken, FillToken, KnownExtent, Metacache};
pub use metrics::{DiskTotals, IoMetrics};
pub use path_client::PathClient;
pub use pieces::{Piece, pieces};
pub use proxy::{AttachError, Proxy, ProxyConfig};
pub use rows::Transacted;
pub use sequences::Sequences;
pub use snapshot_reader::{SnapshotReadError, SnapshotReader};
pub use staging::StagingStep;
pub use unit::{UnitError, decode_unit, encode_units};
pub use volumes::{Listed, MeteredRequest, Traffic, VolumeCatalog, Volumes};
pub use write::NO_SPACE_TIMEOUT;

#[expect(deprecated, reason = "former names stay exported")]
pub use write::ROOM_LIMIT;

/// The former name of [`WriteRequest`].
#[deprecated(note = "renamed to `WriteRequest`")]
pub type Change = WriteRequest;
