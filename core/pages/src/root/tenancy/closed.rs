//! Closes new disks and shares if the cluster's settings say so. Feature level 11.
//!
//! Invariant: under that setting no creation, clone or restore makes a disk that admits every host,
//! unless its rules say so.

use hedgerow_protocol::{DiskTenancy, LEVEL_GUARDS, NewDisk, SettingsRow, TAG_OPEN_ON_PURPOSE};

use crate::root::{keys, tables};
use crate::{StateError, View};

/// The owner, class and rules that `new` gets if it is requested with `wanted`.
pub(super) fn tenancy_of_new(
    view: &dyn View,
    new: &NewDisk,
    wanted: &DiskTenancy,
) -> Result<DiskTenancy, StateError> {
    let mut tenancy = wanted.clone();
    if tables::feature_level(view)? < LEVEL_GUARDS {
        return Ok(tenancy);
    }
    let rules = &mut tenancy.rules;
    let is_on_purpose = rules.extensions.get(TAG_OPEN_ON_PURPOSE).is_some();
    rules.extensions.remove(TAG_OPEN_ON_PURPOSE);
    let row: SettingsRow = tables::read(view, &keys::settings())?.unwrap_or_default();
    // A bucket has no hosts, and is private from the start.
    let is_open_by_default = !is_on_purpose && !rules.names_hosts() && !new.options.is_bucket();
    if is_open_by_default && row.settings.closes_new_disks() {
        rules.set_closed(true);
    }
    Ok(tenancy)
}
