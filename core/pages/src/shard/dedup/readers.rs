//! Which disks refer to the corrupt units of a blob that deduplicated disks may share.
//!
//! Invariant: a disk that may refer to them is named; a request reads a bounded number of pins.

use std::collections::BTreeSet;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{CorruptBlob, GrainSet};

use super::rows::{key_of_name, pin_of_key};
use crate::shard::grains::decode_set;
use crate::shard::moving::Own;
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// Pins that one request looks at.
const PINS_MAX: usize = 1 << 16;

/// The readers of each of `blobs`; `None` if another shard has the blob, or the pins are too many.
pub(in crate::shard) fn readers(
    view: &dyn View,
    blobs: &[CorruptBlob],
) -> Result<Vec<Option<Vec<VirtualDiskId>>>, StateError> {
    let (own, mut pins, mut found) = (Own::of(view)?, 0, Vec::new());
    for corrupt in blobs {
        let (name, mut disks) = (corrupt.name, BTreeSet::new());
        let is_hit = |grains: &GrainSet| grains.units().any(|(unit, _)| corrupt.covers(unit));
        let mut blob = tables::blob(view, name)?.filter(|blob| blob.live_blocks > 0);
        let mut counts = blob.as_mut().and_then(|blob| blob.grains.take());
        tables::walk(view, &key_of_name(keys::PIN, name), None, |(key, value)| {
            // A pin without grains keeps the whole blob.
            let pinned = (!value.is_empty()).then(|| decode_set(value)).transpose()?;
            if pinned.as_ref().is_none_or(is_hit) {
                disks.insert(pin_of_key(key)?.by.container.disk.home());
            }
            // Without the pins, the counts are those of the blob's own disk.
            if let Some(pinned) = &pinned {
                counts = (counts.take()).and_then(|mut it| it.unpin(pinned).map(|()| it));
            }
            pins += 1;
            Ok(pins <= PINS_MAX)
        })?;
        if blob.is_some() && counts.is_none_or(|counts| is_hit(&counts.live())) {
            disks.insert(name.container.disk.home());
        }
        let is_known = own.has(name.container) && pins <= PINS_MAX;
        found.push(is_known.then(|| Vec::from_iter(disks)));
    }
    Ok(found)
}
