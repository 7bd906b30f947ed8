//! One step of flattening: what a clone still inherits is copied into its container.
//!
//! Invariants: the shard fills only gaps and entries that still refer to what was read, and keeps
//! their versions, so a step takes no range lock and changes no contents. Like any move,
//! it is withdrawn at a snapshot's pause and at a detach.
//!
//! Does not: choose containers, set the pace, or decide that a clone is done (`flattener` does).

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId, ContainerIndex, Phase, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, FlattenStep, HistoryAnswer, HistoryQuery, HolderReply, INHERITED_LOSS,
    InheritedHole, LayerView, Lineage, MapTarget, ShardReply, ShardRequest,
};
use tokio::sync::oneshot;

use crate::Proxy;
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError, VirtualDisk};
use crate::compaction::pack::pack;
use crate::compaction::readable;
use crate::metacache::KnownExtent;
use crate::read::fetch::salvage::is_read;
use crate::write::map_update::MapUpdate;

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

impl Proxy {
    /// Takes one step of flattening `disk`, if it is attached here. It never attaches the disk,
    /// which would make a client at another node wait.
    pub(crate) async fn flatten_step(
        &self,
        disk: VirtualDiskId,
        index: ContainerIndex,
        first_block: u32,
    ) -> HolderReply {
        let try_again = |reason: &str| HolderReply::TryAgain(reason.to_owned());
        let Some(VirtualDisk(attachment)) = self.attachment_of(disk) else {
            return try_again("the disk is not attached at this node");
        };
        if !attachment.flattening().insert(index) {
            return try_again("an earlier step has not ended");
        }
        // In a task of its own: a step that is dropped would hold the low-water mark for good.
        let ((answer, answered), shared) = (oneshot::channel(), Arc::clone(&attachment));
        self.env().spawn("proxy-flatten", async move {
            let step = shared.flatten(&shared.container(index), first_block).await;
            shared.flattening().remove(&index);
            // The requester may have timed out.
            answer.send(step).ok();
        });
        match answered.await {
            Ok(Ok(Some(step))) => HolderReply::Flattened(step),
            Ok(Ok(None)) => try_again("a copy did not succeed"),
            Ok(Err(_)) | Err(_) => try_again("the attachment has ended"),
        }
    }
}

impl Attachment {
    fn flattening(&self) -> MutexGuard<'_, BTreeSet<ContainerIndex>> {
        (self.compaction.flattening.lock()).expect("no panic under this lock")
    }

    /// Copies one page of what the container inherits. None: not now.
    pub(crate) async fn flatten(
        &self,
        container: &Container,
        first_block: u32,
    ) -> Result<Option<FlattenStep>, IoError> {
        let Some(lineage) = self.lineage() else {
            return Ok(None);
        };
        self.ensure_fenced(container).await?;
        let request = inherited(&self.record, &lineage, container.id, first_block);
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
        let Some(units) = readable::fetch(self, container, &listed).await else {
            return Ok(None);
        };
        let extents = Vec::from_iter(listed.iter().filter(|it| is_read(it, &units)).cloned());
        let (packed, moves) = pack(&extents, &units, self.format());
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
        let filled = self.move_to_new(container, packed, change).await?;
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
