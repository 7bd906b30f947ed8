//! Snapshots, clones and schedules. Feature level 5; docs/protocol/snapshots.md has the protocol.
//!
//! `create`, `clones`, `revert`, `schedule` and `delete` hold the commands; `reclaim` turns deleted
//! snapshots into prunes and drops; `quota` counts them for tenants; `query` and `work` answer;
//! `keys` and `rows` are the tables; `heirs` tells the shards when a disk's readers change;
//! `recovery` serves the recovery of a cluster.
//!
//! Invariants: no command reads more than a bounded number of snapshots, but `tiers` reads all that a
//! schedule has left; a disk without a
//! [`rows::Summary`] behaves as at level 4; a snapshot's chain of views never changes; nothing that
//! a clone may read is pruned or dropped.
//! Does not: know the time, or talk to shards (`drivers/history.rs` does).

pub(super) mod clones;
mod create;
mod delete;
mod heirs;
mod keys;
pub(super) mod points;
mod query;
pub(super) mod quota;
pub(super) mod reclaim;
pub(super) mod recovery;
pub(super) mod revert;
mod rows;
mod schedule;
mod tiers;
pub(crate) mod work;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, DiskState, KeepTiers, RefusalKind, RootOutcome, SnapshotCommand, SnapshotId,
    SnapshotOutcome, SnapshotRecord,
};

pub(super) use self::delete::{resume_expiry, review_newest_scheduled};
pub(super) use self::keys::{PENDING_PRUNE, PENDING_REVERT};
pub use self::query::flattens;
pub(super) use self::query::{add_ancestries, answer, flag_retained, retained};
pub(super) use self::reclaim::prune_all;
pub use self::schedule::scheduled_name;
use super::tables::{self, Stop, refusal};
use super::tenancy::check_owner;
use crate::state::{StateError, Update, View};

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &SnapshotCommand,
) -> Result<RootOutcome, Stop> {
    use SnapshotCommand as C;
    match command {
        C::Create(new) => create::create(state, new, create::Taker::User),
        C::Delete { id, owner, force } => delete::delete(state, index, *id, *owner, *force),
        C::Hold {
            id,
            owner,
            hold,
            is_held,
        } => delete::hold(state, *id, *owner, hold, *is_held),
        C::Clone {
            id,
            owner,
            disk,
            tenancy,
            consumes_snapshot,
        } => {
            let source = clones::Source {
                id: *id,
                owner: *owner,
                is_consumed: *consumes_snapshot,
            };
            clones::create(state, index, source, disk, tenancy)
        }
        C::Revert {
            id,
            owner,
            generation,
            nonce,
        } => revert::begin(state, *id, *owner, *generation, *nonce),
        C::Reverted {
            disk,
            writer,
            group,
        } => revert::reverted(state, index, *disk, *writer, *group),
        C::Pruned {
            disk,
            revision,
            group,
        } => reclaim::pruned(state, index, *disk, *revision, *group),
        C::Flatten { disk, owner } => clones::flatten(state, *disk, *owner),
        C::Flattened { disk, epoch } => clones::flattened(state, index, *disk, *epoch),
        C::SetSchedule {
            disk,
            owner,
            revision,
            schedule,
        } => {
            let tiers = KeepTiers::default();
            schedule::set(state, *disk, *owner, *revision, (*schedule, tiers))
        }
        C::SetTieredSchedule {
            disk,
            owner,
            revision,
            schedule,
            tiers,
        } => schedule::set(state, *disk, *owner, *revision, (Some(*schedule), *tiers)),
        C::Expire { now } => delete::expire(state, index, *now),
        C::Sweep => reclaim::sweep(state, index),
    }
}

/// The snapshots of a disk that are not deleted.
pub(super) fn count(view: &dyn View, disk: VirtualDiskId) -> Result<u64, StateError> {
    Ok(rows::Summary::read(view, disk)?.ancestry.snapshots)
}

/// The chain of each snapshot of a disk.
pub(super) fn chains(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<Vec<Vec<hedgerow_protocol::LayerView>>, StateError> {
    let mut chains = Vec::new();
    for (key, _) in tables::rows(view, &keys::of_disk(keys::SNAPSHOT, record.disk))? {
        let watermark = Some(keys::snapshot_in(&key)?.watermark);
        chains.push(clones::chain(view, record, watermark)?);
    }
    Ok(chains)
}

/// The retention of a disk, and whether it is being reverted.
pub(super) fn retention_of(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<(hedgerow_protocol::Retention, bool), StateError> {
    let summary = rows::Summary::read(view, disk)?;
    Ok((summary.retention, summary.ancestry.is_reverting))
}

fn snapshots_outcome(records: Vec<SnapshotRecord>) -> RootOutcome {
    RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records))
}

/// The record of a disk that is not deleted.
fn live_disk(view: &dyn View, disk: VirtualDiskId) -> Result<Option<DiskRecord>, StateError> {
    Ok(tables::disk(view, disk)?.filter(|record| record.state == DiskState::Ready))
}

/// A snapshot with its disk, if neither is deleted.
fn live_snapshot(
    view: &dyn View,
    id: SnapshotId,
) -> Result<Option<(DiskRecord, SnapshotRecord)>, StateError> {
    let snapshot = rows::snapshot(view, id)?.filter(|snapshot| !snapshot.is_deleted);
    Ok(live_disk(view, id.disk)?.zip(snapshot))
}

/// As [`live_snapshot`], for a command that needs it.
fn owned_snapshot(
    view: &dyn View,
    id: SnapshotId,
    owner: Option<TenantId>,
) -> Result<(DiskRecord, SnapshotRecord), Stop> {
    let deleted = || refusal(RefusalKind::NOT_FOUND, "the snapshot was deleted");
    let (disk, snapshot) = live_snapshot(view, id)?.ok_or_else(deleted)?;
    check_owner(&disk, owner)?;
    Ok((disk, snapshot))
}
