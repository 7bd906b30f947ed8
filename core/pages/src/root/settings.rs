//! The settings of the cluster.
//!
//! Invariants: the stored settings are within their limits; a delayed change undoes no later one.

use hedgerow_protocol::{RootOutcome, RootRefusal, Settings, SettingsRow, encode};

use super::tables::{self, Stop, invalid};
use super::{keys, status};
use crate::Update;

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
    state.put(&keys::settings(), &encode(&wanted))?;
    status::touch(state, index)?;
    Ok(RootOutcome::Done)
}
