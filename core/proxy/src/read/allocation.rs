//! Which parts of a disk hold data, from the block map.
//!
//! Invariants: the answer obeys the rules of a read (fence first; the cache only under a lease that
//! still holds afterwards); one call does a bounded amount of work and may cover less than it was
//! asked; asking about a container that was never used does not create it.

use std::ops::Range;
use std::pin::pin;

use hedgerow_env::{BLOCK_UNIT_BYTES, BoxFuture};
use hedgerow_ports::AllocationExtent;
use hedgerow_protocol::{IoStage, MapTarget};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, BACKOFF, IoError, READ_TIMEOUT, VirtualDisk};
use crate::metacache::KnownExtent;
use crate::metrics::Trace;
use crate::pieces::pieces;

/// The range of one look-up: no larger than that of the largest read.
const LOOK_UP_BYTES_MAX: u64 = 16 << 20;
/// Look-ups and skips over unused containers in one call.
const STEPS_MAX: usize = 16;

impl VirtualDisk {
    /// The runs of data and holes from `offset` on. They cover at least one block of a range that
    /// is not empty, and may end before the range does.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn allocation(
        &self,
        offset: u64,
        length: u64,
    ) -> Result<Vec<AllocationExtent>, IoError> {
        self.allocation_boxed(offset, length).await
    }

    #[inline(never)]
    fn allocation_boxed(
        &self,
        offset: u64,
        length: u64,
    ) -> BoxFuture<'_, Result<Vec<AllocationExtent>, IoError>> {
        Box::pin(async move {
            self.allocation_traced(offset, length, &Trace::default())
                .await
        })
    }

    pub(crate) async fn allocation_traced(
        &self,
        offset: u64,
        length: u64,
        trace: &Trace,
    ) -> Result<Vec<AllocationExtent>, IoError> {
        self.check(offset, length)?;
        let _under_way = self.0.begin();
        let container_bytes = self.0.record.container_bytes;
        let (mut at, end) = (offset, offset + length);
        let mut runs = Vec::new();
        for _ in 0..STEPS_MAX {
            // Many clients use only the first run, so the search ends once its end is known.
            if at == end || runs.len() > 1 {
                break;
            }
            let unused_until = self.0.unused_until(at).min(end);
            if unused_until > at {
                append(&mut runs, unused_until - at, false);
                at = unused_until;
                continue;
            }
            let step = (LOOK_UP_BYTES_MAX - at % LOOK_UP_BYTES_MAX)
                .min(container_bytes - at % container_bytes)
                .min(end - at);
            for piece in pieces(at, step, container_bytes, container_bytes) {
                let container = self.0.container(piece.index);
                let range = piece.first_block..piece.first_block + piece.blocks;
                self.0.log.before_look_up(&self.0, &piece, trace).await?;
                self.0.wait_for_commits(&container, &range, trace).await?;
                let map = pin!(self.0.map_of(&container, range));
                for extent in self
                    .0
                    .at_shard(trace, IoStage::Lookup, &container, map)
                    .await?
                {
                    let allocated = matches!(extent.target, MapTarget::Data { .. });
                    let length_bytes = u64::from(extent.blocks) * BLOCK_UNIT_BYTES;
                    append(&mut runs, length_bytes, allocated);
                }
            }
            at += step;
        }
        Ok(runs)
    }
}

impl Attachment {
    /// The map of `range`, without gaps, as of some moment during the call.
    pub(crate) async fn map_of(
        &self,
        container: &Container,
        range: Range<u32>,
    ) -> Result<Vec<KnownExtent>, IoError> {
        let give_up = self.env.now() + READ_TIMEOUT;
        let mut backoff = BACKOFF;
        loop {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            self.ensure_readable(container).await?;
            let cached = container.with(|state| state.cache.look_up(&range));
            if let Some(extents) = cached.filter(|_| self.caches_map() && self.lease_holds()) {
                return Ok(extents);
            }
            if let Some(extents) = self.look_up(container, range.clone()).await? {
                return Ok(extents);
            }
            if self.env.now() >= give_up {
                return Err(IoError::Unavailable(self.silent_shard(container)));
            }
            self.pause(&mut backoff, None).await;
        }
    }
}

/// Adds a run, joined with the one before if both are data or both are holes.
fn append(runs: &mut Vec<AllocationExtent>, length_bytes: u64, allocated: bool) {
    match runs.last_mut() {
        Some(last) if last.allocated == allocated => last.length_bytes += length_bytes,
        _ => runs.push(AllocationExtent {
            length_bytes,
            allocated,
        }),
    }
}
