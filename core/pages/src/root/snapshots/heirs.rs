//! Raises the policy index when the clones that read a disk change, so that the shards' reconcilers
//! protect its data for its present readers. Feature level 11.
//!
//! Invariant: the index rises whenever the rules of some ancestor's containers may change. It stays
//! for a clone whose parent or sibling asks for as much, since every shard leader would otherwise
//! fetch the list of all disks for each of a template's clones.

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{DiskRecord, LEVEL_GUARDS};

use super::{keys, live_disk, rows};
use crate::root::{options, status, tables};
use crate::state::{StateError, Update, View};

/// Clones of a parent that are compared with one that comes or goes. Most clones of a template are
/// alike, and missing a match costs only a fetch.
const SIBLINGS_MAX: usize = 16;

/// `disk` has begun or ceased to read `parent`, or was deleted.
pub(super) fn announce(
    state: &mut dyn Update,
    index: u64,
    disk: &DiskRecord,
    parent: Option<VirtualDiskId>,
) -> Result<(), StateError> {
    if tables::feature_level(state)? < LEVEL_GUARDS || active(Mutant::CloneNotAnnounced) {
        return Ok(());
    }
    let is_needed = match parent {
        _ if rows::has(state, keys::LINK, disk.disk)? => true,
        Some(parent) => !is_matched(state, disk, parent)?,
        None => false,
    };
    match is_needed {
        true => status::touch_policies(state, index),
        false => Ok(()),
    }
}

/// Whether `parent` or another of its live clones asks for all that `clone` does.
fn is_matched(
    view: &dyn View,
    clone: &DiskRecord,
    parent: VirtualDiskId,
) -> Result<bool, StateError> {
    let mut others = vec![parent];
    for (key, _) in rows::first(view, &keys::of_disk(keys::LINK, parent), SIBLINGS_MAX)? {
        others.push(keys::disk_in(&key)?);
    }
    let asked_by = |disk| {
        let options = options::read(view, disk)?.options;
        Ok::<_, StateError>((options.data_centres(), options.erasure()))
    };
    let asked = asked_by(clone.disk)?;
    for other in others.into_iter().filter(|other| *other != clone.disk) {
        if let Some(record) = live_disk(view, other)?
            && record.policy.replication_factor >= clone.policy.replication_factor
            && record.policy.placement >= clone.policy.placement
            && record.policy.residence == clone.policy.residence
            && asked_by(other)? == asked
        {
            return Ok(true);
        }
    }
    Ok(false)
}
