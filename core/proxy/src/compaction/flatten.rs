//! One step of flattening: what a clone still inherits is copied into its container.
//!
//! Invariants: the shard fills only gaps and entries that still refer to what was read, and keeps
//! their versions, so a step takes no range lock and changes no contents. Like any move,
//! it is withdrawn at a snapshot's pause and at a detach.
//!
//! Does not: choose containers, set the pace, or decide that a clone is done (`compactor` does).

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId, ContainerIndex, Phase};
use hedgerow_protocol::{
    DiskRecord, FlattenStep, HistoryAnswer, HistoryQuery, INHERITED_LOSS, InheritedHole, LayerView,
    Lineage, MapTarget, ShardReply, ShardRequest,
};
use tokio::sync::oneshot;

use super::pack::pack;
use super::{Mover, locked};
use crate::container::{Container, KnownExtent};
use crate::error::IoError;
use crate::read::is_read;
use crate::write::MapUpdate;

/// The views of the clone `disk` as it is now.
pub(crate) fn chain_of(disk: &DiskRecord, lineage: &Lineage) -> Vec<LayerView> {
    let own = LayerView {
        disk: disk.disk,
        layer: *disk.layers.first().expect("a disk has a layer"),
        watermark: None,
    };
    [&[own], lineage.ancestors.as_slice()].concat()
}

/// Asks for the page from `first_block` on of what the clone `disk` inherits in `container`.
pub(crate) fn inherited(
    disk: &DiskRecord,
    lineage: &Lineage,
    container: ContainerId,
    first_block: u32,
) -> ShardRequest {
    ShardRequest::History(HistoryQuery::Inherited {
        container,
        chain: chain_of(disk, lineage),
        first_block,
        end_block: u32::try_from(disk.container_bytes / BLOCK_UNIT_BYTES).unwrap_or(u32::MAX),
    })
}

impl Mover {
    /// Takes one step for another node, in a task of its own: a step that is dropped would hold the
    /// low-water mark for good. The error says why to try again.
    pub(crate) async fn flatten_in_task(
        self: Arc<Self>,
        index: ContainerIndex,
        first_block: u32,
    ) -> Result<FlattenStep, String> {
        if !locked(&self.flattening).insert(index) {
            return Err("an earlier step has not ended".into());
        }
        let ((answer, answered), shared) = (oneshot::channel(), Arc::clone(&self));
        self.env.spawn("proxy-flatten", async move {
            let step = shared
                .flatten(&shared.containers.get(index), first_block)
                .await;
            locked(&shared.flattening).remove(&index);
            // The requester may have timed out.
            answer.send(step).ok();
        });
        match answered.await {
            Ok(Ok(step)) => step.ok_or_else(|| "a copy did not succeed".into()),
            Ok(Err(_)) | Err(_) => Err("the attachment has ended".into()),
        }
    }

    /// Copies one page of what the container inherits. None: not now.
    pub(crate) async fn flatten(
        &self,
        container: &Container,
        first_block: u32,
    ) -> Result<Option<FlattenStep>, IoError> {
        let Some(lineage) = self.lease.lineage() else {
            return Ok(None);
        };
        self.fences.ensure_fenced(container).await?;
        let request = inherited(self.lease.record(), &lineage, container.id, first_block);
        let reply = self.ask_for_moves(container, request).await?;
        let Some(ShardReply::History(HistoryAnswer::Inherited { view, next })) = reply else {
            return Ok(None);
        };
        let mut listed = self.extents_to_move(container, &view)?;
        // A lost range has nothing to read either. Its flag makes the shard write it as lost.
        for extent in listed.iter_mut().filter(|extent| extent.target.is_lost()) {
            extent.target = MapTarget::Hole;
            (extent.version.iter_mut()).for_each(|it| it.sequence.0 |= INHERITED_LOSS);
        }
        let _phase = self.env.phase(Phase::Relocation);
        let Some(units) = self.fetch_readable(container, &listed).await else {
            return Ok(None);
        };
        let extents = Vec::from_iter(listed.iter().filter(|it| is_read(it, &units)).cloned());
        let (packed, moves) = pack(&extents, &units, self.writer.format());
        let transferred = packed.payload.len() + units.values().map(Bytes::len).sum::<usize>();
        drop(units);
        let step = FlattenStep {
            next,
            transferred_bytes: transferred as u64,
            skipped: extents.len() < listed.len(),
        };
        if extents.is_empty() {
            return Ok(Some(step));
        }
        let holes = extents.iter().filter_map(hole_of).collect();
        let change = MapUpdate::Fill(moves, holes, lineage.retention);
        let filled = self.writer.move_to_new(container, packed, change).await?;
        Ok(filled.is_ok().then_some(step))
    }
}

fn hole_of(extent: &KnownExtent) -> Option<InheritedHole> {
    let version = extent.version?;
    (extent.target == MapTarget::Hole).then_some(InheritedHole {
        first_block: extent.first_block,
        blocks: extent.blocks,
        version,
    })
}
