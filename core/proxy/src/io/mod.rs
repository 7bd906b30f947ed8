//! [`DiskIo`]: the reads and changes of clients under one attachment. It decides between the write log
//! and the map.
//!
//! | file | job |
//! | --- | --- |
//! | `request` | [`WriteRequest`] |
//! | `write` | cuts a change into pieces, and sends each to the log or to a `batch` |
//! | `rewrite` | changes that first read their block |
//! | `read`, `allocation` | reads, and block status |
//! | `once`, `fill` | changes that are never redone under another attachment |
//!
//! Invariant: a change runs under a lock on its range.
//! Does not: redo a change when the attachment is lost (`proxy` does).

mod allocation;
mod batch;
mod batcher;
mod fill;
mod once;
mod read;
mod request;
mod rewrite;
mod write;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerIndex, Env};

use self::batch::WriteQueue;
pub(crate) use self::fill::Filled;
pub use self::request::WriteRequest;
pub(crate) use self::rewrite::Comparison;
use crate::container::Containers;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::log::DiskLog;
use crate::operation::InflightOperations;
use crate::pacing::Pacing;
use crate::pieces::Piece;
use crate::placement::Placer;
use crate::read::MapReader;
use crate::stack::Stack;
use crate::write::BlobWriter;

/// The I/O of one attachment.
pub(crate) struct DiskIo {
    env: Env,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    placer: Arc<Placer>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    reader: Arc<MapReader>,
    writer: Arc<BlobWriter>,
    inflight: Arc<InflightOperations>,
    log: Arc<DiskLog>,
    /// The small writes that wait for each container.
    queues: Mutex<BTreeMap<ContainerIndex, Arc<WriteQueue>>>,
}

impl DiskIo {
    pub(crate) fn new(stack: &Stack, log: Arc<DiskLog>) -> Self {
        Self {
            env: stack.transport.env().clone(),
            lease: Arc::clone(&stack.lease),
            containers: Arc::clone(&stack.containers),
            placer: Arc::clone(&stack.placer),
            fences: Arc::clone(&stack.fences),
            pacing: Arc::clone(&stack.pacing),
            reader: Arc::clone(&stack.reader),
            writer: Arc::clone(&stack.writer),
            inflight: Arc::clone(&stack.inflight),
            log,
            queues: Mutex::default(),
        }
    }

    /// A block beyond the end of its container would never be found again.
    fn assert_within_container(&self, piece: &Piece) {
        let end_bytes = u64::from(piece.block_range().end) * BLOCK_UNIT_BYTES;
        assert!(
            piece.blocks > 0 && end_bytes <= self.lease.record().container_bytes,
            "{piece:?} lies within its container"
        );
    }
}
