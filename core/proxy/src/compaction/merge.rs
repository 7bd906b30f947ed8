//! Merging: rewrites ranges that lie in many small pieces as large blobs, in address order.
//!
//! Invariants: a merge is a relocation, and changes no contents; it gives way to the removal of garbage,
//! keeps to the operator's limit, and stops while a store of its container is nearly full; a group of
//! which a part cannot be read is not written at all, so damage causes no rewriting.
//! Does not: choose ranges (the shard does).

use std::sync::Arc;

use futures_util::future::join;
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId, LayerId, Phase, Sequence};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{MapView, ShardReply, ShardRequest, Version};

use super::Mover;
use super::pack::pack;
use super::readable::unread_blobs;
use crate::container::Container;
use crate::error::IoError;
use crate::pacing::{GENTLE_PAUSE_MAX, GENTLE_PAUSE_MIN, MergeStep};
use crate::stalls::Job;
use crate::write::MapUpdate;

/// How a step ended.
pub(crate) enum Merged {
    /// The pass goes on at `next`, if anywhere.
    Done {
        next: Option<u32>,
        bytes: u64,
    },
    /// Some unit of the group could not be read.
    Unreadable {
        next: Option<u32>,
    },
    NoRoom,
    Failed,
}

pub(crate) fn scattered_request(
    container: ContainerId,
    layer: LayerId,
    step: MergeStep,
) -> ShardRequest {
    ShardRequest::Scattered {
        container,
        layer,
        first_block: step.first_block,
        young_from: step.young_from,
    }
}

/// Nothing is merged from this fill level on: the rest is for clients. Stores free every grain that a
/// step has moved, so a merge takes room only for a moment.
const MERGE_PERCENT_MAX: u8 = 97;

/// Whether the stores of the blobs in `listed` have room for a merge.
pub(crate) fn has_room(groups: &GroupClient, listed: &MapView) -> bool {
    let state = groups.directory().view().state;
    let members = listed
        .placements
        .iter()
        .flat_map(|(_, placement)| placement.writable());
    members
        .filter_map(|it| state.store(it.store))
        .all(|it| it.used_percent < MERGE_PERCENT_MAX)
}

impl Mover {
    /// Merges the containers of an attached disk until compaction stops.
    pub(super) async fn keep_merging(&self) -> Result<(), IoError> {
        let (pacing, budget) = (&self.pacing, &self.budget);
        // The replay of a former holder's write log needs the versions as that holder has left them.
        self.lease.state().wait_settled().await?;
        // A merge gives a block its neighbour's version. On a clustered disk that could outrank another
        // holder's write, and `recover` could not tell the merge from a write.
        while !pacing.is_stopped() && !self.lease.policy().clustered {
            if pacing.is_behind(self.env.now()) {
                self.env.sleep(GENTLE_PAUSE_MIN).await;
                continue;
            }
            let Some((container, step)) = self.plan_merge() else {
                self.env.sleep(GENTLE_PAUSE_MAX).await;
                continue;
            };
            let slot = budget.merge_slot().await;
            let (index, began) = (container.id.index, self.env.now());
            let merged = self.merge(&container, step).await?;
            drop(slot);
            let now = self.env.now();
            let load = (self.lease.requests(), !self.lease.state().is_idle());
            let pause = pacing.with_merges(|plan| {
                match merged {
                    Merged::Done { next, .. } => plan.advance(index, next),
                    Merged::Unreadable { next } => {
                        plan.skip(index);
                        plan.advance(index, next);
                    }
                    Merged::NoRoom | Merged::Failed => plan.postpone(index, now),
                }
                plan.pause(now, now.since(began), load)
            });
            if let Merged::Done { next: None, .. } | Merged::Unreadable { next: None } = merged {
                pacing.with_merges(|plan| plan.end_pass(index, now));
                self.lease.note_pass_ended(&container, Job::Merge);
            }
            let bytes = match merged {
                Merged::Done { bytes, .. } => bytes,
                _ => 0,
            };
            pacing.note_merge(index, bytes);
            join(self.env.sleep(pause), budget.pay(2 * bytes)).await;
        }
        Ok(())
    }

    fn plan_merge(&self) -> Option<(Arc<Container>, MergeStep)> {
        let (now, writer) = (self.env.now(), self.lease.writer());
        let known = self.containers.known();
        let unsettled = |index| {
            let at = known.binary_search_by_key(&index, |one| one.id.index).ok();
            let below = at.map(|at| known[at].with(|state| state.mergeable_below()));
            let sequence = below.unwrap_or(Sequence(0));
            Version { writer, sequence }
        };
        let (index, step) = self.pacing.with_merges(|plan| {
            known.iter().for_each(|one| plan.know(one.id.index));
            plan.next(now, unsettled)
        })?;
        Some((self.containers.get(index), step))
    }

    /// Merges the next group, if the shard finds one in its next page.
    pub(crate) async fn merge(
        &self,
        container: &Container,
        step: MergeStep,
    ) -> Result<Merged, IoError> {
        self.fences.ensure_readable(container).await?;
        let request = scattered_request(container.id, self.lease.layer(), step);
        let reply = self.ask_for_moves(container, request).await?;
        let Some(ShardReply::Sparse { view, next }) = reply else {
            self.lease.refresh_directory().await;
            return Ok(Merged::Failed);
        };
        let extents = self.extents_to_move(container, &view)?;
        if extents.is_empty() {
            return Ok(Merged::Done { next, bytes: 0 });
        }
        if !has_room(&self.groups, &view) {
            return Ok(Merged::NoRoom);
        }
        let _phase = self.env.phase(Phase::Relocation);
        let Some(units) = self.fetch_readable(container, &extents).await else {
            return Ok(Merged::Failed);
        };
        let unread = unread_blobs(&extents, &units);
        if !unread.is_empty() {
            self.lease.note_skipped(container, Job::Merge, &unread);
            return Ok(Merged::Unreadable { next });
        }
        let (packed, moves) = pack(&extents, &units, self.writer.format());
        drop(units);
        let blocks: u32 = extents.iter().map(|extent| extent.blocks).sum();
        let bytes = u64::from(blocks) * BLOCK_UNIT_BYTES;
        let moved = self
            .writer
            .move_to_new(container, packed, MapUpdate::Merge(moves));
        let done = Merged::Done { next, bytes };
        Ok(moved.await?.map_or(Merged::Failed, |_| done))
    }
}
