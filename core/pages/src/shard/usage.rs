//! The space that a disk takes in a shard, summed from its blob rows one page at a time.
//!
//! Does not: keep counters, so the cost grows with the number of the disk's blobs.

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, FamilyId, Knob, VirtualDiskId};
use hedgerow_protocol::{DiskUsage, ShardReply, Sharing};

use super::keys;
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow};
use super::tables::walk;
use crate::fields::after_prefix;
use crate::{StateError, View};

/// Blob rows summed for one answer: a few milliseconds in which the replica applies nothing.
pub const USAGE_PAGE_ROWS: usize = 8192;

/// Sums the blobs of `disk` that follow `after`.
///
/// # Errors
/// [`StateError`].
pub fn page(
    view: &dyn View,
    family: FamilyId,
    disk: VirtualDiskId,
    after: Option<BlobName>,
) -> Result<ShardReply, StateError> {
    let from = after.map(|name| after_prefix(&keys::blob(name)));
    let own = Own::of(view)?;
    let (mut usage, mut rows, mut next) = (DiskUsage::default(), 0, None);
    let mut sharing = Sharing::default();
    if after.is_none() {
        sharing.referenced_bytes = referenced_blocks(view, &own, family, disk)? * BLOCK_UNIT_BYTES;
    }
    walk(
        view,
        &keys::blobs_of_family(family),
        from,
        |(key, value)| {
            let name = keys::name_of_key(key)?;
            if name.container.disk == disk && own.has(name.container) {
                let blob = BlobRow::decode(value)?;
                // Equal chunks of one write refer to the same bytes of its blob.
                let plain = blob.indexed.map_or(u32::MAX, |one| one.plain_blocks);
                let repeated = blob.live_blocks.saturating_sub(plain);
                sharing.referenced_bytes += u64::from(repeated) * BLOCK_UNIT_BYTES;
                usage.used_bytes += u64::from(blob.live_blocks - repeated) * BLOCK_UNIT_BYTES;
                usage.stored_bytes += u64::from(blob.stored_bytes);
                if let Some(indexed) = blob.indexed.filter(|_| blob.is_pinned()) {
                    let lent = indexed.plain_blocks.saturating_sub(blob.live_blocks);
                    sharing.lent_bytes += u64::from(lent) * BLOCK_UNIT_BYTES;
                }
            }
            rows += 1;
            next = (rows == Knob::UsagePage.of(USAGE_PAGE_ROWS)).then_some(name);
            Ok(next.is_none())
        },
    )?;
    usage.set_sharing(sharing);
    Ok(ShardReply::Usage { usage, next })
}

/// The blocks that refer through pins of the disk's writes, by its containers' counters.
fn referenced_blocks(
    view: &dyn View,
    own: &Own,
    family: FamilyId,
    disk: VirtualDiskId,
) -> Result<u64, StateError> {
    let mut blocks = 0;
    walk(view, &keys::containers_of(family), None, |(key, value)| {
        let container = keys::container_of_key(key)?;
        if container.disk == disk && own.has(container) {
            blocks += ContainerRow::decode(value)?.sharing.referenced_blocks;
        }
        Ok(true)
    })?;
    Ok(blocks)
}
