//! What a write asks of the index: which of its chunks earlier blobs have, and pins on those blobs.
//!
//! Invariant: a write that is cancelled, or has lost its attachment, waits for no shard here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::select;
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName};
use hedgerow_protocol::{IoStage, Located, ManifestChunk};

use super::Dedup;
use super::chunks::{Chunks, bytes_of};
use super::layout::{ExtentSource, Layout};
use super::matches::Matches;
use super::pin::Pins;
use crate::operation::Operation;

/// What the index knows of a write.
pub(crate) enum Searched {
    /// It has no duplicates. Its first unit ends after `head_bytes`, so that no chunk spans two.
    Unique {
        head_bytes: usize,
        chunks: Vec<ManifestChunk>,
    },
    Mixed(Box<Mixed>),
}

/// A write of which some chunks need not be stored.
pub(crate) struct Mixed {
    data: Bytes,
    matches: Matches,
}

impl Mixed {
    /// Its blocks.
    pub(crate) fn range(&self) -> Range<u32> {
        self.matches.chunks.range.clone()
    }

    /// The bytes that its own blob holds under `layout`.
    pub(crate) fn own_bytes(&self, layout: &Layout) -> Bytes {
        layout.gather(self.matches.chunks.range.start, &self.data)
    }
}

impl Dedup {
    /// Whether some of `data`, which is written to `range`, may become a hole.
    pub(crate) fn may_leave_holes(&self, range: &Range<u32>, data: &[u8]) -> bool {
        self.hole_bytes.is_some() && super::chunks::has_zeros(range, data)
    }

    /// Fingerprints `data`, which is written to `range`, and looks for its duplicates.
    pub(crate) async fn find_duplicates(
        self: &Arc<Self>,
        key: &[u8; 32],
        (range, data): (Range<u32>, &Bytes),
        operation: &Operation,
    ) -> Searched {
        let mut matches = Matches::new(Chunks::of(key, range, data, self.hole_bytes));
        let (hooks, is_probe) = self.search(&mut matches);
        if !hooks.is_empty() {
            let _wait = operation.trace.wait(IoStage::Lookup, || None);
            let look_up = self.look_up(&mut matches, hooks, is_probe);
            self.unless_ended(operation, look_up).await;
        }
        if matches.saves() {
            let data = data.clone();
            return Searched::Mixed(Box::new(Mixed { data, matches }));
        }
        self.pool.counters.stored_bytes.add(data.len() as u64);
        Searched::Unique {
            head_bytes: bytes_of(matches.chunks.short_unit_blocks()),
            chunks: matches.chunks.stored_whole(),
        }
    }

    /// Lays the write out around the sources that could be pinned, and returns where those are.
    pub(crate) async fn pin_sources(
        self: &Arc<Self>,
        by: BlobName,
        mixed: &Mixed,
        operation: &Operation,
    ) -> (Layout, Located) {
        let _wait = operation.trace.wait(IoStage::Commit, || None);
        let mut matches = mixed.matches.clone();
        let mut pins = Pins {
            by,
            copies: self.lease.policy().replication_factor,
            granted: BTreeMap::new(),
            located: Located::default(),
        };
        self.unless_ended(operation, self.pin(&mut matches, &mut pins))
            .await;
        matches.keep_granted(&pins.granted);
        (Layout::of(&matches), pins.located)
    }

    /// Counts an applied write. Returns the bytes that it has stored, and those that it has saved.
    pub(crate) fn count_applied(&self, layout: &Layout) -> (u64, u64) {
        let bytes = |blocks: u32| u64::from(blocks) * BLOCK_UNIT_BYTES;
        let (mut own, mut referenced, mut zero) = (0, 0, 0);
        for extent in &layout.extents {
            *match extent.place {
                ExtentSource::Own(_) => &mut own,
                ExtentSource::Earlier(..) => &mut referenced,
                ExtentSource::Hole => &mut zero,
            } += bytes(extent.blocks);
        }
        let (counters, stored) = (&self.pool.counters, bytes(layout.stored_blocks()));
        counters.stored_bytes.add(stored);
        counters.repeated_bytes.add(own - stored);
        counters.referenced_bytes.add(referenced);
        counters.zero_bytes.add(zero);
        (stored, own - stored + referenced + zero)
    }

    /// Runs `work` until it ends, `operation` is cancelled or the attachment is lost.
    async fn unless_ended(&self, operation: &Operation, work: impl Future<Output = ()>) {
        let (cancelled, lost) = (pin!(operation.cancelled()), pin!(self.lease.wait_lost()));
        select(select(cancelled, lost), pin!(work)).await;
    }
}
