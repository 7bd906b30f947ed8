//! HBlock, the data service: stores and replicates blobs, catches up, repairs, scrubs.
//!
//! Invariants (docs/protocol/hblock.md has them in full): a write is answered only when W members,
//! of two domains where the policy asks for them, hold it durably under its epoch; a member answers
//! under an epoch or generation only after it made that durable; bytes are stored and returned only
//! when every unit has its digest; only what a shard calls collected or retired is deleted.
//!
//! Layout: `member`, `write`, `feed`, `repair_queue`, `ranges`, `budget`, `throttle`, `sources`,
//! `claims`, `recent_writes`, `scrub_job` and `verify` are pure cores; `local`, `coordinate`, `service`, `pull`,
//! `catch_up`, `excerpts`, `fetch`, `background`, `repair`, `salvage`, `seal`, `sweep`, `scrub` and `scrub_now` are drivers over the
//! `ports`; `adapters` binds the ports to the disk, RPC and the shards.
//!
//! Does not: place containers, commit maps, or decide what is free (the shards do).

mod adapters;
mod background;
mod budget;
mod catch_up;
mod claims;
mod config;
mod context;
mod coordinate;
mod damaged_logs;
mod doubt;
mod dropping;
mod durability_audit;
mod excerpts;
mod feed;
mod fetch;
mod findings;
mod fragments;
mod hblock;
mod holdings;
mod local;
mod member;
mod pace;
mod ports;
mod pull;
mod ranges;
mod read_many;
mod recent_writes;
mod repair;
mod repair_queue;
mod salvage;
mod scrub;
mod scrub_job;
mod scrub_now;
mod seal;
mod service;
mod sources;
mod sweep;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod throttle;
mod unswept;
mod verify;
mod write;

pub use adapters::{DiskStore, ReadCache};
pub use background::Background;
pub use budget::Budget;
pub use config::HBlockConfig;
pub use durability_audit::StorePromises;
pub use feed::{Attempt, Expected, Feed, FeedConfig, LISTED_MAX, PULL_LIMIT, UNKNOWN_LIMIT};
pub use hblock::{HBlock, HBlockError, StoreStatus};
pub use member::{
    COLLECTED_WRITERS_MAX, CONTAINERS_MAX, ContainerRecord, Finished, Member, PENDING_MAX,
    RecordVersion, Role, StoreDecision,
};
pub use ports::{
    BlobStore, ControlKey, Destination, MemberFault, Members, ScrubStretch, ShardFault, Shards,
    StoreFault, StoreUsage,
};
pub use pull::FeedRecord;
pub use ranges::{RANGES_MAX, SequenceRanges};
pub use repair_queue::{QUEUED_REPAIRS_MAX, RepairCounters, RepairQueue};
pub use verify::{BlobFault, UNITS_MAX, verify_blob, verify_units};
pub use write::{Acknowledgements, TARGETS_MAX, TargetOutcome, Verdict};
