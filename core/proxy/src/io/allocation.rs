//! Which parts of a disk hold data, from the block map.
//!
//! Invariants: the answer obeys the rules of a read (fence first; the cache only under a lease that
//! still holds afterwards); one call does a bounded amount of work and may cover less than it was
//! asked; asking about a container that was never used does not create it.

use std::pin::pin;

use hedgerow_env::BLOCK_UNIT_BYTES;
use hedgerow_ports::AllocationExtent;
use hedgerow_protocol::{IoStage, MapTarget};

use super::DiskIo;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::pieces::pieces;

/// The range of one look-up: no larger than that of the largest read.
const LOOK_UP_BYTES_MAX: u64 = 16 << 20;
/// Look-ups and skips over unused containers in one call.
const STEPS_MAX: usize = 16;

impl DiskIo {
    /// The runs of data and holes from `offset` on.
    pub(crate) async fn allocation(
        &self,
        offset: u64,
        length: u64,
        trace: &Trace,
    ) -> Result<Vec<AllocationExtent>, IoError> {
        self.lease.check(offset, length)?;
        let _in_flight = self.lease.begin();
        let container_bytes = self.lease.record().container_bytes;
        let (mut at, end) = (offset, offset + length);
        let mut runs = Vec::new();
        for _ in 0..STEPS_MAX {
            // Many clients use only the first run, so the search ends once its end is known.
            if at == end || runs.len() > 1 {
                break;
            }
            let unused_until = self.fences.unused_until(at).min(end);
            if unused_until > at {
                append(&mut runs, unused_until - at, false);
                at = unused_until;
                continue;
            }
            let step = (LOOK_UP_BYTES_MAX - at % LOOK_UP_BYTES_MAX)
                .min(container_bytes - at % container_bytes)
                .min(end - at);
            for piece in pieces(at, step, container_bytes, container_bytes) {
                let container = self.containers.get(piece.index);
                let range = piece.first_block..piece.first_block + piece.blocks;
                self.log.before_look_up(&piece, trace).await?;

                let map = pin!(self.reader.map_of(&container, range));
                for extent in self
                    .lease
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
