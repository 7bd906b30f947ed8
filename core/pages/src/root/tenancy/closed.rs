//! Closes new disks and shares unless the cluster's settings say otherwise.
//!
//! The setting needs feature level 11, and is the default from level 25 on.
//!
//! Invariant: under that setting no creation, clone or restore makes a disk that admits every host,
//! unless its rules say so.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{DiskTenancy, LEVEL_GUARDS, NewDisk, SettingsRow, TAG_OPEN_ON_PURPOSE};

use crate::root::{keys, tables};
use crate::state::{StateError, View};

/// The owner, class and rules that `new` gets if it is requested with `wanted`.
pub(super) fn tenancy_of_new(
    view: &dyn View,
    new: &NewDisk,
    wanted: &DiskTenancy,
) -> Result<DiskTenancy, StateError> {
    let mut tenancy = wanted.clone();
    let feature_level = tables::feature_level(view)?;
    if feature_level < LEVEL_GUARDS {
        return Ok(tenancy);
    }
    let rules = &mut tenancy.rules;
    let is_on_purpose = rules.extensions.get(TAG_OPEN_ON_PURPOSE).is_some();
    rules.extensions.remove(TAG_OPEN_ON_PURPOSE);
    let row: SettingsRow = tables::read(view, &keys::settings())?.unwrap_or_default();
    // A bucket has no hosts, and is private from the start.
    let is_open_by_default = !is_on_purpose && !rules.names_hosts() && !new.options.is_bucket();
    let closes = row.settings.closes_new_disks(feature_level) && !active(Mutant::NewDiskOpen);
    if is_open_by_default && closes {
        rules.set_closed(true);
    }
    Ok(tenancy)
}
