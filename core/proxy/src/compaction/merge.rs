//! Merging: rewrites ranges that lie in many small pieces as large blobs, in address order.
//!
//! Invariants: a merge is a relocation, and changes no contents; it gives way to the removal of garbage,
//! keeps to the operator's limit, and stops while a store of its container is nearly full; a group of
//! which a part cannot be read is not written at all, so damage causes no rewriting.
//! Does not: choose ranges (the shard does), or run below feature level 7.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join;
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId, Env, LayerId, Phase, Sequence, WriterId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    LEVEL_COMPRESSED_GRAINS, LEVEL_STAGING, MapView, RootAnswer, RootQuery, ShardReply,
    ShardRequest, SnapshotAnswer, SnapshotQuery, Version,
};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::compaction::budget::Budget;
use crate::compaction::compactor::{CompactError, Compactor, STEP_TIMEOUT, interrupted};
use crate::compaction::merge_plan::{GENTLE_PAUSE_MAX, GENTLE_PAUSE_MIN, MergeStep};
use crate::compaction::pack::pack;
use crate::compaction::readable;
use crate::compaction::relocate::ASK_TIMEOUT;
use crate::stalls::jobs::Job;
use crate::write::map_update::MapUpdate;

/// No write of a detached disk is young.
const NONE_IS_YOUNG: Version = Version {
    writer: WriterId(u64::MAX),
    sequence: Sequence(u64::MAX),
};

const NO_ROOM: &str = "its small blobs are not merged while a store is nearly full";

/// How a step ended.
enum Merged {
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

/// Whether this node merges, and the cluster understands it.
pub(crate) fn can_merge(env: &Env, groups: &GroupClient) -> bool {
    env.tuning().merge_blobs && groups.directory().view().state.feature_level >= LEVEL_STAGING
}

fn request(container: ContainerId, layer: LayerId, step: MergeStep) -> ShardRequest {
    ShardRequest::Scattered {
        container,
        layer,
        first_block: step.first_block,
        young_from: step.young_from,
    }
}

/// Nothing is merged from this fill level on: the rest is for clients.
const MERGE_PERCENT_MAX: u8 = 97;
/// The same where a merge may leave garbage that only compaction frees.
const WHOLE_UNITS_PERCENT_MAX: u8 = 85;

/// Whether the stores of the blobs in `listed` have room for a merge.
fn has_room(groups: &GroupClient, listed: &MapView) -> bool {
    let state = groups.directory().view().state;
    // Where stores free every grain that a step has moved, it takes room only for a moment, and frees metadata.
    let limit_percent = match state.feature_level >= LEVEL_COMPRESSED_GRAINS {
        true => MERGE_PERCENT_MAX,
        false => WHOLE_UNITS_PERCENT_MAX,
    };
    let members = listed
        .placements
        .iter()
        .flat_map(|(_, placement)| placement.writable());
    members
        .filter_map(|it| state.store(it.store))
        .all(|it| it.used_percent < limit_percent)
}

impl Attachment {
    /// Merges the containers of an attached disk until compaction stops.
    pub(crate) async fn keep_merging(&self, budget: &Budget) -> Result<(), IoError> {
        let compaction = &self.compaction;
        while !compaction.is_stopped() {
            if compaction.is_behind(self.env.now()) {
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
            let load = (compaction.requests.load(Ordering::Relaxed), !self.is_idle());
            let pause = compaction.with_merges(|plan| {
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
                compaction.with_merges(|plan| plan.end_pass(index, now));
                self.note_pass_ended(&container, Job::Merge);
            }
            let bytes = match merged {
                Merged::Done { bytes, .. } => bytes,
                _ => 0,
            };
            compaction.note_merge(index, bytes);
            join(self.env.sleep(pause), budget.pay(2 * bytes)).await;
        }
        Ok(())
    }

    fn plan_merge(&self) -> Option<(Arc<Container>, MergeStep)> {
        if !can_merge(&self.env, &self.groups) {
            return None;
        }
        let (now, writer) = (self.env.now(), self.writer());
        let known = self.known_containers();
        let unsettled = |index| {
            let at = known.binary_search_by_key(&index, |one| one.id.index).ok();
            let low_water = at.map(|at| known[at].with(|state| state.sequences.low_water()));
            let sequence = low_water.unwrap_or(Sequence(0));
            Version { writer, sequence }
        };
        let (index, step) = self.compaction.with_merges(|plan| {
            known.iter().for_each(|one| plan.know(one.id.index));
            plan.next(now, unsettled)
        })?;
        Some((self.container(index), step))
    }

    /// Merges the next group, if the shard finds one in its next page.
    async fn merge(&self, container: &Container, step: MergeStep) -> Result<Merged, IoError> {
        self.ensure_readable(container).await?;
        let request = request(container.id, self.layer(), step);
        let reply = self.ask_for_moves(container, request).await?;
        let Some(ShardReply::Sparse { view, next }) = reply else {
            self.refresh_directory().await;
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
        let Some(units) = readable::fetch(self, container, &extents).await else {
            return Ok(Merged::Failed);
        };
        let unread = readable::unread_blobs(&extents, &units);
        if !unread.is_empty() {
            self.note_skipped(container, Job::Merge, &unread);
            return Ok(Merged::Unreadable { next });
        }
        let (packed, moves) = pack(&extents, &units, self.format());
        drop(units);
        let blocks: u32 = extents.iter().map(|extent| extent.blocks).sum();
        let bytes = u64::from(blocks) * BLOCK_UNIT_BYTES;
        let moved = self.move_to_new(container, packed, MapUpdate::Merge(moves));
        let done = Merged::Done { next, bytes };
        Ok(moved.await?.map_or(Merged::Failed, |_| done))
    }
}

impl Compactor {
    /// The block from which `container` has something to merge, if it has. It causes no log entry.
    pub(crate) async fn find_scattered(
        &self,
        container: ContainerId,
    ) -> Result<Option<u32>, CompactError> {
        if !can_merge(&self.env, &self.groups) {
            return Ok(None);
        }
        let Some(layer) = self.layer_of(container).await? else {
            return Ok(None);
        };
        let mut from = Some(0);
        while let Some(first_block) = from {
            let (began, group) = (self.env.now(), self.shard_of(container)?);
            let step = MergeStep {
                first_block,
                young_from: NONE_IS_YOUNG,
            };
            let request = request(container, layer, step);
            let reply = self.groups.shard(group, request, ASK_TIMEOUT).await?;
            let ShardReply::Sparse { view, next } = reply else {
                return Err(interrupted("the shard did not list what to merge"));
            };
            if !view.extents.is_empty() {
                let found = has_room(&self.groups, &view).then_some(Some(first_block));
                return found.ok_or_else(|| interrupted(NO_ROOM));
            }
            self.env.sleep(self.env.now().since(began)).await;
            from = next;
        }
        Ok(None)
    }

    /// The layer that the disk of `container` writes; `None` if the disk is gone.
    async fn layer_of(&self, container: ContainerId) -> Result<Option<LayerId>, CompactError> {
        let query = RootQuery::Snapshots(SnapshotQuery::Family(container.disk));
        let answer = self.groups.root_query(query, ASK_TIMEOUT).await?;
        let RootAnswer::Snapshots(SnapshotAnswer::Entries(family)) = answer else {
            return Err(interrupted("the root did not list the disk's family"));
        };
        let mut records = family.entries.into_iter().map(|entry| entry.record);
        let own = records.find(|record| record.disk == container.disk);
        Ok(own.and_then(|record| record.layers.first().copied()))
    }

    /// Merges `container` from the block `from` on. After each step it pauses for as long as that took.
    pub(crate) async fn merge_all(
        &self,
        attachment: &Attachment,
        container: ContainerId,
        mut from: Option<u32>,
    ) -> Result<(), CompactError> {
        let container = attachment.container(container.index);
        container.with(|state| state.fence = Some(attachment.generation()));
        let mut is_whole = true;
        while let Some(first_block) = from {
            let (began, young_from) = (self.env.now(), NONE_IS_YOUNG);
            let step = MergeStep {
                first_block,
                young_from,
            };
            let merging = attachment.merge(&container, step);
            let merged = self.env.timeout(STEP_TIMEOUT, merging).await;
            let merged = merged.map_err(interrupted)?;
            let merged = merged.map_err(|_: IoError| interrupted("a later writer took over"))?;
            is_whole &= !matches!(merged, Merged::Unreadable { .. });
            let bytes;
            (from, bytes) = match merged {
                Merged::Done { next, bytes } => (next, bytes),
                Merged::Unreadable { next } => (next, 0),
                Merged::NoRoom => return Err(interrupted(NO_ROOM)),
                Merged::Failed => return Err(interrupted("a merge did not succeed")),
            };
            let pause = self.env.sleep(self.env.now().since(began));
            join(pause, self.budget.pay(2 * bytes)).await;
        }
        let whole = is_whole.then_some(());
        whole.ok_or_else(|| interrupted("some blob has no intact copy"))
    }
}
