//! A disk's retention row: what an overwrite must keep.
//!
//! Invariants: the revision only rises, and `keeps_holes` is never cleared, so a delayed command
//! brings no older retention back; a disk that never had a snapshot or a parent has no row.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{MapTarget, Retention};

use crate::fields::{Put, Take};
use crate::shard::apply::Apply;
use crate::shard::keys;
use crate::shard::map::Entry;
use crate::state::{StateError, View};

/// From feature level 18 on, a row ends with the watermark of [`newest_unindexed`].
pub(in crate::shard) fn encode(retention: Retention, unindexed: Option<WriterId>) -> Vec<u8> {
    let put = Put::value()
        .u64(retention.revision)
        .u64(retention.keep_below.0)
        .u8(u8::from(retention.keeps_holes));
    unindexed.iter().fold(put, |put, it| put.u64(it.0)).done()
}

pub(in crate::shard) fn decode(bytes: &[u8]) -> Result<Retention, StateError> {
    Ok(decode_row(bytes)?.0)
}

/// The watermark of the newest snapshot of `disk` that this shard knew below feature level 18. The index of
/// changed blocks is complete for later ones, since no writer above a watermark writes before it is known.
pub(in crate::shard) fn newest_unindexed(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<WriterId, StateError> {
    let bytes = view.get(&keys::retention(disk))?;
    bytes.map_or(Ok(WriterId(0)), |bytes| Ok(decode_row(&bytes)?.1))
}

fn decode_row(bytes: &[u8]) -> Result<(Retention, WriterId), StateError> {
    let mut take = Take::new(bytes, "retention");
    let retention = Retention {
        revision: take.u64()?,
        keep_below: WriterId(take.u64()?),
        keeps_holes: take.u8()? != 0,
    };
    let unindexed = match take.clone().rest() {
        [] => retention.keep_below,
        _ => WriterId(take.u64()?),
    };
    take.end()?;
    Ok((retention, unindexed))
}

/// The retention of `disk`; the default if it has no row.
pub(in crate::shard) fn read(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Retention, StateError> {
    let bytes = view.get(&keys::retention(disk))?;
    bytes.map_or(Ok(Retention::default()), |bytes| decode(&bytes))
}

/// Records `told` unless a later one stands. The disk must not have been dropped: nothing would
/// delete the row again.
pub(in crate::shard) fn record(
    apply: &mut Apply<'_>,
    disk: VirtualDiskId,
    told: Retention,
) -> Result<(), StateError> {
    let standing = apply.retention(disk)?;
    let (revision, keep_below) =
        (standing.revision, standing.keep_below).max((told.revision, told.keep_below));
    let merged = Retention {
        revision,
        keep_below,
        keeps_holes: standing.keeps_holes || told.keeps_holes,
    };
    apply.set_retention(disk, merged)
}

/// Whether a snapshot of `disk` may see `old`, which `overwriter` replaces.
pub(in crate::shard) fn keeps(
    apply: &mut Apply<'_>,
    disk: VirtualDiskId,
    old: &Entry,
    overwriter: WriterId,
) -> Result<bool, StateError> {
    if old.version.writer >= overwriter {
        return Ok(false);
    }
    let retention = apply.retention(disk)?;
    // Without a parent, a block with no row reads as zeros anyway.
    let matters = old.target != MapTarget::Hole || retention.keeps_holes;
    let is_seen = old.version.writer < retention.keep_below;
    Ok(is_seen && matters && !active(Mutant::OverwriteKeepsNoHistory))
}

/// The overwriter that a history row records for `writer`: the lowest writer above the newest
/// watermark that is admitted beside it. The holders of a clustered disk overwrite each other in any
/// order, and the lifetimes of a block's rows must still be disjoint.
pub(in crate::shard) fn first_peer(
    apply: &mut Apply<'_>,
    container: ContainerId,
    writer: WriterId,
) -> Result<WriterId, StateError> {
    let keep_below = apply.retention(container.disk)?.keep_below;
    let fence = apply.container(container)?.and_then(|row| row.fence);
    let admitted = fence.filter(|fence| fence.admits(writer));
    let peers = admitted.into_iter().flat_map(|fence| fence.writers);
    let above = peers.filter(|peer| *peer >= keep_below);
    Ok(above.fold(writer, WriterId::min))
}
