//! Recounts the grains of a replica's blobs, for whoever judges it from outside.
//!
//! Does not: bound its work, or look at containers that the shard does not serve.

use std::collections::BTreeMap;

use hedgerow_env::ContainerId;

use super::counting::Tally;
use super::dedup::references::{Owner, ReferenceRow};
use super::dedup::rows::pin_of_key;
use super::grains::{Span, decode_set};
use super::history::row::HistoryRow;
use super::keys;
use super::map::Entry;
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow};
use super::tables::walk;
use crate::state::{StateError, View};

/// The count of each live grain, by its number.
type Counts = BTreeMap<u32, u64>;

/// One sentence for each blob or reference whose counts are not those of the entries, history rows and pins that refer
/// to it, and for each container whose sums are not those of its blobs.
pub(super) fn violations(view: &dyn View) -> Result<Vec<String>, StateError> {
    let own = Own::of(view)?;
    let (mut blobs, mut sums) = (BTreeMap::new(), BTreeMap::<ContainerId, Tally>::new());
    walk(view, &keys::blobs(), None, |(key, value)| {
        let (name, blob) = (keys::name_of_key(key)?, BlobRow::decode(value)?);
        if own.has(name.container) {
            let sum = sums.entry(name.container).or_default();
            sum.change(Tally::default(), Tally::of(&blob));
            blobs.extend(blob.grains.map(|grains| (name, grains)));
        }
        Ok(true)
    })?;
    let mut found = Vec::new();
    walk(view, &keys::kind(keys::CONTAINER), None, |(key, value)| {
        let (container, row) = (keys::container_of_key(key)?, ContainerRow::decode(value)?);
        let (has, sum) = (row.counted, sums.remove(&container).unwrap_or_default());
        if own.has(container) && has != sum {
            found.push(format!("{container} has {has:?}, and blobs for {sum:?}"));
        }
        Ok(true)
    })?;
    let mut pins = Vec::new();
    walk(view, &keys::kind(keys::REFERENCE), None, |(key, value)| {
        let (pin, grains) = (pin_of_key(key)?, ReferenceRow::decode(value)?.grains);
        let grains = grains.filter(|_| own.has(pin.by.container));
        pins.extend(grains.map(|grains| (Owner::Pin(pin), grains)));
        Ok(true)
    })?;
    if blobs.is_empty() && pins.is_empty() {
        return Ok(found);
    }
    let mut referred = referred(view)?;
    walk(view, &keys::kind(keys::PIN), None, |(key, value)| {
        let (blob, pinned) = (pin_of_key(key)?.blob, decode_set(value)?);
        let grains = blobs.get(&blob).into_iter().flat_map(|one| one.all());
        for grain in grains.filter(|grain| grain.is_in(&pinned)) {
            let counts = referred.entry(Owner::Blob(blob)).or_default();
            *counts.entry(grain.number).or_default() += u64::from(grain.blocks);
        }
        Ok(true)
    })?;
    let blobs = blobs
        .into_iter()
        .map(|(name, grains)| (Owner::Blob(name), grains));
    for (name, grains) in blobs.chain(pins) {
        let live = grains.all().filter(|grain| grain.count > 0);
        let counted: Counts = live.map(|grain| (grain.number, grain.count)).collect();
        let referred = referred.remove(&name).unwrap_or_default();
        if counted != referred {
            found.push(format!(
                "{name:?} counts the grains {counted:?}, and rows refer to {referred:?}"
            ));
        }
    }
    Ok(found)
}

/// What entries and history rows refer to.
fn referred(view: &dyn View) -> Result<BTreeMap<Owner, Counts>, StateError> {
    let mut referred = BTreeMap::<Owner, Counts>::new();
    let mut add = |owned: Option<(Owner, Span)>| {
        if let Some((owner, span)) = owned {
            let counts = referred.entry(owner).or_default();
            for (number, blocks) in span.parts() {
                *counts.entry(number).or_default() += u64::from(blocks);
            }
        }
    };
    walk(view, &keys::kind(keys::MAP), None, |(key, value)| {
        add(Entry::decode(keys::map_layer_of_key(key)?, key, value)?.owned_span());
        Ok(true)
    })?;
    walk(view, &keys::kind(keys::HISTORY), None, |(key, value)| {
        add(HistoryRow::decode(key, value)?.1.entry.owned_span());
        Ok(true)
    })?;
    Ok(referred)
}
