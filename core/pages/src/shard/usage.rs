//! The space that a disk takes in a shard: from the counters of its containers or, until those are
//! complete, from its blob rows one page at a time.

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, FamilyId, Knob, VirtualDiskId};
use hedgerow_protocol::{DiskUsage, ShardReply, Sharing};

use super::counters::{self, Counter};
use super::keys;
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow};
use super::tables::walk;
use crate::fields::after_prefix;
use crate::state::{StateError, View};

/// Blob rows summed for one answer: a few milliseconds in which the replica applies nothing.
pub const USAGE_PAGE_ROWS: usize = 8192;

/// The blocks of one blob.
pub(super) struct BlobUsage {
    /// Live ones that it stores.
    pub(super) used: u32,
    /// Equal chunks of one write refer to the same bytes of its blob.
    pub(super) repeated: u32,
    /// Those that only pins keep.
    pub(super) lent: u32,
}

impl BlobUsage {
    pub(super) fn of(blob: &BlobRow) -> Self {
        let plain = blob.indexed.map_or(u32::MAX, |one| one.plain_blocks);
        Self {
            used: blob.live_blocks.min(plain),
            repeated: blob.live_blocks.saturating_sub(plain),
            lent: plain.saturating_sub(blob.live_blocks) * u32::from(blob.is_pinned()),
        }
    }
}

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
        let is_counted = counters::is_complete(view)?;
        super::tables::walk_containers(view, (family, disk), None, |(key, value)| {
            let container = keys::container_of_key(key)?;
            if !own.has(container) {
                return Ok(true);
            }
            let row = ContainerRow::decode(value)?;
            sharing.referenced_bytes += row.sharing.referenced_blocks * BLOCK_UNIT_BYTES;
            if is_counted {
                let bytes = |counter: Counter| {
                    (counter.read(view, container)).map(|blocks| blocks * BLOCK_UNIT_BYTES)
                };
                usage.stored_bytes += row.stored_bytes * u64::from(container.read_quorum());
                usage.used_bytes += bytes(Counter::Used(container.disk))?;
                sharing.referenced_bytes += bytes(Counter::Repeated(container.disk))?;
                sharing.lent_bytes += bytes(Counter::Lent(container.disk))?;
            }
            Ok(true)
        })?;
        if is_counted {
            usage.set_sharing(sharing);
            return Ok(ShardReply::Usage { usage, next });
        }
    }
    walk(
        view,
        &keys::blobs_of_family(family),
        from,
        |(key, value)| {
            let name = keys::name_of_key(key)?;
            if name.container.disk.home() == disk && own.has(name.container) {
                let blob = BlobRow::decode(value)?;
                let blocks = BlobUsage::of(&blob);
                usage.stored_bytes +=
                    u64::from(blob.stored_bytes) * u64::from(name.container.read_quorum());
                usage.used_bytes += u64::from(blocks.used) * BLOCK_UNIT_BYTES;
                sharing.referenced_bytes += u64::from(blocks.repeated) * BLOCK_UNIT_BYTES;
                sharing.lent_bytes += u64::from(blocks.lent) * BLOCK_UNIT_BYTES;
            }
            rows += 1;
            next = (rows == Knob::UsagePage.of(USAGE_PAGE_ROWS)).then_some(name);
            Ok(next.is_none())
        },
    )?;
    usage.set_sharing(sharing);
    Ok(ShardReply::Usage { usage, next })
}
