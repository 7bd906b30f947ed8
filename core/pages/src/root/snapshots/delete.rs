//! `Delete`, `Expire` and `Hold`: the end of a snapshot as its user sees it.
//!
//! Invariants: a deleted snapshot keeps its row for as long as it has clones, and no longer; from
//! feature level 25 on, a tenant ends only the holds that it has set.
//! Does not: free data (`reclaim` has the shards do that).

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Knob, TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    DiskRecord, DiskState, HOLDS_MAX, LEVEL_SAFE_DEFAULTS, RefusalKind, RootOutcome, SnapshotId,
    SnapshotRecord, TAG_TENANT_HOLDS, check_snapshot_name,
};

use super::rows::{self, Summary};
use super::{keys, live_snapshot, owned_snapshot, reclaim, snapshots_outcome};
use crate::fields::after_prefix;
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::tenancy::check_owner;
use crate::state::{Pair, StateError, Update, View};

/// Snapshots that one `Expire` deletes: some ten rows each, and all are in its answer.
const EXPIRE_STEP: usize = 64;

/// `Delete`.
pub(super) fn delete(
    state: &mut dyn Update,
    index: u64,
    id: SnapshotId,
    owner: Option<TenantId>,
    force: bool,
) -> Result<RootOutcome, Stop> {
    if let Some((disk, snapshot)) = live_snapshot(state, id)? {
        check_owner(&disk, owner)?;
        check_tenant_may_lift(state, &disk, &snapshot, owner, |_| true)?;
        check_deletable(state, &disk, &snapshot, force)?;
        if remove(state, &disk, snapshot)?.kept_by().is_kept() {
            // An earlier snapshot is now the last of its period.
            super::tiers::review(state, disk.disk, false)?;
        }
        reclaim::advance(state, index, disk.disk)?;
    }
    Ok(RootOutcome::Done)
}

/// Refuses if `owner` asks to release or force a hold that the provider has set; `is_lifted` says
/// which holds the command would end.
pub(in crate::root) fn check_tenant_may_lift(
    view: &dyn View,
    disk: &DiskRecord,
    snapshot: &SnapshotRecord,
    owner: Option<TenantId>,
    is_lifted: impl Fn(&str) -> bool,
) -> Result<(), Stop> {
    let Some(tenant) = marked_tenant(view, owner)? else {
        return Ok(());
    };
    let Some(hold) = snapshot.provider_holds(tenant).find(|hold| is_lifted(hold)) else {
        return Ok(());
    };
    let message = format!(
        "snapshot {}@{} has the provider's hold {hold}, which a tenant can neither release nor \
         force: ask an operator to release it",
        disk.name, snapshot.name
    );
    Err(refusal(RefusalKind::FORBIDDEN, message))
}

/// `owner`, from the feature level at which a tenant's holds are told from the provider's.
fn marked_tenant(view: &dyn View, owner: Option<TenantId>) -> Result<Option<TenantId>, StateError> {
    let has_marks = tables::feature_level(view)? >= LEVEL_SAFE_DEFAULTS;
    Ok(owner.filter(|_| has_marks))
}

pub(super) fn check_deletable(
    view: &dyn View,
    disk: &DiskRecord,
    snapshot: &SnapshotRecord,
    force: bool,
) -> Result<(), Stop> {
    crate::root::mirrors::check_not_point(view, snapshot)?;
    let (disk, name) = (&disk.name, &snapshot.name);
    if rows::is_revert_source(view, snapshot.id)? {
        let message = format!("disk {disk} is being reverted to snapshot {name}: wait for that");
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    if !force && !snapshot.holds.is_empty() {
        let holds = snapshot.holds.join(", ");
        let message = format!(
            "snapshot {disk}@{name} has holds ({holds}): release them, or force the deletion"
        );
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    Ok(())
}

/// Deletes a snapshot of a disk that stays. The caller then calls [`reclaim::advance`].
pub(super) fn remove(
    state: &mut dyn Update,
    disk: &DiskRecord,
    mut snapshot: SnapshotRecord,
) -> Result<SnapshotRecord, StateError> {
    hide(state, &mut snapshot)?;
    if snapshot.is_scheduled {
        let newest = rows::newest(state, keys::SCHEDULED, disk.disk)?;
        rows::review_expiry(state, newest)?;
    }
    let mut summary = Summary::read(state, disk.disk)?;
    summary.ancestry.snapshots -= 1;
    summary.write(state, disk)?;
    if snapshot.clones == 0 || active(Mutant::ParentReleasedEarly) {
        reclaim::release(state, disk, &snapshot)?;
    }
    Ok(snapshot)
}

/// Marks a snapshot as deleted, and frees its name.
pub(super) fn hide(
    state: &mut dyn Update,
    snapshot: &mut SnapshotRecord,
) -> Result<(), StateError> {
    // The name of one that is deleted already may be another's by now.
    if !snapshot.is_deleted {
        state.delete(&keys::name(snapshot.id.disk, &snapshot.name))?;
        state.delete(&keys::of_snapshot(keys::SCHEDULED, snapshot.id))?;
        snapshot.is_deleted = true;
        snapshot.holds.clear();
        snapshot.extensions.remove(TAG_TENANT_HOLDS);
        rows::write_snapshot(state, snapshot)?;
    }
    Ok(())
}

/// The first rows of the table of expiries that are due at `now`.
pub(super) fn expired(
    view: &dyn View,
    now: WallTime,
    limit: usize,
) -> Result<Vec<Pair>, StateError> {
    view.scan(
        &[keys::EXPIRY],
        &after_prefix(&keys::expiries_at(now)),
        limit,
    )
}

/// `Expire`.
pub(super) fn expire(
    state: &mut dyn Update,
    index: u64,
    now: WallTime,
) -> Result<RootOutcome, Stop> {
    let mut deleted = Vec::new();
    for (key, _) in expired(state, now, Knob::ExpireStep.of(EXPIRE_STEP))? {
        let id = keys::snapshot_in(&key)?;
        if let Some((disk, snapshot)) = live_snapshot(state, id)? {
            deleted.push(remove(state, &disk, snapshot)?);
            continue;
        }
        // Its disk is in the trash, or is destroyed and the sweep has not come this far.
        state.delete(&key)?;
        if tables::disk(state, id.disk)?.is_some_and(|disk| disk.state == DiskState::Trashed) {
            rows::set(state, &keys::of_snapshot(keys::PAUSED_EXPIRY, id), true)?;
        }
    }
    // Only now, so that a disk's gaps share one prune.
    let disks: BTreeSet<_> = deleted.iter().map(|snapshot| snapshot.id.disk).collect();
    for disk in disks {
        reclaim::advance(state, index, disk)?;
    }
    Ok(snapshots_outcome(deleted))
}

/// Follows a disk's move into the trash, or out of it.
pub(in crate::root) fn review_newest_scheduled(
    state: &mut dyn Update,
    disk: VirtualDiskId,
) -> Result<(), StateError> {
    let newest = rows::newest(state, keys::SCHEDULED, disk)?;
    rows::review_expiry(state, newest)
}

/// Lets the snapshots whose time came while their disk was in the trash expire `later_ms` after it.
pub(in crate::root) fn resume_expiry(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    later_ms: u64,
) -> Result<(), StateError> {
    for (key, _) in tables::rows(state, &keys::of_disk(keys::PAUSED_EXPIRY, disk))? {
        state.delete(&key)?;
        if let Some(mut record) = rows::snapshot(state, keys::snapshot_in(&key)?)? {
            record.expires = (record.expires).map(|at| WallTime(at.0.saturating_add(later_ms)));
            rows::write_snapshot(state, &record)?;
        }
    }
    Ok(())
}

/// `Hold`.
pub(super) fn hold(
    state: &mut dyn Update,
    id: SnapshotId,
    owner: Option<TenantId>,
    hold: &str,
    is_held: bool,
) -> Result<RootOutcome, Stop> {
    check_snapshot_name("hold", hold).map_err(invalid)?;
    let (disk, mut snapshot) = owned_snapshot(state, id, owner)?;
    if !is_held {
        check_tenant_may_lift(state, &disk, &snapshot, owner, |known| known == hold)?;
    } else if snapshot.holds.iter().filter(|known| *known != hold).count() >= HOLDS_MAX {
        let message = format!("a snapshot has at most {HOLDS_MAX} holds: release some");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    snapshot.set_hold(hold, is_held, marked_tenant(state, owner)?);
    rows::write_snapshot(state, &snapshot)?;
    Ok(snapshots_outcome(vec![snapshot]))
}
