//! [`BlobWriter`]: stores a blob on a quorum, and commits it to the map. Clients' writes, drains and
//! moves all go this way.
//!
//! | file | job |
//! | --- | --- |
//! | `contents` | takes a blob name, builds the blob, and tells the metacache and `Pacing` how it ended |
//! | `attempt` | repeats the next two until the name is applied or void |
//! | `store`, `fan_out`, `stripe`, `reserve` | get the blob to a quorum |
//! | `commit`, `map_update` | the shard's command |
//! | `mixed`, `references`, `conditional`, `loan`, `moved` | the other kinds of write, which use the files above |
//!
//! Invariant: a name that was taken is driven to its end.
//! Does not: lock ranges, or know of the write log.

mod attempt;
mod commit;
mod conditional;
mod contents;
mod fan_out;
mod loan;
mod map_update;
mod mixed;
mod moved;
mod references;
mod reserve;
mod store;
mod stripe;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;

pub(crate) use self::attempt::Ended;
pub(crate) use self::contents::{BlobData, Contents, Prepared, concatenate};
pub use self::loan::Borrower;
pub(crate) use self::map_update::MapUpdate;
pub(crate) use self::moved::Packed;
pub(crate) use self::references::Original;
use crate::cache::DiskCache;
use crate::cipher::Keys;
use crate::dedup::Dedup;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::operation::InflightOperations;
use crate::pacing::Pacing;
use crate::placement::Placer;
use crate::transport::Transport;

/// Writes the blobs of one attachment.
pub(crate) struct BlobWriter {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    placer: Arc<Placer>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    cache: Option<Arc<DiskCache>>,
    dedup: Option<Arc<Dedup>>,
    keys: Arc<Keys>,
    inflight: Arc<InflightOperations>,
}

impl BlobWriter {
    pub(crate) fn new(
        (transport, keys): (&Arc<Transport>, &Arc<Keys>),
        (lease, inflight): (&Arc<DiskLease>, &Arc<InflightOperations>),
        placer: &Arc<Placer>,
        fences: &Arc<Fences>,
        pacing: &Arc<Pacing>,
        cache: Option<Arc<DiskCache>>,
        dedup: Option<Arc<Dedup>>,
    ) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            transport: Arc::clone(transport),
            lease: Arc::clone(lease),
            placer: Arc::clone(placer),
            fences: Arc::clone(fences),
            pacing: Arc::clone(pacing),
            cache,
            dedup,
            keys: Arc::clone(keys),
            inflight: Arc::clone(inflight),
        }
    }
}
