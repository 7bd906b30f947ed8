//! What keeps a disk or a share from getting smaller: its protection, and the mark for raw device
//! mapping.
//!
//! Invariant: every command that lowers a size asks here first, except a forced promotion and the
//! removal of a standby from its mirror, which only undo an unfinished round.

use hedgerow_env::ByteCount;
use hedgerow_protocol::{
    DiskRecord, Extensions, LEVEL_CLUSTERED, LEVEL_CORRUPTION, ShareTotals, TAG_SHARE_TOTALS,
    decode,
};

use super::tables::{self, Stop, invalid};
use super::{options, shares, tenancy};
use crate::state::{StateError, View};

/// A new size that a guard forbids.
pub(super) struct ForbiddenShrink {
    /// Such as `shrink db from 2 GiB to 1 GiB, but it is protected`.
    pub(super) cause: String,
    /// The command that lifts every guard, in backticks.
    pub(super) remedy: String,
}

fn is_rdm(view: &dyn View, record: &DiskRecord) -> Result<bool, StateError> {
    Ok(tables::feature_level(view)? >= LEVEL_CLUSTERED
        && tenancy::read(view, record)?.rules.scsi().rdm)
}

/// Refuses a resize to a smaller size.
pub(super) fn check_shrinkable(view: &dyn View, record: &DiskRecord) -> Result<(), Stop> {
    if is_rdm(view, record)? {
        let name = &record.name;
        return Err(invalid(format!(
            "disk {name} is marked for raw device mapping, and is never shrunk: remove that mark \
             first (CLI: `hedgerow disk set {name} --rdm false`)"
        ))
        .into());
    }
    options::check_unprotected(view, record)
}

/// Why the disk must not take the size of a snapshot or of a mirror's point, which has
/// `size_bytes` and `fields`. `None` below feature level 24, where older replicas allow it.
pub(super) fn forbidden_shrink(
    view: &dyn View,
    record: &DiskRecord,
    (size_bytes, fields): (u64, &Extensions),
) -> Result<Option<ForbiddenShrink>, Stop> {
    let (from_bytes, to_bytes) = match shares::size_of(view, record)? {
        Some(from_bytes) => {
            let totals = fields.get(TAG_SHARE_TOTALS).map(decode::<ShareTotals>);
            let totals = totals.and_then(Result::ok);
            (from_bytes, totals.map_or(from_bytes, |it| it.size_bytes))
        }
        None => (record.size_bytes, size_bytes),
    };
    if to_bytes >= from_bytes || tables::feature_level(view)? < LEVEL_CORRUPTION {
        return Ok(None);
    }
    let is_protected = options::read(view, record.disk)?.options.protected;
    let (state, flags) = match (is_protected, is_rdm(view, record)?) {
        (false, false) => return Ok(None),
        (true, false) => ("protected", "--protect false"),
        (false, true) => ("marked for raw device mapping", "--rdm false"),
        (true, true) => (
            "protected, and marked for raw device mapping",
            "--protect false --rdm false",
        ),
    };
    let [from, to] = match [from_bytes, to_bytes].map(|bytes| ByteCount(bytes).to_string()) {
        [from, to] if from == to => [from_bytes, to_bytes].map(|bytes| format!("{bytes} bytes")),
        rounded => rounded,
    };
    let name = &record.name;
    Ok(Some(ForbiddenShrink {
        cause: format!("shrink {name} from {from} to {to}, but it is {state}"),
        remedy: format!("`hedgerow disk set {name} {flags}`"),
    }))
}
