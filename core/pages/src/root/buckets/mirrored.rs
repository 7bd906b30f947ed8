//! The totals and stamps of a standby bucket, which has no holder. Feature level 20.
//!
//! Invariant: every later writer's term is above all that the bucket has had or received.

use hedgerow_protocol::{
    DiskRecord, Extensions, STAMP_BASE_MAX, TAG_BUCKET_TOTALS, TAG_STAMP_BOUND, TAG_STAMP_OFFSET,
    encode,
};

use super::row::{Row, Totals};
use crate::fields::Take;
use crate::root::keys::{self, Counter};
use crate::root::tenancy::quota;
use crate::root::{options, tables};
use crate::state::{StateError, Update};

/// Takes in the fields of a point, if the disk is a bucket. A peer's malformed field is ignored.
pub(in crate::root) fn follow(
    state: &mut dyn Update,
    record: &DiskRecord,
    point: &Extensions,
) -> Result<(), StateError> {
    let Some(mut row) = Row::of(state, record)? else {
        return Ok(());
    };
    let before = row.totals.reserved_bytes;
    if let Some(field) = point.get(TAG_BUCKET_TOTALS)
        && let Ok(totals) = Totals::take(&mut Take::new(field, "totals of a point"))
        && quota::try_recount(state, record.tenant, before, totals.reserved_bytes)?
    {
        row.totals = totals;
        row.write(state, &record.name)?;
    }
    // Only the difference is added, so that failovers do not sum the two clusters' writer ids up.
    let writer = tables::read_number(state, &keys::counter(Counter::Writer))?.unwrap_or(0);
    let bound = point.number(TAG_STAMP_BOUND).unwrap_or(0);
    let offset = bound.min(2 * STAMP_BASE_MAX).saturating_sub(writer);
    let mut stored = options::read(state, record.disk)?;
    if let Some(mut shape) = stored.options.bucket()
        && offset > shape.stamp_offset().unwrap_or(0)
    {
        shape.extensions.set_number(TAG_STAMP_OFFSET, offset);
        stored.options.set_bucket(&shape);
        state.put(&keys::options(record.disk), &encode(&stored))?;
    }
    Ok(())
}

/// Has a disk that is a bucket visited.
pub(in crate::root) fn unsettle(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    let Some(mut row) = Row::of(state, record)? else {
        return Ok(());
    };
    (row.is_settled, row.due) = (false, None);
    row.write(state, &record.name)
}
