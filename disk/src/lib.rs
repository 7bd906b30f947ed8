//! Local storage of one pool: superblock, journal, extent store, and sorted files for Pages.
//!
//! Everything is written against the [`hedgerow_env::Disk`] seam and runs unchanged in the
//! simulator; `os` alone touches the operating system.
//!
//! Invariants: nothing is reported durable before the sync that makes it so; a failed sync is never
//! retried; damage is a typed answer, never silence and never a panic.
//! Does not: know of replication, placement or Raft.

mod admission;
mod aligned_file;
mod blob_record;
mod blocking_file;
pub mod cache;
mod cleaner;
mod codec;
pub mod descriptors;
mod direct;
mod extent;
mod file_check;
mod file_error;
mod grains;
mod incarnation;
mod index;
pub mod journal;
mod journal_place;
mod maintenance;
pub mod os;
mod progress_log;
mod ranged_read;
mod read_around;
mod replay;
mod reserve;
mod reuse;
mod room;
mod scrub;
pub mod sorted;
mod store;
mod store_config;
mod store_lookup;
mod store_open;
mod store_read;
mod structures;
pub mod superblock;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod thread_shares;
mod uncached_file;
pub mod verified;
mod verify;

pub use aligned_file::AlignedFile;
pub use extent::ExtentConfig;
pub use file_check::{Checked, Finding};
pub use file_error::FileError;
pub use incarnation::Incarnation;
pub use index::cache::Cache as MemoryCache;
pub use journal::{
    AppendError, CopyForward, DamagedRange, HeaderCopy, Journal, JournalConfig, JournalReadError,
    Position, Receipt, Record, RecoveredRecord, Stopped, StreamTag,
};
pub use journal_place::{JournalPlace, other_journals};
pub use ranged_read::HeldBlob;
pub use reserve::Reserve;
pub use room::{Others, WriteClass};
pub use store::{
    BLOB_BYTES_MAX, BLOB_HEADER_BYTES_MAX, BLOBS_PAGE_MAX, ReadError, ScrubReport, Store,
    StoreError, Usage,
};
pub use store_config::StoreConfig;
pub use store_open::Recovery;
pub use store_read::ChooseRanges;
pub use structures::{StructureCursor, StructureReport};
pub use superblock::{
    JournalGeometry, PeerKnowledge, Superblock, SuperblockContent, SuperblockError,
};

/// Bytes of a page in the files of Pages' states.
pub const PAGE_BYTES: usize = 4096;
