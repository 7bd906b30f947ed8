//! Keeps the root's rows of a mirrored share or bucket in line with its contents.
//!
//! Invariants: nothing here refuses, since the data is stored whatever a quota says; a block disk
//! is left alone.

use hedgerow_protocol::{DiskRecord, MemberShape, SnapshotRecord};

use crate::root::tables::Stop;
use crate::root::{buckets, shares};
use crate::state::Update;

/// Takes the size, totals, stamps and epoch of the point that a round is about to copy.
pub(super) fn follow(
    state: &mut dyn Update,
    disk: &DiskRecord,
    shape: &MemberShape,
) -> Result<(), Stop> {
    buckets::follow(state, disk, &shape.extensions)?;
    Ok(shares::follow(state, disk, &shape.extensions)?)
}

/// Takes the size and totals of a local point. Stamps and epochs never fall.
pub(super) fn revert(
    state: &mut dyn Update,
    disk: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), Stop> {
    buckets::follow(state, disk, &snapshot.extensions)?;
    Ok(shares::follow(state, disk, &snapshot.extensions)?)
}

/// Prepares a standby for clients. A holder has to free what the point had left open.
pub(super) fn serve(state: &mut dyn Update, disk: &DiskRecord) -> Result<(), Stop> {
    buckets::unsettle(state, disk)?;
    Ok(shares::promote(state, disk)?)
}
