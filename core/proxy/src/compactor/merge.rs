//! Merges the small blobs of a detached disk.
//!
//! Invariants: a container with nothing to merge costs no log entry; nothing is merged before the
//! disk's write log is replayed, since a replay compares the map's versions with the log's floors.

use futures_util::future::join;
use hedgerow_env::{ContainerId, LayerId, Sequence, WriterId};
use hedgerow_protocol::{
    DamageAnswer, DamageQuery, RootAnswer, RootQuery, ShardReply, ShardRequest, SnapshotAnswer,
    SnapshotQuery, Version,
};

use super::{Compactor, DetachedDisk, STEP_TIMEOUT};
use crate::compaction::{ASK_TIMEOUT, Merged, has_room, scattered_request};
use crate::error::{CompactError, IoError, interrupted};
use crate::pacing::MergeStep;

/// No write of a detached disk is young.
const NONE_IS_YOUNG: Version = Version {
    writer: WriterId(u64::MAX),
    sequence: Sequence(u64::MAX),
};

const NO_ROOM: &str = "its small blobs are not merged while a store is nearly full";

impl Compactor {
    /// The block from which `container` has something to merge, if it has. It causes no log entry.
    pub(super) async fn find_scattered(
        &self,
        container: ContainerId,
    ) -> Result<Option<u32>, CompactError> {
        if !self.env.tuning().merge_blobs {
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
            let request = scattered_request(container, layer, step);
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

    /// Fails while the write log of `detached` is open.
    async fn check_replayed(&self, detached: &DetachedDisk) -> Result<(), CompactError> {
        let log = detached.containers.log().id;
        let request = ShardRequest::Damage(Box::new(DamageQuery::Log(log)));
        let group = self.shard_of(log)?;
        match self.groups.shard(group, request, ASK_TIMEOUT).await? {
            ShardReply::Damage(DamageAnswer::Log {
                opened_under: None, ..
            }) => Ok(()),
            _ => Err(interrupted("the disk's write log is not replayed yet")),
        }
    }

    /// Merges `container` from the block `from` on. After each step it pauses for as long as that took.
    pub(super) async fn merge_all(
        &self,
        detached: &DetachedDisk,
        container: ContainerId,
        mut from: Option<u32>,
    ) -> Result<(), CompactError> {
        if from.is_some() {
            self.check_replayed(detached).await?;
        }
        let container = detached.containers.get(container.index);
        container.with(|state| state.fence = Some(detached.lease.generation()));
        let mut is_whole = true;
        while let Some(first_block) = from {
            let (began, young_from) = (self.env.now(), NONE_IS_YOUNG);
            let step = MergeStep {
                first_block,
                young_from,
            };
            let merging = detached.mover.merge(&container, step);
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
