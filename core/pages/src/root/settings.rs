//! The settings of the cluster.
//!
//! Invariants: the stored settings are within their limits; a delayed change undoes no later one;
//! once `lock-override` is off, no change turns it on.

use hedgerow_protocol::{LEVEL_GUARDS, RootOutcome, RootRefusal, Settings, SettingsRow, encode};

use super::tables::{self, Stop, invalid};
use super::{keys, status};
use crate::state::{Update, View};

/// `SetSettings`.
pub(super) fn set(
    state: &mut dyn Update,
    index: u64,
    revision: u64,
    settings: &Settings,
) -> Result<RootOutcome, Stop> {
    settings.check().map_err(invalid)?;
    let present: SettingsRow = tables::read(state, &keys::settings())?.unwrap_or_default();
    // The revision rises even if nothing else changes, so that a delayed earlier request fails.
    let wanted = SettingsRow {
        revision: revision.saturating_add(1),
        settings: settings.clone(),
    };
    if present == wanted {
        return Ok(RootOutcome::Done);
    }
    if present.revision != revision {
        let revision = present.revision;
        return Err(RootRefusal::SettingsChanged { revision }.into());
    }
    check_lock_override(state, &present.settings, settings)?;
    state.put(&keys::settings(), &encode(&wanted))?;
    status::touch(state, index)?;
    Ok(RootOutcome::Done)
}

fn check_lock_override(view: &dyn View, present: &Settings, wanted: &Settings) -> Result<(), Stop> {
    let (needed, committed) = (LEVEL_GUARDS, tables::feature_level(view)?);
    let is_off = |settings: &Settings| settings.chosen_lock_override() == Some(false);
    if is_off(wanted) && committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    if is_off(present) && !is_off(wanted) {
        return Err(invalid("lock-override is off for good, and cannot be turned on again").into());
    }
    Ok(())
}
